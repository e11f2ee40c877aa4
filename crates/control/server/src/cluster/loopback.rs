//! Gives a server that belongs to no cluster of several hosts a CA and a TLS port on 127.0.0.1, so that access tokens
//! work. `wharf dev` uses it.
//!
//! The server becomes the only member of its cluster, under the ids that its log already has. All other code treats it
//! like any member. The folder `loopback` in the data directory has its certificate and its port.

use std::{
    collections::BTreeMap,
    fs, io,
    net::{Ipv4Addr, SocketAddr, TcpListener},
    ops::Range,
    path::{Path, PathBuf},
};

use consensus::Recovered;
use model::{ClusterId, HostRole, Name, NodeId, Protocol};
use raft_log::codec::WireCodec;
use store::State;
use trust::{
    bundle::{TrustBundle, TrustTextError},
    ca::CertificateAuthority,
    folder::IdentityFolder,
    identity::Identity,
    validity,
};

use crate::{
    clock,
    cluster::{
        bootstrap::{self, BootstrapError},
        local_member::{LocalMember, LocalMemberError, MemberConfig, StartMode},
    },
};

const FOLDER: &str = "loopback";
/// The first free one is used. They are below the ports that the kernel gives to clients.
const PORTS: Range<u16> = 7400..7500;

#[derive(Debug, thiserror::Error)]
pub enum LoopbackError {
    #[error("cannot use {}", path.display())]
    File { path: PathBuf, source: io::Error },
    #[error("cannot listen on any port from {} to {} of 127.0.0.1", PORTS.start, PORTS.end - 1)]
    Listen(#[source] io::Error),
    #[error("the log cannot be read")]
    Log(#[from] manager::CodecError),
    #[error("the cluster's CA cannot be read")]
    Bundle(#[from] TrustTextError),
    #[error(transparent)]
    Bootstrap(#[from] BootstrapError),
    #[error(transparent)]
    Member(#[from] LocalMemberError),
}

/// Returns whether an earlier start has opened a port. Its tokens have to keep working.
pub(crate) fn was_used(data_dir: &Path) -> bool {
    data_dir.join(FOLDER).exists()
}

/// Returns this server as a member, with its open port.
pub(crate) fn open(
    data_dir: &Path,
    cluster: ClusterId,
    log: &Recovered,
) -> Result<(LocalMember, TcpListener), LoopbackError> {
    let identity = Identity { cluster, role: HostRole::Server, node: NodeId(log.id) };
    let (trust_dir, port_file) = (data_dir.join(FOLDER).join("trust"), data_dir.join(FOLDER).join("port"));
    let folder = IdentityFolder::open(&trust_dir).map_err(BootstrapError::from)?;
    let mut free: Vec<u16> = PORTS.collect();
    if folder.load().map_err(BootstrapError::from)?.is_none() {
        let state = manager::force_new_cluster::replay(&WireCodec, log)?;
        free.retain(|port| state.published_by(Protocol::Tcp, *port).is_none());
        create_identity(data_dir, &folder, identity, &state)?;
    }
    let (listener, listen) = listen(&port_file, free)?;
    let member = LocalMember::open(MemberConfig {
        name: Name::new(State::LOOPBACK_SERVER).expect("the constant is a name"),
        listen,
        advertise: listen.to_string(),
        also_known_as: vec!["localhost".to_owned()],
        identity: trust_dir,
        start_mode: StartMode::Bootstrap,
        certificate_lifetime: validity::NODE_LIFETIME,
        contacts: BTreeMap::new(),
    })?;
    Ok((member, listener))
}

fn create_identity(
    data_dir: &Path,
    folder: &IdentityFolder,
    identity: Identity,
    state: &State,
) -> Result<(), LoopbackError> {
    let now = clock::wall();
    // A restored backup has a CA, which its tokens name.
    let Some(trust) = state.trust() else {
        return Ok(bootstrap::create_authority(data_dir, folder, identity, None, now)?);
    };
    let authority = CertificateAuthority::decode(&trust.authority.0).map_err(BootstrapError::from)?;
    Ok(bootstrap::certify(folder, &authority, &TrustBundle::from_pem(&trust.bundle)?, identity, now)?)
}

/// Listens on the port of the first start, which tokens contain. If another program has it, a free one is used for this
/// run only.
fn listen(port_file: &Path, free: Vec<u16>) -> Result<(TcpListener, SocketAddr), LoopbackError> {
    let failed = |source| LoopbackError::File { path: port_file.to_owned(), source };
    let usual: Option<u16> = match fs::read_to_string(port_file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        read => read.map_err(failed)?.trim().parse().ok().filter(|port| *port != 0),
    };
    let mut last_error = io::Error::from(io::ErrorKind::AddrInUse);
    for port in usual.into_iter().chain(free) {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        let listener = match TcpListener::bind(address) {
            Ok(listener) => listener,
            Err(error) => {
                last_error = error;
                continue;
            }
        };
        match usual {
            None => durable_file::replace(port_file, format!("{port}\n")).map_err(failed)?,
            Some(usual) if usual != port => {
                tracing::warn!(
                    usual,
                    port,
                    "the usual port is taken; earlier tokens work again when it is free"
                );
            }
            Some(_) => {}
        }
        return Ok((listener, address));
    }
    Err(LoopbackError::Listen(last_error))
}
