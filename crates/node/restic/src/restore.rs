//! Restores and lists the files of a snapshot. The snapshot is a source for `volumes`, which does all writing.
//!
//! restic's format does not record holes, so all pages of zeros become holes.
//!
//! A restore continues an interrupted one without any record of it: a chunk of the target that has the right hash stays.

mod spool;

use std::collections::HashMap;
use std::fs::File;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use rustic_core::repofile::{BlobType, Node};
use rustic_core::{DataId, FileType, Id, TreeId};
use volumes::{Content, Copying, Entry, LocalVolume, Piece, Source, Wanted, Writers, read_block};

use crate::access::{CHUNK_BYTES, Repository};
use crate::error::Error;
use crate::index::Indexed;
use crate::node::to_entry;
use crate::objects::{Listing, QUARANTINE, hash};
use crate::progress::Observer;
use crate::snapshot::{children, find, walk};
use spool::Spool;

const PAGE_BYTES: usize = 4096;
/// One request fetches blobs that start in the same section of a pack.
const SECTION_BYTES: u32 = 4 << 20;
/// The largest distance between two blobs of one request.
const MAX_GAP_BYTES: u32 = 1 << 20;

impl Repository {
    /// Makes a directory durably equal to the folder `path`, and fetches only what it lacks. `only` is empty, or the
    /// relative path of the one file or folder to restore.
    pub fn restore(
        self,
        snapshot: &str,
        path: &str,
        only: &str,
        directory: &Path,
        observer: Arc<dyn Observer>,
    ) -> Result<(), Error> {
        self.objects().progress.report_to(observer);
        let mut copying = Copying::new(directory)?;
        let only = relative(only)?;
        self.run(|| {
            let mut stored = self.stored(snapshot, path, &only, directory)?;
            stored.spool = Spool::fill(&stored, directory)?;
            copying.pass(&stored, Writers::Stopped)?;
            self.objects().progress.expect(0);
            Ok(())
        })
    }

    /// Checks that the folder `path` is intact, and fits into `directory` once `replaced` is deleted. For the bytes, see
    /// [`Copying::rehearse`].
    pub fn rehearse(
        self,
        snapshot: &str,
        path: &str,
        directory: &Path,
        replaced: &Path,
        promised_bytes: u64,
        observer: Arc<dyn Observer>,
    ) -> Result<u64, Error> {
        self.objects().progress.report_to(observer);
        self.run(|| {
            let stored = self.stored(snapshot, path, Path::new(""), directory)?;
            Ok(Copying::new(directory)?.rehearse(&stored, replaced, promised_bytes)?)
        })
    }

    fn stored(&self, snapshot: &str, path: &str, only: &Path, target: &Path) -> Result<Stored<'_>, Error> {
        let (index, (entries, contents)) =
            self.read_trees(snapshot, |index, root| list(index, root, path, only))?;
        self.objects().progress.expect(entries.iter().map(|entry| entry.version.size).sum());
        let target = LocalVolume::open(target)?;
        Ok(Stored { repository: self, index, entries: Mutex::new(entries), contents, target, spool: None })
    }

    /// Describes the entries directly in the folder `only` below `path`, or the file `only`.
    pub fn entries(self, snapshot: &str, path: &str, only: &str) -> Result<Vec<Entry>, Error> {
        let only = relative(only)?;
        let describe = |index: &Indexed, root| {
            let top = existing(index, root, path, &only)?;
            if !top.is_dir() {
                return Ok(Vec::from_iter(to_entry(&only, &top)));
            }
            Ok(children(index, &top)?
                .iter()
                .filter_map(|node| to_entry(&only.join(node.name()), node))
                .collect())
        };
        self.run(|| Ok(self.read_trees(snapshot, describe)?.1))
    }

    /// Calls `read` with the index. While data is missing, tries again with unindexed packs, and then with damaged ones.
    fn read_trees<T>(
        &self,
        snapshot: &str,
        read: impl Fn(&Indexed, TreeId) -> Result<T, Error>,
    ) -> Result<(Indexed, T), Error> {
        let root = self.root_of(snapshot).or_else(|missing| {
            let listed = self.objects().list(FileType::Snapshot)?;
            let exists = snapshot.parse().is_ok_and(|id: Id| listed.contains_key(&id));
            Err(if exists { Error::Data(format!("the snapshot {snapshot} is damaged")) } else { missing })
        })?;
        let attempt = |index: Indexed| read(&index, root).map(|result| (index, result));
        match self.load_index().and_then(attempt) {
            Err(Error::Data(_)) => {}
            result => return result,
        }
        let survey = self.survey()?;
        let extended = |mut packs: Listing| {
            packs.extend(&survey.unindexed);
            attempt(self.extended_index(&survey, packs)?)
        };
        extended(Listing::new()).or_else(|_| extended(self.objects().list_in(QUARANTINE, FileType::Pack)?))
    }
}

