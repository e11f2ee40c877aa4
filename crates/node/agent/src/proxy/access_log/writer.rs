//! Collects the lines of requests in memory, and writes them in another thread.
//!
//! Requests never wait for the disk. If it is too slow or full, lines are dropped, and the next write states their
//! number. The thread exists only while there are lines.

use std::{collections::BTreeMap, io, path::Path, sync::Arc, thread, time::Duration};

use ::proxy::AccessRecord;
use model::ServiceKey;
use parking_lot::Mutex;
use supervision::contain_call;

use super::{
    files::{Batch, Files, Limits},
    line::line,
};

/// The time for which lines are collected before a write.
const WRITE_INTERVAL: Duration = Duration::from_millis(50);
/// Limit of the lines of one service that wait for the disk. A busy service does not displace the lines of others.
pub(super) const MAX_PENDING_BYTES: usize = 1 << 20;

/// Writes the access logs of all services.
#[derive(Clone, Debug)]
pub struct Writer(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    /// Never locked during I/O.
    pending: Mutex<Pending>,
    /// Locked before `pending`.
    files: Mutex<Files>,
}

#[derive(Debug, Default)]
struct Pending {
    batches: BTreeMap<ServiceKey, Batch>,
    has_thread: bool,
}

impl Writer {
    /// Opens an existing directory.
    pub fn open(dir: impl AsRef<Path>) -> io::Result<Writer> {
        let files = Mutex::new(Files::open(dir.as_ref(), Limits::DEFAULT)?);
        Ok(Writer(Arc::new(Shared { pending: Mutex::default(), files })))
    }

    pub fn record(&self, record: &AccessRecord) {
        let line = line(record);
        let mut pending = self.0.pending.lock();
        let batch = pending.batches.entry(record.service.clone()).or_default();
        if batch.lines.len() + line.len() < MAX_PENDING_BYTES {
            batch.lines.extend([line.as_str(), "\n"]);
        } else {
            batch.dropped += 1;
        }
        if !pending.has_thread {
            let shared = Arc::clone(&self.0);
            let started = thread::Builder::new().name("access-log".to_owned()).spawn(move || shared.run());
            // After a failure, the next request tries again.
            pending.has_thread = started.is_ok();
        }
    }

    /// Writes the remaining lines, before the process exits.
    pub fn flush(&self) {
        self.0.write_pending();
    }
}

impl Shared {
    fn run(&self) {
        loop {
            thread::sleep(WRITE_INTERVAL);
            let mut pending = self.pending.lock();
            if pending.batches.is_empty() {
                pending.has_thread = false;
                return;
            }
            drop(pending);
            self.write_pending();
        }
    }

    fn write_pending(&self) {
        let mut files = self.files.lock();
        let batches = std::mem::take(&mut self.pending.lock().batches);
        for (service, batch) in batches {
            // A panic loses these lines, but no connection.
            let _ = contain_call(|| files.append(&service, &batch));
        }
    }
}
