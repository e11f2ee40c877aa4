//! The reasons why a user's request is refused or has an unknown outcome.

use std::collections::BTreeSet;

use model::{
    CopyId, Digest, FeatureLevel, Name, NodeId, ServiceKey, ValueSetKey, ValueSetKind, VolumeKey,
    listing::first_few, value_set::MAX_SET_BYTES,
};
use store::{Observations, Rejected, RouteConflict, State, ValueSets};

use crate::{DependencyError, RunError, StageError};

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RequestError {
    #[error("this server does not lead the cluster")]
    NotLeader { leader: Option<u64> },
    #[error("{}", list(.0))]
    Rejected(Vec<Rejected>),
    #[error("{0}")]
    Invalid(String),
    #[error("{0}")]
    NodeInUse(String),
    #[error(transparent)]
    Data(#[from] DataError),
    #[error("release {0} has deployed another commit meanwhile; nothing was changed")]
    ReleaseCameFirst(u64),
    /// Independent refusals of one request.
    #[error("{}", list(.0))]
    Several(Vec<RequestError>),
    /// The server asks the nodes about these, and repeats the apply with its [`model::NodeFacts`].
    #[error("the images or volumes have changed during the request; try again")]
    NeedsFacts { images: Vec<(ServiceKey, model::ImageRef)>, folders: Vec<String> },
    #[error("{}", list(.0))]
    Images(Vec<ImageError>),
    #[error("{}", list(.0))]
    Values(Vec<ValueError>),
    #[error("no node is ready yet, so image {reference:?} cannot be looked up; try again shortly")]
    NoReadyNodes { reference: String },
    #[error(
        "no node has joined the cluster yet, so nothing can run: let hosts join with `wharf join`, and start \
         `wharf agent` on them"
    )]
    NoNodes,
    #[error(
        "node {node} has not reported its images to the new leader yet, and it may have another image {reference:?}; \
         try again shortly"
    )]
    NodeNotReported { reference: String, node: NodeId },
    #[error(transparent)]
    Dependency(DependencyError),
    #[error("{}", list(.0))]
    Limits(Vec<crate::requests::limits::LimitError>),
    #[error(transparent)]
    Volume(#[from] VolumeError),
    #[error(transparent)]
    Grant(#[from] crate::GrantError),
    #[error(transparent)]
    Run(#[from] RunError),
    #[error(transparent)]
    Route(#[from] RouteConflict),
    #[error(transparent)]
    Stage(#[from] StageError),
    #[error(transparent)]
    Instruction(#[from] crate::InstructionError),
    #[error("there is nothing to pause: the last rollout of service {service} is {phase}")]
    NothingToPause { service: ServiceKey, phase: &'static str },
    #[error(
        "service {service} has no stable revision to go back to; `wharf rollout history {service}` shows its revisions. \
         If its first deploy has failed, correct the cause and deploy again"
    )]
    NothingToUndo { service: ServiceKey },
    #[error(
        "service {service} cannot publish port {port}: wharf itself uses it on the hosts of this cluster; publish \
         another port"
    )]
    OwnPort { service: ServiceKey, port: u16 },
    #[error(
        "service {service} can have settings of {needs} that this version of `wharf` does not know and would remove: upgrade \
         the command line"
    )]
    ClientTooOld { service: ServiceKey, needs: FeatureLevel },
    #[error(
        "the leader changed during this write, so its outcome is unknown; check the result before you try again"
    )]
    LeadershipLost,
    #[error(
        "service {service} takes {bytes} bytes to store, and the limit is {max}; make its manifest smaller"
    )]
    ServiceTooLarge { service: ServiceKey, bytes: u64, max: u64 },
    #[error(
        "the request takes {bytes} bytes to store, and the limit is {max}; apply fewer services at a time"
    )]
    TooLarge { bytes: u64, max: u64 },
    #[error(
        "the server cannot write now: {reason}; running services are not affected, and reads are answered"
    )]
    CannotWrite { reason: String },
    #[error(
        "the server cannot write now: {reason}; this request was accepted before that and will be written as soon as \
         possible: check the result before you try again"
    )]
    WriteDelayed { reason: String },
    #[error("the server is overloaded with writes; try again shortly")]
    Overloaded,
    #[error(
        "this needs {needs} on every host, and the cluster uses {in_use}: {}", upgrade(.older, .away)
    )]
    NeedsLevel {
        needs: FeatureLevel,
        in_use: FeatureLevel,
        /// The servers and nodes that are too old, such as `server one`.
        older: BTreeSet<String>,
        /// Those that cannot be reached, so that their level is unknown.
        away: BTreeSet<String>,
    },
}

