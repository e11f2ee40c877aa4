//! A local directory as a source of copies.

use std::collections::{BTreeSet, HashMap};
use std::fs::File;
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rustix::fs::{FileType, OFlags};
use rustix::time::ClockId;
use volume_archive::blocks::{self, BlockHash};
use volume_archive::entry::{Device, Entry, Kind, Time};

use crate::attributes;
use crate::checks::check_path;
use crate::error::{At, Error};
use crate::source::{Content, Piece, Source, Wanted, Writers};
use crate::tree::{self, Handle, Peek, Tree};

/// The difference by which a ctime must be older than a flush to count as settled.
///
/// It covers file systems that store whole seconds, the kernel's coarse clock, and writes in progress: write(2) sets
/// the ctime before it copies the data.
const MARGIN_SECONDS: i64 = 2;
/// The time without changes after which a file is settled.
pub const SETTLING_TIME: Duration = Duration::from_millis(MARGIN_SECONDS as u64 * 1000 + 1100);
/// Up to this many files are flushed one by one. A flush of the whole file system also writes the pages of busy databases
/// and of temporary files, and the commits of all programs on the disk wait for that.
const MAX_SINGLE_FLUSHES: usize = 100;
/// The size after which a message is sent. A message exceeds it by at most one entry or block.
const MESSAGE_BYTES: usize = 512 << 10;
/// The time after which a message is sent, even an empty one, so that the receiver can tell work from a hang.
const MESSAGE_INTERVAL: Duration = Duration::from_millis(500);

/// The name under which the record of a copy travels among its files (see `store::project_files`).
pub(crate) const RECORD: &str = ".wharf-supplied";

/// The directory of a volume on this host, as the source of a copy or an archive.
#[derive(Debug)]
pub struct LocalVolume {
    tree: Tree,
    /// The path of the part that is listed.
    top: Vec<u8>,
    is_part: bool,
    record: Option<PathBuf>,
    /// The only paths that it has, with their folders. `None`: all.
    selection: Option<BTreeSet<Vec<u8>>>,
}

impl LocalVolume {
    pub fn open(path: &Path) -> Result<LocalVolume, Error> {
        Tree::open(path).map(LocalVolume::of)
    }

    /// Opens a folder outside of the store, in whose path containers may be able to place links.
    pub fn open_without_links(path: &Path) -> Result<LocalVolume, Error> {
        Tree::open_without_links(path).map(LocalVolume::of)
    }

    fn of(tree: Tree) -> LocalVolume {
        LocalVolume { tree, top: Vec::new(), is_part: false, record: None, selection: None }
    }

    /// Hides all but these files, unless there are none.
    pub fn with_files<P: AsRef<Path>>(self, files: &[P]) -> LocalVolume {
        let paths =
            files.iter().flat_map(|file| file.as_ref().ancestors()).map(|it| it.as_os_str().as_bytes());
        let selection = BTreeSet::from_iter(paths.filter(|path| self.has(path)).map(<[u8]>::to_vec));
        if files.is_empty() { self } else { LocalVolume { selection: Some(selection), ..self } }
    }

    /// Returns the argument of [`LocalVolume::with_files`], with its folders.
    pub fn selected_files(&self) -> Vec<String> {
        self.selection.iter().flatten().map(|path| String::from_utf8_lossy(path).into_owned()).collect()
    }

    pub(crate) fn has(&self, path: &[u8]) -> bool {
        self.selection.as_ref().is_none_or(|selection| selection.contains(path))
    }

    /// Presents the file at [`crate::VolumeStore::record_path`], if it exists, as a file of the volume.
    pub fn with_record(self, record: Option<PathBuf>) -> LocalVolume {
        LocalVolume { record, ..self }
    }

    pub fn record_path(&self) -> Option<&Path> {
        self.record.as_deref()
    }

    fn record(&self) -> Result<Option<Handle>, Error> {
        let Some(path) = &self.record else { return Ok(None) };
        let Some((marks, name)) = path.parent().zip(path.file_name()) else { return Ok(None) };
        let is_name_taken = self.tree.find(RECORD.as_bytes())?.is_some_and(|entry| entry.is_directory());
        if is_name_taken { Ok(None) } else { Tree::open(marks)?.find(name.as_encoded_bytes()) }
    }

