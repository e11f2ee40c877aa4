//! A release: one deploy of a project, or of the manifests of one apply.
//!
//! A [`Release`] is stored before its changes, and the leader brings it to its end (`manager/src/requests/releases`). Changes by
//! hand have such a record too, which is over from the start. Together they are the history, and `history` says which
//! of its entries an undo can take back.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    Author, ContentId, Digest, Generation, LastRelease, Millis, Name, ObjectKey, RevisionNumber, Service,
    ServiceKey, Timestamp, ValueSetKey,
};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Release {
    /// The index of its entry in the log.
    pub number: u64,
    /// The declared services, and those that use a changed config or secret. Sorted by key. Only a change by hand can
    /// have none.
    pub services: Vec<ReleasedService>,
    /// The existing configs and secrets that got other values.
    pub value_sets: Vec<ReplacedValues>,
    /// The declared namespaces that got other settings.
    pub namespaces: Vec<Name>,
    /// The unfinished atomic releases that it has superseded. Their changes are taken back with its own.
    pub absorbed: BTreeSet<u64>,
    pub author: Option<Author>,
    pub options: ReleaseOptions,
    pub started_at: Timestamp,
    pub state: ReleaseState,
    /// The beginning of `state`.
    pub since: Timestamp,
    /// The objects that the leader could not take back or prune, with advice.
    pub remark: Option<String>,
    /// Set if this is a change by hand, which is no release: its description, such as `scale from 2 to 3`.
    pub by_hand: Option<String>,
    /// Set once it has reached a manual pause: the time that its rollouts get after each promotion, if it is atomic.
    pub time_after_promotion: Option<Millis>,
    /// The namespaces in which a user has taken it back. Empty again once `state` says that of all.
    pub undone_in: BTreeSet<Name>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReleaseOptions {
    pub commit: Option<Commit>,
    pub atomic: Option<Atomic>,
}

/// The services whose older images may start on databases that newer ones have changed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Downgrades {
    /// Whether that applies to all services that have failed.
    pub failed: bool,
    /// Further ones, as `name` or `namespace/name`.
    pub services: Vec<String>,
}

/// A Git commit, as the client states it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Commit {
    /// Abbreviated, and with `-dirty` if the checkout had changes.
    pub id: String,
    /// The committer's time, which orders the commits that a checkout does not know.
    pub at: Timestamp,
    /// The first line of its message, with at most [`Commit::MAX_SUBJECT_BYTES`]. It may be empty.
    pub subject: String,
}

/// The options of a release that is taken back as a whole if it fails.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Atomic {
    /// The time for its rollouts, and once more for their way back. [`Atomic::NO_TIMEOUT`] unless the user has asked for
    /// an atomic release.
    pub timeout: Millis,
    /// These objects are deleted after its success.
    pub pruned_services: Vec<ServiceKey>,
    pub pruned_sets: Vec<ValueSetKey>,
}

