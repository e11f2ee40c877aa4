//! `x-wharf.folders: host`: the relative mounts of a project are exclusive folders of the host on which it lives.
//!
//! The translation has the paths of this machine. The caller moves them to the project's folder on that host.

use std::path::{Path, PathBuf};

use model::{Declaration, Mount, Name, ServiceDeclaration, volume_names::of_host_path};

use super::{Entry, OfNode, Source, Storage, binds, volume_names};
use crate::translate::{Context, Translation, field::Field, names};

/// The values of `x-wharf.folders`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Folders {
    /// Deploys send the files, and containers write to volumes.
    Cluster,
    Host,
}

impl Folders {
    pub(in crate::translate) fn of(root: Field<'_>) -> Option<Folders> {
        root.get("x-wharf.folders")?.parsed("`host` or `cluster`", |text| match text {
            "host" => Some(Folders::Host),
            "cluster" => Some(Folders::Cluster),
            _ => None,
        })
    }
}

/// A file or folder of the project that containers mount directly.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct OwnFolder {
    /// The path on this machine.
    pub path: PathBuf,
    /// The volume that has its data without the setting, if it is a folder.
    pub folder_volume: Name,
    /// The same if it is a file, which that volume contains under its name.
    pub file_volume: Name,
}

pub(super) fn source<'a>(
    context: &Context<'a>,
    service: Field<'a>,
    entry: &Entry<'a>,
    path: &str,
) -> Option<Source> {
    if context.workloads.of_service(service.key).is_some_and(|workload| workload.needs_several_nodes()) {
        let shown = names::relative(path.as_ref(), &context.project.directory);
        let kind = if entry.is_read_only { "config" } else { "volume" };
        entry.field.refuse(
            format!(
                "`{}` needs several nodes, but with `folders: host`, only one has `{shown}`",
                service.key
            ),
            format!("add `x-wharf: {{ as: {{ {}: {kind} }} }}` to the service", entry.target),
        );
    }
    let mut source = binds::host_path(service, entry, path)?;
    if let Source::OfNode(OfNode::HostPath { pin, exclusive, .. }) = &mut source {
        (*pin, *exclusive) = (true, true);
    }
    Some(source)
}

impl Storage<'_> {
    /// Iterates over the exclusive folders, also those of inactive services.
    pub(in crate::translate) fn own_folders(&self, directory: &Path) -> impl Iterator<Item = OwnFolder> {
        self.mounts.values().flatten().filter_map(move |mount| {
            let Source::OfNode(OfNode::HostPath { path, exclusive: true, .. }) = &mount.source else {
                return None;
            };
            let shown = names::relative(path.as_ref(), directory);
            Some(OwnFolder {
                path: path.into(),
                folder_volume: volume_names::of_folder(&shown),
                file_volume: volume_names::of_file(&shown),
            })
        })
    }
}

impl Translation {
    /// Returns the place of a local path if the project's folder is `home`.
    pub fn path_at(&self, home: &Path, local: &Path) -> String {
        let shared = local.iter().zip(&self.directory).take_while(|(own, other)| own == other).count();
        let above = home.ancestors().nth(self.directory.iter().count() - shared).unwrap_or("/".as_ref());
        PathBuf::from_iter(above.iter().chain(local.iter().skip(shared))).to_string_lossy().into_owned()
    }

    /// Gives a translated service the folders of `home`.
    pub fn move_mounts(&self, service: &mut ServiceDeclaration, home: &Path) {
        for mount in service.spec.template.containers_mut().flat_map(|container| &mut container.mounts) {
            if let Mount::HostPath { source, pin, exclusive: true, .. } = mount
                && self.own_folders.iter().any(|own| own.path == Path::new(source))
            {
                *source = self.path_at(home, source.as_ref());
                *pin = Some(of_host_path(source));
            }
        }
    }

    /// Gives all services the folders of `home`, and counts those as earlier places of the other local mounts.
    pub fn move_to(&mut self, home: &Path) {
        let mut objects = std::mem::take(&mut self.objects);
        objects.iter_mut().filter_map(Declaration::as_service_mut).for_each(|it| self.move_mounts(it, home));
        self.objects = objects;
        for (mount, source) in &self.sources {
            let earlier = of_host_path(&self.path_at(home, &source.path));
            if let Some(relatives) = self.relatives.get_mut(mount) {
                relatives.names.push(earlier);
            }
        }
        self.home = (!self.own_folders.is_empty()).then(|| home.to_owned());
    }
}
