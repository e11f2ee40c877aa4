//! Protects the data of running services from translations of Compose projects that differ unintentionally.
//!
//! A mount depends on the local files, on variables, and on the mounts of other services. A database whose mount changes
//! for such a reason would start empty, and look healthy. So a service keeps its volume if a folder becomes read-only,
//! and all other changes that take files away are refused, unless the file names an existing volume for their place.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};

use compose::{LocalSource, Translation, is_folder_volume};
use model::{
    Creation, ImageVolumes, Mount, MountedValues, Name, ReplicaTemplate, Replication, Service,
    ServiceDeclaration, ServiceSpec, Strategy, ValueSetKey, image_volumes::is_expendable,
    volume_names::is_anonymous,
};

use crate::{Declared, Deployed, Local, Origin, Refusal, is_content};

/// Descriptions of the mounts that would not get the files that they had.
#[derive(Default)]
pub(super) struct Findings {
    pub losses: Vec<String>,
    pub warnings: Vec<String>,
}

pub fn refuse(losses: &[String]) -> Result<(), Refusal> {
    if losses.is_empty() {
        return Ok(());
    }
    let refusal =
        Refusal::new("services would start without the files that they have; no service was changed");
    Err(losses.iter().fold(refusal, Refusal::because).help(
        "undo the change of the mounts or folders; or add --change-mounts, which deletes no volume. To take data \
         along, use `wharf volume backup` and `wharf volume restore` before",
    ))
}

/// Iterates over the deployed mounts for which the selected services have a local path, each with that path.
fn earlier_mounts<'a>(
    declared: &'a Declared,
    deployed: &'a Deployed,
) -> impl Iterator<Item = (&'a Service, &'a Mount, &'a Path)> {
    let running =
        declared.translated().filter_map(|(project, new)| Some((project, deployed.service(&new.key)?)));
    running.flat_map(|(project, before)| {
        let mounts = before.spec.template.mounts();
        mounts.filter_map(move |old| {
            Some((before, old, source(project, &before.key.name, old)?.path.as_path()))
        })
    })
}

/// Iterates over the deployed configs and secrets that have the files of a local path, each with that path.
pub fn mounted_sets<'a>(
    declared: &'a Declared,
    deployed: &'a Deployed,
) -> impl Iterator<Item = (ValueSetKey, &'a Path)> {
    earlier_mounts(declared, deployed).filter_map(|(before, old, path)| Some((set_of(before, old)?, path)))
}

/// Returns the paths of this machine about which a plan needs to know.
pub fn examined_paths(declared: &Declared, deployed: &Deployed) -> BTreeSet<PathBuf> {
    let mut all = BTreeSet::new();
    for project in &declared.projects {
        all.extend(project.sources.values().map(|source| source.path.clone()));
        all.extend(project.own_folders.iter().map(|own| own.path.clone()));
        all.extend(project.file_images.values().map(|files| files.path.clone()));
        let origins = project.services().filter_map(|service| Origin::of(deployed.service(&service.key)?));
        all.extend(origins.flat_map(|origin| origin.untracked).map(|path| project.directory.join(path)));
    }
    for (_, old, path) in earlier_mounts(declared, deployed) {
        all.extend(
            old.checkout().into_iter().flat_map(|earlier| &earlier.untracked).map(|inner| path.join(inner)),
        );
    }
    all
}

/// Changes the services so that they keep their volumes. Returns a warning for each.
pub(super) fn keep(declared: &mut Declared, deployed: &Deployed) -> Vec<String> {
    let mut warnings = Vec::new();
    for (project, service) in declared.translated_mut() {
        if let Some(before) = deployed.service(&service.key) {
            warnings.extend(keep_volumes(project, service, &before.spec));
        }
    }
    warnings
}

/// Compares the mounts of the services with those that they have.
pub(super) fn compare(declared: &Declared, deployed: &Deployed, local: &Local, findings: &mut Findings) {
    for (project, service) in declared.translated() {
        let Some(before) = deployed.service(&service.key) else { continue };
        let change = Change { project, deployed, local, service, before };
        for container in before.spec.template.containers() {
            for old in &container.mounts {
                let new = counterparts(&service.spec, &container.name, old);
                match old.has_files() {
                    true => {
                        let volume = container
                            .mounts
                            .iter()
                            .find(|other| container.project_files_for(other) == Some(old));
                        let is_in_volume = volume.is_some_and(|volume| !volume.is_unwritten());
                        let loss = change.lost_files(old, is_in_volume, &new);
                        let unwritten = volume.filter(|_| !is_in_volume);
                        findings.losses.extend(loss.or_else(|| change.left_behind(unwritten?, new.first()?)));
                    }
                    false => change.check_data(old, new.first().copied(), findings),
                }
            }
        }
    }
}

