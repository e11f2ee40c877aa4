//! Writes the log on the calling thread or on a thread of its own.

use std::{
    collections::VecDeque,
    fmt, io,
    sync::{
        Arc, Mutex, PoisonError, TryLockError,
        atomic::{AtomicBool, Ordering},
        mpsc::{Receiver, RecvTimeoutError, Sender, channel},
    },
    thread::JoinHandle,
    time::{Duration, Instant},
};

use consensus::Persist;
use metrics::{Histogram, exponential_buckets};

use super::{Disk, HostDisk, Log, LogError, SavedSnapshot, SnapshotWriter};

/// The most bytes that one sync makes durable, unless a single write is larger.
const GROUP_BYTES: usize = 4 << 20;
/// The pause between attempts to write to a full disk.
const FULL_RETRY: Duration = Duration::from_secs(1);
/// A write that takes longer marks the disk as slow.
pub(super) const SLOW_WRITE: Duration = Duration::from_millis(10);

/// A handle to the log and its thread. Dropping it waits until all appended writes are durable, unless the disk is
/// full.
pub struct LogWriter<D: Disk = HostDisk> {
    log: Arc<Mutex<Log<D>>>,
    /// Whether the last write was slow, on either thread.
    is_slow: Arc<AtomicBool>,
    requests: Option<Sender<Request>>,
    thread: Option<JoinHandle<()>>,
    snapshots: SnapshotWriter<D>,
    write_seconds: Histogram,
}

/// A change that the log reports. The callback runs on the log's thread and has to return quickly.
#[derive(Debug)]
pub enum LogEvent {
    /// The write with this number and all earlier ones are durable.
    Persisted {
        number: u64,
    },
    /// The disk is full. Nothing is acknowledged until `Writable`; pending writes are kept and retried. Sent once for
    /// each time that the disk is full.
    Full(LogError),
    Writable,
    /// The log is unusable, and the process has to end.
    Failed(LogError),
}

enum Request {
    Append(Persist),
    Compact(SavedSnapshot),
}

impl<D: Disk> LogWriter<D> {
    pub fn start(log: Log<D>, notify: Box<dyn FnMut(LogEvent) + Send>) -> io::Result<LogWriter<D>> {
        let snapshots = log.snapshots();
        let log = Arc::new(Mutex::new(log));
        let is_slow = Arc::new(AtomicBool::new(false));
        let (requests, received) = channel();
        // 50 µs (a fast local disk) to 6.5 s (a shared disk that hangs).
        let write_seconds = Histogram::new(exponential_buckets(0.000_05, 2.0, 18));
        let mut worker = Worker {
            log: log.clone(),
            is_slow: is_slow.clone(),
            write_seconds: write_seconds.clone(),
            received,
            notify,
            waiting: VecDeque::new(),
            full: false,
        };
        let thread = std::thread::Builder::new().name("log".to_owned()).spawn(move || worker.run())?;
        Ok(LogWriter {
            log,
            is_slow,
            requests: Some(requests),
            thread: Some(thread),
            snapshots,
            write_seconds,
        })
    }

    /// Writes on the calling thread, which saves a switch to the log's thread and back.
    ///
    /// Every earlier write must have been acknowledged, so that the order is kept. Returns `None` if the log's thread
    /// does the write instead. That happens if more is needed than a write to the active segment, and from a slow write
    /// on until a write of the log's thread is fast.
    pub fn append_inline(&self, group: Vec<Persist>) -> Option<LogEvent> {
        let number = group.last()?.number;
        match self.try_append_inline(&group) {
            Some(Ok(())) => Some(LogEvent::Persisted { number }),
            Some(Err(error)) => Some(LogEvent::Failed(error)),
            None => {
                group.into_iter().for_each(|persist| self.append(persist));
                None
            }
        }
    }

    fn try_append_inline(&self, group: &[Persist]) -> Option<Result<(), LogError>> {
        if self.is_slow.load(Ordering::Relaxed) {
            return None;
        }
        let mut log = match self.log.try_lock() {
            Ok(log) => log,
            Err(TryLockError::WouldBlock) => return None,
            // The log's thread panicked, so the state of the log is unknown.
            Err(TryLockError::Poisoned(_)) => return Some(Err(LogError::Poisoned)),
        };
        let is_short = group.iter().all(|persist| persist.snapshot.is_none());
        if !is_short || !log.has_room(group.iter().map(bytes).sum()) {
            return None;
        }
        let written = timed(&self.is_slow, &self.write_seconds, || log.append(group));
        // If the disk is full, nothing was written, and the log's thread retries.
        Some(written).filter(|written| !matches!(written, Err(LogError::Full { .. })))
    }

    /// Queues a write, without blocking. [`LogEvent::Persisted`] acknowledges it.
    pub fn append(&self, persist: Persist) {
        self.send(Request::Append(persist));
    }

