//! Backups of volumes as tar archives, which GNU tar reads and writes as well.
//!
//! Archives are in PAX format with numeric owners, and keep times with nanoseconds, extended attributes
//! (`SCHILY.xattr`), hard links and holes (GNU sparse format 1.0). With GNU tar, use
//! `--numeric-owner --xattrs --xattrs-include='*'` to keep all of them.
//!
//! The crate `tarball` reads archives. The crate `tar` only builds the headers that are written.
//!
//! This crate needs no Linux, so that the command line can import a folder ([`write_folder`]). The crate `volumes`
//! backs up and restores the volumes of a node with it. Start at [`write()`].

#![forbid(unsafe_code)]

mod write;

pub mod blocks;
pub mod entry;
mod folder;
mod pax;
pub mod read;
#[cfg(target_os = "linux")]
pub mod xattrs;

pub use folder::write_folder;
pub use write::{Archive, Compression, Holes, WriteError, write};
