//! Accepts HTTP connections, with limits on their number and on the time and size of a request's head.

use std::{net::SocketAddr, time::Duration};

use axum::Router;
use futures_util::future::select_all;
use hyper::{Request, body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::{
    net::{TcpListener, TcpStream},
    task::JoinSet,
};
use tower::ServiceExt as _;

const MAX_HEAD_BYTES: usize = 64 << 10;
/// The pause after a failed `accept`, for example without free file descriptors.
const ACCEPT_RETRY_PAUSE: Duration = Duration::from_millis(50);

#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    /// Further connections wait in the kernel's queue.
    pub(super) connections: usize,
    /// The time for the head of a request. It also ends idle connections.
    pub(super) head: Duration,
    pub(super) body: Duration,
}

impl Limits {
    /// The connections fit into the usual limit of 1,024 open files. The proxy closes idle ones first, after 10 s.
    pub(super) const USUAL: Limits =
        Limits { connections: 512, head: Duration::from_secs(15), body: Duration::from_secs(10) };
}

/// The addresses of a connection, which its requests have as an extension.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ends {
    pub(super) client: SocketAddr,
    pub(super) server: SocketAddr,
}

/// Serves until the future is dropped. Calls `on_idle` whenever the last connection has ended.
pub(super) async fn serve(listeners: Vec<TcpListener>, app: Router, limits: Limits, on_idle: impl Fn()) {
    let mut open = JoinSet::new();
    loop {
        let accepted = select_all(listeners.iter().map(|listener| Box::pin(listener.accept())));
        tokio::select! {
            (accepted, ..) = accepted, if open.len() < limits.connections => match accepted {
                Ok((stream, client)) => drop(open.spawn(answer(stream, client, app.clone(), limits))),
                Err(_) => tokio::time::sleep(ACCEPT_RETRY_PAUSE).await,
            },
            Some(_) = open.join_next() => if open.is_empty() {
                on_idle();
            },
        }
    }
}

/// Errors concern only the client that caused them, so they are not reported.
async fn answer(stream: TcpStream, client: SocketAddr, app: Router, limits: Limits) {
    let (Ok(server), Ok(())) = (stream.local_addr(), stream.set_nodelay(true)) else { return };
    let service = service_fn(move |mut request: Request<Incoming>| {
        request.extensions_mut().insert(Ends { client, server });
        app.clone().oneshot(request)
    });
    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new()).header_read_timeout(limits.head).max_buf_size(MAX_HEAD_BYTES);
    let _ = http.serve_connection(TokioIo::new(stream), service).await;
}
