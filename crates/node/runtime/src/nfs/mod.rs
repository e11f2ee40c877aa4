//! Mounts from NFS servers, without the package `nfs-common`.
//!
//! - `mount.rs` creates the mount that a container gets, and the directory on the server.
//! - `server.rs` finds the address of a server, and checks that it answers.
//! - `release.rs` ends processes that wait for a server that is gone.
//!
//! A server that does not answer blocks every process that uses its files, for minutes or forever. All code here
//! therefore runs in forks of the launcher, and each wait has a limit.
//!
//! User input never becomes a mount option: fsconfig(2) takes the server's address and the path as separate values.

mod mount;
pub(crate) mod release;
mod server;

use oci_spec::runtime::Mount;
use serde::{Deserialize, Serialize};

pub(crate) use mount::{mount, try_mount};

/// A directory of an NFS server.
///
/// In an OCI spec, it is a mount of the type `nfs` with the source `SERVER:PATH`. The option `create=UID:GID` is
/// [`NfsSource::create`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NfsSource {
    /// A host name or an address.
    pub server: String,
    /// An absolute path on the server.
    pub path: String,
    /// Creates the directory if it is missing, with this user and group.
    pub create: Option<(u32, u32)>,
}

impl NfsSource {
    /// Returns the type, the source and the options of a mount in an OCI spec.
    pub fn to_oci(&self) -> (&'static str, String, Option<String>) {
        let create = self.create.map(|(uid, gid)| format!("create={uid}:{gid}"));
        ("nfs", self.to_string(), create)
    }

    /// Returns the source of a mount in an OCI spec; `None` if the mount has another type.
    pub fn of_oci(mount: &Mount) -> Option<NfsSource> {
        let source = mount.source().as_ref().filter(|_| mount.typ().as_deref() == Some("nfs"))?.to_str()?;
        let (server, path) = match source.strip_prefix('[') {
            Some(rest) => rest.split_once("]:")?,
            None => source.split_once(':')?,
        };
        let create = |option: &String| {
            let (uid, gid) = option.strip_prefix("create=")?.split_once(':')?;
            Some((uid.parse().ok()?, gid.parse().ok()?))
        };
        let create = mount.options().iter().flatten().find_map(create);
        Some(NfsSource { server: server.to_owned(), path: path.to_owned(), create })
    }
}

/// Formats the source as mount(8) does, such as `nas.example:/export` or `[fd00::5]:/export`.
impl std::fmt::Display for NfsSource {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.server.contains(':') {
            true => write!(f, "[{}]:{}", self.server, self.path),
            false => write!(f, "{}:{}", self.server, self.path),
        }
    }
}
