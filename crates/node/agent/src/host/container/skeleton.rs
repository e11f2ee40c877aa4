//! The lowest layer of every container: the mount points that all containers need, and the files that Docker adds.
//!
//! Few images have all of them. Creating them in the container's own layer would copy `/etc` at each start and cost an
//! inode for each, half as much as the mounts themselves. Files of the image hide those of this layer.

use std::{
    fs::{self, File, Permissions},
    io,
    os::unix::fs::{PermissionsExt, symlink},
    path::Path,
};

use crate::host::{HostError, make_dir};

const DIRECTORIES: [&str; 4] = ["dev", "etc", "proc", "sys"];
/// The files of `etc.rs`, and the one by which programs recognize a container, with their modes.
const FILES: [(&str, u32); 4] =
    [("etc/hostname", 0o644), ("etc/hosts", 0o644), ("etc/resolv.conf", 0o644), (".dockerenv", 0o755)];

/// Creates the missing files and directories. Existing ones must not change, because running containers have them
/// mounted.
pub(in crate::host) fn make(path: &Path) -> Result<(), HostError> {
    for directory in DIRECTORIES {
        let directory = path.join(directory);
        make_dir(&directory)?;
        allow(&directory, 0o755)?;
    }
    for (file, mode) in FILES {
        let file = path.join(file);
        // Truncating the file would be a change.
        let made = File::options().create(true).append(true).open(&file);
        made.map_err(|source| HostError::Write { path: file.clone(), source })?;
        allow(&file, mode)?;
    }
    let mtab = path.join("etc/mtab");
    match mtab.is_symlink() {
        true => Ok(()),
        false => symlink("/proc/mounts", &mtab).map_err(|source| HostError::Write { path: mtab, source }),
    }
}

/// Sets the mode that containers see, regardless of the umask.
fn allow(path: &Path, mode: u32) -> Result<(), HostError> {
    let set = || -> io::Result<()> {
        match fs::metadata(path)?.permissions().mode() & 0o7777 == mode {
            true => Ok(()),
            false => fs::set_permissions(path, Permissions::from_mode(mode)),
        }
    };
    set().map_err(|source| HostError::Write { path: path.to_owned(), source })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn creates_missing_files_without_changing_existing_ones() {
        let dir = tempfile::tempdir().unwrap();
        make(dir.path()).unwrap();
        let hosts = dir.path().join("etc/hosts");
        let changed = fs::metadata(&hosts).unwrap().modified().unwrap();
        fs::remove_dir(dir.path().join("proc")).unwrap();
        make(dir.path()).unwrap();
        assert_eq!(fs::metadata(&hosts).unwrap().modified().unwrap(), changed);
        let mode = |name: &str| fs::metadata(dir.path().join(name)).unwrap().permissions().mode() & 0o7777;
        assert_eq!(DIRECTORIES.map(mode), [0o755; 4]);
        assert_eq!(FILES.map(|(name, _)| (name, mode(name))), FILES);
        assert_eq!(fs::read_link(dir.path().join("etc/mtab")).unwrap(), Path::new("/proc/mounts"));
    }
}
