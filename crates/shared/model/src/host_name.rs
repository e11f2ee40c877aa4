//! The host names of routes, and the rules about which names overlap.

use std::{fmt, str::FromStr, sync::Arc};

use crate::quantity::debug_as_display;

/// A DNS name in lower case and without a final dot. Its first label may be `*`, which stands for exactly one label,
/// as in certificates (RFC 9525, section 6.3).
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HostName(Arc<str>);

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} is not a host name: {problem}")]
pub struct HostNameError {
    pub text: String,
    pub problem: &'static str,
}

impl HostName {
    pub const MAX_BYTES: usize = 253;
    /// The domains for which no public CA issues certificates (RFC 6761, RFC 6762, RFC 8375, and ICANN's decisions).
    pub const PRIVATE_DOMAINS: [&str; 8] =
        ["localhost", "test", "local", "internal", "home.arpa", "home", "corp", "lan"];

    /// Accepts upper case and a final dot, and removes both.
    pub fn new(text: &str) -> Result<HostName, HostNameError> {
        let name = text.strip_suffix('.').unwrap_or(text);
        match problem(name) {
            Some(problem) => Err(HostNameError { text: text.chars().take(80).collect(), problem }),
            None => Ok(HostName(name.to_ascii_lowercase().into())),
        }
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns the part after `*.`. `None` unless the name is a wildcard.
    pub fn wildcard_parent(&self) -> Option<&str> {
        self.0.strip_prefix("*.")
    }

    /// Returns the wildcard that matches this name, if there can be one.
    pub fn covering_wildcard(&self) -> Option<HostName> {
        HostName::new(&format!("*.{}", self.0.split_once('.')?.1)).ok()
    }

    /// Whether a request for `name`, which is in lower case, is meant for this host.
    pub fn matches(&self, name: &str) -> bool {
        match self.wildcard_parent() {
            Some(parent) => {
                name.split_once('.').is_some_and(|(first, rest)| !first.is_empty() && rest == parent)
            }
            None => *self.0 == *name,
        }
    }

    /// Whether some name matches both.
    pub fn overlaps(&self, other: &HostName) -> bool {
        self.matches(other.as_str()) || other.matches(self.as_str())
    }

    /// Whether this is `domain` or a name below it, at any depth.
    pub fn is_within(&self, domain: &str) -> bool {
        is_in_domain(&self.0, domain)
    }

    /// Whether public CAs refuse the name, so that its certificate comes from the cluster's local CA.
    pub fn is_private(&self) -> bool {
        !self.0.contains('.') || HostName::PRIVATE_DOMAINS.iter().any(|domain| self.is_within(domain))
    }
}

/// Like [`HostName::is_within`], for any DNS name in lower case.
pub fn is_in_domain(name: &str, domain: &str) -> bool {
    name.strip_suffix(domain).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
}

fn problem(name: &str) -> Option<&'static str> {
    let labels = name.strip_prefix("*.").unwrap_or(name);
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-.".contains(&byte);
    let is_bad_label =
        |label: &str| !(1..=63).contains(&label.len()) || label.starts_with('-') || label.ends_with('-');
    let last = labels.rsplit('.').next().unwrap_or_default();
    Some(if name.is_empty() {
        "it is empty"
    } else if name.len() > HostName::MAX_BYTES {
        "it is longer than 253 characters"
    } else if !name.is_ascii() {
        "write an international name in its ASCII form, which begins with `xn--`"
    } else if name.contains([':', '/']) {
        "write only the name, without scheme, port and path"
    } else if labels.contains('*') {
        "`*` can only be the whole first part, as in `*.example.com`"
    } else if !labels.bytes().all(is_allowed) {
        "it can only contain letters, digits, `-` and `.`"
    } else if labels.split('.').any(is_bad_label) {
        "each part between dots has 1 to 63 characters, and neither begins nor ends with `-`"
    } else if last.bytes().all(|byte| byte.is_ascii_digit()) {
        "an address cannot be used; without a domain, use a name such as `shop.localhost` or `shop.internal`"
    } else {
        return None;
    })
}

impl FromStr for HostName {
    type Err = HostNameError;
    fn from_str(text: &str) -> Result<HostName, HostNameError> {
        HostName::new(text)
    }
}

impl fmt::Display for HostName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

debug_as_display!(HostName);

#[cfg(test)]
mod tests {
    use super::*;

    fn host(text: &str) -> HostName {
        HostName::new(text).unwrap()
    }

    #[test]
    fn normalizes_names_and_refuses_everything_else() {
        assert_eq!(host("Shop.Example.COM.").as_str(), "shop.example.com");
        for bad in ["", ".", "*", "*.", "a..b", "a.*.b", "*a.b", "a_b.c", "-a.b", "a:80", "ü.de", "10.0.0.1"]
        {
            assert!(HostName::new(bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn a_wildcard_stands_for_exactly_one_label() {
        let overlaps = |other| host("*.example.com").overlaps(&host(other));
        assert!(overlaps("shop.example.com") && overlaps("*.example.com"));
        assert!(!overlaps("example.com") && !overlaps("a.b.example.com") && !overlaps("*.b.example.com"));
    }

    #[test]
    fn domains_end_at_a_dot() {
        assert!(
            host("a.b.example.com").is_within("example.com") && host("example.com").is_within("example.com")
        );
        assert!(!host("badexample.com").is_within("example.com"));
        assert!(host("shop.localhost").is_private() && !host("shop.contest").is_private());
    }
}
