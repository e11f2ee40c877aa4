//! Remembers which version of each entry the earlier passes have copied to the target.

use std::collections::HashMap;

use volume_archive::entry::{Entry, Version};

/// The beginning of a path's hash. Paths themselves would need several times the memory.
type Key = [u8; 16];

#[derive(Debug, Default)]
pub(super) struct Known {
    entries: HashMap<Key, Copied>,
    pass: u64,
}

#[derive(Debug)]
struct Copied {
    /// The last pass that listed this path.
    pass: u64,
    is_directory: bool,
    /// The version that was copied completely, if it was settled.
    version: Option<Version>,
}

impl Known {
    /// Starts a pass with the listing of the source. Returns for each entry whether it has to be copied.
    pub(super) fn compare(&mut self, listing: &[Entry]) -> Vec<bool> {
        self.pass += 1;
        let pass = self.pass;
        let mut changed = Vec::with_capacity(listing.len());
        for entry in listing {
            let new = || Copied { pass, is_directory: false, version: None };
            let copied = self.entries.entry(key(&entry.path)).or_insert_with(new);
            let is_changed = copied.version != Some(entry.version);
            if is_changed {
                // The copied version is forgotten now, because an interrupted pass leaves a mixture of two versions.
                copied.version = None;
            }
            copied.pass = pass;
            copied.is_directory = entry.is_directory();
            changed.push(is_changed);
        }
        self.entries.retain(|_, copied| copied.pass == pass);
        changed
    }

    /// Whether the source has this path, as a directory or as something else.
    pub(super) fn is_listed(&self, path: &[u8], is_directory: bool) -> bool {
        self.entries.get(&key(path)).is_some_and(|copied| copied.is_directory == is_directory)
    }

    /// Records that the target has the listed version of an entry.
    pub(super) fn finish(&mut self, entry: &Entry) {
        if let Some(copied) = self.entries.get_mut(&key(&entry.path)) {
            copied.version = entry.is_settled.then_some(entry.version);
        }
    }
}

fn key(path: &[u8]) -> Key {
    let mut key = Key::default();
    key.copy_from_slice(&blake3::hash(path).as_bytes()[..16]);
    key
}
