//! The Raft log and the snapshots on disk: files, syncs and recovery. `consensus::format` defines the file formats.
//! [`codec`] encodes the commands and the state in them.
//!
//! A write is acknowledged only after it is durable, and every acknowledged write is found again after a crash.
//!
//! | file | purpose |
//! |---|---|
//! | `lock` | held with flock(2) by the server that uses the directory |
//! | `creating` | exists only while a new log is created; such a log was never used |
//! | `<segment>.wal` | a segment of the log: a zero-filled file of fixed length, so that writes allocate nothing |
//! | `<index>.snapshot` | a snapshot of the applied state; only the newest counts |
//! | `*.tmp` | an unfinished file; the next start removes it |
//!
//! # Why not an existing store
//!
//! A Raft member must never lose an acknowledged write silently. Recovery therefore has to tell a torn tail, which it
//! may cut, from damage to acknowledged data, which it must refuse. Available stores do not make that distinction:
//!
//! - raft-engine 0.4 cuts the last file at the first broken batch, whether it was acknowledged or not
//!   (`RecoveryMode::TolerateTailCorruption`, the default). Its strict mode, `AbsoluteConsistency`, does not start
//!   after a torn write either.
//! - redb 4, by default, returns to the previous transaction if the checksums of the last one are wrong after a crash
//!   (`docs/design.md`, "1-phase + checksum durable commits"). Its copy-on-write B-tree also reached only 3,000 synced
//!   commits per second on a disk where this log reached 7,600 (`examples/log_bench.rs`).
//! - sled calls itself beta, and its README recommends SQLite where reliability comes first.
//!
//! # Cost of a commit
//!
//! One group costs **one pwrite(2) and one fdatasync(2)** of blocks that are already allocated and written, so the file
//! system has no metadata to journal. One fstat(2) (has the file been removed?) and, with encryption, one getrandom(2)
//! take less than a microsecond each.
//!
//! On a fast disk, the calling thread writes the group itself ([`LogWriter::append_inline`]), because a switch to
//! another thread and back would cost more than the write. On a slow disk, the log's own thread writes
//! ([`LogWriter::append`]), and everything that arrives during a sync forms the next group.
//!
//! A new segment costs: create, write zeros, fsync, rename, fsync of the directory, and a seal in the previous segment
//! (pwrite, fdatasync). Segments double from 256 KiB to 16 MiB, so that a small cluster writes little.
//!
//! # Failures
//!
//! - A crash at any point: the log opens with everything that was acknowledged. At most the last group is cut, and
//!   [`Report::torn`] reports it.
//! - A failed write or sync is [`LogError::Fatal`] and never retried: the kernel may have dropped the dirty pages, and
//!   the next sync would succeed without them. The process has to end. The next start writes the last group again,
//!   because the page cache may show data that the disk does not have.
//! - A full disk is noticed only when a file is created (a segment or a snapshot), before anything of the group is
//!   written. That is [`LogError::Full`]: the writer keeps the group, retries every second and acknowledges nothing
//!   meanwhile. The server stays up; it can serve reads and should refuse writes.
//! - Damage (see `consensus::format`) is [`OpenError::Corrupt`], and nothing on disk is changed.
//!
//! # Encryption
//!
//! With a [`LogEncryption`], every group and every snapshot is encrypted with the newest data key. A segment has one
//! key, so a new key begins a new segment, as does the first encrypted write to an unencrypted log. Older keys are
//! needed until a snapshot covers the data that they encrypt; [`Report::keys`] lists the keys still in use. Recovery
//! does not depend on encryption: the sector headers and checksums stay readable.
//!
//! Start reading at [`Log::append`], then `open.rs`.

mod append;
pub mod codec;
pub mod data_keys;
mod disk;
mod encryption;
mod error;
mod open;
mod snapshots;
mod writer;

#[cfg(test)]
mod tests;

pub use append::{Log, SegmentSizes};
pub use disk::{Disk, DiskFile, HostDisk};
pub use encryption::LogEncryption;
pub use error::{LogError, OpenError};
pub use open::{Opened, Report, is_encrypted, is_there};
pub use snapshots::{SavedSnapshot, SnapshotWriter};
pub use writer::{LogEvent, LogWriter};
