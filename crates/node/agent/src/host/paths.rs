//! The files, folders and devices of this host that containers ask for, and the checks that confine them.

mod cdi;
pub(super) mod devices;
pub(super) mod granted_folders;
pub(super) mod guard;
pub(super) mod host_paths;

use std::{io, path::PathBuf};

use model::Name;

#[derive(Debug, thiserror::Error)]
pub(super) enum GuardError {
    #[error(
        "container {container}: the host path {} gives access to wharf's own {}, with which a container could take \
         over the node; mount a different directory. Only containers with `hostPid` or `privileged` can mount one \
         above it, such as `/`. In a Compose file, add `pid: host`, which lets the container see and signal all \
         processes of the node, and can make it root there",
        path.display(), own.display()
    )]
    WharfFolder { container: Name, path: PathBuf, own: PathBuf },
    #[error(
        "container {container}: the host path {} has the logs of all namespaces, and this one is restricted, as by a \
         token or login with the role ci; run the log shipper in a namespace that only administrators can change",
        path.display()
    )]
    RestrictedLogs { container: Name, path: PathBuf },
    #[error(
        "container {container}: the host path {} does not exist on this node; create it, add `create: true`, or use \
         a label to restrict the service to nodes that have it",
        path.display()
    )]
    Missing { container: Name, path: PathBuf },
    #[error(
        "container {container}: a link in the host path {} is absolute or leads out of the granted folder; replace it \
         by a relative link inside the folder, or name its destination, which needs a grant of its own",
        path.display()
    )]
    LeadsOut { container: Name, path: PathBuf },
    #[error("container {container}: cannot create the host path {}", path.display())]
    Create { container: Name, path: PathBuf, source: io::Error },
    #[error(
        "a container of Docker or another engine can write to {} ({process}); run `docker compose down` first",
        path.display()
    )]
    ForeignWriter { path: PathBuf, process: String },
    #[error("{} is also the folder of service {service}; delete that, or use a copy of the folder", path.display())]
    OtherOwner { path: PathBuf, service: model::ServiceKey },
    #[error("cannot check the host paths")]
    Unreadable { source: io::Error },
}
