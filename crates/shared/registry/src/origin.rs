//! Compares the origins of URIs, and resolves redirects.

use std::net::IpAddr;

use hyper::Uri;
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};

/// Characters that some servers do not escape in `Location`, although a URI must not contain them (RFC 3986 section 2).
const FORBIDDEN: &AsciiSet = &CONTROLS.add(b' ').add(b'"').add(b'<').add(b'>').add(b'\\').add(b'^').add(b'`');

/// Parses an absolute HTTP or HTTPS URI.
pub fn parse(text: &str) -> Option<Uri> {
    let uri: Uri = text.parse().ok()?;
    // `Uri` accepts any digits as a port, and then reports no port.
    let server = uri.authority()?.as_str().rsplit('@').next()?;
    let has_good_port = uri.host() == Some(server) || uri.port_u16().is_some_and(|port| port > 0);
    let is_http = matches!(uri.scheme_str(), Some("http" | "https"));
    (is_http && has_good_port && !host(&uri).is_empty()).then_some(uri)
}

/// Whether an authority, with or without a port, is this host.
pub(crate) fn is_loopback(authority: &str) -> bool {
    if let Ok(address) = authority.parse::<IpAddr>() {
        return address.is_loopback();
    }
    let host = match authority.rsplit_once(':') {
        Some((host, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => host,
        _ => authority,
    };
    let number = host.trim_start_matches('[').trim_end_matches(']').parse::<IpAddr>();
    host.eq_ignore_ascii_case("localhost") || number.is_ok_and(|address| address.is_loopback())
}

/// The host without the brackets of an IPv6 address.
pub(crate) fn host(uri: &Uri) -> &str {
    uri.host().unwrap_or_default().trim_start_matches('[').trim_end_matches(']')
}

pub(crate) fn is_https(uri: &Uri) -> bool {
    uri.scheme_str() == Some("https")
}

pub(crate) fn port(uri: &Uri) -> u16 {
    uri.port_u16().unwrap_or(if is_https(uri) { 443 } else { 80 })
}

/// Returns host and port, for messages.
pub(crate) fn name(uri: &Uri) -> String {
    uri.authority().map(|authority| authority.as_str().to_owned()).unwrap_or_default()
}

/// Whether an `Authorization` header for one URI may also be sent to the other.
pub(crate) fn may_share_authorization(from: &Uri, to: &Uri) -> bool {
    let is_upgrade = !is_https(from) && port(from) == 80 && is_https(to) && port(to) == 443;
    let is_same = is_https(from) == is_https(to) && port(from) == port(to);
    host(from).eq_ignore_ascii_case(host(to)) && (is_same || is_upgrade)
}

/// Resolves the target of a redirect (RFC 3986 section 5.2). `None` if it is not an HTTP address.
pub(crate) fn join(from: &Uri, location: &str) -> Option<Uri> {
    let location = utf8_percent_encode(location.trim(), FORBIDDEN).to_string();
    let (scheme, authority) = (from.scheme_str()?, from.authority()?);
    let is_absolute = location.split(['/', '?', '#']).next().is_some_and(|first| first.contains(':'));
    let text = if is_absolute {
        location
    } else if location.starts_with("//") {
        format!("{scheme}:{location}")
    } else if location.starts_with('/') {
        format!("{scheme}://{authority}{location}")
    } else if location.starts_with('?') {
        format!("{scheme}://{authority}{}{location}", from.path())
    } else {
        let folder = from.path().rsplit_once('/').map(|(folder, _)| folder).unwrap_or_default();
        format!("{scheme}://{authority}{folder}/{location}")
    };
    parse(&text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn only_this_host_is_loopback() {
        for (authority, expected) in [
            ("localhost", true),
            ("LocalHost:5000", true),
            ("127.0.0.1", true),
            ("127.9.9.9:80", true),
            ("::1", true),
            ("[::1]:5000", true),
            ("[::1]", true),
            ("localhost.example", false),
            ("127.0.0.1.example:80", false),
            ("10.0.0.1", false),
            ("", false),
        ] {
            assert_eq!(is_loopback(authority), expected, "{authority}");
        }
    }

    #[test]
    fn authorization_is_only_shared_with_the_same_origin() {
        for (from, to, expected) in [
            ("https://a/x", "https://A:443/y", true),
            ("https://a", "https://b", false),
            ("https://a", "https://sub.a", false),
            ("https://a", "https://a:8443", false),
            ("http://a", "https://a", true),
            ("http://a:5000", "https://a", false),
            ("https://a", "http://a", false),
        ] {
            let [from_uri, to_uri] = [from, to].map(|text| text.parse::<Uri>().unwrap());
            assert_eq!(may_share_authorization(&from_uri, &to_uri), expected, "{from} to {to}");
        }
    }

    #[test]
    fn redirects_are_absolute_or_relative() {
        for (location, expected) in [
            ("https://cdn.example/blob?sig=a%2Fb c", Some("https://cdn.example/blob?sig=a%2Fb%20c")),
            ("//cdn.example/x", Some("https://cdn.example/x")),
            ("/x?y#z", Some("https://r.example:5000/x?y")),
            ("z", Some("https://r.example:5000/v2/a/z")),
            ("?q", Some("https://r.example:5000/v2/a/b?q")),
            ("ftp://a/b", None),
            ("file:///etc/passwd", None),
            ("https://", None),
            ("https://a:99999/", None),
        ] {
            let from: Uri = "https://r.example:5000/v2/a/b?old".parse().unwrap();
            assert_eq!(join(&from, location).map(|uri| uri.to_string()).as_deref(), expected, "{location}");
        }
    }

    proptest! {
        #[test]
        fn joining_never_panics(location in any::<String>()) {
            join(&Uri::from_static("https://a/b"), &location);
        }
    }
}
