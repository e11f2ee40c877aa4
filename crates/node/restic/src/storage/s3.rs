//! Objects in an S3 bucket. Only plain PUT, GET, LIST and DELETE are used, on which all providers agree.
//!
//! An address does not show whether its host or its path names the bucket. Only listings depend on that, so the first
//! listing tries both.

use std::ops::Range;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use backoff::Backoff;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::Bytes;
use error_chain::{chain, one_line};
use http::{Method, Request, Response, Uri, request::Builder};
use md5::{Digest as _, Md5};
use parking_lot::Mutex;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use quick_xml::{Reader, events::Event};
use registry::{Config, ConnectError, Http, Problem, Proxies};
use rustic_core::jiff::{SignedDuration, Timestamp};
use tokio::runtime::{self, Runtime};

use super::signature::Keys;
use super::{Failure, Store};
use crate::progress::Progress;

/// The time after the first failure of a request in which it is retried.
const RETRY_TIME: Duration = Duration::from_secs(55);
const REPORT_INTERVAL: Duration = Duration::from_secs(10);
/// Above the largest pack that restic writes.
const MAX_OBJECT_BYTES: usize = 160 << 20;
/// The limit for redirects and corrected signatures of one request.
const MAX_CORRECTIONS: u32 = 4;
/// The code with which R2 refuses to replace or delete an object under a bucket lock.
const LOCKED: &str = "ObjectLockedByBucketPolicy";
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

pub(super) struct Bucket {
    /// The path of the address, without its first slash. It is empty, or ends with a slash.
    path: String,
    is_named_by_host: AtomicBool,
    keys: Keys,
    scope: Mutex<Scope>,
    http: Http,
    runtime: Runtime,
    progress: Arc<Progress>,
}

/// The inputs of a signature that the server's refusals correct.
#[derive(Clone, PartialEq)]
struct Scope {
    /// The URL without its path.
    origin: String,
    region: String,
    clock_offset: SignedDuration,
}

impl Bucket {
    pub(super) fn new(
        url: &str,
        region: Option<String>,
        keys: Keys,
        ca_pem: Option<String>,
        progress: Arc<Progress>,
    ) -> Result<Bucket, String> {
        // The message omits the URL, which may contain a password.
        let invalid = "write the address of a bucket as https://HOST[:PORT]/BUCKET[/PREFIX] or https://BUCKET.HOST[/PREFIX], with letters, digits, -, _ and . in the names";
        let uri = registry::parse_url(url).filter(|_| !url.contains(['@', '?', '#'])).ok_or(invalid)?;
        let parts: Vec<&str> = url.trim_end_matches('/').split('/').collect();
        let is_plain = |name: &&str| !matches!(*name, "" | "." | "..") && encode(name) == *name;
        if parts.len() < 3 || !parts[3..].iter().all(is_plain) {
            return Err(invalid.into());
        }
        let proxies =
            Proxies::from_variables(|name| std::env::var(name).ok()).map_err(|error| chain(&error))?;
        let config =
            Config { proxies, extra_authorities: ca_pem.unwrap_or_default().into(), ..Config::default() };
        let region = region.unwrap_or_else(|| region_of(uri.host().unwrap_or_default()).to_owned());
        let runtime = runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
        Ok(Bucket {
            path: parts[3..].iter().map(|name| format!("{name}/")).collect(),
            is_named_by_host: AtomicBool::new(false),
            keys,
            scope: Mutex::new(Scope {
                origin: parts[..3].join("/"),
                region,
                clock_offset: SignedDuration::ZERO,
            }),
            http: Http::new(&config).map_err(|_| "the CA of the storage is not a certificate in PEM")?,
            runtime: runtime.map_err(|error| format!("cannot start a thread: {error}"))?,
            progress,
        })
    }

    fn request(&self, method: Method, key: &str) -> Builder {
        Request::builder().method(method).uri(format!("/{}{key}", self.path))
    }

