//! All that a plan knows besides its input and its options. The caller collects it once, before any change.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use compose::{FileKind, Metadata, Translation};
use model::{Commit, Name, VolumeKey, listing::shell_word};

use crate::{Deployed, commits};

#[derive(Debug, Default)]
pub struct Facts {
    pub deployed: Deployed,
    pub local: Local,
    /// That of [`crate::Input::folder`].
    pub commit: Option<Commit>,
    /// Only `--refuse-older` and questions need it.
    pub running_commit: Option<commits::Running>,
    /// With `--move-data`, outer folders first.
    pub moves: Vec<Move>,
}

/// The machine of the command.
#[derive(Debug, Default)]
pub struct Local {
    /// The node, if it is a host of the cluster.
    pub node: Option<Name>,
    /// Whether the cluster is that of `wharf dev`. Only [`crate::open_ports::find`] and deploys on a host need it.
    pub is_development: bool,
    pub working_directory: PathBuf,
    /// By the directories of the projects.
    pub checkouts: BTreeMap<PathBuf, Checkout>,
    /// Those of [`crate::running_mounts::examined_paths`] that exist.
    pub files: BTreeMap<PathBuf, Metadata>,
    /// The folders of deployed origins that have a Compose file.
    pub project_folders: BTreeSet<PathBuf>,
    /// The homes of deployed origins that are missing, or have only folders.
    pub abandoned_homes: BTreeSet<PathBuf>,
    pub docker: Docker,
}

/// The folder of a project.
#[derive(Debug, Default)]
pub struct Checkout {
    /// Without links.
    pub real_path: PathBuf,
    /// A new folder at the same path has another one.
    pub id: Option<Name>,
    /// The URL of Git's remote, and the path of the folder in the repository.
    pub remote: Option<(String, String)>,
    /// Abbreviated, and with `-dirty` if it has changes.
    pub commit: Option<String>,
    /// The mounted files and folders.
    pub sources: BTreeMap<PathBuf, Source>,
}

/// Git's view of a mounted file or folder.
#[derive(Debug, Default)]
pub struct Source {
    /// Relative to the project.
    pub untracked: Vec<String>,
    /// Relative to itself, and without empty folders. `None` outside of a repository, or if it is only read.
    pub untracked_content: Option<Vec<String>>,
    /// `.` and the first folders below it, if it is written.
    pub folders: Vec<String>,
    /// Whether it is written, and Git ignores all of it but placeholders.
    pub is_ignored: bool,
    /// The deployed files that it lacks, and that Git ignores.
    pub ignored_absent: Vec<String>,
}

#[derive(Debug, Default)]
pub struct Docker {
    /// Those of [`crate::local_data::docker_folders`] that have content.
    pub filled_folders: BTreeSet<PathBuf>,
    /// Whether only root can read these.
    pub hides_folders: bool,
    /// The stopped containers that return with the engine, and the [`crate::local_data::taken_folders`] that they write to.
    pub returning_writers: Vec<(String, PathBuf)>,
}

/// A volume whose data goes into a folder of the project.
#[derive(Clone, Debug)]
pub struct Move {
    pub from: VolumeKey,
    /// Without links.
    pub to: PathBuf,
    /// The name of the only file in the volume that is wanted, if `to` is a file.
    pub file: Option<PathBuf>,
    /// The local files that differ from the volume, and are newer or tracked by Git.
    pub edited: Vec<PathBuf>,
}

impl Local {
    pub(crate) fn checkout(&self, project: &Translation) -> Option<&Checkout> {
        self.checkouts.get(&project.directory)
    }

    pub(crate) fn source(&self, project: &Translation, path: &Path) -> Option<&Source> {
        self.checkout(project)?.sources.get(path)
    }

    pub(crate) fn kind(&self, path: &Path) -> Option<FileKind> {
        self.files.get(path).map(|found| found.kind)
    }

    pub(crate) fn shown(&self, path: &Path) -> String {
        shown(path, &self.working_directory)
    }
}

/// Returns a path as an argument for a shell in the folder `here`.
pub fn shown(path: &Path, here: &Path) -> String {
    let path = path.strip_prefix(here).map_or(path.to_owned(), |inner| Path::new(".").join(inner));
    shell_word(&path.to_string_lossy())
}
