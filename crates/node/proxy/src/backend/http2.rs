//! A request on an HTTP/2 connection to a replica. The connection has a task of its own, which also sends the body.

use std::{
    future::poll_fn,
    io,
    pin::{Pin, pin},
    rc::Rc,
    task::{Context, Poll, ready},
    time::Duration,
};

use hyper::{
    Request, Version,
    body::{Body, Incoming},
    client::conn::http2::{Builder, SendRequest},
    http::response,
};
use hyper_util::rt::TokioIo;
use tokio::time::Instant;

use super::socket::Socket;
use crate::{
    alarm::Alarm,
    core::retry::Failure,
    download::Polled,
    limits::{BUFFER_BYTES, MAX_STREAMS, STREAM_WINDOW_BYTES},
    upload::{UploadBody, was_reset},
    worker::{LocalExecutor, spawn_contained},
};

/// How often a request looks at its deadline, which the progress of its body can shorten without waking it.
const DEADLINE_CHECK: Duration = Duration::from_secs(1);

/// A handle of an HTTP/2 connection, which closes after the last handle and stream.
#[derive(Clone)]
pub(crate) struct Http2 {
    sender: SendRequest<UploadBody>,
    /// Counts the handles: one for the pool, and one for each request.
    handles: Rc<()>,
}

/// One request and its response.
pub(super) struct Stream {
    connection: Http2,
    /// `None` until the head of the response has arrived.
    pub body: Option<Incoming>,
    pub alarm: Alarm,
}

impl Http2 {
    pub async fn open(stream: Box<dyn Socket>) -> hyper::Result<Http2> {
        // The window of the connection covers all streams, so that a slow client does not stall the others.
        let (sender, connection) = Builder::new(LocalExecutor)
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(STREAM_WINDOW_BYTES * (MAX_STREAMS + 1))
            .max_header_list_size(BUFFER_BYTES as u32)
            .max_send_buf_size(BUFFER_BYTES)
            .handshake(TokioIo::new(stream))
            .await?;
        spawn_contained(connection);
        Ok(Http2 { sender, handles: Rc::default() })
    }

    pub fn streams(&self) -> usize {
        Rc::strong_count(&self.handles) - 1
    }

    pub fn is_closed(&self) -> bool {
        self.sender.is_closed()
    }
}

impl Stream {
    pub fn new(connection: Http2) -> Box<Stream> {
        Box::new(Stream { connection, body: None, alarm: Alarm::default() })
    }

    /// Sends a request, and returns the head of its response.
    pub async fn send(
        &mut self,
        request: Request<UploadBody>,
        deadline: impl Fn() -> Instant,
        was_reused: bool,
    ) -> Result<response::Parts, Failure> {
        let mut response = pin!(self.connection.sender.try_send_request(request));
        let result = poll_fn(|cx| {
            if let Poll::Ready(result) = response.as_mut().poll(cx) {
                return Poll::Ready(Ok(result));
            }
            let (deadline, check) = (deadline(), Instant::now() + DEADLINE_CHECK);
            ready!(self.alarm.poll_until(deadline.min(check), cx));
            if check < deadline {
                cx.waker().wake_by_ref();
                return Poll::Pending;
            }
            Poll::Ready(Err(Failure::TimedOut))
        });
        let response = result.await?.map_err(|mut error| {
            let was_sent = error.take_message().is_none() && !was_refused(&error.into_error());
            Failure::Closed { was_reused: was_reused || !was_sent, was_sent }
        });
        let (head, body) = response?.into_parts();
        self.body = Some(body);
        Ok(head)
    }

    pub fn poll_frame(&mut self, cx: &mut Context<'_>) -> Polled {
        let Some(body) = &mut self.body else { return Poll::Ready(None) };
        Poll::Ready(match ready!(Pin::new(&mut *body).poll_frame(cx)) {
            None if was_reset(body, Version::HTTP_2) => Some(Err(io::ErrorKind::UnexpectedEof.into())),
            frame => frame.map(|frame| frame.map_err(io::Error::other)),
        })
    }
}

/// Whether a replica has stated that it did not process a request (RFC 9113, section 8.7).
fn was_refused(error: &hyper::Error) -> bool {
    let cause = std::error::Error::source(error).and_then(|cause| cause.downcast_ref::<h2::Error>());
    cause.filter(|cause| cause.is_remote()).is_some_and(|cause| {
        cause.reason()
            == Some(if cause.is_go_away() { h2::Reason::NO_ERROR } else { h2::Reason::REFUSED_STREAM })
    })
}
