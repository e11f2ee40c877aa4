//! Compares services with the grants of their namespace. `manager::requests::grants` checks the requests of the role `ci`.

use std::sync::Arc;

use model::{Grant, Name, Revision, RevisionNumber, Service, ServiceKey};

use crate::State;

impl State {
    /// Whether the namespace allows the role `ci` a field that needs this grant.
    pub fn is_granted(&self, namespace: &Name, grant: &Grant) -> bool {
        let grants = self.settings_of(namespace).and_then(|settings| settings.allowance.grants.as_ref());
        grants.is_some_and(|grants| grants.covers(grant))
    }

    /// Iterates over the networks that a service names and may join. Restricted namespaces need a grant for each.
    pub fn networks_of<'a>(&'a self, service: &'a Service) -> impl Iterator<Item = &'a Name> {
        let namespace = &service.key.namespace;
        service.spec.networks.iter().filter(|network| {
            let grants = self.settings_of(namespace).and_then(|settings| settings.allowance.grants.as_ref());
            self.restricted_by(namespace).is_none()
                || grants.is_some_and(|grants| grants.privileged || grants.networks.contains(*network))
        })
    }

    /// Iterates over the services that have joined a network.
    pub fn members_of<'a>(&'a self, network: &'a Name) -> impl Iterator<Item = &'a ServiceKey> {
        let members =
            self.services().filter(move |service| self.networks_of(service).any(|own| own == network));
        members.map(|service| &service.key)
    }

    /// Whether a rollout to `target` may start replicas of the revision `earlier`, as a rollback or a baseline. Rollouts
    /// of the role `ci` stay within the grants, also if one was withdrawn.
    pub fn may_fall_back(&self, key: &ServiceKey, target: RevisionNumber, earlier: RevisionNumber) -> bool {
        let is_within_grants = |revision: &Arc<Revision>| {
            let all = revision.template.needed_grants();
            all.iter().all(|needed| self.is_granted(&key.namespace, &needed.grant))
        };
        self.revision(key, target).is_none_or(|target| !target.was_last_deployed_by_ci())
            || self.revision(key, earlier).is_some_and(is_within_grants)
    }
}
