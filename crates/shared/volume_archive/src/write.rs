//! Writes the content of a directory as a tar stream.

use std::collections::HashMap;
use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::ops::Range;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use tar::{EntryType, Header};

use super::pax;
use crate::blocks::{self, BUFFER_BYTES};
use crate::entry::{Entry, Kind, Version};

/// The limit of data ranges in a sparse file. A file with more is stored densely, so that no sparse map gets large.
const MAX_PARTS: usize = 100_000;
/// The largest owner and size that an octal field can hold. POSIX requires a PAX record for larger values.
const MAX_OWNER: u32 = 0o7_777_777;
const MAX_SIZE: u64 = 0o77_777_777_777;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Compression {
    None,
    Zstd,
}

/// The way in which an archive stores the holes of files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Holes {
    Kept,
    AsZeros,
}

#[derive(Debug, thiserror::Error)]
pub enum WriteError {
    #[error("cannot {doing} {}", path.display())]
    Io { doing: &'static str, path: PathBuf, source: io::Error },
    /// The archive stays valid, but lacks this file or has a mixture of its versions.
    #[error("{} changed during the copy", path.display())]
    Changed { path: PathBuf },
}

/// Returns a function that adds the operation and the path to a failed system call.
pub(crate) fn failed<E: Into<io::Error>>(doing: &'static str, path: &Path) -> impl Fn(E) -> WriteError {
    move |error| WriteError::Io { doing, path: path.to_owned(), source: error.into() }
}

/// Writes an archive of the entries that `fill` adds. `root` is the path of their directory, for messages.
pub fn write<E: From<WriteError>>(
    root: &Path,
    holes: Holes,
    compression: Compression,
    output: impl Write,
    fill: impl FnOnce(&mut Archive<'_>) -> Result<(), E>,
) -> Result<(), E> {
    let write_tar = |output: &mut dyn Write| {
        let mut archive = Archive { root, holes, output, linked: HashMap::new() };
        fill(&mut archive)?;
        // Two empty blocks mark the end.
        archive.put(&[0; 1024]).map_err(E::from)
    };
    let unwritten = failed("write the archive of", root);
    let mut output = BufWriter::with_capacity(BUFFER_BYTES, output);
    match compression {
        Compression::None => write_tar(&mut output)?,
        Compression::Zstd => {
            let mut encoder =
                zstd::Encoder::new(&mut output, zstd::DEFAULT_COMPRESSION_LEVEL).map_err(&unwritten)?;
            // The checksums of tar cover only its headers.
            encoder.include_checksum(true).map_err(&unwritten)?;
            write_tar(&mut encoder)?;
            encoder.finish().map_err(&unwritten)?;
        }
    }
    Ok(output.flush().map_err(unwritten)?)
}

/// An archive that is being written.
#[expect(missing_debug_implementations, reason = "the output has none")]
pub struct Archive<'a> {
    root: &'a Path,
    holes: Holes,
    output: &'a mut dyn Write,
    /// The first path of each file that has several hard links.
    linked: HashMap<u64, Vec<u8>>,
}

impl Archive<'_> {
    /// Adds an entry after its directory. `file` is the content of a regular file, or `None` if that has vanished.
    pub fn add(&mut self, entry: &Entry, file: Option<File>) -> Result<(), WriteError> {
        if let Some(first) = self.linked.get(&entry.version.inode).filter(|_| entry.links > 1) {
            let first = first.clone();
            return self.header(entry, EntryType::Link, &first, Vec::new(), 0);
        }
        if entry.links > 1 && !matches!(entry.kind, Kind::File | Kind::Directory) {
            self.linked.insert(entry.version.inode, entry.path.clone());
        }
        match &entry.kind {
            Kind::File => self.file(entry, file),
            Kind::Directory => self.header(entry, EntryType::Directory, b"", Vec::new(), 0),
            Kind::Symlink { target } => self.header(entry, EntryType::Symlink, target, Vec::new(), 0),
            Kind::Fifo => self.header(entry, EntryType::Fifo, b"", Vec::new(), 0),
            Kind::CharDevice(_) => self.header(entry, EntryType::Char, b"", Vec::new(), 0),
            Kind::BlockDevice(_) => self.header(entry, EntryType::Block, b"", Vec::new(), 0),
        }
    }

    fn shown(&self, entry: &Entry) -> PathBuf {
        self.root.join(OsStr::from_bytes(&entry.path))
    }

