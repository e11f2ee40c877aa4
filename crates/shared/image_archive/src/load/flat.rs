//! Reads the `dir:` format of skopeo, which `podman save --format docker-dir` also writes.
//!
//! `manifest.json` is the manifest or the multi-platform index itself, and every other file is named by its digest
//! alone. The image has no name.

use image_name::Digest;

use super::archive::ArchiveFiles;
use super::manifests::{Found, follow};
use super::names::{Entry, Names};
use super::{LoadError, Source, describe, parse_document};
use crate::blob::Staged;
use crate::document::Typed;
use crate::platforms::Platforms;

/// The files of such a directory, found by digest.
#[derive(Debug)]
pub(super) struct Flat<'a> {
    files: &'a mut ArchiveFiles,
    manifest: Staged,
}

impl<'a> Flat<'a> {
    /// Returns `None` if the files have another format. Only this one has a file `version` beside the manifest.
    pub(super) fn open(files: &'a mut ArchiveFiles) -> Result<Option<Flat<'a>>, LoadError> {
        if !files.has("version") {
            return Ok(None);
        }
        Ok(files.take("manifest.json")?.map(|manifest| Flat { files, manifest }))
    }

    pub(super) fn entries(&mut self, platforms: Platforms) -> Result<Vec<Entry<Found>>, LoadError> {
        let file = "manifest.json";
        let Typed { media_type } = parse_document(file, &self.manifest)?;
        let manifest = describe(&media_type, &self.manifest);
        let image = follow(self, file, &manifest, None, 0, platforms);
        Ok(vec![Entry { names: Names::default(), digest: manifest.digest.to_string(), image }])
    }
}

impl Source for Flat<'_> {
    fn take(&mut self, path: &str) -> Result<Option<Staged>, LoadError> {
        self.files.take(path)
    }

    fn blob_path(&self, digest: &Digest) -> String {
        // A manifest of a multi-platform index.
        let listed = format!("{}.manifest.json", digest.hex());
        match *digest == self.manifest.digest {
            true => "manifest.json".to_owned(),
            false if self.files.has(&listed) => listed,
            false => digest.hex().to_owned(),
        }
    }
}
