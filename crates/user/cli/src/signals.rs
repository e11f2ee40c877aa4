//! Signals that interrupt a command.

use std::{
    process::{Command, ExitCode},
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
};

use futures_util::future::select_all;
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::exit::{Code, Failure, OrFail as _};

/// The number of listeners for Ctrl-C that were created.
static LISTENERS: AtomicU64 = AtomicU64::new(0);
/// Whether the command listens for SIGTERM itself.
static HEEDS_TERMINATION: AtomicBool = AtomicBool::new(false);
/// The exit code after SIGTERM, as in shells.
const TERMINATED: i32 = 128 + SignalKind::terminate().as_raw_value();

/// A listener for signals. After its creation, these signals no longer end the process.
#[derive(Debug)]
pub struct Signals(Vec<Signal>);

impl Signals {
    pub fn ctrl_c() -> Result<Signals, Failure> {
        Signals::ctrl_c_or(&[])
    }

    pub fn ctrl_c_or(others: &[SignalKind]) -> Result<Signals, Failure> {
        LISTENERS.fetch_add(1, Ordering::Relaxed);
        let kinds = [SignalKind::interrupt()].into_iter().chain(others.iter().copied());
        let signals = kinds.map(signal).collect::<Result<_, _>>();
        signals.map(Signals).or_fail("signals cannot be received")
    }

    /// Waits for any of the signals. Cancel safe.
    pub async fn next(&mut self) {
        select_all(self.0.iter_mut().map(|signal| Box::pin(signal.recv()))).await;
    }
}

/// Runs work that cleans up when it is dropped. Returns `None` if Ctrl-C or SIGTERM has ended it.
///
/// Handlers of signals cannot be removed. So afterwards, a task ends the process at each of them, until the
/// command creates another listener.
pub async fn with_cleanup<T>(work: impl Future<Output = T>) -> Result<Option<T>, Failure> {
    let mut ctrl_c = Signals::ctrl_c()?;
    let mut terminate = signal(SignalKind::terminate()).or_fail("signals cannot be received")?;
    let result = tokio::select! {
        biased;
        () = ctrl_c.next() => None,
        _ = terminate.recv() => None,
        result = work => Some(result),
    };
    let listeners = LISTENERS.load(Ordering::Relaxed);
    tokio::spawn(async move {
        loop {
            tokio::select! {
                _ = terminate.recv() => if !HEEDS_TERMINATION.load(Ordering::Relaxed) {
                    std::process::exit(TERMINATED);
                },
                () = ctrl_c.next() => if LISTENERS.load(Ordering::Relaxed) == listeners {
                    std::process::exit(Code::Interrupted as i32);
                },
            }
        }
    });
    Ok(result)
}

/// A listener for the signals that would end this program: SIGINT, SIGTERM, and SIGHUP unless that is ignored.
#[derive(Debug)]
pub struct Endings(Vec<(SignalKind, Signal)>);

impl Endings {
    pub fn listen() -> Result<Endings, Failure> {
        LISTENERS.fetch_add(1, Ordering::Relaxed);
        HEEDS_TERMINATION.store(true, Ordering::Relaxed);
        let hangup = (!ignores_hangup()).then(SignalKind::hangup);
        let kinds = [SignalKind::interrupt(), SignalKind::terminate()].into_iter().chain(hangup);
        let signals = kinds.map(|kind| signal(kind).map(|signal| (kind, signal))).collect::<Result<_, _>>();
        signals.map(Endings).or_fail("signals cannot be received")
    }

    pub async fn next(&mut self) -> SignalKind {
        let (_, index, _) = select_all(self.0.iter_mut().map(|(_, signal)| Box::pin(signal.recv()))).await;
        self.0[index].0
    }
}

/// Returns the code that a shell reports for a program that a signal has ended.
pub fn exit_code(signal: SignalKind) -> ExitCode {
    ExitCode::from(128 + signal.as_raw_value() as u8)
}

/// Whether SIGHUP is ignored, as under `nohup`. A child inherits that, and then survives the signal. Asking the system
/// directly needs unsafe code.
fn ignores_hangup() -> bool {
    let child = Command::new("/bin/sh").args(["-c", "kill -HUP $$"]).output();
    child.is_ok_and(|child| child.status.success())
}
