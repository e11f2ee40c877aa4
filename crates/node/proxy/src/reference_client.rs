//! hyper's client, with which tests compare the proxy's own reading of responses.

use bytes::Bytes;
use http_body_util::{BodyExt, Empty};
use hyper::{HeaderMap, Method, Request, StatusCode};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// Status, headers, body and trailers.
pub(crate) type Complete = (StatusCode, HeaderMap, Vec<u8>, Option<HeaderMap>);

/// Reads a response after which the connection closes. Returns `None` if it is invalid or incomplete.
pub(crate) fn read_with_hyper(bytes: &[u8], is_head: bool) -> Option<Complete> {
    tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(async {
        let (near, mut far) = tokio::io::duplex(1 << 16);
        let (mut sender, connection) =
            hyper::client::conn::http1::handshake(TokioIo::new(near)).await.unwrap();
        tokio::spawn(connection);
        let request = Request::builder().method(if is_head { Method::HEAD } else { Method::GET });
        let response = sender.send_request(request.body(Empty::<Bytes>::new()).unwrap());
        far.read_u8().await.unwrap();
        far.write_all(bytes).await.and(far.shutdown().await).unwrap();
        let (head, body) = response.await.ok()?.into_parts();
        let body = body.collect().await.ok()?;
        let trailers = body.trailers().cloned();
        Some((head.status, head.headers, body.to_bytes().into(), trailers))
    })
}
