//! Creates folders in volumes that containers may use at the same time.
//!
//! Paths are resolved by the kernel beneath the volume (openat2(2), RESOLVE_BENEATH), and all changes go through
//! descriptors. So a symbolic link never leads out of the volume, even if it is exchanged meanwhile. Content is written
//! under a temporary name first, so that a full disk or a crash leaves no folder with a part of it.

use std::fs::{File, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::Path;

use file_tree::removal;
use parking_lot::MutexGuard;
use rustix::fs::{Mode, OFlags, RenameFlags, ResolveFlags};
use rustix::io::Errno;

use super::{CopyName, Owner, VolumeStore};

/// The name of a folder that is being filled.
pub(super) const DRAFT: &str = ".wharf-new";

/// How often a path is resolved while renames anywhere on the host disturb that.
const MAX_LOOKUPS: usize = 1_000;

impl VolumeStore {
    /// Creates a folder at a relative path in a volume, with the content that `fill` writes. Does nothing if a file or
    /// a folder is there. Missing parents get the owner of the volume.
    pub fn create_folder(
        &self,
        name: &CopyName,
        path: &Path,
        fill: impl FnOnce(&File) -> io::Result<Owner>,
    ) -> io::Result<()> {
        let volume = File::open(self.path(name))?;
        if find(&volume, path, OFlags::PATH)?.is_some() {
            return Ok(());
        }
        let _drafts = self.lock_drafts();
        let (Some(parent), Some(last)) = (path.parent(), path.file_name()) else {
            return Err(Errno::INVAL.into());
        };
        let parent = create_parents(&volume, parent)?;
        with_draft(&parent, |draft| {
            give(draft, fill(draft)?)?;
            rustix::fs::syncfs(draft)?;
            match rustix::fs::renameat_with(&parent, DRAFT, &parent, last, RenameFlags::NOREPLACE) {
                Err(Errno::EXIST) => existing(&volume, path, OFlags::PATH).map(drop),
                other => Ok(other?),
            }
        })
    }

    pub(super) fn lock_drafts(&self) -> MutexGuard<'_, ()> {
        self.drafts.lock()
    }
}

/// Calls `work` with an empty folder in `parent`, and removes what is left of it afterwards.
pub(super) fn with_draft(parent: &File, work: impl FnOnce(&File) -> io::Result<()>) -> io::Result<()> {
    removal::remove(parent, DRAFT.as_bytes())?;
    rustix::fs::mkdirat(parent, DRAFT, Mode::RWXU)?;
    let outcome = existing(parent, Path::new(DRAFT), OFlags::DIRECTORY | OFlags::NOFOLLOW)
        .and_then(|draft| work(&draft));
    let removed = removal::remove(parent, DRAFT.as_bytes());
    outcome.and(removed.map_err(io::Error::from))
}

pub(super) fn create_parents(volume: &File, path: &Path) -> io::Result<File> {
    if let Some(found) = find(volume, path, OFlags::DIRECTORY)? {
        return Ok(found);
    }
    let (Some(parent), Some(last)) = (path.parent(), path.file_name()) else {
        return Err(Errno::NOENT.into());
    };
    match rustix::fs::mkdirat(create_parents(volume, parent)?, last, Mode::RWXU) {
        Err(Errno::EXIST) => return existing(volume, path, OFlags::DIRECTORY),
        other => other?,
    }
    let (new, top) = (existing(volume, path, OFlags::DIRECTORY)?, volume.metadata()?);
    give(&new, Owner { uid: top.uid(), gid: top.gid(), mode: 0o755 })?;
    Ok(new)
}

