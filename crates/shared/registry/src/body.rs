//! Reads response bodies with limits for time and size.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use tokio::time::timeout;

use crate::error::Problem;

/// Returns the next bytes, at least one, or `None` at the end.
pub(crate) async fn next(body: &mut Incoming, stall: Duration) -> Result<Option<Bytes>, Problem> {
    loop {
        let frame = timeout(stall, body.frame()).await.map_err(|_| Problem::Stalled(stall))?;
        let Some(frame) = frame.transpose().map_err(Problem::Interrupted)? else { return Ok(None) };
        if let Ok(data) = frame.into_data()
            && !data.is_empty()
        {
            return Ok(Some(data));
        }
    }
}

/// Reads a whole body of at most `limit` bytes.
pub(crate) async fn collect(mut body: Incoming, limit: usize, stall: Duration) -> Result<Bytes, Problem> {
    let mut collected = BytesMut::new();
    while let Some(data) = next(&mut body, stall).await? {
        if collected.len() + data.len() > limit {
            return Err(Problem::TooLong(limit as u64));
        }
        collected.extend_from_slice(&data);
    }
    Ok(collected.freeze())
}
