//! Objects in an S3 bucket. Only plain PUT, GET, LIST and DELETE are used, on which all providers agree.

use std::ops::Range;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use backoff::Backoff;
use bytes::Bytes;
use error_chain::{chain, one_line};
use http::{Method, Request, Response, request::Builder};
use parking_lot::Mutex;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use registry::{Config, ConnectError, Http, Problem, Proxies};
use rustic_core::jiff::{SignedDuration, Timestamp};
use tokio::runtime::{self, Runtime};

use super::Store;
use super::signature::Keys;
use crate::progress::Progress;

/// The time after the first failure of a request in which it is retried.
const RETRY_TIME: Duration = Duration::from_secs(55);
const REPORT_INTERVAL: Duration = Duration::from_secs(10);
/// Above the largest pack that restic writes.
const MAX_OBJECT_BYTES: usize = 160 << 20;
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

pub(super) struct Bucket {
    /// The URL up to the name of the bucket.
    url: String,
    /// Empty, or ends with a slash.
    prefix: String,
    keys: Keys,
    scope: Mutex<Scope>,
    http: Http,
    runtime: Runtime,
    progress: Arc<Progress>,
}

/// The inputs of a signature that the server's refusals correct.
#[derive(Clone, PartialEq)]
struct Scope {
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
        let invalid = "write the address of a bucket as https://HOST[:PORT]/BUCKET[/PREFIX], with letters, digits, -, _ and . in the names";
        let uri = registry::parse_url(url).filter(|_| !url.contains(['@', '?', '#'])).ok_or(invalid)?;
        let parts: Vec<&str> = url.trim_end_matches('/').split('/').collect();
        let is_plain = |name: &&str| !matches!(*name, "" | "." | "..") && encode(name) == *name;
        if parts.len() < 4 || !parts[3..].iter().all(is_plain) {
            return Err(invalid.into());
        }
        let proxies =
            Proxies::from_variables(|name| std::env::var(name).ok()).map_err(|error| chain(&error))?;
        let config =
            Config { proxies, extra_authorities: ca_pem.unwrap_or_default().into(), ..Config::default() };
        let region = region.unwrap_or_else(|| region_of(uri.host().unwrap_or_default()).to_owned());
        let runtime = runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
        Ok(Bucket {
            url: parts[..4].join("/"),
            prefix: parts[4..].iter().map(|name| format!("{name}/")).collect(),
            keys,
            scope: Mutex::new(Scope { region, clock_offset: SignedDuration::ZERO }),
            http: Http::new(&config).map_err(|_| "the CA of the storage is not a certificate in PEM")?,
            runtime: runtime.map_err(|error| format!("cannot start a thread: {error}"))?,
            progress,
        })
    }

    fn request(&self, method: Method, key: &str) -> Builder {
        Request::builder().method(method).uri(format!("{}/{}{key}", self.url, self.prefix))
    }

    /// Returns the body of the response; `None` if the object does not exist. All requests are idempotent.
    fn send(&self, request: Builder, body: Bytes) -> Result<Option<Bytes>, String> {
        let mut request = request.body(body).map_err(|error| chain(&error))?;
        let (mut backoff, mut first_failure, mut corrections) = (Backoff::from_millis(200, 8000), None, 0..2);
        loop {
            let scope = self.scope.lock().clone();
            let signed = self.keys.sign(&mut request, &scope.region, Timestamp::now() + scope.clock_offset);
            signed.map_err(|_| "the access key or the region contains invalid characters")?;
            let reason = match self.runtime.block_on(self.attempt(request.clone())) {
                Ok(response) if response.status().is_success() => return Ok(Some(response.into_body())),
                Ok(response) => {
                    let text = String::from_utf8_lossy(response.body());
                    match (response.status().as_u16(), element(&text, "Code").unwrap_or_default()) {
                        (404, "NoSuchKey") => return Ok(None),
                        (416, _) if request.headers().contains_key("range") => return Ok(Some(Bytes::new())),
                        (408 | 429 | 500.., _) | (_, "RequestTimeout") => refusal(&response, &text),
                        _ if self.correct(&response, &text) != scope && corrections.next().is_some() => {
                            continue;
                        }
                        _ => return Err(refusal(&response, &text)),
                    }
                }
                Err(problem) => temporary_reason(&problem)?,
            };
            if first_failure.get_or_insert_with(Instant::now).elapsed() > RETRY_TIME {
                return Err(reason);
            }
            std::thread::sleep(backoff.next_pause());
        }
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
        }
        let date =
            header("date").and_then(|date| Timestamp::try_from(httpdate::parse_http_date(date).ok()?).ok());
        let offset = date.map_or(scope.clock_offset, |date| date.duration_since(Timestamp::now()));
        if (offset - scope.clock_offset).as_mins() != 0 {
            scope.clock_offset = offset;
        }
        scope.clone()
    }
}

