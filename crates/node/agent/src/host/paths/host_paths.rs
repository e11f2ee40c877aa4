//! Creates the host paths of a replica that have `create` and are missing. `guard.rs` has checked them before.
//!
//! A new directory belongs to the user of the container that writes to it, like a new volume. Its parents belong to
//! root. Owners on the disk are the ids in the container, because host paths are id-mapped or the ids are the same.
//!
//! Containers and users of the host can change parts of such a path. So the path is walked with descriptors, and only
//! through symbolic links that neither can have made.

use std::{
    ffi::OsStr,
    fs::{File, Permissions},
    io,
    os::unix::{
        ffi::OsStrExt,
        fs::{MetadataExt, PermissionsExt, fchown},
    },
    path::Path,
    sync::atomic::{AtomicU64, Ordering},
};

use model::{Assignment, Mount, Name};
use rustix::{
    fs::{AtFlags, Mode, OFlags, RenameFlags},
    io::Errno,
};

use super::{GuardError, granted_folders::Confined};

pub(super) const ROOT: (u32, u32) = (0, 0);

/// The limit of the kernel for one path. Source: path_resolution(7).
const MAX_LINKS: u32 = 40;

/// `ids_of` returns the user and the group of a container.
pub(in crate::host) fn create(
    assignment: &Assignment,
    ids_of: impl Fn(&Name) -> Option<(u32, u32)>,
) -> Result<(), GuardError> {
    let template = &assignment.template;
    let (mut paths, mut writable) = (Vec::new(), Vec::new());
    for container in [&template.main].into_iter().chain(&template.sidecars).chain(&template.init) {
        for mount in &container.mounts {
            let Mount::HostPath { source, read_only, create, .. } = mount else { continue };
            paths.extend(create.then_some((Path::new(source), *read_only, &container.name)));
            writable.extend((!read_only).then_some(Path::new(source)));
        }
    }
    // Parents come first, so that they get their own owners. Then writers come before readers.
    paths.sort_by_key(|(path, read_only, _)| (*path, *read_only));
    for (path, read_only, container) in paths {
        let owner = ids_of(container).filter(|_| !read_only).unwrap_or(ROOT);
        let created = match Confined::of(assignment.restriction.as_deref(), path) {
            Some(confined) => {
                create_directory(confined.top, ROOT, &writable).and_then(|()| confined.create(owner))
            }
            None => create_directory(path, owner, &writable),
        };
        created.map_err(|source| GuardError::Create {
            container: container.clone(),
            path: path.to_owned(),
            source,
        })?;
    }
    Ok(())
}

fn create_directory(path: &Path, owner: (u32, u32), writable: &[&Path]) -> io::Result<()> {
    if path.try_exists()? {
        return Ok(());
    }
    let writable = writable.iter().filter_map(|path| path.metadata().ok());
    let writable = writable.map(|found| (found.dev(), found.ino())).collect();
    let mut walk = Walk { at: File::open("/")?, writable, is_exposed: false, links: 0 };
    let mut names = path.iter().peekable();
    while let Some(name) = names.next() {
        if !walk.enter(name)? {
            create_in(&walk.at, name, if names.peek().is_some() { ROOT } else { owner })?;
            walk.enter(name)?.then_some(()).ok_or(Errno::NOENT)?;
        }
    }
    Ok(())
}

struct Walk {
    at: File,
    /// Device and inode of the host paths to which the replica can write.
    writable: Vec<(u64, u64)>,
    /// Whether the walk is below one of them.
    is_exposed: bool,
    links: u32,
}

