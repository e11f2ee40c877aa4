//! The work that the leader orders for volumes: copying them from other nodes, and deleting copies that are not needed.
//!
//! Each incoming copy has a thread of its own (`incoming`), which reads the source through `remote` or directly.
//! `serve` answers the other nodes. The crate `volumes` does the work on directories.

mod incoming;
pub(crate) mod provisional;
mod remote;
pub(crate) mod serve;
mod wire;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use error_chain::chain;
use model::{CopyId, IncomingCopy, NodeId, VolumeInventory, VolumeOrders, VolumeReport};
use supervision::contain_call;
use tokio::{
    sync::{Notify, watch},
    task::JoinSet,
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

/// The deletion of unwanted copies. It runs in the background, because a large copy takes long and must not delay the
/// last pass of another one.
#[derive(Default)]
struct Removals {
    unwanted: Vec<CopyId>,
    /// The copies that were deleted since the last orders.
    removed: Vec<CopyId>,
    /// At most one task, which returns the copies that are gone.
    attempt: JoinSet<Vec<CopyId>>,
}

impl Removals {
    fn order(&mut self, host: &Host, unwanted: Vec<CopyId>) {
        (self.unwanted, self.removed) = (unwanted, Vec::new());
        self.start(host);
    }

    fn start(&mut self, host: &Host) {
        if self.attempt.is_empty() && !self.unwanted.is_empty() {
            let (host, unwanted) = (host.clone(), self.unwanted.clone());
            self.attempt.spawn_blocking(move || remove(&host, unwanted));
        }
    }

    /// Records the result of an attempt. One that deleted nothing is not repeated immediately.
    fn finish(&mut self, host: &Host, gone: &[CopyId]) {
        self.removed.extend(self.unwanted.extract_if(.., |id| gone.contains(id)));
        if !gone.is_empty() {
            self.start(host);
        }
    }
}

/// Executes the orders in `HostVolumes::orders` until the agent ends.
pub(crate) fn spawn(
    host: Host,
    node: NodeId,
    tls: Option<Arc<HostTls>>,
    configs: watch::Receiver<LoadBalancerConfig>,
    events: EventSender,
) {
    tokio::spawn(provisional::watch(host.clone()));
    tokio::spawn(fill_folders(host.clone()));
    tokio::spawn(host.clone().watch_folders());
    tokio::spawn(work(host, Peers { node, tls, configs }, events));
}

/// Puts restored files into their host folders as soon as their copies are the current ones.
async fn fill_folders(host: Host) {
    let mut orders = host.volumes.orders.subscribe();
    loop {
        let mut current = orders.borrow_and_update().current.clone();
        current.retain(|_, copy| copy.id.is_host_folder());
        let mut retry_after = Duration::MAX;
        for (key, copy) in current {
            match host
                .blocking(move |host| host.fill_host_folder(&key, copy.id))
                .await
                .map_err(volumes::Error::source)
                .flatten()
            {
                Ok(()) => {}
                Err(volumes::Error::InUse { .. } | volumes::Error::Busy { .. }) => {
                    retry_after = REPORT_INTERVAL
                }
                Err(error) => {
                    tracing::warn!(copy = %copy.id, error = chain(&error), "cannot restore into a folder yet");
                    retry_after = retry_after.min(IDLE_INTERVAL);
                }
            }
        }
        if let Ok(Err(_)) = timeout(retry_after, orders.changed()).await {
            return;
        }
    }
}

async fn work(host: Host, peers: Peers, events: EventSender) {
    let mut orders = host.volumes.orders.subscribe();
    let mut copies: BTreeMap<CopyId, Incoming> = BTreeMap::new();
    let progressed = Arc::clone(&host.volumes.provisional.reporter);
    let mut removals = Removals::default();
    let mut reported = None;
    loop {
        // A replica that is stopping can still use a copy that has to be deleted.
        let was_idle = copies.is_empty() && removals.unwanted.is_empty();
        let wait = if was_idle { IDLE_INTERVAL } else { REPORT_INTERVAL };
        tokio::select! {
            changed = orders.changed() => {
                if changed.is_err() {
                    return;
                }
                let ordered: VolumeOrders = orders.borrow_and_update().clone();
                follow(&host, &peers, &progressed, &mut copies, ordered.incoming).await;
                // The orders may be those of a new session, which has not received the last report.
                reported = None;
                removals.order(&host, ordered.unwanted);
            }
            Some(gone) = removals.attempt.join_next() => removals.finish(&host, &gone.unwrap_or_default()),
            _ = timeout(wait, progressed.notified()) => removals.start(&host),
        };
        let _waiting = std::mem::take(&mut *host.volumes.provisional.waiting.lock());
        let inventory = list(&host).await.ok().filter(|listed| reported.as_ref() != Some(listed));
        if inventory.is_some() {
            reported.clone_from(&inventory);
        } else if was_idle && copies.is_empty() {
            continue;
        }
        let incoming = copies.iter().map(|(id, copy)| (*id, copy.progress())).collect();
        let report = VolumeReport { incoming, removed: removals.removed.clone(), inventory };
        if events.send(LoopEvent::VolumesReported(report)).is_err() {
            return;
        }
    }
}

/// Returns the inventory of this node. Saves its history if that failed before.
pub(crate) async fn list(host: &Host) -> Result<VolumeInventory, volumes::Error> {
    let listed = host.blocking(|host| {
        host.volumes.inventory.learn(&BTreeMap::new());
        host.volumes.inventory.list(host.volumes.list_copies())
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
        let removed = contain_call(|| host.remove_copy(id).map_err(|error| chain(&error)));
        match removed.unwrap_or_else(|panic| Err(chain(&panic))) {
            Ok(true) => gone.push(id),
            Ok(false) => {}
            Err(error) => {
                tracing::warn!(copy = %id, error, "cannot delete the copy of a volume yet");
                problems.insert(id, error);
            }
        }
    }
    host.volumes.inventory.set_removal_problems(problems);
    gone
}
