//! The changes that a route makes to the path of a request, and the redirects among them.

use std::borrow::Cow;

use bytes::Bytes;
use hyper::{Method, Response, StatusCode, http::request::Parts};
use model::{Rewrite, RewriteKind, Route};

use super::{
    pages::{Refusal, redirect_to},
    path::{Prefix, normalize, unescape},
};

/// Replacements can multiply the length of a path.
const MAX_BYTES: usize = 64 << 10;

pub(crate) enum Rewritten<'p> {
    Path(Cow<'p, str>),
    Redirect(Response<Bytes>),
}

/// Applies at most `steps` of the route's `strip_prefix` and `rewrites`. `site` is the scheme with the authority.
pub(crate) fn apply<'p>(
    (route, prefix): (&Route, &Prefix),
    steps: usize,
    site: (&str, &str),
    head: &Parts,
    path: &'p str,
) -> Result<Rewritten<'p>, Refusal> {
    let mut path = match route.rule {
        _ if !route.strip_prefix || steps == 0 => path.into(),
        None => prefix.rest(path).into(),
        // Such a prefix can end within a segment.
        Some(_) => canonical(path).strip_prefix(&route.path).map_or(Ok(path.into()), checked)?,
    };
    for rewrite in route.rewrites.iter().take(steps.saturating_sub(route.strip_prefix.into())) {
        let status = match (rewrite.kind, head.method == Method::GET) {
            (RewriteKind::Path, _) => {
                path = checked(&replace(rewrite, &canonical(&path))?)?;
                continue;
            }
            (RewriteKind::Redirect, true) => StatusCode::FOUND,
            (RewriteKind::Redirect, false) => StatusCode::TEMPORARY_REDIRECT,
            (RewriteKind::PermanentRedirect, true) => StatusCode::MOVED_PERMANENTLY,
            (RewriteKind::PermanentRedirect, false) => StatusCode::PERMANENT_REDIRECT,
        };
        let mut url = format!("{}://{}{}", site.0, site.1, rooted(canonical(&path).into()));
        url.extend(head.uri.query().into_iter().flat_map(|query| ["?", query]));
        let location = replace(rewrite, &url)?;
        if location != url {
            return Ok(Rewritten::Redirect(redirect_to(location, status)));
        }
    }
    Ok(Rewritten::Path(rooted(path)))
}

fn replace(rewrite: &Rewrite, text: &str) -> Result<String, Refusal> {
    let (mut result, mut copied) = (String::new(), 0);
    for groups in rewrite.pattern.0.captures_iter(text) {
        let Some(whole) = groups.get(0) else { continue };
        result.push_str(&text[copied..whole.start()]);
        groups.expand(&rewrite.to, &mut result);
        copied = whole.end();
        if result.len() > MAX_BYTES {
            return Err(Refusal::Malformed("The URL is too long."));
        }
    }
    Ok(result + &text[copied..])
}

/// Decodes needless escapes, with which a client could evade a pattern.
pub(crate) fn canonical(path: &str) -> String {
    String::from_utf8_lossy(&unescape(path, |byte| byte.is_ascii_alphanumeric() || b"-._~".contains(&byte)))
        .into_owned()
}

fn rooted(path: Cow<'_, str>) -> Cow<'_, str> {
    if path.starts_with('/') { path } else { format!("/{path}").into() }
}

/// Refuses a new path with dot segments, as `/app../secret` has without the prefix `/app`.
fn checked<'p>(path: &str) -> Result<Cow<'p, str>, Refusal> {
    // As in Traefik, a later prefix is added to an empty path without a slash.
    let path = if path.is_empty() { path.into() } else { rooted(path.into()) };
    normalize(&path)?;
    if path.split('/').any(|segment| segment == "..") {
        Err(Refusal::AmbiguousPath)
    } else {
        Ok(path.into_owned().into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_cannot_leave_the_prefix_that_replaces_its_own() {
        let route = Route {
            path: "/app".into(),
            rule: "PathPrefix(`/app`)".parse().ok(),
            strip_prefix: true,
            rewrites: vec![Rewrite {
                pattern: "^".parse().unwrap(),
                to: "/public".into(),
                kind: RewriteKind::Path,
            }],
            ..Route::new("a.test".parse().unwrap())
        };
        let (head, ()) = hyper::Request::new(()).into_parts();
        for (path, expected) in [
            ("/app", Some("/public")),
            ("/%61pple", Some("/public/le")),
            ("/app../secret", None),
            ("/app%2e.%2fsecret", None),
        ] {
            let found =
                match apply((&route, &Prefix::new("/app")), usize::MAX, ("http", "a.test"), &head, path) {
                    Ok(Rewritten::Path(path)) => Some(path),
                    Ok(Rewritten::Redirect(_)) | Err(_) => None,
                };
            assert_eq!(found.as_deref(), expected, "{path}");
        }
    }
}
