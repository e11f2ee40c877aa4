//! Writes log lines on a thread of their own, so that a disk that hangs stops no other thread.
//!
//! A caller waits briefly for its line, because the process may exit next. After one has waited in vain, nobody waits
//! until the thread has caught up.

use std::{
    io::{self, Write},
    sync::{Arc, mpsc},
    time::Duration,
};

use parking_lot::{Condvar, Mutex};

use super::lines::LogLines;

/// Well below the election timeout, because the event loop of a leader logs too.
const PATIENCE: Duration = Duration::from_millis(200);
const MAX_QUEUED_LINES: u64 = 4_096;

#[derive(Debug)]
pub struct Background {
    /// Each line comes with the number of those that were dropped before it.
    to_thread: mpsc::Sender<(Vec<u8>, u64)>,
    progress: Arc<(Mutex<Progress>, Condvar)>,
}

#[derive(Debug, Default)]
struct Progress {
    queued: u64,
    written: u64,
    /// The value of `queued` for which a caller last waited in vain.
    overdue: u64,
    dropped: u64,
}

impl Background {
    pub fn start(out: LogLines) -> io::Result<Background> {
        let (to_thread, lines) = mpsc::channel::<(Vec<u8>, u64)>();
        let background = Background { to_thread, progress: Arc::default() };
        let progress = Arc::clone(&background.progress);
        std::thread::Builder::new().name("stderr".to_owned()).spawn(move || {
            for (line, dropped) in lines {
                out.count_dropped(dropped);
                // `LogLines` counts its failures, and returns none.
                let _ = (&out).write_all(&line);
                progress.0.lock().written += 1;
                progress.1.notify_all();
            }
        })?;
        Ok(background)
    }
}

/// The formatter writes each line in a single call.
impl Write for &Background {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let (progress, changed) = &*self.progress;
        let mut progress = progress.lock();
        if progress.queued - progress.written >= MAX_QUEUED_LINES {
            progress.dropped += 1;
            return Ok(line.len());
        }
        let dropped = std::mem::take(&mut progress.dropped);
        self.to_thread.send((line.to_vec(), dropped)).map_err(io::Error::other)?;
        progress.queued += 1;
        let own = progress.queued;
        let waits = |progress: &mut Progress| (progress.overdue..own).contains(&progress.written);
        if changed.wait_while_for(&mut progress, waits, PATIENCE).timed_out() {
            progress.overdue = progress.queued;
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
