//! Reports of progress, by which the caller also tells work from a hang.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};

use crate::error::Error;

/// The caller's side of a long operation.
pub trait Observer: Send + Sync + 'static {
    /// Receives the progress from any thread, often with unchanged numbers. The total can grow, and is 0 if unknown.
    fn progress(&self, done_bytes: u64, total_bytes: u64);
    /// Stops all writers of the folders that are being saved.
    fn freeze(&self) -> Result<(), String>;
    /// Lets the writers continue. Fails if the freeze did not hold until now.
    fn thaw(&self) -> Result<(), String>;
    /// Receives a folder that is left out of the snapshot, by its path there.
    fn skipped(&self, _path: &str, _reason: &Error) {}
}

#[derive(Default)]
pub(crate) struct Progress {
    observer: OnceLock<Arc<dyn Observer>>,
    done: AtomicU64,
    total: AtomicU64,
}

impl Progress {
    pub(crate) fn report_to(&self, observer: Arc<dyn Observer>) {
        self.observer.get_or_init(|| observer);
    }

    /// Announces the bytes that remain.
    pub(crate) fn expect(&self, bytes: u64) {
        self.total.store(self.done.load(Relaxed).saturating_add(bytes), Relaxed);
        self.report();
    }

    /// Counts bytes, and reports once per MiB.
    pub(crate) fn advance(&self, bytes: u64) {
        let before = self.done.fetch_add(bytes, Relaxed);
        if before >> 20 != (before + bytes) >> 20 {
            self.report();
        }
    }

    pub(crate) fn report(&self) {
        if let Some(observer) = self.observer.get() {
            let done = self.done.load(Relaxed);
            observer.progress(done, self.total.load(Relaxed).max(done));
        }
    }
}
