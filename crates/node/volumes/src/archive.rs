//! Writes backups of volumes and restores them, in the format of the crate `volume_archive`.

use std::collections::{BTreeMap, HashMap};
use std::io::{Read, Write};
use std::path::Path;

use tarball::{Members, Rules};
use volume_archive::entry::{Attributes, Entry, Kind, Time, Version};
use volume_archive::read::{ArchiveError, Member, decompress, next_member};
use volume_archive::{Archive, Compression, Holes, blocks};

use crate::checks::{check_entry, check_path};
use crate::error::Error;
use crate::local::LocalVolume;
use crate::source::{Source, Writers};
use crate::target::Target;

const HEADER_BYTES: u64 = 512;

/// Writes a directory as an archive.
///
/// With [`Writers::Running`], files may change meanwhile, and the archive can contain a mixture of their versions. With
/// [`Writers::Stopped`], that is an error.
pub fn write_archive(
    directory: &LocalVolume,
    writers: Writers,
    compression: Compression,
    output: impl Write,
) -> Result<(), Error> {
    write_with(directory, compression, output, |archive| {
        let mut add = |entry: &Entry| match add(archive, directory, entry) {
            Err(Error::StillChanging { .. }) if writers == Writers::Running => Ok(()),
            added => added,
        };
        directory.list(writers, &mut |batch| batch.iter().try_for_each(&mut add))
    })
}

/// Writes the archive of a directory whose writers run, and returns whether it has the files of one moment. Otherwise
/// the output is useless. A directory with more than `max_bytes` is not tried.
///
/// An entry that was settled, and has kept its version until all were read, has not changed (see `copying`).
pub fn write_archive_if_quiet(
    directory: &LocalVolume,
    max_bytes: u64,
    output: impl Write,
) -> Result<bool, Error> {
    let versions = |listing: &[Entry]| {
        HashMap::<_, _>::from_iter(listing.iter().map(|it| (it.path.clone(), it.version)))
    };
    let mut listing = Vec::new();
    directory.relist(&mut listing, Writers::Running, || ())?;
    let bytes: u64 = listing.iter().map(|entry| entry.allocated_bytes + HEADER_BYTES).sum();
    if bytes > max_bytes || !listing.iter().all(|entry| entry.is_settled) {
        return Ok(false);
    }
    // Each directory comes directly before its content.
    listing.sort_unstable_by(|one, other| names(&one.path).cmp(names(&other.path)));
    let before = versions(&listing);
    let add_all =
        |archive: &mut Archive<'_>| listing.iter().try_for_each(|entry| add(archive, directory, entry));
    let written = write_with(directory, Compression::Zstd, output, add_all);
    match written.and_then(|()| directory.relist(&mut listing, Writers::Stopped, || ())) {
        Err(Error::StillChanging { .. }) => Ok(false),
        listed => listed.map(|()| versions(&listing) == before),
    }
}

fn write_with(
    directory: &LocalVolume,
    compression: Compression,
    output: impl Write,
    fill: impl FnOnce(&mut Archive<'_>) -> Result<(), Error>,
) -> Result<(), Error> {
    // Clients unpack parts with a reader that does not know this format of holes.
    let holes = if directory.is_part() { Holes::AsZeros } else { Holes::Kept };
    volume_archive::write(&directory.tree().shown(b""), holes, compression, output, fill)
}

fn add(archive: &mut Archive<'_>, directory: &LocalVolume, entry: &Entry) -> Result<(), Error> {
    let file = if entry.kind == Kind::File { directory.file(&entry.path)? } else { None };
    Ok(archive.add(entry, file)?)
}

/// Restores a tar archive, which can be compressed with gzip or zstd, into an empty directory. The result is durable.
/// After an error, the directory contains a part of the archive.
///
/// The size of the whole archive is unknown, so the space is checked for each file.
///
/// Paths of the archive cannot leave the directory, also not through links.
pub fn restore_archive(input: impl Read, directory: &Path) -> Result<(), Error> {
    let target = Target::open(directory)?;
    if !target.is_empty()? {
        return Err(Error::NotEmpty { path: directory.to_owned() });
    }
    let mut members = Members::new(decompress(input)?, Rules::Backup);
    // Their times change with their content, so they are set at the end.
    let (mut directories, mut first) = (BTreeMap::new(), None);
    while let Some(mut member) = next_member(&mut members)? {
        member.entry.path = clean(&member.entry.path);
        first.get_or_insert_with(|| member.entry.clone());
        check_entry(&member.entry)?;
        make_parents(&target, &member.entry.path)?;
        if member.entry.is_directory() {
            if !member.entry.path.is_empty() {
                target.make_directory(&member.entry)?;
            }
            directories.insert(member.entry.path.clone(), member.entry);
        } else {
            restore(&target, &member, &mut members)?;
        }
    }
    let first = first.ok_or(ArchiveError::Empty)?;
    // An archive of `*` has no entry for the directory itself, which must not belong to root then.
    directories.entry(Vec::new()).or_insert_with(|| {
        let attributes = Attributes { mode: 0o755, xattrs: Vec::new(), ..first.attributes };
        Entry { path: Vec::new(), kind: Kind::Directory, attributes, ..first }
    });
    directories.values().try_for_each(|directory| target.finish(directory))?;
    target.sync()
}

/// Restores anything but a directory. A later member replaces an earlier one with the same path, as in GNU tar.
fn restore(target: &Target, member: &Member, members: &mut Members<impl Read>) -> Result<(), Error> {
    let entry = &member.entry;
    if let Some(original) = &member.original {
        let original = clean(original);
        check_path(&original)?;
        if !target.replace_by_link(&original, &entry.path)? {
            let [path, target] =
                [&entry.path, &original].map(|path| String::from_utf8_lossy(path).into_owned());
            return Err(ArchiveError::MissingTarget { path, target }.into());
        }
        return Ok(());
    }
    target.replace(entry)?;
    if entry.kind == Kind::File {
        target.space().expect(entry.allocated_bytes)?;
        let file = target.file(&entry.path)?;
        let mut buffer = blocks::buffer(&(0..entry.version.size));
        for block in member.parts.iter().cloned().flat_map(blocks::blocks) {
            let buffer = &mut buffer[..(block.end - block.start) as usize];
            members.fill(buffer).map_err(ArchiveError::from)?;
            target.write(&entry.path, &file, buffer, block.start)?;
        }
    }
    target.finish(entry)
}

/// Creates directories that the archive does not list before their content.
fn make_parents(target: &Target, path: &[u8]) -> Result<(), Error> {
    for (slash, _) in path.iter().enumerate().filter(|(_, byte)| **byte == b'/') {
        let attributes =
            Attributes { mode: 0o755, uid: 0, gid: 0, mtime: Time::default(), xattrs: Vec::new() };
        let version = Version { inode: 0, size: 0, ctime: Time::default() };
        let path = path[..slash].to_vec();
        let parent = Entry {
            path,
            kind: Kind::Directory,
            attributes,
            links: 1,
            version,
            allocated_bytes: 0,
            is_settled: false,
        };
        if target.make_directory(&parent)? {
            target.finish(&parent)?;
        }
    }
    Ok(())
}

/// Removes what has no meaning in a path, such as the beginning of `./a` and `/a`. `..` stays, and is refused.
fn clean(path: &[u8]) -> Vec<u8> {
    names(path).collect::<Vec<_>>().join(&b'/')
}

fn names(path: &[u8]) -> impl Iterator<Item = &[u8]> {
    path.split(|byte| *byte == b'/').filter(|name| !matches!(*name, b"" | b"."))
}