    /// Queues the removal of the segments that the snapshot covers.
    pub fn compact(&self, saved: SavedSnapshot) {
        self.send(Request::Compact(saved));
    }

    /// Returns a writer of snapshots, for use on another thread.
    pub fn snapshots(&self) -> SnapshotWriter<D> {
        self.snapshots.clone()
    }

    /// The time until each write was durable, in seconds.
    pub fn write_seconds(&self) -> &Histogram {
        &self.write_seconds
    }

    fn send(&self, request: Request) {
        if let Some(requests) = &self.requests {
            // The thread ends early only after `LogEvent::Failed`, and then nothing can be written any more.
            let _ = requests.send(request);
        }
    }
}

impl<D: Disk> Drop for LogWriter<D> {
    fn drop(&mut self) {
        self.requests = None;
        if let Some(thread) = self.thread.take() {
            // The panic hook has already printed the panic.
            let _ = thread.join();
        }
    }
}

struct Worker<D: Disk> {
    log: Arc<Mutex<Log<D>>>,
    is_slow: Arc<AtomicBool>,
    write_seconds: Histogram,
    received: Receiver<Request>,
    notify: Box<dyn FnMut(LogEvent) + Send>,
    /// Writes that are not durable yet, in order. They exceed one group only while the disk is full or slow.
    waiting: VecDeque<Persist>,
    full: bool,
}

impl<D: Disk> Worker<D> {
    fn run(&mut self) {
        loop {
            let open = self.receive();
            let result = self.write();
            match result {
                Ok(()) => {}
                Err(error @ LogError::Full { .. }) => {
                    let first = !self.full;
                    self.full = true;
                    if first {
                        (self.notify)(LogEvent::Full(error));
                    }
                }
                Err(error) => return (self.notify)(LogEvent::Failed(error)),
            }
            // At shutdown, writes that wait for a full disk are dropped: they were never acknowledged.
            if !open && (self.waiting.is_empty() || self.full) {
                return;
            }
        }
    }

    /// Waits for requests and takes all that have arrived. Returns false after the handle was dropped.
    fn receive(&mut self) -> bool {
        let first = match (self.waiting.is_empty(), self.full) {
            (true, _) => self.received.recv().map_err(|_| RecvTimeoutError::Disconnected),
            (false, true) => self.received.recv_timeout(FULL_RETRY),
            (false, false) => Err(RecvTimeoutError::Timeout),
        };
        match first {
            Ok(request) => self.take(request),
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return false,
        }
        while let Ok(request) = self.received.try_recv() {
            self.take(request);
        }
        true
    }

    fn take(&mut self, request: Request) {
        match request {
            Request::Append(persist) => self.waiting.push_back(persist),
            Request::Compact(saved) => {
                // Compaction overtakes pending writes, because it removes only data that the snapshot covers. A failure
                // poisons the log, and the next write reports that.
                if let Err(error) = self.log.lock().unwrap_or_else(PoisonError::into_inner).compact(&saved) {
                    tracing::error!(%error, "old segments of the log cannot be removed");
                }
            }
        }
    }

    fn write(&mut self) -> Result<(), LogError> {
        let count = self.next_group();
        let group = &self.waiting.make_contiguous()[..count];
        let Some(number) = group.last().map(|persist| persist.number) else { return Ok(()) };
        let mut log = self.log.lock().unwrap_or_else(PoisonError::into_inner);
        timed(&self.is_slow, &self.write_seconds, || log.append(group))?;
        drop(log);
        self.waiting.drain(..count);
        if std::mem::take(&mut self.full) {
            (self.notify)(LogEvent::Writable);
        }
        (self.notify)(LogEvent::Persisted { number });
        Ok(())
    }

    /// The number of pending writes that form the next group.
    fn next_group(&self) -> usize {
        let mut total = 0;
        let fits = |persist: &&Persist| {
            let first = total == 0;
            total += bytes(persist);
            first || total <= GROUP_BYTES
        };
        self.waiting.iter().take_while(fits).count()
    }
}

/// Runs a write, records its duration and whether the disk is slow.
fn timed<T>(is_slow: &AtomicBool, seconds: &Histogram, write: impl FnOnce() -> T) -> T {
    let began = Instant::now();
    let written = write();
    let took = began.elapsed();
    seconds.observe(took.as_secs_f64());
    is_slow.store(took > SLOW_WRITE, Ordering::Relaxed);
    written
}

/// The approximate size of a write in the log.
fn bytes(persist: &Persist) -> usize {
    32 + persist.entries.iter().map(|entry| entry.payload.len() + 32).sum::<usize>()
}

impl<D: Disk> fmt::Debug for LogWriter<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LogWriter").finish_non_exhaustive()
    }
}
