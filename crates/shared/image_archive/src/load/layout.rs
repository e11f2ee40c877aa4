//! Reads an OCI image layout directory, and copies only the files that the documents refer to.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use image_name::TaggedName;
use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;

use super::{LoadError, Source, stage_error};
use crate::blob::{Staged, Staging};
use crate::io_error::At;

#[derive(Debug)]
pub(super) struct LayoutDir<'a> {
    dir: File,
    path: &'a Path,
    staging: &'a mut Staging,
    /// The files that were copied already: images share layers.
    taken: BTreeMap<String, Staged>,
}

impl<'a> LayoutDir<'a> {
    pub(super) fn open(path: &'a Path, staging: &'a mut Staging) -> Result<LayoutDir<'a>, LoadError> {
        let dir = File::open(path).at("open", path)?;
        let mut layout = LayoutDir { dir, path, staging, taken: BTreeMap::new() };
        match layout.take("index.json")? {
            Some(_) => Ok(layout),
            None => Err(LoadError::NotALayout { path: path.to_owned() }),
        }
    }

    /// Opens a file, unless links lead out of the layout. Otherwise an unpacked foreign archive could make this process
    /// read other files.
    fn open_inside(&self, path: &Path) -> io::Result<File> {
        let resolved = path.canonicalize()?;
        let inside = resolved.strip_prefix(self.path.canonicalize()?).map_err(|_| Errno::NOENT)?;
        // A link that has appeared meanwhile is refused. Opening a fifo must not wait for a writer.
        let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let mut opened = self.dir.try_clone()?;
        for name in inside {
            opened = rustix::fs::openat(&opened, name, flags, Mode::empty())?.into();
            if opened.metadata()?.is_dir() && opened.metadata()?.dev() != self.dir.metadata()?.dev() {
                return Err(Errno::XDEV.into());
            }
        }
        Ok(opened)
    }
}

/// Returns the repository name for a layout directory, if its own name is a valid one.
pub(super) fn repository(dir: &Path) -> Option<String> {
    let dir = dir.canonicalize().ok()?;
    let name: TaggedName = format!("{}:x", dir.file_name()?.to_str()?).parse().ok()?;
    Some(name.repository().to_owned())
}

impl Source for LayoutDir<'_> {
    fn take(&mut self, path: &str) -> Result<Option<Staged>, LoadError> {
        if let Some(staged) = self.taken.get(path) {
            return Ok(Some(staged.clone()));
        }
        let full = self.path.join(path);
        let file = match self.open_inside(&full) {
            Err(error)
                if matches!(
                    Errno::from_io_error(&error),
                    Some(Errno::NOENT | Errno::NOTDIR | Errno::LOOP)
                ) =>
            {
                return Ok(None);
            }
            opened => opened.at("open", &full)?,
        };
        if !file.metadata().at("look at", &full)?.is_file() {
            return Ok(None);
        }
        let staged = self.staging.add(file).map_err(|error| stage_error(error, &full.to_string_lossy()))?;
        self.taken.insert(path.to_owned(), staged.clone());
        Ok(Some(staged))
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn links_are_followed_only_inside_the_layout() {
        let home = tempfile::tempdir().unwrap();
        let dir = home.path().join("layout");
        fs::create_dir_all(dir.join("blobs")).unwrap();
        fs::write(dir.join("index.json"), "{}").unwrap();
        fs::write(home.path().join("other"), "text").unwrap();
        symlink("../index.json", dir.join("blobs/inside")).unwrap();
        symlink("..", dir.join("up")).unwrap();
        symlink("loop", dir.join("loop")).unwrap();
        symlink(home.path().join("other"), dir.join("absolute")).unwrap();
        let mut staging = Staging::create(home.path().join("staging"), 100).unwrap();
        let mut layout = LayoutDir::open(&dir, &mut staging).unwrap();
        assert_eq!(layout.take("blobs/inside").unwrap().unwrap().size, 2);
        for path in ["up/other", "../other", "absolute", "loop", "blobs", "index.json/below", "missing"] {
            assert!(layout.take(path).unwrap().is_none(), "{path}");
        }
    }
}
