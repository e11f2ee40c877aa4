//! The graceful stop of a container, from the stop signal to SIGKILL.
//!
//! Some processes get the signal only after others have ended. The runtime determines their order; this module waits
//! for them with a file descriptor instead of a thread. The core orders SIGKILL after the grace period.

use std::{io, time::Duration};

use agent_core::{ContainerId, Event, SignalEffect, StopSignal};
use error_chain::chain;
use model::Millis;
use runtime::{Error, Stop, StopEffect, StopLook};
use tokio::{io::Interest, time::timeout};

use crate::{
    async_fd,
    event::{EventSender, LoopEvent},
    host::Host,
    tasks::{blocking, spawn_contained},
};

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// Sends the stop signal. A separate task handles the rest of the stop.
pub(crate) async fn request(
    host: &Host,
    id: ContainerId,
    signal: StopSignal,
    grace: Millis,
    preparation: Millis,
    events: &EventSender,
) {
    let (at, target) = (host.clone(), id.clone());
    let result = blocking(move || {
        let stop =
            at.stop(&target, &signal, Duration::from_millis(grace.0), Duration::from_millis(preparation.0))?;
        Ok::<_, BoxError>(check(stop)?)
    });
    match result.await.map_err(Into::into).flatten() {
        Ok((stop, first_check)) => {
            let events = events.clone();
            spawn_contained(async move {
                if let Err(error) = follow(&id, stop, first_check, &events).await {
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

async fn follow(
    id: &ContainerId,
    mut stop: Stop,
    mut found: StopLook,
    events: &EventSender,
) -> Result<(), BoxError> {
    /// Longer than any grace period.
    const NO_TIMEOUT: Duration = Duration::from_secs(24 * 60 * 60);
    let mut reported = StopEffect::Handled;
    while let StopLook::Going { again_in, effect } = found {
        if std::mem::replace(&mut reported, effect) != effect {
            let effect = match effect {
                StopEffect::Handled => SignalEffect::Handled,
                StopEffect::Ignored => SignalEffect::Ignored,
                StopEffect::Withheld => SignalEffect::Withheld,
            };
            // Fails only while the agent ends.
            let _ = events.send(LoopEvent::Core(Event::SignalObserved { id: id.clone(), effect }));
        }
        let readable = async_fd::watch(&stop, Interest::READABLE)?;
        if let Ok(ready) = timeout(again_in.unwrap_or(NO_TIMEOUT), readable.readable()).await {
            drop(ready?);
        }
        drop(readable);
        (stop, found) = blocking(move || check(stop)).await??;
    }
    Ok(())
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
