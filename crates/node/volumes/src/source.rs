//! The two operations by which a volume is copied: list all entries, and read the blocks that differ.
//!
//! [`crate::LocalVolume`] implements them for a local directory. For another node, the caller implements them with two
//! requests that are answered by streams, and serves them there from a [`crate::LocalVolume`]. Each message is below 2
//! MiB.

use std::fs::File;

use volume_archive::blocks::BlockHash;
use volume_archive::entry::{Entry, Version};

use crate::error::Error;

/// Whether programs may write to the source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Writers {
    Running,
    /// The service has stopped: this is the final pass.
    Stopped,
}

/// A range of a file for which the target requests the blocks that differ.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wanted {
    pub path: Vec<u8>,
    /// The version that was listed.
    pub version: Version,
    /// A multiple of [`crate::BLOCK_BYTES`].
    pub offset: u64,
    pub length: u64,
    /// The hashes of the target's blocks from `offset`. The target has a hole after the last one.
    pub hashes: Vec<BlockHash>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Content {
    Data(Vec<u8>),
    /// This many bytes are a hole in the source, and not in the target.
    Hole(u64),
    /// The file no longer has the version that was listed. Some of its blocks may be missing, or newer.
    Changed,
}

/// A part of the answer for one range.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Piece {
    /// The index in the request.
    pub wanted: u32,
    /// The position in the file.
    pub offset: u64,
    pub content: Content,
}

/// A volume that can be copied. Several threads use it at the same time.
pub trait Source: Sync {
    /// Passes all entries to `receive` in batches: the directory itself first, and every directory before its content.
    /// An error of `receive` ends the listing and is returned.
    ///
    /// An incomplete listing must be an error, because the target removes everything that is not listed.
    fn list(
        &self,
        writers: Writers,
        receive: &mut dyn FnMut(Vec<Entry>) -> Result<(), Error>,
    ) -> Result<(), Error>;

    /// Passes the blocks that differ to `receive`, preferably in the order of `wanted`. A request has at most 256
    /// ranges and 512 blocks.
    fn read(
        &self,
        wanted: &[Wanted],
        receive: &mut dyn FnMut(Vec<Piece>) -> Result<(), Error>,
    ) -> Result<(), Error>;

    /// Opens a regular file for reading; `None` if there is none at this path, or if the source is not on this host.
    fn file(&self, _path: &[u8]) -> Result<Option<File>, Error> {
        Ok(None)
    }
}

/// A step of a pass that [`Watched`] announces.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Activity {
    /// A request to the source is about to start, or its last answer contained no data.
    Comparing,
    /// The source has sent content, which the target writes next.
    Writing,
}

/// A source that calls a function before each step of a pass. An error of the function ends the pass.
pub struct Watched<'a> {
    pub source: &'a dyn Source,
    pub watch: &'a (dyn Fn(Activity) -> Result<(), Error> + Sync),
}

impl std::fmt::Debug for Watched<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Watched").finish_non_exhaustive()
    }
}

impl Source for Watched<'_> {
    fn list(
        &self,
        writers: Writers,
        receive: &mut dyn FnMut(Vec<Entry>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        (self.watch)(Activity::Comparing)?;
        self.source
            .list(writers, &mut |entries| (self.watch)(Activity::Comparing).and_then(|()| receive(entries)))
    }

    fn read(
        &self,
        wanted: &[Wanted],
        receive: &mut dyn FnMut(Vec<Piece>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        (self.watch)(Activity::Comparing)?;
        self.source.read(wanted, &mut |pieces| {
            (self.watch)(if pieces.is_empty() { Activity::Comparing } else { Activity::Writing })?;
            receive(pieces)
        })
    }

    fn file(&self, path: &[u8]) -> Result<Option<File>, Error> {
        (self.watch)(Activity::Comparing)?;
        self.source.file(path)
    }
}
