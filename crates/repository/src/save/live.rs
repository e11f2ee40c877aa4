//! A folder that is being saved: its last listing, and which of its files the repository already has.

use std::collections::HashSet;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use rustic_core::{Id, TreeId};
use volumes::{Copying, Entry, Kind, LocalVolume, Source, Version, Watched, Writers};

use super::Folder;
use super::staging::ByInode;
use crate::error::Error;
use crate::index::Indexed;
use crate::objects::hash;
use crate::progress::Progress;
use crate::{node, snapshot};

/// Staging this much takes less time than avoiding it.
const CHEAP_BYTES: u64 = 64 << 20;
/// The cost of staging a file, beside that of its content.
const FILE_COST_BYTES: u64 = 32 << 10;

/// The places of a folder.
pub(super) struct Places {
    pub(super) path: PathBuf,
    pub(super) original: LocalVolume,
    pub(super) staging: PathBuf,
}

pub(super) struct Live {
    pub(super) places: Arc<Places>,
    /// The fingerprints of the files that the parents have.
    pub(super) stored: HashSet<Id>,
    pub(super) listing: Vec<Listed>,
    copying: Copying,
    progress: Arc<Progress>,
}

pub(super) struct Listed {
    pub(super) entry: Entry,
    /// Whether it is a file with content that no parent has.
    pub(super) is_pending: bool,
}

impl Live {
    pub(super) fn open(folder: &Folder, progress: Arc<Progress>) -> Result<Live, Error> {
        let Folder { path, directory, staging, record } = folder.clone();
        let copying = Copying::temporary_in(&staging)?;
        let places = Arc::new(Places {
            path: path.into(),
            original: LocalVolume::open(&directory)?.with_record(record),
            staging,
        });
        Ok(Live { places, stored: HashSet::new(), listing: Vec::new(), copying, progress })
    }

    /// Returns the fingerprints of this folder's files in a snapshot, except for those that lack data.
    pub(super) fn files_in(&self, index: &Indexed, root: TreeId) -> Result<Vec<Id>, Error> {
        let mut files = Vec::new();
        let Some(top) = snapshot::find(index, root, &self.places.path)? else { return Ok(files) };
        snapshot::walk(index, PathBuf::new(), &top, |path, node| {
            if node.is_file() && node.content.iter().flatten().all(|id| index.get_index_entry(id).is_ok()) {
                files.push(fingerprint(path.as_os_str().as_bytes(), node::version(node)));
            }
            Ok(())
        })?;
        Ok(files)
    }

    pub(super) fn list(&mut self, writers: Writers) -> Result<(), Error> {
        self.listing.clear();
        Ok(self.places.original.list(writers, &mut |entries| {
            for entry in entries {
                let has_content = entry.kind == Kind::File && entry.version.size > 0;
                let is_pending =
                    has_content && !self.stored.contains(&fingerprint(&entry.path, entry.version));
                self.listing.push(Listed { entry, is_pending });
            }
            self.progress.report();
            Ok(())
        })?)
    }

    pub(super) fn pending(&self) -> impl Iterator<Item = &Entry> {
        pending(&self.listing)
    }

    /// Whether staging the settled, or the unsettled, pending files would take much time or space.
    pub(super) fn has_much(&self, is_settled: bool) -> bool {
        let free_bytes =
            rustix::fs::statvfs(&self.places.staging).map_or(0, |disk| disk.f_bavail * disk.f_frsize);
        let files = self.pending().filter(|entry| entry.is_settled == is_settled);
        files.map(|entry| entry.allocated_bytes + FILE_COST_BYTES).sum::<u64>()
            > CHEAP_BYTES.min(free_bytes / 8)
    }

    /// Brings the pending files of the last listing to the staging directory, and returns the duration.
    pub(super) fn stage(&mut self, writers: Writers) -> Result<Duration, Error> {
        let source = ByInode::new(&self.places.original, &self.listing[0].entry, pending(&self.listing));
        let watch = |_| {
            self.progress.report();
            Ok(())
        };
        match self.copying.pass(&Watched { source: &source, watch: &watch }, writers) {
            Err(volumes::Error::NoSpace(shortage)) => Err(Error::NoRoom(shortage.to_string())),
            Err(error) if error.is_out_of_space() => Err(Error::NoRoom("no space left".into())),
            Err(volumes::Error::StillChanging { .. }) => Err(Error::Freeze(format!(
                "files of {:?} changed; stop other programs that write there",
                self.places.path
            ))),
            result => Ok(result?.duration),
        }
    }
}

fn pending(listing: &[Listed]) -> impl Iterator<Item = &Entry> {
    listing.iter().filter(|listed| listed.is_pending).map(|listed| &listed.entry)
}

fn fingerprint(path: &[u8], Version { inode, size, ctime }: Version) -> Id {
    let numbers = [inode, size, ctime.seconds as u64, ctime.nanoseconds.into()].map(u64::to_le_bytes);
    hash(&[numbers.as_flattened(), path].concat())
}
