//! Discards the rest of an HTTP/2 request whose response did not need it, such as a redirect of a POST.
//!
//! Dropping the body would reset its stream. RFC 9113, section 8.1, allows that after a complete response, but curl 7.88
//! and other clients then report an error instead of the response.

use std::{future::poll_fn, pin::Pin, time::Duration};

use hyper::{
    Version,
    body::{Body, Incoming},
};
use supervision::contain;
use tokio::{runtime::Handle, time::timeout};

/// The stream of a client that sends more, or takes longer, is reset.
const MAX_DISCARDED_BYTES: usize = 1 << 20;
const MAX_TIME: Duration = Duration::from_secs(5);

/// The body of a request, which stays open for a while when it is dropped before its end.
pub(crate) struct Lingering {
    /// `None` only while it is dropped.
    body: Option<Incoming>,
    pub version: Version,
}

impl Lingering {
    pub fn new(body: Incoming, version: Version) -> Lingering {
        Lingering { body: Some(body), version }
    }

    pub fn body(&self) -> &Incoming {
        self.body.as_ref().expect("the body is present until it is dropped")
    }

    pub fn pinned(&mut self) -> Pin<&mut Incoming> {
        Pin::new(self.body.as_mut().expect("the body is present until it is dropped"))
    }
}

impl Drop for Lingering {
    fn drop(&mut self) {
        if self.version == Version::HTTP_2
            && let Some(body) = self.body.take().filter(|body| !body.is_end_stream())
            && let Ok(runtime) = Handle::try_current()
        {
            runtime.spawn(contain(async { timeout(MAX_TIME, discard(body)).await }));
        }
    }
}

async fn discard(mut body: Incoming) {
    let mut discarded = 0;
    while discarded <= MAX_DISCARDED_BYTES
        && let Some(Ok(frame)) = poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)).await
    {
        discarded += frame.data_ref().map_or(0, |data| data.len());
    }
}
