//! Selects the proxy for a request, based on the usual environment variables.
//!
//! curl and Go differ in details. As in curl, lower-case variables take precedence over upper-case ones, and
//! `.example.com` in `no_proxy` includes `example.com` itself. As in Go, `no_proxy` may contain ports and address
//! ranges, and requests to this host never use a proxy.
//!
//! The `Matcher` of hyper-util 0.1.21 is not used, because it would send requests past the proxy or to it against the
//! configuration. It ignores an invalid proxy URL without an error, and splits a password at its first `@`. In
//! `no_proxy`, it knows neither ports, `*.example.com` nor spaces as separators, and `*` does not match IP addresses.

use std::{fmt, net::IpAddr};

use hyper::{Uri, header::HeaderValue};
use percent_encoding::percent_decode_str;

use crate::{credentials::basic, origin};

/// The proxies for plain HTTP and HTTPS, and the hosts that are reached without them.
#[derive(Clone, Debug, Default)]
pub struct Proxies {
    http: Option<Proxy>,
    https: Option<Proxy>,
    direct: Vec<Direct>,
}

#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Proxy {
    /// Scheme, host and port.
    pub(crate) uri: Uri,
    /// The `Proxy-Authorization` header.
    pub(crate) authorization: Option<HeaderValue>,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{variable} is not the URL of an HTTP proxy; write http://[USER:PASSWORD@]HOST:PORT")]
pub struct ProxyError {
    pub variable: String,
}

/// An entry of `no_proxy`.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Direct {
    Everything,
    /// A network and its prefix length.
    Range(IpAddr, u32),
    /// A name with its subdomains, or an address.
    Host {
        name: String,
        port: Option<u16>,
    },
}

impl fmt::Debug for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.uri)
    }
}

impl Proxies {
    /// Reads `http_proxy`, `https_proxy` and `no_proxy`, each also in upper case. Empty variables count as unset.
    pub fn from_variables(read: impl Fn(&str) -> Option<String>) -> Result<Proxies, ProxyError> {
        let find = |name: &str| {
            let names = [name.to_owned(), name.to_ascii_uppercase()];
            names.into_iter().find_map(|name| {
                read(&name).filter(|value| !value.trim().is_empty()).map(|value| (name, value))
            })
        };
        let proxy = |name: &str| match find(name) {
            Some((variable, value)) => parse_proxy(&value).map(Some).ok_or(ProxyError { variable }),
            None => Ok(None),
        };
        let direct = find("no_proxy").map(|(_, value)| value).unwrap_or_default();
        let entries = direct.split([',', ' ', '\t', '\n']).filter(|entry| !entry.is_empty());
        Ok(Proxies {
            http: proxy("http_proxy")?,
            https: proxy("https_proxy")?,
            direct: entries.map(parse_direct).collect(),
        })
    }

    /// Returns the proxy for an address, or `None` if it is reached directly.
    pub(crate) fn for_uri(&self, uri: &Uri) -> Option<&Proxy> {
        let proxy = if origin::is_https(uri) { self.https.as_ref() } else { self.http.as_ref() }?;
        let host = origin::host(uri).trim_end_matches('.').to_ascii_lowercase();
        let is_direct = self.direct.iter().any(|entry| entry.matches(&host, origin::port(uri)));
        (!is_direct && !origin::is_loopback(&host)).then_some(proxy)
    }
}

fn parse_proxy(text: &str) -> Option<Proxy> {
    let text = text.trim();
    let (scheme, rest) = text.split_once("://").unwrap_or(("http", text));
    // A password may contain any character except a slash, even `@`.
    let rest = rest.split('/').next().unwrap_or_default();
    let (user, authority) = match rest.rsplit_once('@') {
        Some((user, authority)) => (Some(user), authority),
        None => (None, rest),
    };
    let uri = origin::parse(&format!("{scheme}://{authority}/"))?;
    let decode = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
    let authorization = user.map(|user| {
        let (username, password) = user.split_once(':').unwrap_or((user, ""));
        basic(&decode(username), &decode(password))
    });
    Some(Proxy { uri, authorization })
}

fn parse_direct(entry: &str) -> Direct {
    if entry == "*" {
        return Direct::Everything;
    }
    if let Some((network, length)) = entry.split_once('/')
        && let (Ok(network), Ok(length)) = (network.parse(), length.parse())
    {
        return Direct::Range(network, length);
    }
    let (name, port) = match entry.rsplit_once(':') {
        // More than one colon without brackets is an IPv6 address.
        Some((name, port)) if !name.contains(':') || name.ends_with(']') => (name, port.parse().ok()),
        _ => (entry, None),
    };
    let name = name.trim_start_matches('*').trim_matches(['.', '[', ']']).to_ascii_lowercase();
    Direct::Host { name, port }
}

impl Direct {
    fn matches(&self, host: &str, port: u16) -> bool {
        match self {
            Direct::Everything => true,
            Direct::Range(network, length) => {
                host.parse().is_ok_and(|address: IpAddr| is_in_range(address, *network, *length))
            }
            Direct::Host { name, port: only } => {
                let parent = host.strip_suffix(name.as_str());
                let is_named = parent.is_some_and(|parent| parent.is_empty() || parent.ends_with('.'));
                !name.is_empty() && is_named && only.is_none_or(|only| only == port)
            }
        }
    }
}

