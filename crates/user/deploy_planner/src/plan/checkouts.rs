//! Tells the code in the writable mounts of a Compose project from its data, as Git sees them.

use std::{collections::BTreeSet, path::Path};

use compose::{FileKind, LocalSource, Translation};
use model::{Checkout, Mount, Name, ServiceDeclaration, ServiceSpec, listing::first_few, value_set::is_key};

use crate::{Declared, Deployed, Local, Refusal, is_content};

/// Returns the mounted paths of the selected services of a project, and whether containers can write to their copies.
pub fn sources<'a>(declared: &Declared, project: &'a Translation) -> Vec<(&'a Path, bool)> {
    let mut all = Vec::new();
    for service in declared.manifests.services().filter(|service| project.declares(&service.key)) {
        for ((_, target), source) in project.sources.iter().filter(|((user, _), _)| *user == service.key.name)
        {
            let is_written = service.spec.template.containers().any(|container| {
                let mut own = container.mounts.iter().filter(|mount| mount.target() == target);
                own.any(|mount| container.is_copied_into_volume(mount) || mount.on_write_volume().is_some())
            });
            all.push((source.path.as_path(), is_written));
        }
    }
    all.sort_by_key(|(path, is_written)| (*path, !is_written));
    all.dedup_by_key(|(path, _)| *path);
    all
}

/// Adds its checkout to each mount of a folder whose files are copied into a volume.
pub(super) fn describe(declared: &mut Declared, local: &Local) {
    for (project, service) in declared.translated_mut() {
        for container in service.spec.template.containers_mut() {
            let supplied = container.mounts.iter().filter(|mount| container.is_copied_into_volume(mount));
            let supplied: Vec<String> = supplied.map(|mount| mount.target().to_owned()).collect();
            for mount in &mut container.mounts {
                if let Mount::Volume { target, checkout, .. } = mount
                    && supplied.contains(target)
                    && let Some(source) = project.sources.get(&(service.key.name.clone(), target.clone()))
                {
                    *checkout = checkout_of(project, source, local);
                }
            }
        }
    }
}

/// Returns `None` for a single file, and for an empty folder without Git, which says nothing about deleted files.
fn checkout_of(
    project: &Translation,
    LocalSource { path, is_blank, .. }: &LocalSource,
    local: &Local,
) -> Option<Checkout> {
    let source = local.source(project, path)?;
    if local.kind(path) == Some(FileKind::File) || source.untracked_content.is_none() && *is_blank {
        return None;
    }
    let paths = source.untracked_content.as_ref().map(|paths| {
        let content = paths.iter().filter(|path| is_content(path));
        content.map(|path| path.trim_end_matches('/').to_owned()).collect::<Vec<_>>()
    });
    let fits =
        |paths: &Vec<String>| paths.len() <= Checkout::MAX_UNTRACKED && paths.iter().all(|path| is_key(path));
    // With its folders, the next checkout notices if it lacks one.
    let untracked = paths.filter(fits).unwrap_or_else(|| source.folders.clone());
    Some(Checkout { id: local.checkout(project)?.id.clone(), untracked })
}

/// Creates the volumes of empty files and ignored paths with their first replica, because those are meant for data. A
/// mount that is deployed keeps its kind, so that an unchanged service neither restarts nor becomes less available.
pub(super) fn create_data_volumes(declared: &mut Declared, deployed: &Deployed, local: &Local) {
    let mut data = BTreeSet::new();
    for (project, service) in declared.translated_mut() {
        let running = deployed.service(&service.key).map(|before| &before.spec.template);
        for mount in service.spec.template.mounts() {
            let Some(name) = mount.on_write_volume() else { continue };
            let is_data = match running.filter(|old| old.mounts().any(|old| old.target() == mount.target())) {
                Some(old) => {
                    old.volumes().contains(name) && old.on_write_volumes().all(|other| other != name)
                }
                None => is_for_data(project, &service.key.name, mount, local),
            };
            if is_data {
                data.insert((project.namespace.clone(), name.clone()));
            }
        }
    }
    create_immediately(declared, &data);
}

/// Creates the volumes that several replicas of any services can write to. The first write would take seconds to reach the others, and
/// theirs would be lost. `may_gather`: a service may give up its other nodes for that.
pub(super) fn create_shared_volumes(
    declared: &mut Declared,
    deployed: &Deployed,
    may_gather: bool,
) -> Result<(), Refusal> {
    let mut shared = BTreeSet::new();
    for service in declared.manifests.services() {
        let key = &service.key;
        for mount in service.spec.template.mounts().filter(|mount| mount.can_diverge()) {
            let Some(name) = mount.on_write_volume() else { continue };
            let is_writer = |spec: &ServiceSpec| {
                spec.template.mounts().any(|it| it.can_diverge() && it.on_write_volume() == Some(name))
            };
            let running = deployed.services.iter().filter(|it| it.service.key.namespace == key.namespace);
            let mut running = Vec::from_iter(running.filter(|it| is_writer(&it.service.spec)));
            let others = running.iter().filter(|it| declared.service(&it.service.key).is_none());
            let own = declared
                .manifests
                .services()
                .filter(|it| it.key.namespace == key.namespace && is_writer(&it.spec));
            let own = own.map(|it| {
                let kept = deployed.service(&it.key).filter(|_| it.keep_replicas);
                it.spec.writers_with(kept.map_or(it.spec.replicas, |kept| kept.spec.replicas))
            });
            let writers = own.chain(others.map(|it| it.service.spec.writers_with(it.service.spec.replicas)));
            if writers.sum::<u32>() <= 1 || deployed.has_volume(&key.namespace, name) {
                continue;
            }
            // The service may have only read the files so far.
            running.extend(deployed.view(key).filter(|it| !is_writer(&it.service.spec)));
            let nodes = running.iter().filter(|it| !it.service.spec.is_job()).flat_map(|it| &it.nodes);
            if BTreeSet::from_iter(nodes).len() > 1 && !may_gather {
                let names = first_few(running.iter().map(|it| &it.service.key), 5);
                return Err(refuse_spread(&names, mount.target()));
            }
            shared.insert((key.namespace.clone(), name.clone()));
        }
    }
    create_immediately(declared, &shared);
    Ok(())
}

fn refuse_spread(services: &str, target: &str) -> Refusal {
    let message = format!(
        "the replicas of {services} are on several nodes, and would lose each other's writes to {target}; nothing was changed"
    );
    Refusal::new(message).help(format!(
        "add `:ro` to the mount where nothing writes. Otherwise they need one node: --change-mounts gives them one volume \
         with your files, and `x-wharf: {{as: {{{target}: volume}}}}` one without"
    ))
}

/// `volumes` has their namespaces and names.
fn create_immediately(declared: &mut Declared, volumes: &BTreeSet<(Name, Name)>) {
    for ServiceDeclaration { key, spec, .. } in declared.services_mut() {
        spec.create_immediately(|name| volumes.contains(&(key.namespace.clone(), name.clone())));
    }
}

fn is_for_data(project: &Translation, service: &Name, mount: &Mount, local: &Local) -> bool {
    let source = project.sources.get(&(service.clone(), mount.target().to_owned()));
    let (Mount::Volume { read_only: false, .. }, Some(LocalSource { path, .. })) = (mount, source) else {
        return false;
    };
    local.files.get(path).is_some_and(|found| found.kind == FileKind::File && found.size == 0)
        || local.source(project, path).is_some_and(|source| source.is_ignored)
}
