//! Checks of the head of a request, in addition to those of hyper's parsers.

use std::borrow::Cow;

use hyper::{
    HeaderMap, Method, Version,
    header::{CONNECTION, HOST, HeaderValue, TRANSFER_ENCODING, UPGRADE},
    http::request::Parts,
};
use percent_encoding::percent_encode_byte;

use super::{elements, has_element, media_type, pages::Refusal};

/// Returns the host and port that a request names. Refuses requests that programs could understand in different ways.
pub(crate) fn authority(head: &Parts, scan: HeadScan) -> Result<HeaderValue, Refusal> {
    if head.method == Method::CONNECT || !head.uri.path().starts_with('/') {
        return Err(Refusal::Malformed("The target of the request is not a path."));
    }
    let mut codings = elements(&head.headers, TRANSFER_ENCODING);
    if let Some(coding) = codings.next() {
        if scan.has_length {
            return Err(Refusal::Malformed("The request has both Content-Length and Transfer-Encoding."));
        } else if !coding.eq_ignore_ascii_case(b"chunked") || codings.next().is_some() {
            return Err(Refusal::Malformed("The only supported Transfer-Encoding is chunked."));
        }
    }
    let mut hosts = head.headers.get_all(HOST).iter();
    let in_target = head.uri.authority().map(|authority| authority.as_str().as_bytes());
    let host = match (hosts.next(), in_target) {
        (Some(host), None) => Some(host.clone()),
        (Some(host), Some(other)) => other.eq_ignore_ascii_case(host.as_bytes()).then(|| host.clone()),
        (None, other) => other.and_then(|other| HeaderValue::from_bytes(other).ok()),
    };
    host.filter(|_| hosts.next().is_none()).ok_or(Refusal::Malformed("The request has to name one host."))
}

/// Returns the name in an authority: in lower case, without port and final dot.
pub(crate) fn host_name(authority: &HeaderValue) -> Result<Cow<'_, str>, Refusal> {
    const INVALID: Refusal = Refusal::Malformed("The host of the request is invalid.");
    let text = authority.to_str().map_err(|_| INVALID)?;
    if text.starts_with('[') {
        return Err(Refusal::NoRoute);
    }
    let (name, port) = text.split_once(':').unwrap_or((text, ""));
    let name = name.strip_suffix('.').unwrap_or(name);
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_');
    if name.is_empty() || !name.bytes().all(is_allowed) || !port.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err(INVALID);
    }
    let is_lower = !name.bytes().any(|byte| byte.is_ascii_uppercase());
    Ok(if is_lower { name.into() } else { name.to_ascii_lowercase().into() })
}

/// Returns the protocol to which a request wants to switch. Those that carry HTTP are ignored, because a client could
/// then send requests that the proxy does not check.
pub(crate) fn upgrade(head: &Parts) -> Option<HeaderValue> {
    let wanted = head.headers.get(UPGRADE)?;
    let names = wanted.to_str().ok()?.to_ascii_lowercase();
    let carries_http = names.contains("h2c")
        || names.split([',', ' ', '\t', '/', ';']).any(|name| matches!(name, "h2" | "http" | "tls"));
    let is_valid = head.version == Version::HTTP_11 && has_element(&head.headers, CONNECTION, "upgrade");
    (is_valid && !carries_http).then(|| wanted.clone())
}

/// Percent-encodes the characters in the target of an HTTP/1 request that scripts send and hyper refuses. Returns `None`
/// if there are none, or if the bytes do not begin with a whole request line.
pub(crate) fn escape_target(bytes: &[u8]) -> Option<Vec<u8>> {
    let is_refused = |byte: &u8| matches!(byte, b'"' | b'<' | b'>');
    let (line, rest) = bytes.split_at(bytes.iter().position(|byte| *byte == b'\n')?);
    if !line.iter().any(is_refused) {
        return None;
    }
    let query = line.iter().position(|byte| *byte == b'?').unwrap_or(line.len());
    let has_method = line.iter().take_while(|byte| **byte != b' ').all(u8::is_ascii_uppercase);
    let mut escaped = Vec::with_capacity(bytes.len());
    for (index, byte) in line.iter().enumerate() {
        match is_refused(byte) && (*byte != b'"' || index > query) {
            true => escaped.extend(percent_encode_byte(*byte).bytes()),
            false => escaped.push(*byte),
        }
    }
    escaped.extend(rest);
    (has_method && (line.ends_with(b" HTTP/1.1\r") || line.ends_with(b" HTTP/1.0\r"))).then_some(escaped)
}

