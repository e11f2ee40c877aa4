//! The progress of a long transfer: updated in place on a terminal, or periodic lines on standard error.

use std::{
    future::Future,
    sync::atomic::{AtomicU64, Ordering},
};

use client::display::size;
use tokio::{pin, time::sleep};

use super::progress::{Progress, Step};

/// Shows the state of a transfer until it completes, and returns its result.
pub async fn show<T>(name: &str, state: impl Fn() -> String, transfer: impl Future<Output = T>) -> T {
    let mut progress = Progress::of_transfer();
    pin!(transfer);
    loop {
        tokio::select! {
            done = &mut transfer => return done,
            () = sleep(Progress::TICK) => {}
        }
        progress.show(name, &Step { headline: state(), detail: None });
        progress.tick();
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
