//! The values of configs, secrets and certificates that the replicas and the proxy of this node use. They are stored,
//! so that these can start without a server, also after a reboot.
//!
//! `values/` has one file per content, encrypted with the key in `values.key`. So no value is in plain text on the
//! disk, and wiping the key makes all of them unreadable. The key is on the same disk, because the node has to start
//! alone.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    io,
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

use model::{ContentId, Values};
use parking_lot::Mutex;
use prost::Message as _;
use proto::{v1::GetValuesResponse, values_from_wire, values_to_wire};
use trust::{
    RandomError,
    seal::{AssociatedData, KeyFile, KeyFileError, OpenError, Sealer},
};

/// Files that were stored or needed within this time are never removed: their replica may have been assigned after the
/// list of used contents was made.
const MIN_AGE: Duration = Duration::from_secs(3_600);

#[derive(Debug)]
pub(crate) struct ValueStore {
    dir: PathBuf,
    sealer: Sealer,
    location: AssociatedData,
    /// Held by writers: replicas that start at the same time often use the same content.
    writing: Mutex<()>,
}

#[derive(Debug, thiserror::Error)]
pub enum ValueStoreError {
    #[error("cannot use {}", path.display())]
    Io { path: PathBuf, source: io::Error },
    #[error("cannot use the key {}; if it is lost, remove it and {}, and restart the agent", path.display(), dir.display())]
    Key { path: PathBuf, dir: PathBuf, source: KeyFileError },
    #[error("cannot encrypt a value")]
    Random(#[from] RandomError),
    #[error("cannot decrypt {}; the agent gets the values from a server again", path.display())]
    Decrypt { path: PathBuf, source: OpenError },
    #[error("{} is damaged; the agent gets the values from a server again", .0.display())]
    Damaged(PathBuf),
}

impl ValueStore {
    /// Opens the store in an agent's data directory, and creates it if it does not exist.
    pub(crate) fn open(data_dir: &Path) -> Result<ValueStore, ValueStoreError> {
        let (dir, path) = (data_dir.join("values"), data_dir.join("values.key"));
        let failed = |path: &Path| {
            let path = path.to_owned();
            |source| ValueStoreError::Io { path, source }
        };
        fs::create_dir_all(&dir).map_err(failed(&dir))?;
        let key = match fs::read_to_string(&path) {
            Ok(text) => KeyFile::decode(&text).map_err(|source| ValueStoreError::Key {
                path,
                dir: dir.clone(),
                source,
            })?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let key = KeyFile::make()?;
                durable_file::replace(&path, key.encode().as_bytes()).map_err(failed(&path))?;
                key
            }
            Err(error) => return Err(failed(&path)(error)),
        };
        let location = AssociatedData::of_host("values of an agent");
        Ok(ValueStore { dir, sealer: Sealer::with_key_file(&key), location, writing: Mutex::new(()) })
    }

    fn path(&self, content: ContentId) -> PathBuf {
        self.dir.join(content.to_string())
    }

    /// Returns whether the store has a content that can be read. It then stays for at least [`MIN_AGE`].
    pub(crate) fn keep(&self, content: ContentId) -> bool {
        let touched = File::open(self.path(content)).and_then(|file| file.set_modified(SystemTime::now()));
        touched.is_ok() && self.get(content).is_ok()
    }

    pub(crate) fn put(&self, content: ContentId, values: &Values) -> Result<(), ValueStoreError> {
        // The lock protects no data, so a panic of another writer does not matter.
        let _writing = self.writing.lock();
        if self.keep(content) {
            return Ok(());
        }
        let path = self.path(content);
        let plain = GetValuesResponse { values: values_to_wire(values) }.encode_to_vec();
        let mut sealed = Vec::new();
        self.sealer.seal(&self.location, content.0, &plain, &mut sealed)?;
        durable_file::replace(&path, sealed).map_err(|source| ValueStoreError::Io { path, source })
    }

    pub(crate) fn get(&self, content: ContentId) -> Result<Values, ValueStoreError> {
        let path = self.path(content);
        let read = fs::read(&path);
        let mut sealed = read.map_err(|source| ValueStoreError::Io { path: path.clone(), source })?;
        let plain = self.sealer.open(&self.location, content.0, &mut sealed);
        let plain = plain.map_err(|source| ValueStoreError::Decrypt { path: path.clone(), source })?;
        let decoded = GetValuesResponse::decode(&*plain).map_err(|_| ValueStoreError::Damaged(path))?;
        Ok(values_from_wire(decoded.values))
    }

    /// Removes the contents that are not `used`.
    pub(crate) fn remove_unused(&self, used: &BTreeSet<ContentId>, now: SystemTime) -> io::Result<()> {
        for entry in fs::read_dir(&self.dir)? {
            let entry = entry?;
            let content = entry.file_name().to_str().and_then(|name| name.parse().ok());
            // A draft of a write that a crash interrupted is not the name of a content.
            let is_used = content.is_some_and(|content| used.contains(&content));
            let is_old = now.duration_since(entry.metadata()?.modified()?).is_ok_and(|age| age > MIN_AGE);
            if !is_used && is_old {
                fs::remove_file(entry.path())?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn values() -> Values {
        [("password".to_owned(), "hunter2".into())].into()
    }

    #[test]
    fn values_survive_a_restart_and_are_not_on_the_disk_in_plain_text() {
        let dir = tempfile::tempdir().unwrap();
        ValueStore::open(dir.path()).unwrap().put(ContentId(7), &values()).unwrap();
        let store = ValueStore::open(dir.path()).unwrap();
        assert_eq!(store.get(ContentId(7)).unwrap(), values());
        assert!(store.keep(ContentId(7)) && !store.keep(ContentId(8)));
        let stored = fs::read(store.path(ContentId(7))).unwrap();
        assert!(!stored.windows(7).any(|bytes| bytes == b"hunter2" || bytes == b"passwor"));
    }

    #[test]
    fn rejects_files_of_another_content_or_key() {
        let dir = tempfile::tempdir().unwrap();
        let store = ValueStore::open(dir.path()).unwrap();
        store.put(ContentId(7), &values()).unwrap();
        fs::copy(store.path(ContentId(7)), store.path(ContentId(8))).unwrap();
        assert!(matches!(store.get(ContentId(8)), Err(ValueStoreError::Decrypt { .. })));
        fs::remove_file(dir.path().join("values.key")).unwrap();
        let other = ValueStore::open(dir.path()).unwrap();
        assert!(matches!(other.get(ContentId(7)), Err(ValueStoreError::Decrypt { .. })));
        fs::write(dir.path().join("values.key"), "").unwrap();
        assert!(matches!(ValueStore::open(dir.path()), Err(ValueStoreError::Key { .. })));
    }

    #[test]
    fn removes_only_old_contents_that_no_replica_uses() {
        let dir = tempfile::tempdir().unwrap();
        let store = ValueStore::open(dir.path()).unwrap();
        for content in 1..=3 {
            store.put(ContentId(content), &values()).unwrap();
        }
        for content in 1..=2 {
            let file = File::open(store.path(ContentId(content))).unwrap();
            file.set_modified(SystemTime::now() - 2 * MIN_AGE).unwrap();
        }
        store.remove_unused(&[ContentId(1)].into(), SystemTime::now()).unwrap();
        assert_eq!([1, 2, 3].map(|content| store.get(ContentId(content)).is_ok()), [true, false, true]);
    }
}
