//! Lets Compose projects be deployed to servers of earlier versions, without the settings that these lack.

use std::{collections::BTreeSet, mem::take};

use compose::FileKind;
use model::{ContainerFiles, ImagePolicy, ImageVolumes, Mode, Mount, ObjectKey, RestartWhen};

use crate::{Declared, Deployed, Local, Refusal};

/// Returns the warning for users.
pub(super) fn omit_settings(
    declared: &mut Declared,
    deployed: &Deployed,
    local: &Local,
) -> Result<String, Refusal> {
    let earlier = used_sets(declared);
    for (project, service) in declared.translated_mut() {
        let (spec, name, before) = (&mut service.spec, &service.key.name, deployed.service(&service.key));
        spec.image_volumes = ImageVolumes::Discard;
        spec.networks.clear();
        if let Mode::Job(job) = &mut spec.mode {
            job.follow_dependencies = false;
        }
        if spec.template.restart.when == RestartWhen::Once {
            spec.template.restart.when = RestartWhen::Never;
        }
        // A mount has either its volume or its files: those that it has now, or else the files if there are any.
        let gets_files = |target: &str| match before
            .and_then(|it| it.spec.template.mounts().find(|it| it.target() == target))
        {
            Some(old) => old.has_files(),
            None => project.sources.get(&(name.clone(), target.to_owned())).is_some_and(|it| !it.is_blank),
        };
        for container in spec.template.containers_mut() {
            let whole = container.clone();
            let is_pair = |mount: &Mount| {
                whole.is_copied_into_volume(mount) || whole.project_files_for(mount).is_some()
            };
            container
                .mounts
                .retain(|mount| !is_pair(mount) || mount.has_files() == gets_files(mount.target()));
            container.restart = None;
            let is_folder = |target: &str| {
                project
                    .sources
                    .get(&(name.clone(), target.to_owned()))
                    .is_some_and(|it| local.kind(&it.path) == Some(FileKind::Folder))
            };
            let needs_both =
                |it: &Mount| before.is_none() && whole.is_copied_into_volume(it) && is_folder(it.target());
            if let Some(mount) =
                container.mounts.iter().find(|it| matches!(it, Mount::Image { .. }) || needs_both(it))
            {
                return Err(Refusal::unsupported(format!(
                    "the large or writable files of {name} at {}",
                    mount.target()
                )));
            }
            for mount in &mut container.mounts {
                if let Mount::HostPath { pin, .. } = mount {
                    *pin = None;
                } else if let Mount::Values { access, executable, .. } = mount {
                    let sets = project.objects.iter().filter_map(|it| {
                        if let model::Declaration::ValueSet(set) = it { set.values.as_ref() } else { None }
                    });
                    let is_file = |key: &String| sets.clone().any(|values| values.contains_key(key));
                    let programs = std::mem::take(access)
                        .into_iter()
                        .filter(|(key, it)| it.mode & 0o100 != 0 && is_file(key));
                    executable.extend(programs.map(|(key, _)| key));
                }
            }
        }
    }
    let unused = &earlier - &used_sets(declared);
    declared.manifests.objects.retain(|object| !unused.contains(&object.key()));
    let warning = "the servers are of an earlier version, which loses the files in the VOLUME paths of images, \
        does not keep services with their folders of hosts, and mounts the files of the project read-only; upgrade them";
    Ok(warning.to_owned())
}

/// Removes the settings that need feature level 23. Returns warnings about those that the files have asked for.
pub(super) fn omit_container_settings(declared: &mut Declared, buildable: &BTreeSet<String>) -> Vec<String> {
    let mut warnings = Vec::new();
    for (_, service) in declared.translated_mut() {
        let spec = &mut service.spec;
        if spec.image_policy == ImagePolicy::Missing {
            let is_built = spec.template.images().any(|image| buildable.contains(&image.reference));
            spec.image_policy = if is_built { ImagePolicy::Always } else { ImagePolicy::Keep };
        }
        (spec.update.await_upgrades, spec.update.fail_fast) = (false, false);
        spec.update.watch = model::Millis::ZERO;
        spec.depends_on_optional.clear();
        spec.check_timing.clear();
        if spec.repairs.restart == model::RestartUnhealthy::Never {
            spec.repairs.restart = Default::default();
        }
        spec.container_files = ContainerFiles::Discard;
        spec.create_immediately(|_| true);
        spec.template = spec.template.to_inner().with_checkouts_of(None).into();
        for container in spec.template.containers_mut() {
            let omitted = [
                ("`post_start`", !take(&mut container.post_start).is_empty()),
                ("`pre_stop`", !take(&mut container.pre_stop).is_empty()),
                ("`stdin_open`", take(&mut container.open_input)),
                ("variables without a value", !take(&mut container.unset_env).is_empty()),
            ];
            for (what, _) in omitted.into_iter().filter(|(_, was_set)| *was_set) {
                warnings.push(format!(
                    "{}: the servers are of an earlier version, and ignore {what}",
                    service.key
                ));
            }
        }
    }
    warnings
}

/// Returns a warning for each service that had the setting.
pub(super) fn omit_socketcall(declared: &mut Declared) -> Vec<String> {
    let mut warnings = Vec::new();
    for (_, service) in declared.translated_mut() {
        if take(&mut service.spec.socketcall) {
            let key = &service.key;
            warnings.push(format!(
                "{key}: the servers are of an earlier version, and ignore `seccomp:unconfined`"
            ));
        }
    }
    warnings
}

fn used_sets(declared: &Declared) -> BTreeSet<ObjectKey> {
    let services = declared.manifests.services();
    services
        .flat_map(|it| it.spec.template.value_refs().map(|used| used.set(&it.key.namespace)))
        .map(ObjectKey::ValueSet)
        .collect()
}
