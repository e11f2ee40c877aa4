//! Backups of volumes as tar archives, which GNU tar reads and writes as well.
//!
//! Archives are in PAX format with numeric owners, and keep times with nanoseconds, extended attributes
//! (`SCHILY.xattr`), hard links and holes (GNU sparse format 1.0). With GNU tar, use
//! `--numeric-owner --xattrs --xattrs-include='*'` to keep all of them.
//!
//! The crate `tarball` reads archives. The crate `tar` only builds the headers that are written.

mod pax;
mod read;
mod restore;
mod write;

pub use read::ArchiveError;
pub use restore::restore_archive;
pub use write::{Compression, write_archive};
