//! Chooses the thread that runs the [`Worker`], which owns the manager.
//!
//! All inputs of the manager go through one [`Inbox`]. A dedicated thread processes them. While the load is low, the
//! thread that submits an input runs the worker itself instead (*inline execution*; the general technique is known as
//! flat combining: Hendler, Incze, Shavit and Tzafrir, SPAA 2010). This saves two thread wake-ups per request: of the
//! worker, and of the thread that waits for the answer. On a virtual machine both together take about as long as the
//! write to the disk: one client of a single server gets 80 to 86 % of etcd's writes per second with inline execution,
//! and 65 to 71 % without it (`bench writes --members 1 --clients 1` on two cores, built without LTO).
//!
//! Invariants:
//! - Only the holder of the worker's lock runs the worker, so the manager sees one event after the other.
//! - No input is left behind. The holder of the lock processes it, or looks at the inbox again after it released the
//!   lock, or the dedicated thread is woken.
//! - A connection thread runs the worker only while recent runs were short and had few inputs. It never waits for the
//!   lock. It only waits for the disk in a single voter that sends nothing to other servers.
//! - Once the worker has ended, the inbox rejects inputs.
//!
//! Start reading at [`Driver::submit`].

use std::{
    collections::VecDeque,
    fmt,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU32, Ordering},
    },
    thread::Thread,
    time::{Duration, Instant},
};

use parking_lot::Mutex;

use super::{Input, Stopped, worker::Worker};

/// The most inputs that a connection thread processes inline. Batching so few would not make them faster.
const MAX_INLINE_INPUTS: u32 = 4;
/// The longest run after which connection threads may go on to run the worker.
const MAX_INLINE_RUN: Duration = Duration::from_millis(5);
/// The number of inputs that a longer run counts as. The load decays by an eighth per run, so the dedicated thread does
/// about the next 17 runs.
const INPUTS_OF_LONG_RUN: u32 = 64;

/// The kind of thread that runs the worker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ThreadKind {
    /// The dedicated thread of the event loop. It may block.
    Dedicated,
    /// A thread of the async runtime, which also serves other connections.
    Connection,
}

/// The worker and its inbox, shared by all threads that may run it.
#[derive(Default)]
pub(super) struct Driver {
    inbox: Arc<Inbox>,
    /// `None` before the start and after the end.
    worker: Mutex<Option<Worker>>,
    /// The recent number of inputs per run, as a maximum that decays.
    load: AtomicU32,
}

/// The inputs that the manager has not processed yet.
#[derive(Default)]
pub(super) struct Inbox {
    queue: Mutex<Queue>,
    /// The dedicated thread, to wake it.
    thread: OnceLock<Thread>,
}

#[derive(Default)]
struct Queue {
    inputs: VecDeque<Input>,
    is_closed: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Backlog {
    Empty,
    /// Small enough for a connection thread.
    Small,
    Large,
}

impl Inbox {
    /// Adds an input for the dedicated thread, and wakes it.
    pub(super) fn send(&self, input: Input) -> Result<(), Stopped> {
        self.push([input])?;
        self.wake();
        Ok(())
    }

    fn push(&self, inputs: impl IntoIterator<Item = Input>) -> Result<(), Stopped> {
        let mut queue = self.queue.lock();
        if queue.is_closed {
            return Err(Stopped);
        }
        queue.inputs.extend(inputs);
        Ok(())
    }

    /// Makes the dedicated thread look at the inbox. If it is awake, it looks once more before it sleeps.
    fn wake(&self) {
        if let Some(thread) = self.thread.get() {
            thread.unpark();
        }
    }

    /// Takes all inputs, and leaves `empty` in their place.
    pub(super) fn swap(&self, empty: &mut VecDeque<Input>) {
        std::mem::swap(&mut self.queue.lock().inputs, empty);
    }

    fn backlog(&self) -> Backlog {
        let queue = self.queue.lock();
        match queue.inputs.len() {
            0 => Backlog::Empty,
            few if few <= MAX_INLINE_INPUTS as usize && queue.inputs.iter().all(Input::is_small) => {
                Backlog::Small
            }
            _ => Backlog::Large,
        }
    }

