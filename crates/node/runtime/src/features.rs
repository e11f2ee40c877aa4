//! Detects which newer system calls and options the kernel supports. This happens once, when the runtime is forked.
//!
//! Features are tried instead of derived from the version: distributions backport features, and sandboxes remove them.
//! The oldest supported kernel is 5.10. For each later feature there is an older method, which is documented with its
//! cost where it is used.
//!
//! `WHARF_WITHOUT` lists features, or `all`, that are not used even if they exist. Tests use it to run the older
//! methods on new kernels, and users can avoid kernel bugs with it.

use std::fs;
use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use rustix::fs::{Mode, OFlags};
use rustix::mount::{FsMountFlags, FsOpenFlags, MountAttrFlags, OpenTreeFlags};

use crate::failure::proves_lack_of_support;
use crate::sys;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Features {
    /// Adding overlay layers one by one, by name: `lowerdir+`, Linux 6.7. Otherwise, `start/overlay.rs` mounts in a
    /// separate process.
    pub(crate) layers_by_name: bool,
    /// Overlay layers that are detached mounts, such as id-mapped ones: Linux 6.15. Otherwise, the same separate
    /// process is used.
    pub(crate) layers_by_mount: bool,
    /// Overlays that are never synced: Linux 5.10. Otherwise, the end of a container may wait for the disk.
    pub(crate) volatile: bool,
    /// mount_setattr(2), Linux 5.12. Otherwise, `start/attributes.rs` remounts, and there are no id-mapped mounts.
    pub(crate) mount_setattr: bool,
    /// Overlays of id-mapped layers, Linux 5.19. Otherwise, a container has no user namespace. This only states that
    /// the feature is not disabled; `start/trial.rs` tries whether a file system supports it.
    pub(crate) mapped_layers: bool,
    /// close_range(2) that sets close-on-exec, Linux 5.11. Otherwise, descriptors are marked one by one.
    pub(crate) close_range: bool,
    /// `cgroup.kill`, Linux 5.14. Otherwise, processes are killed one by one. This only states that the feature is not
    /// disabled.
    pub(crate) cgroup_kill: bool,
}

const WITHOUT: &str = "WHARF_WITHOUT";

static KNOWN: OnceLock<Features> = OnceLock::new();

/// Returns the features of this kernel; all are `false` before [`learn`].
pub(crate) fn features() -> Features {
    KNOWN.get().copied().unwrap_or_default()
}

/// Tries all features, in a temporary directory in `dir`. Forks inherit the result.
pub(crate) fn learn(dir: &Path) -> io::Result<Features> {
    if let Some(known) = KNOWN.get() {
        return Ok(*known);
    }
    let without = std::env::var(WITHOUT).unwrap_or_default();
    let learned = try_all(dir)?.without(&without)?;
    Ok(*KNOWN.get_or_init(|| learned))
}

