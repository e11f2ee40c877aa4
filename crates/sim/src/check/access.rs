//! Access: the role `ci` stays within its grants, namespaces stay within their limits, and nodes come to enforce exactly
//! the declared network policies and restrictions.

use std::net::Ipv4Addr;

use manager::{Applied, AppliedService, Reply, View};
use model::{Namespace, Protocol, Replica, Service, ServiceKey, Source};
use store::State;

use crate::{
    agents::Node,
    plan::{PORT, admin_client},
    world::World,
};

impl World {
    /// Checks the changes that a request of the role `ci` has made.
    pub(crate) fn check_grants(&mut self, reply: &Reply) {
        let exceeds = |applied: &&Applied| match applied {
            Applied::Service(applied) => {
                self.written(applied).is_some_and(|(state, it)| lacks_grant(state, it))
            }
            Applied::Namespace(applied) => {
                let allowance = |of: Option<&Namespace>| of.map(|it| it.allowance.clone());
                allowance(applied.previous.as_deref()) != allowance(applied.current.as_deref())
            }
            Applied::ValueSet(_) => false,
        };
        if let Some(applied) = reply.applied.iter().find(exceeds) {
            self.cx.violate("the role ci stays within its grants", format!("{applied:?}"));
        }
    }

    /// Checks a request that has added replicas to one service. Among several, others could have made room.
    pub(crate) fn check_limit(&mut self, reply: &Reply) {
        let [applied] = reply.services().collect::<Vec<_>>()[..] else { return };
        let Some(((state, service), limit)) = self.written(applied).zip(self.plan.max_replicas) else {
            return;
        };
        let namespace = &service.key.namespace;
        // A service without replicas may have held one place for its migration.
        let before = applied.previous.as_ref().map_or(0, |previous| previous.wanted().max(1));
        let total: u32 = state.services_in(namespace).map(|it| it.wanted()).sum();
        if state.namespace(namespace).is_some() && service.wanted() > before && total > limit {
            let detail = format!("{} raises the replicas to {total} of {limit}", service.key);
            self.cx.violate("namespaces do not grow beyond their limits", detail);
        }
    }

    /// Returns the state in which a request has left a service. `None` if it has made no new generation.
    fn written<'a>(&'a self, applied: &'a AppliedService) -> Option<(&'a State, &'a Service)> {
        let is_new =
            applied.previous.as_ref().is_none_or(|previous| previous.generation != applied.generation);
        let service = applied.current.as_deref().filter(|_| is_new)?;
        Some((self.logs.state_at(self.agreement.committed_at(service.version.0)?)?, service))
    }

    /// Returns a rule about one of its replicas that a node does not enforce as declared.
    pub(super) fn unenforced(&self, view: &View, node: &Node) -> Option<String> {
        let (state, name) = (&view.state, &node.info.name);
        for (replica, address) in self.addresses(view, node) {
            let service = state.service(&replica.service)?;
            let has_grants = state.namespace(&service.key.namespace).is_some();
            let is_of_ci = state.revision(&service.key, replica.revision)?.was_last_deployed_by_ci();
            if (has_grants || is_of_ci) && node.ledger.get(replica.id)?.assignment.restriction.is_none() {
                return Some(format!("{name}: {} is not restricted", replica.id));
            }
            let listed = node.host.directory.services().get(&service.key);
            if listed.and_then(|it| it.maintenance.as_ref()) != service.maintenance.as_ref() {
                return Some(format!("{name}: {} has another maintenance page", service.key));
            }
            for (caller, from) in self.nodes.iter().flat_map(|other| self.addresses(view, other)) {
                let is_open = !node.host.policies.refuse(Protocol::Tcp, from.into(), (address, PORT));
                if is_open != is_allowed(state, &caller.service, service) {
                    let verb = if is_open { "reaches" } else { "cannot reach" };
                    return Some(format!(
                        "{name}: {} {verb} {} at {address}:{PORT}",
                        caller.service, service.key
                    ));
                }
            }
        }
        None
    }

    /// Iterates over the serving replicas of a node that come to rest, with their addresses.
    fn addresses<'a>(
        &'a self,
        view: &'a View,
        node: &'a Node,
    ) -> impl Iterator<Item = (&'a Replica, Ipv4Addr)> {
        let all = node
            .host
            .sandboxes
            .iter()
            .filter_map(|(id, address)| Some((&**view.state.replica(*id)?, *address)));
        all.filter(|(replica, _)| self.converges(view, replica) && self.serves(replica))
    }
}

fn lacks_grant(state: &State, service: &Service) -> bool {
    let grants = state.namespace(&service.key.namespace).and_then(|it| it.allowance.grants.as_ref());
    let mut added = state.target_template(service).into_iter().flat_map(|it| &it.main.capabilities.add);
    added.any(|capability| grants.is_none_or(|grants| !grants.capabilities.contains(capability)))
}

/// Whether users have opened [`PORT`] to a caller. All rules mean that port, except those for [`admin_client`]. Their
/// stored ports do not count, because rollbacks rewrite them.
fn is_allowed(state: &State, caller: &ServiceKey, service: &Service) -> bool {
    let of_namespace = state.namespace(&service.key.namespace).and_then(|it| it.allow_from.as_ref());
    let Some(rules) = service.spec.allow_from.as_ref().or(of_namespace) else { return true };
    let source = Source::Service { namespace: None, name: caller.name.clone() };
    *caller == service.key || *caller != admin_client() && rules.iter().any(|rule| rule.from == source)
}