    /// Rejects further inputs and drops the queued ones. Dropping them closes their reply channels, which tells the
    /// callers.
    fn close(&self) {
        let mut queue = self.queue.lock();
        queue.is_closed = true;
        let dropped = std::mem::take(&mut queue.inputs);
        drop(queue);
        drop(dropped);
    }
}

impl fmt::Debug for Driver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Driver").field("load", &self.load).finish_non_exhaustive()
    }
}

/// Wakes the dedicated thread when dropped, unless disarmed with `None`. Covers callers that are cancelled between
/// adding an input and running the worker.
struct WakeOnDrop<'a>(Option<&'a Inbox>);

impl Drop for WakeOnDrop<'_> {
    fn drop(&mut self) {
        self.0.into_iter().for_each(Inbox::wake);
    }
}

impl Driver {
    pub(super) fn inbox(&self) -> &Arc<Inbox> {
        &self.inbox
    }

    /// The main function of the dedicated thread. Returns when the worker has ended.
    pub(super) fn run(&self, worker: Worker) {
        // Inputs that arrived earlier woke no thread. The first run processes them.
        let _ = self.inbox.thread.set(std::thread::current());
        *self.worker.lock() = Some(worker);
        while let Some(timeout) = self.run_dedicated() {
            std::thread::park_timeout(timeout);
        }
        self.inbox.close();
        let worker = self.worker.lock().take();
        worker.into_iter().for_each(Worker::end);
    }

    /// Returns how long the thread may sleep, or `None` if the worker is done.
    fn run_dedicated(&self) -> Option<Duration> {
        let mut worker = self.worker.lock();
        let worker = worker.as_mut()?;
        self.run_worker(worker, ThreadKind::Dedicated);
        let timeout = worker.sleep_timeout();
        (!worker.is_done()).then_some(timeout)
    }

    /// Adds an input, and has it processed: inline while the load is low, otherwise by the dedicated thread.
    pub(super) async fn submit(&self, input: Input) -> Result<(), Stopped> {
        self.inbox.push([input])?;
        let mut wake = WakeOnDrop(Some(&self.inbox));
        if self.is_load_low() {
            // Other tasks that are ready now add their inputs to the same run.
            tokio::task::yield_now().await;
            wake.0 = None;
            self.run_inline();
        }
        Ok(())
    }

    /// Adds inputs that arrived together, and has them processed like [`Driver::submit`], but without yielding first.
    pub(super) fn submit_batch(&self, inputs: Vec<Input>) -> Result<(), Stopped> {
        self.inbox.push(inputs)?;
        self.run_inline();
        Ok(())
    }

    pub(super) fn is_load_low(&self) -> bool {
        self.load.load(Ordering::Relaxed) <= MAX_INLINE_INPUTS
    }

    /// Runs the worker on this connection thread if the load allows it and no other thread does; otherwise wakes the
    /// dedicated thread.
    fn run_inline(&self) {
        match self.inbox.backlog() {
            // Another thread has taken the inputs.
            Backlog::Empty => return,
            Backlog::Small if self.is_load_low() => {}
            Backlog::Small | Backlog::Large => return self.inbox.wake(),
        }
        // The holder may have looked at the inbox for the last time already.
        let Some(mut held) = self.worker.try_lock() else { return self.inbox.wake() };
        let Some(worker) = held.as_mut() else { return self.inbox.wake() };
        self.run_worker(worker, ThreadKind::Connection);
        let needs_dedicated = worker.needs_dedicated_thread();
        drop(held);
        if needs_dedicated || self.inbox.backlog() != Backlog::Empty {
            self.inbox.wake();
        }
    }

    fn run_worker(&self, worker: &mut Worker, thread: ThreadKind) {
        let began = Instant::now();
        let run = catch_unwind(AssertUnwindSafe(|| worker.run(thread)));
        let Ok(count) = run else {
            // The panic hook has printed the panic.
            #[expect(clippy::disallowed_methods, reason = "only the state on disk can be trusted now")]
            std::process::abort();
        };
        if count > 0 {
            let load = self.load.load(Ordering::Relaxed);
            let now = if began.elapsed() > MAX_INLINE_RUN { INPUTS_OF_LONG_RUN } else { count };
            self.load.store(now.max(load - load.div_ceil(8)), Ordering::Relaxed);
        }
    }
}
