//! The sequential model of a service, against which histories are checked: its state as users see it, and the effect of
//! each operation.
//!
//! Every change increments the generation of the service. Lost, repeated and reordered writes are therefore visible in
//! the generations, even if there was no response.

use linearizability::SequentialModel;
use manager::AppliedService;
use model::{Service, ServiceKey};
use store::{Outcome, State};

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ServiceState {
    Absent,
    Present(VisibleState),
    /// Being deleted. It disappears at some later time.
    Leaving(VisibleState),
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct VisibleState {
    generation: u64,
    /// The annotation that identifies the last apply. Both are unknown between [`Action::TakeBack`] and the next read.
    note: Option<String>,
    replicas: Option<u32>,
}

impl VisibleState {
    fn may_be(&self, other: &VisibleState) -> bool {
        (self.note.is_none() || self.note == other.note)
            && (self.replicas.is_none() || self.replicas == other.replicas)
    }
}

/// The annotation that identifies an apply.
pub(crate) const NOTE: &str = "note";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    Apply {
        note: String,
        replicas: u32,
        /// Whether the apply only succeeds if the service does not exist.
        creates: bool,
        told: Option<Response>,
    },
    Scale {
        replicas: u32,
        told: Option<Response>,
    },
    /// A change of the template only, as by rollback and restart.
    Retemplate {
        told: Option<Response>,
    },
    /// The undo of a release, which restores the template, the other settings, or both.
    TakeBack,
    Delete,
    Read {
        saw: ServiceState,
    },
    /// The response was that the service does not exist.
    Missed,
    /// The operation had no effect, for a reason unrelated to the service.
    Refused,
}

/// The contents of a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Response {
    kind: Kind,
    generation: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Created,
    Changed,
    Unchanged,
}

impl Response {
    /// Returns `None` for a deletion, whose response contains nothing else.
    pub(crate) fn of(applied: &AppliedService) -> Option<Response> {
        let kind = match applied.outcome {
            Outcome::Created { .. } => Kind::Created,
            Outcome::Changed { .. } => Kind::Changed,
            Outcome::Unchanged { .. } => Kind::Unchanged,
            Outcome::Deleted | Outcome::Done => return None,
        };
        Some(Response { kind, generation: applied.generation.0 })
    }
}

impl Action {
    pub(crate) fn read(state: &State, key: &ServiceKey) -> Action {
        Action::Read {
            saw: state.service(key).map_or(ServiceState::Absent, |service| ServiceState::of(service)),
        }
    }

    /// Adds the response to an operation.
    pub(crate) fn answered(self, answer: Option<Response>) -> Action {
        match self {
            Action::Apply { note, replicas, creates, .. } => {
                Action::Apply { note, replicas, creates, told: answer }
            }
            Action::Scale { replicas, .. } => Action::Scale { replicas, told: answer },
            Action::Retemplate { .. } => Action::Retemplate { told: answer },
            Action::TakeBack | Action::Delete | Action::Read { .. } | Action::Missed | Action::Refused => {
                self
            }
        }
    }
}

impl SequentialModel<ServiceState> for Action {
    fn after(&self, state: &ServiceState) -> Vec<ServiceState> {
        let mut after = state.at_once(self);
        if matches!(state, ServiceState::Leaving(_)) {
            after.extend(ServiceState::Absent.at_once(self));
        }
        after
    }

    fn is_read_only(&self) -> bool {
        let same = |told: &Option<Response>| told.is_some_and(|told| told.kind == Kind::Unchanged);
        match self {
            Action::Read { .. } | Action::Missed => true,
            Action::Apply { told, .. } | Action::Scale { told, .. } | Action::Retemplate { told } => {
                same(told)
            }
            // Deleting a service twice changes nothing, unless it was applied again in between.
            Action::TakeBack | Action::Delete | Action::Refused => false,
        }
    }
}

impl ServiceState {
    pub(super) fn of(service: &Service) -> ServiceState {
        let note = service.annotations.get(NOTE).map(|note| note_of(note)).unwrap_or_default();
        let (generation, replicas) = (service.generation.0, service.spec.replicas);
        let seen = VisibleState { generation, note: Some(note), replicas: Some(replicas) };
        if service.deleting_since.is_some() {
            ServiceState::Leaving(seen)
        } else {
            ServiceState::Present(seen)
        }
    }

