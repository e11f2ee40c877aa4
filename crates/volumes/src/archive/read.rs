//! Reads tar streams: ustar, PAX and GNU, one member after the other, in bounded memory.

use std::io::{self, BufReader, Read};
use std::ops::Range;

use tar::{EntryType, GnuExtSparseHeader, GnuSparseHeader, Header};

use super::pax::Records;
use super::write::padding;
use crate::entry::{Attributes, Device, Entry, Kind, Time, Version};

/// The largest extended header, or map of a sparse file. Valid ones are far smaller.
const MAX_HEADER_BYTES: u64 = 8 << 20;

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
    #[error("the tar member at byte {at} has an unknown type {:?}", char::from(*.kind))]
    UnknownKind { at: u64, kind: u8 },
    #[error("the link {path:?} leads to {target:?}, which is not before it in the archive")]
    MissingTarget { path: String, target: String },
}

/// A member of an archive. Its path is not checked.
#[derive(Debug)]
pub(super) struct Member {
    pub(super) entry: Entry,
    /// The path of an earlier member that this one is a hard link to.
    pub(super) original: Option<Vec<u8>>,
    /// The ranges of a file that are stored, ascending.
    pub(super) parts: Vec<Range<u64>>,
}

pub(super) struct Members<R> {
    input: R,
    at: u64,
    /// The rest of the current member, with its padding.
    left: u64,
}

/// Returns the decompressed content of a plain, gzip or zstd stream.
pub(super) fn decompress<'a>(mut input: impl Read + 'a) -> Result<Box<dyn Read + 'a>, ArchiveError> {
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

impl<R: Read> Members<R> {
    pub(super) fn new(input: R) -> Members<R> {
        Members { input, at: 0, left: 0 }
    }

    /// Returns the next member; `None` at the end. Unread data of the previous one is skipped.
    pub(super) fn next(&mut self) -> Result<Option<Member>, ArchiveError> {
        let (mut records, mut long_path, mut long_link) = (Records::default(), None, None);
        loop {
            self.skip()?;
            let at = self.at;
            let mut header = Header::new_old();
            match self.read(header.as_mut_bytes()) {
                Err(ArchiveError::Truncated) if at == 0 => return Err(ArchiveError::NotAHeader { at }),
                read => read?,
            }
            if header.as_bytes().iter().all(|byte| *byte == 0) {
                return self.check_end(at).map(|()| None);
            }
            let sum: u32 = header.as_bytes().iter().map(|byte| u32::from(*byte)).sum();
            let stored: u32 = header.as_old().cksum.iter().map(|byte| u32::from(*byte)).sum();
            if header.cksum().ok() != Some(sum - stored + 8 * u32::from(b' ')) {
                return Err(ArchiveError::NotAHeader { at });
            }
            let malformed = |field| ArchiveError::Malformed { at, field };
            let size = header.entry_size().map_err(|_| malformed("size"))?;
            match header.entry_type() {
                EntryType::XHeader => {
                    let bytes = self.extension(size, malformed("size"))?;
                    records = Records::parse(&bytes).ok_or(malformed("PAX record"))?;
                }
                // Defaults for all members, which are comments in practice (git archive).
                EntryType::XGlobalHeader => drop(self.extension(size, malformed("size"))?),
                EntryType::GNULongName => long_path = Some(self.extension(size, malformed("size"))?),
                EntryType::GNULongLink => long_link = Some(self.extension(size, malformed("size"))?),
                _ => {
                    let text = |long: Option<Vec<u8>>| long.map(|long| until_nul(&long).to_vec());
                    records.path = records.path.or(text(long_path));
                    records.link = records.link.or(text(long_link));
                    return self.member(at, &header, records, size).map(Some);
                }
            }
        }
    }

    /// Reads everything after the block of zeros at `at`, because compressed streams end with a checksum. Further data means
    /// that the block is a damaged header, or that several archives were joined.
    fn check_end(&mut self, at: u64) -> Result<(), ArchiveError> {
        match BufReader::new(&mut self.input).bytes().find(|byte| !matches!(byte, Ok(0))) {
            None => Ok(()),
            Some(Ok(_)) => Err(ArchiveError::DataAfterEnd { at }),
            Some(Err(error)) => Err(ArchiveError::Read(error)),
        }
    }

    /// Fills a buffer with the data of the current member.
    pub(super) fn read_data(&mut self, buffer: &mut [u8]) -> Result<(), ArchiveError> {
        self.left = self.left.checked_sub(buffer.len() as u64).ok_or(ArchiveError::Truncated)?;
        self.read(buffer)
    }

