//! The test application as a Compose project, with a private store of images for the program that builds it.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use tempfile::TempDir;

use super::{Edition, images};
use crate::cluster::output_of;

/// The image from which the Dockerfile starts.
pub const BASE_IMAGE: &str = "localhost/packages:1";
/// The published port of nginx.
pub const PORT: u16 = 8080;

/// A copy of `tests/fixtures/applications` that a test may change.
#[derive(Debug)]
pub struct Project(TempDir);

impl Project {
    pub fn copy() -> Project {
        let project = Project(tempfile::Builder::new().prefix("wharf-shop-").tempdir().expect("a folder"));
        let original = concat!(env!("CARGO_MANIFEST_DIR"), "/fixtures/applications");
        succeed(Command::new("cp").arg("-r").arg(original).arg(project.folder()));
        images::archive(&project.images(), Edition::Small);
        project
    }

    /// Returns the folder of the Compose file.
    pub fn folder(&self) -> PathBuf {
        self.0.path().join("shop")
    }

    /// Returns the archive of the images that the project does not build.
    pub fn images(&self) -> PathBuf {
        self.0.path().join("images.tar")
    }

    /// Returns the archive with the files of [`BASE_IMAGE`].
    pub fn base_files(&self) -> PathBuf {
        images::packages(Edition::Small)
    }

    /// Makes Podman and Buildah use a store of their own, and Docker find no engine.
    pub fn isolate_builders<'a>(&self, command: &'a mut Command) -> &'a mut Command {
        let (root, settings) = (self.0.path().display(), self.0.path().join("storage.conf"));
        let text =
            format!("[storage]\ndriver = 'overlay'\ngraphroot = '{root}/store'\nrunroot = '{root}/run'\n");
        fs::write(&settings, text).expect("the settings of the store");
        command.env("CONTAINERS_STORAGE_CONF", settings).env("BUILDAH_ISOLATION", "chroot");
        command.env("DOCKER_HOST", format!("unix://{root}/no-engine.sock"))
    }

    /// Replaces a text in a file of the project.
    pub fn edit(&self, file: impl AsRef<Path>, from: &str, to: &str) {
        let path = self.folder().join(file);
        let text = fs::read_to_string(&path).expect("a file of the project");
        assert!(text.contains(from), "{} lacks {from:?}", path.display());
        fs::write(path, text.replace(from, to)).expect("the file can be written");
    }
}

/// Runs a command that must succeed, and returns its output followed by its messages.
#[track_caller]
pub fn succeed(command: &mut Command) -> String {
    let output = output_of(command);
    assert_eq!(output.code, 0, "{command:?}: {output:#?}");
    output.stdout + &output.stderr
}