impl RequestError {
    /// Removes the names of objects in namespaces that the caller may not read.
    pub fn hide_names(&mut self, may_read: impl Fn(&Name) -> bool + Copy) {
        if let RequestError::Several(all) = self {
            all.iter_mut().for_each(|one| one.hide_names(may_read));
        } else if let RequestError::Rejected(all) = self {
            for rejected in all {
                if let Rejected::PortTaken { by, .. } = rejected {
                    by.take_if(|by| !may_read(&by.namespace));
                }
            }
        } else if let RequestError::Route(conflict) = self {
            conflict.hide_names(may_read);
        } else if let RequestError::Values(all) = self {
            for error in all {
                if let ValueError::Full { largest, .. } = error {
                    largest.take_if(|(set, _)| !may_read(&set.namespace));
                }
            }
        }
    }

    /// Whether the refusal follows from the state, so that a newer leader could decide differently.
    pub(crate) fn depends_on_state(&self) -> bool {
        match self {
            RequestError::Rejected(_)
            | RequestError::Invalid(_)
            | RequestError::NodeInUse(_)
            | RequestError::Data(_)
            | RequestError::ReleaseCameFirst(_)
            | RequestError::Images(_)
            | RequestError::Several(_)
            | RequestError::Values(_)
            | RequestError::Dependency(_)
            | RequestError::Limits(_)
            | RequestError::Volume(_)
            | RequestError::Grant(_)
            | RequestError::Run(_)
            | RequestError::Route(_)
            | RequestError::Stage(_)
            | RequestError::NoNodes
            | RequestError::OwnPort { .. }
            | RequestError::ClientTooOld { .. }
            | RequestError::Instruction(_)
            | RequestError::NothingToPause { .. }
            | RequestError::NothingToUndo { .. } => true,
            RequestError::NotLeader { .. }
            | RequestError::NoReadyNodes { .. }
            | RequestError::NodeNotReported { .. }
            | RequestError::NeedsFacts { .. }
            | RequestError::LeadershipLost
            | RequestError::ServiceTooLarge { .. }
            | RequestError::TooLarge { .. }
            | RequestError::CannotWrite { .. }
            | RequestError::WriteDelayed { .. }
            | RequestError::NeedsLevel { .. }
            | RequestError::Overloaded => false,
        }
    }
}

/// The reason why a request would lose data or leave it unusable, or conflicts with a restore.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DataError {
    #[error("namespace {0} has volumes and is not a preview; add --volumes to delete them with their data")]
    NamespaceHasVolumes(Name),
    #[error("the node has already given up the data of {0}; finish the restore, or restore another backup")]
    AlreadyGivenUp(VolumeKey),
    #[error("this cluster is a drill, which keeps its destination")]
    DrillKeepsDestination,
    #[error("{0} is being restored; wait, or run `wharf backup cancel {0}`")]
    RestoreInProgress(VolumeKey),
    #[error(
        "another restore of {0} has just ended; see `wharf backup status`, and repeat the command if you still need it"
    )]
    RestoreEnded(VolumeKey),
    #[error("{volume} cannot be restored in place: {reason}")]
    NotRestorableInPlace { volume: VolumeKey, reason: String },
    #[error(
        "the members of {0} have to be restored together: run `wharf scale {0} 0`, restore the volume of each, and deploy \
         again; or use `wharf backup restore`"
    )]
    MembersNotStopped(ServiceKey),
    #[error(
        "{run} uses volume {volume}, and a restore stops all its users: try again when the run has ended, or cancel it"
    )]
    UsedByRun { volume: VolumeKey, run: String },
    #[error("node {0} takes no replicas: it is cordoned or being drained; name another one")]
    NodeUnschedulable(Name),
    #[error(
        "its users also need volume {}.{} on node {node}: restore {volume} there, then move both with `wharf volume move`",
        .other.name, .other.slot
    )]
    GroupOnOtherNode { volume: VolumeKey, other: VolumeKey, node: Name },
    #[error(
        "the older image of {} would start on a database that the newer one may have changed, so nothing was changed; if \
         it can read that database, add `--downgrade={}`",
        model::listing::first_few(.0, 10),
        Vec::from_iter(.0.iter().map(|key| format!("{}/{}", key.namespace, key.name))).join(",")
    )]
    NeedsDowngrade(Vec<ServiceKey>),
    #[error(
        "{remaining} of the {formerly} members of {service} are no majority, so they could not work; keep more of them, stop \
         all with `wharf scale {service} 0`, or deploy a single server without `replication`"
    )]
    NoMajority { service: ServiceKey, remaining: u32, formerly: u32 },
    #[error("{service} would continue with the data of member 1, which {reason}")]
    FirstMemberMayLackData { service: ServiceKey, reason: String },
}

