//! Writes a snapshot to the disk in a background thread, from a clone of the state.

use std::{
    io,
    sync::{
        Arc,
        mpsc::{Receiver, RecvTimeoutError, Sender, channel},
    },
    thread::{Builder, JoinHandle},
    time::Duration,
};

use consensus::{Snapshot, SnapshotMeta};
use error_chain::chain;
use manager::Codec as _;
use raft_log::{LogError, SavedSnapshot, SnapshotWriter, codec::WireCodec};
use store::State;

use super::{Input, driver::Inbox, worker::exit};

/// The pause between attempts while the disk is full.
const RETRY: Duration = Duration::from_secs(5);

pub(super) struct SnapshotThread {
    /// Dropping it cancels the retries.
    cancel: Sender<()>,
    thread: JoinHandle<()>,
}

impl SnapshotThread {
    /// Sends [`Input::SnapshotWritten`] to `inbox` once the snapshot is durable.
    pub(super) fn start(
        meta: SnapshotMeta,
        state: State,
        writer: SnapshotWriter,
        inbox: Arc<Inbox>,
    ) -> io::Result<SnapshotThread> {
        let (cancel, cancelled) = channel();
        let thread = Builder::new().name("snapshot".to_owned()).spawn(move || {
            let snapshot = Snapshot { meta, data: WireCodec.encode_snapshot(&state).into() };
            if let Some(saved) = save(&writer, &snapshot, &cancelled) {
                // Fails only if the worker has ended.
                let _ = inbox.send(Input::SnapshotWritten(snapshot, saved));
            }
        })?;
        Ok(SnapshotThread { cancel, thread })
    }

    /// Waits until the thread ends. It finishes a write that has begun, but does not wait for free space.
    pub(super) fn end(self) {
        drop(self.cancel);
        // The panic hook has printed a panic of the thread.
        let _ = self.thread.join();
    }
}

/// Retries until there is free space, because only a snapshot lets the log shrink. Returns `None` if the worker has
/// ended.
fn save(writer: &SnapshotWriter, snapshot: &Snapshot, cancelled: &Receiver<()>) -> Option<SavedSnapshot> {
    loop {
        match writer.write(snapshot) {
            Ok(saved) => return Some(saved),
            Err(error @ LogError::Full { .. }) => {
                tracing::warn!(error = chain(&error), "a snapshot waits for free space on the disk");
            }
            Err(error) => exit(&chain(&error)),
        }
        if cancelled.recv_timeout(RETRY) == Err(RecvTimeoutError::Disconnected) {
            return None;
        }
    }
}
