//! The [`Traits`] of a service among the others of its namespace.

use model::{Service, Traits};

use crate::State;

impl State {
    pub fn traits(&self, service: &Service) -> Traits {
        let mut others = self.services_in(&service.key.namespace);
        let has_dependents = others.any(|other| other.spec.depends_on.contains(&service.key.name));
        Traits { has_dependents, ..service.spec.traits() }
    }

    /// Whether visitors reach a service. The published port of one with dependents is usually that of a database, for its
    /// administrators.
    pub fn is_site(&self, service: &Service) -> bool {
        let spec = &service.spec;
        let is_published = spec.template.ports.iter().any(|port| port.publish.is_some());
        spec.has_served_route() || is_published && !spec.measures() && !self.traits(service).has_dependents
    }
}
