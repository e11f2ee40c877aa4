//! The body of a response on its way to the client.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use error_chain::chain;
use hyper::body::{Body, Frame, SizeHint};
use tokio::time::Instant;

use crate::{
    backend::{Lease, Socket},
    compress::Encoder,
    core::head::is_grpc_failure,
    counters::Verdict,
    exchange::Exchange,
    tunnel::Tunnel,
    upload::Upload,
};

pub(crate) type Polled = Poll<Option<io::Result<Frame<Bytes>>>>;

pub(crate) enum Source {
    Page(Bytes),
    Replica(Relayed, Option<Box<Encoder>>),
    /// The socket of a WebSocket, and the bytes that were already read from it.
    Upgraded(Box<dyn Socket>, Bytes),
}

pub(crate) struct Relayed {
    pub lease: Lease,
    pub upload: Upload,
    /// When the proxy began to wait for more.
    pub silent_since: Option<Instant>,
}

pub(crate) struct Download {
    source: Source,
    /// `None` after a tunnel has taken it.
    exchange: Option<Exchange>,
}

impl Download {
    pub fn new(source: Source, exchange: Exchange) -> Download {
        Download { source, exchange: Some(exchange) }
    }

    /// Returns the tunnel that follows the response, if it has status 101.
    pub fn take_tunnel(&mut self) -> Option<Box<Tunnel>> {
        if !matches!(self.source, Source::Upgraded(..)) {
            return None;
        }
        match std::mem::replace(&mut self.source, Source::Page(Bytes::new())) {
            Source::Upgraded(replica, unread) => {
                Some(Box::new(Tunnel { replica, unread, exchange: self.exchange.take()? }))
            }
            Source::Page(_) | Source::Replica(..) => None,
        }
    }
}

impl Relayed {
    fn poll_frame(&mut self, exchange: &mut Exchange, cx: &mut Context<'_>) -> Polled {
        let idle = exchange.idle_timeout();
        let error = match self.lease.poll_frame(cx) {
            Poll::Ready(None) => return Poll::Ready(None),
            Poll::Ready(Some(Ok(frame))) => {
                if frame.trailers_ref().is_some_and(is_grpc_failure) {
                    exchange.verdict = exchange.verdict.and(Some(Verdict::Failed));
                }
                // The head has set a deadline that suffices for a response of one piece.
                if self.silent_since.take().is_some() || !self.lease.is_end_stream() {
                    exchange.client.activity.allow_sending_until(Instant::now() + idle);
                }
                return Poll::Ready(Some(Ok(frame)));
            }
            Poll::Ready(Some(Err(error))) => error,
            Poll::Pending => {
                let deadline =
                    self.upload.progress_since(*self.silent_since.get_or_insert_with(Instant::now)) + idle;
                exchange.client.activity.allow_sending_until(deadline);
                ready!(self.lease.poll_deadline(deadline, cx));
                io::ErrorKind::TimedOut.into()
            }
        };
        if !self.upload.waits_for_client() && self.upload.fault().is_none() {
            exchange.verdict = exchange.verdict.and(Some(Verdict::Failed));
            exchange.log_error(format!("the response broke off: {}", chain(&error)));
        }
        Poll::Ready(Some(Err(error)))
    }
}

impl Body for Download {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Polled {
        let Download { source, exchange: Some(exchange) } = self.get_mut() else { return Poll::Ready(None) };
        let frame = ready!(match source {
            Source::Page(page) =>
                Poll::Ready((!page.is_empty()).then(|| Ok(Frame::data(std::mem::take(page))))),
            Source::Replica(relayed, None) => relayed.poll_frame(exchange, cx),
            Source::Replica(relayed, Some(encoder)) =>
                encoder.poll_frame(|| relayed.poll_frame(exchange, cx)),
            Source::Upgraded(..) => Poll::Ready(None),
        });
        exchange.bytes_sent +=
            frame.iter().flatten().filter_map(Frame::data_ref).map(|it| it.len() as u64).sum::<u64>();
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        match &self.source {
            Source::Page(page) => page.is_empty(),
            Source::Replica(relayed, encoder) => encoder.is_none() && relayed.lease.is_end_stream(),
            Source::Upgraded(..) => true,
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.source {
            Source::Page(page) => SizeHint::with_exact(page.len() as u64),
            Source::Replica(relayed, None) => relayed.lease.size_hint(),
            Source::Replica(_, Some(_)) | Source::Upgraded(..) => SizeHint::default(),
        }
    }
}