    fn may_be(&self, seen: &ServiceState) -> bool {
        match (self, seen) {
            (ServiceState::Present(own), ServiceState::Present(seen))
            | (ServiceState::Leaving(own), ServiceState::Leaving(seen)) => {
                own.generation == seen.generation && own.may_be(seen)
            }
            _ => self == seen,
        }
    }

    fn at_once(&self, action: &Action) -> Vec<ServiceState> {
        match (action, self) {
            (Action::Read { saw }, now) => Vec::from_iter(now.may_be(saw).then(|| saw.clone())),
            (Action::Missed, ServiceState::Absent) => vec![ServiceState::Absent],
            (Action::Missed, ServiceState::Present(_) | ServiceState::Leaving(_))
            | (Action::TakeBack, ServiceState::Absent | ServiceState::Leaving(_))
            | (Action::Refused, _) => Vec::new(),
            (Action::Apply { note, replicas, told, .. }, ServiceState::Absent) => {
                let seen =
                    VisibleState { generation: 1, note: Some(note.clone()), replicas: Some(*replicas) };
                fits(*told, Kind::Created, &seen).then_some(ServiceState::Present(seen)).into_iter().collect()
            }
            (Action::Apply { creates: true, .. }, ServiceState::Present(_)) => Vec::new(),
            (Action::Apply { note, replicas, told, .. }, ServiceState::Present(was)) => {
                let next = VisibleState {
                    generation: was.generation + 1,
                    note: Some(note.clone()),
                    replicas: Some(*replicas),
                };
                let may_be_same = was.may_be(&next);
                changed_or_same(was, next, may_be_same, *told)
            }
            (Action::Scale { replicas, told }, ServiceState::Present(was)) => {
                let next =
                    VisibleState { generation: was.generation + 1, replicas: Some(*replicas), ..was.clone() };
                if was.replicas == next.replicas {
                    let same = fits(*told, Kind::Unchanged, was);
                    return same.then(|| ServiceState::Present(was.clone())).into_iter().collect();
                }
                changed_or_same(was, next, was.replicas.is_none(), *told)
            }
            (Action::Retemplate { told }, ServiceState::Present(was)) => {
                let next = VisibleState { generation: was.generation + 1, ..was.clone() };
                changed_or_same(was, next, true, *told)
            }
            (Action::TakeBack, ServiceState::Present(was)) => {
                let after = |changes| VisibleState {
                    generation: was.generation + changes,
                    note: None,
                    replicas: None,
                };
                [1, 2].map(after).map(ServiceState::Present).into()
            }
            (Action::Delete, ServiceState::Present(was) | ServiceState::Leaving(was)) => {
                vec![ServiceState::Leaving(was.clone())]
            }
            (Action::Scale { .. } | Action::Retemplate { .. } | Action::Delete, ServiceState::Absent) => {
                Vec::new()
            }
            (
                Action::Apply { .. } | Action::Scale { .. } | Action::Retemplate { .. },
                ServiceState::Leaving(_),
            ) => Vec::new(),
        }
    }
}

/// Returns the identifying part of an annotation. The part after the colon only makes it longer.
fn note_of(annotation: &str) -> String {
    annotation.split(':').next().unwrap_or_default().to_owned()
}

fn changed_or_same(
    was: &VisibleState,
    next: VisibleState,
    may_be_same: bool,
    told: Option<Response>,
) -> Vec<ServiceState> {
    let mut after = Vec::new();
    if may_be_same && fits(told, Kind::Unchanged, was) {
        after.push(ServiceState::Present(was.clone()));
    }
    if fits(told, Kind::Changed, &next) {
        after.push(ServiceState::Present(next));
    }
    after
}

/// Whether a response matches. Without a response, everything does.
fn fits(told: Option<Response>, kind: Kind, seen: &VisibleState) -> bool {
    told.is_none_or(|told| told.kind == kind && told.generation == seen.generation)
}