/// Opens a path beneath a folder. Returns `None` if nothing is there.
pub(super) fn find(top: &File, path: &Path, flags: OFlags) -> io::Result<Option<File>> {
    let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_MAGICLINKS;
    for _ in 0..MAX_LOOKUPS {
        let flags = flags | OFlags::CLOEXEC;
        return match rustix::fs::openat2(top, Path::new(".").join(path), flags, Mode::empty(), resolve) {
            // A concurrent rename could have affected the path.
            Err(Errno::AGAIN) => continue,
            Err(Errno::NOENT) => Ok(None),
            Err(Errno::XDEV) => Err(io::Error::other("a symbolic link leads out of the volume")),
            other => Ok(Some(other?.into())),
        };
    }
    Err(Errno::AGAIN.into())
}

/// Opens a path whose last name exists.
pub(super) fn existing(top: &File, path: &Path, flags: OFlags) -> io::Result<File> {
    find(top, path, flags)?.ok_or_else(|| io::Error::other("a symbolic link leads nowhere"))
}

pub(super) fn give(folder: &File, Owner { uid, gid, mode }: Owner) -> io::Result<()> {
    fchown(folder, Some(uid), Some(gid))?;
    folder.set_permissions(Permissions::from_mode(mode))
}

#[cfg(test)]
pub(super) mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;
    use std::path::PathBuf;

    use super::*;
    use crate::Claim;

    pub(crate) const ROOT: Owner = Owner { uid: 0, gid: 0, mode: 0o755 };

    pub(crate) fn volume(dir: &Path) -> (VolumeStore, CopyName, PathBuf) {
        let store = VolumeStore::open(&dir.join("volumes"), &dir.join("marks")).unwrap();
        let name: CopyName = "shop.data.1.a".parse().unwrap();
        let path = store.create(&name, ROOT).unwrap();
        (store, name, path)
    }

    fn content(uid: u32) -> impl FnOnce(&File) -> io::Result<Owner> {
        move |draft| {
            rustix::fs::mkdirat(draft, format!("of-{uid}"), Mode::RWXU)?;
            Ok(Owner { uid, gid: uid, mode: 0o700 })
        }
    }

    fn full_disk(draft: &File) -> io::Result<Owner> {
        content(1)(draft).and(Err(Errno::NOSPC.into()))
    }

    pub(crate) fn look(path: &Path) -> (u32, Vec<String>) {
        let names =
            fs::read_dir(path).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
        (path.metadata().unwrap().uid(), names.collect())
    }

    #[test]
    fn a_folder_is_created_once_and_only_with_all_its_content() {
        let dir = tempfile::tempdir().unwrap();
        let (store, name, path) = volume(dir.path());
        assert!(store.create_folder(&name, Path::new("a/b"), full_disk).is_err());
        assert_eq!(look(&path.join("a")), (0, vec![]));
        for uid in [7, 8] {
            store.create_folder(&name, Path::new("a/b"), content(uid)).unwrap();
            assert_eq!(look(&path.join("a/b")), (7, vec!["of-7".to_owned()]));
        }
    }

    #[test]
    fn links_are_followed_only_within_the_volume() {
        let dir = tempfile::tempdir().unwrap();
        let (store, name, path) = volume(dir.path());
        let outside = dir.path().join("outside");
        fs::create_dir(&outside).and_then(|()| fs::create_dir(path.join("real"))).unwrap();
        let links = [("absolute", outside.to_str().unwrap()), ("up", "../../outside"), ("dangling", "none")];
        for (link, target) in links {
            symlink(target, path.join(link)).unwrap();
            for below in [Path::new(link), &Path::new(link).join("new")] {
                let refused = store.create_folder(&name, below, content(7)).unwrap_err().to_string();
                assert!(refused.starts_with("a symbolic link leads"), "{below:?}: {refused}");
                let copy = |_: &File| Ok(());
                assert!(
                    store.fill_folder(&name, below, Claim::Strong(ROOT), Some(copy)).is_err(),
                    "{below:?}"
                );
            }
        }
        assert_eq!(look(&outside), (0, vec![]));
        symlink("real", path.join("inside")).unwrap();
        store.create_folder(&name, Path::new("inside/new"), content(7)).unwrap();
        assert!(path.join("real/new/of-7").is_dir());
    }
}
