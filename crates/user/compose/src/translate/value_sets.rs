//! The configs and secrets of a translation: their names, and their values from files and folders.

use std::{
    cell::LazyCell,
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use model::{
    Declaration, Name, ValueSetDeclaration, ValueSetKey, ValueSetKind, Values,
    value_set::{MAX_SET_BYTES, UNNAMED},
};

use super::field::Field;
use super::{credentials, names};
use crate::{FileError, FileKind, Files, LocalFiles, Metadata};

pub(super) struct ValueSets {
    namespace: Name,
    /// The names that were given, by the kind and a description of the source.
    names: BTreeMap<(ValueSetKind, String), Name>,
    taken: BTreeSet<(ValueSetKind, Name)>,
    declared: BTreeMap<ValueSetKey, ValueSetDeclaration>,
    /// See [`crate::Translation::private_files`].
    pub(super) private_files: BTreeSet<(String, Option<String>)>,
}

impl ValueSets {
    pub(super) fn new(namespace: Name) -> ValueSets {
        ValueSets {
            namespace,
            names: BTreeMap::new(),
            taken: BTreeSet::new(),
            declared: BTreeMap::new(),
            private_files: BTreeSet::new(),
        }
    }

    /// Returns the name of the set that is made from `source`. It has a suffix if another source has the wanted one.
    pub(super) fn name(&mut self, kind: ValueSetKind, source: &str, wanted: &str) -> Name {
        let given = self.names.entry((kind, source.to_owned())).or_insert_with(|| {
            let name = names::unique(wanted, |name| self.taken.contains(&(kind, name.clone())));
            self.taken.insert((kind, name.clone()));
            name
        });
        given.clone()
    }

    /// Declares a set. Without values, it keeps those that the cluster has. `help` is the fix for invalid values.
    pub(super) fn declare(
        &mut self,
        kind: ValueSetKind,
        name: &Name,
        values: Option<Values>,
        origin: Field<'_>,
        help: &str,
    ) {
        let key = ValueSetKey { kind, namespace: self.namespace.clone(), name: name.clone() };
        let (labels, annotations) = (BTreeMap::new(), BTreeMap::new());
        let set = ValueSetDeclaration { key: key.clone(), labels, annotations, values, merge: false };
        match manifest::check_declaration(&Declaration::ValueSet(set.clone())) {
            Ok(()) => drop(self.declared.insert(key, set)),
            Err(reason) => origin.refuse(format!("the {reason}"), help),
        }
    }

    pub(super) fn into_declarations(self) -> impl Iterator<Item = Declaration> {
        self.declared.into_values().map(Declaration::ValueSet)
    }
}

/// The content of a file, or of all files in a folder.
#[derive(Default)]
pub(super) struct Content {
    /// A file has one value without a key. The keys of a folder are relative paths.
    pub(super) values: Values,
    pub(super) executable: BTreeSet<String>,
    /// Whether a file is not readable for everybody, or evidently has keys or passwords.
    pub(super) is_sensitive: bool,
    /// Whether a file is readable for everybody.
    has_public_file: bool,
    /// The files and folders by their keys.
    pub(super) metadata: BTreeMap<String, Metadata>,
    /// The folders whose content is left out.
    excluded: Vec<std::path::PathBuf>,
    /// The length of all keys and values.
    pub(super) bytes: usize,
    entries: usize,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum ContentError {
    #[error("it does not exist")]
    NotFound,
    #[error("it has more than 1 MiB or {} entries, the limits of a config", Content::MAX_ENTRIES)]
    TooLarge,
    #[error("it contains the files of a database")]
    Database,
    #[error("`{0}` is neither a file nor a folder")]
    Special(String),
    #[error("`{0}` cannot be read: {1}")]
    Unreadable(String, String),
}

fn shown_path(root: &str, key: &str) -> String {
    if key == UNNAMED { root.to_owned() } else { format!("{root}/{key}") }
}

impl Content {
    /// Also ends cycles of links.
    const MAX_ENTRIES: usize = 5_000;
    const MAX_DEPTH: usize = 32;

    /// Reads a file or folder. `shown` is its path in the project.
    pub(super) fn read(files: &dyn Files, path: &Path, shown: &str) -> Result<Content, ContentError> {
        Content::read_part(
            files,
            &LocalFiles { path: path.to_owned(), excluded: Vec::new(), owner: None, hidden_bits: 0 },
            shown,
        )
    }

    pub(super) fn read_part(
        files: &dyn Files,
        LocalFiles { path, excluded, owner: _, hidden_bits: _ }: &LocalFiles,
        shown: &str,
    ) -> Result<Content, ContentError> {
        if files.metadata(path) == Err(FileError::NotFound) {
            return Err(ContentError::NotFound);
        }
        let mut content = Content { excluded: excluded.clone(), ..Content::default() };
        content.add(files, path, shown, UNNAMED)?;
        // Searching takes far longer than reading, so it waits until all files have fitted.
        content.is_sensitive |= content
            .values
            .iter()
            .any(|(key, value)| credentials::is_sensitive_file(&shown_path(shown, key), &value.0));
        let tracked = LazyCell::new(|| files.tracked(path));
        for (key, found) in content.metadata.iter_mut().filter(|(_, found)| found.kind == FileKind::File) {
            found.mode = LocalFiles::mode_of_file(found.mode, || tracked.contains(&path.join(key)));
        }
        Ok(content)
    }

    pub(super) fn of_text(text: &str) -> Content {
        Content { values: Values::from([(UNNAMED.to_owned(), text.into())]), ..Content::default() }
    }

    /// Whether it has files, and none of them is readable for everybody.
    pub(super) fn is_private(&self) -> bool {
        !self.values.is_empty() && !self.has_public_file
    }

    pub(super) fn is_file(&self) -> bool {
        self.values.contains_key(UNNAMED)
    }

    fn add(&mut self, files: &dyn Files, path: &Path, root: &str, key: &str) -> Result<(), ContentError> {
        let shown = shown_path(root, key);
        let failed = |error: FileError| match error {
            FileError::TooLarge => ContentError::TooLarge,
            FileError::NotFound | FileError::Other(_) => {
                ContentError::Unreadable(shown.clone(), error.to_string())
            }
        };
        self.entries += 1;
        if self.entries > Content::MAX_ENTRIES || key.matches('/').count() > Content::MAX_DEPTH {
            return Err(ContentError::TooLarge);
        }
        let metadata = files.metadata(path).map_err(failed)?;
        self.metadata.insert(key.to_owned(), metadata);
        match metadata.kind {
            FileKind::Other => return Err(ContentError::Special(shown)),
            FileKind::File => {
                let room = MAX_SET_BYTES.checked_sub(self.bytes + key.len()).ok_or(ContentError::TooLarge)?;
                let bytes = files.read(path, room).map_err(failed)?;
                let is_public = metadata.mode & 0o004 != 0;
                self.bytes += key.len() + bytes.len();
                self.has_public_file |= is_public;
                self.is_sensitive |= !is_public;
                if metadata.mode & 0o100 != 0 {
                    self.executable.insert(key.to_owned());
                }
                self.values.insert(key.to_owned(), bytes.into());
            }
            FileKind::Folder if self.excluded.iter().any(|it| it == path) => {}
            FileKind::Folder => {
                let entries = files.list(path).map_err(failed)?;
                if entries.iter().any(|name| database_files::marks_server(name)) {
                    return Err(ContentError::Database);
                }
                for name in entries.iter().filter(|name| !LocalFiles::is_of_checkout(Path::new(name))) {
                    let key = if key == UNNAMED { name.clone() } else { format!("{key}/{name}") };
                    self.add(files, &path.join(name), root, &key)?;
                }
            }
        }
        Ok(())
    }
}
