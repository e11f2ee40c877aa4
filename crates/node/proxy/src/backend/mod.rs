//! One attempt to exchange a request and its response with a replica, over HTTP/1.1 or HTTP/2.

mod http1;
mod http2;
mod pool;
mod socket;

use std::{
    future::poll_fn,
    io,
    rc::Rc,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use error_chain::chain;
use http1::Http1;
use http2::{Http2, Stream};
use hyper::{
    Request, Version,
    body::{Body, SizeHint},
    header::{CONNECTION, HeaderValue},
    http::{request, response},
};
use model::Route;
pub(crate) use pool::Pool;
use rustix::io::Errno;
use rustls::pki_types::ServerName;
pub(crate) use socket::Socket;
use tokio::{
    net::TcpStream,
    time::{Instant, timeout},
};
use tokio_rustls::TlsConnector;

use crate::{
    core::{
        http1::response::Expected,
        retry::{Failure, Reuse, promises_keep_alive},
    },
    download::Polled,
    replicas::Claim,
    table::Target,
    upload::UploadBody,
    worker::Worker,
};

/// How long other replicas are preferred after one could not be reached.
const AVOID: Duration = Duration::from_secs(3);

/// The use of a connection by one request. When it is dropped after a complete response, the pool gets the connection.
pub(crate) struct Lease {
    worker: Rc<Worker>,
    target: Arc<Target>,
    /// `None` only while the lease ends.
    channel: Option<Channel>,
    was_reused: bool,
    /// Whether the request asks the replica to close. The replica then keeps the TIME_WAIT, and no port of this host.
    is_last: bool,
    /// Whether the replica has answered, and has not announced that it closes the connection.
    is_reusable: bool,
    /// The error that has ended the attempt, if one is known.
    cause: Option<io::Error>,
    /// `None` for a response that does not delay the stop of the replica.
    pub claim: Option<Claim>,
}

enum Channel {
    Http1(Box<Http1>),
    Http2(Box<Stream>),
}

impl Lease {
    /// Returns a lease without a connection.
    pub fn new(worker: Rc<Worker>, target: Arc<Target>, claim: Claim) -> Lease {
        Lease {
            worker,
            target,
            channel: None,
            was_reused: false,
            is_last: false,
            is_reusable: false,
            cause: None,
            claim: Some(claim),
        }
    }

    /// Takes a connection from the pool. Returns whether there was one.
    pub fn reuse(&mut self, version: Version, reuse: Reuse, now: Instant) -> bool {
        let pool = &self.worker.pool;
        self.channel = if version == Version::HTTP_2 {
            pool.share_http2(&self.target, reuse, now).map(Stream::new).map(Channel::Http2)
        } else if reuse == Reuse::Young && self.target.replica.closes_early.lasts(now) {
            self.is_last = true;
            None
        } else {
            pool.take_http1(&self.target, reuse, now).map(|mut connection| {
                connection.expect_acknowledgment(reuse == Reuse::Any);
                Channel::Http1(connection)
            })
        };
        self.was_reused = self.channel.is_some();
        self.was_reused
    }

    pub async fn connect(&mut self, route: &Route, version: Version, limit: Duration) -> Result<(), Failure> {
        let connected = timeout(limit, TcpStream::connect(self.target.address)).await;
        let stream = connected.unwrap_or_else(|elapsed| Err(elapsed.into())).map_err(|error| {
            match Errno::from_io_error(self.cause.insert(error)) {
                // A refusal costs little time. Avoiding the replica would hide a release that does not listen.
                Some(Errno::CONNREFUSED) => return Failure::Refused,
                Some(Errno::MFILE | Errno::NFILE | Errno::ADDRNOTAVAIL) => {}
                _ => self.target.replica.avoided.begin(AVOID),
            }
            Failure::Unreachable
        })?;
        self.target.replica.start.note_connection(self.target.address.port());
        const CLOSED: Failure = Failure::Closed { was_reused: false, was_sent: false };
        stream.set_nodelay(true).map_err(|_| CLOSED)?;
        let stream: Box<dyn Socket> = match route.backend_tls {
            false => Box::new(stream),
            true => Box::pin(self.encrypt(stream, route, version)).await.map_err(|error| {
                if error.kind() == io::ErrorKind::InvalidData {
                    let text = format!(
                        "{}: the route has `scheme: https`, but a replica does not answer with TLS",
                        route.name()
                    );
                    self.worker.shared.complaint.raise(text);
                }
                self.cause = Some(error);
                Failure::Refused
            })?,
        };
        self.channel = Some(if version == Version::HTTP_2 {
            let shared = Http2::open(stream).await.map_err(|_| CLOSED)?;
            self.worker.pool.put_http2(&self.target, shared.clone());
            Channel::Http2(Stream::new(shared))
        } else {
            let mut connection = Http1::new(stream);
            // A replica at its limit of connections can accept and close at once. Any request can then go elsewhere.
            if !connection.is_idle() {
                return Err(CLOSED);
            }
            Channel::Http1(connection)
        });
        Ok(())
    }

    async fn encrypt(
        &self,
        stream: TcpStream,
        route: &Route,
        version: Version,
    ) -> io::Result<Box<dyn Socket>> {
        let shared = &self.worker.shared;
        let connector =
            TlsConnector::from(shared.backend_tls[usize::from(version == Version::HTTP_2)].clone());
        // A wildcard is no valid name, and an address is not sent.
        let name = ServerName::try_from(route.host.to_string()).unwrap_or((*self.target.address.ip()).into());
        Ok(Box::new(timeout(shared.limits.handshake, connector.connect(name, stream)).await??))
    }

    /// Sends a request, and returns the head of its response with the time of its arrival. `deadline` can change while
    /// the body is sent.
    pub async fn send(
        &mut self,
        head: &request::Parts,
        body: UploadBody,
        deadline: impl Fn() -> Instant,
    ) -> Result<(response::Parts, Instant), Failure> {
        let was_reused = self.was_reused;
        let connection = match self.channel.as_mut().ok_or(Failure::Unreachable)? {
            Channel::Http1(connection) => connection,
            Channel::Http2(stream) => {
                let sending =
                    Box::pin(stream.send(Request::from_parts(head.clone(), body), deadline, was_reused));
                return Ok((sending.await?, Instant::now()));
            }
        };
        if self.is_last {
            let mut head = head.clone();
            head.headers.insert(CONNECTION, HeaderValue::from_static("close"));
            connection.send(&head, body);
        } else {
            connection.send(head, body);
        }
        poll_fn(|cx| match connection.poll_head(cx) {
            Poll::Pending => connection.alarm.poll_until(deadline(), cx).map(|()| Err(Failure::TimedOut)),
            Poll::Ready(Ok(head)) => {
                connection.answered_at = Instant::now();
                self.is_reusable = !self.is_last && promises_keep_alive(&head);
                Poll::Ready(Ok((head, connection.answered_at)))
            }
            Poll::Ready(Err(error)) => {
                self.cause = Some(error);
                Poll::Ready(Err(Failure::Closed { was_reused, was_sent: connection.has_written }))
            }
        })
        .await
    }

    /// Describes the failure of this attempt.
    pub fn explain(&self, failure: Failure) -> String {
        let what = match failure {
            Failure::Refused | Failure::Unreachable | Failure::MayBeWaking { .. } => "cannot connect",
            Failure::Closed { .. } => "no response",
            Failure::TimedOut => "no response in time",
        };
        self.cause.as_ref().map_or(what.to_owned(), |cause| format!("{what}: {}", chain(cause)))
    }

    /// Returns the next part of the response's body. An incomplete body ends with an error.
    pub fn poll_frame(&mut self, cx: &mut Context<'_>) -> Polled {
        match &mut self.channel {
            Some(Channel::Http1(connection)) => connection.poll_frame(cx),
            Some(Channel::Http2(stream)) => stream.poll_frame(cx),
            None => Poll::Ready(None),
        }
    }

    /// Whether the response's body has no more parts.
    pub fn is_end_stream(&self) -> bool {
        match &self.channel {
            Some(Channel::Http1(connection)) => connection.expected == Expected::Nothing,
            Some(Channel::Http2(stream)) => stream.body.as_ref().is_none_or(Body::is_end_stream),
            None => true,
        }
    }

    /// Returns the length of the rest of the response's body.
    pub fn size_hint(&self) -> SizeHint {
        match &self.channel {
            Some(Channel::Http1(connection)) => connection.expected.size_hint(),
            Some(Channel::Http2(stream)) => stream.body.as_ref().map(Body::size_hint).unwrap_or_default(),
            None => SizeHint::with_exact(0),
        }
    }

    pub fn poll_deadline(&mut self, deadline: Instant, cx: &mut Context<'_>) -> Poll<()> {
        match &mut self.channel {
            Some(Channel::Http1(connection)) => connection.alarm.poll_until(deadline, cx),
            Some(Channel::Http2(stream)) => stream.alarm.poll_until(deadline, cx),
            None => Poll::Ready(()),
        }
    }

    /// Returns the socket after a response with status 101, and the bytes that were already read from it.
    pub fn into_upgraded(mut self) -> Option<(Box<dyn Socket>, Bytes)> {
        match self.channel.take()? {
            Channel::Http1(connection) => Some(connection.into_upgraded()),
            Channel::Http2(_) => None,
        }
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        if let Some(Channel::Http1(connection)) = self.channel.take().filter(|_| self.is_reusable) {
            self.worker.pool.put_http1(&self.target, connection);
        }
    }
}