/// The reason why a volume cannot be copied or shared.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum VolumeError {
    #[error("volume {volume} cannot be emptied: {obstacle}")]
    NotEmptied { volume: VolumeKey, obstacle: data_planner::losses::Obstacle },
    #[error(
        "service {0} is global, so each of its volumes belongs to one node; `wharf volume backup` saves the \
         data, and `wharf volume rm` deletes it once the node is drained"
    )]
    Global(ServiceKey),
    #[error(
        "{0} is a folder of its host, which wharf does not move; `wharf volume convert {0}` copies it into a volume \
         that can. If all nodes have the same files there, mount it with `pin: false`, or as `sharedPath` in Compose"
    )]
    HostFolder(VolumeKey),
    #[error(
        "services mount a path that overlaps with that of {0}, and would no longer see its files; copy the outer folder \
         with `wharf volume import`, and mount that volume in all of them"
    )]
    FolderOverlaps(VolumeKey),
    #[error(
        "services also mount a path above or below {0}, and would run while its files are replaced: run `wharf down` \
         first, and deploy afterwards"
    )]
    FolderNested(String),
    #[error(
        "that would also replace the files of volume {other} on node {node}: delete its services and run `wharf volume \
         rm {other}` first, which keeps the files"
    )]
    FolderShared { node: Name, other: VolumeKey },
    #[error(
        "service {service} can write to {path}, and would run while its files are replaced: delete it or scale it to 0 \
         first"
    )]
    FolderWritten { path: String, service: ServiceKey },
    #[error(
        "{path} on node {node} belongs to namespace {}: deploy from a copy of the project in another folder. To pass \
         the folder on, delete the services there and run `wharf volume rm {owner}`, which keeps its files. To share \
         it, mount it as `hostPath` in Compose, or without `exclusive`", .owner.namespace
    )]
    FolderOwned { path: String, node: Name, owner: VolumeKey },
    #[error(
        "a container of Docker or another engine can write to {path} on node {node} ({process}): run `docker compose down` \
         first. To share the folder, mount it as `hostPath` in Compose, or without `exclusive`"
    )]
    FolderInUse { path: String, node: Name, process: String },
    #[error(
        "service {service} needs {path} on node {node}, which its placement excludes: change the placement, or mount \
         the path as `volume` or `config`"
    )]
    FolderExcluded { path: String, service: ServiceKey, node: Name },
    #[error(
        "the users of {path} on node {node} also need volume {volume}, which is on another node: run \
         `wharf volume move {volume} {node}` first"
    )]
    VolumeApart { path: String, node: Name, volume: VolumeKey },
    #[error(
        "service {service} writes to {path}, which has content on the nodes {nodes}: rename it on those without the \
         right data. If all nodes have the same files there, write `pin: false` in a manifest, or \
         `x-wharf: {{ as: {{ TARGET: sharedPath }} }}` in a Compose file"
    )]
    FolderAmbiguous { path: String, service: ServiceKey, nodes: String },
    #[error(
        "service {service} has data in {path} on node {node}, but needs a folder on node {other} too, or its path \
         overlaps with one there: stop the services, and move the files to one of these nodes"
    )]
    FoldersApart { path: String, service: ServiceKey, node: Name, other: Name },
    #[error(
        "the data of service {service} in {path} may be on node {node}, which does not answer: start it, or \
         select another node in the placement of the service"
    )]
    FolderUnchecked { path: String, service: ServiceKey, node: Name },
    #[error(
        "service {service} has files in a VOLUME of its image on node {node}, which is not ready: start it, or \
         write `imageVolumes: discard` to lose them"
    )]
    CannotInherit { service: ServiceKey, node: Name },
    #[error(
        "service {service} has two replicas in slot {slot}, and only one can keep the files in the VOLUME paths of its \
         image: try again when `wharf ps {service}` shows one, or end its rollout with `wharf rollout undo {service}`"
    )]
    TwoPredecessors { service: ServiceKey, slot: model::Slot },
    #[error(
        "that revision of service {service} would start without the data in {path}; deploy the earlier version of its \
         file instead"
    )]
    HiddenByUndo { service: ServiceKey, path: String },
    #[error(
        "service {service} is about to stop using volume {volume}, or may use it again; try again when its rollout or \
         deletion has ended, or delete it or scale it to 0"
    )]
    Leaving { volume: VolumeKey, service: ServiceKey },
    #[error(
        "services {service} and {other} name different owners for the shared volume {volume}, and would lock each other \
         out: write `owner` in one of them only"
    )]
    TwoOwners { volume: Name, service: ServiceKey, other: ServiceKey },
    #[error("the service has no data yet: none of its replicas has been placed")]
    NoData,
    #[error(
        "the rollout of service {0} is paused, and copying its volumes restarts replicas: end it with `wharf rollout \
         undo` or `wharf rollout resume`"
    )]
    Paused(ServiceKey),
    #[error(
        "node {0}, which has the data, is down or was removed: bring it back, or use `wharf volume restore` with `--node`"
    )]
    SourceDown(String),
    #[error("node {0} has the data already")]
    AlreadyThere(String),
    #[error(
        "node {0} takes no replicas: it is cordoned or being drained; `wharf node uncordon {0}` ends that"
    )]
    Cordoned(String),
    #[error(
        "node {0} has to restart the replica, and is cordoned or being drained; run `wharf node uncordon {0}`"
    )]
    CannotRestart(String),
    #[error("node {0} is not ready; `wharf get nodes` shows its state")]
    NotReady(String),
    #[error("no other node can take the replica: {0}")]
    NoTarget(String),
    #[error("no other node is ready and takes replicas; `wharf get nodes` shows their states")]
    NoOtherNode,
    #[error("the replica cannot run on node {node}, which {reason}; choose another node")]
    Unfit { node: String, reason: String },
    #[error(
        "that copy is on node {node}, which {reason}; change that, or scale the services to 0, adopt the copy, and \
         move it with `wharf volume move`"
    )]
    UnfitForCopy { node: String, reason: String },
    /// The text of `explain_conflict`.
    #[error("{0}")]
    Conflict(String),
    #[error(
        "volume {0} is not being copied, so there is nothing to cancel; Ctrl-C ends the upload of a restore"
    )]
    NoTransfer(VolumeKey),
    #[error(
        "no copy of volume {0} is known to have newer data; to use another one all the same, name it with --copy: \
         `wharf volume describe {0}` lists them"
    )]
    NameCopy(VolumeKey),
    #[error(
        "no connected node has copy {copy} of volume {volume}; `wharf volume describe {volume}` lists its copies and \
         their nodes"
    )]
    NoCopy { volume: VolumeKey, copy: CopyId },
    #[error(
        "copy {copy} of volume {volume} is incomplete: the transfer or restore that wrote it has not finished"
    )]
    Partial { volume: VolumeKey, copy: CopyId },
    #[error("copy {copy} of volume {volume} cannot be used: {problem}")]
    Unusable { volume: VolumeKey, copy: CopyId, problem: String },
    #[error(
        "the restored data, copy {0}, was deleted with `wharf volume rm` meanwhile; restore the backup again"
    )]
    DeletedMeanwhile(CopyId),
    #[error("copy {copy} has the present data of volume {volume}; omit --copy to delete the whole volume")]
    Current { volume: VolumeKey, copy: CopyId },
}

