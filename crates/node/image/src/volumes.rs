//! Keeps the volumes that an image declares, or all files of a container, when the container is started again.
//!
//! A container writes to the `upper` directory of its snapshot. When it has ended, its volumes are moved out of that
//! directory, and later into the snapshot of the next container. Both are renames, independent of the amount of data.
//! Parent directories are recreated with the same attributes. The layers below are the same, so overlayfs merges the
//! volumes as before.
//!
//! A volume is located by its literal path. One below a symbolic link of the image is not found, and does not outlive
//! its container.
//!
//! A snapshot that is marked as whole passes to the next container as it is, with its volumes.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};

use image_archive::{At, IoError};
use rustix::fs::{Mode, OFlags, RenameFlags, XattrFlags};
use rustix::io::Errno;
use rustix::path::Arg;

use crate::content::copy_owner_and_mode;
use crate::error::Error;
use crate::merged;
use crate::prepare::Prepared;
use crate::snapshot::Snapshot;
use crate::store::Store;

/// The file of a snapshot that lists the paths of its volumes, each terminated by a NUL.
const LIST: &str = "volumes";
/// The empty file that marks a snapshot as whole.
const WHOLE: &str = "whole";
/// The directory in `work` that the kernel creates for a volatile overlay, which ignores all syncs. It refuses to mount
/// the snapshot again. Source: overlayfs.rst of the kernel's documentation.
const VOLATILE: &str = "work/incompat";
/// Overlayfs marks directories with this attribute whose entries came from a lower layer, and then reads their inode
/// numbers from there.
const IMPURE_XATTR: &str = "trusted.overlay.impure";

impl Store {
    /// Creates the snapshot of a container with these volumes, from the files that [`Store::keep_files`] stored in `kept`.
    pub fn continue_snapshot(&self, id: &str, volumes: &[String], kept: &str) -> Result<Snapshot, Error> {
        let (from, path) = (self.snapshot_path(kept)?, self.snapshot_path(id)?);
        // Written first, so that a crash cannot leave the volumes in a snapshot that does not list them.
        if let Some(snapshot) = self.snapshot(kept)? {
            declare(&snapshot, volumes)?;
            fs::rename(&from, &path).at("rename", &from)?;
            return Ok(Snapshot { upper: path.join("upper"), work: path.join("work") });
        }
        let snapshot = self.create_snapshot(id)?;
        declare(&snapshot, volumes)?;
        Ok(snapshot)
    }

    /// Decides whether all files of a snapshot outlive its container, or only its volumes. A volatile snapshot is
    /// synced before it becomes whole, so its container must have ended.
    pub fn set_whole(&self, id: &str, is_whole: bool) -> Result<(), Error> {
        let Some(snapshot) = self.snapshot(id)? else { return Ok(()) };
        if is_whole && self.is_volatile(id)? {
            let (upper, volatile) = (&snapshot.upper, snapshot.work.join(VOLATILE));
            rustix::fs::syncfs(File::open(upper).at("open", upper)?).at("sync", upper)?;
            fs::remove_dir_all(&volatile).at("remove", &volatile)?;
        }
        let mark = snapshot.upper.with_file_name(WHOLE);
        match (is_whole, mark.exists()) {
            (true, false) => drop(File::create(&mark).at("create", &mark)?),
            (false, true) => fs::remove_file(&mark).at("remove", &mark)?,
            (true, true) | (false, false) => {}
        }
        Ok(())
    }

    /// Whether the overlay of a snapshot has ignored syncs, so that its files may be damaged after a crash of the host.
    pub fn is_volatile(&self, id: &str) -> Result<bool, Error> {
        Ok(self.snapshot(id)?.is_some_and(|snapshot| snapshot.work.join(VOLATILE).exists()))
    }

