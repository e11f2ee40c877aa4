//! Chooses the address of each other node, for the tunnels and for copies of images and volumes.
//!
//! A test is a TLS handshake with the node's agent at each of its candidate addresses. It proves who answers, although
//! private addresses repeat between providers, and it shows that agent from where this host sends. A node that answers
//! nowhere but calls is behind a router: the tunnel answers its packets, and copies go through the tunnel.
//!
//! Tests run at the start, after a change of addresses, and while pings fail. [`choice`] has the decisions. A file keeps
//! the results, so that a restart of the agent interrupts no traffic.

mod choice;

use std::{
    collections::BTreeMap,
    net::{Ipv4Addr, SocketAddrV4},
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::{StreamExt, stream::FuturesOrdered};
use model::{DirectoryEntry, NodeId};
use network::{PeerPath, Reach};
use tokio::{
    sync::{mpsc, watch},
    task::JoinSet,
    time::sleep,
};

use self::choice::{Choice, Test};
use super::load_balancer::LoadBalancerConfig;
use crate::{
    Config,
    host::Host,
    tasks::blocking,
    tls::{HostTls, PEER_PORT},
};

const TICK: Duration = Duration::from_secs(1);
const MAX_TESTS: usize = 16;

/// The time in which a node sends a ping.
const PACKET_WAIT: Duration = Duration::from_secs(1);

/// By the number of the node: its address in the directory at the time of the choice, and the path.
pub(crate) type PeerPaths = BTreeMap<u64, (Ipv4Addr, PeerPath)>;

/// Returns no paths if the file is missing or damaged: tests find them again.
pub(crate) fn read(config: &Config) -> PeerPaths {
    serde_json::from_slice(&std::fs::read(config.peer_paths_path()).unwrap_or_default()).unwrap_or_default()
}

/// Runs until the load balancer ends. `calls` has the source of each connection that another node has opened.
pub(crate) async fn choose(
    host: Host,
    tls: Arc<HostTls>,
    mut configs: watch::Receiver<LoadBalancerConfig>,
    mut calls: mpsc::Receiver<(NodeId, Ipv4Addr)>,
) {
    let (mut choices, mut tests) = (BTreeMap::<NodeId, Choice>::new(), JoinSet::new());
    let mut own = host.addresses.subscribe();
    // The configuration before the first one has no nodes.
    let mut is_running = configs.changed().await.is_ok();
    while is_running {
        let (directory, now) = (configs.borrow_and_update().directory.clone(), Instant::now());
        let avoided = host.paths.lock().avoided.clone();
        choices
            .retain(|node, choice| directory.nodes().get(node).is_some_and(|it| it.address == choice.listed));
        for (node, listing) in directory.nodes().iter().filter(|(_, it)| !it.address.is_loopback()) {
            let choice = choices
                .entry(*node)
                .or_insert_with(|| Choice::new(listing.address, host.path_to(*node, listing)));
            if tests.len() < MAX_TESTS
                && let Some(test) = choice.begin_test(now, &listing.other_addresses, avoided.contains(node))
            {
                let (node, result) = (*node, run(test, tls.clone(), *node, listing.clone()));
                tests.spawn(async move { (node, result.await) });
            }
        }
        publish(&host, choices.iter().map(|(node, it)| (node.0, (it.listed, it.path.clone()))).collect())
            .await;
        tokio::select! {
            changed = configs.changed() => is_running = changed.is_ok(),
            Ok(()) = own.changed() => choices.values_mut().for_each(Choice::doubt),
            Some((node, from)) = calls.recv() => if let Some(choice) = choices.get_mut(&node) {
                choice.was_called(Instant::now(), from);
            },
            Some(Ok((node, found))) = tests.join_next() => if let Some(choice) = choices.get_mut(&node) {
                choice.end_test(Instant::now(), found);
            },
            () = sleep(TICK), if !choices.is_empty() => {}
        }
    }
}

async fn run(test: Test, tls: Arc<HostTls>, node: NodeId, listing: Arc<DirectoryEntry>) -> Reach {
    let mut handshakes = FuturesOrdered::new();
    for address in test.candidates {
        let connection = tls.dial(node, format!("{address}:{PEER_PORT}"));
        handshakes.push_back(async move { connection.await.map(|_| address).ok() });
    }
    while let Some(result) = handshakes.next().await {
        if let Some(address) = result {
            return Reach::Direct(address);
        }
    }
    let Some((router, subnet)) = test.router.zip(listing.subnet) else { return Reach::Unknown };
    let port = blocking(move || network::sender_port(*router.ip(), subnet, PACKET_WAIT).ok()).await;
    Reach::Answering(SocketAddrV4::new(*router.ip(), port.ok().flatten().unwrap_or(router.port())))
}

async fn publish(host: &Host, paths: PeerPaths) {
    if *host.peer_paths.borrow() == paths {
        return;
    }
    let (path, text) = (host.config.peer_paths_path(), serde_json::to_string(&paths).unwrap_or_default());
    host.peer_paths.send_replace(paths);
    if let Ok(Err(error)) = blocking(move || std::fs::write(path, text)).await {
        tracing::warn!(%error, "cannot store the addresses of other nodes; the next agent looks for them again");
    }
}
