//! The decision whether to compress a response, and the headers of a compressed one.

use hyper::{
    HeaderMap, StatusCode,
    header::{
        ACCEPT_ENCODING, ACCEPT_RANGES, CACHE_CONTROL, CONTENT_ENCODING, CONTENT_LENGTH, ETAG, HeaderValue,
        VARY,
    },
};

use super::{elements, has_element, media_type};

/// Smaller bodies fit into one packet anyway.
const MIN_BYTES: u64 = 1024;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Coding {
    Zstd,
    Gzip,
}

impl Coding {
    fn name(self) -> &'static str {
        match self {
            Coding::Zstd => "zstd",
            Coding::Gzip => "gzip",
        }
    }

    /// Returns the fastest coding that a request accepts.
    pub fn accepted(request: &HeaderMap) -> Option<Coding> {
        let names = |coding: Coding, element: &str| {
            let (name, weight) = element.split_once(';').unwrap_or((element, "q=1"));
            let weight = weight.split_once('=').and_then(|(_, number)| number.trim().parse::<f32>().ok());
            name.trim().eq_ignore_ascii_case(coding.name()) && weight.is_some_and(|weight| weight > 0.0)
        };
        [Coding::Zstd, Coding::Gzip].into_iter().find(|coding| {
            elements(request, ACCEPT_ENCODING).flat_map(str::from_utf8).any(|element| names(*coding, element))
        })
    }

    /// Changes the headers of a response to those of its compressed form.
    pub fn mark(self, response: &mut HeaderMap) {
        response.insert(CONTENT_ENCODING, HeaderValue::from_static(self.name()));
        response.remove(CONTENT_LENGTH);
        response.remove(ACCEPT_RANGES);
        // A strong tag promises equal bytes.
        if let Some(tag) = response.get_mut(ETAG).filter(|tag| !tag.as_bytes().starts_with(b"W/"))
            && let Ok(weak) = HeaderValue::from_bytes(&[b"W/", tag.as_bytes()].concat())
        {
            *tag = weak;
        }
    }
}

pub(crate) fn is_compressible(status: StatusCode, response: &HeaderMap, length: Option<u64>) -> bool {
    let is_text = match media_type(response).to_ascii_lowercase().as_slice() {
        b"text/event-stream" => false,
        b"application/json" | b"application/javascript" | b"application/xml" | b"application/wasm" => true,
        other => other.starts_with(b"text/") || other.ends_with(b"+json") || other.ends_with(b"+xml"),
    };
    is_text
        && status != StatusCode::PARTIAL_CONTENT
        && length.is_none_or(|length| length >= MIN_BYTES)
        && !response.contains_key(CONTENT_ENCODING)
        && !has_element(response, CACHE_CONTROL, "no-transform")
}

/// Tells caches that the response depends on the codings that a client accepts.
pub(crate) fn add_vary(response: &mut HeaderMap) {
    if !has_element(response, VARY, "accept-encoding") {
        response.append(VARY, HeaderValue::from_static("Accept-Encoding"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::testing::headers;

    #[test]
    fn a_weight_of_zero_excludes_a_coding() {
        let accepted = ["gzip, br, zstd", "zstd;q=0, GZIP; q=0.5", "gzip;q=0.0", "br"]
            .map(|list| Coding::accepted(&headers(&[("accept-encoding", list)])));
        assert_eq!(accepted, [Some(Coding::Zstd), Some(Coding::Gzip), None, None]);
    }

    #[test]
    fn compresses_only_whole_uncompressed_texts() {
        let html = ("content-type", "text/html; charset=utf-8");
        let check = |status, lines: &[_], length| is_compressible(status, &headers(lines), length);
        assert!(check(StatusCode::OK, &[html], None));
        assert!(!check(StatusCode::OK, &[html], Some(1023)));
        assert!(!check(StatusCode::PARTIAL_CONTENT, &[html], None));
        assert!(!check(StatusCode::OK, &[html, ("content-encoding", "br")], None));
        assert!(!check(StatusCode::OK, &[html, ("cache-control", "public, no-transform")], None));
        assert!(!check(StatusCode::OK, &[("content-type", "image/png")], None));
    }
}
