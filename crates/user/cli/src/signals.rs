//! Signals that interrupt a command.
//!
//! Handlers of signals cannot be removed. So while a command has no listener, a task ends the process in their place.

use std::{
    process::{Command, ExitCode},
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
};

use futures_util::future::select_all;
use tokio::{
    runtime::Handle,
    signal::unix::{Signal, SignalKind, signal},
};

use crate::exit::{Code, Failure, OrFail as _};

/// The number of listeners for Ctrl-C that were created.
static LISTENERS: AtomicU64 = AtomicU64::new(0);
/// The number of those that still exist.
static LIVE_LISTENERS: AtomicU64 = AtomicU64::new(0);
/// Whether the command listens for SIGTERM itself.
static HEEDS_TERMINATION: AtomicBool = AtomicBool::new(false);
/// The exit code after SIGTERM, as in shells.
const TERMINATED: i32 = 128 + SignalKind::terminate().as_raw_value();

/// Counts a listener for Ctrl-C. When the last one is dropped, Ctrl-C ends the process until there is another.
#[derive(Debug)]
struct Listening;

impl Listening {
    fn begin() -> Listening {
        LISTENERS.fetch_add(1, Ordering::Relaxed);
        LIVE_LISTENERS.fetch_add(1, Ordering::Relaxed);
        Listening
    }
}

impl Drop for Listening {
    fn drop(&mut self) {
        let was_last = LIVE_LISTENERS.fetch_sub(1, Ordering::Relaxed) == 1;
        let Some(runtime) = Handle::try_current().ok().filter(|_| was_last) else { return };
        let Ok(mut ctrl_c) = signal(SignalKind::interrupt()) else { return };
        let created = LISTENERS.load(Ordering::Relaxed);
        runtime.spawn(async move {
            if ctrl_c.recv().await.is_some() && LISTENERS.load(Ordering::Relaxed) == created {
                std::process::exit(Code::Interrupted as i32);
            }
        });
    }
}

/// A listener for signals, which then do not end the process.
#[derive(Debug)]
pub struct Signals {
    signals: Vec<Signal>,
    _listening: Listening,
}

impl Signals {
    pub fn ctrl_c() -> Result<Signals, Failure> {
        Signals::ctrl_c_or(&[])
    }

    pub fn ctrl_c_or(others: &[SignalKind]) -> Result<Signals, Failure> {
        let kinds = [SignalKind::interrupt()].into_iter().chain(others.iter().copied());
        let signals = kinds.map(signal).collect::<Result<_, _>>().or_fail("signals cannot be received")?;
        Ok(Signals { signals, _listening: Listening::begin() })
    }

    /// Waits for any of the signals. Cancel safe.
    pub async fn next(&mut self) {
        select_all(self.signals.iter_mut().map(|signal| Box::pin(signal.recv()))).await;
    }
}

/// Runs work that cleans up when it is dropped. Returns `None` if Ctrl-C or SIGTERM has ended it.
pub async fn with_cleanup<T>(work: impl Future<Output = T>) -> Result<Option<T>, Failure> {
    let mut ctrl_c = Signals::ctrl_c()?;
    let mut terminate = signal(SignalKind::terminate()).or_fail("signals cannot be received")?;
    let result = tokio::select! {
        biased;
        () = ctrl_c.next() => None,
        _ = terminate.recv() => None,
        result = work => Some(result),
    };
    tokio::spawn(async move {
        if terminate.recv().await.is_some() && !HEEDS_TERMINATION.load(Ordering::Relaxed) {
            std::process::exit(TERMINATED);
        }
    });
    Ok(result)
}

/// A listener for the signals that would end this program: SIGINT, SIGTERM, and SIGHUP unless that is ignored.
#[derive(Debug)]
pub struct Endings {
    signals: Vec<(SignalKind, Signal)>,
    _listening: Listening,
}

impl Endings {
    pub fn listen() -> Result<Endings, Failure> {
        HEEDS_TERMINATION.store(true, Ordering::Relaxed);
        let hangup = (!ignores_hangup()).then(SignalKind::hangup);
        let kinds = [SignalKind::interrupt(), SignalKind::terminate()].into_iter().chain(hangup);
        let signals = kinds.map(|kind| signal(kind).map(|signal| (kind, signal))).collect::<Result<_, _>>();
        Ok(Endings {
            signals: signals.or_fail("signals cannot be received")?,
            _listening: Listening::begin(),
        })
    }

    pub async fn next(&mut self) -> SignalKind {
        let (_, index, _) =
            select_all(self.signals.iter_mut().map(|(_, signal)| Box::pin(signal.recv()))).await;
        self.signals[index].0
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