impl VolumeError {
    /// Refuses a node as the place for the data of a group if its replicas could not start there.
    pub fn check_fit(
        state: &State,
        observed: &Observations,
        group: &store::VolumeGroup<'_>,
        node: NodeId,
    ) -> Result<(), VolumeError> {
        match scheduler::unfit(state, observed, group, node) {
            Some(unfit) => {
                let reason = unfit.explain(model::Unplaceable::of_one_node);
                Err(VolumeError::Unfit { node: state.node_name(node), reason })
            }
            None => Ok(()),
        }
    }
}

/// The reason why an image name could not be resolved to a digest.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ImageError {
    #[error(
        "image {reference:?}{} is on no node that is ready; \
         push it with `{}`, or name one that `wharf image ls` shows",
        ImageError::used_by(.service, .container),
        ImageError::push_command(.service)
    )]
    Unknown { service: ServiceKey, container: Name, reference: String },
    #[error(
        "image {reference:?}{} differs between nodes: {}; \
         load one of them on all nodes with `wharf image load`, or name its digest. Nodes of different platforms \
         need one archive with an index of all platforms",
        ImageError::used_by(.service, .container),
        by_digest(.found)
    )]
    Ambiguous { service: ServiceKey, container: Name, reference: String, found: Vec<(Digest, Vec<NodeId>)> },
    #[error(
        "image {reference:?}{} was not pushed into this cluster; push \
         it, or name one that `wharf image ls` shows",
        ImageError::used_by(.service, .container)
    )]
    NotPushed { service: ServiceKey, container: Name, reference: String },
    #[error(
        "image {reference:?} of the global service {service} does not exist for {platform}, so its replica on node \
         {node} would stop; build the image for {platform} too, or leave these nodes with `placement: {{ nodes: \
         {{ wharf/arch: ARCHITECTURE }} }}`"
    )]
    LeavesPlatform { service: ServiceKey, reference: String, platform: model::Platform, node: Name },
}

