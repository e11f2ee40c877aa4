//! Tests, creates and opens repositories.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use rustic_core::repofile::{Chunker, MasterKey};
use rustic_core::{ConfigOptions, Credentials, FileType, Id, KeyOptions, OpenStatus, RusticResult};
use rustix::thread::{CpuSet, sched_getaffinity, sched_getcpu, sched_setaffinity};

use crate::backend::{Backend, View};
use crate::error::{Error, refusal_of};
use crate::objects::{Objects, key};
use crate::storage::Storage;

/// The size of the chunks of a file, and of its largest blobs. Fixed sizes suit databases, and restic restores holes only from this size.
pub(crate) const CHUNK_BYTES: usize = 512 << 10;
const MAX_PROCESSORS: usize = 4;

/// The way to a repository.
#[derive(Clone, Debug)]
pub struct Access {
    pub storage: Storage,
    /// Whether all writes and deletions fail with [`Error::ReadOnly`].
    pub is_read_only: bool,
    /// A folder for encrypted metadata, which processes can share. Its failures are ignored.
    pub cache: Option<PathBuf>,
}

/// An open repository, for one operation.
pub struct Repository {
    pub(crate) backend: Backend,
    credentials: Credentials,
}

/// Whether the storage lets these credentials delete objects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Deletion {
    Allowed,
    /// Has the refusal of the storage. Backups work, but old ones stay.
    Refused(Error),
}

impl Access {
    /// Writes, reads, lists and deletes a small object.
    pub fn probe(&self) -> Result<Deletion, Error> {
        let (objects, id) = (self.objects()?, Id::random());
        let key = format!("probe/{}", key(FileType::Key, &id));
        let content = Bytes::from(key.clone());
        objects.put(&key, content.clone())?;
        let mut results = vec![
            ("read a range in", objects.get(&key, Some(3..20))? == Some(content.slice(3..20))),
            ("read in", objects.get(&key, None)? == Some(content)),
            ("list", objects.list_in("probe/", FileType::Key)?.contains_key(&id)),
        ];
        let deletion = refusal_of(objects.delete(&key))?.map_or(Deletion::Allowed, Deletion::Refused);
        if deletion == Deletion::Allowed {
            results.push(("delete in", objects.get(&key, None)?.is_none()));
        }
        let Some((doing, _)) = results.into_iter().find(|(_, is_right)| !is_right) else {
            return Ok(deletion);
        };
        let reason = "the result is wrong; check the address, and any cache in front of the storage".into();
        Err(Error::Storage { doing, place: self.storage.address(), reason, is_refusal: false })
    }

    /// Creates a repository with this restic password, and returns its master key. Only one process may do so at a time.
    pub fn create(&self, password: &str) -> Result<String, Error> {
        let backend = Backend::new(self.objects()?)?;
        let objects = &backend.objects;
        if backend.config.is_some() || !objects.list(FileType::Pack)?.is_empty() {
            return Err(Error::Exists);
        }
        // The key of an interrupted attempt would accept the password, and yield a wrong master key.
        objects.list(FileType::Key)?.keys().try_for_each(|id| objects.delete(&key(FileType::Key, id)))?;
        let mut config = ConfigOptions::default();
        (config.set_chunker, config.set_chunk_size) =
            (Some(Chunker::FixedSize), CHUNK_BYTES.to_string().parse().ok());
        (config.set_datapack_size, config.set_datapack_growfactor) = ("16MiB".parse().ok(), Some(0));
        (config.set_treepack_size, config.set_treepack_growfactor) = ("1MiB".parse().ok(), Some(0));
        let created =
            backend.rustic()?.init(&Credentials::Password(password.into()), &KeyOptions::default(), &config);
        objects.status()?;
        Ok(encode(&created?.key()))
    }

    /// Returns the master key. Fails with [`Error::Missing`] or [`Error::WrongKey`].
    pub fn unlock(&self, password: &str) -> Result<String, Error> {
        self.authenticate(Credentials::Password(password.into())).map(|(_, key)| encode(&key))
    }

    /// Opens the repository. Restricts the calling thread and its future threads to four processors.
    pub fn open(&self, master_key: &str) -> Result<Repository, Error> {
        limit_processors();
        let is_whole =
            |key: &MasterKey| [key.encrypt.len(), key.mac.k.len(), key.mac.r.len()] == [32, 16, 16];
        let key = serde_json::from_str(master_key).ok().filter(is_whole).ok_or(Error::WrongKey)?;
        let (backend, key) = self.authenticate(Credentials::Masterkey(key))?;
        Ok(Repository { backend, credentials: Credentials::Masterkey(key) })
    }

    fn authenticate(&self, credentials: Credentials) -> Result<(Backend, MasterKey), Error> {
        let backend = Backend::new(self.objects()?)?;
        backend.config.as_ref().ok_or(Error::Missing)?;
        let opened = backend.rustic()?.open(&credentials);
        backend.objects.status()?;
        match (opened, credentials) {
            (Ok(opened), _) => Ok((backend, opened.key())),
            (Err(error), Credentials::Password(_)) if !error.is_incorrect_password() => Err(error.into()),
            (Err(_), _) => Err(Error::WrongKey),
        }
    }

    fn objects(&self) -> Result<Objects, Error> {
        Objects::new(&self.storage, self.is_read_only, self.cache.clone())
    }
}

impl Repository {
    pub(crate) fn objects(&self) -> &Objects {
        &self.backend.objects
    }

    /// Returns rustic's handle, without any request to the storage.
    pub(crate) fn rustic(&self) -> RusticResult<rustic_core::Repository<OpenStatus>> {
        self.backend.rustic()?.open(&self.credentials)
    }

    pub(crate) fn with_view(&self, view: View) -> Repository {
        let mut backend = self.backend.clone();
        backend.view = view;
        Repository { backend, credentials: self.credentials.clone() }
    }

    /// Runs an operation. A recorded failure replaces its result (see `objects`).
    pub(crate) fn run<T>(&self, operation: impl FnOnce() -> Result<T, Error>) -> Result<T, Error> {
        let result = operation();
        self.objects().status().and(result)
    }

    /// Runs a step, and returns the refusal of the storage, if any. The operation can continue after a refusal.
    pub(crate) fn attempt(
        &self,
        step: impl FnOnce(&Repository) -> Result<(), Error>,
    ) -> Result<Option<Error>, Error> {
        let mut separate = self.with_view(self.backend.view.clone());
        separate.backend.objects = Arc::new(self.objects().clone());
        refusal_of(separate.run(|| step(&separate)))
    }
}

impl fmt::Debug for Repository {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Repository").finish_non_exhaustive()
    }
}

fn encode(key: &MasterKey) -> String {
    serde_json::json!(key).to_string()
}

/// Limits the memory: rustic has threads and buffers for each available processor, and no setting for their number.
fn limit_processors() {
    let Ok(allowed) = sched_getaffinity(None) else { return };
    // Starting at the current processor spreads concurrent backups over the host.
    let (mut chosen, current) = (CpuSet::new(), sched_getcpu());
    let processors = (current..CpuSet::MAX_CPU).chain(0..current).filter(|it| allowed.is_set(*it));
    processors.take(MAX_PROCESSORS).for_each(|it| chosen.set(it));
    // Backups also work without the limit.
    let _ = sched_setaffinity(None, &chosen);
}
