//! The history of resource usage and traffic on this node, for charts.
//!
//! Every ten seconds, the task in [`crate::history`] appends one record with the host and all services that were
//! active. The history is in files, so its length costs no memory, and an idle service costs nothing.
//!
//! Invariants:
//! - Nothing waits for the history, and none of its failures reaches anything else. They become gaps.
//! - Its times come from the time since boot, so setting the wall clock changes nothing. Servers ask by age.
//!
//! Start reading at [`Host::record_history`], then `store.rs`.

mod store;

mod containers;
mod query;
mod record;

#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, fs, path::PathBuf, sync::Arc};

use proto::{
    history::INTERVAL_MS,
    v1::{
        self,
        history_sample::{Traffic, Usage},
    },
};
use supervision::Panicked;
use tokio::sync::Mutex;

pub(crate) use self::record::{HOST, Key, hash, key_of};
use self::{
    containers::Containers,
    record::{Moment, Record},
    store::Store,
};
use crate::{
    host::Host,
    state::clock::{self, BOOT_ID, BootTime},
    tasks::blocking,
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
    pub(crate) async fn read(&self, request: v1::ReadHistory) -> Result<v1::NodeHistory, Panicked> {
        let asked_at = BootTime::now();
        self.with_store(move |store| query::answer(store, &request, store.time_at(asked_at.0.0))).await
    }

    async fn with_store<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Store) -> T + Send + 'static,
    ) -> Result<T, Panicked> {
        let (mut store, folder) = (Arc::clone(&self.store).lock_owned().await, self.folder.clone());
        let open = move || {
            let boot = hash(&fs::read_to_string(BOOT_ID).unwrap_or_default());
            Store::open(folder, now(boot), store::MAX_BYTES)
        };
        blocking(move || work(store.get_or_insert_with(open))).await
    }
}

impl Host {
    /// Measures the running containers, and appends the record of the `elapsed_ms` before `uptime_ms`. `usage` is that
    /// of the whole host. Returns that of the services.
    pub(crate) async fn record_history(
        &self,
        uptime_ms: u64,
        elapsed_ms: u64,
        usage: Option<Usage>,
        traffic: BTreeMap<Key, Traffic>,
    ) -> Result<BTreeMap<Key, Usage>, Panicked> {
        let measured = self.clone();
        let recorded = self.usage.history.with_store(move |store| {
            let mut samples = measured.usage.history.containers.measure(&measured.runtime, elapsed_ms);
            let of_services =
                samples.iter().filter_map(|(key, sample)| Some((*key, sample.usage?))).collect();
            samples.entry(HOST).or_default().usage = usage;
            for (key, traffic) in traffic {
                samples.entry(key).or_default().traffic = Some(traffic);
            }
            let (end_ms, span_ms) = (store.time_at(uptime_ms), elapsed_ms.min(MAX_SPAN_MS));
            let at = Moment { uptime_ms, ..now(store.boot()) };
            store.append(&Record::new(end_ms, span_ms, at, samples.into_iter().take(1 + MAX_SERVICES)));
            of_services
        });
        recorded.await
    }
}

fn now(boot: u64) -> Moment {
    Moment { boot, uptime_ms: BootTime::now().0.0, wall_ms: clock::wall().0 }
}
