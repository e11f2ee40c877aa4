//! The progress of a long transfer: updated in place on a terminal, or periodic lines on standard error.

use std::{
    future::Future,
    io::IsTerminal as _,
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use client::display::size;
use tokio::{pin, time::sleep};

use super::{
    eprint,
    progress::{Progress, Step},
};

/// The interval of messages without a terminal.
const PRINT_INTERVAL: Duration = Duration::from_secs(10);

/// Shows the state of a transfer until it completes, and returns its result.
pub async fn show<T>(name: &str, state: impl Fn() -> String, transfer: impl Future<Output = T>) -> T {
    let mut progress = std::io::stdout().is_terminal().then(Progress::new);
    let pause = if progress.is_some() { Progress::TICK } else { PRINT_INTERVAL };
    pin!(transfer);
    loop {
        tokio::select! {
            done = &mut transfer => return done,
            () = sleep(pause) => {}
        }
        match &mut progress {
            Some(progress) => {
                progress.show(name, &Step { headline: state(), detail: None });
                progress.tick();
            }
            None => eprint(&format!("{name}: {}\n", state())),
        }
    }
}

/// Describes the progress of an upload. `sent` counts its bytes; `total` is their number, if known.
pub fn sent(sent: &AtomicU64, total: Option<u64>) -> String {
    let sent = size(sent.load(Ordering::Relaxed));
    match total {
        Some(total) => format!("sent {sent} of {}", size(total)),
        None => format!("sent {sent}"),
    }
}
