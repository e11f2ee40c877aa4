//! Finds the implied directories of layers that an earlier version of the store unpacked without recording them.
//!
//! Listed directories have the modification time of the archive. Implied ones have the time of unpacking, so they were
//! not modified before their creation. They also belong to root and have mode 0755. A directory can meet all these
//! conditions by accident only if the time in the archive is in the future. It then inherits its attributes, although
//! it lists the default ones.

use std::fs::{self, File};
use std::os::fd::OwnedFd;
use std::path::Path;

use image_archive::{At, IoError};
use rustix::fs::{AtFlags, Dir, FileType, OFlags, StatxFlags, StatxTimestamp};
use rustix::io::Errno;

use super::Paths;
use crate::durable::{make_directory, sync_directory};
use crate::merged::is_opaque;
use crate::unpack::open_in_root;

/// The record of a layer whose implied directories are unknown. No path in a record starts with a slash.
pub(super) const UNKNOWN: &[u8] = b"/";

/// Marks all layers as unknown if the store has no records yet. A layer is only examined when an image needs it.
pub(crate) fn mark_layers(root: &Path) -> Result<(), IoError> {
    let (records, made) = (root.join("implied"), root.join("tmp/implied"));
    if records.exists() {
        return Ok(());
    }
    make_directory(&made, 0o700)?;
    let layers = root.join("layers");
    for layer in fs::read_dir(&layers).at("list", &layers)? {
        let record = made.join(layer.at("list", &layers)?.file_name());
        fs::write(&record, UNKNOWN).at("write", &record)?;
    }
    let opened = File::open(&made).at("open", &made)?;
    rustix::fs::syncfs(&opened).at("flush", &made)?;
    fs::rename(&made, &records).at("complete", &records)?;
    sync_directory(root)
}

/// Returns the directories of a layer that its archive probably did not list. `limit_bytes` limits the paths in memory;
/// for a layer with more, the result is empty.
pub(super) fn implied_directories(layer: &Path, limit_bytes: u64) -> Result<Paths, IoError> {
    let root: OwnedFd = File::open(layer).at("open", layer)?.into();
    let mut found = Paths::new();
    let mut waiting: Vec<Vec<u8>> = vec![Vec::new()];
    let mut path_bytes = 0;
    while let Some(path) = waiting.pop() {
        let name: &[u8] = if path.is_empty() { b"." } else { &path };
        let dir = match open_in_root(&root, name, OFlags::DIRECTORY | OFlags::NOFOLLOW) {
            Ok(dir) => dir,
            // The path is longer than any that a container can use.
            Err(Errno::NAMETOOLONG) => continue,
            Err(errno) => return Err(errno).at("open a directory of", layer),
        };
        for child in subdirectories(&dir).at("list a directory of", layer)? {
            let child = if path.is_empty() { child } else { [&path, &b"/"[..], &child].concat() };
            path_bytes += child.len() as u64;
            waiting.push(child);
        }
        if path_bytes > limit_bytes {
            return Ok(Paths::new());
        }
        if !path.is_empty() && looks_implied(&dir).at("look at a directory of", layer)? {
            found.insert(path);
        }
    }
    Ok(found)
}

fn subdirectories(dir: &OwnedFd) -> Result<Vec<Vec<u8>>, Errno> {
    let mut names = Vec::new();
    for entry in Dir::read_from(dir)? {
        let entry = entry?;
        let name = entry.file_name().to_bytes();
        // File systems that do not return the type are not supported by overlayfs either.
        if entry.file_type() == FileType::Directory && name != b"." && name != b".." {
            names.push(name.to_vec());
        }
    }
    Ok(names)
}

fn looks_implied(dir: &OwnedFd) -> Result<bool, Errno> {
    let stat = rustix::fs::statx(dir, "", AtFlags::EMPTY_PATH, StatxFlags::BASIC_STATS | StatxFlags::BTIME)?;
    let has_creation = stat.stx_mask & StatxFlags::BTIME.bits() != 0;
    let time = |time: StatxTimestamp| (time.tv_sec, time.tv_nsec);
    let default = (stat.stx_mode & 0o7777, stat.stx_uid, stat.stx_gid) == (0o755, 0, 0);
    // An opaque directory may have replaced the one of lower layers.
    Ok(default && has_creation && time(stat.stx_mtime) >= time(stat.stx_btime) && !is_opaque(dir))
}
