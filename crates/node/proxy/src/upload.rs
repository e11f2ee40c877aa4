//! The body of a request on its way to a replica. It is streamed, and its beginning is kept for another attempt.

use std::{
    cell::RefCell,
    pin::Pin,
    rc::Rc,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use hyper::{
    Version,
    body::{Body, Frame, Incoming, SizeHint},
};
use tokio::time::Instant;

use crate::{
    core::{forwarding::clean_trailers, pages::Refusal},
    linger::Lingering,
};

/// The size up to which a body can be sent again.
const MAX_KEPT_BYTES: u64 = 32 << 10;

/// `None` if the request has no body.
#[derive(Clone)]
pub(crate) struct Upload(Option<Rc<RefCell<State>>>);

struct State {
    source: Lingering,
    has_ended: bool,
    /// The declared length.
    length: Option<u64>,
    limit: u64,
    received: u64,
    /// All bytes so far. `None` once the body cannot be sent again.
    kept: Option<Vec<u8>>,
    /// The number of the only attempt that may read.
    attempt: u32,
    progress_at: Instant,
    waits_for_client: bool,
    fault: Option<Refusal>,
}

/// The body as one attempt reads it.
pub(crate) struct UploadBody {
    upload: Upload,
    attempt: u32,
    /// The bytes that earlier attempts have read.
    repeated: Bytes,
}

#[derive(Debug, thiserror::Error)]
#[error("the body of the request is incomplete")]
pub(crate) struct UploadError;

impl Upload {
    pub const NONE: Upload = Upload(None);

    pub fn new(source: Lingering, limit: Option<model::Bytes>, now: Instant) -> Result<Upload, Refusal> {
        if source.body().is_end_stream() {
            return Ok(Upload(None));
        }
        let (length, limit) = (source.body().size_hint().exact(), limit.map_or(u64::MAX, |limit| limit.0));
        if length.is_some_and(|length| length > limit) {
            return Err(Refusal::TooLarge);
        }
        let state = State {
            source,
            has_ended: false,
            length,
            limit,
            received: 0,
            kept: Some(Vec::new()),
            attempt: 0,
            progress_at: now,
            waits_for_client: false,
            fault: None,
        };
        Ok(Upload(Some(Rc::new(RefCell::new(state)))))
    }

    fn read<T>(&self, get: impl FnOnce(&State) -> T) -> Option<T> {
        self.0.as_ref().map(|state| get(&state.borrow()))
    }

    /// Returns the declared length. `None` if the client has not declared one.
    pub fn length(&self) -> Option<u64> {
        self.read(|state| state.length).unwrap_or(Some(0))
    }

    /// Whether the whole body is known to be small enough for another attempt.
    pub fn will_be_kept(&self) -> bool {
        self.length().is_some_and(|length| length <= MAX_KEPT_BYTES)
    }

    /// Whether all that was read so far is available for another attempt.
    pub fn is_kept(&self) -> bool {
        self.read(|state| state.kept.is_some()).unwrap_or(true)
    }

    /// Whether the proxy has read all of it.
    pub fn has_ended(&self) -> bool {
        self.read(|state| state.has_ended || state.source.body().is_end_stream()).unwrap_or(true)
    }

    /// Whether the replica is ready for more than the client has sent.
    pub fn waits_for_client(&self) -> bool {
        self.read(|state| state.waits_for_client).unwrap_or(false)
    }

    /// Returns the fault of the client that ended the body.
    pub fn fault(&self) -> Option<Refusal> {
        self.read(|state| state.fault.clone()).flatten()
    }

    /// Returns the time of the last progress, if that is after `start`.
    pub fn progress_since(&self, start: Instant) -> Instant {
        self.read(|state| state.progress_at.max(start)).unwrap_or(start)
    }

    /// Returns the body from its beginning. Earlier attempts can no longer read.
    pub fn begin_attempt(&self) -> UploadBody {
        let (attempt, repeated) = self.0.as_ref().map_or_else(Default::default, |state| {
            let mut state = state.borrow_mut();
            (state.attempt, state.waits_for_client) = (state.attempt + 1, false);
            (state.attempt, Bytes::from(state.kept.clone().unwrap_or_default()))
        });
        UploadBody { upload: self.clone(), attempt, repeated }
    }
}

impl State {
    fn poll_source(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<Frame<Bytes>>, Refusal>> {
        self.waits_for_client = true;
        let frame = ready!(self.source.pinned().poll_frame(cx)).transpose();
        (self.waits_for_client, self.progress_at) = (false, Instant::now());
        const INCOMPLETE: Refusal = Refusal::Malformed("The body of the request is incomplete or invalid.");
        let mut frame = frame.map_err(|_| INCOMPLETE)?;
        if let Some(trailers) = frame.as_mut().and_then(Frame::trailers_mut) {
            clean_trailers(trailers);
        }
        match frame.as_ref().map(Frame::data_ref) {
            Some(Some(data)) => {
                self.received += data.len() as u64;
                match &mut self.kept {
                    Some(kept) if self.received <= MAX_KEPT_BYTES => kept.extend_from_slice(data),
                    Some(_) | None => self.kept = None,
                }
            }
            Some(None) => (self.kept, self.has_ended) = (None, true),
            None if was_reset(self.source.body(), self.source.version) => {
                return Poll::Ready(Err(INCOMPLETE));
            }
            None => self.has_ended = true,
        }
        Poll::Ready(if self.received > self.limit { Err(Refusal::TooLarge) } else { Ok(frame) })
    }
}

/// Whether a body that has no more frames is incomplete. hyper reports a reset with NO_ERROR as a normal end.
pub(crate) fn was_reset(body: &Incoming, version: Version) -> bool {
    version == Version::HTTP_2 && !body.is_end_stream()
}

impl Body for UploadBody {
    type Data = Bytes;
    type Error = UploadError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, UploadError>>> {
        if !self.repeated.is_empty() {
            return Poll::Ready(Some(Ok(Frame::data(std::mem::take(&mut self.repeated)))));
        }
        let Some(state) = &self.upload.0 else { return Poll::Ready(None) };
        let mut state = state.borrow_mut();
        if state.attempt != self.attempt || state.fault.is_some() {
            return Poll::Ready(Some(Err(UploadError)));
        }
        let frame = ready!(state.poll_source(cx)).map_err(|fault| {
            state.fault = Some(fault);
            UploadError
        });
        Poll::Ready(frame.transpose())
    }

    fn is_end_stream(&self) -> bool {
        let has_ended = |state: &State| state.attempt == self.attempt && state.source.body().is_end_stream();
        self.repeated.is_empty() && self.upload.read(has_ended).unwrap_or(true)
    }

    /// Returns the whole length. Callers ask only before they read.
    fn size_hint(&self) -> SizeHint {
        self.upload.length().map_or_else(SizeHint::default, SizeHint::with_exact)
    }
}
