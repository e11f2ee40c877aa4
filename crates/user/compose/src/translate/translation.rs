//! The result of a translation: the objects to apply, and the work that the caller has to do on its own machine.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    path::PathBuf,
};

use manifest::{Place, Problem};
use model::{Declaration, Name, ServiceDeclaration, ServiceKey};

use super::{Fault, Folders, MissingValue, OwnFolder, Relatives};
use crate::LocalFiles;

/// Precedes the name of an image in the option for a further context.
pub(super) const IMAGE_CONTEXT: &str = "=docker-image://";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Translation {
    /// The name of the project under Docker.
    pub name: String,
    pub names: crate::ContainerNames,
    pub directory: PathBuf,
    /// The Compose files, and the files with their variables.
    pub files: Vec<PathBuf>,
    /// The entry of `x-wharf.contexts` that has chosen the files.
    pub context: Option<String>,
    /// See [`crate::Project::wrong_context`].
    pub wrong_context: Option<Problem>,
    /// See [`crate::Project::unchosen_override`].
    pub unchosen_override: Option<PathBuf>,
    pub namespace: Name,
    /// Configs and secrets first, then services and jobs in the order of the files.
    pub objects: Vec<Declaration>,
    pub missing_values: BTreeSet<MissingValue>,
    /// Everything that has another effect than under Docker. Without [`crate::Project::warnings`].
    pub warnings: Vec<Problem>,
    /// Parts of a valid project that cannot work on any node. The objects may be printed or deleted, but not applied.
    pub obstacles: Vec<Fault>,
    /// The errors that [`crate::Reading::defers_faults`] has held back.
    pub faults: Vec<Fault>,
    /// The services that cannot run together. They are held back too.
    pub port_conflicts: Vec<manifest::PortConflict>,
    /// The published ports whose clients the files name, with an address or with `allowFrom`, by their services.
    pub stated_ports: BTreeSet<(Name, u16)>,
    /// The hosts that Traefik's labels name, and that get no route from them.
    pub closed_hosts: Vec<model::HostName>,
    /// The images to build and push before the objects are applied. Each image occurs once.
    pub builds: Vec<Build>,
    /// The `pull_policy` that the files state for an image, if it limits `compose pull`.
    pub limited_pulls: BTreeMap<String, PullLimit>,
    /// `x-wharf.folders`, if the files have it.
    pub folders: Option<Folders>,
    pub own_folders: BTreeSet<OwnFolder>,
    /// The project's folder on the host that has its `own_folders`, after [`Translation::move_to`].
    pub home: Option<PathBuf>,
    /// The folders that became volumes.
    pub data_folders: Vec<DataFolder>,
    /// The volumes that are named or anonymous volumes under Docker, and not folders.
    pub named_volumes: Vec<NamedVolume>,
    /// The mounts of local files, by their services and targets.
    pub sources: BTreeMap<(Name, String), LocalSource>,
    /// The same for the files of `configs` and `secrets`.
    pub defined_files: BTreeMap<(Name, String), PathBuf>,
    /// The targets and owners of the top-level configs and secrets that have the owner of their local file.
    pub private_files: BTreeSet<(String, Option<String>)>,
    /// The files to push as images before the objects are applied, by their references.
    pub file_images: BTreeMap<String, LocalFiles>,
    /// The volumes that may have the data of the mounts of folders, by their services and targets.
    pub relatives: BTreeMap<(Name, String), Relatives>,
    /// The services that run again after a crash, which they would not under Docker.
    pub restarted_unasked: Vec<Name>,
    /// The services whose profiles are not active.
    pub inactive: Vec<Name>,
    /// Whether the namespace is named after the project. Other projects may use any other one too.
    pub owns_namespace: bool,
    /// `false` if only the name of the project's folder has led to the namespace.
    pub has_chosen_namespace: bool,
}

impl Translation {
    pub fn services(&self) -> impl Iterator<Item = &ServiceDeclaration> {
        self.objects.iter().filter_map(Declaration::as_service)
    }

    pub fn declares(&self, service: &ServiceKey) -> bool {
        self.services().any(|own| own.key == *service)
    }

    /// Whether its files have a service with this name, in any profile.
    pub fn knows(&self, service: &str) -> bool {
        self.services().map(|own| &own.key.name).chain(&self.inactive).any(|name| name.as_str() == service)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PullLimit {
    Missing,
    Never,
}

/// The source of a mount on this machine, which can differ between two checkouts of the same project.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocalSource {
    pub path: PathBuf,
    /// Whether it is missing, or has only folders and their placeholders.
    pub is_blank: bool,
    /// Whether `x-wharf.as` names the kind of the mount.
    pub is_chosen: bool,
}

#[derive(Clone, PartialEq, Eq)]
pub struct Build {
    /// The name of the service in the Compose file.
    pub service: String,
    /// The reference that the objects use: in the cluster's registry, or without a registry.
    pub image: String,
    /// The name in the `image` of the service, which `pull` and `push` look for in a registry.
    pub published: Option<String>,
    /// The further names that the image gets on this machine.
    pub tags: Vec<String>,
    /// Whether the file asks for a build in each deploy, and not only for a missing image.
    pub is_always_built: bool,
    /// `x-wharf.builds: reuse`: an image of the cluster with the same inputs takes the place of the build.
    pub is_reused: bool,
    /// An absolute folder, or a URL.
    pub context: String,
    pub dockerfile: Dockerfile,
    /// Build arguments, which can contain passwords.
    pub args: BTreeMap<String, String>,
    /// Further options of `docker build`, `podman build` and `buildah build`, such as `--target=release`.
    pub options: Vec<String>,
    /// The variables that `--secret=id=…,env=…` in the options refers to.
    pub environment: BTreeMap<String, String>,
    /// The position of `build`.
    pub at: Place,
}

impl Build {
    /// Whether `additional_contexts` names the image of another build, which the builder then needs.
    pub fn builds_on(&self, base: &Build) -> bool {
        self.options.iter().any(|option| base.is_named_by(option))
    }

    /// Makes the contexts that are the image of another build refer to it by another name.
    pub fn rename_base(&mut self, base: &Build, name: &str) {
        for option in self.options.iter_mut().filter(|option| base.is_named_by(option)) {
            option.replace_range(option.len() - base.image.len().., name);
        }
    }

    /// Whether an option of another build makes this image one of its contexts.
    pub fn is_named_by(&self, option: &str) -> bool {
        option.strip_suffix(&self.image).is_some_and(|start| start.ends_with(IMAGE_CONTEXT))
    }
}

/// Leaves out the arguments and the variables.
impl fmt::Debug for Build {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Build")
            .field("image", &self.image)
            .field("context", &self.context)
            .finish_non_exhaustive()
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Dockerfile {
    /// The builder looks for its usual file in the context.
    Default,
    /// An absolute path, or a path in the context if that is a URL.
    File(String),
    /// The text of the file.
    Inline(String),
}

/// A file or folder that a volume takes the place of.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DataFolder {
    /// The absolute path of the folder that corresponds to the whole volume.
    pub path: PathBuf,
    pub volume: Name,
    /// Whether it has files that deploys do not send, and that a user has to copy into the volume.
    pub has_content: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NamedVolume {
    pub volume: Name,
    /// The name under Docker, such as `shop_db-data`. `None` for an anonymous volume.
    pub docker_name: Option<String>,
    /// Whether the project only uses the volume, and does not own it.
    pub is_external: bool,
}
