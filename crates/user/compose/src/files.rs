//! The inputs of a project: the caller's file system, and the options of the command.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    path::{Path, PathBuf},
};

/// The caller's file system. Paths are absolute. Symbolic links are followed.
pub trait Files {
    /// Returns the content of a file, or [`FileError::TooLarge`] if it has more than `limit` bytes.
    fn read(&self, path: &Path, limit: usize) -> Result<Vec<u8>, FileError>;

    fn metadata(&self, path: &Path) -> Result<Metadata, FileError>;

    /// Returns the names of the entries of a folder, sorted.
    fn list(&self, folder: &Path) -> Result<Vec<String>, FileError>;

    /// Returns a tag that follows from the files of an image, or the reason why they cannot be
    /// one. Links in a folder are not followed.
    fn fingerprint(&self, files: &LocalFiles) -> Result<String, FileError>;

    /// Returns the files at or below a path that Git tracks.
    fn tracked(&self, _path: &Path) -> BTreeSet<PathBuf> {
        BTreeSet::new()
    }

    /// Returns the secret of the cluster that `x-wharf.variables` names, or the reason why it cannot be read.
    fn stored_variables(&self, project: &str, secret: &model::Name) -> Result<StoredVariables, String> {
        Ok(StoredVariables { secret: format!("{project}/{secret}"), inherited: None, values: None })
    }
}

/// The variables that a project keeps in the cluster.
#[derive(Clone)]
pub struct StoredVariables {
    /// The name of the secret, with its namespace.
    pub secret: String,
    /// The secret that takes its place in a preview.
    pub inherited: Option<String>,
    /// `None` if the secret does not exist.
    pub values: Option<BTreeMap<String, String>>,
}

/// Leaves out the values.
impl fmt::Debug for StoredVariables {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StoredVariables").field("secret", &self.secret).finish_non_exhaustive()
    }
}

/// A file or folder of a project that is sent to the nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocalFiles {
    pub path: PathBuf,
    /// The folders in it that are sent without their content.
    pub excluded: Vec<PathBuf>,
    /// The user and the group that take the place of the owner of `path`, in all files.
    pub owner: Option<(u32, u32)>,
    /// The permission bits that are cleared in all files.
    pub hidden_bits: u32,
}

impl LocalFiles {
    /// The bits that a read-only mount hides. GitLab clones with the umask 0000, and MySQL ignores a configuration that
    /// everybody may write.
    pub(crate) const HIDDEN_IF_READ_ONLY: u32 = 0o002;
    /// The name of the file or folder in its image.
    pub const TOP: &str = "files";

    /// Returns the mode of a file as Git has it, if the umask of a CI job has let everybody write to it.
    pub fn mode_of_file(mode: u32, is_tracked: impl FnOnce() -> bool) -> u32 {
        if mode & 0o002 != 0 && is_tracked() { mode & !0o022 } else { mode }
    }

    /// Whether a file or folder differs between checkouts of one commit, and is no input of a deploy.
    pub fn is_of_checkout(path: &Path) -> bool {
        path.file_name().is_some_and(|name| name == ".git" || name == ".DS_Store")
    }

    /// Whether a file only keeps its folder in a repository, or belongs to the Finder.
    pub fn is_placeholder(path: &str) -> bool {
        [".gitkeep", ".keep", ".gitignore", ".DS_Store"].iter().any(|name| Path::new(path).ends_with(name))
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FileError {
    #[error("it does not exist")]
    NotFound,
    #[error("it is too large")]
    TooLarge,
    /// The message of the operating system.
    #[error("{0}")]
    Other(String),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Metadata {
    pub kind: FileKind,
    /// The permission bits, such as `0o644`.
    pub mode: u32,
    /// The user and the group.
    pub owner: (u32, u32),
    /// The length of a file in bytes.
    pub size: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileKind {
    File,
    Folder,
    /// A socket, a pipe or a device.
    Other,
}

/// A project to load, with the options that `docker compose` has for it.
#[derive(Clone)]
pub struct Request<'a> {
    /// The absolute folder that the other paths here are relative to. Messages name files relative to it.
    pub working_directory: PathBuf,
    /// The files in the order of merging, as with `-f`. A folder stands for the files that Compose finds when it runs
    /// there, and no path for the project directory or else the working directory, or the nearest folder above with a
    /// Compose file.
    pub paths: Vec<PathBuf>,
    /// `--project-directory`. The default is the folder of the first file.
    pub project_directory: Option<PathBuf>,
    /// `--env-file`. The default is `.env` in the project directory.
    pub env_files: Vec<PathBuf>,
    /// `--profile`. The default is `COMPOSE_PROFILES`.
    pub profiles: Vec<String>,
    /// `--project-name`.
    pub project_name: Option<String>,
    /// The name of the selected cluster in `x-wharf.contexts`. `None` ignores that setting.
    pub context: Option<String>,
    /// The variables of the shell. `HOME` is the meaning of `~`.
    pub variables: BTreeMap<String, String>,
    /// The names of those that come from `--set`.
    pub set: BTreeSet<String>,
    pub reading: Reading,
    pub files: &'a dyn Files,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct Reading {
    /// Whether errors in single services become [`crate::Fault`]s, which the caller has to check.
    pub defers_faults: bool,
    /// The options of `compose config`, by their names. With one of them, a project can only be printed.
    pub no_interpolate: bool,
    pub no_consistency: bool,
    pub no_env_resolution: bool,
}

impl<'a> Request<'a> {
    /// Returns a request for the project in a folder, without options and variables.
    pub fn new(working_directory: impl Into<PathBuf>, files: &'a dyn Files) -> Request<'a> {
        Request {
            working_directory: working_directory.into(),
            paths: Vec::new(),
            project_directory: None,
            env_files: Vec::new(),
            profiles: Vec::new(),
            project_name: None,
            context: None,
            variables: BTreeMap::new(),
            set: BTreeSet::new(),
            reading: Reading::default(),
            files,
        }
    }
}

/// Leaves out the variables, which may be passwords.
impl fmt::Debug for Request<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Request").field("paths", &self.paths).finish_non_exhaustive()
    }
}
