//! The replicas that the proxy uses, and their draining.
//!
//! A thread first takes a [`Claim`] and then checks that the replica is not removed. A configuration first marks the
//! replica as removed, and claims are counted afterwards. So each request either is counted or goes elsewhere.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::Ipv4Addr,
    sync::{
        Arc, LazyLock,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
    },
    time::Duration,
};

use model::{Load, ProxyConfig, RevisionNumber, ServiceKey, Signal};
use tokio::time::Instant;

use crate::{outliers::Results, starts::Start};

/// The state of a replica that all threads share.
#[derive(Default)]
pub(crate) struct Replica {
    /// Unique in the process, unlike the address.
    pub id: u64,
    /// The sum of the weights of its claims.
    claims: AtomicU64,
    is_removed: AtomicBool,
    /// Set after it could not be reached.
    pub avoided: Period,
    /// Set after it closed a young connection without announcing that.
    pub closes_early: Period,
    pub results: Results,
    pub start: Start,
}

impl Replica {
    /// Returns the number of running requests.
    pub fn load(&self) -> u32 {
        self.claims.load(Ordering::Relaxed) as u32
    }

    pub fn is_removed(&self) -> bool {
        self.is_removed.load(Ordering::SeqCst)
    }

    /// Returns `None` if the replica has left the configuration.
    pub fn claim(self: &Arc<Replica>, purpose: Purpose) -> Option<Claim> {
        self.claims.fetch_add(purpose as u64, Ordering::SeqCst);
        let claim = Claim { replica: self.clone(), purpose };
        (!self.is_removed()).then_some(claim)
    }
}

/// The reason for a claim. The value is its weight, which keeps the two counts apart in one number.
#[derive(Clone, Copy)]
#[repr(u64)]
pub(crate) enum Purpose {
    Request = 1,
    IdleConnections = 1 << 32,
}

/// A use of a replica that delays its stop.
pub(crate) struct Claim {
    pub replica: Arc<Replica>,
    purpose: Purpose,
}

impl Drop for Claim {
    fn drop(&mut self) {
        self.replica.claims.fetch_sub(self.purpose as u64, Ordering::SeqCst);
    }
}

/// A condition that ends by itself. The number is its end in milliseconds after `EPOCH`, or 0.
#[derive(Default)]
pub(crate) struct Period(AtomicU64);

pub(crate) static EPOCH: LazyLock<Instant> = LazyLock::new(Instant::now);

impl Period {
    pub fn begin(&self, length: Duration) {
        self.0.store((EPOCH.elapsed() + length).as_millis() as u64, Ordering::Relaxed);
    }

    pub fn lasts(&self, now: Instant) -> bool {
        let end_ms = self.0.load(Ordering::Relaxed);
        end_ms != 0 && now < *EPOCH + Duration::from_millis(end_ms)
    }
}

type Key = (Ipv4Addr, ServiceKey, RevisionNumber);

#[derive(Default)]
pub(crate) struct Replicas {
    current: BTreeMap<Key, Arc<Replica>>,
    removed: Vec<(Ipv4Addr, Arc<Replica>)>,
    /// The requests that wait for a replica, of each service that scales by its requests.
    held: BTreeMap<ServiceKey, Arc<AtomicUsize>>,
    last_id: u64,
}

impl Replicas {
    pub fn get(&mut self, key: Key) -> Arc<Replica> {
        let replica = self.current.entry(key).or_insert_with(|| {
            self.last_id += 1;
            Arc::new(Replica { id: self.last_id, ..Replica::default() })
        });
        replica.clone()
    }

    pub fn held(&mut self, service: &ServiceKey) -> Arc<AtomicUsize> {
        self.held.entry(service.clone()).or_default().clone()
    }

    pub fn loads(&self) -> Vec<Load> {
        let mut counts = BTreeMap::from_iter(
            self.held.iter().map(|(key, held)| (key, held.load(Ordering::Relaxed) as u64)),
        );
        for ((_, service, _), replica) in &self.current {
            counts.entry(service).and_modify(|count| *count += u64::from(replica.load()));
        }
        let load = |(service, count): (&ServiceKey, u64)| Load {
            service: service.clone(),
            replica: None,
            thousandths: Ok(count * 1_000),
        };
        counts.into_iter().map(load).collect()
    }

    /// Marks the replicas that `config` lacks as removed. Its table must be in effect, so that threads find others.
    pub fn prune(&mut self, config: &ProxyConfig) {
        self.current.retain(|(address, service, revision), replica| {
            let stays =
                config.services.get(service).is_some_and(|it| it.backends.get(address) == Some(revision));
            if !stays {
                replica.is_removed.store(true, Ordering::SeqCst);
                self.removed.push((*address, replica.clone()));
            }
            stays
        });
        let signal = |key: &ServiceKey| config.services.get(key)?.listed.signal.as_ref();
        self.held.retain(|key, _| matches!(signal(key), Some(Signal::Requests(_))));
        self.forget_drained();
    }

    /// Returns the addresses that have claims, unless they are in the configuration again.
    pub fn draining(&mut self) -> BTreeSet<Ipv4Addr> {
        self.forget_drained();
        let is_back = |address: &Ipv4Addr| self.current.keys().any(|key| key.0 == *address);
        self.removed.iter().map(|(address, _)| *address).filter(|address| !is_back(address)).collect()
    }

    /// Iterates over the revisions of the replicas that have running requests.
    pub fn busy(&self) -> impl Iterator<Item = (&ServiceKey, RevisionNumber)> {
        self.current
            .iter()
            .filter(|(_, replica)| replica.load() > 0)
            .map(|((_, service, revision), _)| (service, *revision))
    }

    pub fn outliers(&self) -> Vec<(&ServiceKey, Ipv4Addr)> {
        let outliers = self.current.iter().filter(|(_, replica)| replica.results.is_outlier());
        outliers.map(|((address, service, _), _)| (service, *address)).collect()
    }

    fn forget_drained(&mut self) {
        self.removed.retain(|(_, replica)| replica.claims.load(Ordering::SeqCst) > 0);
    }
}
