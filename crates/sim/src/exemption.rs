//! The accepted reasons for which a check does not apply. A campaign prints in how many runs each one was needed, and
//! fails if that exceeds its ceiling.

use crate::world::Context;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Exemption {
    /// A service needs a volume that was lost with its node, so it need not come to rest.
    LostVolumes,
    /// A program fails again and again, so its replica never comes to rest.
    FailingProgram,
    /// A program runs without a readiness probe, so its node cannot tell that it does not serve.
    NoProbe,
    /// A paused rollout waits for a person.
    PausedRollout,
    /// A rollout ignores its failures, or waits for one that does.
    EndlessRollout,
    /// A run waits for room or for a dependency.
    WaitingRun,
    /// A replica has to leave its node, but no other one can take it.
    NowhereToMove,
    /// A restored state starts no replica of a service that was deployed after its backup.
    OutdatedService,
    /// A restored state cannot wait for a replica that it does not know, nor count its resources.
    ReplicaUnknownAfterRestore,
    /// A published port that only a node reports must stay closed on the other nodes.
    PortUnknownAfterRestore,
    /// A restored state has used a volume before any node could report its newer data.
    DataUnknownAfterRestore,
    /// No order of stops keeps a service available while its data is copied or replaced.
    StopForData,
    /// The deadline of a drain stops replicas without a replacement, unless they are members.
    DrainDeadline,
    /// The node of a volume has no room for the replica after a failed transfer.
    NoRoomAtVolume,
    /// A user has stopped or paused the service. Paused replicas get no probes, and keep their endpoints.
    HaltedService,
    /// A volume has returned to data from before a script. That is a problem until a user deploys again.
    ScriptBeforeRestore,
    /// A restored cluster leaves its DNS zones alone. That is a problem until a user confirms them.
    ZonePausedAfterRestore,
    /// A restored state does not know the last data of a volume whose transfer has failed, so its service waits for a user.
    CopyUnknownAfterRestore,
    /// The recovery of a host or a cluster announces that a folder without a backup begins again without data, on another node.
    FolderGivenUp,
    /// The restore of a group gives a member on a drained or lost node a new volume instead of an empty copy.
    MemberDisplacedByRestore,
    /// A service fails on its way back too, and returns to the failed release, which still serves. The release is `stuck`.
    FailedWayBack,
    /// A member that is being stopped wins an election. Clients stay with its predecessor until the next one.
    StoppingPrimary,
    /// A restore waits, because its node does not work, or because room or placement rules exclude all nodes.
    NoNodeForRestore,
    /// A user has started a replica that had ended, whose resources another one has got in the meantime.
    StartedInPlace,
    /// The undo of a release returns to a bad revision whose rollout that release had replaced before it could fail.
    UndoToUntried,
    /// After an unfinished rollout, the errors of a good release are compared with a revision that may never have served.
    UntriedRival,
    /// A volume is not backed up while it changes to another copy, which ends by `Transfer::MAX_SWITCH`.
    BackupDuringSwitch,
    /// A replica returns with older data of a volume that the recovery of another host has given up.
    RemnantOfVolume,
    /// The undo of a release has returned the template, and a new leader has yet to return the settings.
    HalfOfUndo,
    /// A rollout starts nothing after a failed transfer, because a user has deleted its dependency.
    MissingDependency,
    /// A node has missed the rollout of a global service, and keeps its replica while the successor fails.
    MissedGlobalRollout,
    /// A namespace was deleted while a node was down. Its replicas there reserve nothing during their grace period.
    ClearedOnLostNode,
    /// A restored cluster cannot know of the scheduled times that the lost one ran while its clock was ahead.
    ScheduleAheadOfRestore,
    /// An agent with `--stop-on-exit` does not report the stops that its own end causes.
    UnreportedStop,
    /// No release of a team has succeeded yet. The next one has no old replicas, and its way back deletes the site.
    NoSuccessYet,
    /// A release could not be taken back, and waits for a person.
    StuckRelease,
    /// A service starts only after a canary, which can take days. So it keeps visitors from no other service.
    BehindCanary,
    /// A user has undone a single service of a running release, whose other services then go on.
    OverriddenRelease,
    /// A later release changes the services that a failed release or an undo concerns.
    BesideLaterRelease,
    /// The undo of a single service has returned it to an earlier secret, which the undo of a release then keeps.
    SecretOfEarlierUndo,
    /// A secret was set between the request for an undo and its answer.
    SecretSetBesideUndo,
    /// The only replica of a service with `order: auto` stops before its successor starts, because it does not listen.
    WorkerStopsFirst,
    /// The way back of a release keeps a newer secret, and needs no migration for that.
    MigratedWithOtherSecret,
    /// An idle worker stays awake, because no site sleeps beside it.
    WorkerWithoutSite,
}

impl Exemption {
    /// Returns the most runs in a thousand that may need it. A change that makes an exemption common hides faults.
    pub fn ceiling(self) -> u64 {
        match self {
            Exemption::WorkerStopsFirst => 400,
            Exemption::PausedRollout => 240,
            Exemption::FailingProgram => 125,
            Exemption::EndlessRollout => 70,
            Exemption::StopForData => 50,
            Exemption::MigratedWithOtherSecret | Exemption::WorkerWithoutSite => 30,
            Exemption::HaltedService => 22,
            Exemption::ReplicaUnknownAfterRestore => 15,
            Exemption::WaitingRun
            | Exemption::DrainDeadline
            | Exemption::ScriptBeforeRestore
            | Exemption::NowhereToMove
            | Exemption::OutdatedService
            | Exemption::DataUnknownAfterRestore
            | Exemption::ZonePausedAfterRestore
            | Exemption::NoNodeForRestore
            | Exemption::NoProbe => 10,
            Exemption::NoSuccessYet | Exemption::OverriddenRelease => 6,
            Exemption::LostVolumes
            | Exemption::PortUnknownAfterRestore
            | Exemption::NoRoomAtVolume
            | Exemption::CopyUnknownAfterRestore
            | Exemption::FolderGivenUp
            | Exemption::MemberDisplacedByRestore
            | Exemption::FailedWayBack
            | Exemption::UndoToUntried
            | Exemption::UntriedRival
            | Exemption::BackupDuringSwitch
            | Exemption::RemnantOfVolume
            | Exemption::HalfOfUndo
            | Exemption::ClearedOnLostNode
            | Exemption::ScheduleAheadOfRestore
            | Exemption::UnreportedStop
            | Exemption::StuckRelease
            | Exemption::BehindCanary
            | Exemption::BesideLaterRelease
            | Exemption::SecretOfEarlierUndo
            | Exemption::SecretSetBesideUndo
            | Exemption::MissingDependency
            | Exemption::MissedGlobalRollout
            | Exemption::StartedInPlace
            | Exemption::StoppingPrimary => 3,
        }
    }
}

impl Context {
    /// Returns `applies`, and records the exemption if it does.
    pub(crate) fn exempts(&self, exemption: Exemption, applies: bool) -> bool {
        self.exemptions.borrow_mut().extend(applies.then_some(exemption));
        applies
    }
}
