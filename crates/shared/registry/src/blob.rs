//! Downloads a blob, and resumes after connection failures.
//!
//! After a failure, the download continues at its last position with a `Range` request, at the next mirror or at the
//! registry. All of them have the same content, because it is identified by its digest. If a server ignores `Range` and
//! sends the content from its start, the known part is skipped.

use std::sync::Arc;

use bytes::{Buf as _, Bytes};
use hyper::{
    HeaderMap, Method, Response, StatusCode,
    body::{Body as _, Incoming},
    header::{ACCEPT_ENCODING, CONTENT_RANGE, HeaderValue, RANGE, TRANSFER_ENCODING},
};
use image_name::Digest;

use crate::{Credentials, Error, access::Access, attempts::Attempts, body, error::Problem};

/// A blob that is being downloaded.
#[derive(Debug)]
pub struct Blob {
    access: Arc<Access>,
    attempts: Attempts,
    credentials: Option<Credentials>,
    digest: Digest,
    size: u64,
    /// The number of bytes that were returned to the caller.
    offset: u64,
    /// The response that is being read. `None` after a failure.
    part: Option<Part>,
    is_complete: bool,
}

#[derive(Debug)]
struct Part {
    body: Incoming,
    /// The number of bytes at the start that the caller already has.
    known: u64,
    /// Whether the end of the body can be distinguished from a broken connection (RFC 9112 section 6.3).
    has_framed_end: bool,
}

impl Blob {
    pub(crate) async fn open(
        access: Arc<Access>,
        repository: &str,
        digest: &Digest,
        size: u64,
        credentials: Option<Credentials>,
    ) -> Result<Blob, Error> {
        let attempts = Attempts::new(&access, repository, format!("{repository}@{digest}"));
        let digest = digest.clone();
        let mut blob =
            Blob { access, attempts, credentials, digest, size, offset: 0, part: None, is_complete: false };
        while blob.part.is_none() {
            match blob.request().await {
                Ok(part) => blob.part = Some(part),
                Err(problem) => blob.attempts.recover(&blob.access, problem).await?,
            }
        }
        Ok(blob)
    }

    /// Returns the next bytes, or `None` once all `size` bytes were returned and the server had no more.
    ///
    /// Cancelling the call loses nothing.
    pub async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        loop {
            match self.read().await {
                Ok(data) => return Ok(data),
                Err(problem) => {
                    self.part = None;
                    self.attempts.recover(&self.access, problem).await?;
                }
            }
        }
    }

    /// Returns the error for content with a wrong digest, and skips the mirrors that may have sent it for a while, so
    /// that another download can succeed.
    pub fn mismatch(&self, actual: Digest) -> Error {
        self.attempts.exclude_mirrors(&self.access);
        self.attempts.error(Problem::Digest { expected: self.digest.clone(), actual })
    }

    async fn read(&mut self) -> Result<Option<Bytes>, Problem> {
        // A mirror may have sent more than the whole content. Nothing is left to request.
        if self.is_complete || (self.part.is_none() && self.offset == self.size && self.size > 0) {
            return Ok(None);
        }
        let part = match self.part {
            Some(ref mut part) => part,
            None => {
                let part = self.request().await?;
                self.part.insert(part)
            }
        };
        loop {
            let data = match body::next(&mut part.body, self.access.transport.timeouts.stall).await {
                // The content is complete, so the way in which the connection ends does not matter.
                Err(_) if self.offset == self.size && part.known == 0 => None,
                data => data?,
            };
            let Some(mut data) = data else {
                let actual = self.offset - part.known;
                if actual == self.size {
                    self.is_complete = true;
                    return Ok(None);
                }
                return Err(match part.has_framed_end {
                    true => Problem::Size { expected: self.size, actual },
                    false => Problem::Closed(actual),
                });
            };
            let known = part.known.min(data.len() as u64);
            part.known -= known;
            data.advance(known as usize);
            if data.is_empty() {
                continue;
            }
            if data.len() as u64 > self.size - self.offset {
                return Err(Problem::TooLong(self.size));
            }
            self.offset += data.len() as u64;
            self.attempts.progressed();
            return Ok(Some(data));
        }
    }

    /// Requests the rest of the content.
    async fn request(&self) -> Result<Part, Problem> {
        // Compression would change the length and the meaning of ranges.
        let mut headers = HeaderMap::from_iter([(ACCEPT_ENCODING, HeaderValue::from_static("identity"))]);
        if self.offset > 0 {
            let range = format!("bytes={}-", self.offset);
            headers.insert(RANGE, HeaderValue::try_from(range).expect("digits fit into a header"));
        }
        let resource = format!("blobs/{}", self.digest);
        let credentials = self.credentials.as_ref();
        let response =
            self.access.fetch(&Method::GET, self.attempts.endpoint(), &resource, &headers, credentials);
        let response = match response.await {
            Err(Problem::Status { status: StatusCode::RANGE_NOT_SATISFIABLE, .. }) => {
                return Err(Problem::Range);
            }
            response => response?,
        };
        self.check(response)
    }

    fn check(&self, response: Response<Incoming>) -> Result<Part, Problem> {
        let start = if response.status() == StatusCode::PARTIAL_CONTENT {
            let range = response.headers().get(CONTENT_RANGE).and_then(|range| range.to_str().ok());
            let start = range.and_then(parse_start).ok_or(Problem::Range)?;
            if start > self.offset {
                return Err(Problem::Range);
            }
            start
        } else {
            0
        };
        let length = response.body().size_hint().exact();
        if let Some(actual) = length.map(|length| length.saturating_add(start))
            && actual != self.size
        {
            return Err(Problem::Size { expected: self.size, actual });
        }
        let has_framed_end = length.is_some() || response.headers().contains_key(TRANSFER_ENCODING);
        Ok(Part { body: response.into_body(), known: self.offset - start, has_framed_end })
    }
}

/// Returns the first position of a `Content-Range` such as `bytes 5-9/10`.
fn parse_start(range: &str) -> Option<u64> {
    range.trim().strip_prefix("bytes ")?.split_once('-')?.0.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_the_start_of_a_range() {
        for (range, expected) in [
            ("bytes 5-9/10", Some(5)),
            ("bytes 0-9/*", Some(0)),
            ("bytes */10", None),
            ("items 5-9/10", None),
            ("bytes -9/10", None),
            ("", None),
        ] {
            assert_eq!(parse_start(range), expected, "{range:?}");
        }
    }
}