impl Store for Bucket {
    fn put(&self, key: &str, content: Bytes) -> Result<(), String> {
        let request = self.request(Method::PUT, key).header("content-length", content.len());
        self.send(request, content)?.map(drop).ok_or("not found; check the address".into())
    }

    fn get(&self, key: &str, range: Option<Range<u32>>) -> Result<Option<Bytes>, String> {
        let mut request = self.request(Method::GET, key);
        if let Some(range) = range {
            request =
                request.header("range", format!("bytes={}-{}", range.start, range.end.saturating_sub(1)));
        }
        self.send(request, Bytes::new())
    }

    fn list(&self, folder: &str) -> Result<Vec<(String, u64)>, String> {
        let invalid = "the answer is not a listing of S3; check the address";
        let prefix = encode(&format!("{}{folder}/", self.prefix));
        let (mut objects, mut page) = (Vec::new(), String::new());
        loop {
            let request = Request::get(format!("{}?{page}list-type=2&prefix={prefix}", self.url));
            let body = self.send(request, Bytes::new())?.ok_or(invalid)?;
            let text = String::from_utf8_lossy(&body);
            let (text, _) = text.split_once("</ListBucketResult>").ok_or(invalid)?;
            for object in text.split("<Contents>").skip(1) {
                let key = element(object, "Key").and_then(|key| key.strip_prefix(&self.prefix));
                let size = element(object, "Size").and_then(|size| size.parse().ok());
                objects.push(key.map(str::to_owned).zip(size).ok_or(invalid)?);
            }
            if element(text, "IsTruncated") != Some("true") {
                return Ok(objects);
            }
            let token = element(text, "NextContinuationToken").ok_or(invalid)?;
            page = format!("continuation-token={}&", encode(&token.replace("&amp;", "&")));
        }
    }

    fn delete(&self, key: &str) -> Result<(), String> {
        self.send(self.request(Method::DELETE, key), Bytes::new()).map(drop)
    }
}

fn encode(text: &str) -> String {
    utf8_percent_encode(text, RESERVED).to_string()
}

/// Returns the text of the first XML element with this name, unless it is empty.
fn element<'a>(xml: &'a str, name: &str) -> Option<&'a str> {
    xml.split_once(&format!("<{name}>"))?.1.split('<').next().filter(|text| !text.is_empty())
}

fn region_of(host: &str) -> &str {
    match host.split('.').collect::<Vec<_>>()[..] {
        [.., "r2", "cloudflarestorage", "com"] => "auto",
        [region, "your-objectstorage", "com"]
        | ["s3", "dualstack", region, ..]
        | ["s3", region, _, _, ..] => region,
        _ => "us-east-1",
    }
}

/// Describes an error response. The server's message is omitted, because it can quote the access key.
fn refusal(response: &Response<Bytes>, text: &str) -> String {
    let advice = match response.status().as_u16() {
        300..=399 => "use the address of the bucket's region",
        401 | 403 => "check both keys, and that they may read, write, list and delete in the bucket",
        404 => "check the address, and create the bucket",
        507 => "free space there",
        408 | 429 | 500.. => "check the state of the storage, and try again later",
        _ => "check the address, the region, the keys and the quota",
    };
    let code = element(text, "Code").map(|code| format!(" ({})", one_line(code))).unwrap_or_default();
    format!("the server answered {}{code}; {advice}", response.status())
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
    #[test]
    fn regions_are_derived_from_the_hosts_of_providers() {
        for (host, region) in [
            ("s3.eu-west-1.amazonaws.com", "eu-west-1"),
            ("s3.amazonaws.com", "us-east-1"),
            ("s3.us-west-004.backblazeb2.com", "us-west-004"),
            ("account.eu.r2.cloudflarestorage.com", "auto"),
            ("fsn1.your-objectstorage.com", "fsn1"),
        ] {
            assert_eq!(super::region_of(host), region);
        }
    }
}
