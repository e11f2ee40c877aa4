//! A copy of a volume that this node makes.
//!
//! Passes repeat until one takes only a few seconds. Then the leader stops the service, and the last pass copies the
//! rest. All of this runs on a thread, which ends when the leader withdraws the order.

use std::{
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use model::{CopyProgress, CopyState, IncomingCopy, Transfer};
use tokio::{
    runtime::Handle,
    sync::{Notify, watch},
    task::{JoinHandle, spawn_blocking},
    time::timeout,
};
use volumes::{
    Copying, Directory, Entry, Error, Owner, PassReport, Piece, Progress, Source, Wanted, Writers,
};

use super::{Peers, remote::RemoteVolume};
use crate::host::{Host, chain};

/// A pass that takes no longer is cheap enough to be repeated while the service is stopped.
const SHORT_PASS: Duration = Duration::from_secs(3);
/// A service that writes a lot never has a short pass. After this many, another one would not help.
const MAX_PASSES: u32 = 5;
/// The service is not stopped if the last pass would take longer, because the transfer would fail.
const LONGEST_LAST_PASS: Duration = Duration::from_secs(Transfer::MAX_SWITCH.0 / 2_000);
/// The interval of passes while the leader waits, for example for the end of a rollout.
const IDLE_INTERVAL: Duration = Duration::from_secs(20);
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(super) struct Incoming {
    order: watch::Sender<IncomingCopy>,
    status: Arc<Status>,
    thread: JoinHandle<()>,
}

#[derive(Debug)]
struct Status {
    current: Mutex<Current>,
    is_cancelled: AtomicBool,
    progressed: Arc<Notify>,
}

#[derive(Debug)]
struct Current {
    state: CopyState,
    problem: Option<String>,
    /// The counters of the current pass; `None` before the first.
    counters: Option<Arc<Progress>>,
}

impl Incoming {
    pub(super) fn start(
        host: &Host,
        peers: &Peers,
        progressed: Arc<Notify>,
        order: IncomingCopy,
    ) -> Incoming {
        let current = Current { state: CopyState::Copying, problem: None, counters: None };
        let status = Arc::new(Status {
            current: Mutex::new(current),
            is_cancelled: AtomicBool::new(false),
            progressed,
        });
        let (sender, receiver) = watch::channel(order);
        let copy =
            Copy { host: host.clone(), peers: peers.clone(), status: Arc::clone(&status), order: receiver };
        Incoming { order: sender, status, thread: spawn_blocking(move || copy.run()) }
    }

    pub(super) fn update(&self, order: IncomingCopy) {
        self.order.send_if_modified(|known| {
            let is_new = *known != order;
            *known = order;
            is_new
        });
    }

    pub(super) fn progress(&self) -> CopyProgress {
        let current = self.status.current();
        let counters = current.counters.as_deref();
        CopyProgress {
            state: current.state,
            total_bytes: counters.map_or(0, Progress::bytes_total),
            copied_bytes: counters.map_or(0, Progress::bytes_compared),
            problem: current.problem.clone(),
            has_failed: false,
        }
    }

    /// Ends the copy. What was copied stays.
    pub(super) async fn end(self) {
        self.status.is_cancelled.store(true, Ordering::Relaxed);
        drop(self.order);
        if let Err(error) = self.thread.await {
            tracing::error!(error = chain(&error), "copying a volume failed");
        }
    }
}

impl Status {
    fn current(&self) -> MutexGuard<'_, Current> {
        // Each critical section sets independent fields.
        self.current.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn set(&self, state: CopyState, problem: Option<String>) {
        let mut current = self.current();
        current.state = state;
        current.problem = problem;
        drop(current);
        self.progressed.notify_one();
    }
}

struct Copy {
    host: Host,
    peers: Peers,
    status: Arc<Status>,
    order: watch::Receiver<IncomingCopy>,
}

impl Copy {
    fn run(mut self) {
        let (mut copying, mut passes) = (None, 0);
        loop {
            let order = self.order.borrow_and_update().clone();
            let pass = self.pass(&mut copying, &order);
            passes += u32::from(pass.is_ok());
            let wait = match pass {
                Ok(_) if order.is_final => {
                    self.status.set(CopyState::Complete, None);
                    Duration::MAX
                }
                Ok(PassReport { duration, .. }) if duration <= SHORT_PASS => {
                    self.status.set(CopyState::NearlyComplete, None);
                    IDLE_INTERVAL
                }
                Ok(_) if passes < MAX_PASSES => Duration::ZERO,
                Ok(PassReport { duration, .. }) if duration <= LONGEST_LAST_PASS => {
                    self.status.set(CopyState::NearlyComplete, None);
                    IDLE_INTERVAL
                }
                Ok(PassReport { duration, .. }) => {
                    let seconds = duration.as_secs();
                    let problem = format!(
                        "the service writes so much that the last pass took {seconds} s; let it write less, or stop it"
                    );
                    self.status.set(CopyState::Copying, Some(problem));
                    IDLE_INTERVAL
                }
                Err(error) => {
                    let problem = chain(&error);
                    tracing::warn!(volume = %order.volume, problem, "cannot copy a volume yet");
                    let state = self.status.current().state;
                    self.status.set(state, Some(problem));
                    RETRY_INTERVAL
                }
            };
            let changed = async { timeout(wait, self.order.changed()).await };
            if matches!(Handle::current().block_on(changed), Ok(Err(_))) || self.is_cancelled() {
                return;
            }
        }
    }

    fn is_cancelled(&self) -> bool {
        self.status.is_cancelled.load(Ordering::Relaxed)
    }

    fn pass(&self, copying: &mut Option<Copying>, order: &IncomingCopy) -> Result<PassReport, Error> {
        let copying = match copying {
            Some(copying) => copying,
            None => {
                // The first pass sets the owner and the permissions of the source.
                let owner = Owner { uid: 0, gid: 0, mode: 0o700 };
                let path = self.host.create_copy(&order.volume, order.id, owner)?;
                copying.insert(Copying::new(&path)?)
            }
        };
        self.status.current().counters = Some(copying.progress());
        let writers = if order.is_final { Writers::Stopped } else { Writers::Running };
        copying.pass(&self.source(order)?, writers)
    }

    fn source(&self, order: &IncomingCopy) -> Result<Cancellable<'_>, Error> {
        let source: Box<dyn Source> = match self.peers.node == order.from.node {
            true => Box::new(Directory::open(&self.host.copy_path(&order.volume, order.from.id)?)?),
            false => Box::new(RemoteVolume::connect(&self.peers, order)?),
        };
        Ok(Cancellable { source, status: &self.status })
    }
}

/// A source that fails once the order is withdrawn, so that a long pass ends.
struct Cancellable<'a> {
    source: Box<dyn Source>,
    status: &'a Status,
}

impl Cancellable<'_> {
    fn check(&self) -> Result<(), Error> {
        match self.status.is_cancelled.load(Ordering::Relaxed) {
            true => Err(Error::source("the copy is not needed any more")),
            false => Ok(()),
        }
    }
}

impl Source for Cancellable<'_> {
    fn list(
        &self,
        writers: Writers,
        receive: &mut dyn FnMut(Vec<Entry>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        self.source.list(writers, &mut |entries| self.check().and_then(|()| receive(entries)))
    }

    fn read(
        &self,
        wanted: &[Wanted],
        receive: &mut dyn FnMut(Vec<Piece>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        self.source.read(wanted, &mut |pieces| self.check().and_then(|()| receive(pieces)))
    }
}
