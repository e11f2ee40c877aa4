//! Removes snapshots, and lets rustic delete the data that no snapshot needs.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use rustic_core::jiff::Span;
use rustic_core::repofile::{BlobType, IndexFile};
use rustic_core::{FileType, LimitOption, PruneOptions};

use crate::access::Repository;
use crate::error::Error;
use crate::objects::key;
use crate::progress::Observer;

impl Repository {
    /// Removes these snapshots if they exist. Their data stays until it is pruned.
    pub fn forget(&self, ids: &[String]) -> Result<(), Error> {
        ids.iter()
            .flat_map(|id| id.parse())
            .try_for_each(|id| self.objects().delete(&key(FileType::Snapshot, &id)))
    }

    /// Removes these snapshots if they exist, marks unused packs, and deletes those marked at least `keep_unused` ago.
    ///
    /// Fails with [`Error::Damaged`] while other snapshots lack data. The given ones are removed even then.
    pub fn prune(
        self,
        forget: &[String],
        keep_unused: Duration,
        observer: Arc<dyn Observer>,
    ) -> Result<(), Error> {
        self.objects().require_writable()?;
        self.objects().progress.report_to(observer);
        let delay = Span::try_from(keep_unused).map_err(|error| Error::Invalid(error.to_string()))?;
        // Backups wait meanwhile. The next run continues.
        let options = PruneOptions::default().keep_delete(delay).max_repack("2GiB".parse::<LimitOption>()?);
        self.run(|| {
            self.forget(forget)?;
            self.unmark_ambiguous_blobs()?;
            let rustic = self.rustic()?;
            // Planning fails after damage, and also if a backup ends at the same time.
            let plan = rustic.prune_plan(&options).or_else(|_| {
                let damaged: Vec<_> = self.repair()?.iter().map(|(id, _)| id.to_hex().to_string()).collect();
                if damaged.is_empty() {
                    Ok(rustic.prune_plan(&options)?)
                } else {
                    Err(Error::Damaged(damaged))
                }
            })?;
            rustic.prune(&options, plan)?;
            self.unmark_ambiguous_blobs()
        })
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
