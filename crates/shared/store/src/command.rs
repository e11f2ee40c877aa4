//! Commands: the entries of the Raft log.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use model::{
    AccessToken, AllowRule, Author, ClusterTrust, ContentId, Desired, Digest, Event, FeatureLevel, HostName,
    HostTrust, JoinToken, Member, Millis, Name, NodeId, NodeInfo, PushedImage, PushedName, RegistryLogin,
    ReplicaId, ReplicaRange, ReplicaTemplate, RevisionHash, RevisionNumber, ServiceKey, ServiceSpec, Slot,
    StageProgress, StopReason, Timestamp, TokenId, ValueSetKey, Values, Version,
};

use crate::{RoutingChange, RunStep, VolumeChange};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// A user creates or changes a service.
    Apply(Apply),
    /// A user deletes a service. It is removed after its replicas have stopped.
    Delete { service: ServiceKey, at: Timestamp },
    /// A user changes the number of replicas, without changing the revision.
    Scale { service: ServiceKey, replicas: u32, at: Timestamp },
    /// A user returns to the template of an earlier revision.
    Undo {
        service: ServiceKey,
        to: RevisionNumber,
        /// That template with later secrets, and its hash. Its revision becomes the target in place of `to`.
        with_secrets: Option<(RevisionHash, Arc<ReplicaTemplate>)>,
        skips_run: bool,
        author: Option<Author>,
        at: Timestamp,
    },
    /// An agent opens its first session, or reports changed facts about its host.
    Register { info: NodeInfo, at: Timestamp },
    /// Decisions of the scheduler. Placements that are no longer possible are skipped. A command without placements
    /// only replicates the current time.
    Place { placements: Vec<ReplicaPlacement>, at: Timestamp },
    /// Steps that the reconciler has planned for a service. None is executed if the service has changed since version
    /// `based_on`.
    Progress { service: ServiceKey, based_on: Version, steps: Vec<Step>, at: Timestamp },
    /// Events that agents have observed and do not report again.
    Record { events: Vec<Event> },
    /// A user or the leader changes the status or the labels of a node.
    Node { node: NodeId, change: NodeChange, at: Timestamp },
    /// A user changes the settings of the cluster.
    Configure { node_lost_after: Millis, at: Timestamp },
    /// A user changes the address range from which new nodes get their subnets.
    SetReplicaRange { range: ReplicaRange, at: Timestamp },
    /// Adds a member, changes its part, or marks it as removed.
    PutMember { member: Member },
    /// Changes the CA, tokens, registry logins or receivers.
    Trust(TrustChange),
    /// Raises the feature level in use. See [`model::feature_level`].
    Raise { to: FeatureLevel },
    /// Updates the digests that nodes have for image names. An empty set removes the name.
    NameImages { names: BTreeMap<String, BTreeSet<Digest>> },
    /// A user pushes an image into the cluster's registry, or removes a tag.
    PushImage(PushChange),
    /// A user creates or changes a config or secret.
    PutValueSet(PutValueSet),
    /// A user deletes a config or secret that no service uses.
    DeleteValueSet { set: ValueSetKey, at: Timestamp },
    /// A user declares a namespace, or changes its settings.
    PutNamespace(PutNamespace),
    /// A user deletes the settings of a namespace without services.
    DeleteNamespace { name: Name, at: Timestamp },
    /// Deletes everything in a namespace, except its settings. With `is_expired`, only if it is a preview that has
    /// expired.
    ClearNamespace { name: Name, is_expired: bool, at: Timestamp },
    /// A user or the leader changes volumes or their copies.
    Volumes { change: VolumeChange, at: Timestamp },
    /// A user configures the proxies, or the leader changes a certificate.
    Routing { change: RoutingChange, at: Timestamp },
    /// A user begins a release, whose changes follow in the log, or the leader records its progress.
    PutRelease(model::Release),
    /// The leader replaces the handovers of a namespace, before the commands that change its routes.
    PutHandovers { namespace: Name, handovers: Vec<model::Handover> },
    /// The leader replaces the outbox of a receiver.
    PutOutbox(model::Outbox),
    /// A user or the leader changes the destination, or requests or records backups and restores.
    Backups { change: crate::BackupChange, at: Timestamp },
    /// A node connects for the first time since the state was restored. See [`model::AfterRestore`].
    CheckNode { node: NodeId, running: Option<Vec<model::RunningReplica>>, at: Timestamp },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PutNamespace {
    pub name: Name,
    pub labels: BTreeMap<String, String>,
    pub annotations: BTreeMap<String, String>,
    /// The rules for services without rules of their own.
    pub allow_from: Option<Vec<AllowRule>>,
    pub domains: Option<Vec<HostName>>,
    pub allowance: model::Allowance,
    pub at: Timestamp,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PutValueSet {
    pub key: ValueSetKey,
    pub labels: BTreeMap<String, String>,
    pub annotations: BTreeMap<String, String>,
    pub content: ContentId,
    /// The values of a new content. `None` if the state already has the content.
    pub values: Option<Values>,
    pub at: Timestamp,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PushChange {
    /// Points the name to this image.
    Put(PushedImage),
    /// Removes the name if it still points to this digest.
    Remove { name: PushedName, digest: Digest },
    /// Points a name of a namespace to an image of a registry.
    Pull(model::PulledImage),
    /// Removes such a name, so that the next deploy asks the registry.
    Forget(model::PulledImage),
}

impl Command {
    /// Returns the feature level that must be in use before the command can be proposed.
    pub fn needs(&self) -> FeatureLevel {
        match self {
            Command::Apply(apply) => apply.spec.needs(),
            _ => FeatureLevel::PREVIOUS,
        }
    }

    /// Returns the time of the proposal, by the cluster's clock. `None` for commands whose time does not matter.
    pub fn at(&self) -> Option<Timestamp> {
        match self {
            Command::Apply(apply) => Some(apply.at),
            Command::PutValueSet(put) => Some(put.at),
            Command::PutNamespace(put) => Some(put.at),
            Command::PutRelease(release) => Some(release.since),
            Command::Delete { at, .. }
            | Command::Scale { at, .. }
            | Command::Undo { at, .. }
            | Command::Register { at, .. }
            | Command::Place { at, .. }
            | Command::Progress { at, .. }
            | Command::Node { at, .. }
            | Command::Configure { at, .. }
            | Command::SetReplicaRange { at, .. }
            | Command::DeleteValueSet { at, .. }
            | Command::ClearNamespace { at, .. }
            | Command::Volumes { at, .. }
            | Command::Routing { at, .. }
            | Command::Backups { at, .. }
            | Command::CheckNode { at, .. }
            | Command::DeleteNamespace { at, .. } => Some(*at),
            Command::Record { .. }
            | Command::PutMember { .. }
            | Command::Raise { .. }
            | Command::NameImages { .. }
            | Command::PushImage(_)
            | Command::PutHandovers { .. }
            | Command::PutOutbox(_)
            | Command::Trust(_) => None,
        }
    }
}

/// A change of the CA, a token, a registry login or a receiver.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TrustChange {
    /// The first server stores its CA and the first join tokens. Ignored if the cluster already has a CA.
    Bootstrap {
        trust: ClusterTrust,
        tokens: Vec<JoinToken>,
    },
    /// Adds a join token, or decrements its remaining uses. Rejected if the stored token is not `replaces` any more,
    /// because two hosts may redeem the last use at the same time.
    PutJoinToken {
        token: JoinToken,
        replaces: Option<JoinToken>,
    },
    /// Revokes a join token. Hosts that have joined with it remain.
    RemoveJoinToken {
        id: TokenId,
    },
    /// Adds an access token. Rejected if another token has the same name.
    PutAccessToken {
        token: AccessToken,
    },
    /// Revokes an access token.
    RemoveAccessToken {
        id: TokenId,
    },
    /// The next step of a CA rotation. Rejected if the bundle is not `replaces` any more. The reports of hosts are
    /// kept.
    Rotate {
        trust: ClusterTrust,
        replaces: String,
    },
    /// A host reports the trust bundle and certificate that it uses.
    ReportHost {
        host: NodeId,
        trust: HostTrust,
    },
    /// Records that the role `ci` acts in a namespace, and that the next revisions of `service` are its own.
    Restrict {
        namespace: Name,
        service: Option<Name>,
    },
    /// Adds a registry login, or replaces the one for the same namespace and registry.
    PutRegistryLogin {
        login: RegistryLogin,
    },
    RemoveRegistryLogin {
        namespace: Name,
        registry: String,
    },
    Oidc(crate::OidcChange),
    /// Adds a receiver of notifications, or replaces the one with the same key.
    PutReceiver {
        receiver: Box<model::Receiver>,
    },
    RemoveReceiver {
        key: model::ReceiverKey,
    },
}

/// A change of a node's status or labels.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NodeChange {
    /// The node has been unreachable for too long.
    Down {
        silent_for: Millis,
    },
    /// The node is reachable again.
    Up,
    Cordon {
        reason: Option<String>,
    },
    /// Ends both cordon and drain.
    Uncordon,
    Drain {
        deadline: Option<Timestamp>,
        reason: Option<String>,
        moves_volumes: bool,
    },
    /// Sets and removes labels.
    Label {
        set: BTreeMap<String, String>,
        unset: BTreeSet<String>,
    },
    /// Sets [`Node::ssh_address`].
    Ssh {
        address: String,
    },
    /// Records the agent's report about its disks.
    Disk {
        failed: Option<model::Disk>,
    },
    /// Sets [`Node::reboot`], if the node is drained.
    Reboot(model::Reboot),
    /// Sets [`Node::reboot_record`].
    RebootRecord(model::RebootRecord),
    /// Removes the node with its replicas. Unless forced, the node must be down or drained.
    Remove {
        force: bool,
    },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Apply {
    pub service: ServiceKey,
    pub labels: BTreeMap<String, String>,
    pub annotations: BTreeMap<String, String>,
    /// Every image of its template has a digest.
    pub spec: ServiceSpec,
    /// The hash of `spec.template`.
    pub hash: RevisionHash,
    /// Rejects the command if the service has another version. `Version(0)` means that it must not exist.
    pub expects: Option<Version>,
    /// The number under which the change is recorded: [`model::LastRelease`]. `None` for restarts and undos.
    pub release: Option<u64>,
    /// The time of day at which a new, changed or resumed schedule begins. `None` without a schedule.
    pub schedule_from: Option<Timestamp>,
    /// See [`model::ServiceDeclaration::stays_stopped`].
    pub stays_stopped: bool,
    /// Whether the template is a variant of the running one, and so inherits [`crate::State::kept_exposure`].
    pub keeps_exposure: bool,
    /// Recorded in the revision, if the command makes it the current one.
    pub author: Option<Author>,
    pub at: Timestamp,
}

/// The scheduler's decision to run a replica on a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaPlacement {
    pub replica: ReplicaId,
    pub node: NodeId,
}

