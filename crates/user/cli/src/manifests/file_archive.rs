//! The archives of a large file or folder of a project, which become the layers of an image.

use std::{
    cell::LazyCell,
    fs::{self, File},
    io::{self, BufReader, BufWriter, Read as _, Write},
    os::unix::{ffi::OsStrExt as _, fs::MetadataExt as _},
    path::{Path, PathBuf},
    time::{SystemTime, UNIX_EPOCH},
};

use compose::LocalFiles;
use image_archive::digest::Hashing;
use model::Digest;
use tar::{Header, HeaderMode};

use crate::cache;

/// The precision of file times on FAT.
const COARSEST_TIME_SECS: u64 = 2;
/// Each change reads all files, so larger folders are imported once instead.
const MAX_BYTES: u64 = 1 << 30;
const MAX_ENTRIES: usize = 200_000;
/// A folder has about this many parts or half as many, unless they would be smaller than [`MIN_PART_BYTES`].
const MAX_PARTS: u64 = 64;
const MIN_PART_BYTES: u64 = 512 << 10;
const HEADER_BYTES: u64 = 512;

pub type Entry = (PathBuf, fs::Metadata);

/// Containers have no higher ids. The files of such users, as from a directory service, count as those of root.
const MAX_ID: u32 = 65_535;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Form {
    /// With the times of the files, from which web servers derive the validators for caches.
    Shipped,
    /// Equal in all checkouts of a commit.
    Inputs,
}

/// Returns the tag of the image of some files: `HASH-UID-GID`, with the owner of their top.
pub(super) fn tag(files: &LocalFiles) -> io::Result<String> {
    let cached = cache::path("folders", files.path.as_os_str().as_bytes());
    let inputs = inputs(files, cached, SystemTime::now())?;
    let (tag, _) =
        deploy_planner::file_owners::with_owner(files, &inputs.hex()[..32], owner(&files.path.metadata()?));
    Ok(tag)
}

/// Returns the digest of [`Form::Inputs`]. The files are read unless `cached` has it for the same metadata.
///
/// As in Git, files that have changed lately are not recorded, because a further change could have the same times.
fn inputs(files: &LocalFiles, cached: Option<PathBuf>, now: SystemTime) -> io::Result<Digest> {
    let (mut listing, mut newest) = (blake3::Hasher::new(), 0);
    listing.update(version::get().as_bytes());
    let entries = entries(files)?;
    for (path, it) in &entries {
        let numbers = [it.dev(), it.ino(), it.size(), it.mode().into()].map(u64::to_le_bytes);
        let times = [it.mtime(), it.mtime_nsec(), it.ctime(), it.ctime_nsec()].map(i64::to_le_bytes);
        listing
            .update(path.as_os_str().as_bytes())
            .update(&[0])
            .update([numbers, times].as_flattened().as_flattened());
        newest = newest.max(it.mtime()).max(it.ctime());
    }
    let listing = listing.finalize().to_string();
    let known = cached.as_ref().and_then(|path| fs::read_to_string(path).ok());
    if let Some(digest) = known.and_then(|text| text.strip_prefix(&listing)?.parse().ok()) {
        return Ok(digest);
    }
    let (digest, _) = write(files, &entries, Form::Inputs, |_| false, io::sink())?;
    let is_settled =
        now.duration_since(UNIX_EPOCH).is_ok_and(|now| now.as_secs() > newest as u64 + COARSEST_TIME_SECS);
    cache::write(cached.filter(|_| is_settled), format!("{listing}{digest}").as_bytes());
    Ok(digest)
}

pub fn owner(found: &fs::Metadata) -> (u32, u32) {
    if found.uid().max(found.gid()) > MAX_ID { (0, 0) } else { (found.uid(), found.gid()) }
}

/// Splits the entries into parts that an edit leaves as they are, except for those with the edited files. Each part has
/// the folders above its entries.
///
/// A part ends between two entries with a probability that grows with their sizes, as the hash of the path decides.
fn parts(entries: &[Entry]) -> Vec<Vec<Entry>> {
    let bytes = |(_, found): &Entry| HEADER_BYTES + if found.is_file() { found.len() } else { 0 };
    let total: u64 = entries.iter().map(bytes).sum();
    let span = 2 * MIN_PART_BYTES.max(total.next_power_of_two() / MAX_PARTS);
    let depth = entries.first().map_or(0, |(top, _)| top.iter().count());
    let stay_together = |before: &Entry, after: &Entry| {
        let relative: PathBuf = after.0.iter().skip(depth).collect();
        let [a, b, c, d, ..] = *blake3::hash(relative.as_os_str().as_bytes()).as_bytes();
        u64::from(u32::from_le_bytes([a, b, c, d])) % span >= bytes(before) + bytes(after)
    };
    let with_folders = |part: &[Entry]| {
        let find = |folder: &Path| entries.binary_search_by(|(path, _)| path.as_path().cmp(folder)).ok();
        let above: Vec<usize> = part[0].0.ancestors().skip(1).filter_map(find).collect();
        above.into_iter().rev().map(|index| &entries[index]).chain(part).cloned().collect()
    };
    entries.chunk_by(stay_together).map(with_folders).collect()
}

