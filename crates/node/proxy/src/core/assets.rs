//! Pages and their assets while two revisions serve.
//!
//! Most frameworks put a hash into the names of scripts and styles, so only the revision of a page has its assets. A
//! request for an asset that one revision lacks is repeated at the other, and pages avoid a revision that is about to
//! leave. Neither needs a cookie, so both work behind a CDN, and answers stay cacheable.

use hyper::{
    Method, StatusCode,
    header::ACCEPT,
    http::{request, response},
};

use super::{elements, media_type};

const EXTENSIONS: [&str; 19] = [
    "js",
    "mjs",
    "css",
    "map",
    "wasm",
    "woff",
    "woff2",
    "ttf",
    "otf",
    "eot",
    "png",
    "jpg",
    "jpeg",
    "gif",
    "svg",
    "webp",
    "avif",
    "ico",
    "webmanifest",
];

/// Whether a path is that of a script, a style, a font or a picture.
pub(crate) fn is_asset(path: &str) -> bool {
    path.rsplit_once('.').is_some_and(|(_, extension)| EXTENSIONS.contains(&extension))
}

/// Whether a browser asks for a page.
pub(crate) fn is_page(request: &request::Parts) -> bool {
    elements(&request.headers, ACCEPT).next() == Some(b"text/html")
}

/// Whether a replica lacks the asset that a request names. Single-page applications answer with their page instead.
pub(crate) fn is_missing(request: &request::Parts, response: &response::Parts) -> bool {
    // Source: Fetch Metadata Request Headers, section 2.1.
    let is_fetched = || {
        let destination = request.headers.get("sec-fetch-dest");
        destination
            .is_some_and(|it| matches!(it.as_bytes(), b"script" | b"style" | b"font" | b"image" | b"worker"))
    };
    let is_absent = match response.status {
        StatusCode::NOT_FOUND => true,
        StatusCode::OK => media_type(&response.headers) == b"text/html" && !is_page(request),
        _ => false,
    };
    is_absent
        && matches!(request.method, Method::GET | Method::HEAD)
        && (is_asset(request.uri.path()) || is_fetched())
}

#[cfg(test)]
mod tests {
    use hyper::{Request, Response};

    use super::*;

    #[test]
    fn only_reads_of_assets_that_get_404_or_a_page_are_missing() {
        let any = ("accept", "*/*");
        for (method, path, header, status, media_type, expected) in [
            ("GET", "/app.3f2a.js?v=1", any, 404, "text/plain", true),
            ("HEAD", "/fonts/a.woff2", any, 404, "text/html", true),
            ("GET", "/app.3f2a.js", any, 200, "text/html; charset=utf-8", true),
            ("GET", "/chunks/3f2a", ("sec-fetch-dest", "script"), 404, "text/plain", true),
            ("GET", "/app.3f2a.js", any, 200, "text/javascript", false),
            ("GET", "/app.3f2a.js", any, 403, "text/html", false),
            ("GET", "/docs/node.js", ("accept", "text/html,*/*"), 200, "text/html", false),
            ("GET", "/v1.js/users", any, 404, "text/html", false),
            ("DELETE", "/photo.png", any, 404, "text/html", false),
        ] {
            let request = Request::builder().method(method).uri(path).header(header.0, header.1).body(());
            let response = Response::builder().status(status).header("content-type", media_type).body(());
            let missing = is_missing(&request.unwrap().into_parts().0, &response.unwrap().into_parts().0);
            assert_eq!(missing, expected, "{method} {path}: {status} {media_type}");
        }
    }
}
