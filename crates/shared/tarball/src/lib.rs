//! A reader of tar streams: ustar, PAX and GNU, one member after the other, in bounded memory.
//!
//! The `tar` crate splits PAX records at newlines and so loses binary attribute values (`security.capability` holds
//! a 0x0a byte in every tenth file), reads long names of any length into memory, and does not know PAX sparse files.
//! This reader takes records by their stated length (POSIX pax, "Extended Header"), limits the headers of each
//! member, and gives sparse files as extents, so that holes stay holes.
//!
//! It reads only; what a member may do to a file system is decided by the crates `image` and `volumes`. Start at
//! [`Members::next_member`].
//!
//! [`unpack_entry`] is independent of the reader: both ends of `wharf cp` use it with the `tar` crate.

#![forbid(unsafe_code)]

mod header;
mod pax;
mod records;
mod sparse;
mod stream;
#[cfg(test)]
mod tests;
mod unpack;

use std::io::{self, Read};

use header::Header;
use records::Records;
use stream::Stream;

pub use unpack::unpack_entry;

/// The checks and limits for a kind of archive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rules {
    /// Images and their layers, which digests protect. They are read as by Go's reader, which other image tools use.
    Image,
    /// Backups of volumes, which replace data and have no digest. Signs of damage are errors: a missing end marker,
    /// data after it, blank or irregular numbers, and signed checksums. PAX sparse files must have version 1.0.
    Backup,
}

impl Rules {
    /// Returns the limit for the names, attributes and sparse maps of one member together.
    fn max_header_mib(self) -> u64 {
        match self {
            Rules::Image => 1,
            // Database files can have very many holes.
            Rules::Backup => 8,
        }
    }
}

/// A range of a file whose bytes are stored in the archive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Extent {
    pub offset: u64,
    pub length: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    File,
    Directory,
    Symlink,
    HardLink,
    CharDevice,
    BlockDevice,
    Fifo,
}

#[derive(Clone, Debug)]
pub struct Member {
    /// The position of the header in the stream, for errors.
    pub at: u64,
    /// The path as written in the archive; not validated.
    pub path: Vec<u8>,
    pub link: Vec<u8>,
    pub kind: Kind,
    /// The size of the written file, including holes; 0 for all other kinds.
    pub size: u64,
    /// The ranges of the file that are stored in the archive, ascending and without overlap.
    pub extents: Vec<Extent>,
    pub mode: u32,
    pub uid: u64,
    pub gid: u64,
    pub mtime_s: i64,
    pub mtime_ns: u32,
    /// The major and the minor number of a device, if the header has valid ones.
    pub device: Option<(u32, u32)>,
    /// Names and values, as written in the archive.
    pub xattrs: Vec<(Vec<u8>, Vec<u8>)>,
}

#[derive(Debug, thiserror::Error)]
pub enum TarError {
    #[error("the stream cannot be read or decompressed")]
    Read(#[source] io::Error),
    #[error("the stream ends in the middle of a member; it was cut off on the way")]
    Truncated,
    #[error("there is no tar header at byte {at}; this is not a tar stream, or it is damaged")]
    NotAHeader { at: u64 },
    #[error("the tar header at byte {at} has a bad {field}")]
    Malformed { at: u64, field: &'static str },
    #[error(
        "the tar header at byte {at} is larger than {limit_mib} MiB; valid archives have no such names or attributes"
    )]
    HeaderTooLarge { at: u64, limit_mib: u64 },
    #[error("the stream ends at byte {at}, but more data follows")]
    DataAfterEnd { at: u64 },
    #[error("the tar member at byte {at} has type {:?}, which has no meaning in an image", char::from(*.kind))]
    UnknownKind { at: u64, kind: u8 },
}

/// The members of a tar stream.
#[derive(Debug)]
pub struct Members<R> {
    stream: Stream<R>,
    rules: Rules,
}

/// The extension headers that were read before the member they describe.
#[derive(Default)]
struct Extensions {
    long_name: Option<Vec<u8>>,
    long_link: Option<Vec<u8>>,
    pax: Records,
    any: bool,
}

impl<R: Read> Members<R> {
    pub fn new(input: R, rules: Rules) -> Members<R> {
        Members { stream: Stream::new(input, rules), rules }
    }

    /// Returns the next member; `None` at the end. Unread data of the previous member is skipped.
    pub fn next_member(&mut self) -> Result<Option<Member>, TarError> {
        self.stream.end_member()?;
        let mut extensions = Extensions::default();
        loop {
            let at = self.stream.position();
            let Some(header) = self.stream.header()? else {
                // An extension without a member means that the archive was truncated.
                return if extensions.any { Err(TarError::Truncated) } else { Ok(None) };
            };
            let size = header.size().ok_or(TarError::Malformed { at, field: "size" })?;
            match header.kind() {
                b'L' => extensions.long_name = Some(until_nul(self.stream.extension(at, size)?)),
                b'K' => extensions.long_link = Some(until_nul(self.stream.extension(at, size)?)),
                b'x' => {
                    let bytes = self.stream.extension(at, size)?;
                    extensions.pax = Records::parse(&bytes, self.rules)
                        .ok_or(TarError::Malformed { at, field: "PAX record" })?;
                }
                // Defaults for all members, which are comments in practice (git archive). They are ignored, as in Go's
                // reader, which other image tools use: two tools must not interpret one layer differently.
                b'g' => drop(self.stream.extension(at, size)?),
                _ => return self.finish_member(at, &header, size, extensions).map(Some),
            }
            extensions.any |= header.kind() != b'g';
        }
    }

