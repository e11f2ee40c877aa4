//! Keeps the host paths and devices of a restricted replica inside the granted folders that contain them.
//!
//! Containers can replace any part of such a path by a link at any time. So the kernel resolves it beneath the folder,
//! and only the resulting descriptor is used: here for checks, devices and new directories, and in the runtime for
//! mounts.

use std::{
    fs::File,
    io,
    os::fd::OwnedFd,
    path::{Path, PathBuf},
};

use model::{ContainerSpec, Device, ReplicaTemplate, Restriction};
use oci_spec::runtime::Spec;
use rustix::{
    fs::{Mode, OFlags},
    io::Errno,
};

use super::{
    GuardError,
    guard::host_paths,
    host_paths::{ROOT, create_in},
};

/// A path below a granted folder. See [`Restriction::split`].
pub(in crate::host) struct Confined<'a> {
    pub(in crate::host) top: &'a Path,
    parts: Vec<&'a Path>,
}

impl<'a> Confined<'a> {
    pub(in crate::host) fn of(restriction: Option<&'a Restriction>, path: &'a Path) -> Option<Confined<'a>> {
        restriction?.split(path).map(|(top, parts)| Confined { top, parts })
    }

    /// Opens the path with `O_PATH`.
    pub(in crate::host) fn open(&self) -> Result<OwnedFd, Errno> {
        self.parts.iter().try_fold(self.open_top()?, |top, part| runtime::open_beneath(&top, part))
    }

    fn open_top(&self) -> Result<OwnedFd, Errno> {
        rustix::fs::open(self.top, OFlags::PATH | OFlags::CLOEXEC, Mode::empty())
    }

    /// Creates the missing directories below the folder. The last one gets the owner.
    pub(in crate::host) fn create(&self, owner: (u32, u32)) -> io::Result<()> {
        let mut remaining: usize = self.parts.iter().map(|part| part.iter().count()).sum();
        let mut top = self.open_top()?;
        for part in &self.parts {
            let (mut at, mut walked) = (top.try_clone()?, PathBuf::new());
            for name in *part {
                walked.push(name);
                remaining -= 1;
                at = match runtime::open_beneath(&top, &walked) {
                    Err(Errno::NOENT) => {
                        create_in(&File::from(at), name, if remaining == 0 { owner } else { ROOT })?;
                        runtime::open_beneath(&top, &walked)?
                    }
                    other => other?,
                };
            }
            top = at;
        }
        Ok(())
    }
}

/// Explains a path that leads out of its folder, before another check reveals anything about its destination.
pub(in crate::host) fn check(
    template: &ReplicaTemplate,
    restriction: Option<&Restriction>,
) -> Result<(), GuardError> {
    for container in template.containers() {
        for (path, _) in sources_and_targets(container) {
            let Some(confined) = Confined::of(restriction, path) else { continue };
            if confined.open().is_err_and(|error| error == Errno::XDEV) {
                return Err(GuardError::LeadsOut {
                    container: container.name.clone(),
                    path: path.to_owned(),
                });
            }
        }
    }
    Ok(())
}

/// Makes the runtime resolve the container's mounts of host paths and devices beneath their folders.
pub(in crate::host) fn confine_mounts(spec: &mut Spec, container: &ContainerSpec, restriction: &Restriction) {
    for mount in spec.mounts_mut().iter_mut().flatten() {
        let Some(source) = mount.source().clone() else { continue };
        let is_it = |(from, to): (&Path, &Path)| match (
            source.strip_prefix(from),
            mount.destination().strip_prefix(to),
        ) {
            (Ok(in_source), Ok(in_target)) => in_source == in_target,
            _ => false,
        };
        if !sources_and_targets(container).any(is_it) {
            continue;
        }
        let options = mount.options_mut().get_or_insert_default();
        if restriction.confining().any(|folder| source.starts_with(folder)) {
            // This option would also make the mounts writable that are read-only on the host.
            options.retain(|option| option != "rw");
        }
        if let Some((top, parts)) = restriction.split(&source) {
            options.extend(parts.iter().map(|part| format!("x-beneath={}", part.display())));
            mount.set_source(Some(top.to_owned()));
        }
    }
}

