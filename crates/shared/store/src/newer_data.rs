//! The rule for all returns to an older image: it must not start on a database that a newer one has changed.
//!
//! Only the nodes know that ([`model::Observed::unchanged_volumes`]). Without their word, the data counts as changed.

use model::{Desired, FeatureLevel, Mount, Observed, Revision, RevisionStatus, Service};

use crate::ReportedCopies;

impl<'a> ReportedCopies<'a> {
    /// Returns a mount whose data another image than that of `earlier` may have changed.
    pub fn newer_data(self, service: &'a Service, earlier: &'a Revision) -> Option<&'a Mount> {
        let ReportedCopies { state, observed } = self;
        let present = state.revision(&service.key, service.revision).filter(|_| !service.spec.is_job())?;
        let upgraded =
            |new: &'a Revision| service.spec.update.upgraded_mounts(&new.template, &earlier.template);
        let replicas = || state.replicas_of(&service.key).filter(|it| it.run.is_none() && it.node.is_some());
        let old = || replicas().filter(|it| it.revision == earlier.number && it.desired == Desired::Running);
        let running = old().count();
        let (still_runs, was_replaced) = (running > 0, running < service.wanted() as usize);
        let released =
            || replicas().filter(|it| it.revision == present.number && it.desired != Desired::Prepared);
        // The older image has never left the data, so the return only stops the newer one.
        let has_old = |slot| old().any(|it| it.slot == slot);
        if still_runs && !was_replaced && released().all(|new| has_old(new.slot)) {
            return None;
        }
        // The rollout has replaced one without a result, whose replicas are gone.
        let replaced = service.rollout.from.filter(|from| *from != present.number && was_replaced);
        if let Some(mount) = replaced.and_then(|from| upgraded(state.revision(&service.key, from)?).next()) {
            return Some(mount);
        }
        let reports = released().map(|replica| observed.replica(replica.id).map(|seen| &**seen));
        let reports = Vec::from_iter(reports.filter(|seen| seen.is_none_or(has_tried_to_start)));
        if reports.is_empty() && (still_runs || present.status == RevisionStatus::Untried) {
            return None;
        }
        upgraded(present).find(|mount| {
            let is_unchanged = |seen: &Option<&Observed>| {
                // Agents of the previous release do not know that Redis saves its data when it stops.
                let seen = seen.filter(|seen| state.level() >= FeatureLevel::LEVEL_27 || !seen.listens);
                seen.zip(mount.volume()).is_some_and(|(seen, name)| seen.unchanged_volumes.contains(name))
            };
            reports.is_empty() || !reports.iter().all(is_unchanged)
        })
    }
}

fn has_tried_to_start(seen: &Observed) -> bool {
    seen.timeline.started.is_some() || seen.containers.iter().any(|container| container.last_exit.is_some())
}
