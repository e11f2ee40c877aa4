//! A file system in memory.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use compose::{FileError, FileKind, Files, LocalFiles, Metadata, Request, StoredVariables};

/// The working directory of all tests.
pub const FOLDER: &str = "/project";

#[derive(Clone, Debug, Default)]
pub struct Memory {
    /// The content and the mode of each file.
    files: BTreeMap<PathBuf, (Vec<u8>, u32)>,
    folders: BTreeSet<PathBuf>,
    /// The variables in the cluster.
    pub stored: Option<BTreeMap<String, String>>,
}

impl Memory {
    /// Paths are relative to [`FOLDER`]. One that ends with a slash is an empty folder.
    pub fn of(files: &[(&str, &str)]) -> Memory {
        files.iter().fold(Memory::default(), |memory, (path, text)| memory.with(path, text.as_bytes(), 0o644))
    }

    pub fn with(mut self, path: &str, content: &[u8], mode: u32) -> Memory {
        let absolute = Path::new(FOLDER).join(path);
        let is_file = !path.ends_with('/');
        self.folders.extend(absolute.ancestors().skip(usize::from(is_file)).map(Path::to_owned));
        self.files.extend(is_file.then(|| (absolute, (content.to_vec(), mode))));
        self
    }

    pub fn request(&self) -> Request<'_> {
        Request::new(FOLDER, self)
    }
}

impl Files for Memory {
    fn read(&self, path: &Path, limit: usize) -> Result<Vec<u8>, FileError> {
        match self.files.get(&Path::new(FOLDER).join(path)) {
            Some((content, _)) if content.len() > limit => Err(FileError::TooLarge),
            Some((content, _)) => Ok(content.clone()),
            None if self.folders.contains(path) => Err(FileError::Other("Is a directory".to_owned())),
            None => Err(FileError::NotFound),
        }
    }

    fn metadata(&self, path: &Path) -> Result<Metadata, FileError> {
        match self.files.get(path) {
            Some((content, mode)) => {
                Ok(Metadata { kind: FileKind::File, mode: *mode, size: content.len() as u64, owner: (0, 0) })
            }
            None if self.folders.contains(path) => {
                Ok(Metadata { kind: FileKind::Folder, mode: 0o755, size: 0, owner: (0, 0) })
            }
            None => Err(FileError::NotFound),
        }
    }

    fn fingerprint(&self, wanted: &LocalFiles) -> Result<String, FileError> {
        let is_sent = |path: &Path| {
            path.starts_with(&wanted.path) && !wanted.excluded.iter().any(|it| path.starts_with(it))
        };
        let sizes =
            self.files.iter().filter(|(path, _)| is_sent(path)).map(|(_, (content, _))| content.len());
        Ok(format!("{:032x}", sizes.sum::<usize>()))
    }

    fn stored_variables(&self, project: &str, secret: &model::Name) -> Result<StoredVariables, String> {
        Ok(StoredVariables {
            inherited: None,
            secret: format!("{project}/{secret}"),
            values: self.stored.clone(),
        })
    }

    fn list(&self, folder: &Path) -> Result<Vec<String>, FileError> {
        if self.metadata(folder)?.kind != FileKind::Folder {
            return Err(FileError::Other("Not a directory".to_owned()));
        }
        let entries = self.files.keys().chain(&self.folders).filter(|path| path.parent() == Some(folder));
        let names = entries.filter_map(|path| Some(path.file_name()?.to_str()?.to_owned()));
        Ok(names.collect::<BTreeSet<_>>().into_iter().collect())
    }
}