    /// Creates the volume directories in a new snapshot that the image does not contain, as Docker does.
    pub fn make_volumes(&self, id: &str, image: &Prepared) -> Result<(), Error> {
        let Some(to) = self.snapshot(id)? else { return Ok(()) };
        let root = File::open(&to.upper).at("open", &to.upper)?;
        for volume in &image.config.volumes {
            let path = to.upper.join(volume.trim_start_matches('/'));
            make_missing(&image.layers, &root, volume).at("make the volume", &path)?;
        }
        Ok(())
    }

    /// Whether a snapshot may contain files that outlive its container.
    pub fn has_files_to_keep(&self, id: &str) -> Result<bool, Error> {
        let has = |snapshot: Snapshot| {
            [LIST, WHOLE].iter().any(|name| snapshot.upper.with_file_name(name).exists())
        };
        Ok(self.snapshot(id)?.is_some_and(has))
    }

    /// Moves the files that outlive an ended container to `kept`, a snapshot without a container. After an error, the
    /// next call moves the rest.
    pub fn keep_files(&self, id: &str, kept: &str) -> Result<(), Error> {
        let Some(from) = self.snapshot(id)? else { return Ok(()) };
        let volumes = listed(&from)?;
        if from.upper.with_file_name(WHOLE).exists() {
            if let Some(earlier) = self.snapshot(kept)? {
                move_all(&earlier, &from, &volumes)?;
                self.remove_snapshot(kept)?;
            }
            let path = self.snapshot_path(id)?;
            return Ok(fs::rename(&path, self.snapshot_path(kept)?).at("rename", &path)?);
        }
        if volumes.is_empty() {
            return Ok(());
        }
        let to = match self.snapshot(kept)? {
            Some(there) => there,
            None => self.create_snapshot(kept)?,
        };
        move_all(&from, &to, &volumes)
    }
}

/// Lists the volumes of a snapshot durably, because they could not be found after a power failure otherwise.
fn declare(snapshot: &Snapshot, volumes: &[String]) -> Result<(), IoError> {
    if volumes.is_empty() || listed(snapshot)? == volumes {
        return Ok(());
    }
    let list = snapshot.upper.with_file_name(LIST);
    let text: String = volumes.iter().map(|path| format!("{path}\0")).collect();
    File::create(&list)
        .and_then(|mut file| file.write_all(text.as_bytes()).and(file.sync_all()))
        .at("write", &list)
}

/// Returns the volumes that were declared for a snapshot.
fn listed(snapshot: &Snapshot) -> Result<Vec<String>, IoError> {
    let list = snapshot.upper.with_file_name(LIST);
    match fs::read_to_string(&list) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        text => Ok(text.at("read", &list)?.split_terminator('\0').map(str::to_owned).collect()),
    }
}

/// Returns the inode numbers of the volume directories in a snapshot.
pub(crate) fn inodes(snapshot: &Snapshot) -> Result<BTreeSet<u64>, IoError> {
    let mut found = BTreeSet::new();
    for volume in listed(snapshot)? {
        let path = snapshot.upper.join(volume.trim_start_matches('/'));
        let root = File::open(&snapshot.upper).at("open", &snapshot.upper)?.into();
        if let Some(directory) = below(root, &volume).at("open", &path)? {
            found.insert(rustix::fs::fstat(&directory).at("look at", &path)?.st_ino);
        }
    }
    Ok(found)
}

/// Opens the directory at a path, if it exists. No link is followed.
fn below(mut root: OwnedFd, path: &str) -> Result<Option<OwnedFd>, Errno> {
    let Some(names) = names(path).filter(|names| !names.is_empty()) else { return Ok(None) };
    for name in names {
        let Some(next) = directory(&root, name.as_bytes())? else { return Ok(None) };
        root = next;
    }
    Ok(Some(root))
}