/// Whether a request is a gRPC call. gRPC-Web is not, and works with HTTP/1.1.
pub(crate) fn is_grpc(headers: &HeaderMap) -> bool {
    matches!(media_type(headers).strip_prefix(b"application/grpc"), Some([] | [b'+', ..]))
}

/// Whether headers or trailers end a gRPC call with a fault of the server: UNKNOWN, INTERNAL, UNAVAILABLE or DATA_LOSS.
pub(crate) fn is_grpc_failure(headers: &HeaderMap) -> bool {
    headers.get("grpc-status").is_some_and(|code| matches!(code.as_bytes(), b"2" | b"13" | b"14" | b"15"))
}

pub(crate) fn is_event_stream(headers: &HeaderMap) -> bool {
    media_type(headers).eq_ignore_ascii_case(b"text/event-stream")
}

/// A search for `Content-Length` in the bytes of an HTTP/1 head.
///
/// If a request also has `Transfer-Encoding`, hyper hides the length, reads the chunks and then closes the connection.
/// RFC 9112, section 6.1, allows that, and it still applies to pipelined requests, whose heads are not scanned.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct HeadScan {
    pub has_begun: bool,
    has_ended: bool,
    has_length: bool,
    /// The number of bytes in the current line, without carriage returns.
    column: usize,
    /// Whether the current line is another header.
    differs: bool,
}

impl HeadScan {
    pub fn feed(&mut self, mut bytes: &[u8]) {
        const NAME: &[u8] = b"content-length:";
        while !self.has_ended {
            if self.differs {
                bytes = &bytes[bytes.iter().position(|byte| *byte == b'\n').unwrap_or(bytes.len())..];
            }
            let Some((byte, rest)) = bytes.split_first() else { return };
            bytes = rest;
            match byte {
                b'\r' => {}
                b'\n' => {
                    self.has_ended = self.has_begun && self.column == 0;
                    (self.column, self.differs) = (0, false);
                }
                _ => {
                    self.has_begun = true;
                    self.differs = NAME.get(self.column) != Some(&byte.to_ascii_lowercase());
                    self.column += 1;
                    self.has_length |= !self.differs && self.column == NAME.len();
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::core::testing::{headers, seeded};

    #[test]
    fn host_names_lose_case_port_and_final_dot() {
        let name = |text| host_name(&HeaderValue::from_static(text)).map(Cow::into_owned).ok();
        assert_eq!(name("Shop.Test.:8443").as_deref(), Some("shop.test"));
        for bad in ["", ":80", "a:80@b", "a b", "a/b", "*.test", "a,b", "[::1]:80"] {
            assert_eq!(name(bad), None, "{bad}");
        }
    }

    #[test]
    fn grpc_web_is_not_grpc() {
        let types = ["application/grpc", "application/grpc+proto", "application/grpc-web"];
        assert_eq!(types.map(|name| is_grpc(&headers(&[("content-type", name)]))), [true, true, false]);
    }

    proptest! {
        #![proptest_config(seeded())]

        #[test]
        fn finds_the_length_only_in_the_head_however_the_bytes_arrive(
            lines in proptest::collection::vec("(Content-Length|content-lengthy|x-content-length|c): 1\r?\n", 0..4),
            size in 1..40usize,
        ) {
            let text = format!("\r\nPOST / HTTP/1.1\r\n{}\r\nContent-Length: 1\r\n", lines.concat());
            let mut scan = HeadScan::default();
            text.as_bytes().chunks(size).for_each(|chunk| scan.feed(chunk));
            prop_assert_eq!(scan.has_length, lines.iter().any(|line| line.starts_with("Content-Length:")));
        }
    }
}