    /// Returns the body of the response; `None` if the object does not exist. All requests are idempotent.
    fn send(&self, request: Builder, body: Bytes) -> Result<Option<Bytes>, Failure> {
        let request = request.body(body).map_err(|error| Failure::Other(chain(&error)))?;
        let mut backoff = Backoff::from_millis(200, 8000);
        let mut first_failure = None;
        let mut corrections = 0..MAX_CORRECTIONS;
        let mut redirect = None;
        loop {
            let scope = self.scope.lock().clone();
            let url = redirect.clone().unwrap_or_else(|| format!("{}{}", scope.origin, request.uri()));
            let reason =
                match self.runtime.block_on(self.attempt(self.signed(request.clone(), &url, &scope)?)) {
                    Ok(response) if response.status().is_success() => return Ok(Some(response.into_body())),
                    Ok(response) => {
                        let text = String::from_utf8_lossy(response.body());
                        let reason = self.describe(&response, &text);
                        match (response.status().as_u16(), element(&text, "Code").unwrap_or_default()) {
                            (404, "NoSuchKey") => return Ok(None),
                            (416, _) if request.headers().contains_key("range") => {
                                return Ok(Some(Bytes::new()));
                            }
                            // An earlier attempt has stored the object.
                            (_, LOCKED) if request.method() == Method::PUT && first_failure.is_some() => {
                                return Ok(Some(Bytes::new()));
                            }
                            (501 | 507, _) | (_, LOCKED) => return Err(Failure::Refused(reason)),
                            (408 | 409 | 429 | 500.., _)
                            | (_, "RequestTimeout" | "IncompleteBody" | "BadDigest" | "ClientDisconnect") => {
                                reason
                            }
                            _ if self.correct(&response, &text) != scope && corrections.next().is_some() => {
                                continue;
                            }
                            (307 | 308, _) if corrections.next().is_some() => {
                                redirect = Some(redirected(&url, &response).ok_or(Failure::Other(reason))?);
                                continue;
                            }
                            (400.., _) => return Err(Failure::Refused(reason)),
                            _ => return Err(Failure::Other(reason)),
                        }
                    }
                    Err(problem) => temporary_reason(&problem).map_err(Failure::Other)?,
                };
            if first_failure.get_or_insert_with(Instant::now).elapsed() > RETRY_TIME {
                return Err(Failure::Other(reason));
            }
            std::thread::sleep(backoff.next_pause());
        }
    }

    fn signed(
        &self,
        mut request: Request<Bytes>,
        url: &str,
        scope: &Scope,
    ) -> Result<Request<Bytes>, Failure> {
        let invalid = || Failure::Other("the credentials or the region contain invalid characters".into());
        *request.uri_mut() = url.parse().map_err(|_| invalid())?;
        let now = Timestamp::now() + scope.clock_offset;
        self.keys.sign(&mut request, &scope.region, now).map_err(|_| invalid())?;
        Ok(request)
    }

    /// Sends a request once. It has its own time limits, so waiting for it counts as progress.
    async fn attempt(&self, request: Request<Bytes>) -> Result<Response<Bytes>, Problem> {
        let mut transfer = pin!(self.http.transfer(request, MAX_OBJECT_BYTES));
        loop {
            self.progress.report();
            if let Ok(result) = tokio::time::timeout(REPORT_INTERVAL, &mut transfer).await {
                return result;
            }
        }
    }

    /// Adopts the region and the time from a refusal.
    fn correct(&self, response: &Response<Bytes>, text: &str) -> Scope {
        let header = |name| response.headers().get(name)?.to_str().ok();
        let mut scope = self.scope.lock();
        if let Some(region) = header("x-amz-bucket-region").or(element(text, "Region")) {
            scope.region = region.to_owned();
            // The global endpoint of AWS redirects all requests for buckets of other regions.
            if response.status().is_redirection() {
                scope.origin =
                    scope.origin.replace("s3.amazonaws.com", &format!("s3.{region}.amazonaws.com"));
            }
        }
        let date =
            header("date").and_then(|date| Timestamp::try_from(httpdate::parse_http_date(date).ok()?).ok());
        let offset = date.map_or(scope.clock_offset, |date| date.duration_since(Timestamp::now()));
        if (offset - scope.clock_offset).as_mins() != 0 {
            scope.clock_offset = offset;
        }
        scope.clone()
    }

    /// Describes an error response in one line, with the server's code and message.
    fn describe(&self, response: &Response<Bytes>, text: &str) -> String {
        let code = element(text, "Code");
        let quote = Vec::from_iter(code.into_iter().chain(element(text, "Message"))).join(": ");
        let quote = self.keys.redact(unescape(&quote));
        let quote = if quote.is_empty() { quote } else { format!(" ({})", one_line(&quote)) };
        let status = response.status();
        format!("the server answered {status}{quote}; {}", advice(status.as_u16(), code.unwrap_or_default()))
    }

