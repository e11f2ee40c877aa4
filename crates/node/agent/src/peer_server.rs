//! Accepts the connections of other nodes, which copy images and volumes from this one.
//!
//! Clients authenticate with the certificate of an agent of this cluster. Their node must also be in the directory,
//! because the certificate of a removed node stays valid until it expires.

use std::{
    io,
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use dial::addresses::source_towards;
use model::{HostRole, NodeId};
use tokio::{
    net::{TcpListener, TcpStream},
    sync::{Semaphore, mpsc, watch},
    time::{sleep, timeout},
};
use tokio_rustls::{TlsAcceptor, server::TlsStream};
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Server;
use trust::tls::peer_identity;

use crate::{
    connectivity::{load_balancer::LoadBalancerConfig, peer_paths},
    host::Host,
    images::copy,
    tasks::{spawn_contained, spawn_restarting},
    tls::{HostTls, PEER_PORT},
    volumes,
};

/// Older connections accept no new requests, because their node may have been removed from the cluster.
const MAX_CONNECTION_AGE: Duration = Duration::from_secs(600);
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_CONCURRENT_HANDSHAKES: usize = 64;
/// The pause after a failure to bind the port or to accept a connection.
const BIND_RETRY_INTERVAL: Duration = Duration::from_secs(5);

type Calls = mpsc::Sender<(NodeId, Ipv4Addr)>;
type Connection = io::Result<TlsStream<TcpStream>>;

/// Starts the server. It ends with the load balancer, whose configuration has the directory of nodes.
pub(crate) fn spawn(host: &Host, tls: Arc<HostTls>, configs: watch::Receiver<LoadBalancerConfig>) {
    // Behind NAT, no interface has the configured address.
    let addresses = match host
        .config
        .address
        .filter(|it| it.is_loopback() || source_towards((*it, PEER_PORT)) == Some(*it))
    {
        Some(only) => vec![only, host.subnet.gateway()],
        None => vec![Ipv4Addr::UNSPECIFIED],
    };
    let (calls, callers) = mpsc::channel(MAX_CONCURRENT_HANDSHAKES);
    tokio::spawn(peer_paths::choose(host.clone(), tls.clone(), configs.clone(), callers));
    let host = host.clone();
    spawn_restarting("this node does not serve images and volumes to other nodes", move || {
        let mut until = configs.clone();
        let ended = async move { while until.changed().await.is_ok() {} };
        let (sender, connections) = mpsc::channel(MAX_CONCURRENT_HANDSHAKES);
        for address in &addresses {
            tokio::spawn(accept(
                (*address, PEER_PORT).into(),
                tls.clone(),
                configs.clone(),
                sender.clone(),
                calls.clone(),
            ));
        }
        Server::builder()
            .initial_stream_window_size(dial::STREAM_WINDOW_BYTES)
            .initial_connection_window_size(dial::CONNECTION_WINDOW_BYTES)
            .max_connection_age(MAX_CONNECTION_AGE)
            .add_service(copy::serve::service(host.images.clone()))
            .add_service(volumes::serve::service(host.clone()))
            .serve_with_incoming_shutdown(ReceiverStream::new(connections), ended)
    });
}

async fn accept(
    address: SocketAddr,
    tls: Arc<HostTls>,
    configs: watch::Receiver<LoadBalancerConfig>,
    connections: mpsc::Sender<Connection>,
    calls: Calls,
) {
    let [permits, of_strangers] = [(); 2].map(|()| Arc::new(Semaphore::new(MAX_CONCURRENT_HANDSHAKES)));
    let mut listener = None;
    while !connections.is_closed() {
        let accepted = async {
            let listener = match &mut listener {
                Some(listener) => listener,
                None => listener.insert(TcpListener::bind(address).await?),
            };
            Ok::<_, io::Error>(listener.accept().await?.0)
        };
        let accepted = tokio::select! {
            accepted = accepted => accepted,
            () = connections.closed() => return,
        };
        let stream = match accepted {
            Ok(stream) => stream,
            Err(error) => {
                tracing::warn!(%address, %error, "cannot accept connections for image copies");
                sleep(BIND_RETRY_INTERVAL).await;
                continue;
            }
        };
        // Idle connections from the internet must not hold up those of nodes.
        let permit = match stream.peer_addr() {
            Ok(SocketAddr::V4(from)) if is_listed(*from.ip(), &configs) => {
                permits.clone().acquire_owned().await.ok()
            }
            Ok(_) | Err(_) => of_strangers.clone().try_acquire_owned().ok(),
        };
        let Some(permit) = permit else { continue };
        let (config, configs, connections) =
            (tls.from_agents.current(), configs.clone(), connections.clone());
        let calls = calls.clone();
        spawn_contained(async move {
            let shaken = timeout(HANDSHAKE_TIMEOUT, TlsAcceptor::from(config).accept(stream)).await;
            drop(permit);
            match shaken {
                Ok(Ok(stream)) if admit(&stream, &configs, &calls) => {
                    drop(connections.send(Ok(stream)).await)
                }
                Ok(Ok(_)) => {
                    tracing::info!(
                        "refused a connection of a host that is not yet or no longer a node of this cluster"
                    )
                }
                Ok(Err(error)) => tracing::info!(%error, "refused a connection for image copies"),
                Err(_) => tracing::info!("a connection for image copies did not complete its handshake"),
            }
        });
    }
}

fn is_listed(address: Ipv4Addr, configs: &watch::Receiver<LoadBalancerConfig>) -> bool {
    configs.borrow().directory.nodes().values().any(|node| {
        node.address == address
            || node.other_addresses.contains(&address)
            || node.subnet.is_some_and(|it| it.gateway() == address)
    })
}

/// Returns whether the client is a node of the cluster, and notes its address outside of the tunnel.
fn admit(
    stream: &TlsStream<TcpStream>,
    configs: &watch::Receiver<LoadBalancerConfig>,
    calls: &Calls,
) -> bool {
    let (socket, session) = stream.get_ref();
    let agent = peer_identity(session).ok().flatten().filter(|identity| identity.role == HostRole::Agent);
    let listed =
        agent.and_then(|it| Some((it.node, configs.borrow().directory.nodes().get(&it.node)?.subnet)));
    let Some((node, subnet)) = listed else { return false };
    if let Ok(SocketAddr::V4(from)) = socket.peer_addr()
        && subnet.is_some_and(|it| !it.contains(*from.ip()))
    {
        // If the queue is full, a node that depends on this calls again.
        let _ = calls.try_send((node, *from.ip()));
    }
    true
}
