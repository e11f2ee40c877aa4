//! Computes the attributes of directories in a stack of layers, as if each layer had been unpacked on top of those
//! below.
//!
//! Uses one descriptor per layer and none per directory, since images can nest thousands of directories.

use std::collections::BTreeSet;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

use image_archive::{At, IoError};
use rustix::fs::{Mode, OFlags, Timestamps};
use rustix::io::Errno;

use super::Paths;
use crate::content::{copy_owner_and_mode, copy_xattrs, xattrs};
use crate::merged::is_opaque;
use crate::unpack::open_in_root;

const DIRECTORY: OFlags = OFlags::DIRECTORY.union(OFlags::NOFOLLOW);

/// The unpacked layers of an image, top first.
pub(super) struct Stack<'a> {
    layers: Vec<Layer<'a>>,
}

struct Layer<'a> {
    path: &'a Path,
    root: OwnedFd,
    implied: Paths,
}

/// A directory of the merged tree.
struct Merged {
    path: Vec<u8>,
    /// The indices of the layers that provide its content, top first; never empty.
    layers: Vec<usize>,
    /// The layer that defines its attributes: the uppermost one that lists it, or else the uppermost one that contains
    /// it.
    attribute_layer: usize,
    copied: bool,
}

impl<'a> Stack<'a> {
    pub(super) fn open(layers: &'a [PathBuf], implied: Vec<Paths>) -> Result<Stack<'a>, IoError> {
        let open = |(path, implied): (&'a PathBuf, Paths)| {
            let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
            let root = rustix::fs::open(path, flags, Mode::empty()).at("open", path)?;
            Ok(Layer { path, root, implied })
        };
        Ok(Stack { layers: layers.iter().zip(implied).map(open).collect::<Result<_, IoError>>()? })
    }

    /// Copies every directory whose attributes are hidden by an implied one into the empty directory `target`, with its
    /// parent directories. Returns the number of copied directories.
    pub(super) fn copy_hidden_attributes(&self, target: &Path) -> Result<usize, IoError> {
        let flags = OFlags::DIRECTORY | OFlags::CLOEXEC;
        let root = rustix::fs::open(target, flags, Mode::empty()).at("open", target)?;
        let implied: BTreeSet<&Vec<u8>> = self.layers.iter().flat_map(|layer| &layer.implied).collect();
        let mut times: Vec<(Vec<u8>, Timestamps)> = Vec::new();
        let mut ancestry: Vec<Merged> = Vec::new();
        for path in implied {
            if !self.walk(&mut ancestry, path)? || !self.hides_attributes(&ancestry)? {
                continue;
            }
            for directory in ancestry.iter_mut().filter(|directory| !directory.copied) {
                directory.copied = true;
                let time = self.copy(directory, &root).at("copy a directory into", target)?;
                times.extend(time.map(|time| (directory.path.clone(), time)));
            }
        }
        // Times are set last, because creating a subdirectory changes them.
        for (path, time) in &times {
            let set = open_in_root(&root, path, DIRECTORY).and_then(|dir| rustix::fs::futimens(dir, time));
            set.at("set the time of a directory in", target)?;
        }
        Ok(times.len())
    }

    /// Updates `ancestry` to the directories on `path`, from the first component to the last; `false` if the merged
    /// tree has no such directory. Paths arrive sorted, so most of `ancestry` can be reused.
    fn walk(&self, ancestry: &mut Vec<Merged>, path: &[u8]) -> Result<bool, IoError> {
        let leads_there =
            |dir: &Merged| path.strip_prefix(&*dir.path).is_some_and(|rest| matches!(rest, [] | [b'/', ..]));
        ancestry.truncate(ancestry.iter().take_while(|dir| leads_there(dir)).count());
        let known = ancestry.last().map_or(0, |last| last.path.len() + 1);
        let slashes = (known..path.len()).filter(|at| path[*at] == b'/');
        for end in slashes.chain((known < path.len()).then_some(path.len())) {
            let all = || (0..self.layers.len()).collect();
            let parents = ancestry.last().map_or_else(all, |parent| parent.layers.clone());
            match self.merged(&parents, &path[..end])? {
                Some(directory) => ancestry.push(directory),
                None => return Ok(false),
            }
        }
        Ok(true)
    }

    /// Returns the directory at `path`, if one of the layers that provide its parent directory contains it.
    fn merged(&self, parents: &[usize], path: &[u8]) -> Result<Option<Merged>, IoError> {
        let (mut layers, mut listed) = (Vec::new(), None);
        let mut opaque = false;
        for index in parents {
            let layer = &self.layers[*index];
            let dir = match open_in_root(&layer.root, path, DIRECTORY) {
                Ok(dir) => dir,
                Err(Errno::NOENT) => continue,
                // A whiteout, or a file that hides the directories below it.
                Err(Errno::NOTDIR | Errno::LOOP) => break,
                Err(errno) => return Err(errno).at("open a directory of", layer.path),
            };
            if !opaque {
                layers.push(*index);
            }
            if listed.is_none() && !layer.implied.contains(path) {
                listed = Some(*index);
            }
            // An opaque directory hides the content of lower layers, but not their attributes for the directory itself.
            opaque |= is_opaque(&dir);
            if opaque && listed.is_some() {
                break;
            }
        }
        let Some(top) = layers.first().copied() else { return Ok(None) };
        Ok(Some(Merged {
            path: path.to_vec(),
            layers,
            attribute_layer: listed.unwrap_or(top),
            copied: false,
        }))
    }

    /// Whether overlayfs would show wrong attributes for the last directory of `ancestry`.
    fn hides_attributes(&self, ancestry: &[Merged]) -> Result<bool, IoError> {
        let Some(directory) = ancestry.last() else { return Ok(false) };
        if directory.attribute_layer == directory.layers[0] {
            return Ok(false);
        }
        let layer = &self.layers[directory.attribute_layer];
        let look = || {
            let dir = open_in_root(&layer.root, &directory.path, DIRECTORY)?;
            let stat = rustix::fs::fstat(&dir)?;
            // Implied directories belong to root and have mode 0755 and no extended attributes.
            Ok::<_, Errno>(
                (stat.st_mode & 0o7777, stat.st_uid, stat.st_gid) != (0o755, 0, 0)
                    || !xattrs(&dir)?.is_empty(),
            )
        };
        look().at("look at a directory of", layer.path)
    }

    /// Copies a directory without its content and returns its times; `None` if it already exists.
    fn copy(&self, directory: &Merged, target: &OwnedFd) -> Result<Option<Timestamps>, Errno> {
        let path = directory.path.as_slice();
        match rustix::fs::mkdirat(target, path, Mode::from_raw_mode(0o700)) {
            Ok(()) => {}
            Err(Errno::EXIST) => return Ok(None),
            Err(errno) => return Err(errno),
        }
        let source = open_in_root(&self.layers[directory.attribute_layer].root, path, DIRECTORY)?;
        let copy = open_in_root(target, path, DIRECTORY)?;
        let times = copy_owner_and_mode(&source, &copy)?;
        copy_xattrs(&source, &copy)?;
        Ok(Some(times))
    }
}
