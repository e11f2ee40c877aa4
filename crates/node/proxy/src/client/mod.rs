//! The life of a client's connection: PROXY header, TLS handshake, requests, and the close.
//!
//! An idle HTTP/1 connection gives up hyper's state and buffers, and gets new ones with its next request. The large
//! futures are boxed for the same reason: the task itself stays small.

mod goaway;
mod link;
mod opening;
mod streams;

use std::{
    cell::Cell,
    convert::Infallible,
    future::poll_fn,
    pin::{Pin, pin},
    rc::Rc,
    task::{Poll, ready},
    time::Duration,
};

use futures_util::FutureExt;
use hyper::{
    server::conn::{http1, http2},
    service::service_fn,
};
use hyper_util::rt::TokioIo;
use link::Awaits;
pub(crate) use link::{Client, Link, Stream, poll_bytes};
use opening::Protocol;
use tokio::time::{Instant, timeout};

use crate::{
    alarm::Alarm,
    core::head::HeadScan,
    limits::{BUFFER_BYTES, CLIENT_WINDOW_BYTES, MAX_HEAD_BYTES, MAX_STREAMS, UPLOAD_WINDOW_BYTES},
    request::handle,
    tunnel::Tunnel,
    worker::{Accepted, Worker},
};

/// The idle time after which an HTTP/1 connection frees its buffers.
const PARK_AFTER: Duration = Duration::from_secs(1);
/// How long the proxy reads from a connection that it has closed, in all and without getting anything.
const LINGER: Duration = Duration::from_secs(30);
const LINGER_SILENT: Duration = Duration::from_secs(2);

/// The reason why hyper no longer serves an HTTP/1 connection.
enum Pause {
    Idle,
    Upgraded(Box<Tunnel>),
    Closed,
}

pub(crate) async fn serve(worker: Rc<Worker>, accepted: Accepted) {
    let Accepted { socket, peer, scheme, counted: _counted } = accepted;
    let Some((client, protocol)) = Box::pin(opening::open(worker, socket, peer, scheme)).await else {
        return;
    };
    match protocol {
        Protocol::Http1 => serve_http1(&client).await,
        Protocol::Http2 => Box::pin(serve_http2(&client)).await,
        Protocol::Acme => {}
    }
    drop(Box::pin(timeout(LINGER, close(&client))).await);
}

async fn serve_http1(client: &Rc<Client>) {
    let (limits, mut alarm) = (&client.worker.shared.limits, Alarm::default());
    let mut patience = limits.head;
    client.activity.head.set(Some(HeadScan::default()));
    loop {
        let deadline = client.activity.since.get() + patience;
        let has_request = poll_fn(|cx| {
            let mut unread = client.unread.borrow_mut();
            if unread.is_empty() {
                match poll_bytes(&mut **client.stream.borrow_mut(), cx) {
                    Poll::Ready(bytes) => *unread = bytes.unwrap_or_default(),
                    Poll::Pending => ready!(alarm.poll_until(deadline, cx)),
                }
            }
            Poll::Ready(!unread.is_empty())
        });
        if !has_request.await {
            return;
        }
        match Box::pin(serve_requests(client, &mut alarm)).await {
            Pause::Idle => patience = limits.keep_alive,
            Pause::Upgraded(tunnel) => return Box::pin(tunnel.run(Link(client.clone()))).await,
            Pause::Closed => return,
        }
    }
}