/// Returns the mounts at the same target: a volume before its files. The container may have been renamed.
pub(super) fn counterparts<'a>(spec: &'a ServiceSpec, container: &Name, mount: &Mount) -> Vec<&'a Mount> {
    let has_container = spec.template.containers().any(|other| other.name == *container);
    let containers = spec.template.containers().filter(|other| other.name == *container || !has_container);
    let mut all: Vec<&Mount> =
        containers.flat_map(|it| &it.mounts).filter(|it| it.target() == mount.target()).collect();
    all.sort_by_key(|mount| mount.has_files());
    all
}

fn source<'a>(project: &'a Translation, service: &Name, mount: &Mount) -> Option<&'a LocalSource> {
    project.sources.get(&(service.clone(), mount.target().to_owned()))
}

/// Adds the present volume of each folder that is only read now. Its files are then copied into that volume.
fn keep_volumes(
    project: &Translation,
    service: &mut ServiceDeclaration,
    before: &ServiceSpec,
) -> Vec<String> {
    let (key, mut notes, mut template) = (&service.key, Vec::new(), service.spec.template.clone());
    for container in template.containers_mut() {
        for (index, files) in container.mounts.clone().iter().enumerate().rev() {
            let mut old = counterparts(before, &container.name, files).first().copied().cloned();
            if let Some(Mount::Volume { name, target, read_only, creation, .. }) = &mut old
                && is_folder_volume(name)
                && *creation != Creation::Unwritten
                && files.has_files()
                && !container.is_copied_into_volume(files)
                && source(project, &key.name, files).is_some_and(|it| !it.is_chosen)
            {
                notes.push(format!(
                    "service {key} keeps the volume {name} at {target}; with --change-mounts, it gets only the \
                     local files"
                ));
                *read_only = true;
                container.mounts.splice(index + 1..index + 1, old);
            }
        }
    }
    if !notes.is_empty() {
        service.spec = service.spec.with_template(template.into_inner());
    }
    notes
}

/// The new declaration of a running service.
struct Change<'a> {
    project: &'a Translation,
    deployed: &'a Deployed,
    local: &'a Local,
    service: &'a ServiceDeclaration,
    before: &'a Service,
}

