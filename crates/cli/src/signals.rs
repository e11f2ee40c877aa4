//! Signals that interrupt a command.

use futures_util::future::select_all;
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::exit::{Failure, OrFail as _};

/// A listener for signals. After its creation, these signals no longer end the process.
pub struct Signals(Vec<Signal>);

impl Signals {
    pub fn ctrl_c() -> Result<Signals, Failure> {
        Signals::ctrl_c_or(&[])
    }

    pub fn ctrl_c_or(others: &[SignalKind]) -> Result<Signals, Failure> {
        let kinds = [SignalKind::interrupt()].into_iter().chain(others.iter().copied());
        let signals = kinds.map(signal).collect::<Result<_, _>>();
        signals.map(Signals).or_fail("signals cannot be received")
    }

    /// Waits for any of the signals. Cancel safe.
    pub async fn next(&mut self) {
        select_all(self.0.iter_mut().map(|signal| Box::pin(signal.recv()))).await;
    }
}