impl ImageError {
    /// The name of the service in the dry run by which `wharf image pull` resolves its image.
    pub const STAND_IN: &str = "image-pull";

    /// Continues the name of an image with its container, unless that is the stand-in, which the user did not write.
    pub fn used_by(service: &ServiceKey, container: &Name) -> String {
        match service.name.as_str() {
            ImageError::STAND_IN => String::new(),
            _ => format!(" of service {service}, container {container},"),
        }
    }

    /// Returns the command that pushes an image for a service. Pushed images belong to a namespace.
    pub fn push_command(service: &ServiceKey) -> String {
        match service.namespace.as_str() {
            "default" => "wharf image push".to_owned(),
            namespace => format!("wharf image push -n {namespace}"),
        }
    }
}

/// The reason why a config or secret cannot be stored or used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ValueError {
    #[error(
        "service {service} uses {set}, which does not exist: apply both together, or create it with {}",
        create(set)
    )]
    NoSet { service: ServiceKey, set: ValueSetKey },
    #[error(
        "a route of service {service} uses {set}, which does not exist: apply both together, or create it with \
         `wharf {} set {} {files}`",
        set.kind.as_str(),
        set.qualified_name()
    )]
    NoSetOfRoute { service: ServiceKey, set: ValueSetKey, files: &'static str },
    #[error("service {service} uses the key {key:?} of {set}, which has {}", described(.keys))]
    NoKey { service: ServiceKey, set: ValueSetKey, key: String, keys: Vec<String> },
    #[error("service {service} uses {set} without a `key`, and the set has {}", described(.keys))]
    AmbiguousKey { service: ServiceKey, set: ValueSetKey, keys: Vec<String> },
    #[error(
        "service {service} uses a value of {set} in a variable, but the value is not text: mount it as a file"
    )]
    NotText { service: ServiceKey, set: ValueSetKey },
    #[error(
        "{0} was not created with `wharf secret set --variables`, so only administrators may read it; choose another \
         name, or delete it and create it in that way"
    )]
    NotForVariables(ValueSetKey),
    #[error(
        "service {service} has {set} in `envFrom`, but its key {key:?} cannot be a variable: each value needs a key \
         without spaces and `=`, and at most 120 KiB"
    )]
    NoVariable { service: ServiceKey, set: ValueSetKey, key: String },
    #[error(
        "service {service} uses a value of {set} as text, but the value is UTF-16, as PowerShell's `>` writes it: save \
         its file as UTF-8 without BOM"
    )]
    Utf16 { service: ServiceKey, set: ValueSetKey },
    #[error("{_0} does not exist yet, and the manifest has no values: create it with {}", create(_0))]
    NoValues(ValueSetKey),
    #[error("{set} has {}, so {}; to change this, delete it first", described(.keys), same_form(.keys))]
    MixedKeys { set: ValueSetKey, keys: Vec<String> },
    #[error(
        "{set} would have the keys {file:?} and {inside:?}, but a file cannot be a folder too: use another key"
    )]
    FileAndFolder { set: ValueSetKey, file: String, inside: String },
    #[error(
        "{set} would have {bytes} bytes, and at most {MAX_SET_BYTES} are possible: split it, or use a volume"
    )]
    TooLarge { set: ValueSetKey, bytes: usize },
    #[error("there are too many configs and secrets: a cluster takes {}; delete some", ValueSets::MAX)]
    TooMany,
    /// `largest` is the set with the largest contents, and their bytes. `None` if the caller may not see it.
    #[error(
        "all {}s together would exceed {} MiB, with the versions that earlier revisions use: delete some; {}",
        .kind.as_str(), ValueSets::MAX_BYTES_PER_KIND >> 20, has_most(.largest)
    )]
    Full { kind: ValueSetKind, largest: Option<(ValueSetKey, usize)> },
    #[error(
        "{place} of service {service} would have {bytes} bytes with its values, and at most {limit} are possible"
    )]
    TextTooLarge { service: ServiceKey, place: String, bytes: usize, limit: usize },
}

