//! Errors of the image store, each with a solution for the user. Loading has its own errors: `load::LoadError`.

use std::path::PathBuf;

use image_archive::IoError;
use image_name::{Digest, ReferenceError};

use crate::snapshot::SnapshotIdError;
use crate::unpack::UnpackError;
use crate::user::UserError;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(
        "the image store {} is in use by process {holder}; stop that one, or give this one another directory",
        root.display()
    )]
    Locked { root: PathBuf, holder: String },
    #[error(
        "the list of images {} is damaged; move the file away, start again and load the images again",
        path.display()
    )]
    DamagedIndex { path: PathBuf, source: Box<dyn std::error::Error + Send + Sync> },
    #[error("image {digest} is not in the store; load it again")]
    NoSuchImage { digest: Digest },
    #[error("image {image}: the stored {what} {digest} is damaged or missing; load the image again")]
    DamagedBlob { image: String, what: &'static str, digest: Digest },
    #[error("image {image}: the stored {what} {digest} cannot be understood; load the image again")]
    BadDocument { image: String, what: &'static str, digest: Digest, source: serde_json::Error },
    #[error("image {image}: cannot unpack layer {layer}")]
    Unpack { image: String, layer: Digest, source: UnpackError },
    #[error("image {image}: cannot fetch layer {layer}")]
    Fetch { image: String, layer: Digest, source: std::io::Error },
    #[error(
        "image {image} is built for amd64/v{required}, but the processor of this node only has amd64/v{supported}; build it for that level, or place the service on other nodes"
    )]
    Processor { image: String, required: u32, supported: u32 },
    #[error(
        "image {image} is for {platform}, but this node is {}; apply the manifest again",
        crate::host_platform()
    )]
    OtherPlatform { image: String, platform: image_name::Platform },
    #[error("snapshot {id:?} exists already; remove it before making a new one")]
    SnapshotExists { id: String },
    #[error(transparent)]
    SnapshotId(#[from] SnapshotIdError),
    #[error(transparent)]
    Reference(#[from] ReferenceError),
    #[error(transparent)]
    User(#[from] UserError),
    #[error(transparent)]
    Io(#[from] IoError),
}
