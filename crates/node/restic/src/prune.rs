//! Removes snapshots, and lets rustic delete the data that no snapshot needs.
//!
//! rustic writes a new index before it deletes anything, which a full storage refuses. There, packs that no snapshot can
//! read are deleted first, and the index follows. After an interruption between the two, all snapshots are intact, but
//! backups of the deleted data fail until the next pruning or check.
//!
//! Otherwise backups can run meanwhile. They consist of young packs, which stay as they are, and of the data of their
//! parents, which the caller keeps. They can also reuse data that the pruning has just marked as unused, so a second
//! round takes such marks back.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use ring::rand::{SecureRandom as _, SystemRandom};
use rustic_core::jiff::Span;
use rustic_core::repofile::{BlobType, IndexFile};
use rustic_core::{FileType, LimitOption, PruneOptions};

use crate::access::{Deletion, Repository};
use crate::backend::View;
use crate::error::Error;
use crate::objects::key;
use crate::progress::Observer;

/// The age up to which a pack may belong to a backup that still runs.
const YOUNG: Duration = Duration::from_secs(30 * 60);
/// Limits the duration of a run. The next one continues.
const MAX_REPACK_BYTES: u64 = 2 << 30;
/// The object that tests for room. The key is fixed, so that at most one is left behind.
const FILLER: &str = "probe/room";
/// A storage without room for the largest pack counts as full.
const MIN_ROOM_BYTES: usize = 17 << 20;

/// The caller's knowledge of the free space in the storage. Backups may run meanwhile, unless it is `Lacking`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Room {
    Enough,
    /// It is tested with a large object, which a bucket with versions keeps for a while.
    Doubtful,
    /// Like `Doubtful`, and a full storage is freed without a delay.
    Lacking,
}

impl Repository {
    /// Removes these snapshots if they exist. Their data stays until it is pruned.
    pub fn forget(&self, ids: &[String]) -> Result<(), Error> {
        ids.iter()
            .flat_map(|id| id.parse())
            .try_for_each(|id| self.objects().delete(&key(FileType::Snapshot, &id)))
    }

    /// Removes these snapshots if they exist, marks unused packs, and deletes those marked at least `keep_unused` ago.
    /// A storage that refuses deletions is left as it is. A full one fails with its refusal, except for [`Room::Lacking`].
    ///
    /// Fails with [`Error::Damaged`] while other snapshots lack data. The given ones are removed even then.
    pub fn prune(
        self,
        forget: &[String],
        keep_unused: Duration,
        room: Room,
        observer: Arc<dyn Observer>,
    ) -> Result<Deletion, Error> {
        self.objects().require_writable()?;
        self.objects().progress.report_to(observer);
        let span = |time: Duration| Span::try_from(time).map_err(|error| Error::Invalid(error.to_string()));
        let young = if room == Room::Lacking { Duration::ZERO } else { YOUNG };
        let options = PruneOptions::default().keep_delete(span(keep_unused)?).keep_pack(span(young)?);
        // A lock protects only existing objects, so the test needs one. A full storage refuses it.
        let refusal = self.attempt(|repository| {
            repository.objects().delete(FILLER)?;
            repository.attempt(|repository| repository.fill(0))?;
            repository.objects().delete(FILLER)?;
            repository.forget(forget)
        })?;
        if let Some(refusal) = refusal {
            return Ok(Deletion::Refused(refusal));
        }
        let refusal = self.attempt(|repository| {
            if room != Room::Enough {
                repository.require_room()?;
            }
            let snapshots = || repository.objects().list(FileType::Snapshot);
            let before = snapshots()?;
            repository.collect_garbage(options.clone(), MAX_REPACK_BYTES)?;
            if snapshots()? == before { Ok(()) } else { repository.collect_garbage(options, 0) }
        })?;
        match (refusal, room) {
            (None, _) => Ok(Deletion::Allowed),
            (Some(_), Room::Lacking) => self.run(|| self.make_room()).map(|()| Deletion::Allowed),
            (Some(refusal), Room::Enough | Room::Doubtful) => Err(refusal),
        }
    }

    fn make_room(&self) -> Result<(), Error> {
        let packs = self.dispensable_packs()?;
        packs.keys().try_for_each(|id| self.objects().delete(&key(FileType::Pack, id)))?;
        let freed_bytes: u64 = packs.values().copied().map(u64::from).sum();
        // The rounds correct the index, rewrite partly used packs in the new room, and delete their originals.
        for repack_bytes in [0, MAX_REPACK_BYTES.min(freed_bytes / 2), 0] {
            self.collect_garbage(PruneOptions::default().keep_delete(Span::new()), repack_bytes)?;
        }
        self.require_room()
    }

    fn require_room(&self) -> Result<(), Error> {
        self.fill(MIN_ROOM_BYTES)?;
        self.objects().delete(FILLER)
    }

    /// Writes the filler. It is random, because file systems can compress.
    fn fill(&self, bytes: usize) -> Result<(), Error> {
        let mut content = vec![0; bytes];
        SystemRandom::new()
            .fill(&mut content)
            .map_err(|_| Error::Files("cannot read random numbers".into()))?;
        self.objects().put(FILLER, content.into())
    }

    fn collect_garbage(&self, options: PruneOptions, repack_bytes: u64) -> Result<(), Error> {
        let limit: LimitOption = format!("{repack_bytes}B").parse()?;
        let options = options.max_repack(limit);
        self.unmark_ambiguous_blobs()?;
        // rustic reads the index first, which would lack the data of a backup that ends before it lists the snapshots.
        let snapshots = self.objects().list(FileType::Snapshot)?;
        let rustic = self.with_view(View::Earlier { snapshots }).rustic()?;
        // Planning fails after damage.
        let plan = rustic.prune_plan(&options).or_else(|_| {
            let diagnosis = self.diagnose()?;
            self.repair(&diagnosis)?;
            let damaged: Vec<_> = diagnosis.damaged.iter().map(|(id, _)| id.to_hex().to_string()).collect();
            if damaged.is_empty() { Ok(rustic.prune_plan(&options)?) } else { Err(Error::Damaged(damaged)) }
        })?;
        rustic.prune(&options, plan)?;
        self.unmark_ambiguous_blobs()
    }

    /// Keeps both blobs in the index if a file has the same content as a tree, such as `{"nodes":[]}` for an empty
    /// directory. rustic 0.13 takes them for duplicates, and would delete one.
    fn unmark_ambiguous_blobs(&self) -> Result<(), Error> {
        let rustic = self.rustic()?;
        // Only blobs with the id of a tree are collected, to save memory.
        let (mut offered, mut marked, mut trees) = (HashSet::new(), HashMap::new(), HashSet::new());
        let mut ambiguous = HashSet::new();
        for kind in [BlobType::Tree, BlobType::Data] {
            for file in rustic.stream_files::<IndexFile>()? {
                let (_, file) = file?;
                for (number, pack) in file.packs.iter().chain(&file.packs_to_delete).enumerate() {
                    for blob in pack.blobs.iter().filter(|blob| blob.tpe == kind) {
                        match kind {
                            BlobType::Tree => trees.insert(blob.id),
                            BlobType::Data if trees.contains(&blob.id) => ambiguous.insert(blob.id),
                            BlobType::Data => continue,
                        };
                        if number < file.packs.len() {
                            offered.insert((blob.id, kind));
                        } else {
                            marked.insert((blob.id, kind), (*pack.id, pack.pack_size()));
                        }
                    }
                }
            }
        }
        marked.retain(|blob, _| ambiguous.contains(&blob.0) && !offered.contains(blob));
        self.add_to_index(marked.into_values().collect())
    }
}