    fn file(&mut self, entry: &Entry, file: Option<File>) -> Result<(), WriteError> {
        let shown = self.shown(entry);
        let changed = || Err(WriteError::Changed { path: shown.clone() });
        let Some(file) = file else { return changed() };
        if entry.links > 1 {
            self.linked.insert(entry.version.inode, entry.path.clone());
        }
        let size = entry.version.size;
        let mut parts = blocks::data_ranges(&file, 0..size).map_err(failed("find the holes of", &shown))?;
        let stored: u64 = parts.iter().map(|part| part.end - part.start).sum();
        if stored == size || self.holes == Holes::AsZeros || parts.len() > MAX_PARTS {
            self.header(entry, EntryType::Regular, b"", Vec::new(), size)?;
            parts = std::iter::once(0..size).collect();
            self.data(&file, entry, &parts)?;
            self.pad(size)?;
        } else {
            // The last part sets the size of a file that ends in a hole.
            if parts.last().is_none_or(|part| part.end < size) {
                parts.push(size..size);
            }
            let map = sparse_map(&parts);
            let mut records = Vec::new();
            pax::add(&mut records, b"GNU.sparse.major", b"1");
            pax::add(&mut records, b"GNU.sparse.minor", b"0");
            pax::add(&mut records, b"GNU.sparse.name", &entry.path);
            pax::add(&mut records, b"GNU.sparse.realsize", size.to_string().as_bytes());
            self.header(entry, EntryType::Regular, b"", records, map.len() as u64 + stored)?;
            self.put(&map)?;
            self.data(&file, entry, &parts)?;
            self.pad(stored)?;
        }
        let now = rustix::fs::fstat(&file).map_err(failed("look at", &shown))?;
        if Version::of(&now) == entry.version { Ok(()) } else { changed() }
    }

    /// Writes parts of a file. If it became shorter, the rest is zeros, because the size is already written.
    fn data(&mut self, file: &File, entry: &Entry, parts: &[Range<u64>]) -> Result<(), WriteError> {
        let mut buffer = blocks::buffer(&(0..entry.version.size));
        for block in parts.iter().cloned().flat_map(blocks::blocks) {
            let buffer = &mut buffer[..(block.end - block.start) as usize];
            let read = blocks::read_block(file, buffer, block.start);
            read.map_err(failed("read", &self.shown(entry)))?;
            self.put(buffer)?;
        }
        Ok(())
    }

    /// Writes the header of an entry, after an extended header with everything that does not fit into it.
    fn header(
        &mut self,
        entry: &Entry,
        kind: EntryType,
        link: &[u8],
        mut records: Vec<u8>,
        stored: u64,
    ) -> Result<(), WriteError> {
        let attributes = &entry.attributes;
        let mut path = if entry.path.is_empty() { b".".to_vec() } else { entry.path.clone() };
        if kind == EntryType::Directory {
            path.push(b'/');
        }
        let mut header = Header::new_ustar();
        if !set_text(&mut header.as_old_mut().name, &path) && records.is_empty() {
            pax::add(&mut records, b"path", &path);
        }
        if !set_text(&mut header.as_old_mut().linkname, link) {
            pax::add(&mut records, b"linkpath", link);
        }
        for (key, owner) in [(&b"uid"[..], attributes.uid), (b"gid", attributes.gid)] {
            if owner > MAX_OWNER {
                pax::add(&mut records, key, owner.to_string().as_bytes());
            }
        }
        if stored > MAX_SIZE {
            pax::add(&mut records, b"size", stored.to_string().as_bytes());
        }
        pax::add(&mut records, b"mtime", pax::time(attributes.mtime).as_bytes());
        attributes.xattrs.iter().for_each(|xattr| pax::add_xattr(&mut records, xattr));

        let mut extended = Header::new_ustar();
        set_text(&mut extended.as_old_mut().name, b"PaxHeaders/entry");
        extended.set_entry_type(EntryType::XHeader);
        extended.set_mode(0o644);
        extended.set_size(records.len() as u64);
        extended.set_cksum();
        self.put(extended.as_bytes())?;
        self.put(&records)?;
        self.pad(records.len() as u64)?;

        header.set_entry_type(kind);
        header.set_mode(attributes.mode);
        header.set_uid(attributes.uid.min(MAX_OWNER).into());
        header.set_gid(attributes.gid.min(MAX_OWNER).into());
        header.set_size(stored);
        header.set_mtime(attributes.mtime.seconds.max(0) as u64);
        if let (Kind::CharDevice(device) | Kind::BlockDevice(device), Some(fields)) =
            (&entry.kind, header.as_ustar_mut())
        {
            fields.set_device_major(device.major);
            fields.set_device_minor(device.minor);
        }
        header.set_cksum();
        self.put(header.as_bytes())
    }

    fn put(&mut self, bytes: &[u8]) -> Result<(), WriteError> {
        self.output.write_all(bytes).map_err(failed("write the archive of", self.root))
    }

    /// Fills the last block of data.
    fn pad(&mut self, length: u64) -> Result<(), WriteError> {
        self.put(&[0; 512][..padding(length)])
    }
}

/// Returns the number of padding bytes that fill the last block of data of this length.
fn padding(length: u64) -> usize {
    (length.next_multiple_of(512) - length) as usize
}

/// Copies a text into a field of a header; `false` if it was cut off.
fn set_text(field: &mut [u8], text: &[u8]) -> bool {
    let length = text.len().min(field.len());
    field[..length].copy_from_slice(&text[..length]);
    length == text.len()
}

/// Returns the number of parts, then the offset and length of each, with one number per line, and fills the last block.
fn sparse_map(parts: &[Range<u64>]) -> Vec<u8> {
    let mut map = format!("{}\n", parts.len()).into_bytes();
    for part in parts {
        map.extend(format!("{}\n{}\n", part.start, part.end - part.start).as_bytes());
    }
    map.resize(map.len() + padding(map.len() as u64), 0);
    map
}
