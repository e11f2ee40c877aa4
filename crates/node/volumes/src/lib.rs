//! The directories of a node's volumes, and copies of them on other nodes.
//!
//! This crate knows directories and Linux, and nothing of clusters, services or the network. All functions block; async
//! callers use a blocking thread.
//!
//! Moves and backups read a volume in passes while its service runs, and finish while it is stopped or frozen: see
//! [`capture()`]. The header of `copying` explains why no change is missed.
//!
//! Containers control the content of a volume, and may change it at any time. So all paths below a volume go through
//! `tree`, and nothing outside of a volume is read or written.
//!
//! Start at [`VolumeStore`]. For copies, start at [`Source`], which defines the messages between two nodes, then read
//! `copying`.

#![forbid(unsafe_code)]

mod store;

mod folder_copy;

mod capture;
mod copying;
mod databases;
mod local;
mod source;

mod archive;

mod attributes;
mod checks;
mod error;
mod ownership;
mod space;
mod target;
mod tree;

pub use archive::{restore_archive, write_archive, write_archive_if_quiet};
pub use capture::{Destination, MAX_FREEZE, Passes, capture};
pub use copying::{Copying, PassReport, Progress, THREADS, in_parallel};
pub use databases::{Comparison, DatabaseWatch, Databases};
pub use error::Error;
pub use folder_copy::{FolderCopy, has_content, mount_point_of};
pub use local::{LocalVolume, SETTLING_TIME};
pub use ownership::Ownership;
pub use source::{Activity, Content, Piece, Source, Wanted, Watched, Writers};
pub use space::{Shortage, Space};
pub use store::{
    Checkout, Claim, CopyName, CopyStage, Limit, Listed, Offer, Owner, ProjectFiles, Skipped, Temporary,
    VolumeStore,
};
pub use tree::version_of;
pub use volume_archive::Compression;
pub use volume_archive::blocks::{BLOCK_BYTES, BlockHash, read_block};
pub use volume_archive::entry::{Attributes, Device, Entry, Kind, Time, Version, Xattr};
