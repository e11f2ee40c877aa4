//! Counts the calls of users by result, and measures the time until each answer began.

use std::time::Instant;

use metrics::{Counter, Family, Histogram, Labels, Registry, exponential_buckets};
use tonic::{
    Code, Status,
    body::Body,
    codegen::http::{Request, Response},
};

use crate::connections::{
    identity::{ConnectionIdentity, ConnectionInfo},
    middleware::{Inner, Middleware},
};

#[derive(Clone, Debug)]
pub(crate) struct Requests {
    ended: Family<Labels, Counter>,
    seconds: Family<Labels, Histogram, fn() -> Histogram>,
}

impl Requests {
    pub(crate) fn new() -> Requests {
        let histogram: fn() -> Histogram = || Histogram::new(exponential_buckets(0.000_5, 4.0, 9));
        Requests { ended: Family::default(), seconds: Family::new_with_constructor(histogram) }
    }

    pub(super) fn register(&self, registry: &mut Registry) {
        registry.register("wharf_server_requests", "Calls of users, by status code", self.ended.clone());
        registry.register(
            "wharf_server_request_seconds",
            "Time until the answer to a call of a user began",
            self.seconds.clone(),
        );
    }

    fn count(&self, path: &str, code: Code, began: Instant) {
        // These codes can precede the check that the call exists, and unauthenticated clients must not choose label
        // values.
        let is_call_known = !matches!(
            code,
            Code::Unauthenticated
                | Code::Unimplemented
                | Code::Unavailable
                | Code::ResourceExhausted
                | Code::Cancelled
        );
        let call = path.rsplit('/').next().filter(|_| is_call_known).unwrap_or("");
        let call = ("call", call.to_owned());
        self.seconds.get_or_create(&vec![call.clone()]).observe(began.elapsed().as_secs_f64());
        self.ended.get_or_create(&vec![call, ("code", format!("{code:?}"))]).inc();
    }
}

impl Middleware for Requests {
    async fn handle<S: Inner>(self, request: Request<Body>, inner: S) -> Result<Response<Body>, Status> {
        let caller = request.extensions().get::<ConnectionInfo>().map(|info| info.identity);
        if matches!(caller, Some(ConnectionIdentity::Host(_))) {
            // A forwarded call, which the other server has counted.
            return Ok(inner.answer(request).await);
        }
        let path = request.uri().path().to_owned();
        let mut call = Call { requests: self, path, began: Instant::now(), code: Code::Cancelled };
        let answer = inner.answer(request).await;
        // The code of a streamed answer that fails later is not known yet.
        call.code = Status::from_header_map(answer.headers()).map_or(Code::Ok, |status| status.code());
        Ok(answer)
    }
}

/// A call, which is counted when it is dropped: also if the client cancels it.
struct Call {
    requests: Requests,
    path: String,
    began: Instant,
    code: Code,
}

impl Drop for Call {
    fn drop(&mut self) {
        self.requests.count(&self.path, self.code, self.began);
    }
}

#[cfg(test)]
mod tests {
    use metrics::Page;

    use super::*;

    #[test]
    fn only_existing_calls_become_labels() {
        let (requests, mut registry) = (Requests::new(), Registry::default());
        requests.register(&mut registry);
        requests.count("/wharf.v1.Control/Apply", Code::Ok, Instant::now());
        requests.count("/wharf.v1.Control/Made-Up", Code::Unimplemented, Instant::now());
        requests.count("/wharf.v1.Control/Made-Up", Code::Unauthenticated, Instant::now());
        let text = Page::default().text(&registry).unwrap();
        assert!(text.contains("wharf_server_requests_total{call=\"Apply\",code=\"Ok\"} 1\n"), "{text}");
        assert!(text.contains("{call=\"\",code=\"Unimplemented\"} 1\n"), "{text}");
        assert!(!text.contains("Made-Up"), "{text}");
    }
}