/// A step of a reconcile plan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Creates a replica, which the scheduler then places.
    Create {
        id: ReplicaId,
        slot: Slot,
        revision: RevisionNumber,
        desired: Desired,
    },
    /// Allows a prepared replica to start.
    Start {
        id: ReplicaId,
    },
    Stop {
        id: ReplicaId,
        reason: StopReason,
    },
    /// Deletes the record of a replica that its node has removed.
    Forget {
        id: ReplicaId,
    },
    /// More slots are available at the target revision than before, so the progress deadline starts again.
    Progressed {
        available: u32,
    },
    /// Completes the rollout: all slots are available at the target revision.
    Complete,
    /// Starts a rollback, because the target revision failed.
    RollBack {
        back_to: RevisionNumber,
        reason: String,
    },
    /// Completes a rollback.
    RolledBack,
    /// Pauses a failed rollout that has no revision to return to, or whose policy is `onFailure: pause`.
    Pause {
        reason: String,
        cause: model::PauseCause,
    },
    /// Pauses a rollout that makes progress, at the request of a user.
    PauseByUser,
    /// Sets [`model::Service::scripts`].
    Scripts(model::ScriptRuns),
    /// Removes a deleted service, after its last replica.
    Remove,
    /// Sets [`model::Replica::target`].
    Target {
        id: ReplicaId,
        node: Option<NodeId>,
    },
    Run(RunStep),
    /// Sets [`model::Rollout::stage`] of a progressing or paused rollout. The progress deadline starts again.
    Stage(Option<StageProgress>),
    /// Sets [`model::Service::maintenance`], at the request of a user.
    Maintenance(Option<model::Maintenance>),
    /// Sets [`model::Service::instruction`].
    Instruct(model::Instruction),
    /// Sets [`model::Service::scaled`], for the load. It resumes nothing and starts no rollout.
    Scale(model::Scaled),
    /// Records why the next step restarts a slot.
    Repair {
        slot: Slot,
        reason: String,
    },
}

impl Step {
    /// Returns whether the step only records the progress of a rollout, so that no assignment changes.
    pub fn is_note(&self) -> bool {
        match self {
            Step::Progressed { .. } | Step::Complete | Step::RolledBack => true,
            Step::Create { .. } | Step::Start { .. } | Step::Stop { .. } | Step::Forget { .. } => false,
            Step::RollBack { .. } | Step::Pause { .. } | Step::PauseByUser | Step::Remove => false,
            Step::Target { .. }
            | Step::Run(_)
            | Step::Stage(_)
            | Step::Scripts(_)
            | Step::Maintenance(_)
            | Step::Scale(_)
            | Step::Repair { .. }
            | Step::Instruct(_) => false,
        }
    }
}
