//! The responses that the proxy gives itself: error pages and redirects. Pages name no service, node or address.

use bytes::Bytes;
use hyper::{
    Response, StatusCode,
    header::{CACHE_CONTROL, CONTENT_TYPE, HeaderValue, LOCATION, RETRY_AFTER, WWW_AUTHENTICATE},
};

/// The reason why a request gets no response from a replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Refusal {
    Malformed(&'static str),
    AmbiguousPath,
    Unauthenticated,
    Forbidden,
    Closed,
    NoRoute,
    UploadTimedOut,
    TooLarge,
    /// The connection's certificate is not that of the requested host.
    Misdirected,
    BadGateway,
    NoReplica,
    NoCertificate,
    /// The service of `forwardAuth` gave no answer.
    Unchecked,
    /// The answer to a health check while the node is drained or shuts down.
    Leaving,
    /// The same while other nodes serve clients better.
    CutOff,
    Overloaded,
    Maintenance(String),
    TimedOut,
}

impl Refusal {
    fn describe(&self) -> (u16, &str) {
        match self {
            Refusal::Malformed(why) => (400, why),
            Refusal::AmbiguousPath => (400, "The path of the request is ambiguous. Check its spelling."),
            Refusal::Unauthenticated => (401, "This page needs a user name and a password."),
            Refusal::Forbidden => (403, "This page is not available from your network address."),
            Refusal::Closed => (403, "This page is closed."),
            Refusal::NoRoute => (404, "No service has a route for this host name and path."),
            Refusal::UploadTimedOut => (408, "The rest of the request did not arrive in time."),
            Refusal::TooLarge => (413, "The body of the request is larger than this service allows."),
            Refusal::Misdirected => {
                (421, "This connection was opened for another host name. Open a new one.")
            }
            Refusal::BadGateway => {
                (502, "The service could not be reached, or its response was invalid or incomplete.")
            }
            Refusal::NoReplica => (503, "The service has no ready replica. Try again in a moment."),
            Refusal::NoCertificate => (503, "This host name has no certificate yet. Try again in a moment."),
            Refusal::Unchecked => (503, "The login service does not answer. Try again in a moment."),
            Refusal::Leaving => (503, "This host is being taken out of service."),
            Refusal::CutOff => (503, "This host does not reach services that other hosts reach."),
            Refusal::Overloaded => (503, "The proxy has too many requests. Try again in a moment."),
            Refusal::Maintenance(text) if text.is_empty() => (503, "The service is down for maintenance."),
            Refusal::Maintenance(text) => (503, text),
            Refusal::TimedOut => (504, "The service did not answer in time."),
        }
    }

    pub fn page(&self) -> Response<Bytes> {
        let (code, text) = self.describe();
        let status = StatusCode::from_u16(code).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let title = if matches!(self, Refusal::Maintenance(_)) {
            "Maintenance".to_owned()
        } else {
            status.to_string()
        };
        let text = text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
        let mut page = Response::new(Bytes::from(format!(
            "<!doctype html>\n<meta name=viewport content=\"width=device-width\"><title>{title}</title>\n\
             <body style=\"font-family:sans-serif;max-width:40em;margin:4em auto;padding:1em\">\n\
             <h1>{title}</h1>\n<p style=\"white-space:pre-line\">{text}</p>\n"
        )));
        *page.status_mut() = status;
        let mut set = |name, value| page.headers_mut().insert(name, HeaderValue::from_static(value));
        set(CONTENT_TYPE, "text/html; charset=utf-8");
        set(CACHE_CONTROL, "no-store");
        match code {
            401 => set(WWW_AUTHENTICATE, "Basic realm=\"Restricted\", charset=\"UTF-8\""),
            503 => set(RETRY_AFTER, "5"),
            _ => None,
        };
        page
    }
}

/// Returns a permanent redirect that keeps the method. Its target is `url`, followed by the `rest` of a path, which is
/// empty or begins with `/`, and by the query.
pub(crate) fn redirect(url: &str, rest: &str, query: Option<&str>) -> Response<Bytes> {
    let has_path = url.split('/').nth(3).is_some();
    let mut location = match rest {
        "" => url.to_owned(),
        "/" if has_path => url.to_owned(),
        _ => format!("{}{rest}", url.trim_end_matches('/')),
    };
    location.extend(query.into_iter().flat_map(|query| ["?", query]));
    redirect_to(location, StatusCode::PERMANENT_REDIRECT)
}

pub(crate) fn redirect_to(location: String, status: StatusCode) -> Response<Bytes> {
    let Ok(location) = HeaderValue::try_from(location) else { return Refusal::AmbiguousPath.page() };
    let mut response = Response::new(Bytes::new());
    *response.status_mut() = status;
    response.headers_mut().insert(LOCATION, location);
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn redirects_append_the_rest_and_stay_on_their_host() {
        for (url, rest, query, expected) in [
            ("https://a.test", "/", None, "https://a.test/"),
            ("https://a.test/", "/x", Some("y=1"), "https://a.test/x?y=1"),
            ("https://a.test/new", "/", None, "https://a.test/new"),
            ("https://a.test/new/", "", None, "https://a.test/new/"),
            ("https://a.test", "//b.test", None, "https://a.test//b.test"),
        ] {
            assert_eq!(redirect(url, rest, query).headers()[LOCATION], expected);
        }
    }
}
