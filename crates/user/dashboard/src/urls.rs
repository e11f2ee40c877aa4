//! The addresses of pages. Names of objects are DNS labels, so they need no encoding.

use std::fmt::Display;

use model::{ServiceKey, VolumeKey};

/// The page of a service. Tabs append `/logs`, `/history` or `/events`.
pub fn service(key: &ServiceKey) -> String {
    format!("/services/{}/{}", key.namespace, key.name)
}

pub fn job(key: &ServiceKey) -> String {
    format!("/jobs/{}/{}", key.namespace, key.name)
}

pub fn release(release: &model::Release) -> String {
    let namespace = release.named_namespaces().next().map(model::Name::as_str).unwrap_or_default();
    format!("/releases/{namespace}/{}", release.number)
}

pub fn volume(key: &VolumeKey) -> String {
    format!("/volumes/{}/{}.{}", key.namespace, key.name, key.slot)
}

pub fn node(name: &str) -> String {
    format!("/nodes/{}", percent_encoding::utf8_percent_encode(name, SEGMENT))
}

pub fn config(namespace: impl Display, name: impl Display) -> String {
    format!("/configs/{namespace}/{name}")
}

/// Appends the parameters that are not empty.
pub fn with_query<N: AsRef<str>, V: Display>(path: &str, query: impl IntoIterator<Item = (N, V)>) -> String {
    let encode = |text: &str| percent_encoding::utf8_percent_encode(text, SEGMENT).to_string();
    let pairs = query.into_iter().map(|(name, value)| (encode(name.as_ref()), encode(&value.to_string())));
    let pairs = pairs.filter(|(_, value)| !value.is_empty()).map(|(name, value)| format!("{name}={value}"));
    match pairs.collect::<Vec<_>>().join("&") {
        query if query.is_empty() => path.to_owned(),
        query => format!("{path}?{query}"),
    }
}

/// All but the unreserved characters of RFC 3986.
const SEGMENT: &percent_encoding::AsciiSet =
    &percent_encoding::NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encodes_values_and_omits_empty_ones() {
        let query = [("search", "a&b=c #\"ü"), ("namespace", ""), ("page", "2")];
        assert_eq!(with_query("/services", query), "/services?search=a%26b%3Dc%20%23%22%C3%BC&page=2");
        assert_eq!(with_query("/", [("namespace", "")]), "/");
        assert_eq!(node("../a"), "/nodes/..%2Fa");
    }
}
