//! Decides what each entry of `volumes` becomes, for the whole project at once.
//!
//! The decisions depend on each other: a folder that one service writes to is a volume for all that mount it, a folder
//! inside such a folder is a part of the same volume, and a volume with several users is shared.
//!
//! Invariant: the services of inactive profiles count too, so that a profile changes no volume of another service.
//!
//! Start reading at [`Storage::plan`]. `mounts.rs` writes the result into the containers.

mod binds;
mod volumes;

mod folders;
mod host_folders;
mod pins;
mod relatives;
mod shipment;
mod volume_names;

mod sharing;

mod volumes_from;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    rc::Rc,
};

use model::{Name, ValueSetKind};

use super::field::Field;
use super::mounts::forms::OfNode;
use super::{Context, DataFolder, LocalSource, NamedVolume, container};
use crate::LocalFiles;
pub use host_folders::{Folders, OwnFolder};
pub use relatives::{Relatives, is_folder_volume};
pub(super) use shipment::Shipment;
pub(super) use volumes::tmpfs;

/// An entry of `volumes`, with the state of the decision about its source.
#[derive(Clone)]
pub(super) struct Mount<'a, S = Source> {
    pub(super) field: Field<'a>,
    pub(super) target: String,
    pub(super) is_read_only: bool,
    /// The file or folder of this machine that it stands for.
    pub(super) path: Option<PathBuf>,
    /// Its content, unless deploys do not send that.
    pub(super) files: Option<Rc<Shipment>>,
    /// Whether `x-wharf.as` names its kind.
    is_chosen: bool,
    pub(super) source: S,
}

/// A mount whose source has not been read.
type Entry<'a> = Mount<'a, ()>;

impl<'a, S> Mount<'a, S> {
    fn with<T>(&self, source: T) -> Mount<'a, T> {
        let Mount { field, is_read_only, is_chosen, .. } = *self;
        Mount {
            field,
            target: self.target.clone(),
            is_read_only,
            path: self.path.clone(),
            files: self.files.clone(),
            is_chosen,
            source,
        }
    }
}

#[derive(Clone)]
pub(super) enum Source {
    Volume {
        name: Name,
        sub_path: Option<String>,
    },
    /// Only [`Mount::files`], with the kind of their values. `None`: their content decides.
    Files(Option<ValueSetKind>),
    OfNode(OfNode),
}

/// The source of a mount, as far as it follows from that mount alone.
enum Wanted {
    Source(Source),
    Local(Local),
}

/// A file or folder of the project.
struct Local {
    path: PathBuf,
    is_file: bool,
    /// `false` if the file asks for a volume that deploys leave alone.
    is_sent: bool,
}

#[derive(Default)]
pub(super) struct Storage<'a> {
    /// The mounts of each service, with those of `volumes_from`.
    mounts: BTreeMap<&'a str, Vec<Mount<'a>>>,
    volumes: BTreeMap<Name, Volume<'a>>,
    shared: BTreeSet<Name>,
}

/// The part of the project that a volume is made from.
enum Volume<'a> {
    /// With its entry in the top-level `volumes`.
    Named {
        docker_name: String,
        definition: Field<'a>,
    },
    Anonymous {
        service: &'a str,
        target: String,
    },
    /// `shown` is the path in the project.
    Folder {
        path: PathBuf,
        shown: String,
    },
}

impl Volume<'_> {
    /// Returns a description for messages, which also identifies the source.
    fn description(&self) -> String {
        match self {
            Volume::Named { docker_name, .. } => format!("the volume `{docker_name}`"),
            Volume::Anonymous { service, target } => {
                format!("the anonymous volume of `{service}` at `{target}`")
            }
            Volume::Folder { shown, .. } => format!("the folder `{shown}`"),
        }
    }
}

/// Iterates over all services. The inactive ones come first, so that a conflict is reported at an active one.
fn all_services<'a>(context: &Context<'a>) -> impl Iterator<Item = Field<'a>> + use<'a> {
    context.inactive.entries().chain(context.root.map("services"))
}

