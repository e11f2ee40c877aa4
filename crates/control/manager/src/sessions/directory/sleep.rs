//! The services that may sleep, and those that have to stay awake although nobody connects to them.
//!
//! A *site* is a service that visitors reach. The other services of its namespace may do its work without a connection
//! of it, for example from a queue. So they sleep after the sites and the runs of jobs, and wake with them:
//!
//! | service | stays awake |
//! |---|---|
//! | a site with only a published port | while a site with a route is awake, because it may be a worker with metrics |
//! | any other with a port | while a site that can sleep is awake, or a job runs |
//! | a worker, to which nobody may ever connect | also beside a site that cannot sleep, and in a namespace without sites |
//!
//! A replica that has not reported to this leader counts as asleep, so that an election wakes nothing.

use std::sync::Arc;

use model::{Desired, Name, Observed, RolloutPhase, Service, Sleep};

use crate::{Codec, Manager};

/// The state of a namespace that decides about the sleep of its workers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Activity {
    has_sites: bool,
    has_sleepless_site: bool,
    /// A site that can sleep is awake, or a job runs.
    is_awake: bool,
    is_route_awake: bool,
}

impl<C: Codec> Manager<C> {
    /// Updates the activity of a namespace. After a change, its services that can sleep are dirty.
    pub(super) fn follow_activity(&mut self, namespace: &Name) {
        let sleepers = self.state.services_in(namespace).filter(|it| self.state.sleep_after(it).is_some());
        let sleepers = Vec::from_iter(sleepers.map(|service| service.key.clone()));
        if sleepers.is_empty() {
            self.directory.activities.remove(namespace);
            return;
        }
        let mut activity = Activity::default();
        for service in self.state.services_in(namespace) {
            if service.should_serve() && self.state.is_site(service) {
                activity.has_sites = true;
                match self.state.sleep_after(service) {
                    Some(_) if self.reports(service).all(|seen| seen.sleep == Sleep::Asleep) => {}
                    Some(_) => {
                        activity.is_awake = true;
                        activity.is_route_awake |= service.spec.has_served_route();
                    }
                    None => activity.has_sleepless_site = true,
                }
            }
            activity.is_awake |= service.runs.active().next().is_some();
        }
        if self.directory.activities.insert(namespace.clone(), activity) != Some(activity) {
            self.directory.mark_services_dirty(sleepers);
        }
    }

    /// Returns [`model::ListedService::stays_awake`].
    pub(super) fn stays_awake(&self, service: &Service) -> bool {
        let Some(activity) = self.directory.activities.get(&service.key.namespace) else { return false };
        let mut ready = self.reports(service).filter(|seen| seen.ready_since.is_some()).peekable();
        let has_no_port = ready.peek().is_some() && ready.all(|seen| !seen.listens);
        // A port that is neither declared nor needed by a dependent may be one for health checks.
        let is_worker = has_no_port || !self.state.traits(service).has_callers() || service.spec.measures();
        let follows = match self.state.is_site(service) {
            true => activity.is_route_awake && !service.spec.has_served_route(),
            false => activity.is_awake || is_worker && (activity.has_sleepless_site || !activity.has_sites),
        };
        follows || self.leader.scaling.has_work(&service.key)
    }

    fn reports(&self, service: &Service) -> impl Iterator<Item = &Arc<Observed>> {
        let serving = self
            .state
            .replicas_of(&service.key)
            .filter(|it| it.desired == Desired::Running && it.run.is_none());
        serving.filter_map(|replica| self.observed.replica(replica.id))
    }
}

/// Returns [`model::ListedService::is_watched`].
pub(super) fn is_watched(service: &Service) -> bool {
    service.rollout.phase == RolloutPhase::Progressing && service.rollout.from != Some(service.rollout.to)
}
