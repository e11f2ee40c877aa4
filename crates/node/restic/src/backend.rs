//! The storage as rustic sees it. New snapshots stay in memory until they are published, and small reads are combined.

use std::collections::{HashMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::thread::{self, ThreadId};

use bytes::Bytes;
use parking_lot::Mutex;
use rustic_core::{
    BytesList, FileType, Id, ReadBackend, RepositoryBackends, RepositoryOptions, RusticResult, WriteBackend,
};

use crate::error::Error;
use crate::objects::{Listing, Objects, QUARANTINE, key};

/// The memory for packs of trees, which are read as a whole.
const TREE_PACKS_BYTES: usize = 16 << 20;

/// Clones share the storage and the memory.
#[derive(Clone)]
pub(crate) struct Backend {
    pub(crate) objects: Arc<Objects>,
    /// The repository's file `config`; `None` if there is no repository.
    pub(crate) config: Option<Bytes>,
    pub(crate) view: View,
    memory: Arc<Memory>,
}

#[derive(Clone)]
pub(crate) enum View {
    /// The objects of the storage.
    Stored,
    /// The same, but without the cache on disk.
    Uncached,
    /// Like `Stored`, but only these snapshots are listed.
    Earlier { snapshots: Listing },
    /// Only these index files and packs are listed, and new index files are held back. There is no cache on disk.
    Chosen { index: Listing, packs: Listing },
}

#[derive(Default)]
struct Memory {
    /// The objects that are held back, oldest first.
    held: Mutex<Vec<(Id, Bytes)>>,
    tree_packs: Mutex<VecDeque<(Id, Bytes)>>,
    /// The pack, offset and content of the range that each thread has prefetched.
    prefetched: Mutex<HashMap<ThreadId, (Id, u32, Bytes)>>,
}

impl Backend {
    pub(crate) fn new(objects: Objects) -> Result<Backend, Error> {
        let config = objects.get(FileType::Config.dirname(), None)?;
        Ok(Backend { objects: Arc::new(objects), config, view: View::Stored, memory: Arc::default() })
    }

    pub(crate) fn rustic(&self) -> RusticResult<rustic_core::Repository<()>> {
        let backends = RepositoryBackends::new(Arc::new(self.clone()), None);
        rustic_core::Repository::new(&RepositoryOptions::default().no_cache(true), &backends)
    }

    /// Returns the objects that `write` has written and that were held back.
    pub(crate) fn capture(
        &self,
        write: impl FnOnce() -> RusticResult<()>,
    ) -> Result<Vec<(Id, Bytes)>, Error> {
        let before = self.memory.held.lock().len();
        write()?;
        Ok(self.memory.held.lock()[before..].to_vec())
    }

    /// Keeps a fetched range of a pack for the next reads of this thread.
    pub(crate) fn offer(&self, pack: Id, offset: u32, content: Bytes) {
        self.memory.prefetched.lock().insert(thread::current().id(), (pack, offset, content));
    }

    pub(crate) fn fetch(&self, kind: FileType, id: &Id, range: Option<Range<u32>>) -> Result<Bytes, Error> {
        let key = key(kind, id);
        let content = match self.objects.get(&key, range.clone())? {
            None if kind == FileType::Pack => self.objects.get(&format!("{QUARANTINE}{key}"), range)?,
            content => content,
        };
        content.ok_or_else(|| Error::Data(format!("{key} is missing")))
    }

    fn tree_pack(&self, id: &Id) -> RusticResult<Bytes> {
        let mut packs = self.memory.tree_packs.lock();
        if let Some((_, content)) = packs.iter().find(|(pack, _)| pack == id) {
            return Ok(content.clone());
        }
        while packs.iter().map(|(_, content)| content.len()).sum::<usize>() > TREE_PACKS_BYTES {
            packs.pop_back();
        }
        let content = self.read_full(FileType::Pack, id)?;
        packs.push_front((*id, content.clone()));
        Ok(content)
    }
}

impl ReadBackend for Backend {
    fn location(&self) -> String {
        "the destination".to_owned()
    }

    fn warmup_path(&self, kind: FileType, id: &Id) -> String {
        key(kind, id)
    }

    fn list_with_size(&self, kind: FileType) -> RusticResult<Vec<(Id, u32)>> {
        Ok(Vec::from_iter(match (kind, &self.view) {
            (FileType::Config, _) => {
                self.config.iter().map(|config| (Id::default(), config.len() as u32)).collect()
            }
            (FileType::Index, View::Chosen { index, .. }) => index.clone(),
            (FileType::Pack, View::Chosen { packs, .. }) => packs.clone(),
            (FileType::Snapshot, View::Earlier { snapshots }) => snapshots.clone(),
            _ => self.objects.list(kind)?,
        }))
    }

    fn read_full(&self, kind: FileType, id: &Id) -> RusticResult<Bytes> {
        if let Some((_, content)) = self.memory.held.lock().iter().find(|(held, _)| held == id) {
            return Ok(content.clone());
        }
        Ok(match (kind, &self.view) {
            (FileType::Config, _) => self.config.clone().ok_or(Error::Missing)?,
            (FileType::Key, _) | (_, View::Uncached | View::Chosen { .. }) => self.fetch(kind, id, None)?,
            (_, View::Stored | View::Earlier { .. }) => {
                self.objects.cached(kind, id, || self.fetch(kind, id, None))?
            }
        })
    }

    fn read_partial(
        &self,
        kind: FileType,
        id: &Id,
        is_tree: bool,
        offset: u32,
        length: u32,
    ) -> RusticResult<Bytes> {
        let cut = |start: u32, content: Bytes| {
            let part = content.get(offset.checked_sub(start)? as usize..)?.get(..length as usize)?;
            Some(content.slice_ref(part))
        };
        let prefetched = self.memory.prefetched.lock().get(&thread::current().id()).cloned();
        let part =
            match prefetched.and_then(|(pack, start, content)| cut(start, content).filter(|_| pack == *id)) {
                Some(part) => Some(part),
                None if is_tree => cut(0, self.tree_pack(id)?),
                None => cut(offset, self.fetch(kind, id, Some(offset..offset.saturating_add(length)))?),
            };
        Ok(part.ok_or_else(|| Error::Data(format!("{} is truncated", key(kind, id))))?)
    }
}

impl WriteBackend for Backend {
    fn write_bytes(&self, kind: FileType, id: &Id, _is_tree: bool, parts: BytesList) -> RusticResult<()> {
        let content = Bytes::from(parts.into_vec().concat());
        match (kind, &self.view) {
            (FileType::Snapshot, _) | (_, View::Chosen { .. }) => {
                self.memory.held.lock().push((*id, content))
            }
            (_, View::Stored | View::Uncached | View::Earlier { .. }) => {
                self.objects.put(&key(kind, id), content)?
            }
        }
        Ok(())
    }

    fn remove(&self, kind: FileType, id: &Id, _is_tree: bool) -> RusticResult<()> {
        Ok(self.objects.delete(&key(kind, id))?)
    }
}