    fn member(
        &mut self,
        at: u64,
        header: &Header,
        records: Records,
        size: u64,
    ) -> Result<Member, ArchiveError> {
        let malformed = |field| ArchiveError::Malformed { at, field };
        let path = records.path.unwrap_or_else(|| header.path_bytes().into_owned());
        let link = records.link.or_else(|| header.link_name_bytes().map(|link| link.into_owned()));
        let link = link.unwrap_or_default();
        let kind = match header.entry_type() {
            // Before ustar, a directory was a file whose name ends in a slash.
            EntryType::Regular if path.ends_with(b"/") => Kind::Directory,
            EntryType::Regular | EntryType::Continuous | EntryType::GNUSparse | EntryType::Link => Kind::File,
            EntryType::Directory => Kind::Directory,
            EntryType::Symlink => Kind::Symlink { target: link.clone() },
            EntryType::Fifo => Kind::Fifo,
            EntryType::Char => Kind::CharDevice(device(header).ok_or(malformed("device"))?),
            EntryType::Block => Kind::BlockDevice(device(header).ok_or(malformed("device"))?),
            other => return Err(ArchiveError::UnknownKind { at, kind: other.as_byte() }),
        };
        // Only files have data. The size of any other member has no meaning.
        let has_data = kind == Kind::File && !header.entry_type().is_hard_link();
        let stored = if has_data { records.size.unwrap_or(size) } else { 0 };
        let mut real_size = records.real_size.unwrap_or(stored);
        self.left = stored.checked_next_multiple_of(512).ok_or(malformed("size"))?;
        let parts = match records.sparse {
            _ if header.entry_type().is_gnu_sparse() => {
                real_size = header.size().map_err(|_| malformed("size"))?;
                self.gnu_map(header).and_then(|map| map.ok_or(malformed("sparse map")))?
            }
            [Some(1), Some(0)] => self.pax_map(malformed("sparse map"))?,
            [None, None] if records.real_size.is_none() => std::iter::once(0..stored).collect(),
            _ => return Err(malformed("version of sparse files: use GNU tar's --sparse-version=1.0")),
        };
        let is_ascending = parts.windows(2).all(|pair| pair[0].end <= pair[1].start);
        if !is_ascending || parts.last().is_some_and(|part| part.end > real_size) {
            return Err(malformed("sparse map"));
        }
        let owner = |given: Option<u32>, field: io::Result<u64>| {
            given.or_else(|| field.ok()?.try_into().ok()).ok_or(malformed("owner"))
        };
        let seconds = || Some(Time { seconds: header.mtime().ok()?.try_into().ok()?, nanoseconds: 0 });
        let attributes = Attributes {
            mode: header.mode().map_err(|_| malformed("mode"))? & 0o7777,
            uid: owner(records.uid, header.uid())?,
            gid: owner(records.gid, header.gid())?,
            mtime: records.mtime.or_else(seconds).ok_or(malformed("mtime"))?,
            xattrs: records.xattrs,
        };
        let version = Version { inode: 0, size: real_size, ctime: Time::default() };
        let allocated_bytes = parts.iter().map(|part| part.end - part.start).sum();
        let entry = Entry { path, kind, attributes, links: 1, version, allocated_bytes, is_settled: false };
        Ok(Member { entry, original: header.entry_type().is_hard_link().then_some(link), parts })
    }

    /// Reads a map in GNU tar's old format: the beginning is in the header, the rest in blocks after it.
    fn gnu_map(&mut self, header: &Header) -> Result<Option<Vec<Range<u64>>>, ArchiveError> {
        let part = |sparse: &GnuSparseHeader| {
            let offset = sparse.offset().ok()?;
            Some(offset..offset.checked_add(sparse.length().ok()?)?)
        };
        let parts = |list: &[GnuSparseHeader]| -> Option<Vec<Range<u64>>> {
            list.iter().filter(|sparse| !sparse.is_empty()).map(part).collect()
        };
        let Some(header) = header.as_gnu() else { return Ok(None) };
        let mut found = parts(&header.sparse);
        let mut more = header.is_extended();
        while more {
            let mut block = GnuExtSparseHeader::new();
            self.read(block.as_mut_bytes())?;
            found = found.zip(parts(&block.sparse)).map(|(found, more)| [found, more].concat());
            more = block.is_extended() && found.is_some();
        }
        Ok(found)
    }

    /// Reads a map of PAX version 1.0: lines of text at the beginning of the data.
    fn pax_map(&mut self, malformed: ArchiveError) -> Result<Vec<Range<u64>>, ArchiveError> {
        let (mut text, mut lines, mut needed) = (Vec::new(), 0, None);
        while needed.is_none_or(|needed| lines < needed) {
            let mut block = [0; 512];
            self.read_data(&mut block)?;
            text.extend(block);
            lines += block.iter().filter(|byte| **byte == b'\n').count();
            let count = text.split(|byte| *byte == b'\n').next().and_then(::pax::number);
            needed = count.and_then(|count| usize::try_from(count).ok()?.checked_mul(2)?.checked_add(1));
            if needed.is_none() || text.len() as u64 > MAX_HEADER_BYTES {
                return Err(malformed);
            }
        }
        let lines = text.split(|byte| *byte == b'\n').take(needed.unwrap_or_default()).skip(1);
        let numbers: Option<Vec<u64>> = lines.map(::pax::number).collect();
        let part = |pair: &[u64]| Some(pair[0]..pair[0].checked_add(pair[1])?);
        numbers.and_then(|numbers| numbers.chunks_exact(2).map(part).collect()).ok_or(malformed)
    }

    fn extension(&mut self, size: u64, too_large: ArchiveError) -> Result<Vec<u8>, ArchiveError> {
        if size > MAX_HEADER_BYTES {
            return Err(too_large);
        }
        let mut bytes = vec![0; size as usize];
        self.read(&mut bytes)?;
        self.left = padding(size) as u64;
        Ok(bytes)
    }

    fn skip(&mut self) -> Result<(), ArchiveError> {
        let skipped = io::copy(&mut self.input.by_ref().take(self.left), &mut io::sink());
        if skipped.map_err(ArchiveError::Read)? < self.left {
            return Err(ArchiveError::Truncated);
        }
        self.at += self.left;
        self.left = 0;
        Ok(())
    }

    fn read(&mut self, buffer: &mut [u8]) -> Result<(), ArchiveError> {
        self.at += buffer.len() as u64;
        self.input.read_exact(buffer).map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof => ArchiveError::Truncated,
            _ => ArchiveError::Read(error),
        })
    }
}

fn device(header: &Header) -> Option<Device> {
    Some(Device { major: header.device_major().ok()??, minor: header.device_minor().ok()?? })
}

fn until_nul(bytes: &[u8]) -> &[u8] {
    bytes.split(|byte| *byte == 0).next().unwrap_or_default()
}
