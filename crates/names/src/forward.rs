//! Forwards queries to the host's resolvers, with a cache, deduplication of equal queries, and concurrency limits.

use std::{
    collections::HashMap,
    mem,
    net::{Ipv4Addr, SocketAddr, SocketAddrV4},
    path::PathBuf,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use error_chain::chain;
use tokio::sync::{OnceCell, Semaphore};

use crate::{
    core::{
        cache::Cache,
        message::{RCODE, read_u16},
        reply::{Code, Query},
    },
    exchange,
    upstreams::Upstreams,
};

/// How many queries of clients can wait for upstreams at once.
const MAX_WAITING: usize = 256;
/// How many queries of one client can wait, so that no replica blocks the names of the others.
const MAX_WAITING_OF_CLIENT: usize = 32;
const MAX_CACHED_ANSWERS: usize = 4096;
const MAX_CACHED_BYTES: usize = 2 << 20;
/// How many times the list of upstreams is tried before a query fails.
const ROUNDS: usize = 2;
/// After this time no further upstream is asked. Clients usually give up after 5 seconds.
const MAX_DURATION: Duration = Duration::from_secs(4);

/// An answer of an upstream, or `None` if none has answered.
type Answer = Option<Arc<[u8]>>;
/// The answer that several clients wait for. One of them asks; if it is cancelled, another one continues.
type Pending = Arc<OnceCell<Answer>>;

#[derive(Debug)]
pub struct Forwarder {
    upstreams: Upstreams,
    /// The position of the upstream that answered last, which is asked first. So one that is down delays few queries.
    preferred: AtomicUsize,
    started: Instant,
    cache: Mutex<Cache>,
    pending: Mutex<HashMap<Vec<u8>, Pending>>,
    permits: Semaphore,
    /// The number of waiting queries of each client.
    clients: Mutex<HashMap<Ipv4Addr, usize>>,
}

impl Forwarder {
    pub fn new(own: SocketAddrV4, resolv_conf: PathBuf) -> Forwarder {
        Forwarder {
            upstreams: Upstreams::new(own, resolv_conf),
            preferred: AtomicUsize::new(0),
            started: Instant::now(),
            cache: Mutex::new(Cache::new(MAX_CACHED_ANSWERS, MAX_CACHED_BYTES)),
            pending: Mutex::default(),
            permits: Semaphore::new(MAX_WAITING),
            clients: Mutex::default(),
        }
    }

    /// Returns the reply for the client: from the cache, from an upstream, or SERVFAIL.
    pub async fn answer(&self, client: Ipv4Addr, query: &Query) -> Vec<u8> {
        let key = query.key();
        let cached = lock(&self.cache).get(&key, self.started.elapsed());
        if let Some((answer, age_s)) = cached {
            return query.forwarded_answer(&answer, age_s);
        }
        let (Some(_turn), Ok(_permit)) = (Turn::take(&self.clients, client), self.permits.try_acquire())
        else {
            tracing::debug!(%client, "too many DNS queries wait for the host's resolvers");
            return query.reject(Code::ServerFailure);
        };
        match self.shared_answer(query, &key).await {
            Some(answer) => query.forwarded_answer(&answer, 0),
            None => query.reject(Code::ServerFailure),
        }
    }

    /// Asks the upstreams, or waits for the answer to an identical query.
    async fn shared_answer(&self, query: &Query, key: &[u8]) -> Answer {
        let waiting = Waiting::new(&self.pending, key);
        let ask = async {
            let answer = self.ask_upstreams(query).await;
            if let Some(answer) = &answer {
                lock(&self.cache).insert(key, answer, self.started.elapsed());
            }
            answer
        };
        waiting.cell.get_or_init(|| ask).await.clone()
    }

    async fn ask_upstreams(&self, query: &Query) -> Answer {
        let servers = self.upstreams.get();
        let first = self.preferred.load(Ordering::Relaxed);
        let started = Instant::now();
        let mut refusal = None;
        for turn in 0..servers.len() * ROUNDS {
            let is_repeated = turn >= servers.len();
            if started.elapsed() >= MAX_DURATION || is_repeated && refusal.is_some() {
                break;
            }
            let position = (first + turn) % servers.len();
            let Some(answer) = ask(servers[position], query).await else { continue };
            if !is_refusal(&answer) {
                self.preferred.store(position, Ordering::Relaxed);
                return Some(answer);
            }
            refusal = Some(answer);
        }
        refusal
    }
}

async fn ask(server: SocketAddr, query: &Query) -> Answer {
    match exchange::ask(server, query).await {
        Ok(answer) => Some(answer.into()),
        Err(error) => {
            tracing::debug!(%server, error = chain(&error), "a DNS resolver of the host does not answer");
            None
        }
    }
}

/// Whether the answer is SERVFAIL, NOTIMP or REFUSED, so that the next upstream should be tried.
fn is_refusal(answer: &[u8]) -> bool {
    let codes = [Code::ServerFailure, Code::NotImplemented, Code::Refused].map(|code| code as u16);
    read_u16(answer, 2).is_none_or(|flags| codes.contains(&(flags & RCODE)))
}

/// A permit that counts one waiting query against the limit of its client.
struct Turn<'a> {
    clients: &'a Mutex<HashMap<Ipv4Addr, usize>>,
    client: Ipv4Addr,
}

impl<'a> Turn<'a> {
    fn take(clients: &'a Mutex<HashMap<Ipv4Addr, usize>>, client: Ipv4Addr) -> Option<Turn<'a>> {
        let mut waiting = lock(clients);
        let count = waiting.entry(client).or_default();
        (*count < MAX_WAITING_OF_CLIENT).then(|| *count += 1).map(|()| Turn { clients, client })
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        let mut waiting = lock(self.clients);
        if let Some(count) = waiting.get_mut(&self.client) {
            *count -= 1;
            if *count == 0 {
                waiting.remove(&self.client);
            }
        }
    }
}

/// The handle of a client on a shared pending query. Dropping the last handle removes the query.
struct Waiting<'a> {
    pending: &'a Mutex<HashMap<Vec<u8>, Pending>>,
    key: &'a [u8],
    cell: Pending,
}

impl<'a> Waiting<'a> {
    fn new(pending: &'a Mutex<HashMap<Vec<u8>, Pending>>, key: &'a [u8]) -> Waiting<'a> {
        let cell = Arc::clone(lock(pending).entry(key.to_vec()).or_default());
        Waiting { pending, key, cell }
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        let mut pending = lock(self.pending);
        // References appear and disappear under the lock only, so the count is exact.
        drop(mem::take(&mut self.cell));
        if pending.get(self.key).is_some_and(|cell| Arc::strong_count(cell) == 1) {
            pending.remove(self.key);
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
