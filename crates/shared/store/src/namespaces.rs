//! Namespaces, and the network policies that apply to services.

use std::sync::Arc;

use model::{AllowRule, Name, Namespace, Service};

use crate::State;

impl State {
    /// Limit of declared namespaces in a cluster.
    pub const MAX_NAMESPACES: usize = 10_000;

    /// Returns a namespace that was declared.
    pub fn namespace(&self, name: &Name) -> Option<&Arc<Namespace>> {
        self.namespaces.get(name)
    }

    /// Returns the settings that apply to a namespace: its own, or those of its parent if it is a preview or would
    /// become one. Their name is that of the declaration.
    pub fn settings_of(&self, name: &Name) -> Option<&Arc<Namespace>> {
        let inherited = || self.previews.get(name).map(|(_, settings)| settings);
        self.namespaces.get(name).or_else(inherited).or_else(|| self.future_parent(name))
    }

    /// Iterates over the declared namespaces, ordered by name.
    pub fn namespaces(&self) -> impl Iterator<Item = &Arc<Namespace>> {
        self.namespaces.values()
    }

    pub fn services_in(&self, namespace: &Name) -> impl Iterator<Item = &Arc<Service>> {
        let first = model::ServiceKey { namespace: namespace.clone(), name: Name::first() };
        let from_first = self.services.range(first..).map(|(_, service)| service);
        from_first.take_while(move |service| service.key.namespace == *namespace)
    }

    /// Iterates over the services to which the rules of their namespace apply, because they have none.
    pub fn services_under_rules_of(&self, namespace: &Name) -> impl Iterator<Item = &Arc<Service>> {
        self.services_in(namespace).filter(|service| service.spec.allow_from.is_none())
    }

    /// Returns the rules of the service's namespace, if they apply to the service.
    pub fn namespace_rules(&self, service: &Service) -> Option<&[AllowRule]> {
        let namespace =
            self.settings_of(&service.key.namespace).filter(|_| service.spec.allow_from.is_none());
        namespace?.allow_from.as_deref()
    }

    /// Returns the rules that state who may connect to the service. `None`: everybody.
    pub fn allow_from<'a>(&'a self, service: &'a Service) -> Option<&'a [AllowRule]> {
        service.spec.allow_from.as_deref().or_else(|| self.namespace_rules(service))
    }
}
