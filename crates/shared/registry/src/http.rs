//! Requests to other servers than registries, with the same CAs, proxies and time limits.

use bytes::Bytes;
use hyper::{Request, Response, Uri};
use tokio::{net::TcpStream, time::timeout};
use tokio_rustls::client::TlsStream;

use crate::{Config, ConfigError, ConnectError, Problem, body, connect::handshake, transport::Transport};

/// A client of HTTP/1.1. It follows no redirects, and knows neither logins nor mirrors.
#[derive(Debug)]
pub struct Http(Transport);

impl Http {
    pub fn new(config: &Config) -> Result<Http, ConfigError> {
        Transport::new(config).map(Http)
    }

    /// Returns the response with its whole body, which may have at most `max_bytes`.
    pub async fn send(&self, request: Request<Bytes>, max_bytes: usize) -> Result<Response<Bytes>, Problem> {
        let (head, body) = request.into_parts();
        let (head, body) = self.0.send(head.method, &head.uri, head.headers, body).await?.into_parts();
        // The limit is for the whole body, so that a server cannot send it byte by byte.
        let limit = self.0.timeouts.stall;
        let body = timeout(limit, body::collect(body, max_bytes, limit)).await;
        Ok(Response::from_parts(head, body.map_err(|_| Problem::Stalled(limit))??))
    }

    /// Connects for another protocol than HTTP: within the address filter, but without a proxy. The URI needs a port.
    pub async fn connect(&self, uri: &Uri) -> Result<TcpStream, ConnectError> {
        self.0.connector.tcp(uri).await
    }

    /// Starts TLS on such a connection. The caller limits the time.
    pub async fn encrypt(&self, stream: TcpStream, uri: &Uri) -> Result<TlsStream<TcpStream>, ConnectError> {
        handshake(self.0.connector.config_without_alpn(), stream, uri).await
    }

    /// Like [`Http::send`], for large responses: the body may take any time while it makes progress.
    pub async fn transfer(
        &self,
        request: Request<Bytes>,
        max_bytes: usize,
    ) -> Result<Response<Bytes>, Problem> {
        let (head, body) = request.into_parts();
        let (head, body) = self.0.send(head.method, &head.uri, head.headers, body).await?.into_parts();
        Ok(Response::from_parts(head, body::collect(body, max_bytes, self.0.timeouts.stall).await?))
    }
}
