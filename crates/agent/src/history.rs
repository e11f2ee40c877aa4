//! The history of resource usage and traffic on this node, for charts.
//!
//! Every ten seconds, one task measures the host, the running containers and the proxy, and appends one record with all
//! services that were active. The history is in files, so its length costs no memory, and an idle service costs nothing.
//!
//! Invariants:
//! - Nothing waits for the history, and none of its failures reaches anything else. They become gaps.
//! - Its times come from the time since boot, so setting the wall clock changes nothing. Servers ask by age.
//!
//! Start reading at [`record_periodically`], then `store.rs`.

mod store;

mod containers;
mod query;
mod record;
mod traffic;

#[cfg(test)]
mod tests;

use std::{fs, path::PathBuf, sync::Arc, time::Duration};

use model::NodeInfo;
use proto::{
    history::INTERVAL_MS,
    v1::{self, history_sample::Usage},
};
use tokio::{
    sync::{Mutex, watch},
    task::{JoinError, spawn_blocking},
    time::{MissedTickBehavior, interval},
};

use self::{
    containers::Containers,
    record::{HOST, Moment, Record},
    store::Store,
    traffic::ProxyCounts,
};
use crate::{
    connectivity::load_balancer::LoadBalancerConfig,
    event::EventSender,
    host::{Host, Meter},
    state::clock::{self, BOOT_ID, BootTime},
};

/// The most services in one record, which limits the size of the newest file.
const MAX_SERVICES: usize = 5_000;
/// The longest time that one measurement describes. The rest of a longer pause, as when the host sleeps, is a gap.
const MAX_SPAN_MS: u64 = 2 * INTERVAL_MS;

#[derive(Debug)]
pub(crate) struct History {
    pub(crate) containers: Containers,
    folder: PathBuf,
    /// Opened at the first use. The lock also lets only one request at a time read the files.
    store: Arc<Mutex<Option<Store>>>,
}

impl History {
    pub(crate) fn new(folder: PathBuf) -> History {
        History { containers: Containers::default(), folder, store: Arc::default() }
    }

    /// Answers the request of a server.
    pub(crate) async fn read(&self, request: v1::ReadHistory) -> Result<v1::NodeHistory, JoinError> {
        let asked_at = BootTime::now();
        self.with_store(move |store| query::answer(store, &request, store.time_at(asked_at.0.0))).await
    }

    async fn with_store<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Store) -> T + Send + 'static,
    ) -> Result<T, JoinError> {
        let (mut store, folder) = (Arc::clone(&self.store).lock_owned().await, self.folder.clone());
        let open = move || {
            let boot = record::hash(&fs::read_to_string(BOOT_ID).unwrap_or_default());
            Store::open(folder, now(boot), store::MAX_BYTES)
        };
        spawn_blocking(move || work(store.get_or_insert_with(open))).await
    }
}

fn now(boot: u64) -> Moment {
    Moment { boot, uptime_ms: BootTime::now().0.0, wall_ms: clock::wall().0 }
}

/// Measures and records until the agent ends.
pub(crate) async fn record_periodically(
    host: Host,
    node: NodeInfo,
    balancer: watch::Receiver<LoadBalancerConfig>,
    events: EventSender,
) {
    let size = Usage {
        cpu_limit_millicores: (node.cpu.0 + host.config.reserved_cpu.0) as f32,
        memory_limit_bytes: (node.memory.0 + host.config.reserved_memory.0) as f32,
        ..Usage::default()
    };
    let (mut meter, mut counts, mut previous) = (Meter::default(), ProxyCounts::default(), None);
    let mut ticks = interval(Duration::from_millis(INTERVAL_MS));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let status = crate::proxy::status(&events).await;
        let uptime_ms = BootTime::now().0.0;
        let services = Arc::clone(&balancer.borrow().services);
        let traffic = counts.rates(&status, uptime_ms, |service| services.contains_key(service));
        let used = meter.measure(&host.config.images_dir());
        // The first round only reads the counters.
        let Some(elapsed_ms) = previous.replace(uptime_ms).map(|previous| uptime_ms - previous) else {
            continue;
        };
        let usage = used.map(|used| Usage {
            cpu_millicores: used.cpu.0 as f32,
            memory_bytes: used.memory.0 as f32,
            ..size
        });
        let measured = host.clone();
        let recorded = host.history.with_store(move |store| {
            let mut samples = measured.history.containers.measure(&measured.runtime, elapsed_ms);
            samples.entry(HOST).or_default().usage = usage;
            for (key, traffic) in traffic {
                samples.entry(key).or_default().traffic = Some(traffic);
            }
            let (end_ms, span_ms) = (store.time_at(uptime_ms), elapsed_ms.min(MAX_SPAN_MS));
            let at = Moment { uptime_ms, ..now(store.boot()) };
            store.append(&Record::new(end_ms, span_ms, at, samples.into_iter().take(1 + MAX_SERVICES)));
        });
        if let Err(error) = recorded.await {
            tracing::warn!(%error, "cannot record the usage of this node");
        }
    }
}
