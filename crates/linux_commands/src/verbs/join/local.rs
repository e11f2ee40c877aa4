//! Lets an agent without a certificate join through the socket of the server on its host. It stays the same node.
//!
//! Over that socket alone, it would lose the cluster whenever another server leads.

use std::{net::SocketAddr, path::Path, time::Duration};

use cli::{Failure, OrFail};
use dial::{ServerEndpoint, Timeouts, dial};
use model::HostRole;
use proto::v1::{self, join_client::JoinClient};
use tokio::time::{sleep, timeout};
use tonic::Code;
use trust::{folder::IdentityFolder, key::NodeKey};

use super::{again::Staging, default_data, read_answer};
use crate::membership;

/// The wait for a server of a cluster that starts at the same time.
const SERVER_START: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(200);
const TIMEOUTS: Timeouts = Timeouts { connect: Duration::from_secs(2), silence: Duration::from_secs(2) };

/// Does nothing if the server is silent, refuses, or is that of a single host.
pub async fn join(socket: &Path, data: &Path) -> Result<(), Failure> {
    let (node, cluster) = agent::known_node(data).unzip();
    let node = node
        .map_or_else(|| getrandom::u64().map(|id| id | 1), |node| Ok(node.0))
        .or_fail("cannot choose a node id")?;
    let key = NodeKey::generate().or_fail("cannot create a key")?;
    let request = v1::RenewRequest {
        certificate_request: super::certificate_request(&key)?.into(),
        local_node: Some(node),
    };
    let Ok(Some(answer)) = timeout(SERVER_START, ask(socket, request)).await else { return Ok(()) };
    let (bundle, certificate) = read_answer(&answer.trust, &answer.certificate)?;
    let is_local = |server: &String| server.parse::<SocketAddr>().is_ok_and(|it| it.ip().is_loopback());
    if answer.servers.iter().all(is_local) || cluster.flatten().is_some_and(|own| own != bundle.cluster()) {
        return Ok(());
    }
    std::fs::create_dir_all(data).or_cannot("create", data)?;
    let path = agent::Config::servers_path(data);
    agent::write_servers(&path, &answer.servers).or_cannot("write", &path)?;
    let staging = Staging::begin(data)?;
    let folder = IdentityFolder::open(&staging.path()).or_cannot("use", data)?;
    folder.install_with(&key, &bundle, certificate).or_cannot("use", data)?;
    tracing::info!("this node has joined the cluster of the server on its host");
    staging.finish()
}

async fn ask(socket: &Path, request: v1::RenewRequest) -> Option<v1::RenewResponse> {
    let is_expected = default_data(HostRole::Server).join(membership::FILE).exists();
    loop {
        match dial(ServerEndpoint::Socket(socket.to_owned()), TIMEOUTS).await {
            Ok(channel) => match JoinClient::new(channel).renew(request.clone()).await {
                Ok(answer) if !answer.get_ref().servers.is_empty() => return Some(answer.into_inner()),
                Err(status) if status.code() != Code::Unavailable => return None,
                Ok(_) | Err(_) => {}
            },
            Err(_) if is_expected => {}
            Err(_) => return None,
        }
        sleep(PAUSE).await;
    }
}
