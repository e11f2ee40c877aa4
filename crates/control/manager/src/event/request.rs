//! Requests of users, and their answers.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use model::{
    AllowRule, Content, CopyId, Declaration, Downgrades, Generation, Millis, Name, Namespace, NodeId,
    ObjectKey, ReplicaRange, Revision, RevisionNumber, Service, ServiceKey, ValueSet, ValueSetKey,
    VolumeCopy, VolumeKey,
};
use store::{Outcome, PushChange, RoutingChange, TrustChange};

use crate::{RebalanceRequest, ReplicaMove, RunRequest, Unfit, ValueWarning};

/// A request of a user or a CI job.
#[derive(Clone, Debug)]
pub enum Request {
    /// Creates or changes all of the objects, or none. A dry run changes none and gets the same answer.
    Apply {
        declarations: Vec<Declaration>,
        dry_run: bool,
    },
    /// An apply that is stored as a [`model::Release`], or joins the same one that is running.
    Release {
        declarations: Vec<Declaration>,
        options: model::ReleaseOptions,
        /// Refuses the request if a later release has deployed a commit to one of its services.
        newest_known: Option<u64>,
    },
    /// Deletes all of the objects, or none.
    Delete {
        objects: Vec<ObjectKey>,
    },
    /// Deletes everything in a namespace, except its settings. With `is_expired`, only if it is a preview that has
    /// expired.
    ClearNamespace {
        name: Name,
        is_expired: bool,
        /// Whether volumes outside of previews prevent it.
        spares_volumes: bool,
    },
    Scale {
        service: ServiceKey,
        replicas: u32,
    },
    /// Rolls back to a kept revision. Without a number, this is the newest stable revision other than the desired one.
    Undo {
        service: ServiceKey,
        to: Option<RevisionNumber>,
        downgrades: Downgrades,
    },
    /// Takes back a [`model::Release`] in the namespace of a service.
    UndoRelease {
        service: ServiceKey,
        options: UndoOptions,
    },
    /// Replaces all replicas: rolls out the running template as a new revision. After a rollback, the running template
    /// is not the one that failed.
    Restart {
        service: ServiceKey,
    },
    /// Pauses a rollout. Applying the same spec again continues it.
    Pause {
        service: ServiceKey,
    },
    /// Ends the pause of a stage, or with `full` all stages.
    Promote {
        service: ServiceKey,
        full: bool,
    },
    /// Rolls back a rollout that has not ended.
    Abort {
        service: ServiceKey,
        downgrades: Downgrades,
    },
    /// Sets [`Service::maintenance`].
    Maintenance {
        service: ServiceKey,
        wanted: Option<model::Maintenance>,
    },
    /// Sets [`Service::instruction`]. The leader chooses its number.
    Instruct {
        service: ServiceKey,
        instruction: model::Instruction,
    },
    Routing(RoutingChange),
    PutOutbox(model::Outbox),
    /// Adds events about problems to the timeline.
    Record(Vec<model::Event>),
    Run {
        service: ServiceKey,
        request: RunRequest,
    },
    Rebalance(RebalanceRequest),
    Node {
        node: NodeId,
        request: NodeRequest,
    },
    /// Sets how long a node may be silent before it counts as lost.
    Configure {
        node_lost_after: Millis,
    },
    /// Sets the address range from which new nodes get their subnets.
    SetReplicaRange {
        range: ReplicaRange,
    },
    Trust(TrustChange),
    /// Names a pushed image, or removes such a name.
    PushImage(PushChange),
    Volume(VolumeRequest),
    Backup(store::BackupChange),
}

#[derive(Clone, Debug, Default)]
pub struct UndoOptions {
    /// `None`: the last release or change by hand of the service.
    pub number: Option<u64>,
    pub downgrades: Downgrades,
    /// Whether the release counts as failed, so that the leader watches its way back and reports the result.
    pub aborts: bool,
    pub is_dry_run: bool,
}

impl Request {
    /// Whether it only asks for the result of an apply or an undo.
    pub fn is_dry_run(&self) -> bool {
        matches!(
            self,
            Request::Apply { dry_run: true, .. }
                | Request::UndoRelease { options: UndoOptions { is_dry_run: true, .. }, .. }
        )
    }
}

/// A request of a user that concerns one node.
#[derive(Clone, Debug)]
pub enum NodeRequest {
    Cordon {
        reason: Option<String>,
    },
    Uncordon,
    /// See [`model::Reboot`].
    PrepareReboot,
    CancelReboot,
    /// Sets [`model::Node::reboot_record`].
    RecordReboot(model::RebootRecord),
    /// Cordons the node and replaces its replicas elsewhere. Replicas that still run after `within` are stopped without
    /// a replacement.
    Drain {
        within: Option<Millis>,
        reason: Option<String>,
        moves_volumes: bool,
    },
    Label {
        set: BTreeMap<String, String>,
        unset: BTreeSet<String>,
    },
    /// Sets [`model::Node::ssh_address`].
    Ssh {
        address: String,
    },
    Remove {
        force: bool,
    },
}

