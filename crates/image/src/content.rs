//! Copies a directory of an image, for a volume that is mounted there.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use rustix::fs::{Gid, Mode, OFlags, Timespec, Timestamps, Uid};
use rustix::io::Errno;

use crate::durable::names_in;
use crate::merged::{self, Found, MergedDir};
use crate::prepare::Prepared;

impl Prepared {
    /// Copies the entries of a directory into an empty one, with their owners, permissions and times. Returns the owner
    /// of the directory, or `None` if the image has none at this path.
    pub fn copy_directory(&self, path: &str, to: &Path) -> io::Result<Option<(u32, u32)>> {
        copy_directory(&self.layers, path, to)
    }
}

fn copy_directory(layers: &[PathBuf], path: &str, to: &Path) -> io::Result<Option<(u32, u32)>> {
    let Found::Directory(directory) = merged::find(layers, path)? else { return Ok(None) };
    copy(&directory, to)?;
    let Some(top) = directory.first() else { return Ok(None) };
    let stat = rustix::fs::fstat(top)?;
    Ok(Some((stat.st_uid, stat.st_gid)))
}

fn copy(from: &MergedDir, to: &Path) -> io::Result<()> {
    for name in names(from)? {
        let path = to.join(OsStr::from_bytes(&name));
        match merged::look_up(from, &name)? {
            // Removed by a later layer, or a device.
            Found::Nothing => {}
            Found::Link(target) => symlink(OsStr::from_bytes(&target), &path)?,
            Found::File(file) => {
                let file = File::from(file);
                let mut new = File::create_new(&path)?;
                io::copy(&mut &file, &mut new)?;
                copy_attributes(&file.into(), &new)?;
            }
            Found::Directory(directory) => {
                fs::create_dir(&path)?;
                copy(&directory, &path)?;
                if let Some(top) = directory.first() {
                    copy_attributes(top, &File::open(&path)?)?;
                }
            }
        }
    }
    Ok(())
}

/// Returns the names in all layers of a directory.
fn names(directory: &MergedDir) -> io::Result<BTreeSet<Vec<u8>>> {
    let mut names = BTreeSet::new();
    for layer in directory.iter() {
        // The descriptors of roots are only for lookups.
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
        names.extend(names_in(&rustix::fs::openat(layer, ".", flags, Mode::empty())?)?);
    }
    Ok(names)
}

fn copy_attributes(from: &OwnedFd, to: &File) -> Result<(), Errno> {
    rustix::fs::futimens(to, &copy_owner_and_mode(from, to)?)
}

/// Returns the times of `from`, which callers set when the content of `to` is complete.
pub(crate) fn copy_owner_and_mode(from: &OwnedFd, to: impl AsFd) -> Result<Timestamps, Errno> {
    let stat = rustix::fs::fstat(from)?;
    rustix::fs::fchown(&to, Some(Uid::from_raw(stat.st_uid)), Some(Gid::from_raw(stat.st_gid)))?;
    // The mode is set last, because changing the owner clears some of its bits.
    rustix::fs::fchmod(&to, Mode::from_raw_mode(stat.st_mode))?;
    let time = Timespec { tv_sec: stat.st_mtime, tv_nsec: stat.st_mtime_nsec as _ };
    Ok(Timestamps { last_access: time, last_modification: time })
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};

    use super::*;

    #[test]
    fn all_layers_contribute() {
        let dir = tempfile::tempdir().unwrap();
        let layers = ["top", "bottom"].map(|name| dir.path().join(name));
        for layer in &layers {
            fs::create_dir_all(layer.join("data/sub")).unwrap();
            fs::write(layer.join("data/both"), layer.file_name().unwrap().as_bytes()).unwrap();
        }
        fs::write(layers[1].join("data/sub/below"), "below").unwrap();
        fs::set_permissions(layers[1].join("data/sub/below"), fs::Permissions::from_mode(0o640)).unwrap();
        chown(layers[0].join("data/sub"), Some(7), Some(8)).unwrap();
        symlink("../secret", layers[0].join("data/link")).unwrap();
        symlink("/data", layers[0].join("linked")).unwrap();

        let to = dir.path().join("to");
        fs::create_dir(&to).unwrap();
        assert_eq!(copy_directory(&layers, "/linked", &to).unwrap(), Some((0, 0)));
        assert_eq!(fs::read_to_string(to.join("both")).unwrap(), "top");
        assert_eq!(fs::read_to_string(to.join("sub/below")).unwrap(), "below");
        assert_eq!(fs::metadata(to.join("sub/below")).unwrap().mode() & 0o777, 0o640);
        let sub = fs::metadata(to.join("sub")).unwrap();
        assert_eq!((sub.uid(), sub.gid()), (7, 8));
        assert_eq!(fs::read_link(to.join("link")).unwrap(), Path::new("../secret"));
        assert_eq!(copy_directory(&layers, "/none", &to).unwrap(), None);
        assert_eq!(copy_directory(&layers, "/data/both", &to).unwrap(), None);
    }
}
