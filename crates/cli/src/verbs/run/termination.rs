//! Signals other than Ctrl-C that end `wharf run` after its cleanup.

use std::{fs, process::ExitCode};

use tokio::signal::unix::{SignalKind, signal};

use crate::exit::{Failure, OrFail as _};

/// Starts to listen for SIGTERM and SIGHUP. The future returns the exit code that a shell would report.
pub(super) fn listen() -> Result<impl Future<Output = ExitCode>, Failure> {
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

/// Whether SIGHUP is ignored, as under `nohup`. It is the lowest bit of the mask; see proc_pid_status(5).
fn ignores_hangup() -> bool {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).is_some_and(|mask| mask & 1 != 0)
}