fn sources_and_targets(container: &ContainerSpec) -> impl Iterator<Item = (&Path, &Path)> {
    let mounts = host_paths(container).map(|(source, target, _)| (source, target));
    let devices = container.host.devices.iter().filter_map(|device| match device {
        Device::Path { source, target, .. } => Some((source, target)),
        Device::Cdi(_) => None,
    });
    mounts.chain(devices).map(|(source, target)| (Path::new(source), Path::new(target)))
}

#[cfg(test)]
mod tests {
    use model::Mount;

    use std::{
        fs,
        os::unix::fs::{MetadataExt, symlink},
    };

    use super::*;
    use crate::compile::tests::container;

    fn writable(path: impl AsRef<Path>) -> model::FolderGrant {
        model::FolderGrant { path: path.as_ref().display().to_string(), read_only: false }
    }

    #[test]
    fn opens_and_creates_paths_only_inside_their_folders() {
        let dir = tempfile::tempdir().unwrap();
        let at = |path: &str| dir.path().join(path);
        for folder in ["shop/inner", "shop/real", "other"] {
            fs::create_dir_all(at(folder)).unwrap();
        }
        symlink(at("other"), at("shop/absolute")).unwrap();
        let links = [("shop/up", "../other"), ("shop/inner/side", "../real"), ("shop/good", "real")];
        links.into_iter().for_each(|(link, target)| symlink(target, at(link)).unwrap());
        let folders = ["shop", "shop/inner", "shop/up"].map(|folder| writable(at(folder))).into();
        let restriction = Restriction { folders, ..Restriction::default() };
        for path in
            ["shop/absolute/x", "shop/up", "shop/up/x", "shop/inner/side/x", "shop/../other/x"].map(at)
        {
            let confined = Confined::of(Some(&restriction), &path).unwrap();
            assert_eq!(confined.open().err(), Some(Errno::XDEV), "{path:?}");
            assert_eq!(confined.create((7, 8)).unwrap_err().kind(), io::ErrorKind::CrossesDevices);
        }
        Confined::of(Some(&restriction), &at("shop/good/a/b")).unwrap().create((7, 8)).unwrap();
        assert_eq!(["shop/real/a", "shop/real/a/b"].map(|path| at(path).metadata().unwrap().uid()), [0, 7]);
        assert_eq!(fs::read_dir(at("other")).unwrap().count(), 0);
    }

    #[test]
    fn the_runtime_gets_the_granted_folder_and_the_paths_beneath_it() {
        let (mut main, mut spec) = (container("main"), Spec::default());
        let paths = [("/srv/shop/a/b", "/in"), ("/srv/other", "/out")];
        let asked = |(source, target): (&str, &str)| Mount::HostPath {
            source: source.into(),
            target: target.into(),
            read_only: false,
            create: false,
            exclusive: false,
            pin: None,
        };
        main.mounts = paths.map(asked).into();
        let compiled = |(source, target): (&str, &str)| {
            let mut mount = oci_spec::runtime::Mount::default();
            mount.set_source(Some(source.into())).set_destination(target.into());
            mount.set_options(Some(vec!["rw".to_owned()]));
            mount
        };
        spec.set_mounts(Some(paths.map(compiled).into()));
        let folders = ["/srv/shop", "/srv/shop/a"].map(writable).into();
        confine_mounts(&mut spec, &main, &Restriction { folders, ..Restriction::default() });
        let mounts = spec.mounts().clone().unwrap();
        assert_eq!(mounts[0].source().as_deref(), Some(Path::new("/srv/shop")));
        assert_eq!(mounts[0].options().clone().unwrap(), ["x-beneath=a", "x-beneath=b"]);
        assert_eq!(mounts[1], compiled(paths[1]));
    }
}