fn has_most(largest: &Option<(ValueSetKey, usize)>) -> String {
    match largest {
        Some((set, bytes)) => format!("{set} has most, with {} KiB", bytes >> 10),
        None => "one of another namespace has most".to_owned(),
    }
}

/// Returns the command that creates a set.
fn create(set: &ValueSetKey) -> String {
    format!("`wharf {} set {}`", set.kind.as_str(), set.qualified_name())
}

/// Describes what a new value of a set needs.
fn same_form(keys: &[String]) -> &'static str {
    if keys.is_empty() { "the new value must have none either" } else { "the new value needs a key too" }
}

/// Describes the keys of a set.
fn described(keys: &[String]) -> String {
    match keys {
        [] => "no keys".to_owned(),
        [key] => format!("the key {key}"),
        keys if keys.len() > 20 => format!("the keys {} and {} more", keys[..10].join(", "), keys.len() - 10),
        keys => format!("the keys {}", keys.join(", ")),
    }
}

fn list(errors: &[impl ToString]) -> String {
    errors.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n")
}

/// The advice of [`RequestError::NeedsLevel`].
fn upgrade(older: &BTreeSet<String>, away: &BTreeSet<String>) -> String {
    let upgrade = format!("upgrade {}", first_few(older, 10));
    let bring_back = format!("bring back {}, which cannot be reached, or remove it", first_few(away, 10));
    match (older.is_empty(), away.is_empty()) {
        (true, true) => {
            "it begins to use that in a moment, or when `wharf cluster upgrade` has finished; try again"
                .to_owned()
        }
        (false, true) => upgrade,
        (true, false) => bring_back,
        (false, false) => format!("{upgrade}; and {bring_back}"),
    }
}

fn by_digest(found: &[(Digest, Vec<NodeId>)]) -> String {
    let one = |(digest, nodes): &(Digest, Vec<NodeId>)| {
        let nodes: Vec<String> = nodes.iter().map(NodeId::to_string).collect();
        format!("{digest} on {}", nodes.join(", "))
    };
    found.iter().map(one).collect::<Vec<_>>().join(" and ")
}