fn relative(only: &str) -> Result<PathBuf, Error> {
    if !only.is_empty() && only.split('/').any(|name| matches!(name, "" | "." | "..")) {
        return Err(Error::Invalid(format!("the path {only:?} must be relative, without `.` and `..`")));
    }
    Ok(only.into())
}

fn existing(index: &Indexed, root: TreeId, folder: &str, only: &Path) -> Result<Node, Error> {
    let path = Path::new(folder).join(only);
    find(index, root, &path)?.ok_or_else(|| Error::NoPath(path.components().as_path().display().to_string()))
}

/// The blobs of each file with their places in it, except for chunks of zeros.
type Contents = HashMap<Vec<u8>, Box<[(Range<u64>, DataId)]>>;

fn list(index: &Indexed, root: TreeId, folder: &str, only: &Path) -> Result<(Vec<Entry>, Contents), Error> {
    let (mut entries, mut contents) = (Vec::new(), Contents::new());
    for parent in only.ancestors().skip(1) {
        entries.extend(to_entry(parent, &existing(index, root, folder, parent)?));
    }
    entries.reverse();
    let zeros = hash(&vec![0; CHUNK_BYTES]);
    walk(index, only.into(), &existing(index, root, folder, only)?, |path, node| {
        let Some(mut entry) = to_entry(path, node) else { return Ok(()) };
        let (mut blobs, mut offset) = (Vec::new(), 0);
        for id in node.content.iter().flatten() {
            let missing = |_| Error::Data(format!("a part of {path:?} is missing"));
            let length = u64::from(index.get_index_entry(id).map_err(missing)?.data_length());
            if **id != zeros {
                blobs.push((offset..offset + length, *id));
                entry.allocated_bytes += length;
            }
            offset += length;
        }
        entry.version.size = offset;
        contents.insert(entry.path.clone(), blobs.into());
        entries.push(entry);
        Ok(())
    })?;
    Ok((entries, contents))
}

/// A folder of a snapshot, as the source of one pass.
struct Stored<'a> {
    repository: &'a Repository,
    index: Indexed,
    entries: Mutex<Vec<Entry>>,
    contents: Contents,
    target: LocalVolume,
    spool: Option<Spool>,
}

/// A blob that a request needs.
struct Needed {
    id: DataId,
    pack: Id,
    in_pack: Range<u32>,
    wanted: usize,
    in_file: Range<u64>,
}

