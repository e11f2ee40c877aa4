//! Forwards queries to the host's resolvers. Answers are cached, and equal queries share one request.

use std::{
    collections::HashMap,
    net::{IpAddr, Ipv4Addr, SocketAddrV4},
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use tokio::{sync::watch, time::timeout};

use crate::{
    core::{self, cache::Cache, reply::Query},
    failover::Failover,
    queue::Queue,
    upstreams::Upstreams,
};

const MAX_CACHED_ANSWERS: usize = 4096;
const MAX_CACHED_BYTES: usize = 2 << 20;
/// Names of one label are mostly those of missing services. Their clients must learn that before their own timeout of
/// five seconds, also if the upstreams are silent.
const ONE_LABEL_TIMEOUT: Duration = Duration::from_secs(3);

/// The channel on which the answer to a request arrives. It closes without a value if no upstream answers.
type Shared = watch::Receiver<Option<Arc<[u8]>>>;

/// The requests at the upstreams, by the keys of their queries.
///
/// Queries that wait for their turn are not in it, so that no client waits in the queue of another one.
type Pending = Mutex<HashMap<Vec<u8>, Shared>>;

#[derive(Debug)]
pub struct Forwarder {
    failover: Failover,
    queue: Queue,
    started: Instant,
    cache: Mutex<Cache>,
    pending: Pending,
}

impl Forwarder {
    pub fn new(own: SocketAddrV4, resolv_conf: PathBuf) -> Forwarder {
        Forwarder {
            failover: Failover::new(Upstreams::new(own, resolv_conf)),
            queue: Queue::new(),
            started: Instant::now(),
            cache: Mutex::new(Cache::new(MAX_CACHED_ANSWERS, MAX_CACHED_BYTES)),
            pending: Mutex::default(),
        }
    }

    /// Returns the reply for the client: from the cache, from an upstream, or a failure. `servers` replace those of the
    /// host, unless there are none.
    pub async fn answer(&self, client: Ipv4Addr, servers: &[IpAddr], query: &Query) -> Vec<u8> {
        let found = self.find(client, servers, query);
        let outcome = match query.question.labels.len() {
            1 => timeout(ONE_LABEL_TIMEOUT, found).await.ok().flatten(),
            _ => found.await,
        };
        core::conclude(query, outcome.as_ref().map(|(answer, age_s)| (&**answer, *age_s)))
    }

    /// Returns the answer of an upstream, and its age in seconds.
    async fn find(&self, address: Ipv4Addr, servers: &[IpAddr], query: &Query) -> Option<(Arc<[u8]>, u32)> {
        // Clients share only the answers of the same servers.
        let key = [format!("{servers:?}").into_bytes(), query.key()].concat();
        let cached = || self.cache.lock().get(&key, self.started.elapsed());
        if let Some(found) = cached() {
            return Some(found);
        }
        let client = self.queue.client(address);
        let Some(_place) = client.place() else {
            tracing::debug!(client = %address, "too many DNS queries wait for the host's resolvers");
            return None;
        };
        let pending = self.pending.lock().get(&key).cloned();
        let mut shared = match pending {
            Some(shared) => shared,
            None => {
                let _turn = client.turn().await?;
                // An equal query may have had its turn meanwhile.
                if let Some(found) = cached() {
                    return Some(found);
                }
                match Request::start(&self.pending, &key) {
                    // Boxed, so that queries which only wait stay small.
                    Ok(request) => return Some((Box::pin(self.ask(request, servers, query)).await?, 0)),
                    Err(shared) => shared,
                }
            }
        };
        shared.changed().await.ok()?;
        let answer = shared.borrow().clone()?;
        Some((answer, 0))
    }

    async fn ask(&self, request: Request<'_>, servers: &[IpAddr], query: &Query) -> Option<Arc<[u8]>> {
        let answer: Arc<[u8]> = self.failover.ask(servers, query).await?.into();
        self.cache.lock().insert(request.key, &answer, self.started.elapsed());
        request.answer.send_replace(Some(Arc::clone(&answer)));
        Some(answer)
    }
}

/// An entry of [`Pending`], which is removed when this is dropped.
struct Request<'a> {
    pending: &'a Pending,
    key: &'a [u8],
    answer: watch::Sender<Option<Arc<[u8]>>>,
}

impl<'a> Request<'a> {
    /// Fails with the channel of an equal request, if there is one.
    fn start(pending: &'a Pending, key: &'a [u8]) -> Result<Request<'a>, Shared> {
        let mut requests = pending.lock();
        if let Some(shared) = requests.get(key) {
            return Err(shared.clone());
        }
        let (answer, shared) = watch::channel(None);
        requests.insert(key.to_vec(), shared);
        Ok(Request { pending, key, answer })
    }
}

impl Drop for Request<'_> {
    fn drop(&mut self) {
        self.pending.lock().remove(self.key);
    }
}