fn move_all(from: &Snapshot, to: &Snapshot, volumes: &[String]) -> Result<(), Error> {
    let root = |snapshot: &Snapshot| File::open(&snapshot.upper).at("open", &snapshot.upper);
    let (from_root, to_root) = (root(from)?, root(to)?);
    for volume in volumes {
        let path = from.upper.join(volume.trim_start_matches('/'));
        move_directory(from_root.as_fd().try_clone_to_owned().at("open", &path)?, &to_root, volume)
            .at("move the volume", &path)?;
    }
    Ok(())
}

/// Moves a directory, if it exists. No link is followed, because the container may have created one.
fn move_directory(mut from: OwnedFd, to: &File, path: &str) -> Result<(), Errno> {
    let mut to = to.as_fd().try_clone_to_owned().map_err(|_| Errno::MFILE)?;
    let Some(names) = names(path) else { return Ok(()) };
    let Some((last, parents)) = names.split_last() else { return Ok(()) };
    for name in parents {
        let Some(next) = directory(&from, name.as_bytes())? else { return Ok(()) };
        to = match directory(&to, name.as_bytes())? {
            Some(there) => there,
            None => make_alike(&next, &to, name)?,
        };
        from = next;
    }
    match directory(&from, last.as_bytes())? {
        Some(_) => rustix::fs::renameat_with(&from, *last, &to, *last, RenameFlags::NOREPLACE),
        None => Ok(()),
    }
}

/// Splits a path into names; `None` if it contains `..`.
fn names(path: &str) -> Option<Vec<&OsStr>> {
    let name = |component| match component {
        Component::Normal(name) => Some(Some(name)),
        Component::RootDir | Component::CurDir => Some(None),
        Component::ParentDir | Component::Prefix(_) => None,
    };
    let names: Option<Vec<Option<&OsStr>>> = Path::new(path).components().map(name).collect();
    names.map(|names| names.into_iter().flatten().collect())
}

/// Creates a directory that the layers do not contain. Existing parent directories keep their attributes.
fn make_missing(layers: &[PathBuf], upper: &File, path: &str) -> Result<(), Errno> {
    let Some(names) = names(path) else { return Ok(()) };
    let Some(there) = merged::directories(layers, &names)? else { return Ok(()) };
    if there.len() == names.len() {
        return Ok(());
    }
    let mut at = rustix::io::dup(upper)?;
    for (depth, name) in names.into_iter().enumerate() {
        at = match (directory(&at, name.as_bytes())?, there.get(depth)) {
            (Some(found), _) => found,
            (None, Some(like)) => make_alike(like, &at, name)?,
            (None, None) => {
                rustix::fs::mkdirat(&at, name.as_bytes(), Mode::from_raw_mode(0o755))?;
                let made = directory(&at, name.as_bytes())?.ok_or(Errno::NOENT)?;
                // Sets the mode independently of the umask.
                rustix::fs::fchmod(&made, Mode::from_raw_mode(0o755))?;
                made
            }
        };
    }
    Ok(())
}

/// Opens an entry if it is a directory, and not a link to one.
pub(crate) fn directory(parent: &OwnedFd, name: impl Arg) -> Result<Option<OwnedFd>, Errno> {
    let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    match rustix::fs::openat(parent, name, flags, Mode::empty()) {
        Ok(found) => Ok(Some(found)),
        Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => Ok(None),
        Err(errno) => Err(errno),
    }
}