    /// Reads stored bytes of the current member; returns 0 at its end.
    pub fn read_stored(&mut self, buffer: &mut [u8]) -> Result<usize, TarError> {
        self.stream.read_stored(buffer)
    }

    /// Fills a buffer with stored bytes of the current member.
    pub fn fill(&mut self, buffer: &mut [u8]) -> Result<(), TarError> {
        self.stream.fill(buffer)
    }

    /// Reads to the end of the stream, past the end-of-archive marker, so that a hash covers all of it.
    pub fn drain(&mut self) -> Result<(), TarError> {
        self.stream.drain()
    }

    fn finish_member(
        &mut self,
        at: u64,
        header: &Header,
        size: u64,
        extensions: Extensions,
    ) -> Result<Member, TarError> {
        let Extensions { long_name, long_link, mut pax, any: _ } = extensions;
        let malformed = |field| TarError::Malformed { at, field };
        // The other names of a sparse file are placeholders, which may end in a slash.
        let sparse_name = pax.sparse.as_mut().and_then(|sparse| sparse.name.take());
        let path = sparse_name.or(pax.path.take()).or(long_name).unwrap_or_else(|| header.path());
        let link = pax.link.take().or(long_link).unwrap_or_else(|| header.link());
        let kind = match header.kind() {
            // Before ustar, a directory was a file whose name ends in a slash.
            0 if path.ends_with(b"/") => Kind::Directory,
            b'0' if path.ends_with(b"/") && self.rules == Rules::Backup => Kind::Directory,
            0 | b'0' | b'7' | b'S' => Kind::File,
            b'1' => Kind::HardLink,
            b'2' => Kind::Symlink,
            b'3' => Kind::CharDevice,
            b'4' => Kind::BlockDevice,
            b'5' => Kind::Directory,
            b'6' => Kind::Fifo,
            kind => return Err(TarError::UnknownKind { at, kind }),
        };
        // Only files have data. The size of any other member is ignored, as in Go's reader.
        let stored = if kind == Kind::File { pax.size.unwrap_or(size) } else { 0 };
        self.stream.begin_data(at, stored)?;
        let mut member = Member {
            at,
            path,
            link,
            kind,
            size: stored,
            extents: vec![Extent { offset: 0, length: stored }],
            mode: header.mode().ok_or(malformed("mode"))?,
            uid: pax.uid.or_else(|| header.uid()).ok_or(malformed("uid"))?,
            gid: pax.gid.or_else(|| header.gid()).ok_or(malformed("gid"))?,
            mtime_s: 0,
            mtime_ns: 0,
            device: header.device(),
            xattrs: std::mem::take(&mut pax.xattrs),
        };
        let mtime = pax.mtime.or_else(|| header.mtime().map(|s| (s, 0)));
        (member.mtime_s, member.mtime_ns) = mtime.ok_or(malformed("mtime"))?;
        if header.kind() == b'S' {
            member.size = header.real_size().ok_or(malformed("real size"))?;
            member.extents = sparse::read_gnu_map(&mut self.stream, at, header)?;
        } else if let Some(sparse) = pax.sparse {
            if self.rules == Rules::Backup && (sparse.version != [Some(1), Some(0)] || sparse.map.is_some()) {
                return Err(malformed("version of sparse files: use GNU tar's --sparse-version=1.0"));
            }
            member.size = sparse.real_size;
            member.extents = match sparse.map {
                Some(map) => map,
                None => sparse::read_pax_map(&mut self.stream, at)?,
            };
        }
        if !sparse::extents_fit(&member.extents, self.stream.stored_left(), member.size) {
            return Err(malformed("sparse map"));
        }
        Ok(member)
    }
}

/// Returns a name from an archive for messages, truncated if it is very long.
pub fn shown(name: &[u8]) -> String {
    const MAX_BYTES: usize = 255;
    match name.get(..MAX_BYTES) {
        Some(beginning) if name.len() > MAX_BYTES => format!("{}...", String::from_utf8_lossy(beginning)),
        _ => String::from_utf8_lossy(name).into_owned(),
    }
}

fn until_nul(mut bytes: Vec<u8>) -> Vec<u8> {
    bytes.truncate(bytes.iter().position(|byte| *byte == 0).unwrap_or(bytes.len()));
    bytes
}
