//! The graceful stop of a container, from the stop signal to SIGKILL.
//!
//! Some processes get the signal only after others have ended. The runtime determines their order; this module waits
//! for them with a file descriptor instead of a thread. The core orders SIGKILL after the grace period.

use std::{io, time::Duration};

use agent_core::{ContainerId, StopSignal};
use error_chain::chain;
use runtime::{Error, Stop, StopLook};
use tokio::{io::Interest, time::timeout};

use crate::{
    async_fd,
    host::Host,
    tasks::{blocking, spawn_contained},
};

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// Sends the stop signal. A separate task handles the rest of the stop.
pub(crate) async fn request(host: &Host, id: ContainerId, signal: StopSignal) {
    let (at, target) = (host.clone(), id.clone());
    let result = blocking(move || {
        let stop = at.stop(&target, &signal)?;
        Ok::<_, BoxError>(check(stop)?)
    });
    match result.await.map_err(Into::into).flatten() {
        Ok((stop, first_check)) => {
            let host = host.clone();
            spawn_contained(async move {
                if let Err(error) = follow(&host, &id, stop, first_check).await {
                    warn(&id, &*error);
                }
            });
        }
        Err(error) if has_ended(&*error) => {}
        Err(error) => warn(&id, &*error),
    }
}

fn check(mut stop: Stop) -> io::Result<(Stop, StopLook)> {
    let found = stop.look()?;
    Ok((stop, found))
}

async fn follow(host: &Host, id: &ContainerId, mut stop: Stop, mut found: StopLook) -> Result<(), BoxError> {
    /// Longer than any grace period.
    const NO_TIMEOUT: Duration = Duration::from_secs(24 * 60 * 60);
    loop {
        match found {
            StopLook::Ended => return Ok(()),
            StopLook::Stuck => {
                let (host, id) = (host.clone(), id.clone());
                return Ok(blocking(move || host.kill(&id)).await??);
            }
            StopLook::Going { again_in } => {
                let readable = async_fd::watch(&stop, Interest::READABLE)?;
                if let Ok(ready) = timeout(again_in.unwrap_or(NO_TIMEOUT), readable.readable()).await {
                    drop(ready?);
                }
            }
        }
        (stop, found) = blocking(move || check(stop)).await??;
    }
}

fn has_ended(error: &(dyn std::error::Error + 'static)) -> bool {
    matches!(error.downcast_ref(), Some(Error::NotRunning(_) | Error::Unknown(_)))
}

fn warn(id: &ContainerId, error: &(dyn std::error::Error + 'static)) {
    tracing::warn!(
        %id,
        error = chain(error),
        "cannot send the stop signal to a container; it is killed after its grace period"
    );
}
