//! Loads the index, compares it with the packs and the snapshots, and rebuilds parts of it.
//!
//! The index can lack data that the storage has: pruning marks packs that a concurrent backup is about to use, and index
//! files can be damaged. The header of each pack lists its blobs, so such data can still be found.
//!
//! rustic's own repair drops the packs of concurrent backups from the index. Here it only sees chosen packs and no index
//! files, so it only adds entries.

use std::collections::{BTreeSet, HashMap};

use bytes::Bytes;
use rustic_core::repofile::{BlobType, IndexFile, SnapshotFile};
use rustic_core::{DataId, FileType, Id, IndexedFullStatus, PackedId, RepairIndexOptions, TreeId};

use crate::access::Repository;
use crate::backend::View;
use crate::error::Error;
use crate::objects::{Listing, key};

pub(crate) type Indexed = rustic_core::Repository<IndexedFullStatus>;

/// A size below that of any pack. rustic panics when it looks for a header in fewer than four bytes.
const MIN_PACK_BYTES: u32 = 36;

/// The result of comparing the index files with the stored packs.
#[derive(Default)]
pub(crate) struct Survey {
    pub(crate) packs: Listing,
    /// The packs that the index offers, but the storage lacks or has with another size.
    pub(crate) missing: BTreeSet<Id>,
    /// The index files that offer missing packs.
    outdated: Vec<Id>,
    /// The other readable index files.
    valid: Listing,
    /// The stored packs that no valid index file offers.
    pub(crate) unindexed: Listing,
}

/// The result of comparing the snapshots with the index and the packs.
pub(crate) struct Diagnosis {
    /// The snapshots that lack data.
    pub(crate) damaged: Vec<(Id, SnapshotFile)>,
    /// The packs that snapshots need, but no valid index file offers.
    needed: Listing,
    /// The index files that offer missing packs.
    outdated: Vec<Id>,
}

impl Repository {
    pub(crate) fn load_index(&self) -> Result<Indexed, Error> {
        // Pruning can replace index files between the listing and the reading.
        let load = || self.rustic()?.to_indexed();
        Ok(load().or_else(|_| load()).or_else(|_| load())?)
    }

    pub(crate) fn survey(&self) -> Result<Survey, Error> {
        // Backups write in the opposite order, so the packs of all listed index files are listed too.
        let files = self.objects().list(FileType::Index)?;
        let packs = self.objects().list(FileType::Pack)?;
        let mut survey = Survey { unindexed: packs.clone(), packs, ..Survey::default() };
        let ids = files.keys().map(|id| (*id).into()).collect();
        for (id, file) in self.rustic()?.stream_files_list::<IndexFile>(ids)?.flatten() {
            let missing =
                file.packs.iter().filter(|pack| survey.packs.get(&pack.id) != Some(&pack.pack_size()));
            let missing: Vec<Id> = missing.map(|pack| *pack.id).collect();
            if missing.is_empty() {
                survey.valid.insert(*id, files[&*id]);
                file.packs.iter().for_each(|pack| _ = survey.unindexed.remove(&pack.id));
            } else {
                survey.outdated.push(*id);
                survey.missing.extend(missing);
            }
        }
        Ok(survey)
    }

    /// Returns an index of the valid index files and of these additional packs. Writes nothing to the storage.
    pub(crate) fn extended_index(&self, survey: &Survey, packs: Listing) -> Result<Indexed, Error> {
        let mut index = survey.valid.clone();
        index.extend(self.index_files_for(packs)?.iter().map(|(id, content)| (*id, content.len() as u32)));
        self.with_view(View::Chosen { index, packs: Listing::new() }).load_index()
    }

    pub(crate) fn add_to_index(&self, packs: Listing) -> Result<(), Error> {
        let mut files = self.index_files_for(packs)?.into_iter();
        files.try_for_each(|(id, content)| self.objects().put(&key(FileType::Index, &id), content))
    }

    fn index_files_for(&self, mut packs: Listing) -> Result<Vec<(Id, Bytes)>, Error> {
        packs.retain(|_, size| *size >= MIN_PACK_BYTES);
        let rustic = self.with_view(View::Chosen { index: Listing::new(), packs }).rustic()?;
        self.backend.capture(|| rustic.repair_index(&RepairIndexOptions::default(), false))
    }

