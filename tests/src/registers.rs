//! A load of concurrent writes and reads, and the check that their history is linearizable.
//!
//! The load uses node labels as registers. Each attempt writes a unique value, so that attempts with unknown results
//! can be distinguished. After a failure, a client retries with another server, or with the leader if the response
//! names it. Requests are distributed evenly over all servers.

mod client;
mod history;
mod servers;

use std::{
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    thread::JoinHandle,
    time::{Duration, Instant},
};

pub use self::servers::Servers;
use self::{
    client::{Client, Failed},
    history::RegisterHistory,
};
use crate::wait_for;

/// The pause before a retry.
const RETRY: Duration = Duration::from_millis(20);
/// The time for which a client retries a request.
const PATIENCE: Duration = Duration::from_secs(60);

/// The size of the load. Each register also has one reader.
#[derive(Clone, Copy, Debug)]
pub struct Pace {
    registers: usize,
    /// The number of writers per register.
    writers: usize,
    /// The pause between two requests of a client.
    pause: Duration,
    /// The timeout of one attempt, after which the client temporarily avoids the server.
    attempt: Duration,
}

impl Pace {
    /// A load for servers on this host.
    pub const FAST: Pace =
        Pace { registers: 4, writers: 2, pause: Duration::from_millis(20), attempt: Duration::from_secs(1) };
    /// A load that leaves the processors to rollouts. Every agent applies its directory again after a write.
    pub const LIGHT: Pace = Pace { registers: 2, pause: Duration::from_millis(200), ..Pace::FAST };
    /// A load for servers in virtual machines, which are ten times slower.
    pub const SLOW: Pace =
        Pace { registers: 2, writers: 2, pause: Duration::from_millis(200), attempt: Duration::from_secs(5) };
}

/// The running clients.
#[derive(Debug)]
pub struct Registers {
    shared: Arc<Shared>,
    clients: Option<JoinHandle<()>>,
}

#[derive(Debug, Default)]
struct Shared {
    stop: AtomicBool,
    history: Mutex<RegisterHistory>,
}

/// The results of the load.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Summary {
    pub writes: usize,
    pub reads: usize,
    /// The longest time that a client waited for a request, including retries.
    pub longest: Duration,
}

impl Registers {
    /// Starts the clients. The registers are labels of this node.
    pub fn start(servers: Servers, pace: Pace, node: &str) -> Registers {
        let shared = Arc::new(Shared::default());
        let (own, servers, node) = (shared.clone(), Arc::new(servers), node.to_owned());
        let clients = std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            runtime.expect("a runtime").block_on(async {
                let mut tasks = tokio::task::JoinSet::new();
                let clients = pace.writers + 1;
                for number in 0..pace.registers * clients {
                    let register = number / clients;
                    let client = Client::new(servers.clone(), &node, pace.attempt, register, number);
                    tasks.spawn(work(own.clone(), pace, client, number % clients < pace.writers));
                }
                while let Some(ended) = tasks.join_next().await {
                    ended.expect("a client");
                }
            });
        });
        Registers { shared, clients: Some(clients) }
    }

    /// Returns the time from `since` until the acknowledgement of a write that began later.
    pub fn time_until_write(&self, since: Instant) -> Duration {
        wait_for("a write to be acknowledged", PATIENCE, || {
            self.shared.history().first_write_after(since).ok_or("none")
        })
    }

    /// Stops the load, and fails if its history is not linearizable.
    pub fn stop(mut self) -> Summary {
        self.shared.stop.store(true, Ordering::Relaxed);
        self.clients.take().expect("it runs").join().expect("the clients");
        let history = self.shared.history();
        history.check();
        history.summary()
    }
}

impl Shared {
    fn history(&self) -> MutexGuard<'_, RegisterHistory> {
        self.history.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Registers {
    fn drop(&mut self) {
        self.shared.stop.store(true, Ordering::Relaxed);
    }
}

async fn work(shared: Arc<Shared>, pace: Pace, mut client: Client, writes: bool) {
    while !shared.stop.load(Ordering::Relaxed) {
        request(&shared, &mut client, writes).await;
        tokio::time::sleep(pace.pause).await;
    }
    // A final read of each register checks that acknowledged writes still exist.
    request(&shared, &mut client, false).await;
}

/// Sends a request and retries until it succeeds.
async fn request(shared: &Shared, client: &mut Client, writes: bool) {
    client.select_next_server();
    let began = Instant::now();
    while !attempt(shared, client, writes).await {
        assert!(began.elapsed() < PATIENCE, "no server answers a client");
        tokio::time::sleep(RETRY).await;
    }
    shared.history().requested(began.elapsed());
}

/// Makes one attempt. Returns whether there was a response.
async fn attempt(shared: &Shared, client: &mut Client, writes: bool) -> bool {
    let register = client.register();
    if !writes {
        let began = shared.history().moment();
        let read = client.read().await;
        if let Ok(value) = read {
            shared.history().read(register, began, value);
        }
        return read.is_ok();
    }
    let (value, since) = (shared.history().begin_write(register), Instant::now());
    let outcome = client.write(value).await;
    match outcome {
        Ok(()) => shared.history().written(register, value, since),
        Err(Failed::NothingDone) => shared.history().cancel_write(register, value),
        Err(Failed::OutcomeUnknown) => {}
    }
    outcome.is_ok()
}