impl Stored<'_> {
    /// Returns the blobs of a request that the target lacks, in the order of the packs, and the holes that erase its
    /// wrong content.
    fn locate(&self, request: &[Wanted]) -> Result<(Vec<Needed>, Vec<Piece>), Error> {
        let mut needed = Vec::new();
        let mut holes = Vec::new();
        for (wanted, Wanted { path, offset, length, hashes, .. }) in request.iter().enumerate() {
            let present = if hashes.is_empty() { None } else { self.target.file(path)? };
            let mut erase = |range: Range<u64>| {
                if present.is_some() && !range.is_empty() {
                    let content = Content::Hole(range.end - range.start);
                    holes.push(Piece { wanted: wanted as u32, offset: range.start, content });
                }
            };
            let mut kept_until = *offset;
            let blobs = &self.contents[path];
            let blobs = blobs[blobs.partition_point(|(range, _)| range.end <= *offset)..].iter().cloned();
            for (in_file, id) in blobs.take_while(|(range, _)| range.start < offset + length) {
                if present.as_ref().is_some_and(|file| has_blob(file, &in_file, id)) {
                    erase(kept_until..in_file.start);
                    kept_until = in_file.end;
                    continue;
                }
                needed.push(self.needed(id, wanted, in_file)?);
            }
            erase(kept_until..offset + length);
        }
        needed.sort_by_key(|blob| (blob.pack, blob.in_pack.start));
        Ok((needed, holes))
    }

    fn needed(&self, id: DataId, wanted: usize, in_file: Range<u64>) -> Result<Needed, Error> {
        let entry = self.index.get_index_entry(&id)?;
        let in_pack = entry.location.offset..entry.location.offset + entry.location.length;
        Ok(Needed { id, pack: *entry.pack, in_pack, wanted, in_file })
    }

    /// Returns the wanted part of a blob, without pages of zeros.
    fn pieces(&self, blob: &Needed, wanted: &Wanted) -> Result<Vec<Piece>, Error> {
        let data =
            self.index.cat_blob(BlobType::Data, &blob.id.to_hex()).ok().filter(|data| hash(data) == *blob.id);
        let path = String::from_utf8_lossy(&wanted.path);
        let Some(data) = data else {
            self.repository.set_aside(blob.pack)?;
            return Err(Error::Data(format!("{path:?} is damaged in the pack {}", blob.pack)));
        };
        let Range { start, end } = blob.in_file;
        let (mut offset, end) = (start.max(wanted.offset), end.min(wanted.offset + wanted.length));
        let pages =
            Vec::from_iter(data[(offset - start) as usize..(end - start) as usize].chunks(PAGE_BYTES));
        let is_hole = |page: &[u8]| [0; PAGE_BYTES].starts_with(page);
        let mut pieces = Vec::new();
        for run in pages.chunk_by(|a, b| is_hole(a) == is_hole(b)) {
            if !is_hole(run[0]) {
                pieces.push(Piece {
                    wanted: blob.wanted as u32,
                    offset,
                    content: Content::Data(run.concat()),
                });
            }
            offset += (run.len() * PAGE_BYTES) as u64;
        }
        Ok(pieces)
    }
}

/// Whether one request fetches two blobs that follow each other in the order of the packs.
fn are_close(one: &Needed, next: &Needed) -> bool {
    let section = |blob: &Needed| (blob.pack, blob.in_pack.start / SECTION_BYTES);
    section(one) == section(next) && next.in_pack.start <= one.in_pack.end + MAX_GAP_BYTES
}

fn has_blob(file: &File, range: &Range<u64>, id: DataId) -> bool {
    let mut data = vec![0; (range.end - range.start) as usize];
    read_block(file, &mut data, range.start).is_ok() && hash(&data) == *id
}

impl Source for Stored<'_> {
    fn list(
        &self,
        _: Writers,
        receive: &mut dyn FnMut(Vec<Entry>) -> Result<(), volumes::Error>,
    ) -> Result<(), volumes::Error> {
        receive(std::mem::take(&mut self.entries.lock()))
    }

    fn read(
        &self,
        wanted: &[Wanted],
        receive: &mut dyn FnMut(Vec<Piece>) -> Result<(), volumes::Error>,
    ) -> Result<(), volumes::Error> {
        let (needed, holes) = self.locate(wanted).map_err(volumes::Error::source)?;
        receive(holes)?;
        let mut send =
            |blob: &Needed| receive(self.pieces(blob, &wanted[blob.wanted]).map_err(volumes::Error::source)?);
        let (backend, mut remote) = (&self.repository.backend, Vec::new());
        for blob in needed {
            match self.spool.as_ref().and_then(|spool| spool.get(blob.id)) {
                Some(content) => {
                    backend.offer(blob.pack, blob.in_pack.start, content);
                    send(&blob)?;
                }
                None => remote.push(blob),
            }
        }
        for blobs in remote.chunk_by(are_close) {
            let (first, last) = (&blobs[0], &blobs[blobs.len() - 1]);
            let fetched =
                backend.fetch(FileType::Pack, &first.pack, Some(first.in_pack.start..last.in_pack.end));
            backend.offer(first.pack, first.in_pack.start, fetched.map_err(volumes::Error::source)?);
            blobs.iter().try_for_each(&mut send)?;
        }
        self.repository.objects().progress.advance(wanted.iter().map(|range| range.length).sum());
        Ok(())
    }
}
