//! The routes that are changing hands ([`model::Handover`]), and the end of that.

use std::sync::Arc;

use model::{Handover, Name, RolloutPhase, Service, ServiceKey};

use crate::{Changes, Outcome, RouteInForce, State, has_switched};

impl State {
    pub fn handovers(&self) -> &[Handover] {
        &self.handovers
    }

    /// Iterates over the services whose requests this one still answers.
    pub fn successors_of<'a>(&'a self, key: &'a ServiceKey) -> impl Iterator<Item = &'a Arc<Service>> {
        let own = self.handovers.iter().filter(move |handover| handover.from == *key);
        own.filter_map(|handover| {
            self.service(&handover.to).filter(|it| it.generation == handover.generation)
        })
    }

    /// Returns the routes of a service as the proxies get them.
    pub fn routes_in_force(&self, service: &Service) -> Vec<RouteInForce> {
        let mut routes = self.guarded_routes(service);
        routes.retain(|_| service.deleting_since.is_none());
        for Handover { from, to, route, .. } in self.handovers.iter() {
            if [from, to].contains(&&service.key) {
                routes.retain(|own| own.route.selector() != route.selector());
            }
            if *from == service.key {
                let has_earlier_guards = route.is_guarded();
                routes.push(RouteInForce { route: route.clone(), has_earlier_guards, withheld: [].into() });
            }
        }
        routes
    }

    /// Whether a handover has yet to end in this state.
    pub fn is_pending(&self, handover: &Handover) -> bool {
        let Some(from) = self.service(&handover.from) else { return false };
        if !(Service { deleting_since: None, ..Service::clone(from) }).should_serve() {
            return false;
        }
        // The commands of its request may not all be applied yet.
        let Some(to) = self.service(&handover.to).filter(|to| to.generation >= handover.generation) else {
            return true;
        };
        // After a rollback, a later change can complete a rollout of a revision that never had the route.
        let lacks_route = |own: &RouteInForce| {
            own.route.selector() == handover.route.selector() && own.withheld.contains(&to.revision)
        };
        let is_awaited = match (&to.rollout.phase, from.deleting_since) {
            (RolloutPhase::Progressing, Some(_)) => !to.awaits_promotion(),
            (_, Some(_)) => false,
            (RolloutPhase::Completed { .. }, None) => self.guarded_routes(to).iter().any(lacks_route),
            (_, None) => true,
        };
        is_awaited && to.generation == handover.generation && to.should_serve() && !has_switched(to)
    }

    pub(crate) fn put_handovers(&mut self, namespace: &Name, new: Vec<Handover>) -> (Outcome, Changes) {
        let others = self.handovers.iter().filter(|handover| handover.from.namespace != *namespace);
        (Outcome::Done, self.replace_handovers(others.cloned().chain(new).collect()))
    }

    /// Ends the handovers that the last command has completed.
    pub(crate) fn end_handovers(&mut self) -> Changes {
        self.replace_handovers(self.handovers.iter().filter(|it| self.is_pending(it)).cloned().collect())
    }

    fn replace_handovers(&mut self, new: Vec<Handover>) -> Changes {
        let mut changes = Changes::default();
        if new == *self.handovers {
            return changes;
        }
        let old = std::mem::replace(&mut self.handovers, Arc::new(new));
        let parties = old.iter().chain(self.handovers.iter()).flat_map(|it| [&it.from, &it.to]);
        changes.services.extend(parties.cloned());
        let now = self.latest();
        for ended in Vec::from_iter(old.iter().filter(|it| !self.handovers.contains(it))) {
            // Its rollout has waited, which does not count for the progress deadline.
            if let Some(from) =
                self.service(&ended.from).filter(|it| it.rollout.phase == RolloutPhase::Progressing)
            {
                let mut next = Service::clone(from);
                next.rollout.progressed_at = now;
                self.put_service(next);
            }
        }
        changes
    }
}
