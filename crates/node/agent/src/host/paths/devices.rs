//! Finds the devices of a container on this host: device files, directories of them, and names of the Container Device
//! Interface (`cdi.rs`).

use std::{
    fs::{self, Metadata},
    io,
    os::{
        fd::AsRawFd,
        unix::fs::{FileTypeExt, MetadataExt},
    },
    path::{Path, PathBuf},
};

use model::{ContainerSpec, Device, Name, Restriction};
use oci_spec::runtime::{self as oci, LinuxDevice, LinuxDeviceType};

use super::{
    cdi::{self, CdiError},
    granted_folders::Confined,
};
use crate::compile::host_access::{Edits, rule};

/// The entries of `/dev` that each container has for itself. Those of the host are never passed on.
const OWN_ENTRIES: [&str; 9] = ["pts", "ptmx", "shm", "mqueue", "fd", "stdin", "stdout", "stderr", "console"];

#[derive(Debug, thiserror::Error)]
#[error("container {container}")]
pub(in crate::host) struct ContainerDeviceError {
    container: Name,
    source: DeviceError,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum DeviceError {
    #[error(
        "the device {} does not exist on this node; connect it or load its driver, or use a label to restrict the \
         service to nodes that have it",
        path.display()
    )]
    Missing { path: PathBuf },
    #[error(
        "{} is neither a device nor a directory with devices on this node; mount other files with `hostPath`",
        path.display()
    )]
    NoDevice { path: PathBuf },
    #[error("cannot read {}", path.display())]
    Unreadable { path: PathBuf, source: io::Error },
    #[error(transparent)]
    Cdi(#[from] CdiError),
}

/// Returns the additions to the spec of a container. Privileged containers get all devices of the host.
pub(in crate::host) fn edits(
    container: &ContainerSpec,
    restriction: Option<&Restriction>,
) -> Result<Edits, ContainerDeviceError> {
    let find = || {
        let mut edits = Edits::default();
        if container.host.privileged {
            edits.nodes = nodes_below(Path::new("/dev"), Path::new("/dev"))?;
        }
        for device in &container.host.devices {
            match device {
                Device::Path { source, target, read_only } => {
                    let access = if *read_only { "rm" } else { "rwm" };
                    add_path(&mut edits, Path::new(source), Path::new(target), access, restriction)?;
                }
                Device::Cdi(name) => cdi::add_device(&mut edits, name, &cdi::DIRECTORIES.map(Path::new))?,
            }
        }
        Ok(edits)
    };
    find().map_err(|source| ContainerDeviceError { container: container.name.clone(), source })
}

/// Adds a device, or all devices in a directory. `source` can be a symbolic link, such as one in `/dev/serial/by-id`.
fn add_path(
    edits: &mut Edits,
    source: &Path,
    target: &Path,
    access: &str,
    restriction: Option<&Restriction>,
) -> Result<(), DeviceError> {
    let opened = Confined::of(restriction, source).map(|confined| confined.open()).transpose();
    let opened = opened.map_err(|error| not_opened(source, error.into()))?;
    let resolved = opened.as_ref().map(|file| PathBuf::from(format!("/proc/self/fd/{}", file.as_raw_fd())));
    let resolved = resolved.as_deref().unwrap_or(source);
    let metadata = metadata(resolved)?;
    let nodes = if metadata.is_dir() {
        nodes_below(resolved, target)?
    } else {
        Vec::from_iter(node(&metadata, target))
    };
    if nodes.is_empty() {
        return Err(DeviceError::NoDevice { path: source.to_owned() });
    }
    for node in nodes {
        let inner = node.path().strip_prefix(target).into_iter().flat_map(Path::components);
        let source: PathBuf = source.components().chain(inner).collect();
        add_node(edits, node, &source, access);
    }
    Ok(())
}

/// Adds a device with the rule that allows it. Outside of `/dev`, the file `source` of the host is mounted instead.
pub(super) fn add_node(edits: &mut Edits, node: LinuxDevice, source: &Path, access: &str) {
    edits.rules.push(rule(node.typ(), Some((node.major(), node.minor())), access));
    if node.path().starts_with("/dev") {
        return edits.nodes.push(node);
    }
    let mut mount = oci::Mount::default();
    mount.set_destination(node.path().clone()).set_source(Some(source.to_owned()));
    mount.set_options(Some(vec!["bind".to_owned()]));
    edits.mounts.push(mount);
}

/// Returns the metadata of a path, after symbolic links.
pub(super) fn metadata(path: &Path) -> Result<Metadata, DeviceError> {
    fs::metadata(path).map_err(|source| not_opened(path, source))
}

fn not_opened(path: &Path, source: io::Error) -> DeviceError {
    match source.kind() {
        io::ErrorKind::NotFound | io::ErrorKind::NotADirectory => {
            DeviceError::Missing { path: path.to_owned() }
        }
        _ => DeviceError::Unreadable { path: path.to_owned(), source },
    }
}

/// Returns a device for the container, with the owner and the mode that it has on the host. `None` for other files.
pub(in crate::host) fn node(metadata: &Metadata, target: &Path) -> Option<LinuxDevice> {
    let kind = match metadata.file_type() {
        kind if kind.is_char_device() => LinuxDeviceType::C,
        kind if kind.is_block_device() => LinuxDeviceType::B,
        _ => return None,
    };
    let (major, minor) = (rustix::fs::major(metadata.rdev()), rustix::fs::minor(metadata.rdev()));
    let mut node = LinuxDevice::default();
    node.set_path(target.to_owned()).set_typ(kind).set_major(major.into()).set_minor(minor.into());
    node.set_file_mode(Some(metadata.mode() & 0o777))
        .set_uid(Some(metadata.uid()))
        .set_gid(Some(metadata.gid()));
    Some(node)
}

/// Returns the devices in a directory and below it, without symbolic links.
fn nodes_below(directory: &Path, target: &Path) -> Result<Vec<LinuxDevice>, DeviceError> {
    let unreadable = |source| DeviceError::Unreadable { path: directory.to_owned(), source };
    let entries = match fs::read_dir(directory) {
        // Devices can be unplugged at any time.
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        other => other.map_err(unreadable)?,
    };
    let mut nodes = Vec::new();
    for entry in entries {
        let entry = entry.map_err(unreadable)?;
        let is_own = target == Path::new("/dev") && OWN_ENTRIES.iter().any(|name| entry.file_name() == *name);
        let (Ok(metadata), false) = (entry.metadata(), is_own) else { continue };
        let target = target.join(entry.file_name());
        match metadata.is_dir() {
            true => nodes.extend(nodes_below(&entry.path(), &target)?),
            false => nodes.extend(node(&metadata, &target)),
        }
    }
    Ok(nodes)
}