impl Walk {
    /// Goes to an entry of the current directory, or to `/`. Returns `false` if there is no such entry.
    fn enter(&mut self, name: &OsStr) -> io::Result<bool> {
        let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let entry = match rustix::fs::openat(&self.at, name, flags, Mode::empty()) {
            Err(Errno::NOENT) => return Ok(false),
            other => File::from(other?),
        };
        let found = entry.metadata()?;
        if !found.is_symlink() {
            self.is_exposed |= self.writable.contains(&(found.dev(), found.ino()));
            self.at = entry;
            return Ok(true);
        }
        let refused = |reason| io::Error::other(format!("the symbolic link {name:?} {reason}"));
        if self.is_exposed || found.uid() != 0 || self.at.metadata()?.uid() != 0 {
            return Err(refused(
                "can be changed by a container or a user; write the path without it, or create the directory yourself",
            ));
        }
        self.links += 1;
        if self.links > MAX_LINKS {
            return Err(Errno::LOOP.into());
        }
        let target = rustix::fs::readlinkat(&entry, "", Vec::new())?;
        for part in Path::new(OsStr::from_bytes(target.as_bytes())) {
            self.enter(part)?.then_some(()).ok_or_else(|| refused("leads nowhere"))?;
        }
        Ok(true)
    }
}

/// Creates a directory under a temporary name first, so that a crash cannot leave it with the wrong owner.
pub(super) fn create_in(parent: &File, name: &OsStr, owner: (u32, u32)) -> io::Result<()> {
    static COUNT: AtomicU64 = AtomicU64::new(0);
    let draft = format!(".wharf-new-{}-{}", std::process::id(), COUNT.fetch_add(1, Ordering::Relaxed));
    rustix::fs::mkdirat(parent, &draft, Mode::RWXU)?;
    let outcome = give(parent, &draft, owner).and_then(|()| {
        match rustix::fs::renameat_with(parent, &draft, parent, name, RenameFlags::NOREPLACE) {
            // Another replica was faster.
            Err(Errno::EXIST) => Ok(()),
            // NFS lacks the flag. Without it, at most an empty directory is replaced.
            Err(Errno::INVAL) => Ok(rustix::fs::renameat(parent, &draft, parent, name)?),
            other => Ok(other?),
        }
    });
    let _renamed = rustix::fs::unlinkat(parent, &draft, AtFlags::REMOVEDIR);
    outcome
}

fn give(parent: &File, name: &str, (uid, gid): (u32, u32)) -> io::Result<()> {
    let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let new = File::from(rustix::fs::openat(parent, name, flags, Mode::empty())?);
    let given = new.set_permissions(Permissions::from_mode(0o755));
    match given.and_then(|()| fchown(&new, Some(uid), Some(gid))) {
        // Some file systems, such as FAT and SMB, have one owner and mode for all files.
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Ok(()),
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use std::{
        fs,
        os::unix::fs::{chown, symlink},
    };

    use super::*;

    #[test]
    fn creates_directories_only_through_links_that_root_of_the_host_controls() {
        let dir = tempfile::tempdir().unwrap();
        let at = |path: &str| dir.path().join(path);
        for folder in ["app", "home", "other"] {
            fs::create_dir(at(folder)).unwrap();
        }
        chown(at("home"), Some(1000), None).unwrap();
        let links = [("app/out", "other"), ("home/out", "other"), ("indirect", "app/out"), ("good", "other")];
        for (link, target) in links.into_iter().chain([("dangling", "none")]) {
            symlink(at(target), at(link)).unwrap();
        }
        let create = |path: &str| create_directory(&at(path), (7, 8), &[&at("app")]);
        for path in ["app/out/x", "home/out/x", "indirect/x", "dangling", "dangling/x"] {
            let refused = create(path).unwrap_err().to_string();
            assert!(refused.starts_with("the symbolic link"), "{path}: {refused}");
        }
        create("good/a/b").unwrap();
        let owner = |path| at(path).metadata().map(|found| (found.uid(), found.gid())).unwrap();
        assert_eq!(["other/a", "other/a/b"].map(owner), [(0, 0), (7, 8)]);
        assert_eq!(fs::read_dir(at("other")).unwrap().count(), 1);
    }
}