async fn serve_requests(client: &Rc<Client>, alarm: &mut Alarm) -> Pause {
    let tunnel = Cell::new(None);
    let service = service_fn(|request| {
        handle(client.clone(), request).map(|mut response| {
            tunnel.set(response.body_mut().take_tunnel());
            Ok::<_, Infallible>(response)
        })
    });
    let mut connection = http1::Builder::new()
        .header_read_timeout(None)
        .max_header_size(MAX_HEAD_BYTES as usize)
        .max_buf_size(BUFFER_BYTES)
        .writev(false)
        .serve_connection(TokioIo::new(Link(client.clone())), service);
    let (activity, limits) = (&client.activity, &client.worker.shared.limits);
    let pause = poll_fn(|cx| {
        match Pin::new(&mut connection).poll(cx) {
            Poll::Ready(Err(_)) => return Poll::Ready(Pause::Closed),
            // After an upgrade, hyper is done even if the response is still in its buffer.
            Poll::Ready(Ok(())) if !activity.is_blocked.get() => {
                return Poll::Ready(tunnel.take().map_or(Pause::Closed, Pause::Upgraded));
            }
            Poll::Ready(Ok(())) | Poll::Pending => {}
        }
        match activity.awaits(limits.head) {
            Awaits::Replica => Poll::Pending,
            Awaits::Client(deadline) => alarm.poll_until(deadline, cx).map(|()| Pause::Closed),
            Awaits::Request { since } => alarm.poll_until(since + PARK_AFTER, cx).map(|()| Pause::Idle),
        }
    })
    .await;
    if matches!(pause, Pause::Idle) {
        // Only hyper knows whether it is between two requests. The rest of a body must not be taken for the next one.
        Pin::new(&mut connection).graceful_shutdown();
        if !matches!((&mut connection).now_or_never(), Some(Ok(()))) {
            return Pause::Closed;
        }
    }
    *client.unread.borrow_mut() = [connection.into_parts().read_buf, client.unread.take()].concat().into();
    pause
}

async fn serve_http2(client: &Rc<Client>) {
    let service = service_fn(|request| handle(client.clone(), request).map(Ok::<_, Infallible>));
    let closing_since = Cell::new(None);
    let socket = goaway::DelayedPing::new(Link(client.clone()), &closing_since);
    // hyper's defaults limit the streams that a client may reset (CVE-2023-44487).
    let mut connection = pin!(
        http2::Builder::new(streams::Streams(client.clone()))
            .max_concurrent_streams(MAX_STREAMS)
            .max_header_list_size(MAX_HEAD_BYTES)
            .initial_stream_window_size(UPLOAD_WINDOW_BYTES)
            .initial_connection_window_size(CLIENT_WINDOW_BYTES)
            .max_send_buf_size(BUFFER_BYTES)
            .serve_connection(TokioIo::new(socket), service)
    );
    let (shared, mut alarm) = (&client.worker.shared, Alarm::default());
    let mut retired = pin!(shared.retired.notified());
    poll_fn(|cx| {
        while connection.as_mut().poll(cx).is_pending() {
            let awaits = client.activity.awaits(shared.limits.head);
            let deadline = match (awaits, closing_since.get()) {
                // The tasks of streams change the activity, and do not always wake this one.
                (Awaits::Replica, _) => Instant::now() + shared.limits.head,
                (Awaits::Client(deadline), _) => deadline,
                (Awaits::Request { since }, None) => since + shared.limits.keep_alive,
                (Awaits::Request { since }, Some(closing)) => since.max(closing) + shared.limits.head,
            };
            let is_retired = closing_since.get().is_none()
                && (shared.is_retiring() || retired.as_mut().poll(cx).is_ready());
            if !is_retired {
                ready!(alarm.poll_until(deadline, cx));
                if closing_since.get().is_some() || matches!(awaits, Awaits::Client(_)) {
                    break;
                }
            }
            // GOAWAY lets the requests finish that the client has already sent (RFC 9113, section 6.8).
            connection.as_mut().graceful_shutdown();
            closing_since.set(Some(Instant::now()));
        }
        Poll::Ready(())
    })
    .await;
}

/// Ends the stream, and discards what the client still sends. Closing a socket with unread bytes would reset the
/// connection, and the client could lose the last response.
async fn close(client: &Client) -> std::io::Result<()> {
    poll_fn(|cx| Pin::new(&mut **client.stream.borrow_mut()).poll_shutdown(cx)).await?;
    let read = || poll_fn(|cx| poll_bytes(&mut **client.stream.borrow_mut(), cx));
    while !timeout(LINGER_SILENT, read()).await??.is_empty() {}
    Ok(())
}
