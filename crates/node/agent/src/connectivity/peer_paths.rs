//! Chooses the address of each other node, for the tunnels and for copies of images and volumes.
//!
//! A probe is a TLS handshake with the node's agent at each of its candidate addresses. It proves who answers, although
//! private addresses repeat between providers, and it shows that agent from where this host sends. A node that answers
//! nowhere but calls is behind a router: the tunnel answers its packets, and copies go through the tunnel.
//!
//! Probes run at the start, after a change of addresses, and while pings fail. [`choice`] has the decisions. A file keeps
//! the results, so that a restart of the agent interrupts no traffic.

mod choice;

use std::{
    collections::BTreeMap,
    net::{Ipv4Addr, SocketAddrV4},
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::{StreamExt, stream::FuturesOrdered};
use model::{NodeId, Subnet};
use network::Reach;
use tokio::{
    sync::{mpsc, watch},
    task::JoinSet,
    time::sleep,
};

use self::choice::{Choice, Pings, Probe};
use super::load_balancer::LoadBalancerConfig;
use crate::{
    host::{Host, networking::addresses::PeerPaths},
    tasks::blocking,
    tls::{HostTls, PEER_PORT},
};

const TICK: Duration = Duration::from_secs(1);
const MAX_PROBES: usize = 16;

/// The time in which a node sends a ping.
const PACKET_WAIT: Duration = Duration::from_secs(1);

/// Runs until the load balancer ends. `calls` has the source of each connection that another node has opened.
pub(crate) async fn choose(
    host: Host,
    tls: Arc<HostTls>,
    mut configs: watch::Receiver<LoadBalancerConfig>,
    mut calls: mpsc::Receiver<(NodeId, Ipv4Addr)>,
) {
    let (mut choices, mut probes) = (BTreeMap::<NodeId, Choice>::new(), JoinSet::new());
    let mut own = host.networking.addresses.subscribe();
    // The configuration before the first one has no nodes.
    let mut is_running = configs.changed().await.is_ok();
    while is_running {
        let (directory, now) = (configs.borrow_and_update().directory.clone(), Instant::now());
        let avoided = host.networking.paths.lock().avoided.clone();
        choices
            .retain(|node, choice| directory.nodes().get(node).is_some_and(|it| it.address == choice.listed));
        for (node, listing) in directory.nodes().iter().filter(|(_, it)| !it.address.is_loopback()) {
            let choice = choices
                .entry(*node)
                .or_insert_with(|| Choice::new(listing.address, host.networking.path_to(*node, listing)));
            if probes.len() < MAX_PROBES
                && let Some(mut probe) = choice.begin_probe(
                    now,
                    &listing.other_addresses,
                    if avoided.contains(node) { Pings::Fail } else { Pings::Work },
                )
            {
                probe.candidates.retain(|address| *address != host.networking.address());
                let is_encrypted = listing.encryption.key().is_some() && host.network.can_encrypt();
                let (node, result) =
                    (*node, run(probe, tls.clone(), *node, listing.subnet.filter(|_| !is_encrypted)));
                probes.spawn(async move { (node, result.await) });
            }
        }
        publish(&host, choices.iter().map(|(node, it)| (node.0, (it.listed, it.path.clone()))).collect())
            .await;
        tokio::select! {
            changed = configs.changed() => is_running = changed.is_ok(),
            Ok(()) = own.changed() => choices.values_mut().for_each(Choice::request_probe),
            Some((node, from)) = calls.recv() => if let Some(choice) = choices.get_mut(&node) {
                choice.was_called(Instant::now(), from);
            },
            Some(Ok((node, found))) = probes.join_next() => if let Some(choice) = choices.get_mut(&node) {
                choice.end_probe(Instant::now(), found);
            },
            () = sleep(TICK), if !choices.is_empty() => {}
        }
    }
}

/// `plain` is the subnet of the node if its packets are not encrypted.
async fn run(probe: Probe, tls: Arc<HostTls>, node: NodeId, plain: Option<Subnet>) -> Reach {
    let mut handshakes = FuturesOrdered::new();
    for address in probe.candidates {
        let connection = tls.dial(node, format!("{address}:{PEER_PORT}"));
        handshakes.push_back(async move { connection.await.map(|_| address).ok() });
    }
    while let Some(result) = handshakes.next().await {
        if let Some(address) = result {
            return Reach::Direct(address);
        }
    }
    let Some(router) = probe.router else { return Reach::Unknown };
    let port = blocking(move || network::sender_port(*router.ip(), plain?, PACKET_WAIT).ok()).await;
    Reach::Answering(SocketAddrV4::new(*router.ip(), port.ok().flatten().unwrap_or(router.port())))
}

async fn publish(host: &Host, paths: PeerPaths) {
    if *host.networking.peer_paths.borrow() == paths {
        return;
    }
    let (path, text) = (host.config.peer_paths_path(), serde_json::to_string(&paths).unwrap_or_default());
    host.networking.peer_paths.send_replace(paths);
    if let Ok(Err(error)) = blocking(move || std::fs::write(path, text)).await {
        tracing::warn!(%error, "cannot store the addresses of other nodes; the next agent looks for them again");
    }
}