impl<'a> Storage<'a> {
    pub(super) fn plan(context: &Context<'a>) -> Storage<'a> {
        let mut storage = Storage::default();
        let mut wanted = Vec::new();
        for service in all_services(context) {
            let mounts = service.list("volumes").filter_map(|entry| storage.read(context, service, entry));
            wanted.extend(mounts.map(|mount| (service.key, mount)));
            binds::check_choices(service);
        }
        folders::protect_spread(context, &mut wanted);
        folders::resolve(&mut storage, context, &wanted);

        let inherited = all_services(context)
            .map(|service| (service.key, volumes_from::with_inherited(&storage, context, service)));
        storage.mounts = inherited.collect();
        pins::release(&mut storage, context);
        storage.shared = sharing::shared_volumes(&storage, context);
        storage
    }

    pub(super) fn mounts_of(&self, service: &str) -> &[Mount<'a>] {
        self.mounts.get(service).map_or(&[], Vec::as_slice)
    }

    pub(super) fn is_shared(&self, volume: &Name) -> bool {
        self.shared.contains(volume)
    }

    /// Whether a volume consists of project files, so that only the first write has to create it. A writable path that is
    /// missing or empty is meant for data.
    pub(super) fn is_on_write(&self, volume: &Name) -> bool {
        let all = self.mounts.values().flatten();
        let mut mounts =
            all.filter(|mount| matches!(&mount.source, Source::Volume { name, .. } if name == volume));
        mounts.all(|mount| mount.files.as_ref().is_some_and(|files| mount.is_read_only || !files.is_blank()))
    }

    /// Whether further replicas and runs of its only user get the data of a volume, as under Compose.
    pub(super) fn is_common(&self, volume: &str) -> bool {
        match self.volumes.get(volume) {
            Some(Volume::Named { definition, .. }) => definition.get("x-wharf.shared").is_none(),
            Some(Volume::Folder { .. }) => true,
            Some(Volume::Anonymous { .. }) | None => false,
        }
    }

    /// Iterates over the volumes of a service whose definitions say whether older images may use them, each with that field.
    pub(super) fn with_downgrades(&self, service: &str) -> impl Iterator<Item = (&Name, Field<'a>)> {
        self.mounts_of(service).iter().filter_map(|mount| {
            let Source::Volume { name, .. } = &mount.source else { return None };
            let Volume::Named { definition, .. } = self.volumes.get(name)? else { return None };
            Some((name, definition.get("x-wharf.allowDowngrade")?))
        })
    }

    /// Returns the size limit that a mount states for its volume, or else the volume's definition.
    pub(super) fn size(&self, volume: &Name, mount: Field<'a>) -> Option<u64> {
        let of_definition = || match self.volumes.get(volume)? {
            Volume::Named { definition, .. } => definition.get("x-wharf.size"),
            Volume::Anonymous { .. } | Volume::Folder { .. } => None,
        };
        mount.get("x-wharf.size").or_else(of_definition)?.bytes()
    }

    /// Returns the volumes that active services mount: those of folders, and all others.
    pub(super) fn origins(&self, context: &Context<'a>) -> (Vec<DataFolder>, Vec<NamedVolume>) {
        let (mut data_folders, mut named, mut seen) = (Vec::new(), Vec::new(), BTreeSet::new());
        for mount in self.active_mounts(context) {
            let Source::Volume { name, .. } = &mount.source else { continue };
            let volume = name.clone();
            match self.volumes.get(name).filter(|_| seen.insert(name)) {
                Some(Volume::Named { docker_name, definition }) => named.push(NamedVolume {
                    volume,
                    docker_name: Some(docker_name.clone()),
                    is_external: definition.flag("external").is_some(),
                }),
                Some(Volume::Anonymous { .. }) => {
                    named.push(NamedVolume { volume, docker_name: None, is_external: false });
                }
                Some(Volume::Folder { path, .. }) => data_folders.push(DataFolder {
                    path: path.clone(),
                    volume,
                    has_content: shipment::has_content(context.files, path)
                        && !self
                            .active_mounts(context)
                            .any(|it| it.path.as_ref() == Some(path) && it.files.is_some()),
                }),
                None => {}
            }
        }
        (data_folders, named)
    }

    /// Returns the mounts of local files, by their workloads and targets.
    pub(super) fn sources(&self, context: &Context<'a>) -> BTreeMap<(Name, String), LocalSource> {
        let mut sources = BTreeMap::new();
        for workload in &context.workloads.all {
            for mount in workload.members().flat_map(|member| self.mounts_of(member.key)) {
                let Some(path) = mount.path.clone() else { continue };
                let is_blank = mount.files.as_ref().is_some_and(|files| files.is_blank());
                sources.insert(
                    (workload.name.clone(), mount.target.clone()),
                    LocalSource { path, is_blank, is_chosen: mount.is_chosen },
                );
            }
        }
        sources
    }

    /// Returns the files that travel as images, by their references.
    pub(super) fn images(&self, context: &Context<'a>) -> BTreeMap<String, LocalFiles> {
        let image = |mount: &Mount<'a>| match mount.files.as_deref()? {
            Shipment::Image { reference, files } => Some((reference.clone(), files.clone())),
            Shipment::Values(_) => None,
        };
        self.active_mounts(context).filter_map(image).collect()
    }

    fn active_mounts(&self, context: &Context<'a>) -> impl Iterator<Item = &Mount<'a>> {
        context.root.map("services").flat_map(|service| self.mounts_of(service.key))
    }

    fn read(
        &mut self,
        context: &Context<'a>,
        service: Field<'a>,
        field: Field<'a>,
    ) -> Option<Mount<'a, Wanted>> {
        let Some(target) = field.text_at("target").map(container::absolute) else {
            field.refuse("the mount has no `target`", "write the path in the container");
            return None;
        };
        let is_read_only = field.flag("read_only").is_some();
        let entry =
            Entry { field, target, is_read_only, path: None, files: None, is_chosen: false, source: () };
        match field.text_at("type") {
            Some("bind") => binds::read(context, service, &entry),
            Some("volume") | None => Some(entry.with(volumes::read(self, context, service, &entry)?)),
            Some("tmpfs") => {
                let size = field.get("tmpfs.size").and_then(Field::bytes);
                Some(entry.with(Wanted::Source(Source::OfNode(tmpfs(size)))))
            }
            Some(other) => {
                let message = format!("wharf has no mounts of the type `{other}`");
                field.refuse(message, "use `volume`, `bind` or `tmpfs`");
                None
            }
        }
    }

    /// Records the source of a volume. Two sources never get the same name, and none gets a number, because the name
    /// must lead to the same data after any change of the file.
    fn claim(&mut self, name: &Name, volume: Volume<'a>, field: Field<'a>) {
        let second = volume.description();
        let first = self.volumes.entry(name.clone()).or_insert(volume).description();
        if first != second {
            field.refuse(
                format!("{first} and {second} would both be the volume `{name}`"),
                "names of volumes have only lower-case letters, digits and `-`: rename one of the two",
            );
        }
    }
}
