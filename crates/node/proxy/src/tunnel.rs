//! The copying of the bytes of a WebSocket or another upgrade in both directions. A silent tunnel has no buffers.

use std::{
    future::poll_fn,
    io,
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::{Buf, Bytes};
use tokio::time::Instant;

use crate::{
    alarm::Alarm,
    backend::Socket,
    client::{Link, Stream, poll_bytes},
    exchange::Exchange,
};

pub(crate) struct Tunnel {
    pub replica: Box<dyn Socket>,
    /// The bytes that were already read from the replica.
    pub unread: Bytes,
    pub exchange: Exchange,
}

impl Tunnel {
    /// Runs until one side closes, or until both are silent for the idle timeout of the route.
    pub async fn run(mut self: Box<Tunnel>, mut client: Link) {
        let mut up = Direction::default();
        let mut down = Direction { pending: std::mem::take(&mut self.unread), copied: 0 };
        let (idle, mut alarm) = (self.exchange.idle_timeout(), Alarm::default());
        let mut deadline = Instant::now() + idle;
        poll_fn(|cx| {
            let before = up.copied + down.copied;
            let has_ended = down.poll(&mut self.replica, &mut client, cx).is_ready()
                || up.poll(&mut client, &mut self.replica, cx).is_ready();
            self.exchange.bytes_sent = down.copied;
            if up.copied + down.copied > before {
                deadline = Instant::now() + idle;
            }
            if has_ended { Poll::Ready(()) } else { alarm.poll_until(deadline, cx) }
        })
        .await;
    }
}

#[derive(Default)]
struct Direction {
    pending: Bytes,
    copied: u64,
}

impl Direction {
    /// Copies until the source ends.
    fn poll(
        &mut self,
        from: &mut dyn Stream,
        to: &mut dyn Stream,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        loop {
            while !self.pending.is_empty() {
                let length = ready!(Pin::new(&mut *to).poll_write(cx, &self.pending))?;
                if length == 0 {
                    return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
                }
                self.pending.advance(length);
                self.copied += length as u64;
            }
            self.pending = Bytes::new();
            ready!(Pin::new(&mut *to).poll_flush(cx))?;
            self.pending = ready!(poll_bytes(from, cx))?;
            if self.pending.is_empty() {
                return Poll::Ready(Ok(()));
            }
        }
    }
}
