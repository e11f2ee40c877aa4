//! The services and volumes that exist in the namespaces of Compose projects.

use std::collections::BTreeSet;

use client::{
    Client,
    query::{self, StatusQuery},
    status::ServiceView,
    volumes::{self, VolumeView},
};
use compose::Translation;
use model::{Name, Service, ServiceKey, Timestamp};

use super::{ANNOTATION, origin::Origin};
use crate::exit::Failure;

#[derive(Default)]
pub struct Deployed {
    /// Without those that are being deleted. After a rollback, their specs have the templates that run.
    pub services: Vec<ServiceView>,
    volumes: Vec<VolumeView>,
    /// The time of the cluster.
    pub now: Timestamp,
}

impl Deployed {
    pub async fn read(client: &mut Client, projects: &[Translation]) -> Result<Deployed, Failure> {
        Deployed::of_namespaces(client, projects.iter().map(|project| &project.namespace).collect()).await
    }

    pub async fn of_namespaces(
        client: &mut Client,
        namespaces: BTreeSet<&Name>,
    ) -> Result<Deployed, Failure> {
        let mut all = Deployed::default();
        for namespace in namespaces {
            let status = query::status(client, StatusQuery::namespace(namespace)).await?;
            all.now = status.now;
            all.services
                .extend(status.services.into_iter().filter(|found| found.service.deleting_since.is_none()));
            all.volumes.extend(volumes::list_again(client, Some(namespace)).await?.volumes);
        }
        Ok(all)
    }

    /// Leaves out these volumes and their users, which the command deletes before it deploys.
    pub(super) fn without(mut self, volumes: &BTreeSet<Name>) -> Deployed {
        self.volumes.retain(|found| !volumes.contains(&found.volume.key.name));
        self.services
            .retain(|found| !volumes.iter().any(|name| found.service.spec.template.mounts_volume(name)));
        self
    }

    pub fn view(&self, key: &ServiceKey) -> Option<&ServiceView> {
        self.services.iter().find(|found| found.service.key == *key)
    }

    pub fn service(&self, key: &ServiceKey) -> Option<&Service> {
        self.view(key).map(|found| &found.service)
    }

    pub fn volumes_in(&self, namespace: &Name) -> impl Iterator<Item = &VolumeView> + Clone {
        self.volumes.iter().filter(move |found| found.volume.key.namespace == *namespace)
    }

    /// Returns the services that were deployed with a project, and are no longer in its files.
    pub fn orphans(&self, project: &Translation) -> Vec<&Service> {
        let all = self
            .services
            .iter()
            .map(|found| &found.service)
            .filter(|it| it.key.namespace == project.namespace && it.run_of().is_none());
        let (known, others): (Vec<_>, Vec<_>) = all.partition(|it| project.knows(it.key.name.as_str()));
        let is_orphan = |other: &&Service| {
            let application = other.annotations.get(ANNOTATION);
            let is_related =
                application.is_some() && known.iter().any(|it| it.annotations.get(ANNOTATION) == application);
            is_related
                || Origin::of(other)
                    .is_some_and(|it| it.project == project.name && it.is_in(&project.directory))
        };
        others.into_iter().filter(is_orphan).collect()
    }
}

/// Whether a volume has the name that the `VOLUME` of an image gets in a container of a project.
pub fn is_anonymous_of(project: &Translation, volume: &Name) -> bool {
    let Some(owner) = model::volume_names::owner_of(volume) else { return false };
    project.services().any(|it| {
        let name = it.key.name.as_str();
        name == owner
            || it.spec.template.sidecars.iter().any(|sidecar| format!("{name}-{}", sidecar.name) == owner)
    })
}
