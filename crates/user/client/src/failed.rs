//! The revision that a user declared last, if it has failed. Output describes what runs, and shows this one beside it.

use manifest::{Change, Declared};
use model::{Desired, Revision, RevisionStatus, RolloutPhase, Service, ServiceSpec};

use crate::status::ServiceView;

/// A revision that was rolled back, or whose rollout was paused by a failure.
#[derive(Debug)]
pub struct Failed<'a> {
    service: &'a Service,
    pub revision: &'a Revision,
    pub reason: &'a str,
    /// The revision that runs instead. `None` if a paused rollout has no replicas of another one.
    pub instead: Option<&'a Revision>,
}

impl<'a> Failed<'a> {
    pub fn of(found: &'a ServiceView) -> Option<Failed<'a>> {
        // The results of a job are those of its runs.
        let service = Some(&found.service).filter(|service| !service.spec.is_job())?;
        let (declared, instead) = match (found.rolled_back, &service.rollout.phase) {
            (Some(declared), _) => (declared, Some(service.revision)),
            (None, RolloutPhase::Paused { .. }) => {
                let replicas = found.replicas.iter().map(|view| &view.replica);
                let running = replicas.filter(|replica| replica.desired == Desired::Running);
                let other = running.map(|replica| replica.revision).find(|of| *of != service.revision);
                (service.revision, other)
            }
            (None, _) => return None,
        };
        let revision = found.revision(declared)?;
        let RevisionStatus::Failed { reason } = &revision.status else { return None };
        Some(Failed { service, revision, reason, instead: instead.and_then(|number| found.revision(number)) })
    }

    /// One sentence about the failed and the running revision.
    pub fn summary(&self) -> String {
        let named = |of: &Revision| format!("revision {} ({})", of.number, of.template.main.image.reference);
        let failed = named(self.revision);
        match self.instead {
            Some(runs) if runs.number == self.service.revision => {
                format!("{failed} failed; the service went back to {}", named(runs))
            }
            Some(runs) => format!("{failed} failed and is paused; replicas of {} still run", named(runs)),
            None => format!("{failed} failed and is paused"),
        }
    }

    /// The differences of the failed revision from the one that runs.
    pub fn changes(&self) -> Vec<Change> {
        self.instead.map(|runs| changes_between(self.service, Some(runs), self.revision)).unwrap_or_default()
    }
}

/// Returns the differences between the templates of two revisions of a service. They contain no values of secrets.
pub fn changes_between(service: &Service, old: Option<&Revision>, new: &Revision) -> Vec<Change> {
    let spec =
        |of: &Revision| ServiceSpec { template: (*of.template).clone().into(), ..service.spec.to_inner() };
    let (old, new) = (old.map(spec), spec(new));
    let declared = |spec| Declared { spec, ..Declared::from(service) };
    manifest::diff(old.as_ref().map(declared), declared(&new))
}
