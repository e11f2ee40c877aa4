//! A pause between the first GOAWAY of a graceful shutdown and the PING that follows it.
//!
//! hyper sends both together, and refuses the streams that arrive after the answer to the PING. A client can answer it
//! before it writes the requests that it has already queued, as hyper's own client does. With the pause, those
//! requests arrive first.

use std::{
    cell::Cell,
    io::{self, IoSlice},
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    time::Instant,
};

use super::Link;
use crate::alarm::Alarm;

const PAUSE: Duration = Duration::from_millis(250);
/// The header of a PING that is not an answer (RFC 9113, section 6.7). The same bytes in a body only cause the pause.
const PING: [u8; 9] = [0, 0, 8, 6, 0, 0, 0, 0, 0];

/// The socket of an HTTP/2 connection.
pub(super) struct DelayedPing<'a> {
    link: Link,
    /// Set when the graceful shutdown begins.
    closing_since: &'a Cell<Option<Instant>>,
    /// The end of the pause, once it has begun.
    resume_at: Option<Instant>,
    alarm: Alarm,
}

impl<'a> DelayedPing<'a> {
    pub(super) fn new(link: Link, closing_since: &'a Cell<Option<Instant>>) -> DelayedPing<'a> {
        DelayedPing { link, closing_since, resume_at: None, alarm: Alarm::default() }
    }
}

impl AsyncRead for DelayedPing<'_> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.link).poll_read(cx, buffer)
    }
}

impl AsyncWrite for DelayedPing<'_> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let is_closing = self.closing_since.get().is_some();
        let ping = is_closing.then(|| bytes.windows(PING.len()).position(|window| window == PING)).flatten();
        match ping {
            Some(0) => {
                ready!(Pin::new(&mut self.link).poll_flush(cx))?;
                let resume_at = *self.resume_at.get_or_insert_with(|| Instant::now() + PAUSE);
                ready!(self.alarm.poll_until(resume_at, cx));
                Pin::new(&mut self.link).poll_write(cx, bytes)
            }
            Some(start) => Pin::new(&mut self.link).poll_write(cx, &bytes[..start]),
            None => Pin::new(&mut self.link).poll_write(cx, bytes),
        }
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match slices.iter().find(|slice| !slice.is_empty()) {
            Some(first) if self.closing_since.get().is_some() => self.poll_write(cx, first),
            Some(_) | None => Pin::new(&mut self.link).poll_write_vectored(cx, slices),
        }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.link).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.link).poll_shutdown(cx)
    }
}