/// ```text
/// AwaitsPromotion ◀─▶ Running ─▶ Succeeded, Failed
///        └────────────┬──┘
///                  Failing ─┬▶ Failed, Stuck
///                           └▶ TakingBack ─▶ TakenBack, Stuck
/// ```
///
/// Another release can lead from the first three to `Superseded`. A user's undo leads from any state through `Failing` to
/// `Undone`, and an abort to `TakingBack`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReleaseState {
    /// An atomic release with a failure stays in this state only while it awaits a new image that has started on data.
    Running,
    /// The commands that take it back may be only partly in the log, so a new leader repeats them.
    Failing,
    TakingBack,
    Succeeded,
    /// Its rollouts have reached a manual pause, from which users continue or abort them. It is open only with
    /// [`Release::time_after_promotion`], which older states can lack.
    AwaitsPromotion,
    Superseded,
    /// It has failed, and is not atomic or has changed nothing that could be the cause.
    Failed,
    TakenBack,
    /// It has failed, and could not be taken back completely.
    Stuck,
    Undone,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReleasedService {
    pub key: ServiceKey,
    pub change: ReleaseChange,
    pub generation: Generation,
    pub revision: RevisionNumber,
    /// The digests of its images, by their names. Empty if it is unchanged.
    pub images: BTreeMap<String, Digest>,
    /// The services whose `preDeploy` commands have to succeed before its new replicas start.
    pub waits_for: Vec<Name>,
    /// The volumes of a created service that did not exist before.
    pub new_volumes: Vec<Name>,
    pub failure: Option<ReleaseFailure>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReleaseChange {
    Created,
    Changed,
    Unchanged,
    /// The service is unchanged, and did not serve before. Its failure is no reason to take the release back.
    AlreadyDown,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReleaseFailure {
    pub kind: FailureKind,
    /// Continues the name of the service.
    pub reason: String,
}

/// Of several failures, the last kind gives the exit code.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FailureKind {
    Route,
    RolledBack,
    Paused,
    Late,
    Unplaceable,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplacedValues {
    pub set: ValueSetKey,
    pub earlier: ContentId,
}

impl Release {
    pub fn service(&self, key: &ServiceKey) -> Option<&ReleasedService> {
        self.services.binary_search_by(|part| part.key.cmp(key)).ok().map(|index| &self.services[index])
    }

    pub fn changes(&self) -> impl Iterator<Item = &ReleasedService> {
        self.services.iter().filter(|part| part.is_changed())
    }

    /// Whether it deletes a service after its success. Only an atomic release records that.
    pub fn prunes(&self, key: &ServiceKey) -> bool {
        self.options.atomic.iter().any(|atomic| atomic.pruned_services.contains(key))
    }

    /// Iterates over the namespaces of all objects that it names, with repetitions.
    pub fn named_namespaces(&self) -> impl Iterator<Item = &Name> {
        let of_sets = self.value_sets.iter().map(|values| &values.set.namespace);
        self.services.iter().map(|part| &part.key.namespace).chain(of_sets).chain(&self.namespaces)
    }

    /// Whether it names only objects of these namespaces. `None` stands for all.
    pub fn is_within(&self, namespaces: Option<&crate::NamespaceSet>) -> bool {
        namespaces.is_none_or(|namespaces| self.named_namespaces().all(|name| namespaces.contains(name)))
    }

    /// Whether its changes in a namespace were taken back, or are on their way back.
    pub fn is_back_in(&self, namespace: &Name) -> bool {
        self.state.is_back() || self.undone_in.contains(namespace)
    }

    /// Whether the way back has passed over a service, which still has the revision of this release.
    pub fn has_kept(&self, service: &Service) -> bool {
        let is_last = |last: &LastRelease| last.number <= self.number && last.from != Some(last.to);
        self.is_back_in(&service.key.namespace)
            && self.changes().any(|part| part.key == service.key && part.revision == service.revision)
            && service.last_release.as_ref().is_some_and(is_last)
    }

    /// Returns its first change in each namespace in which it is not back. Each of these needs its own undo.
    pub fn parts_to_undo(&self) -> Vec<&ReleasedService> {
        let mut parts = Vec::from_iter(self.changes().filter(|part| !self.is_back_in(&part.key.namespace)));
        parts.dedup_by_key(|part| &part.key.namespace);
        parts
    }

    /// Whether the leader has nothing more to do for it.
    pub fn is_over(&self) -> bool {
        use ReleaseState::*;
        match self.state {
            Running | Failing | TakingBack => false,
            AwaitsPromotion => self.time_after_promotion.is_none(),
            Succeeded | Superseded | Failed | TakenBack | Stuck | Undone => true,
        }
    }

    /// Returns when an atomic release stops waiting for its rollouts.
    pub fn deadline(&self) -> Option<Timestamp> {
        use ReleaseState::*;
        let timeout = self.options.atomic.as_ref()?.timeout;
        match self.state {
            Running => Some(self.since + self.time_after_promotion.unwrap_or(timeout)),
            Failing | TakingBack => Some(self.since + timeout),
            AwaitsPromotion | Succeeded | Superseded | Failed | TakenBack | Stuck | Undone => None,
        }
    }

    pub fn failures(&self) -> impl Iterator<Item = (&ReleasedService, &ReleaseFailure)> {
        self.services.iter().filter_map(|part| Some((part, part.failure.as_ref()?)))
    }

    /// Whether it has created every service that it has changed.
    pub fn is_first(&self) -> bool {
        self.changes().all(|part| part.change == ReleaseChange::Created)
    }

    /// Whether it is atomic, and has failed by its own changes. A first deploy is not deleted for its certificate.
    pub fn has_to_return(&self) -> bool {
        let Some(atomic) = &self.options.atomic else { return false };
        let counts = |kind: FailureKind| match kind {
            FailureKind::Route => !self.is_first(),
            FailureKind::Late => atomic.is_explicit(),
            FailureKind::RolledBack | FailureKind::Paused | FailureKind::Unplaceable => true,
        };
        self.failures()
            .any(|(part, failure)| part.change != ReleaseChange::AlreadyDown && counts(failure.kind))
    }

    /// Returns its commit, unless its services have returned to an earlier one, or another release has followed.
    pub fn deployed_commit(&self) -> Option<&Commit> {
        use ReleaseState::*;
        match self.state {
            Running | Succeeded | AwaitsPromotion | Failed | Stuck => self.options.commit.as_ref(),
            Failing | TakingBack | TakenBack | Undone | Superseded => None,
        }
    }

    /// Returns a copy that has entered another state.
    pub fn with_state(&self, state: ReleaseState, since: Timestamp) -> Release {
        Release { state, since, ..self.clone() }
    }

    /// Returns its failures and its remarks as one text.
    pub fn reason(&self) -> String {
        let failures = self.failures().map(|(part, failure)| format!("{} {}", part.key, failure.reason));
        Vec::from_iter(failures.chain(self.remarks())).join("; ")
    }

    /// Iterates over its remark, the description of a change by hand, and the namespaces in which it is undone.
    pub fn remarks(&self) -> impl Iterator<Item = String> {
        let undone = self.undone_in.iter().map(|namespace| format!("undone in namespace {namespace}"));
        self.remark.iter().chain(&self.by_hand).cloned().chain(undone)
    }

    /// Returns the name of its state in tables and JSON.
    pub fn status(&self) -> &'static str {
        if self.by_hand.is_some() && !self.state.is_back() { "by-hand" } else { self.state.as_str() }
    }
}

impl Downgrades {
    /// Covers one service, whether it has failed or not.
    pub fn of(service: &ServiceKey) -> Downgrades {
        let mut one = Downgrades::default();
        one.add(service);
        one
    }

    pub fn add(&mut self, service: &ServiceKey) {
        self.services.push(format!("{}/{}", service.namespace, service.name));
    }

    pub fn names(&self, service: &ServiceKey) -> bool {
        self.services.iter().any(|text| match text.split_once('/') {
            Some(both) => both == (service.namespace.as_str(), service.name.as_str()),
            None => text == service.name.as_str(),
        })
    }
}

impl Atomic {
    pub const NO_TIMEOUT: Millis = Millis(u64::MAX);

    /// Whether the user has asked for it. Otherwise only an update is atomic, and never fails by being late.
    pub fn is_explicit(&self) -> bool {
        self.timeout != Atomic::NO_TIMEOUT
    }

    pub fn pruned(&self) -> impl Iterator<Item = ObjectKey> {
        let sets = self.pruned_sets.iter().cloned().map(ObjectKey::ValueSet);
        self.pruned_services.iter().cloned().map(ObjectKey::Service).chain(sets)
    }
}

impl Commit {
    pub const MAX_SUBJECT_BYTES: usize = 200;

    /// Whether a text may be stored and printed as the id of a commit.
    pub fn is_id(text: &str) -> bool {
        text.len() <= 80 && text.chars().all(|c| c.is_ascii_alphanumeric() || c == '-')
    }
}

impl ReleasedService {
    pub fn is_changed(&self) -> bool {
        matches!(self.change, ReleaseChange::Created | ReleaseChange::Changed)
    }
}

impl ReleaseState {
    /// Whether the changes of the release were taken back, or are on their way back.
    pub fn is_back(self) -> bool {
        matches!(self, ReleaseState::TakingBack | ReleaseState::TakenBack | ReleaseState::Undone)
    }

    /// Returns the name in tables and JSON.
    pub fn as_str(self) -> &'static str {
        match self {
            ReleaseState::Running => "running",
            ReleaseState::Failing | ReleaseState::TakingBack => "taking-back",
            ReleaseState::Succeeded => "succeeded",
            ReleaseState::AwaitsPromotion => "staged",
            ReleaseState::Superseded => "superseded",
            ReleaseState::Failed => "failed",
            ReleaseState::TakenBack => "taken-back",
            ReleaseState::Stuck => "stuck",
            ReleaseState::Undone => "undone",
        }
    }
}

/// Returns the command that takes back a release with all its failed services, whatever they have done to their databases.
pub fn downgrade_command(service: &ServiceKey, release: u64) -> String {
    format!("wharf rollout undo {service} --release={release} --downgrade")
}
