//! Finds the head, the parts of the body and the end of a response in the bytes from a replica.
//!
//! Each function consumes what it returns, and returns `None` if it needs more bytes. The caller limits their number.

use std::mem::MaybeUninit;

use bytes::{Buf, Bytes};
use httparse::{Header, ParserConfig, Status};
use hyper::{
    HeaderMap, Response, StatusCode, Version,
    body::{Frame, SizeHint},
    ext::ReasonPhrase,
    header::{CONTENT_LENGTH, HeaderName, HeaderValue, TRANSFER_ENCODING},
    http::response::Parts,
};

use super::Invalid;
use crate::{core::elements, limits::BUFFER_BYTES};

/// Limit of the headers of a response, and of its trailers.
const MAX_FIELDS: usize = 100;

/// The next part of a response's body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Expected {
    /// The number of the remaining bytes. Never 0.
    Bytes(u64),
    ChunkSize,
    /// The number of the remaining bytes before the chunk's line break.
    Chunk(u64),
    Trailers,
    /// Everything until the replica closes the connection.
    Close,
    Nothing,
}

/// Returns the final head, and skips informational ones. `is_head` says whether the request had the method HEAD.
pub(crate) fn read_head(input: &mut Bytes, is_head: bool) -> Result<Option<(Parts, Expected)>, Invalid> {
    const HEAD: Invalid = Invalid("head of the response");
    while !input.is_empty() {
        let (mut space, mut parsed) = ([MaybeUninit::uninit(); MAX_FIELDS], httparse::Response::new(&mut []));
        let parsing =
            ParserConfig::default().parse_response_with_uninit_headers(&mut parsed, input, &mut space);
        let Status::Complete(length) = parsing.map_err(|_| HEAD)? else { break };
        if length > BUFFER_BYTES {
            return Err(HEAD);
        }
        let (mut head, ()) = Response::new(()).into_parts();
        head.status = parsed.code.and_then(|code| StatusCode::from_u16(code).ok()).ok_or(HEAD)?;
        head.version = if parsed.version == Some(1) { Version::HTTP_11 } else { Version::HTTP_10 };
        head.headers = fields(parsed.headers, input).ok_or(HEAD)?;
        if let Some(reason) = parsed.reason.filter(|reason| Some(*reason) != head.status.canonical_reason()) {
            head.extensions.insert(ReasonPhrase::try_from(reason.as_bytes()).map_err(|_| HEAD)?);
        }
        input.advance(length);
        let expected = match head.status.as_u16() {
            100 | 102..200 => continue,
            101 | 204 | 304 => Expected::Nothing,
            _ if is_head => Expected::Nothing,
            _ => declared_body(&head)?,
        };
        return Ok(Some((head, expected)));
    }
    Ok(None)
}

/// Returns fields whose values share the memory of `input`.
fn fields(parsed: &[Header<'_>], input: &Bytes) -> Option<HeaderMap> {
    // hyper's server reuses this map for the client's next request, to which the proxy adds up to four headers.
    let mut fields = HeaderMap::with_capacity(parsed.len() + 4);
    for Header { name, value } in parsed {
        let name = HeaderName::from_bytes(name.as_bytes()).ok()?;
        fields.append(name, HeaderValue::from_maybe_shared(input.slice_ref(value)).ok()?);
    }
    Some(fields)
}

/// The rules are those of RFC 9112, section 6.3.
fn declared_body(head: &Parts) -> Result<Expected, Invalid> {
    if let Some(coding) = elements(&head.headers, TRANSFER_ENCODING).next_back() {
        return match head.version {
            Version::HTTP_10 => Err(Invalid("Transfer-Encoding in HTTP/1.0")),
            _ if coding.eq_ignore_ascii_case(b"chunked") => Ok(Expected::ChunkSize),
            _ => Ok(Expected::Close),
        };
    }
    let mut lengths = elements(&head.headers, CONTENT_LENGTH).map(|text| {
        // Rust would accept a sign, and hyper's server reserves the largest numbers.
        let digits = str::from_utf8(text).ok().filter(|_| text.iter().all(u8::is_ascii_digit))?;
        digits.parse::<i64>().ok().map(i64::unsigned_abs)
    });
    let Some(first) = lengths.next() else { return Ok(Expected::Close) };
    first
        .filter(|_| lengths.all(|other| other == first))
        .map(Expected::bytes)
        .ok_or(Invalid("Content-Length"))
}

impl Expected {
    fn bytes(count: u64) -> Expected {
        if count == 0 { Expected::Nothing } else { Expected::Bytes(count) }
    }

    /// Returns the next frame. `None` also at the end of the body, where `self` is [`Expected::Nothing`].
    pub fn read(&mut self, input: &mut Bytes) -> Result<Option<Frame<Bytes>>, Invalid> {
        const CHUNK: Invalid = Invalid("chunk of the response");
        while !input.is_empty() {
            let available = |left: u64| left.min(input.len() as u64);
            let (length, next) = match *self {
                Expected::Bytes(left) => (available(left), Expected::bytes(left - available(left))),
                Expected::Chunk(left @ 1..) => (available(left), Expected::Chunk(left - available(left))),
                Expected::Close => (input.len() as u64, Expected::Close),
                Expected::Chunk(0) => match **input {
                    [b'\r'] => break,
                    [b'\r', b'\n', ..] => {
                        input.advance(2);
                        *self = Expected::ChunkSize;
                        continue;
                    }
                    _ => return Err(CHUNK),
                },
                Expected::ChunkSize => {
                    let parsed = httparse::parse_chunk_size(input).map_err(|_| CHUNK)?;
                    let Status::Complete((length, size)) = parsed else { break };
                    // httparse takes a missing size for 0, and lets an extension go on in the next line.
                    if !input[0].is_ascii_hexdigit() || input[..length - 1].contains(&b'\n') {
                        return Err(CHUNK);
                    }
                    input.advance(length);
                    *self = if size == 0 { Expected::Trailers } else { Expected::Chunk(size) };
                    continue;
                }
                Expected::Trailers => return self.read_trailers(input),
                Expected::Nothing => break,
            };
            *self = next;
            return Ok(Some(Frame::data(input.split_to(length as usize))));
        }
        Ok(None)
    }

    fn read_trailers(&mut self, input: &mut Bytes) -> Result<Option<Frame<Bytes>>, Invalid> {
        const TRAILERS: Invalid = Invalid("trailers of the response");
        let mut space = [httparse::EMPTY_HEADER; MAX_FIELDS];
        let parsing = httparse::parse_headers(input, &mut space).map_err(|_| TRAILERS)?;
        let Status::Complete((length, parsed)) = parsing else { return Ok(None) };
        let trailers = (!parsed.is_empty()).then(|| fields(parsed, input).ok_or(TRAILERS)).transpose()?;
        input.advance(length);
        *self = Expected::Nothing;
        Ok(trailers.map(Frame::trailers))
    }

    pub fn size_hint(self) -> SizeHint {
        match self {
            Expected::Bytes(left) => SizeHint::with_exact(left),
            Expected::Nothing => SizeHint::with_exact(0),
            Expected::ChunkSize | Expected::Chunk(_) | Expected::Trailers | Expected::Close => {
                SizeHint::default()
            }
        }
    }
}

#[cfg(test)]
mod tests;
