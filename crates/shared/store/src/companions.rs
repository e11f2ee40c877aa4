//! Companions: services with unreplicated data that depend on each other.
//!
//! The loss of any of their nodes stops all of them, so their volumes are best kept on one node.

use model::{Mode, Name, Service};

use crate::State;

impl State {
    /// Returns the other services with unreplicated data that a chain of dependencies, in any direction, connects with
    /// this one. Empty if its own data is replicated.
    pub fn companions(&self, service: &Service) -> Vec<&Service> {
        if !self.has_single_copy(service) {
            return Vec::new();
        }
        let mut others = Vec::from_iter(self.services_in(&service.key.namespace).map(|other| &**other));
        others.retain(|other| other.key != service.key);
        let needs = |one: &Service, name: &Name| one.spec.depends_on.contains(name);
        let is_linked =
            |one: &Service, other: &Service| needs(one, &other.key.name) || needs(other, &one.key.name);
        let mut found = Vec::from_iter(others.extract_if(.., |other| is_linked(service, other)));
        let mut next = 0;
        while let Some(&known) = found.get(next) {
            found.extend(others.extract_if(.., |other| is_linked(known, other)));
            next += 1;
        }
        found.retain(|other| self.has_single_copy(other));
        found
    }

    /// Whether all replicas of a service need one node, because of its volumes.
    fn has_single_copy(&self, service: &Service) -> bool {
        let Some(template) = self.target_template(service) else { return false };
        let has_one_slot = service.spec.replicas <= 1 && template.own_volumes().next().is_some();
        service.spec.mode == Mode::Replicated
            && !service.spec.has_members()
            && (has_one_slot || template.shared_volumes().next().is_some())
    }
}
