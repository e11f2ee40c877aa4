//! Decompresses an archive, and converts its members to the entries of a volume.

use std::io::{self, BufReader, Read};
use std::ops::Range;

use tarball::TarError;

use super::pax;
use crate::entry::{Attributes, Device, Entry, Kind, Time, Version, Xattr};

#[derive(Debug, thiserror::Error)]
pub enum ArchiveError {
    #[error("the archive cannot be read or decompressed")]
    Read(#[source] io::Error),
    #[error("the archive ends too early; it was cut off on the way")]
    Truncated,
    #[error("the archive is empty; check how it was made, because it would replace all data")]
    Empty,
    #[error("this is {what}; volumes are restored from tar archives, plain or compressed with gzip or zstd")]
    OtherFormat { what: &'static str },
    #[error("there is no tar header at byte {at}; this is not a tar archive, or it is damaged")]
    NotAHeader { at: u64 },
    #[error(
        "the archive ends at byte {at}, but more data follows; it is damaged, or several archives were joined"
    )]
    DataAfterEnd { at: u64 },
    #[error("the tar header at byte {at} has a bad {field}")]
    Malformed { at: u64, field: &'static str },
    #[error("the names, attributes and holes of the tar member at byte {at} take more than {limit_mib} MiB")]
    HeaderTooLarge { at: u64, limit_mib: u64 },
    #[error("the tar member at byte {at} has an unknown type {:?}", char::from(*.kind))]
    UnknownKind { at: u64, kind: u8 },
    #[error("the link {path:?} leads to {target:?}, which is not before it in the archive")]
    MissingTarget { path: String, target: String },
}

impl From<TarError> for ArchiveError {
    fn from(error: TarError) -> ArchiveError {
        match error {
            TarError::Read(source) => ArchiveError::Read(source),
            TarError::Truncated => ArchiveError::Truncated,
            TarError::NotAHeader { at } => ArchiveError::NotAHeader { at },
            TarError::DataAfterEnd { at } => ArchiveError::DataAfterEnd { at },
            TarError::Malformed { at, field } => ArchiveError::Malformed { at, field },
            TarError::HeaderTooLarge { at, limit_mib } => ArchiveError::HeaderTooLarge { at, limit_mib },
            TarError::UnknownKind { at, kind } => ArchiveError::UnknownKind { at, kind },
        }
    }
}

/// A member of an archive. Its path is not checked.
#[derive(Debug)]
pub struct Member {
    pub entry: Entry,
    /// The path of an earlier member that this one is a hard link to.
    pub original: Option<Vec<u8>>,
    /// The ranges of a file that are stored, ascending.
    pub parts: Vec<Range<u64>>,
}

/// Returns the decompressed content of a plain, gzip or zstd stream.
pub fn decompress<'a>(mut input: impl Read + 'a) -> Result<Box<dyn Read + 'a>, ArchiveError> {
    let mut start = Vec::new();
    input.by_ref().take(4).read_to_end(&mut start).map_err(ArchiveError::Read)?;
    let others: [(&[u8], &str); 4] = [
        (b"", "an empty file"),
        (b"\xfd7zX", "an xz file"),
        (b"BZh", "a bzip2 file"),
        (b"PK\x03\x04", "a zip file"),
    ];
    let is_other = |(magic, _): &&(&[u8], &str)| match magic.is_empty() {
        true => start.is_empty(),
        false => start.starts_with(magic),
    };
    if let Some((_, what)) = others.iter().find(is_other) {
        return Err(ArchiveError::OtherFormat { what });
    }
    let is_gzip = start.starts_with(&[0x1f, 0x8b]);
    let is_zstd = start.starts_with(&[0x28, 0xb5, 0x2f, 0xfd]);
    let input = BufReader::with_capacity(128 << 10, io::Cursor::new(start).chain(input));
    Ok(match (is_gzip, is_zstd) {
        (true, _) => Box::new(BufReader::new(flate2::bufread::MultiGzDecoder::new(input))),
        (_, true) => {
            let decoder = zstd::Decoder::with_buffer(input).map_err(ArchiveError::Read)?;
            Box::new(BufReader::new(decoder))
        }
        _ => Box::new(input),
    })
}

/// Returns the next member; `None` at the end. Unread data of the previous one is skipped.
pub fn next_member(members: &mut tarball::Members<impl Read>) -> Result<Option<Member>, ArchiveError> {
    let Some(member) = members.next_member()? else { return Ok(None) };
    let malformed = |field| ArchiveError::Malformed { at: member.at, field };
    let device = member.device.map(|(major, minor)| Device { major, minor }).ok_or(malformed("device"));
    let (kind, original) = match member.kind {
        tarball::Kind::File => (Kind::File, None),
        tarball::Kind::HardLink => (Kind::File, Some(member.link)),
        tarball::Kind::Directory => (Kind::Directory, None),
        tarball::Kind::Symlink => (Kind::Symlink { target: member.link }, None),
        tarball::Kind::Fifo => (Kind::Fifo, None),
        tarball::Kind::CharDevice => (Kind::CharDevice(device?), None),
        tarball::Kind::BlockDevice => (Kind::BlockDevice(device?), None),
    };
    let owner = |id| u32::try_from(id).map_err(|_| malformed("owner"));
    let xattr = |(name, value): (Vec<u8>, _)| Xattr { name: pax::decode_xattr_name(&name), value };
    let attributes = Attributes {
        mode: member.mode,
        uid: owner(member.uid)?,
        gid: owner(member.gid)?,
        mtime: Time { seconds: member.mtime_s, nanoseconds: member.mtime_ns },
        xattrs: member.xattrs.into_iter().map(xattr).collect(),
    };
    let version = Version { inode: 0, size: member.size, ctime: Time::default() };
    let allocated_bytes = member.extents.iter().map(|extent| extent.length).sum();
    let parts = member.extents.iter().map(|extent| extent.offset..extent.offset + extent.length).collect();
    let entry =
        Entry { path: member.path, kind, attributes, links: 1, version, allocated_bytes, is_settled: false };
    Ok(Some(Member { entry, original, parts }))
}
