//! Copies an image into a folder and back. The folder has one file for each document and layer, named by its digest.

use std::{
    fs::{self, File},
    io::{self, Read},
    path::Path,
};

use image_archive::{
    Platforms,
    load::{LoadError, describe, oci},
};
use image_name::Digest;

use crate::{Keep, Origin, PullError, platforms::Stored, store::Store};

impl Store {
    /// Writes an image into an empty folder, for all its platforms if this store has them.
    pub fn export(&self, digest: &Digest, folder: &Path) -> io::Result<()> {
        let platforms = if self.has_all_platforms(digest) { Platforms::All } else { Platforms::Host };
        let mut stored = Stored(&self.inner.blobs);
        let root = stored.find(digest).map(|root| describe("", &root)).ok_or(LoadError::Empty);
        let chosen = root
            .and_then(|root| oci::follow_root(&mut stored, &root, platforms))
            .map_err(io::Error::other)?;
        for one in chosen {
            let documents = self
                .lists_of(&one.manifest.digest)
                .into_iter()
                .chain([one.manifest.digest, one.config.digest]);
            let documents = documents.filter(|part| self.inner.blobs.contains(part));
            for part in
                documents.chain(one.layers.into_iter().map(|layer| layer.digest)).chain([digest.clone()])
            {
                let (from, to) = (self.inner.blobs.path(&part), folder.join(part.hex()));
                if !to.exists() {
                    fs::hard_link(&from, &to).or_else(|_| fs::copy(&from, &to).map(drop))?;
                }
            }
        }
        Ok(())
    }

    /// Stores and verifies an image that [`Store::export`] has written.
    pub fn import_folder(&self, digest: &Digest, folder: &Path) -> Result<(), PullError> {
        let origin = Folder(folder);
        self.pull_all_platforms(digest, &origin).or_else(|_| self.pull(digest, &origin, Keep::All).map(drop))
    }
}

struct Folder<'a>(&'a Path);

impl Origin for Folder<'_> {
    fn manifest(&self, digest: &Digest) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        self.blob(digest, 0)?.take(8 << 20).read_to_end(&mut bytes).map(|_| bytes)
    }

    fn blob(&self, digest: &Digest, _: u64) -> io::Result<Box<dyn Read + '_>> {
        let path = self.0.join(digest.hex());
        match path.symlink_metadata()?.is_file() {
            true => Ok(Box::new(File::open(path)?)),
            false => Err(io::ErrorKind::InvalidData.into()),
        }
    }
}
