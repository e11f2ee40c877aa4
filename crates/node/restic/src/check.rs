//! Finds damage, and keeps it from spreading to later backups.
//!
//! The name of an object is the hash of its content. So a comparison of the hash finds all damage by the storage.
//! rustic's own check does not export its findings as types, and reports the harmless traces of concurrent and killed
//! processes as errors.
//!
//! A damaged object moves to the folder `damaged`, and its blobs leave the index. The next backups upload them again if
//! the files still exist, which also repairs earlier snapshots. Restores still use the intact blobs in that folder.

use std::collections::BTreeSet;
use std::sync::Arc;

use rustic_core::repofile::{BlobType, IndexFile};
use rustic_core::{FileType, Id};

use crate::access::Repository;
use crate::backend::View;
use crate::error::Error;
use crate::objects::{Listing, QUARANTINE, hash, key};
use crate::progress::Observer;

const MIN_READ_BYTES: u64 = 256 << 20;

impl Repository {
    /// Reads all metadata and part `part` (from 0) of `parts` of the packs, but at least 256 MiB. Returns sentences
    /// about damage. If the storage can be changed, later backups no longer rely on the damaged objects.
    pub fn check(self, part: u32, parts: u32, observer: Arc<dyn Observer>) -> Result<Vec<String>, Error> {
        self.objects().progress.report_to(observer);
        self.run(|| self.with_view(View::Uncached).find_damage(part, parts.max(1)))
    }

    fn find_damage(&self, part: u32, parts: u32) -> Result<Vec<String>, Error> {
        let (objects, survey) = (self.objects(), self.survey()?);
        let absent = Vec::from_iter(survey.missing.iter().filter(|id| !survey.packs.contains_key(id)));
        let mut findings = Vec::new();
        let mut refusal = None;
        let mut chosen = &choose(&survey.packs, part % parts, parts) | &survey.missing;
        for (_, file) in self.rustic()?.stream_files::<IndexFile>()?.flatten() {
            chosen.extend(
                file.packs.iter().filter(|pack| pack.blob_type() == BlobType::Tree).map(|pack| *pack.id),
            );
        }
        let listings = [
            ("key file", FileType::Key, objects.list(FileType::Key)?),
            ("snapshot file", FileType::Snapshot, objects.list(FileType::Snapshot)?),
            ("index file", FileType::Index, objects.list(FileType::Index)?),
            (
                "pack",
                FileType::Pack,
                survey.packs.into_iter().filter(|(id, _)| chosen.contains(id)).collect(),
            ),
        ];
        if listings[0].2.is_empty() {
            findings.push("the key file is missing, so the recovery key does not open the backups".into());
        }
        objects
            .progress
            .expect(listings.iter().flat_map(|(_, _, it)| it.values()).map(|size| u64::from(*size)).sum());
        for (name, kind, listing) in listings {
            for (id, size) in listing {
                if !self.verify(kind, id, size, &mut refusal)? {
                    findings.push(format!("the {name} {} is damaged", key(kind, &id)));
                }
                objects.progress.advance(size.into());
            }
        }
        let diagnosis = self.diagnose()?;
        if !objects.is_read_only {
            refusal = refusal.or(self.attempt(|repository| repository.repair(&diagnosis))?);
        }
        // An interrupted pruning of a full storage leaves missing packs in the index, and they do no harm once repaired.
        if objects.is_read_only || refusal.is_some() || !diagnosis.damaged.is_empty() {
            findings
                .extend(absent.iter().map(|id| format!("the pack {} is missing", key(FileType::Pack, id))));
        }
        for (id, file) in diagnosis.damaged {
            findings.push(format!("the backup {} of {} lacks data", id.to_hex().as_str(), file.paths));
        }
        if !findings.is_empty() {
            findings
                .extend(refusal.map(|refusal| format!("later backups can have the same damage: {refusal}")));
        }
        Ok(findings)
    }

    /// Moves a pack to the quarantine if it is damaged, so that each later check reports the backups that need it.
    pub(crate) fn set_aside(&self, pack: Id) -> Result<(), Error> {
        let Some(size) = self.objects().list(FileType::Pack)?.remove(&pack) else { return Ok(()) };
        self.verify(FileType::Pack, pack, size, &mut None).map(drop)
    }

    /// Returns `false` for a damaged object, and moves it to the quarantine until the storage refuses that. Pruning
    /// may have deleted the object.
    fn verify(&self, kind: FileType, id: Id, size: u32, refusal: &mut Option<Error>) -> Result<bool, Error> {
        let (objects, key) = (self.objects(), key(kind, &id));
        let read_damaged =
            || objects.get(&key, None).map(|found| found.filter(|content| hash(content) != id));
        // A faulty transfer must not replace an intact object.
        let Some(first) = read_damaged()? else { return Ok(true) };
        let Some(second) = read_damaged()? else { return Ok(true) };
        let is_certain = first == second && first.len() == size as usize;
        if is_certain && kind != FileType::Key && !objects.is_read_only && refusal.is_none() {
            *refusal = self.attempt(|repository| {
                repository.objects().put(&format!("{QUARANTINE}{key}"), first)?;
                repository.objects().delete(&key)
            })?;
        }
        Ok(false)
    }
}

/// Returns the packs of a part, and of the following parts up to the minimum size. A pack never changes its part.
fn choose(packs: &Listing, part: u32, parts: u32) -> BTreeSet<Id> {
    let distance = |id: &Id| (id.as_u32() % parts).wrapping_sub(part);
    let mut packs = Vec::from_iter(packs);
    packs.sort_by_key(|(id, _)| distance(id));
    let (mut chosen, mut bytes) = (BTreeSet::new(), 0);
    for (id, size) in packs {
        if distance(id) == 0 || bytes < MIN_READ_BYTES {
            chosen.insert(*id);
            bytes += u64::from(*size);
        }
    }
    chosen
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_cover_all_packs_and_have_the_minimum_size() {
        let packs: Listing = (0..200).map(|number| (hash(&[number]), 16 << 20)).collect();
        let parts: Vec<_> = (0..12).map(|part| choose(&packs, part, 12)).collect();
        assert!(parts.iter().all(|part| (16..32).contains(&part.len())));
        assert_eq!(BTreeSet::from_iter(parts.iter().flatten()).len(), 200);
    }
}
