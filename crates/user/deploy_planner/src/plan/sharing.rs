//! Keeps the volumes of Compose projects shared while services outside of the apply mount them.
//!
//! A translation knows only the services of its files. The cluster can have more, such as those that `--prune` deletes
//! after the rollout. A replica that wants the volume for itself would wait for them forever.

use model::Mount;

use crate::{Declared, Deployed};

pub(super) fn keep_shared(declared: &mut Declared, deployed: &Deployed) {
    for (project, service) in declared.translated_mut() {
        let is_outside = |user: &String| project.services().all(|own| own.key.name.as_str() != user);
        let needed =
            deployed.volumes_in(&project.namespace).filter(|found| found.shared_by.iter().any(is_outside));
        for mount in service.spec.template.containers_mut().flat_map(|container| &mut container.mounts) {
            if let Mount::Volume { name, shared, .. } = mount {
                *shared |= needed.clone().any(|found| found.volume.key.name == *name);
            }
        }
    }
}
