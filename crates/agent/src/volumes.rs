//! The work that the leader orders for volumes: copying them from other nodes, and deleting copies that are not needed.
//!
//! Each incoming copy has a thread of its own (`incoming`), which reads the source through `remote` or directly.
//! `serve` answers the other nodes. The crate `volumes` does the work on directories.

mod incoming;
mod remote;
pub(crate) mod serve;
mod wire;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use error_chain::chain;
use model::{CopyId, IncomingCopy, NodeId, VolumeInventory, VolumeOrders, VolumeReport};
use tokio::{
    sync::{Notify, watch},
    task::{JoinSet, spawn_blocking},
    time::timeout,
};

use crate::{
    connectivity::load_balancer::LoadBalancerConfig,
    event::{EventSender, LoopEvent},
    host::Host,
    tls::HostTls,
};

use incoming::Incoming;

/// The interval of reports while copies are in progress.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// The interval in which the directories are listed otherwise. Restores and administrators change them without orders.
const IDLE_INTERVAL: Duration = Duration::from_secs(10);

/// Everything that a copy needs to reach other nodes.
#[derive(Clone, Debug)]
struct Peers {
    /// This node.
    node: NodeId,
    /// `None` without a certificate. The cluster then has no other hosts.
    tls: Option<Arc<HostTls>>,
    /// Contains the addresses of the nodes.
    configs: watch::Receiver<LoadBalancerConfig>,
}

/// Executes the orders in [`Host::volume_orders`] until the agent ends.
pub(crate) fn spawn(
    host: Host,
    node: NodeId,
    tls: Option<Arc<HostTls>>,
    configs: watch::Receiver<LoadBalancerConfig>,
    events: EventSender,
) {
    tokio::spawn(work(host, Peers { node, tls, configs }, events));
}

async fn work(host: Host, peers: Peers, events: EventSender) {
    let mut orders = host.volume_orders.subscribe();
    let mut copies: BTreeMap<CopyId, Incoming> = BTreeMap::new();
    let progressed = Arc::new(Notify::new());
    let (mut unwanted, mut removed): (Vec<CopyId>, Vec<CopyId>) = Default::default();
    // Deleting a large copy takes long, and must not delay the last pass of another one.
    let mut removal: JoinSet<Vec<CopyId>> = JoinSet::new();
    let mut reported = None;
    loop {
        // A replica that is stopping can still use a copy that has to be deleted.
        let is_idle = copies.is_empty() && unwanted.is_empty();
        let wait = if is_idle { IDLE_INTERVAL } else { REPORT_INTERVAL };
        let mut has_just_tried = false;
        tokio::select! {
            changed = orders.changed() => {
                if changed.is_err() {
                    return;
                }
                let ordered: VolumeOrders = orders.borrow_and_update().clone();
                follow(&host, &peers, &progressed, &mut copies, ordered.incoming).await;
                // The orders may be those of a new session, which has not received the last report.
                (unwanted, removed, reported) = (ordered.unwanted, Vec::new(), None);
            }
            Some(gone) = removal.join_next() => {
                let gone = gone.unwrap_or_default();
                removed.extend(unwanted.extract_if(.., |id| gone.contains(id)));
                has_just_tried = gone.is_empty();
            }
            _ = timeout(wait, progressed.notified()) => {}
        };
        if removal.is_empty() && !unwanted.is_empty() && !has_just_tried {
            let (host, unwanted) = (host.clone(), unwanted.clone());
            removal.spawn_blocking(move || remove(&host, unwanted));
        }
        let inventory = list(&host).await.ok().filter(|listed| reported.as_ref() != Some(listed));
        if inventory.is_some() {
            reported.clone_from(&inventory);
        } else if is_idle && copies.is_empty() {
            continue;
        }
        let incoming = copies.iter().map(|(id, copy)| (*id, copy.progress())).collect();
        let report = VolumeReport { incoming, removed: removed.clone(), inventory };
        if events.send(LoopEvent::VolumesReported(report)).is_err() {
            return;
        }
    }
}

/// Returns the inventory of this node. Saves its history if that failed before.
pub(crate) async fn list(host: &Host) -> Result<VolumeInventory, volumes::Error> {
    let host = host.clone();
    let listed = spawn_blocking(move || {
        host.volume_inventory.learn(&BTreeMap::new());
        host.volume_inventory.list(host.list_copies())
    });
    listed.await.map_err(volumes::Error::source)?
}

/// Starts, updates and ends copies, so that they are those that the leader wants.
async fn follow(
    host: &Host,
    peers: &Peers,
    progressed: &Arc<Notify>,
    copies: &mut BTreeMap<CopyId, Incoming>,
    wanted: Vec<IncomingCopy>,
) {
    let ended: Vec<CopyId> =
        copies.keys().filter(|id| !wanted.iter().any(|copy| copy.id == **id)).copied().collect();
    for id in ended {
        if let Some(copy) = copies.remove(&id) {
            copy.end().await;
        }
    }
    for order in wanted {
        match copies.get(&order.id) {
            Some(copy) => copy.update(order),
            None => {
                copies.insert(order.id, Incoming::start(host, peers, Arc::clone(progressed), order));
            }
        }
    }
}

/// Deletes copies. Returns those that this node does not have any more.
fn remove(host: &Host, unwanted: Vec<CopyId>) -> Vec<CopyId> {
    let (mut gone, mut problems) = (Vec::new(), BTreeMap::new());
    for id in unwanted {
        match host.remove_copy(id) {
            Ok(true) => gone.push(id),
            Ok(false) => {}
            Err(error) => {
                tracing::warn!(copy = %id, error = chain(&error), "cannot delete the copy of a volume yet");
                problems.insert(id, chain(&error));
            }
        }
    }
    host.volume_inventory.set_removal_problems(problems);
    gone
}