    /// Lists `folder` below `prefix`; `None` if the answer is no listing. `bucket` is empty if the host names it.
    fn list_in(
        &self,
        bucket: &str,
        prefix: &str,
        folder: &str,
    ) -> Result<Option<Vec<(String, u64)>>, Failure> {
        let query = format!("list-type=2&prefix={}", encode(&format!("{prefix}{folder}/")));
        let mut objects = Vec::new();
        let mut page = String::new();
        loop {
            let body = self.send(Request::get(format!("/{bucket}?{page}{query}")), Bytes::new())?;
            let text = String::from_utf8_lossy(body.as_deref().unwrap_or_default());
            // This checks the whole listing, so that none of its objects is missed.
            let Some(text) = elements(&text, "ListBucketResult").next() else { return Ok(None) };
            for object in elements(text, "Contents") {
                let key = element(object, "Key").and_then(|key| key.strip_prefix(prefix));
                let size = element(object, "Size").and_then(|size| size.parse().ok());
                objects.push(key.map(unescape).zip(size).ok_or_else(invalid_listing)?);
            }
            if element(text, "IsTruncated") != Some("true") {
                return Ok(Some(objects));
            }
            let token = element(text, "NextContinuationToken").ok_or_else(invalid_listing)?;
            page = format!("continuation-token={}&", encode(&unescape(token)));
        }
    }
}

impl Store for Bucket {
    fn put(&self, key: &str, content: Bytes) -> Result<(), Failure> {
        let request = self.request(Method::PUT, key).header("content-length", content.len());
        // Buckets with Object Lock demand a checksum, and this is the one that all providers know.
        let request = request.header("content-md5", BASE64_STANDARD.encode(Md5::digest(&content)));
        self.send(request, content)?.map(drop).ok_or(Failure::Other("not found; check the address".into()))
    }

    fn get(&self, key: &str, range: Option<Range<u32>>) -> Result<Option<Bytes>, Failure> {
        let mut request = self.request(Method::GET, key);
        if let Some(range) = range {
            request =
                request.header("range", format!("bytes={}-{}", range.start, range.end.saturating_sub(1)));
        }
        self.send(request, Bytes::new())
    }

    fn list(&self, folder: &str) -> Result<Vec<(String, u64)>, Failure> {
        let in_path = self.path.split_once('/').filter(|_| !self.is_named_by_host.load(Relaxed));
        // If the host names the bucket, this asks for an object that is missing or forbidden.
        let refusal = match in_path.map_or(Ok(None), |(bucket, prefix)| self.list_in(bucket, prefix, folder))
        {
            Ok(Some(objects)) => return Ok(objects),
            Ok(None) => None,
            Err(refusal @ Failure::Refused(_)) => Some(refusal),
            Err(failure) => return Err(failure),
        };
        let listed =
            self.list_in("", &self.path, folder).and_then(|objects| objects.ok_or_else(invalid_listing));
        self.is_named_by_host.fetch_or(listed.is_ok(), Relaxed);
        listed.map_err(|failure| refusal.unwrap_or(failure))
    }

    fn delete(&self, key: &str) -> Result<(), Failure> {
        self.send(self.request(Method::DELETE, key), Bytes::new()).map(drop)
    }
}

fn invalid_listing() -> Failure {
    Failure::Other("the answer is not a listing of S3; check that the address names a bucket".into())
}

/// Returns the target of a redirect, unless it has another scheme. The query stays in its canonical form.
fn redirected(url: &str, response: &Response<Bytes>) -> Option<String> {
    let target: Uri = response.headers().get("location")?.to_str().ok()?.parse().ok()?;
    let scheme = format!("{}://", target.scheme()?);
    let query = url.find('?').map_or("", |start| &url[start..]);
    url.starts_with(&scheme).then_some(format!("{scheme}{}{}{query}", target.authority()?, target.path()))
}

fn unescape(xml: &str) -> String {
    quick_xml::escape::unescape(xml).map_or_else(|_| xml.to_owned(), |text| text.into_owned())
}

fn encode(text: &str) -> String {
    utf8_percent_encode(text, RESERVED).to_string()
}

/// Returns the text of the first XML element with this name, unless it is empty.
fn element<'a>(xml: &'a str, name: &str) -> Option<&'a str> {
    elements(xml, name).next().filter(|text| !text.is_empty())
}

/// Returns the escaped contents of the XML elements with this name, up to the first one that is malformed.
fn elements<'a>(xml: &'a str, name: &str) -> impl Iterator<Item = &'a str> {
    let xml = xml.trim_start_matches('\u{feff}');
    let mut reader = Reader::from_str(xml);
    std::iter::from_fn(move || {
        loop {
            match reader.read_event().ok()? {
                Event::Start(tag) if tag.local_name().into_inner() == name => {
                    let content = reader.read_to_end(tag.name()).ok()?;
                    return xml.get(content.start as usize..content.end as usize);
                }
                Event::Eof => return None,
                _ => {}
            }
        }
    })
}

