//! The bytes of a request. The types of its method, target and headers cannot hold line breaks.

use bytes::Bytes;
use hyper::{
    HeaderMap,
    body::Frame,
    header::{HeaderName, HeaderValue, TRAILER, TRANSFER_ENCODING},
    http::request::Parts,
};

use super::Invalid;
use crate::core::{elements, forwarding::is_hop_by_hop};

/// The part of a request's body that is still to be written.
pub(crate) enum Rest {
    /// Never 0.
    Length(u64),
    /// With the trailers that the head has announced. Others are dropped.
    Chunks(Vec<HeaderName>),
}

/// Appends a head, and returns the rest unless the request has no body. The headers have to declare `length`, or chunks
/// if it is `None`; `crate::request::address` sets them.
pub(crate) fn write_head(output: &mut Vec<u8>, head: &Parts, length: Option<u64>) -> Option<Rest> {
    assert_eq!(head.headers.contains_key(TRANSFER_ENCODING), length.is_none(), "the framing is declared");
    let target = head.uri.path_and_query().map_or("/", |target| target.as_str());
    for part in [head.method.as_str(), " ", target, " HTTP/1.1\r\n"] {
        output.extend_from_slice(part.as_bytes());
    }
    write_fields(output, &head.headers);
    match length {
        Some(0) => None,
        Some(length) => Some(Rest::Length(length)),
        None => Some(Rest::Chunks(announced_trailers(&head.headers))),
    }
}

impl Rest {
    /// Appends the next frame of the body, or its end. Returns whether the body is complete.
    pub fn write(&mut self, output: &mut Vec<u8>, frame: Option<Frame<Bytes>>) -> Result<bool, Invalid> {
        const LENGTH: Invalid = Invalid("length of the request's body");
        match (self, frame.map(Frame::into_data)) {
            (Rest::Length(left), Some(Ok(data))) => {
                *left = left.checked_sub(data.len() as u64).ok_or(LENGTH)?;
                output.extend_from_slice(&data);
                Ok(*left == 0)
            }
            (Rest::Length(_), Some(Err(_)) | None) => Err(LENGTH),
            // An empty chunk would end the body.
            (Rest::Chunks(_), Some(Ok(data))) if data.is_empty() => Ok(false),
            (Rest::Chunks(_), Some(Ok(data))) => {
                for part in [format!("{:x}\r\n", data.len()).as_bytes(), &data, b"\r\n"] {
                    output.extend_from_slice(part);
                }
                Ok(false)
            }
            (Rest::Chunks(announced), end) => {
                let trailers = end.iter().filter_map(|end| end.as_ref().err()?.trailers_ref()).flatten();
                output.extend_from_slice(b"0\r\n");
                write_fields(output, trailers.filter(|(name, _)| announced.contains(name)));
                Ok(true)
            }
        }
    }
}

/// Omits the fields that must be known before the body (RFC 9110, section 6.5.1), because some servers merge trailers
/// and headers.
fn announced_trailers(headers: &HeaderMap) -> Vec<HeaderName> {
    let belongs_to_head = |name: &str| {
        is_hop_by_hop(name)
            || matches!(
                name,
                "host" | "authorization" | "cookie" | "cache-control" | "max-forwards" | "trailer"
            )
            || matches!(name.strip_prefix("content-"), Some("length" | "encoding" | "range" | "type"))
    };
    let names = elements(headers, TRAILER).filter_map(|name| HeaderName::from_bytes(name).ok());
    names.filter(|name| !belongs_to_head(name.as_str())).collect()
}

/// Appends fields, and the empty line after them.
fn write_fields<'a>(
    output: &mut Vec<u8>,
    fields: impl IntoIterator<Item = (&'a HeaderName, &'a HeaderValue)>,
) {
    for (name, value) in fields {
        output.extend_from_slice(name.as_ref());
        output.extend_from_slice(b": ");
        output.extend_from_slice(value.as_bytes());
        output.extend_from_slice(b"\r\n");
    }
    output.extend_from_slice(b"\r\n");
}

#[cfg(test)]
mod tests {
    use hyper::Request;

    use super::*;
    use crate::core::testing::headers;

    /// Returns the bytes after the head of a POST.
    fn written(
        length: Option<u64>,
        parts: &[&'static str],
        trailers: Option<HeaderMap>,
    ) -> Result<String, Invalid> {
        let (mut head, ()) = Request::post("/a?b").body(()).unwrap().into_parts();
        let framing =
            if length.is_some() { ("content-length", "3") } else { ("transfer-encoding", "chunked") };
        head.headers = headers(&[framing, ("trailer", "Sum, Host, content-length")]);
        let mut output = Vec::new();
        let mut rest = write_head(&mut output, &head, length).unwrap();
        assert!(std::mem::take(&mut output).starts_with(b"POST /a?b HTTP/1.1\r\n"));
        let mut frames =
            parts.iter().map(|part| Frame::data((*part).into())).chain(trailers.map(Frame::trailers));
        while !rest.write(&mut output, frames.next())? {}
        Ok(String::from_utf8(output).unwrap())
    }

    #[test]
    fn a_body_has_exactly_its_declared_length() {
        assert_eq!(written(Some(3), &["a", "", "bc"], None).unwrap(), "abc");
        assert!(written(Some(3), &["ab"], None).is_err());
        assert!(written(Some(3), &["ab", "cd"], None).is_err());
    }

    #[test]
    fn empty_frames_do_not_end_a_body_and_only_harmless_announced_trailers_follow_it() {
        let trailers =
            headers(&[("sum", "1"), ("host", "other.test"), ("content-length", "1"), ("more", "2")]);
        assert_eq!(
            written(None, &["", "0123456789a"], Some(trailers)).unwrap(),
            "b\r\n0123456789a\r\n0\r\nsum: 1\r\n\r\n"
        );
        assert_eq!(written(None, &[], None).unwrap(), "0\r\n\r\n");
    }
}