/// A request that concerns a volume.
#[derive(Clone, Debug)]
pub enum VolumeRequest {
    /// Copies the volumes of the slot to another node. `None`: one that the scheduler chooses.
    /// `with_project`: so do all volumes of the namespace that can move.
    Move { volume: VolumeKey, with_project: bool, to: Option<NodeId> },
    /// Announces a new copy for an archive. The leader removes it unless `Restore` follows.
    Upload { copy: VolumeCopy },
    /// Uses a copy that a node has restored from a backup.
    Restore { volume: VolumeKey, copy: VolumeCopy },
    /// Ends the transfer of a volume. The service continues with the present copy.
    Cancel { volume: VolumeKey },
    /// Uses a copy that a node has reported. `None`: the one with the last data, if that is certain.
    Adopt { volume: VolumeKey, copy: Option<CopyId> },
    /// Lets the member with a volume begin again without data.
    Empty { volume: VolumeKey },
    /// Deletes an earlier or unknown copy.
    RemoveCopy { volume: VolumeKey, copy: CopyId },
    /// Deletes a volume that no service uses.
    Remove { volume: VolumeKey },
    /// Like `Remove`, but users can adopt its data for a day.
    Retire { volume: VolumeKey },
    /// Deletes a copy that no replica uses.
    Discard { copy: VolumeCopy },
}

#[derive(Clone, Debug, Default)]
pub struct Reply {
    /// One result per object, in the order of their changes: see [`model::Kind::stage`]. Services that use a changed
    /// config or secret without being in the request are last.
    pub applied: Vec<Applied>,
    /// The answer to [`Request::Rebalance`].
    pub moves: Vec<ReplicaMove>,
    /// The release that the request has begun or joined.
    pub release: Option<Arc<model::Release>>,
    /// The services that the undo of a release has left with their revisions, because of their databases.
    pub kept: Vec<ServiceKey>,
}

impl Reply {
    pub fn services(&self) -> impl Iterator<Item = &AppliedService> {
        self.applied
            .iter()
            .filter_map(|applied| if let Applied::Service(service) = applied { Some(service) } else { None })
    }
}

/// The result of a request for one object.
#[derive(Clone, Debug)]
pub enum Applied {
    Service(AppliedService),
    ValueSet(AppliedValueSet),
    Namespace(AppliedNamespace),
}

#[derive(Clone, Debug)]
pub struct AppliedNamespace {
    pub name: Name,
    /// The namespace before the request; `None` if it was not declared.
    pub previous: Option<Arc<Namespace>>,
    /// The namespace after the request; `None` if it was deleted.
    pub current: Option<Arc<Namespace>>,
    /// The services to which the rules of the namespace apply.
    pub services: Vec<ServiceKey>,
    /// Sentences about the services that its new defaults and limits will change or refuse.
    pub warnings: Vec<String>,
}

#[derive(Clone, Debug)]
pub struct AppliedValueSet {
    pub key: ValueSetKey,
    /// The set before the request, with its values.
    pub previous: Option<(Arc<ValueSet>, Arc<Content>)>,
    /// The set after the request; `None` if it was deleted.
    pub current: Option<(Arc<ValueSet>, Arc<Content>)>,
}

#[derive(Clone, Debug)]
pub struct AppliedService {
    pub service: ServiceKey,
    pub outcome: Outcome,
    pub generation: Generation,
    /// The service before the request, to show the difference.
    pub previous: Option<Arc<Service>>,
    /// The revisions that the change starts from, oldest first. After a rollback, the spec of `previous` is none of them.
    pub running: Vec<Arc<Revision>>,
    /// The reason why the revision failed, if the request tries it again.
    pub earlier_failure: Option<String>,
    /// The service after the request; `None` if it was deleted.
    pub current: Option<Arc<Service>>,
    /// The rules of the namespace after the request, if they apply to the service.
    pub namespace_rules: Option<Vec<AllowRule>>,
    pub value_warnings: Vec<ValueWarning>,
    /// Sentences about its data and its networks.
    pub warnings: Vec<String>,
    /// Sentences about the nodes of its new pinned host paths.
    pub notes: Vec<String>,
    /// The replicas that will find no node. Only dry runs compute them.
    pub unfit: Vec<Unfit>,
}