    /// Restricts archives to one file or folder. Their paths stay relative to the volume.
    pub fn only(self, path: &str) -> Result<LocalVolume, Error> {
        check_path(path.as_bytes())?;
        self.has(path.as_bytes()).ok_or(rustix::io::Errno::NOENT).at("read", Path::new(path))?;
        Ok(LocalVolume { top: path.into(), is_part: true, record: None, ..self })
    }

    /// Returns a path by which a child process reaches this very directory, while it is open.
    pub fn path_for_children(&self) -> PathBuf {
        format!("/proc/{}/fd/{}", std::process::id(), self.tree.root().as_raw_fd()).into()
    }

    pub(crate) fn is_part(&self) -> bool {
        self.is_part
    }

    /// Describes the entries directly in the listed folder, or the listed file.
    pub fn top_entries(&self) -> Result<Vec<Entry>, Error> {
        let shown = self.tree.shown(&self.top);
        let top = self.tree.find(&self.top)?.ok_or(rustix::io::Errno::NOENT).at("read", &shown)?;
        let paths: Vec<Vec<u8>> = match top.is_directory() {
            true => top.names().at("list", &shown)?.iter().map(|name| tree::join(&self.top, name)).collect(),
            false => vec![self.top.clone()],
        };
        let describe =
            |path: &Vec<u8>| self.tree.find(path)?.map_or(Ok(None), |it| self.describe(path, &it, NEVER));
        paths.iter().filter(|path| self.has(path)).filter_map(|path| describe(path).transpose()).collect()
    }

    pub(crate) fn tree(&self) -> &Tree {
        &self.tree
    }

