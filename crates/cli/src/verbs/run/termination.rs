//! Signals other than Ctrl-C that end `wharf run` after its cleanup.

use std::process::{Command, ExitCode};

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

/// Whether SIGHUP is ignored, as under `nohup`. A child inherits that, and then survives the signal. Asking the system
/// directly needs unsafe code.
fn ignores_hangup() -> bool {
    let child = Command::new("/bin/sh").args(["-c", "kill -HUP $$"]).output();
    child.is_ok_and(|child| child.status.success())
}
