//! The objects of all kinds that belong to one namespace.

use std::sync::Arc;

use model::{Name, PushedImage, RegistryLogin, ServiceKey, ValueSetKey, VolumeKey};

use crate::State;

/// Everything in a namespace, except its settings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NamespaceContents {
    /// Services and jobs.
    pub services: Vec<ServiceKey>,
    pub value_sets: Vec<ValueSetKey>,
    pub volumes: Vec<VolumeKey>,
    pub images: Vec<Arc<PushedImage>>,
    pub registry_logins: Vec<Arc<RegistryLogin>>,
}

impl State {
    pub fn contents_of(&self, namespace: &Name) -> NamespaceContents {
        let value_sets = self.value_sets.iter().map(|set| &set.key);
        let volumes = self.volumes.iter().map(|volume| &volume.key);
        let logins = self.registry_logins().filter(|login| login.namespace == *namespace);
        NamespaceContents {
            services: self.services_in(namespace).map(|service| service.key.clone()).collect(),
            value_sets: value_sets.filter(|key| key.namespace == *namespace).cloned().collect(),
            volumes: volumes.filter(|key| key.namespace == *namespace).cloned().collect(),
            images: self.pushed_images.of_namespace(namespace).cloned().collect(),
            registry_logins: logins.cloned().collect(),
        }
    }

    /// Returns whether a namespace contains nothing. It can still have settings.
    pub fn is_empty(&self, namespace: &Name) -> bool {
        self.services_in(namespace).next().is_none()
            && self.contents_of(namespace) == NamespaceContents::default()
    }

    /// Returns whether everything in a namespace is being deleted. That lasts until its services have stopped.
    pub fn is_clearing(&self, namespace: &Name) -> bool {
        self.clearing.contains(namespace)
    }
}
