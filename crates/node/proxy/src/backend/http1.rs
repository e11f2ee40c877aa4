//! An HTTP/1.1 connection to a replica.
//!
//! It has no task of its own. The request that uses it also polls it, which ensures that nothing is written after the
//! request has given up.

use std::{
    io::{self, ErrorKind},
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use hyper::{
    Method,
    body::Body,
    http::{request, response},
};
use rustix::net::{RecvFlags, recv, sockopt::set_tcp_user_timeout};
use tokio::{io::AsyncWrite, time::Instant};

use super::socket::Socket;
use crate::{
    alarm::Alarm,
    client::poll_bytes,
    core::http1::{
        request::{Rest, write_head},
        response::{Expected, read_head},
    },
    download::Polled,
    limits::BUFFER_BYTES,
    upload::UploadBody,
};

/// How long the host of a replica has to acknowledge a request that can be repeated elsewhere.
const ACKNOWLEDGE_TIMEOUT: Duration = Duration::from_secs(2);
/// Limit of the buffer that an idle connection keeps. Most heads fit into it.
const IDLE_OUTPUT_BYTES: usize = 4 << 10;

pub(crate) struct Http1 {
    stream: Box<dyn Socket>,
    /// The bytes of the request that the socket has not taken yet.
    output: Vec<u8>,
    /// `None` once all of the body is in `output`.
    upload: Option<(UploadBody, Rest)>,
    /// The bytes of the response that were not returned yet.
    input: Bytes,
    /// The next part of the response's body, once its head is read.
    pub expected: Expected,
    is_head: bool,
    /// Whether any byte of the last request was written.
    pub has_written: bool,
    /// Whether the replica has closed the connection or sent more than a response, or a write has failed.
    pub has_ended: bool,
    expects_acknowledgment: bool,
    pub alarm: Alarm,
    /// The arrival of the head of the last response. The replica cannot have begun to count idle time much earlier.
    pub answered_at: Instant,
}

impl Http1 {
    pub fn new(stream: Box<dyn Socket>) -> Box<Http1> {
        Box::new(Http1 {
            stream,
            output: Vec::new(),
            upload: None,
            input: Bytes::new(),
            expected: Expected::Nothing,
            is_head: false,
            has_written: false,
            has_ended: false,
            expects_acknowledgment: false,
            alarm: Alarm::default(),
            answered_at: Instant::now(),
        })
    }

    /// Queues a request. It is written while its response is polled.
    pub fn send(&mut self, head: &request::Parts, body: UploadBody) {
        self.upload = write_head(&mut self.output, head, body.size_hint().exact()).map(|rest| (body, rest));
        (self.is_head, self.has_written) = (head.method == Method::HEAD, false);
    }

    pub fn poll_head(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<response::Parts>> {
        loop {
            if let Some((head, expected)) = read_head(&mut self.input, self.is_head)? {
                self.expected = expected;
                return Poll::Ready(Ok(head));
            }
            ready!(self.poll_input(cx))?;
        }
    }

    pub fn poll_frame(&mut self, cx: &mut Context<'_>) -> Polled {
        loop {
            let frame = self.expected.read(&mut self.input)?;
            if frame.is_some() || self.expected == Expected::Nothing {
                return Poll::Ready(frame.map(Ok));
            }
            match ready!(self.poll_input(cx)) {
                Err(error)
                    if error.kind() == ErrorKind::UnexpectedEof && self.expected == Expected::Close =>
                {
                    self.expected = Expected::Nothing;
                }
                result => result?,
            }
        }
    }

    /// Adds bytes to `input`, and goes on with the request while it waits for them.
    fn poll_input(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.input.len() >= BUFFER_BYTES {
            return Poll::Ready(Err(io::Error::other("a head, a chunk's size or the trailers are too long")));
        }
        let more = loop {
            let can_go_on = self.write_some(cx)?;
            // TLS keeps what the socket has not taken. The reading side finds any error.
            drop(Pin::new(&mut self.stream).poll_flush(cx));
            match poll_bytes(&mut *self.stream, cx)? {
                Poll::Ready(more) => break more,
                Poll::Pending if can_go_on => {}
                Poll::Pending => return Poll::Pending,
            }
        };
        if more.is_empty() {
            self.has_ended = true;
            return Poll::Ready(Err(ErrorKind::UnexpectedEof.into()));
        }
        self.input = if self.input.is_empty() { more } else { [&*self.input, &*more].concat().into() };
        Poll::Ready(Ok(()))
    }

    /// Writes at most once. Returns whether another call can make progress without a wake-up.
    fn write_some(&mut self, cx: &mut Context<'_>) -> io::Result<bool> {
        while self.output.len() < BUFFER_BYTES
            && let Some((body, rest)) = &mut self.upload
            && let Poll::Ready(frame) = Pin::new(body).poll_frame(cx)
        {
            if rest.write(&mut self.output, frame.transpose().map_err(io::Error::other)?)? {
                self.upload = None;
            }
        }
        if self.output.is_empty() {
            return Ok(false);
        }
        match Pin::new(&mut self.stream).poll_write(cx, &self.output) {
            Poll::Pending => return Ok(false),
            Poll::Ready(Ok(length)) => {
                self.output.drain(..length);
                self.has_written = true;
            }
            // A replica can refuse an upload and close. The reading side then finds its response, or else the end.
            Poll::Ready(Err(_)) => (self.output, self.upload, self.has_ended) = (Vec::new(), None, true),
        }
        Ok(!self.is_sent())
    }

    fn is_sent(&self) -> bool {
        self.upload.is_none() && self.output.is_empty()
    }

    /// Whether the previous exchange is complete, and the runtime has not seen the replica close the connection.
    /// After a complete exchange, it discards surplus bytes and frees a large buffer.
    pub fn is_idle(&mut self) -> bool {
        if self.expected != Expected::Nothing || !self.is_sent() {
            return false;
        }
        self.output.shrink_to(IDLE_OUTPUT_BYTES);
        self.has_ended |= !self.stream.is_silent() || !std::mem::take(&mut self.input).is_empty();
        !self.has_ended
    }

    /// Asks the kernel whether the replica has closed the connection, which it knows earlier than the runtime.
    pub fn is_open(&self) -> bool {
        recv(self.stream.tcp(), &mut [0; 1], RecvFlags::PEEK | RecvFlags::DONTWAIT)
            == Err(rustix::io::Errno::AGAIN)
    }

    /// Sets whether the connection fails soon if the replica's host is gone. That also happens if the replica does not
    /// read a large body, so it suits only small requests that can be repeated.
    pub fn expect_acknowledgment(&mut self, is_expected: bool) {
        let timeout_ms = if is_expected { ACKNOWLEDGE_TIMEOUT.as_millis() as u32 } else { 0 };
        if self.expects_acknowledgment != is_expected
            && set_tcp_user_timeout(self.stream.tcp(), timeout_ms).is_ok()
        {
            self.expects_acknowledgment = is_expected;
        }
    }

    /// Returns the socket of an upgraded connection, and the bytes that were already read from it.
    pub fn into_upgraded(mut self) -> (Box<dyn Socket>, Bytes) {
        self.expect_acknowledgment(false);
        (self.stream, self.input)
    }
}
