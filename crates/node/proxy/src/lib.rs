//! The HTTP proxy of a node: it terminates TLS, matches routes, and sends each request to a ready replica.
//!
//! The crate knows neither the cluster nor its own process. Its owner gives a [`Proxy`] listening sockets and
//! configurations, and reads its reports. `core` decides, and the other modules do the I/O.
//!
//! A connection goes from `worker` to `client`, and each of its requests through `request`, `forward` and `backend`.
//!
//! Invariants:
//! - A new configuration closes no connection of a client, and interrupts no request.
//! - A request that is not idempotent reaches at most one replica (`core::retry`).
//! - A removed replica gets no new request, and is draining until its last one has ended (`replicas`).
//! - Bodies are streamed with back-pressure, and all buffers and waits have limits (`limits`).

mod alarm;
mod backend;
mod busiest;
mod client;
mod complaint;
mod compress;
mod core;
mod counters;
mod download;
mod exchange;
mod forward;
mod forward_auth;
mod limits;
mod linger;
mod names;
mod outliers;
mod rates;
#[cfg(test)]
mod reference_client;
mod replicas;
mod report;
mod request;
mod samples;
mod starts;
mod table;
mod tls;
mod tunnel;
mod upload;
mod users;
mod usual;
mod worker;

use std::{
    collections::BTreeSet,
    fmt, io,
    net::{Ipv4Addr, TcpListener},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    thread::JoinHandle,
    time::{Duration, Instant},
};

use arc_swap::ArcSwap;
use complaint::Complaint;
use counters::Counters;
pub use limits::Limits;
use model::{HostName, Load, ProxyConfig, Responses, RouteSample};
use parking_lot::Mutex;
use replicas::{Period, Replicas};
pub use report::{AccessRecord, ClientTraffic, LATENCY_BOUNDS_US, RouteTraffic, Status};
use table::{Builder, Table};
use tokio::sync::{Notify, mpsc::unbounded_channel};
use worker::{Event, Mailbox};

pub type AccessLog = Arc<dyn Fn(&AccessRecord) + Send + Sync>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scheme {
    Http,
    Https,
}

#[derive(Clone)]
pub struct Options {
    /// The number of serving threads. There is at least one.
    pub threads: usize,
    /// Called on the serving threads, so it must not block.
    pub access_log: Option<AccessLog>,
}

/// A handle of a running proxy. Dropping the last one closes all connections.
#[derive(Clone)]
pub struct Proxy(Arc<Owner>);

struct Owner {
    shared: Arc<Shared>,
    state: Mutex<(Replicas, Counters)>,
    threads: Mutex<Vec<JoinHandle<()>>>,
}

/// The state that all threads use.
struct Shared {
    table: Arc<ArcSwap<Table>>,
    /// Notified after each new table.
    configured: Notify,
    is_retiring: AtomicBool,
    /// Notified after `is_retiring` is set.
    retired: Notify,
    tls: Arc<rustls::ServerConfig>,
    /// For replicas that expect TLS: with HTTP/1.1, and with HTTP/2.
    backend_tls: [Arc<rustls::ClientConfig>; 2],
    /// Lasts for a minute after each health check.
    health_checked: Period,
    complaint: Complaint,
    limits: Limits,
    access_log: Option<AccessLog>,
    mailboxes: Vec<Mailbox>,
    /// The number of listening sockets, or 0 if one of them has failed.
    listeners: AtomicUsize,
    failing_listeners: Arc<AtomicUsize>,
    /// The number of requests that wait for a replica to become ready.
    held: Arc<AtomicUsize>,
    rates: rates::Rates,
    names: names::Names,
}

impl Proxy {
    /// Starts the threads, with no listeners and no routes. Raise the limit of open files before the call.
    pub fn start(options: Options) -> io::Result<Proxy> {
        Proxy::start_with(options, Limits::default())
    }

    pub fn start_with(options: Options, limits: Limits) -> io::Result<Proxy> {
        let channels = (0..options.threads.max(1)).map(|_| unbounded_channel());
        let (mailboxes, receivers): (Vec<_>, Vec<_>) =
            channels.map(|(events, receiver)| (Mailbox::new(events), receiver)).unzip();
        let table = Arc::new(ArcSwap::default());
        let backend_tls = |protocol| trust::tls::unverified_client(protocol).map_err(io::Error::other);
        let shared = Arc::new(Shared {
            tls: Arc::new(tls::server_config(table.clone()).map_err(io::Error::other)?),
            table,
            backend_tls: [backend_tls(b"http/1.1")?, backend_tls(tls::HTTP2)?],
            health_checked: Period::default(),
            complaint: Complaint::default(),
            configured: Notify::new(),
            is_retiring: AtomicBool::new(false),
            retired: Notify::new(),
            limits,
            access_log: options.access_log,
            mailboxes,
            listeners: AtomicUsize::new(0),
            failing_listeners: Arc::default(),
            held: Arc::default(),
            rates: Default::default(),
            names: Default::default(),
        });
        let owner = Owner { shared, state: Mutex::default(), threads: Mutex::default() };
        for (number, events) in receivers.into_iter().enumerate() {
            owner.threads.lock().push(worker::spawn(owner.shared.clone(), number, events)?);
        }
        Ok(Proxy(Arc::new(owner)))
    }

    /// Replaces the listeners. The earlier ones are closed on return, and their connections stay.
    pub fn listen(&self, listeners: Vec<(Scheme, TcpListener)>) {
        let (shared, (done, wait)) = (&self.0.shared, std::sync::mpsc::sync_channel(0));
        let listeners = if shared.is_retiring() { Vec::new() } else { listeners };
        shared.listeners.store(listeners.len(), Ordering::Relaxed);
        drop(shared.mailboxes[0].events.send(Event::Listen(listeners, done)));
        wait.recv().unwrap_or_default();
    }

