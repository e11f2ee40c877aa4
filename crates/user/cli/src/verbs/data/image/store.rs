//! The temporary folder with the parts of the images that a command pushes.

use std::{
    fs::{self, File, Permissions},
    io::Read,
    os::unix::fs::PermissionsExt as _,
    path::Path,
};

use image_archive::{
    Platforms,
    blob::{Blobs, Staging},
    load::{self, Image, LoadError, Loaded},
};
use model::Digest;
use tempfile::TempDir;

use crate::exit::{Failure, OrFail as _};

pub(super) const UNREADABLE: &str = "the temporary image store cannot be read";

/// Verified parts by digest. They are removed when this is dropped.
pub(super) struct Store {
    folder: TempDir,
    blobs: Blobs,
}

impl Store {
    pub fn create(prefix: &str) -> Result<Store, Failure> {
        // Images can contain secrets.
        let mut builder = tempfile::Builder::new();
        builder.prefix(prefix).permissions(Permissions::from_mode(0o700));
        // `/tmp` is often in memory. Source: systemd, "Using /tmp/ and /var/tmp/ Safely".
        let on_disk =
            std::env::var_os("TMPDIR").is_none().then(|| builder.tempdir_in("/var/tmp").ok()).flatten();
        let folder = on_disk.map_or_else(|| builder.tempdir(), Ok);
        let folder = folder.or_fail("cannot create a temporary folder")?;
        Ok(Store { blobs: Blobs { dir: folder.path().to_owned() }, folder })
    }

    /// Returns the folder, in which each part is named by the hex digits of its digest. Callers may create other files.
    pub fn path(&self) -> &Path {
        self.folder.path()
    }

    pub fn load_archive(&self, input: impl Read, name: Option<&str>) -> Result<Vec<Image>, LoadError> {
        self.load(|staging| load::read_archive(input, name, Platforms::Present, staging))
    }

    pub fn load_layout(&self, layout: &Path, name: Option<&str>) -> Result<Vec<Image>, LoadError> {
        self.load(|staging| load::read_layout(layout, name, Platforms::Present, staging))
    }

    fn load(
        &self,
        read: impl FnOnce(&mut Staging) -> Result<Loaded, LoadError>,
    ) -> Result<Vec<Image>, LoadError> {
        let mut staging = Staging::create(self.path().join("staging"), Staging::LIMIT_BYTES)?;
        let Loaded { images, candidates } = read(&mut staging)?;
        load::distinct_parts(&candidates).iter().try_for_each(|part| self.blobs.keep(part))?;
        Ok(images)
    }

    /// Adds one part. Several calls may run at a time.
    pub fn add(&self, part: impl Read) -> Option<()> {
        let own = tempfile::tempdir_in(self.path()).ok()?;
        let mut staging = Staging::create(own.path().join("staging"), Staging::LIMIT_BYTES).ok()?;
        self.blobs.keep(&staging.add(part).ok()?).ok()
    }

    pub fn open(&self, digest: &Digest) -> Result<File, Failure> {
        // Parts that the cluster had are not stored here.
        if !self.blobs.contains(digest) {
            let message = format!("the cluster has lost the part {digest} during the push");
            return Err(Failure::new(message).help("run the command again"));
        }
        self.blobs.open(digest).or_fail(UNREADABLE)
    }

    pub fn read(&self, digest: &Digest) -> Result<Vec<u8>, Failure> {
        fs::read(self.blobs.path(digest)).or_fail(UNREADABLE)
    }
}
