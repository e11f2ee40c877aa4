//! Requests of users, and their answers.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use model::{
    AllowRule, Content, CopyId, Digest, Generation, Millis, Name, Namespace, NodeId, ReplicaRange, Revision,
    RevisionNumber, Service, ServiceKey, ServiceSpec, ValueSet, ValueSetKey, Values, Version, VolumeCopy,
    VolumeKey,
};
use store::{Outcome, PushChange, TrustChange};

/// A request of a user or a CI job.
#[derive(Clone, Debug)]
pub enum Request {
    /// Creates or changes all of the objects, or none. A dry run changes none and gets the same answer.
    Apply {
        declarations: Vec<Declaration>,
        value_sets: Vec<ValueSetDeclaration>,
        namespaces: Vec<NamespaceDeclaration>,
        dry_run: bool,
    },
    Delete {
        services: Vec<ServiceKey>,
        value_sets: Vec<ValueSetKey>,
        namespaces: Vec<Name>,
    },
    Scale {
        service: ServiceKey,
        replicas: u32,
    },
    /// Rolls back to a kept revision. Without a number, this is the newest stable revision other than the desired one.
    Undo {
        service: ServiceKey,
        to: Option<RevisionNumber>,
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
}

/// A request of a user that concerns one node.
#[derive(Clone, Debug)]
pub enum NodeRequest {
    Cordon {
        reason: Option<String>,
    },
    Uncordon,
    /// Cordons the node and replaces its replicas elsewhere. Replicas that still run after `within` are stopped without
    /// a replacement.
    Drain {
        within: Option<Millis>,
        reason: Option<String>,
    },
    Label {
        set: BTreeMap<String, String>,
        unset: BTreeSet<String>,
    },
    Remove {
        force: bool,
    },
}

/// A request that concerns a volume.
#[derive(Clone, Debug)]
pub enum VolumeRequest {
    /// Copies the volumes of the slot to another node. `None`: one that the scheduler chooses.
    Move { volume: VolumeKey, to: Option<NodeId> },
    /// Makes a copy of the volume for a backup.
    Snapshot { volume: VolumeKey },
    /// Uses a copy that a node has restored from a backup.
    Restore { volume: VolumeKey, copy: VolumeCopy },
    /// Ends the transfer of a volume. The service continues with the present copy.
    Cancel { volume: VolumeKey },
    /// Uses a copy that a node has reported. `None`: the one with the last data, if that is certain.
    Adopt { volume: VolumeKey, copy: Option<CopyId> },
    /// Deletes an earlier or unknown copy.
    RemoveCopy { volume: VolumeKey, copy: CopyId },
    /// Deletes a volume that no service uses.
    Remove { volume: VolumeKey },
    /// Deletes a copy that no replica uses.
    Discard { copy: VolumeCopy },
}

/// A service as declared in a manifest. Its images may lack digests.
#[derive(Clone, Debug)]
pub struct Declaration {
    pub service: ServiceKey,
    pub labels: BTreeMap<String, String>,
    pub annotations: BTreeMap<String, String>,
    pub spec: ServiceSpec,
    /// Keeps the number of replicas of an existing service; `spec.replicas` then applies to a new one only.
    pub keep_replicas: bool,
    /// Set if `spec` is a changed copy of the one that runs, and not a manifest.
    pub amendment: Option<Amendment>,
    /// Digests from registries, by image name, for images that the cluster does not have.
    pub registry: BTreeMap<String, Digest>,
    /// The version that the service must have, for compare-and-set.
    pub expects: Option<Version>,
}

/// A change of single fields. The images, configs and secrets that the service already uses keep their digests and
/// values, because newer ones may be the reason why the service was rolled back.
#[derive(Clone, Debug, Default)]
pub struct Amendment {
    /// References that are resolved again in any case.
    pub new_images: BTreeSet<String>,
}

/// A config or secret as declared in a manifest.
#[derive(Clone, Debug)]
pub struct ValueSetDeclaration {
    pub key: ValueSetKey,
    pub labels: BTreeMap<String, String>,
    pub annotations: BTreeMap<String, String>,
    /// `None` if the set keeps its values.
    pub values: Option<Values>,
    /// Keeps the labels, the annotations and the values with other keys.
    pub merge: bool,
}

/// A namespace as declared in a manifest.
#[derive(Clone, Debug)]
pub struct NamespaceDeclaration {
    pub name: Name,
    pub labels: BTreeMap<String, String>,
    pub annotations: BTreeMap<String, String>,
    pub allow_from: Option<Vec<AllowRule>>,
}

#[derive(Clone, Debug, Default)]
pub struct Reply {
    /// One result per service, in the order of the request. Services that use a changed config or secret without being
    /// in the request follow.
    pub applied: Vec<Applied>,
    /// One result per config or secret, in the order of the request.
    pub value_sets: Vec<AppliedValueSet>,
    /// One result per namespace, in the order of the request.
    pub namespaces: Vec<AppliedNamespace>,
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
pub struct Applied {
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
}