    /// Replaces the configuration, and returns its problems. On return, no new request goes to a removed replica.
    pub fn configure(&self, config: ProxyConfig) -> Vec<String> {
        let (shared, (replicas, counters)) = (&self.0.shared, &mut *self.0.state.lock());
        let table = Builder::new(&config, &shared.table.load_full(), replicas, counters).build();
        let problems = table.problems.clone();
        shared.table.store(Arc::new(table));
        replicas.prune(&config);
        counters.prune(&config);
        shared.configured.notify_waiters();
        shared.names.configured(&shared.table.load());
        shared.broadcast(|| Event::Configured);
        problems
    }

    /// Returns the removed replicas that still have requests or idle connections. WebSockets and event streams do not
    /// count.
    pub fn draining(&self) -> BTreeSet<Ipv4Addr> {
        self.0.state.lock().0.draining()
    }

    /// Returns the numbers of responses since the previous call, for the revisions that had any, or owe one.
    pub fn take_responses(&self) -> Vec<Responses> {
        let (replicas, counters) = &mut *self.0.state.lock();
        counters.take_responses(&replicas.busy().collect())
    }

    /// Returns the results of clients since the previous call, for the routes that had any.
    pub fn take_samples(&self) -> Vec<RouteSample> {
        let (replicas, counters) = &mut *self.0.state.lock();
        counters.take_samples(&replicas.outliers())
    }

    /// Returns the running and waiting requests of this moment, for the services that scale by them.
    pub fn loads(&self) -> Vec<Load> {
        self.0.state.lock().0.loads()
    }

    /// Returns the clients that send most requests to each service.
    pub fn busiest_clients(&self) -> Vec<ClientTraffic> {
        busiest::of_all(self.0.shared.mailboxes.iter().map(|mailbox| &mailbox.busiest), Instant::now().into())
    }

    /// Returns names for which handshakes wait. Each is to be refused, or to be in a later configuration.
    pub fn take_unknown_names(&self, count: usize) -> Vec<HostName> {
        self.0.shared.names.take(count)
    }

    /// Ends the handshakes for a name, also further ones within this time.
    pub fn refuse_name(&self, name: HostName, time: Duration) {
        self.0.shared.names.refuse(name, time);
    }

    pub fn status(&self) -> Status {
        let (shared, table) = (&self.0.shared, self.0.shared.table.load_full());
        let entries = || table.sites().filter(|site| !site.is_of_customer).flat_map(|site| site.entries());
        let certificates = table.sites().filter_map(|site| Some(site.certificate.as_ref()?.0));
        let pages = entries().filter_map(|entry| Some(entry.pages.as_ref()?.0));
        let contents: BTreeSet<_> =
            entries().filter_map(|it| Some(it.users.as_ref()?.0)).chain(certificates).chain(pages).collect();
        let problems = Vec::from_iter(table.problems.iter().cloned().chain(shared.complaint.current()));
        Status {
            is_listening: shared.listeners.load(Ordering::Relaxed) > 0
                && shared.failing_listeners.load(Ordering::Relaxed) == 0,
            problem: (!problems.is_empty()).then(|| problems.join("; ")),
            routes: entries().map(|entry| format!("{}{}", entry.route.host, entry.route.path)).collect(),
            contents: contents.into_iter().collect(),
            challenges: table
                .sites()
                .filter_map(|site| Some(site.challenge.as_ref()?.0.token.clone()))
                .collect(),
            traffic: self.0.state.lock().1.traffic(),
            connections: shared.connections() as u64,
            is_health_checked: shared.health_checked.lasts(Instant::now().into()),
        }
    }

    /// Stops accepting, and blocks until all clients have left. After `limit`, it closes their connections.
    ///
    /// Closing an idle HTTP/1 connection could lose a request that is on its way. So it stays until its next response,
    /// which tells the client to close it.
    pub fn retire(&self, limit: Duration) {
        let (shared, started) = (&self.0.shared, Instant::now());
        // The listeners go first, so that the next connection of a client reaches the successor.
        self.listen(Vec::new());
        shared.is_retiring.store(true, Ordering::SeqCst);
        shared.retired.notify_waiters();
        while shared.connections() > 0 && started.elapsed() < limit {
            std::thread::sleep(Duration::from_millis(10));
        }
        self.0.stop();
    }
}

impl Owner {
    fn stop(&self) {
        self.shared.broadcast(|| Event::Stop);
        for thread in self.threads.lock().drain(..) {
            drop(thread.join());
        }
    }
}

impl Drop for Owner {
    fn drop(&mut self) {
        self.stop();
    }
}

impl Shared {
    fn is_retiring(&self) -> bool {
        self.is_retiring.load(Ordering::SeqCst)
    }

    fn connections(&self) -> usize {
        self.mailboxes.iter().map(|mailbox| mailbox.connections.load(Ordering::Relaxed)).sum()
    }

    /// Whether HTTP/1 connections end after their response. Near the limit, that leaves room for new clients.
    fn sheds_connections(&self) -> bool {
        self.is_retiring() || self.connections() > self.limits.connections / 8 * 7
    }

    fn broadcast(&self, event: impl Fn() -> Event) {
        self.mailboxes.iter().for_each(|mailbox| drop(mailbox.events.send(event())));
    }
}

impl fmt::Debug for Options {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Options").field("threads", &self.threads).finish_non_exhaustive()
    }
}

impl fmt::Debug for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Proxy").finish_non_exhaustive()
    }
}