/// Writes the files as tar archives into `folder`, each with its digest as its name. Returns the digests and sizes.
pub fn write_parts(files: &LocalFiles, folder: &Path) -> io::Result<Vec<(Digest, u64)>> {
    let tracked = LazyCell::new(|| crate::git::tracked(&files.path));
    let write_part = |part: &Vec<Entry>| {
        let draft = folder.join("draft");
        let output = BufWriter::new(File::create(&draft)?);
        let (digest, size) = write(files, part, Form::Shipped, |path| tracked.contains(path), output)?;
        fs::rename(draft, folder.join(digest.hex()))?;
        Ok((digest, size))
    };
    parts(&entries(files)?).iter().map(write_part).collect()
}

/// Returns a hash of an archive without the times of its files, which differ between checkouts.
pub fn timeless_hash(archive: File) -> io::Result<String> {
    let mut hasher = blake3::Hasher::new();
    for entry in tar::Archive::new(BufReader::new(archive)).entries()?.raw(true) {
        let mut entry = entry?;
        let mut header = entry.header().clone();
        header.set_mtime(0);
        header.set_cksum();
        io::copy(&mut entry, hasher.update(header.as_bytes()))?;
    }
    Ok(hasher.finalize().to_string())
}

/// Writes a tar archive with the entries at [`LocalFiles::TOP`]. Returns its digest and its size.
fn write(
    files: &LocalFiles,
    entries: &[Entry],
    form: Form,
    is_tracked: impl Fn(&PathBuf) -> bool,
    output: impl Write,
) -> io::Result<(Digest, u64)> {
    let mut archive = tar::Builder::new(Hashing::new(output));
    let local = owner(&files.path.metadata()?);
    // A folder is in many parts, which would all change with its own time.
    let time_of_folders = entries.iter().filter(|(_, it)| !it.is_dir()).map(|(_, it)| it.mtime()).max();
    for (path, found) in entries {
        let name: PathBuf =
            Path::new(LocalFiles::TOP).iter().chain(path.iter().skip(files.path.iter().count())).collect();
        let mut header = Header::new_gnu();
        header.set_metadata_in_mode(found, HeaderMode::Complete);
        let (uid, gid) = match form {
            Form::Inputs => (0, 0),
            Form::Shipped if owner(found) == local => files.owner.unwrap_or(local),
            Form::Shipped => owner(found),
        };
        if form == Form::Inputs {
            header.set_mode(found.mode() & u32::from(deploy_planner::owners::INPUT_BITS));
        } else if !found.is_symlink() {
            header.set_mode(LocalFiles::mode_of_file(found.mode(), || is_tracked(path)) & !files.hidden_bits);
        }
        header.set_uid(uid.into());
        header.set_gid(gid.into());
        let time = if found.is_dir() { time_of_folders.unwrap_or(0) } else { found.mtime() };
        header.set_mtime(if form == Form::Shipped { time.try_into().unwrap_or(0) } else { 0 });
        let mut append = || match found.file_type() {
            kind if kind.is_symlink() => archive.append_link(&mut header, &name, path.read_link()?),
            kind if kind.is_dir() => archive.append_data(&mut header, &name, io::empty()),
            _ => {
                let mut content = File::open(path)?.take(found.len());
                archive.append_data(&mut header, &name, &mut content)?;
                if content.limit() == 0 {
                    Ok(())
                } else {
                    Err(io::Error::other("it changed while it was read"))
                }
            }
        };
        append().map_err(|error| at(path, &error))?;
    }
    let mut written = archive.into_inner()?;
    written.flush().map(|()| written.finish())
}

