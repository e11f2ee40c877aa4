//! Protects the data of Compose services that do not exist, as after `wharf down`.
//!
//! There is no spec to compare with, but the name of a volume tells the folder that it was made for. The cluster does
//! not know which volume was used last, so the one that was created last counts as the one with the data.

use compose::Translation;
use model::{Mount, ServiceDeclaration};

use super::running_mounts::{Findings, describe};
use crate::{Declared, Deployed, DeployedVolume};

/// Finds the new mounts whose data may be in another volume. It is only a warning if they get the newest one.
pub(super) fn find(declared: &Declared, deployed: &Deployed) -> Findings {
    let mut findings = Findings::default();
    for project in &declared.projects {
        let volumes: Vec<DeployedVolume> = deployed.volumes_in(&project.namespace).cloned().collect();
        for service in declared.manifests.services().filter(|it| it.key.namespace == project.namespace) {
            let before = deployed.service(&service.key).into_iter().flat_map(|it| it.spec.template.mounts());
            let compared: Vec<&str> = before.map(Mount::target).collect();
            let containers = service.spec.template.containers();
            let mounts =
                containers.flat_map(|it| it.mounts.iter().filter(|mount| !it.is_copied_into_volume(mount)));
            for mount in mounts.filter(|mount| !compared.contains(&mount.target())) {
                findings.check(project, service, mount, &volumes);
            }
        }
    }
    findings
}

impl Findings {
    fn check(
        &mut self,
        project: &Translation,
        service: &ServiceDeclaration,
        mount: &Mount,
        volumes: &[DeployedVolume],
    ) {
        let (key, target) = (&service.key, mount.target());
        let Some(relatives) = project.relatives.get(&(key.name.clone(), target.to_owned())) else { return };
        let is_own = |found: &&DeployedVolume| {
            mount.volume().or(mount.on_write_volume()) == Some(&found.volume.key.name)
        };
        let own = volumes.iter().find(is_own);
        if own.is_some_and(|own| !own.users.is_empty()) {
            return;
        }

        let others = volumes.iter().map(|found| &found.volume).filter(|other| {
            let name = &other.key.name;
            relatives.contains(name) && project.services().all(|it| !it.spec.template.mounts_volume(name))
        });
        for other in others {
            let (old, new) = (&other.key, describe(mount));
            let found = format!("the volume {old} may have the data of {key} at {target}");
            match own {
                Some(own) if own.volume.created_at > other.created_at => self.warnings.push(format!(
                    "{found}, which gets {new}; if the former is obsolete, delete it with `wharf volume rm {old}`"
                )),
                Some(_) => self.losses.push(format!("{found}, which would get {new}, an older one")),
                None if matches!(mount, Mount::Volume { .. }) => {
                    self.losses.push(format!("{found}, which would get {new}, a new and empty one"));
                }
                None => self.losses.push(format!(
                    "{found}, which would get {new}; `x-wharf: {{ as: {{ {target}: volume }} }}` makes the folder a volume"
                )),
            }
        }
    }
}
