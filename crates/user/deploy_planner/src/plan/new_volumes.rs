//! Finds the paths with data that would get a new, empty volume, in manifests and in Compose projects.
//!
//! A database would start without its data there, and look healthy. Only the servers know the `VOLUME` paths of images,
//! so this examines their answer.

use model::{Mount, Name, ReplicaTemplate, ServiceKey, ServiceSpec};

use super::running_mounts::{counterparts, describe};

/// A declared service in the answer of the servers.
#[derive(Debug)]
pub struct Resolved<'a> {
    pub key: &'a ServiceKey,
    /// `None` for a new service.
    pub running: Option<&'a ReplicaTemplate>,
    pub spec: &'a ServiceSpec,
}

/// A path whose data stays behind, unless its next volume exists.
#[derive(Debug)]
pub struct Switch {
    pub namespace: Name,
    /// `None` for data outside of volumes.
    from: Option<Name>,
    to: Name,
    description: String,
}

impl Switch {
    /// `exists` tells whether the namespace has a volume. Returns `None` if the path does not lose its data.
    pub fn loss(self, exists: impl Fn(&Name) -> bool) -> Option<String> {
        (self.from.as_ref().is_none_or(&exists) && !exists(&self.to)).then_some(self.description)
    }
}

/// Returns the paths that get another volume. A new service is compared with the `pruned` ones, as after a rename.
pub fn switches(declared: &[Resolved<'_>], pruned: &[(&ServiceKey, &ReplicaTemplate)]) -> Vec<Switch> {
    let mut all = Vec::new();
    for service in declared {
        if let Some(running) = service.running {
            all.extend(compare((service.key, running), service));
            continue;
        }
        let neighbours = || declared.iter().filter(|it| it.key.namespace == service.key.namespace);
        let is_left = |switch: &Switch| {
            switch
                .from
                .as_ref()
                .is_none_or(|name| neighbours().all(|it| !it.spec.template.mounts_volume(name)))
        };
        for &earlier in pruned.iter().filter(|(key, _)| key.namespace == service.key.namespace) {
            all.extend(compare(earlier, service).into_iter().filter(is_left));
        }
    }
    all
}

fn compare((owner, earlier): (&ServiceKey, &ReplicaTemplate), service: &Resolved<'_>) -> Vec<Switch> {
    let receiver = if owner == service.key { "and".to_owned() } else { format!("and {}", service.key) };
    let mut all = Vec::new();
    for container in earlier.containers() {
        for old in &container.mounts {
            let from = old.volume().or(old.on_write_volume());
            let new = counterparts(service.spec, &container.name, old);
            let Some(Mount::Volume { name, .. }) = new.first() else { continue };
            if from == Some(name) || from.is_none() && !old.keeps_writes() {
                continue;
            }
            let (had, target) = (describe(old), old.target());
            all.push(Switch {
                namespace: owner.namespace.clone(),
                from: from.cloned(),
                to: name.clone(),
                description: format!(
                    "{owner} has {had} at {target}, {receiver} would get the volume {name}, a new and empty one"
                ),
            });
        }
    }
    all
}
