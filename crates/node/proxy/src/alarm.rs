//! A timer for deadlines that usually move away before they are reached.

use std::{
    pin::Pin,
    task::{Context, Poll, ready},
};

use tokio::time::{Instant, Sleep, sleep_until};

/// A timer that is set again only when it rings too early or would ring too late. A connection that keeps one for all
/// its requests touches the runtime's timers about once per timeout, instead of twice per request.
#[derive(Default)]
pub(crate) struct Alarm(Option<Pin<Box<Sleep>>>);

impl Alarm {
    pub fn poll_until(&mut self, deadline: Instant, cx: &mut Context<'_>) -> Poll<()> {
        let sleep = self.0.get_or_insert_with(|| Box::pin(sleep_until(deadline)));
        if sleep.deadline() > deadline {
            sleep.as_mut().reset(deadline);
        }
        loop {
            ready!(sleep.as_mut().poll(cx));
            if sleep.deadline() >= deadline {
                return Poll::Ready(());
            }
            sleep.as_mut().reset(deadline);
        }
    }
}

/// Converts a timeout of a route. The cap keeps sums with the present time from overflowing.
pub(crate) fn duration(timeout: model::Millis) -> std::time::Duration {
    std::time::Duration::from_millis(timeout.0.min(1 << 40))
}
