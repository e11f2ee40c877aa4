//! Holds images that were fetched in advance: they are kept for a day, although they have no name and no container uses
//! them.
//!
//! The file `<root>/pushed/held-<hex>` contains a line for each name by which the image was requested.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;

use image_archive::{At, IoError};
use image_name::Digest;

use crate::store::{Inner, Store};

impl Store {
    /// Keeps an image for a day. The image may arrive after this call.
    pub fn hold(&self, digest: &Digest, called: &str) -> Result<(), IoError> {
        let mut names = self.inner.held_names(digest);
        names.insert(called.to_owned());
        self.inner.write_names(digest, &names)
    }

    /// Returns the names by which an image is held.
    pub fn held_as(&self, digest: &Digest) -> BTreeSet<String> {
        let digests = std::iter::once(digest.clone()).chain(self.lists_of(digest));
        digests.flat_map(|digest| self.inner.held_names(&digest)).collect()
    }

    /// Reverts [`Store::hold`] for one name, or for all.
    pub fn release(&self, digest: &Digest, called: Option<&str>) -> Result<(), IoError> {
        let mut names = self.inner.held_names(digest);
        names.retain(|name| called.is_some_and(|called| called != name));
        if !names.is_empty() {
            return self.inner.write_names(digest, &names);
        }
        let path = self.inner.held_path(digest);
        durable_file::remove_if_there(&path).at("remove", &path)
    }
}

impl Inner {
    pub(crate) fn is_held(&self, digest: &Digest) -> bool {
        self.held_path(digest).exists()
    }

    fn held_path(&self, digest: &Digest) -> PathBuf {
        self.root.join("pushed").join(format!("held-{}", digest.hex()))
    }

    fn held_names(&self, digest: &Digest) -> BTreeSet<String> {
        fs::read_to_string(self.held_path(digest)).unwrap_or_default().lines().map(str::to_owned).collect()
    }

    fn write_names(&self, digest: &Digest, names: &BTreeSet<String>) -> Result<(), IoError> {
        let (path, lines) = (self.held_path(digest), names.iter().map(|name| format!("{name}\n")));
        fs::write(&path, lines.collect::<String>()).at("write", &path)
    }
}
