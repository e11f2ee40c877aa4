//! Requests to other servers than registries, with the same CAs, proxies and time limits.

use bytes::Bytes;
use hyper::{Request, Response};
use tokio::time::timeout;

use crate::{Config, ConfigError, Problem, body, transport::Transport};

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