impl Change<'_> {
    /// Compares a mount that containers can have written to.
    fn check_data(&self, old: &Mount, new: Option<&Mount>, findings: &mut Findings) {
        let ServiceDeclaration { key, spec, .. } = self.service;
        let has_data = match old {
            Mount::Volume { .. } => !old.is_unwritten(),
            Mount::HostPath { read_only, pin, .. } => !read_only && (pin.is_some() || new.is_some()),
            Mount::Nfs { export, .. } => !export.read_only,
            Mount::Tmpfs { .. } | Mount::Values { .. } | Mount::Image { .. } => false,
        };
        if !has_data || self.has_moved(old) {
            return;
        }
        let is_named = |name: &Name| {
            self.project.named_volumes.iter().any(|it| it.volume == *name && it.docker_name.is_some())
        };
        let told =
            |new: &str| format!("{key} has {} at {}, and would get {new}", describe(old), old.target());
        let may_be_of_image =
            [spec, &self.before.spec].iter().all(|it| it.image_volumes == ImageVolumes::Keep)
                && spec.template.sidecars.len() >= self.before.spec.template.sidecars.len();
        // The server checks that the first of several full members has the data.
        let becomes_single = self.before.spec.replication == Replication::Full && spec.replicas <= 1;
        match (old, new) {
            (Mount::Volume { shared: false, .. }, Some(Mount::Volume { shared: true, .. }))
                if self.before.spec.replicas > 1 && !becomes_single =>
            {
                findings.losses.push(told("that of its first replica in all of them"));
            }
            (Mount::HostPath { pin: Some(name), .. }, Some(Mount::HostPath { pin: None, .. }))
                if self.is_converted(name) =>
            {
                findings
                    .losses
                    .push(told(&format!("the files from before its conversion to the volume {name}")));
            }
            (_, Some(new)) if describe(new) == describe(old) => {}
            (_, Some(new @ Mount::Volume { name, .. })) if is_named(name) => {
                // See `new_volumes` for one that does not exist.
                if self.deployed.has_volume(&key.namespace, name) {
                    findings.warnings.push(told(&format!("{}, without those files", describe(new))));
                }
            }
            (_, Some(new)) => findings.losses.push(told(&describe(new))),
            // See `dropped_image_volumes`.
            (Mount::Volume { name, .. }, None) if is_anonymous(name) && may_be_of_image => {}
            (_, None) if old.volume().is_some_and(|name| spec.template.volumes().contains(name)) => {}
            (Mount::Volume { name, .. }, None)
                if is_anonymous(name)
                    && self.before.spec.image_volumes == ImageVolumes::Keep
                    && spec.image_volumes == ImageVolumes::Discard =>
            {
                findings.losses.push(told(
                    "no mount, because `imageVolumes` is now `discard`, which is the default with x-wharf's steps, \
                     blueGreen, schedule, trigger and overlap",
                ));
            }
            (_, None) => findings.losses.push(told("no mount")),
        }
    }

    fn is_converted(&self, folder: &Name) -> bool {
        let mut all = self.deployed.volumes_in(&self.project.namespace).map(|it| &it.volume);
        all.any(|it| it.key.name == *folder && !it.is_host_folder())
    }

    /// Whether the container of a mount becomes a new service.
    fn has_moved(&self, old: &Mount) -> bool {
        let created = self.project.services().filter(|it| self.deployed.service(&it.key).is_none());
        let mut mounts = created.flat_map(|it| it.spec.template.mounts());
        self.service.spec.template.containers().count() < self.before.spec.template.containers().count()
            && mounts.any(|new| new.target() == old.target() && describe(new) == describe(old))
    }

    /// Describes the files of an earlier deploy that this checkout lacks, unless somebody seems to have deleted them.
    fn lost_files(&self, old: &Mount, is_in_volume: bool, new: &[&Mount]) -> Option<String> {
        let (key, target) = (&self.service.key, old.target());
        let source = source(self.project, &key.name, old)?;
        let files = new.iter().find(|it| it.has_files());
        // A volume keeps the files of a folder that is missing.
        let stay = source.is_blank || files.is_none();
        if is_in_volume && stay || files.is_none() && source.is_chosen {
            return None;
        }
        let had_content = set_of(self.before, old).is_none_or(|set| {
            self.deployed.value_keys.get(&set).into_iter().flatten().any(|path| is_content(path))
        });
        let local = self.local.shown(&source.path);
        let reason = match files {
            _ if !had_content => None,
            None => Some(format!("a volume without them, because {local} is not sent")),
            Some(_) if source.is_blank => {
                Some(format!("an empty folder, because {local} is missing or empty on this host"))
            }
            Some(_) if Origin::of(self.before).is_some_and(|it| it.is_in(&self.project.directory)) => None,
            Some(_) => {
                let ignored =
                    self.local.source(self.project, &source.path).map(|it| it.ignored_absent.join(", "));
                let is_lost =
                    |path: PathBuf| path.starts_with(&source.path) && self.local.kind(&path).is_none();
                let mut untracked = Origin::of(self.before).unwrap_or_default().untracked.into_iter();
                let lost = ignored
                    .filter(|paths| !paths.is_empty())
                    .or(untracked.find(|path| is_lost(self.project.directory.join(path))));
                lost.map(|paths| format!("{local} without {paths}, which Git does not track"))
            }
        };
        reason.map(|reason| format!("{key} has files at {target}, and would get {reason}"))
    }

    /// Describes untracked files of another checkout that this one lacks. No volume keeps them while they are unwritten.
    fn left_behind(&self, old: &Mount, new: &Mount) -> Option<String> {
        let (key, target) = (&self.service.key, old.target());
        let (earlier, own) = (old.checkout()?, new.checkout()?);
        let folder = &source(self.project, &key.name, old)?.path;
        let is_missing = |path: &&String| self.local.kind(&folder.join(path)).is_none();
        let missing = earlier.untracked.iter().filter(|_| earlier.id != own.id).find(is_missing)?;
        let local = self.local.shown(folder);
        Some(format!(
            "{key} has files at {target}, and would get {local} without {missing}, which Git does not track"
        ))
    }
}

fn set_of(service: &Service, mount: &Mount) -> Option<ValueSetKey> {
    let Mount::Values { source: MountedValues::Set(used), .. } = mount else { return None };
    Some(used.set(&service.key.namespace))
}

/// Describes the anonymous volumes that a resolved spec lacks. Only the servers know the `VOLUME` paths of its images.
pub(super) fn dropped_image_volumes(
    declared: &ServiceDeclaration,
    running: &ReplicaTemplate,
    planned: &ServiceSpec,
) -> Vec<String> {
    let is_dropped = |old: &&Mount| {
        // With stages, `discard` is the default, and no wish.
        (declared.spec.image_volumes == ImageVolumes::Keep
            || declared.spec.update.strategy != Strategy::Rolling)
            && old.volume().is_some_and(is_anonymous)
            && !is_expendable(old.target())
            && planned.template.mounts().all(|new| {
                new.target() != old.target()
                    || new.volume().is_some_and(is_anonymous) && new.volume() != old.volume()
            })
    };
    let loss =
        |old| format!("{} has {} at {}, and would get no mount", declared.key, describe(old), old.target());
    running.mounts().filter(is_dropped).map(loss).collect()
}

pub(super) fn describe(mount: &Mount) -> String {
    match mount {
        Mount::Volume { name, sub_path: None, .. } => format!("the volume {name}"),
        Mount::Volume { name, sub_path: Some(path), .. } => format!("the folder {path} of the volume {name}"),
        Mount::Values { .. } | Mount::Image { .. } => "read-only files".to_owned(),
        Mount::HostPath { source, .. } => format!("the path {source} of its node"),
        Mount::Nfs { export, .. } => format!("the NFS export {}", export.path),
        Mount::Tmpfs { .. } => "a tmpfs".to_owned(),
    }
}