fn region_of(host: &str) -> &str {
    match host.split('.').collect::<Vec<_>>()[..] {
        [.., "r2", "cloudflarestorage", "com"] => "auto",
        [.., region, "your-objectstorage", "com"]
        | [.., "s3" | "dualstack", region, "amazonaws" | "backblazeb2" | "wasabisys", "com"]
        | ["s3", "dualstack", region, ..]
        | ["s3", region, _, _, ..] => region,
        _ => "us-east-1",
    }
}

fn advice(status: u16, code: &str) -> &'static str {
    match (status, code) {
        (_, "SecondLevelDomainForbidden" | "PathStyleDomainForbidden" | "VirtualHostDomainRequired") => {
            "write the address as https://BUCKET.HOST[/PREFIX]"
        }
        (_, "ExpiredToken" | "InvalidToken") => "repeat the setup with new credentials",
        (_, "InvalidObjectState") => "bring the objects back from the archive storage class",
        (_, LOCKED) => "check the lock rules of the bucket",
        (507, _) | (_, "QuotaExceeded") => "free space there",
        (300..=399, _) => "use the address of the bucket's region",
        (401 | 403, _) => "check both keys, their permissions in the bucket, and the quota",
        (404, _) => "check the address, and create the bucket",
        (408 | 409 | 429 | 500.., _) => "check the state of the storage, and try again later",
        _ => "check the address, the region, the keys and the quota",
    }
}

/// Describes a failed connection; `Err` if retries are useless. The advice of `registry` does not apply to storage.
fn temporary_reason(problem: &Problem) -> Result<String, String> {
    let cause = if let Problem::Connect { source, .. } = problem { Some(&**source) } else { None };
    match cause {
        Some(ConnectError::Certificate(error)) => {
            Err(format!("{error}; add a private CA to the destination, or check the clock"))
        }
        Some(ConnectError::NotTls) => {
            Err("the server does not speak TLS; check the port, or use http://".into())
        }
        Some(ConnectError::LinkLocal(_)) => Err("the address is link-local; use https://".into()),
        _ => Ok(format!("{}; check the address and the network", one_line(&chain(problem)))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn xml_may_have_attributes_comments_and_character_references() {
        let xml = "\u{feff}<?xml version=\"1.0\"?>\n<ListBucketResult xmlns=\"a\"><!-- <Contents> --><Prefix/>\
                   <Contents id=\"1\"><Key>a&#x2B;&amp;b</Key></Contents>\
                   <Contents><Key >c</Key ></Contents></ListBucketResult>";
        let listing = elements(xml, "ListBucketResult").next().unwrap();
        let keys = elements(listing, "Contents").filter_map(|object| element(object, "Key"));
        assert_eq!(Vec::from_iter(keys.map(unescape)), ["a+&b", "c"]);
        assert_eq!(element(listing, "Prefix"), None);
        assert_eq!(element(xml.trim_end_matches("</ListBucketResult>"), "ListBucketResult"), None);
    }

    #[test]
    fn redirects_keep_the_query_and_never_leave_tls() {
        let follow = |target| {
            let response = Response::builder().header("location", target).body(Bytes::new()).unwrap();
            redirected("https://s3.test/shop?prefix=a%2F", &response)
        };
        assert_eq!(follow("https://shop.s3.test/?prefix=a/").unwrap(), "https://shop.s3.test/?prefix=a%2F");
        assert_eq!(follow("http://shop.s3.test/"), None);
    }

    #[test]
    fn a_redirect_of_the_global_endpoint_selects_the_regional_one() {
        let keys = Keys { access: "a".into(), secret: "b".into(), token: None };
        let bucket = Bucket::new("https://s3.amazonaws.com/shop", None, keys, None, Arc::default()).unwrap();
        let response = Response::builder().status(301).header("x-amz-bucket-region", "eu-west-1");
        let scope = bucket.correct(&response.body(Bytes::new()).unwrap(), "");
        assert_eq!(scope.origin, "https://s3.eu-west-1.amazonaws.com");
    }

    #[test]
    fn regions_are_derived_from_the_hosts_of_providers() {
        for (host, region) in [
            ("s3.eu-west-1.amazonaws.com", "eu-west-1"),
            ("s3.amazonaws.com", "us-east-1"),
            ("s3.us-west-004.backblazeb2.com", "us-west-004"),
            ("account.eu.r2.cloudflarestorage.com", "auto"),
            ("fsn1.your-objectstorage.com", "fsn1"),
            ("shop.fsn1.your-objectstorage.com", "fsn1"),
            ("shop.s3.us-west-004.backblazeb2.com", "us-west-004"),
            ("my.shop.s3.dualstack.eu-west-1.amazonaws.com", "eu-west-1"),
            ("shop.s3.amazonaws.com", "us-east-1"),
        ] {
            assert_eq!(region_of(host), region);
        }
    }
}
