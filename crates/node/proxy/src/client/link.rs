//! The socket of a client, and the record of its activity from which its timeouts follow.

use std::{
    cell::{Cell, RefCell},
    io::{self, IoSlice},
    mem::MaybeUninit,
    net::IpAddr,
    pin::Pin,
    rc::Rc,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::{Buf, Bytes};
use hyper::header::HeaderValue;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    time::Instant,
};

use crate::{
    core::head::{HeadScan, escape_target},
    limits::BUFFER_BYTES,
    worker::Worker,
};

pub(crate) trait Stream: AsyncRead + AsyncWrite + Unpin {}

impl<T: AsyncRead + AsyncWrite + Unpin> Stream for T {}

/// One connection of a client.
pub(crate) struct Client {
    pub worker: Rc<Worker>,
    /// The address of the socket's peer, or the one in its PROXY header.
    pub peer: IpAddr,
    pub peer_text: HeaderValue,
    /// Whether the connection began with a PROXY header.
    pub is_balanced: bool,
    /// The name in the TLS handshake, which can be empty. `None` without TLS.
    pub server_name: Option<String>,
    pub stream: RefCell<Box<dyn Stream>>,
    /// The bytes that were read ahead.
    pub unread: RefCell<Bytes>,
    pub activity: Activity,
}

pub(crate) struct Activity {
    /// The number of requests that wait for the head of their response. They have their own timeouts.
    pub waiting: Cell<u32>,
    /// The number of responses that are being sent.
    pub sending: Cell<u32>,
    /// The time by which the client has to accept more of a response.
    send_deadline: Cell<Instant>,
    /// The same for the response that was polled last.
    pub(super) latest_deadline: Cell<Option<Instant>>,
    /// The end of the last response, or the arrival of the first byte of the next HTTP/1 request.
    pub since: Cell<Instant>,
    /// The next HTTP/1 request. `None` for other protocols.
    pub head: Cell<Option<HeadScan>>,
    /// Whether the socket did not take the last write.
    pub is_blocked: Cell<bool>,
}

/// The thing that a connection waits for, with the deadline for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Awaits {
    Replica,
    Client(Instant),
    /// The time is the end of the previous one.
    Request {
        since: Instant,
    },
}

impl Activity {
    pub(super) fn new() -> Activity {
        let now = Instant::now();
        Activity {
            waiting: Cell::new(0),
            sending: Cell::new(0),
            send_deadline: Cell::new(now),
            latest_deadline: Cell::new(None),
            since: Cell::new(now),
            head: Cell::new(None),
            is_blocked: Cell::new(false),
        }
    }

    /// Keeps the connection open until `deadline`. The margin lets the timeout of a single response come first.
    pub fn allow_sending_until(&self, deadline: Instant) {
        let deadline = deadline + Duration::from_secs(1);
        self.latest_deadline.set(Some(deadline));
        self.send_deadline.set(self.send_deadline.get().max(deadline));
    }

    pub(super) fn awaits(&self, head_timeout: Duration) -> Awaits {
        if self.waiting.get() > 0 {
            Awaits::Replica
        } else if self.sending.get() > 0 || self.is_blocked.get() {
            Awaits::Client(self.send_deadline.get().max(self.since.get() + Duration::from_secs(1)))
        } else if self.head.get().is_some_and(|head| head.has_begun) {
            Awaits::Client(self.since.get() + head_timeout)
        } else {
            Awaits::Request { since: self.since.get() }
        }
    }

    /// Whether the next byte begins an HTTP/1 request.
    fn is_between_requests(&self) -> bool {
        self.waiting.get() + self.sending.get() == 0 && self.head.get().is_some_and(|head| !head.has_begun)
    }

    fn note_read(&self, bytes: &[u8]) {
        if let Some(mut head) = self.head.get().filter(|_| self.waiting.get() + self.sending.get() == 0) {
            let had_begun = head.has_begun;
            head.feed(bytes);
            self.head.set(Some(head));
            if head.has_begun && !had_begun {
                self.since.set(Instant::now());
            }
        }
    }

    fn note_write<T>(&self, result: Poll<T>) -> Poll<T> {
        self.is_blocked.set(result.is_pending());
        result
    }
}

/// Reads the available bytes, so that a waiting connection needs no buffer. Returns none at the end of the stream.
pub(crate) fn poll_bytes(stream: &mut dyn Stream, cx: &mut Context<'_>) -> Poll<io::Result<Bytes>> {
    thread_local!(static SPACE: RefCell<Box<[MaybeUninit<u8>]>> = Box::new_uninit_slice(BUFFER_BYTES).into());
    SPACE.with_borrow_mut(|space| {
        let mut buffer = ReadBuf::uninit(space);
        ready!(Pin::new(stream).poll_read(cx, &mut buffer))?;
        Poll::Ready(Ok(Bytes::copy_from_slice(buffer.filled())))
    })
}

/// The handle through which hyper uses the socket. Its shutdown only flushes, because the socket can outlive hyper's
/// connection.
pub(crate) struct Link(pub Rc<Client>);

impl AsyncRead for Link {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let (mut unread, before) = (self.0.unread.borrow_mut(), buffer.filled().len());
        if unread.is_empty() {
            ready!(Pin::new(&mut **self.0.stream.borrow_mut()).poll_read(cx, buffer))?;
        } else {
            let length = unread.len().min(buffer.remaining());
            buffer.put_slice(&unread[..length]);
            unread.advance(length);
            if unread.is_empty() {
                *unread = Bytes::new();
            }
        }
        if self.0.activity.is_between_requests()
            && let Some(escaped) = escape_target(&buffer.filled()[before..])
        {
            buffer.set_filled(before);
            let (now, later) = escaped.split_at(escaped.len().min(buffer.remaining()));
            buffer.put_slice(now);
            *unread = [later, &unread].concat().into();
        }
        self.0.activity.note_read(&buffer.filled()[before..]);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Link {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.0.activity.note_write(Pin::new(&mut **self.0.stream.borrow_mut()).poll_write(cx, bytes))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.0
            .activity
            .note_write(Pin::new(&mut **self.0.stream.borrow_mut()).poll_write_vectored(cx, slices))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.activity.note_write(Pin::new(&mut **self.0.stream.borrow_mut()).poll_flush(cx))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_flush(cx)
    }
}
