//! The source of the staging directory: chosen files, named by their inodes.
//!
//! Only the content is staged. So the copy needs no directories, and hard links and renames cost nothing.

use std::collections::BTreeMap;
use std::fs::File;

use rustix::process::{getegid, geteuid};
use volumes::{Attributes, Entry, Error, LocalVolume, Piece, Source, Time, Wanted, Writers};

pub(super) struct ByInode<'a> {
    original: &'a LocalVolume,
    entries: BTreeMap<Vec<u8>, &'a Entry>,
}

/// Returns the name of a file's copy.
pub(super) fn name(entry: &Entry) -> String {
    entry.version.inode.to_string()
}

impl<'a> ByInode<'a> {
    pub(super) fn new(
        original: &'a LocalVolume,
        root: &'a Entry,
        files: impl Iterator<Item = &'a Entry>,
    ) -> ByInode<'a> {
        let files = files.map(|entry| (name(entry).into(), entry));
        ByInode { original, entries: files.chain([(Vec::new(), root)]).collect() }
    }
}

impl Source for ByInode<'_> {
    fn list(
        &self,
        _: Writers,
        receive: &mut dyn FnMut(Vec<Entry>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let (uid, gid) = (geteuid().as_raw(), getegid().as_raw());
        let entries = self.entries.iter().map(|(name, &entry)| Entry {
            path: name.clone(),
            attributes: Attributes { mode: 0o700, uid, gid, mtime: Time::default(), xattrs: Vec::new() },
            links: 1,
            // The directory always counts as changed, so that the copies of deleted files are removed.
            is_settled: entry.is_settled && !entry.is_directory(),
            ..entry.clone()
        });
        receive(entries.collect())
    }

    fn read(
        &self,
        wanted: &[Wanted],
        receive: &mut dyn FnMut(Vec<Piece>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let original =
            |range: &Wanted| Wanted { path: self.entries[&range.path].path.clone(), ..range.clone() };
        self.original.read(&Vec::from_iter(wanted.iter().map(original)), receive)
    }

    fn file(&self, name: &[u8]) -> Result<Option<File>, Error> {
        self.original.file(&self.entries[name].path)
    }
}