    pub(crate) fn diagnose(&self) -> Result<Diagnosis, Error> {
        let rustic = self.rustic()?;
        let mut damaged: Vec<_> =
            rustic.stream_files::<SnapshotFile>()?.flatten().map(|(id, file)| (*id, file)).collect();
        let survey = self.survey()?;
        let mut needed = Listing::new();
        // The second round reads the header of each unindexed pack, and is rarely necessary.
        for additional in [Listing::new(), survey.unindexed.clone()] {
            if !damaged.is_empty() {
                let mut usage = Usage::new(self.extended_index(&survey, additional)?, &survey.packs);
                damaged.retain(|(_, file)| !usage.is_complete(file.tree));
                needed.extend(survey.unindexed.iter().filter(|(id, _)| usage.used.contains(id)));
            }
        }
        let remaining = self.objects().list(FileType::Snapshot)?;
        damaged.retain(|(id, _)| remaining.contains_key(id));
        Ok(Diagnosis { damaged, needed, outdated: survey.outdated })
    }

    /// Adds the packs that snapshots need to the index, and removes missing packs from it.
    pub(crate) fn repair(&self, diagnosis: &Diagnosis) -> Result<(), Error> {
        self.add_to_index(diagnosis.needed.clone())?;
        diagnosis.outdated.iter().try_for_each(|id| self.objects().delete(&key(FileType::Index, id)))
    }

    /// Returns the packs without which all snapshots stay readable through the unchanged index. Writes nothing.
    pub(crate) fn dispensable_packs(&self) -> Result<Listing, Error> {
        let rustic = self.rustic()?;
        let snapshots = Vec::from_iter(rustic.stream_files::<SnapshotFile>()?.flatten());
        let survey = self.survey()?;
        let mut usage = Usage::new(self.extended_index(&survey, Listing::new())?, &survey.packs);
        if !snapshots.iter().all(|(_, file)| usage.is_complete(file.tree)) {
            usage = Usage::new(self.extended_index(&survey, survey.unindexed.clone())?, &survey.packs);
        }
        // The needs of incomplete, unreadable and new snapshots are unknown.
        let mut unknown = self.objects().list(FileType::Snapshot)?;
        for (id, _) in snapshots.iter().filter(|(_, file)| usage.is_complete(file.tree)) {
            unknown.remove(id);
        }
        if !unknown.is_empty() {
            return Err(Error::Damaged(unknown.keys().map(|id| id.to_hex().to_string()).collect()));
        }
        let mut packs = survey.packs.clone();
        packs.retain(|id, _| !usage.used.contains(id));
        for (_, file) in rustic.stream_files::<IndexFile>()?.flatten() {
            // Readers choose any offered copy of a blob, and rustic's pruning also reads trees from marked packs.
            let copies = file
                .packs
                .iter()
                .filter(|pack| pack.blobs.iter().any(|blob| usage.may_need((*blob.id).into())));
            let listed = file.packs.iter().chain(&file.packs_to_delete);
            for pack in listed.filter(|pack| pack.blob_type() == BlobType::Tree).chain(copies) {
                packs.remove(&pack.id);
            }
        }
        Ok(packs)
    }
}

/// Finds the packs that trees need.
pub(crate) struct Usage<'a> {
    index: Indexed,
    stored: &'a Listing,
    used: BTreeSet<Id>,
    visited: HashMap<TreeId, bool>,
}

impl Usage<'_> {
    pub(crate) fn new(index: Indexed, stored: &Listing) -> Usage<'_> {
        Usage { index, stored, used: BTreeSet::new(), visited: HashMap::new() }
    }

    /// Whether all blobs below a tree are in stored packs.
    pub(crate) fn is_complete(&mut self, id: TreeId) -> bool {
        if let Some(is_complete) = self.visited.get(&id) {
            return *is_complete;
        }
        let Ok(tree) = self.index.get_tree(&id) else { return false };
        let mut is_complete = self.has(&id);
        for node in &tree.nodes {
            node.content.iter().flatten().for_each(|blob| is_complete &= self.has(blob));
            if let Some(subtree) = node.subtree {
                is_complete &= self.is_complete(subtree);
            }
        }
        self.visited.insert(id, is_complete);
        is_complete
    }

    fn may_need(&self, blob: DataId) -> bool {
        self.index.get_index_entry(&blob).is_ok_and(|entry| self.used.contains(&entry.pack))
    }

    fn has(&mut self, blob: &impl PackedId) -> bool {
        let Ok(entry) = self.index.get_index_entry(blob) else { return false };
        self.used.insert(*entry.pack);
        self.stored.contains_key(&entry.pack)
    }
}