impl Features {
    /// Returns each feature with its name, in the order of the kernel versions.
    fn named(&mut self) -> [(&'static str, &mut bool); 7] {
        [
            ("volatile", &mut self.volatile),
            ("close-range", &mut self.close_range),
            ("mount-setattr", &mut self.mount_setattr),
            ("cgroup-kill", &mut self.cgroup_kill),
            ("mapped-layers", &mut self.mapped_layers),
            ("layers-by-name", &mut self.layers_by_name),
            ("layers-by-mount", &mut self.layers_by_mount),
        ]
    }

    /// Disables the features in a comma-separated list.
    fn without(mut self, names: &str) -> io::Result<Features> {
        for name in names.split(',').map(str::trim).filter(|name| !name.is_empty()) {
            let mut named = self.named();
            let taken: Vec<_> =
                named.iter_mut().filter(|(known, _)| name == "all" || name == *known).collect();
            if taken.is_empty() {
                let known: Vec<&str> = named.iter().map(|(known, _)| *known).collect();
                let reason = format!("{WITHOUT} names {name:?}; known are all, {}", known.join(", "));
                return Err(io::Error::new(io::ErrorKind::InvalidInput, reason));
            }
            taken.into_iter().for_each(|(_, feature)| **feature = false);
        }
        Ok(self)
    }
}

fn try_all(dir: &Path) -> io::Result<Features> {
    let scratch = Scratch::new(dir)?;
    let layers = [scratch.directory("a")?, scratch.directory("b")?];
    let [a, b] = &layers;
    let names = layers.each_ref().map(|layer| format!("/proc/self/fd/{}", layer.as_raw_fd()));
    let together = names.join(":");
    let by_name = |fs: &OwnedFd| names.iter().try_for_each(|name| set(fs, "lowerdir+", name));
    // A detached mount ends with its descriptor, so these stay open until the overlay exists.
    let flags =
        OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC | OpenTreeFlags::AT_EMPTY_PATH;
    let mounts = [a, b].map(|layer| rustix::mount::open_tree(layer, "", flags));
    let by_mount = |fs: &OwnedFd| {
        mounts.iter().try_for_each(|mount| {
            let mount = mount.as_ref().map_err(|errno| *errno)?;
            Ok(rustix::mount::fsconfig_set_fd(fs.as_fd(), "lowerdir+", mount.as_fd())?)
        })
    };
    let volatile = |fs: &OwnedFd| {
        set(fs, "lowerdir", &together)?;
        Ok(rustix::mount::fsconfig_set_flag(fs.as_fd(), "volatile")?)
    };
    Ok(Features {
        layers_by_name: overlay_takes(by_name),
        layers_by_mount: overlay_takes(by_mount),
        volatile: overlay_takes(volatile),
        mount_setattr: has_mount_setattr(a)?,
        mapped_layers: true,
        close_range: sys::has_close_range(),
        cgroup_kill: true,
    })
}

/// User namespaces depend on this answer, so only a refusal counts as "no". The older methods for the other features
/// isolate equally well.
fn has_mount_setattr(directory: &OwnedFd) -> io::Result<bool> {
    match sys::mount_setattr(directory.as_fd(), false, sys::MountAttr::default()) {
        Err(error) if error.raw_os_error().is_some_and(proves_lack_of_support) => Ok(false),
        other => other.map(|()| true),
    }
}

fn set(fs: &OwnedFd, option: &str, value: &str) -> io::Result<()> {
    Ok(rustix::mount::fsconfig_set_string(fs.as_fd(), option, value)?)
}

/// Tries to mount an overlay with these options. Before Linux 6.5, invalid options were only refused when the file
/// system was created.
fn overlay_takes(options: impl Fn(&OwnedFd) -> io::Result<()>) -> bool {
    let attempt = || -> io::Result<()> {
        let fs = rustix::mount::fsopen("overlay", FsOpenFlags::FSOPEN_CLOEXEC)?;
        options(&fs)?;
        rustix::mount::fsconfig_create(fs.as_fd())?;
        let attributes = MountAttrFlags::empty();
        rustix::mount::fsmount(fs.as_fd(), FsMountFlags::FSMOUNT_CLOEXEC, attributes)?;
        Ok(())
    };
    attempt().is_ok()
}

/// A temporary directory that is removed with this value.
pub(crate) struct Scratch(PathBuf);

impl Scratch {
    /// Creates the directory. Its name cannot be a container id, because those contain no capitals.
    pub(crate) fn new(dir: &Path) -> io::Result<Scratch> {
        let path = dir.join(format!("Wharf-trial-{}-{}", std::process::id(), sys::unix_ms()));
        fs::create_dir(&path)?;
        Ok(Scratch(path))
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.0.join(name)
    }

    fn directory(&self, name: &str) -> io::Result<OwnedFd> {
        fs::create_dir(self.path(name))?;
        let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
        Ok(rustix::fs::open(self.path(name), flags, Mode::empty())?)
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        // A remaining empty directory is harmless.
        let _kept = fs::remove_dir_all(&self.0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn named_features_are_disabled() -> io::Result<()> {
        let mut all = Features::default();
        all.named().into_iter().for_each(|(_, feature)| *feature = true);
        assert_eq!(all.without("")?, all);
        assert_eq!(all.without("all")?, Features::default());
        let some = all.without("close-range, volatile")?;
        assert_eq!(some, Features { close_range: false, volatile: false, ..all });
        assert!(all.without("lowerdir").is_err_and(|error| error.to_string().contains("layers-by-name")));
        Ok(())
    }
}