/// Creates a directory with the owner and mode of another one.
fn make_alike(like: &OwnedFd, parent: &OwnedFd, name: &OsStr) -> Result<OwnedFd, Errno> {
    rustix::fs::mkdirat(parent, name.as_bytes(), Mode::from_raw_mode(0o700))?;
    let made = directory(parent, name.as_bytes())?.ok_or(Errno::NOENT)?;
    copy_owner_and_mode(like, &made)?;
    if rustix::fs::fgetxattr(like, IMPURE_XATTR, &mut [0_u8; 8]).is_ok() {
        rustix::fs::fsetxattr(&made, IMPURE_XATTR, b"y", XattrFlags::empty())?;
    }
    Ok(made)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};

    use super::*;

    #[test]
    fn only_volumes_outlive_a_container() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open(dir.path()).unwrap();
        let volumes = ["/var/lib/db", "/never/there", "/", "/../escape", "/link/db"].map(str::to_owned);
        let outside = dir.path().join("outside");
        fs::create_dir_all(outside.join("db")).unwrap();

        let first = store.continue_snapshot("first", &volumes, "kept").unwrap().upper;
        fs::create_dir_all(first.join("var/lib/db")).unwrap();
        fs::set_permissions(first.join("var/lib"), fs::Permissions::from_mode(0o1711)).unwrap();
        fs::write(first.join("var/lib/db/table"), "rows").unwrap();
        fs::write(first.join("var/lib/other"), "gone").unwrap();
        symlink(&outside, first.join("link")).unwrap();
        store.keep_files("first", "kept").unwrap();
        store.keep_files("first", "kept").unwrap();
        store.remove_snapshot("first").unwrap();

        let second = store.continue_snapshot("second", &volumes, "kept").unwrap().upper;
        assert_eq!(fs::read_to_string(second.join("var/lib/db/table")).unwrap(), "rows");
        assert_eq!(fs::metadata(second.join("var/lib")).unwrap().mode() & 0o7777, 0o1711);
        assert!(!second.join("var/lib/other").exists() && !second.join("link").exists());
        assert!(outside.join("db").exists(), "a link of the container was followed");
        // A container without volumes leaves nothing.
        store.create_snapshot("plain").unwrap();
        store.keep_files("plain", "other").unwrap();
        assert_eq!(store.snapshots().unwrap(), ["plain", "second"]);
    }

    #[test]
    fn a_whole_snapshot_passes_on_all_files_until_it_is_unmarked() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open(dir.path()).unwrap();
        let volumes = ["/db".to_owned()];
        let first = store.continue_snapshot("first", &volumes, "kept").unwrap();
        fs::create_dir(first.upper.join("db")).unwrap();
        fs::write(first.upper.join("own"), "rows").unwrap();
        fs::create_dir_all(first.work.join("work/incompat/volatile")).unwrap();
        store.set_whole("first", true).unwrap();
        store.keep_files("first", "kept").unwrap();

        let second = store.continue_snapshot("second", &volumes, "kept").unwrap().upper;
        assert_eq!(fs::read_to_string(second.join("own")).unwrap(), "rows");
        assert!(!store.is_volatile("second").unwrap());
        store.set_whole("second", false).unwrap();
        store.keep_files("second", "kept").unwrap();

        let third = store.continue_snapshot("third", &volumes, "kept").unwrap().upper;
        assert!(third.join("db").exists() && !third.join("own").exists());
    }

    #[test]
    fn missing_volume_directories_are_created_below_unchanged_parents() {
        let dir = tempfile::tempdir().unwrap();
        let [layer, upper] = ["layer", "upper"].map(|name| dir.path().join(name));
        fs::create_dir_all(layer.join("tmp/there")).unwrap();
        fs::set_permissions(layer.join("tmp"), fs::Permissions::from_mode(0o1777)).unwrap();
        symlink("/tmp", layer.join("link")).unwrap();
        fs::create_dir(&upper).unwrap();
        let root = File::open(&upper).unwrap();
        for path in ["/tmp/there", "/link/x", "/", "/tmp/../x"] {
            make_missing(std::slice::from_ref(&layer), &root, path).unwrap();
            assert_eq!(fs::read_dir(&upper).unwrap().count(), 0, "{path}");
        }
        make_missing(&[layer], &root, "/tmp/a/b").unwrap();
        let mode = |path: &str| fs::metadata(upper.join(path)).unwrap().mode() & 0o7777;
        assert_eq!((mode("tmp"), mode("tmp/a"), mode("tmp/a/b")), (0o1777, 0o755, 0o755));
    }
}
