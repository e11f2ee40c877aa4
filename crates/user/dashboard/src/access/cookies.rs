//! Reads the `Cookie` header (RFC 6265 section 5.4).

use axum::http::{HeaderMap, header::COOKIE};

/// Returns the values of all cookies with this name. The cookies of other programs on the host may contain any bytes.
pub(super) fn values<'a>(headers: &'a HeaderMap, name: &'a str) -> impl Iterator<Item = &'a str> {
    let pairs =
        headers.get_all(COOKIE).into_iter().flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
    pairs
        .filter_map(move |pair| str::from_utf8(pair).ok()?.trim_ascii().strip_prefix(name)?.strip_prefix('='))
}

#[cfg(test)]
mod tests {
    use axum::http::HeaderValue;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn finds_a_cookie_among_any_others(before in "[ -~é]{0,20}", after in "[ -~é]{0,20}", value in "[a-z_]{0,9}") {
            let line = format!("{before}; wanted-not=1; wanted={value};{after}");
            let headers = HeaderMap::from_iter([(COOKIE, HeaderValue::from_bytes(line.as_bytes()).unwrap())]);
            prop_assert_eq!(values(&headers, "wanted").collect::<Vec<_>>(), [value.as_str()]);
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 2000, failure_persistence: None, ..ProptestConfig::default() })]
        #[test]
        fn any_bytes_yield_only_complete_cookies_of_that_name(
            line in prop::string::bytes_regex(r"(?-u)(wanted|[=; \t]|[\x20-\x7e\x80-\xff]){0,16}").unwrap(),
        ) {
            let headers = HeaderMap::from_iter([(COOKIE, HeaderValue::from_bytes(&line).unwrap())]);
            let text = String::from_utf8_lossy(&line);
            for value in values(&headers, "wanted") {
                let cookie = format!("wanted={value}");
                prop_assert!(text.split(';').any(|pair| pair.trim_ascii() == cookie), "{cookie:?}");
            }
        }
    }
}