    /// Brings a listing up to date, in no particular order. `progress` is called now and then.
    ///
    /// It is cheaper than [`Source::list`]: a settled entry that has kept its version takes one system call, and only the
    /// newly settled files are flushed. After [`Error::StillChanging`], the listing has all other entries.
    pub fn relist(
        &self,
        listing: &mut Vec<Entry>,
        writers: Writers,
        progress: impl Fn(),
    ) -> Result<(), Error> {
        let is_reliable =
            |entry: &Entry| entry.is_settled && !entry.is_directory() && entry.path != RECORD.as_bytes();
        let mut known: HashMap<Vec<u8>, Entry> =
            listing.drain(..).filter(is_reliable).map(|entry| (entry.path.clone(), entry)).collect();
        let keeps = |path: &[u8], peek: Peek<'_>| {
            let same = known.remove(path).filter(|entry| peek() == Some(entry.version));
            same.map(|entry| listing.push(Entry { is_settled: writers == Writers::Running, ..entry }))
                .is_some()
        };
        let mut others = Vec::new();
        let listed = self.list_except(writers, self.settled_before(writers)?, keeps, &mut |entries| {
            others.extend(entries);
            progress();
            Ok(())
        });
        let result = listed.and_then(|()| self.flush_settled(&mut others));
        listing.append(&mut others);
        result
    }

    fn list_except(
        &self,
        writers: Writers,
        settled: Time,
        mut skips: impl FnMut(&[u8], Peek<'_>) -> bool,
        receive: &mut dyn FnMut(Vec<Entry>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let mut batch = Vec::new();
        let (mut bytes, mut sent_at) = (0, Instant::now());
        let record = self.record()?;
        let skips = |path: &[u8], peek: Peek<'_>| !self.has(path) || skips(path, peek);
        let vanished = self.tree.walk_except(&self.top, skips, |path, handle| {
            // Earlier versions of wharf leave a record that has arrived among the files.
            if record.is_some() && path == RECORD.as_bytes() {
                return Ok(());
            }
            let Some(entry) = self.describe(path, handle, settled)? else { return Ok(()) };
            bytes += size_of_message(&entry);
            batch.push(entry);
            if bytes < MESSAGE_BYTES && sent_at.elapsed() < MESSAGE_INTERVAL {
                return Ok(());
            }
            (bytes, sent_at) = (0, Instant::now());
            receive(std::mem::take(&mut batch))
        })?;
        if let Some(record) = &record {
            batch.extend(self.describe(RECORD.as_bytes(), record, settled)?);
        }
        receive(batch)?;
        match vanished {
            Some(path) if writers == Writers::Stopped => {
                Err(Error::StillChanging { path: self.tree.shown(&path) })
            }
            _ => Ok(()),
        }
    }

    /// Returns the time before which a ctime is settled, provided that its file is flushed from now on, before it is read.
    /// The header of `copying` explains the reason.
    fn settled_before(&self, writers: Writers) -> Result<Time, Error> {
        let now = rustix::time::clock_gettime(ClockId::RealtimeCoarse);
        let system = rustix::fs::fstatfs(self.tree.root());
        let system = system.at("look at the file system of", &self.tree.shown(b""))?;
        Ok(match writers {
            Writers::Running if tracks_mapped_writes(system.f_type) => {
                Time { seconds: now.tv_sec - MARGIN_SECONDS, nanoseconds: 0 }
            }
            // Without writers nothing needs a flush, which would extend the interruption. If the service continues here
            // after all, what this pass read counts as changed.
            Writers::Running | Writers::Stopped => NEVER,
        })
    }

    fn flush_all(&self) -> Result<(), Error> {
        rustix::fs::syncfs(self.tree.root()).at("flush the file system of", &self.tree.shown(b""))
    }

    /// Flushes the settled files among these entries. Those that are out of reach no longer count as settled.
    fn flush_settled(&self, entries: &mut [Entry]) -> Result<(), Error> {
        let has_pages =
            |entry: &&mut Entry| entry.is_settled && entry.kind == Kind::File && entry.version.size > 0;
        let files = Vec::from_iter(entries.iter_mut().filter(has_pages));
        if files.len() > MAX_SINGLE_FLUSHES {
            return self.flush_all();
        }
        for entry in files {
            let is_listed = |file: &File| tree::version_of(file).is_ok_and(|now| now == entry.version);
            match self.file(&entry.path)?.filter(is_listed) {
                Some(file) => rustix::fs::fdatasync(file).at("flush", &self.tree.shown(&entry.path))?,
                None => entry.is_settled = false,
            }
        }
        Ok(())
    }

    /// Describes an entry; `None` for a socket.
    fn describe(&self, path: &[u8], entry: &Handle, settled: Time) -> Result<Option<Entry>, Error> {
        let shown = || self.tree.shown(path);
        let stat = &entry.stat;
        let device = Device { major: stat.stx_rdev_major, minor: stat.stx_rdev_minor };
        let kind = match entry.file_type() {
            FileType::RegularFile => Kind::File,
            FileType::Directory => Kind::Directory,
            FileType::Symlink => {
                let target = rustix::fs::readlinkat(entry, "", Vec::new()).at("read the link", &shown())?;
                Kind::Symlink { target: target.into_bytes() }
            }
            FileType::Fifo => Kind::Fifo,
            FileType::CharacterDevice => Kind::CharDevice(device),
            FileType::BlockDevice => Kind::BlockDevice(device),
            FileType::Socket | FileType::Unknown => return Ok(None),
        };
        let version = tree::version(stat);
        Ok(Some(Entry {
            path: path.to_vec(),
            kind,
            attributes: attributes::read(entry).at("read the attributes of", &shown())?,
            links: stat.stx_nlink,
            version,
            allocated_bytes: tree::allocated_bytes(stat),
            is_settled: version.ctime < settled,
        }))
    }

    fn read_range(&self, index: u32, wanted: &Wanted, outbox: &mut Outbox<'_>) -> Result<(), Error> {
        let shown = || self.tree.shown(&wanted.path);
        let changed = Piece { wanted: index, offset: wanted.offset, content: Content::Changed };
        let Some(file) = self.file(&wanted.path)? else { return outbox.send(changed) };
        let stat = || tree::stat(&file).at("look at", &shown()).map(|stat| tree::version(&stat));
        if stat()?.inode != wanted.version.inode {
            return outbox.send(changed);
        }
        let end = wanted.offset.saturating_add(wanted.length).min(wanted.version.size);
        let range = wanted.offset..end;
        let data = blocks::data_ranges(&file, range.clone()).at("find the holes of", &shown())?;
        let mut data = data.as_slice();
        let mut buffer = blocks::buffer(&range);
        for (number, block) in blocks::blocks(range).enumerate() {
            outbox.show_progress()?;
            let there = wanted.hashes.get(number);
            let buffer = &mut buffer[..(block.end - block.start) as usize];
            let parts = blocks::inside(&mut data, &block);
            if parts.is_empty() {
                if there.is_none_or(|hash| *hash == BlockHash::of_hole(buffer.len())) {
                    continue;
                }
            } else {
                blocks::read_block(&file, buffer, block.start).at("read", &shown())?;
                if there.is_some_and(|hash| *hash == BlockHash::of(buffer)) {
                    continue;
                }
            }
            let mut at = block.start;
            for part in &parts {
                outbox.send_hole(index, at..part.start, there.is_some())?;
                let bytes = (part.start - block.start) as usize..(part.end - block.start) as usize;
                let content = Content::Data(buffer[bytes].to_vec());
                outbox.send(Piece { wanted: index, offset: part.start, content })?;
                at = part.end;
            }
            outbox.send_hole(index, at..block.end, there.is_some())?;
        }
        if stat()? == wanted.version { Ok(()) } else { outbox.send(changed) }
    }
}

impl Source for LocalVolume {
    fn list(
        &self,
        writers: Writers,
        receive: &mut dyn FnMut(Vec<Entry>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let settled = self.settled_before(writers)?;
        if writers == Writers::Running {
            self.flush_all()?;
        }
        self.list_except(writers, settled, |_, _| false, receive)
    }

    fn read(
        &self,
        wanted: &[Wanted],
        receive: &mut dyn FnMut(Vec<Piece>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let mut outbox = Outbox { receive, pieces: Vec::new(), bytes: 0, shown_at: Instant::now() };
        for (index, range) in (0..).zip(wanted) {
            self.read_range(index, range, &mut outbox)?;
        }
        outbox.flush()
    }

    fn file(&self, path: &[u8]) -> Result<Option<File>, Error> {
        check_path(path)?;
        if path == RECORD.as_bytes()
            && let Some(record) = self.record()?
        {
            return Ok(Some(record.open(OFlags::RDONLY).at("open", &self.tree.shown(path))?.into()));
        }
        if self.has(path) { self.tree.file(path, OFlags::RDONLY) } else { Ok(None) }
    }
}

/// Returns the approximate size of an entry in a message.
fn size_of_message(entry: &Entry) -> usize {
    let link = if let Kind::Symlink { target } = &entry.kind { target.len() } else { 0 };
    let xattrs = entry.attributes.xattrs.iter().map(|xattr| xattr.name.len() + xattr.value.len());
    size_of::<Entry>() + entry.path.len() + link + xattrs.sum::<usize>()
}

/// A timestamp that is earlier than any ctime.
const NEVER: Time = Time { seconds: i64::MIN, nanoseconds: 0 };

/// Whether a file system sets a new ctime when a clean page of a mapped file is written. tmpfs does not, and network
/// file systems do it late. On such file systems, every pass compares all files, which is slower but equally correct.
fn tracks_mapped_writes(magic: impl TryInto<u64>) -> bool {
    // ext2 to ext4, XFS, btrfs, f2fs (statfs(2)).
    const KNOWN: [u64; 4] = [0xef53, 0x5846_5342, 0x9123_683e, 0xf2f5_2010];
    magic.try_into().is_ok_and(|magic| KNOWN.contains(&magic))
}

/// Collects small pieces, so that many small files need only one message.
struct Outbox<'a> {
    receive: &'a mut dyn FnMut(Vec<Piece>) -> Result<(), Error>,
    pieces: Vec<Piece>,
    bytes: usize,
    shown_at: Instant,
}

impl Outbox<'_> {
    fn send(&mut self, piece: Piece) -> Result<(), Error> {
        self.bytes += size_of::<Piece>();
        if let Content::Data(data) = &piece.content {
            self.bytes += data.len();
        }
        self.pieces.push(piece);
        if self.bytes < MESSAGE_BYTES { Ok(()) } else { self.flush() }
    }

    /// Sends a hole, unless it is empty or the target has one there anyway.
    fn send_hole(&mut self, wanted: u32, range: Range<u64>, has_data: bool) -> Result<(), Error> {
        if range.is_empty() || !has_data {
            return Ok(());
        }
        self.send(Piece { wanted, offset: range.start, content: Content::Hole(range.end - range.start) })
    }

    /// Sends a keep-alive message when one is due, because comparing equal blocks produces no output.
    fn show_progress(&mut self) -> Result<(), Error> {
        if self.shown_at.elapsed() < MESSAGE_INTERVAL {
            return Ok(());
        }
        (self.bytes, self.shown_at) = (0, Instant::now());
        (self.receive)(std::mem::take(&mut self.pieces))
    }

    fn flush(&mut self) -> Result<(), Error> {
        self.bytes = 0;
        if self.pieces.is_empty() { Ok(()) } else { (self.receive)(std::mem::take(&mut self.pieces)) }
    }
}
