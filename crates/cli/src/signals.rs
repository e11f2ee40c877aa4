//! Signals that interrupt a command.

use std::{
    process::{Command, ExitCode},
    sync::atomic::{AtomicU64, Ordering},
};

use futures_util::future::select_all;
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::exit::{Code, Failure, OrFail as _};

/// The number of listeners for Ctrl-C that were created.
static LISTENERS: AtomicU64 = AtomicU64::new(0);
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
/// Handlers of signals cannot be removed. So afterwards, a task ends the process at SIGTERM, and at Ctrl-C until the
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
                _ = terminate.recv() => std::process::exit(TERMINATED),
                () = ctrl_c.next() => if LISTENERS.load(Ordering::Relaxed) == listeners {
                    std::process::exit(Code::Interrupted as i32);
                },
            }
        }
    });
    Ok(result)
}

/// Starts to listen for SIGTERM and SIGHUP. The future returns the exit code that a shell would report.
pub fn termination() -> Result<impl Future<Output = ExitCode>, Failure> {
    let heeds_hangup = !ignores_hangup();
    let listen = |kind| signal(kind).or_fail("signals cannot be received");
    let (mut terminate, mut hangup) = (listen(SignalKind::terminate())?, listen(SignalKind::hangup())?);
    Ok(async move {
        tokio::select! {
            _ = terminate.recv() => ExitCode::from(128 + 15),
            _ = hangup.recv(), if heeds_hangup => ExitCode::from(128 + 1),
        }
    })
}

/// Whether SIGHUP is ignored, as under `nohup`. A child inherits that, and then survives the signal. Asking the system
/// directly needs unsafe code.
fn ignores_hangup() -> bool {
    let child = Command::new("/bin/sh").args(["-c", "kill -HUP $$"]).output();
    child.is_ok_and(|child| child.status.success())
}