/// Lists the files, folders and links in the order of their paths.
pub fn entries(files: &LocalFiles) -> io::Result<Vec<Entry>> {
    let top = files.path.metadata()?;
    if !top.is_dir() && !top.is_file() {
        return Err(io::Error::other("it is neither a file nor a folder"));
    }
    let (mut waiting, mut all, mut bytes) = (vec![(files.path.clone(), top)], Vec::new(), 0);
    while let Some((path, found)) = waiting.pop() {
        bytes += found.len();
        if bytes > MAX_BYTES || all.len() + waiting.len() > MAX_ENTRIES {
            return Err(io::Error::other(format!("it has more than 1 GiB or {MAX_ENTRIES} entries")));
        }
        // A copy of a running database is damaged, and so is one that later gets single files.
        if path.file_name().and_then(|name| name.to_str()).is_some_and(database_files::marks_server) {
            return Err(io::Error::other("it contains the files of a database"));
        }
        if found.is_dir() && !files.excluded.contains(&path) {
            let first = waiting.len();
            for entry in path.read_dir().map_err(|error| at(&path, &error))? {
                let (inner, found) = entry.and_then(|entry| Ok((entry.path(), entry.metadata()?)))?;
                if !LocalFiles::is_of_checkout(&inner)
                    && (found.is_dir() || found.is_file() || found.is_symlink())
                {
                    waiting.push((inner, found));
                }
            }
            // Within a folder, bytes have the order of paths, and are compared much faster.
            waiting[first..].sort_unstable_by(|(one, _), (other, _)| other.as_os_str().cmp(one.as_os_str()));
        }
        all.push((path, found));
    }
    Ok(all)
}

fn at(path: &Path, error: &io::Error) -> io::Error {
    io::Error::other(format!("{}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeSet, time::Duration};

    use super::*;

    #[test]
    fn the_cache_spares_reading_but_hides_no_edit() {
        let folder = tempfile::tempdir().unwrap();
        let (path, cached) = (folder.path().join("site"), folder.path().join("cached"));
        let files = LocalFiles { path: path.clone(), excluded: Vec::new(), owner: None, hidden_bits: 0 };
        let digest = |after_secs| {
            inputs(&files, Some(cached.clone()), SystemTime::now() + Duration::from_secs(after_secs)).unwrap()
        };
        fs::create_dir(&path).unwrap();
        fs::write(path.join("page"), "one").unwrap();
        let first = digest(0);
        assert!(!cached.exists(), "another edit could have the same time");
        assert_eq!(digest(60), first);

        let planted = Digest::of(b"planted");
        let record = fs::read_to_string(&cached).unwrap().replace(&first.to_string(), &planted.to_string());
        fs::write(&cached, record).unwrap();
        assert_eq!(digest(60), planted, "the files were read");

        // As `rsync --times` leaves it.
        let modified = path.join("page").metadata().unwrap().modified().unwrap();
        fs::write(path.join("new"), "new").unwrap();
        File::open(path.join("new")).unwrap().set_modified(modified).unwrap();
        fs::rename(path.join("new"), path.join("page")).unwrap();
        assert_eq!(digest(60), inputs(&files, None, SystemTime::now()).unwrap());

        // As `rsync --inplace --times` leaves it: only the time of the last change of status differs.
        let (page, before) = (path.join("page"), path.join("page").metadata().unwrap());
        let changed = |it: &fs::Metadata| (it.ctime(), it.ctime_nsec());
        fs::write(&page, "two").unwrap();
        while {
            File::open(&page).unwrap().set_modified(before.modified().unwrap()).unwrap();
            changed(&page.metadata().unwrap()) == changed(&before)
        } {}
        assert_eq!(digest(60), inputs(&files, None, SystemTime::now()).unwrap());
    }

    #[test]
    fn an_edit_in_another_checkout_changes_only_its_own_part() {
        let folder = tempfile::tempdir().unwrap();
        let checkout = |name: &str, age_secs: u64, page: &str| {
            let path = folder.path().join(name);
            for number in 0..400 {
                let file = path.join(format!("{}/{}/{number}", number % 3, "long".repeat(30)));
                fs::create_dir_all(file.parent().unwrap()).unwrap();
                fs::write(&file, if number == 7 { page.into() } else { vec![number as u8; 40_000] }).unwrap();
                let modified = SystemTime::now() - Duration::from_secs(age_secs);
                File::open(file).unwrap().set_modified(modified).unwrap();
            }
            let files = LocalFiles { path, excluded: Vec::new(), owner: None, hidden_bits: 0 };
            let all = entries(&files).unwrap();
            assert!(all.is_sorted_by_key(|(path, _)| path));
            let parts = parts(&all);
            let listed = BTreeSet::from_iter(parts.iter().flatten().map(|(path, _)| path));
            assert_eq!(listed.len(), all.len());
            for part in &parts {
                let has = |folder: &Path| part.iter().any(|(path, _)| path == folder);
                assert!(part[1..].iter().all(|(path, _)| has(path.parent().unwrap())), "a folder is implied");
            }
            let hash = |(digest, _): &(Digest, u64)| {
                timeless_hash(File::open(folder.path().join(digest.hex())).unwrap()).unwrap()
            };
            BTreeSet::from_iter(write_parts(&files, folder.path()).unwrap().iter().map(hash))
        };
        let (first, second) = (checkout("first", 3600, "one"), checkout("second", 0, "two"));
        assert!((16..=64).contains(&first.len()), "{}", first.len());
        assert_eq!(second.difference(&first).count(), 1);
    }
}