fn is_in_range(address: IpAddr, network: IpAddr, length: u32) -> bool {
    // For prefix length 0, the shift by the whole width returns `None`: every address matches.
    match (address, network) {
        (IpAddr::V4(address), IpAddr::V4(network)) => {
            let differing = address.to_bits() ^ network.to_bits();
            length <= 32 && differing.checked_shr(32 - length).unwrap_or(0) == 0
        }
        (IpAddr::V6(address), IpAddr::V6(network)) => {
            let differing = address.to_bits() ^ network.to_bits();
            length <= 128 && differing.checked_shr(128 - length).unwrap_or(0) == 0
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn proxies(variables: &[(&str, &str)]) -> Result<Proxies, ProxyError> {
        let find = |name: &str| variables.iter().find(|(known, _)| *known == name);
        Proxies::from_variables(|name| find(name).map(|(_, value)| value.to_string()))
    }

    fn chosen(proxies: &Proxies, uri: &str) -> String {
        proxies.for_uri(&uri.parse().unwrap()).map_or("direct".into(), |proxy| proxy.uri.to_string())
    }

    #[test]
    fn variables_choose_a_proxy_by_scheme() {
        for (variables, plain, tls) in [
            (&[][..], "direct", "direct"),
            (&[("http_proxy", "http://p:1")], "http://p:1/", "direct"),
            (&[("HTTPS_PROXY", "p:1")], "direct", "http://p:1/"),
            (&[("https_proxy", " https://p "), ("HTTPS_PROXY", "http://q")], "direct", "https://p/"),
            (&[("https_proxy", ""), ("HTTPS_PROXY", "http://q:2/")], "direct", "http://q:2/"),
            (&[("http_proxy", "[fd00::1]:3128")], "http://[fd00::1]:3128/", "direct"),
        ] {
            let proxies = proxies(variables).unwrap();
            assert_eq!(chosen(&proxies, "http://registry.example/"), plain, "{variables:?}");
            assert_eq!(chosen(&proxies, "https://registry.example/"), tls, "{variables:?}");
        }
    }

    #[test]
    fn refuses_other_proxies_without_showing_their_passwords() {
        for value in
            ["socks5://me:secret@p:1", "http://", "http://me:secret@", "http://a b", "https://p:99999"]
        {
            let error = proxies(&[("HTTP_PROXY", value)]).unwrap_err().to_string();
            assert_eq!(
                error, "HTTP_PROXY is not the URL of an HTTP proxy; write http://[USER:PASSWORD@]HOST:PORT",
                "{value}"
            );
        }
    }

    #[test]
    fn passwords_are_decoded_and_hidden() {
        let proxies = proxies(&[("https_proxy", "http://us%65r:p%40s@s:x@proxy.example:3128")]).unwrap();
        let proxy = proxies.https.as_ref().unwrap();
        assert_eq!(proxy.authorization, Some(basic("user", "p@s@s:x")));
        assert!(!format!("{proxies:?}").contains("p@s"), "{proxies:?}");
    }

    #[test]
    fn no_proxy_lists_names_ports_and_ranges() {
        for (no_proxy, host, is_direct) in [
            ("", "a.example", false),
            ("*", "a.example", true),
            ("a.example", "a.example", true),
            ("a.example", "A.Example.", true),
            ("example", "a.example", true),
            (".a.example", "a.example", true),
            ("*.a.example", "b.a.example", true),
            ("a.example", "ba.example", false),
            ("x, a.example:443", "a.example", true),
            ("a.example:80", "a.example", false),
            ("10.0.0.0/8", "10.1.2.3", true),
            ("10.0.0.0/8", "11.1.2.3", false),
            ("0.0.0.0/0", "11.1.2.3", true),
            ("10.0.0.1/99", "10.0.0.1", false),
            ("10.0.0.0/8", "a.example", false),
            ("10.0.0.1", "10.0.0.1", true),
            ("fd00::/8", "[fd12::1]", true),
            ("fd12::1", "[fd12::1]", true),
            ("[fd12::1]:443", "[fd12::1]", true),
            ("", "localhost", true),
            ("", "127.0.0.1", true),
            ("", "[::1]", true),
        ] {
            let proxies = proxies(&[("https_proxy", "p:1"), ("no_proxy", no_proxy)]).unwrap();
            let seen = chosen(&proxies, &format!("https://{host}/")) == "direct";
            assert_eq!(seen, is_direct, "{no_proxy:?} and {host}");
        }
    }

    proptest! {
        #[test]
        fn never_panics(proxy in any::<String>(), close in "[a-z0-9:/@.%\\[\\]]{0,30}", direct in "[a-z0-9:/.,*\\[\\]]{0,30}") {
            for proxy in [proxy, close] {
                let read = |name: &str| Some(if name == "no_proxy" { direct.clone() } else { proxy.clone() });
                if let Ok(proxies) = Proxies::from_variables(read) {
                    for uri in ["https://a.example/", "https://[fd12::1]:1/", "http://10.0.0.1/"] {
                        proxies.for_uri(&Uri::from_static(uri));
                    }
                }
            }
        }
    }
}
