//! Passes listed files to rustic's archiver. It omits files after any error, so errors are recorded in `Objects`.

use std::fs::File;
use std::io::{self, Read};
use std::path::PathBuf;
use std::sync::Arc;

use error_chain::{chain, one_line};
use parking_lot::Mutex;
use rustic_core::jiff::Timestamp;
use rustic_core::repofile::SnapshotFile;
use rustic_core::{BackupOptions, Id, ParentOptions, ReadSource, ReadSourceEntry, RusticResult};
use volumes::{Source, version_of};

use super::live::{Listed, Live, Places};
use super::staging;
use crate::error::Error;
use crate::index::Indexed;
use crate::node::{self, as_path};
use crate::objects::Objects;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Round {
    /// The pending files that are settled, from the live folder. Files that change meanwhile are omitted.
    Settled,
    /// All entries, with the pending files from the staging directory.
    Final,
}

pub(super) struct Upload {
    folders: Mutex<Vec<(Arc<Places>, Vec<Listed>)>>,
    round: Round,
    objects: Arc<Objects>,
}

impl Upload {
    /// Takes the listings of the folders.
    pub(super) fn new(folders: &mut [Live], round: Round, objects: Arc<Objects>) -> Upload {
        for Live { listing, .. } in &mut *folders {
            listing.retain(|listed| round == Round::Final || listed.is_pending && listed.entry.is_settled);
            listing.sort_unstable_by(|a, b| as_path(&a.entry.path).cmp(as_path(&b.entry.path)));
        }
        let sizes = folders.iter().flat_map(Live::pending).map(|entry| entry.version.size);
        objects.progress.expect(sizes.fold(0, u64::saturating_add));
        let folders =
            folders.iter_mut().map(|folder| (folder.places.clone(), std::mem::take(&mut folder.listing)));
        Upload { folders: Mutex::new(folders.collect()), round, objects }
    }

    /// Stores packs and index files, and returns a snapshot that is held back.
    pub(super) fn run(self, index: &Indexed, parents: &[String]) -> Result<SnapshotFile, Error> {
        let paths: Vec<PathBuf> = self.folders.lock().iter().map(|(places, _)| places.path.clone()).collect();
        let files =
            self.folders.lock().iter().flat_map(|(_, it)| it).filter(|it| !it.entry.is_directory()).count();
        let reads_all = parents.is_empty() || self.round == Round::Settled;
        // rustic 0.13 inverts `ignore_inode`: it compares inodes only if this is set.
        let parents = ParentOptions::default().parents(parents).force(reads_all).ignore_inode(true);
        let file = index.archive(
            &BackupOptions::default().parent_opts(parents),
            &self,
            SnapshotFile::default(),
            &paths,
        )?;
        let has_all =
            file.summary.as_ref().is_some_and(|summary| summary.total_files_processed == files as u64);
        self.objects.status()?;
        if has_all || self.round == Round::Settled { Ok(file) } else { Err(Error::Incomplete) }
    }
}

impl ReadSource for Upload {
    type Open = Reader;
    type Iter = Box<dyn Iterator<Item = RusticResult<ReadSourceEntry<Reader>>> + Send>;

    fn size(&self) -> RusticResult<Option<u64>> {
        Ok(None)
    }

    fn entries(&self) -> Self::Iter {
        let (round, objects) = (self.round, self.objects.clone());
        let folders = std::mem::take(&mut *self.folders.lock()).into_iter().zip(1..);
        let entries = folders.flat_map(|((places, listing), number)| {
            listing.into_iter().map(move |it| (places.clone(), number, it))
        });
        let random = |limit| Id::random().as_u32() % limit;
        let unique_time = Timestamp::constant(random(1 << 24).into(), random(1_000_000_000) as i32);
        Box::new(entries.map_while(move |(places, number, listed)| {
            objects.status().ok()?;
            let path = places.path.join(as_path(&listed.entry.path));
            let mut node =
                node::from_entry(&path, &listed.entry).map_err(|error| objects.fail(error)).ok()?;
            // restic links files with equal devices and inodes, and the folders can be on different disks.
            node.meta.device_id = number;
            if round == Round::Final && listed.is_pending {
                node.meta.ctime = Some(unique_time);
            }
            let left = node.meta.size;
            let reader = Reader { places, listed, round, objects: objects.clone(), file: None, left };
            Some(Ok(ReadSourceEntry { path, node, open: Some(reader) }))
        }))
    }
}

/// The content of exactly the listed version of a file. The first read opens the file.
pub(super) struct Reader {
    places: Arc<Places>,
    listed: Listed,
    round: Round,
    objects: Arc<Objects>,
    file: Option<File>,
    left: u64,
}

impl Reader {
    /// Fills the buffer; `false` if the file no longer has the listed version.
    fn fill(&mut self, buffer: &mut [u8]) -> io::Result<bool> {
        let entry = &self.listed.entry;
        let is_staged = self.round == Round::Final && self.listed.is_pending;
        if self.file.is_none() {
            self.file = match is_staged {
                true => Some(File::open(self.places.staging.join(staging::name(entry)))?),
                false => self.places.original.file(&entry.path).map_err(io::Error::other)?,
            };
        }
        let Some(file) = &mut self.file else { return Ok(false) };
        let read = file.read_exact(buffer);
        if is_staged || version_of(file)? == entry.version { read.map(|()| true) } else { Ok(false) }
    }
}

impl Read for Reader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.left.min(buffer.len() as u64);
        if length == 0 {
            return Ok(0);
        }
        let reason = match self.fill(&mut buffer[..length as usize]) {
            Ok(true) => {
                self.left -= length;
                self.objects.progress.advance(length);
                return Ok(length as usize);
            }
            Ok(false) if self.round == Round::Settled => {
                return Err(io::Error::other("the file has changed"));
            }
            Ok(false) => "its previous backup was removed meanwhile; try again".to_owned(),
            Err(error) => one_line(&chain(&error)),
        };
        let path = self.places.path.join(as_path(&self.listed.entry.path));
        Err(io::Error::other(self.objects.fail(Error::Files(format!("cannot read {path:?}: {reason}")))))
    }
}
