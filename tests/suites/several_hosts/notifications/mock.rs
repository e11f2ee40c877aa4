//! Receivers on the address of the private host, which refuse what the real services refuse.

use std::{
    collections::BTreeMap,
    io::{self, BufRead as _, BufReader, Read as _, Write as _},
    net::{TcpListener, TcpStream},
    process::{Command, Stdio},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use base64::{Engine as _, engine::general_purpose::STANDARD as BASE64};
use rustix::net::{Shutdown, shutdown};
use serde_json::Value;
use tests::{acme::ADDRESS, issuer::now};

/// The part of each address that must not appear anywhere.
pub const SECRET_PATH: &str = "T0secret1path";
const KEY: &str = "a key of at least 24 bytes";
const LATENCY: Duration = Duration::from_millis(150);
const RETRY_AFTER: Duration = Duration::from_secs(3);

pub struct Mock {
    listener: TcpListener,
    seen: Arc<Mutex<Seen>>,
}

#[derive(Debug, Default)]
pub struct Seen {
    pub is_webhook_down: bool,
    /// The ids of the webhooks that were refused while it was down.
    pub refused: Vec<String>,
    /// The accepted webhooks with their ids, without repetitions.
    pub webhooks: Vec<(String, Value)>,
    pub slack: Vec<String>,
    pub discord: Vec<String>,
    pub telegram: Vec<String>,
    pub teams: Vec<String>,
    /// Whether Teams has answered its first request, with an error in a 200.
    has_teams_throttled: bool,
    /// The time of the 429 with which Slack answers the first request.
    throttled_at: Option<Instant>,
    pub hanging: usize,
    pub pings: usize,
    /// Requests that break a rule of their service.
    pub faults: Vec<String>,
}

struct Request {
    line: String,
    headers: BTreeMap<String, String>,
    body: String,
}

pub fn signing_secret() -> String {
    format!("whsec_{}", BASE64.encode(KEY))
}

impl Mock {
    pub fn start() -> Mock {
        let listener = TcpListener::bind((ADDRESS, 0)).expect("a private host");
        let mock = Mock { listener: listener.try_clone().expect("a second handle"), seen: Arc::default() };
        let seen = mock.seen.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().map_while(Result::ok) {
                let seen = seen.clone();
                // A server that is killed ends its connections at any point.
                std::thread::spawn(move || serve(&stream, &seen).is_ok());
            }
        });
        mock
    }

    /// `kind` is a format of HTTP receivers, of which `ntfy` never answers, or `gone`, which refuses.
    pub fn address(&self, kind: &str) -> String {
        let method = if kind == "telegram" { "/sendMessage?chat_id=-7" } else { "" };
        format!("http://{}/{kind}/{SECRET_PATH}{method}", self.listener.local_addr().expect("its address"))
    }

    pub fn seen(&self) -> MutexGuard<'_, Seen> {
        lock(&self.seen)
    }
}

impl Drop for Mock {
    fn drop(&mut self) {
        let _ = shutdown(&self.listener, Shutdown::Both);
    }
}

fn lock(seen: &Mutex<Seen>) -> MutexGuard<'_, Seen> {
    seen.lock().unwrap_or_else(PoisonError::into_inner)
}

fn serve(mut stream: &TcpStream, seen: &Mutex<Seen>) -> io::Result<()> {
    let request = read(stream)?;
    let is = |start: &str| request.line.starts_with(&format!("{start}/{SECRET_PATH}"));
    let status = if is("POST /webhook") {
        webhook(&request, &mut lock(seen))
    } else if is("POST /slack") {
        slack(&request, &mut lock(seen))
    } else if is("GET /ping") {
        lock(seen).pings += 1;
        Some("200 OK")
    } else if is("POST /discord") {
        discord(&request, &mut lock(seen))
    } else if is("POST /telegram") {
        telegram(&request, &mut lock(seen))
    } else if is("POST /teams") {
        if !std::mem::replace(&mut lock(seen).has_teams_throttled, true) {
            let body = "Microsoft Teams endpoint returned HTTP error 429";
            return write!(stream, "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}", body.len());
        }
        teams(&request, &mut lock(seen))
    } else if is("POST /gone") {
        Some("410 Gone")
    } else if is("POST /ntfy") {
        lock(seen).hanging += 1;
        return stream.read_to_end(&mut Vec::new()).map(drop);
    } else {
        None
    };
    let status = status.unwrap_or_else(|| {
        lock(seen).faults.push(format!("{} {:?} {}", request.line, request.headers, request.body));
        "400 Bad Request"
    });
    std::thread::sleep(LATENCY);
    // Error pages often repeat the path.
    let body = if status.starts_with('2') { "ok" } else { request.line.as_str() };
    let pause = if status.starts_with("429") {
        format!("Retry-After: {}\r\n", RETRY_AFTER.as_secs())
    } else {
        String::new()
    };
    write!(
        stream,
        "HTTP/1.1 {status}\r\n{pause}Connection: close\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    )
}

fn read(stream: &TcpStream) -> io::Result<Request> {
    let mut reader = BufReader::new(stream);
    let mut lines = reader.by_ref().lines();
    let mut next = || lines.next().unwrap_or_else(|| Err(io::ErrorKind::UnexpectedEof.into()));
    let (line, mut headers) = (next()?, BTreeMap::new());
    while let Some((name, value)) = next()?.split_once(": ") {
        headers.insert(name.to_lowercase(), value.to_owned());
    }
    let mut body = vec![0; headers.get("content-length").and_then(|it| it.parse().ok()).unwrap_or(0)];
    reader.read_exact(&mut body)?;
    Ok(Request { line, headers, body: String::from_utf8(body).map_err(io::Error::other)? })
}

fn json(request: &Request) -> Option<Value> {
    request.headers.get("content-type").filter(|kind| *kind == "application/json")?;
    serde_json::from_str(&request.body).ok()
}

/// Returns the status, or `None` for a request that breaks the Standard Webhooks specification.
fn webhook(request: &Request, seen: &mut Seen) -> Option<&'static str> {
    let header = |name: &str| request.headers.get(&format!("webhook-{name}"));
    let (id, time, body) = (header("id")?, header("timestamp")?, json(request)?);
    let is_signed = *header("signature")? == format!("v1,{}", hmac(&format!("{id}.{time}.{}", request.body)));
    let earlier = seen.webhooks.iter().find(|(known, _)| known == id);
    let is_fresh = time.parse::<u64>().ok()?.abs_diff(now()) < 300;
    if !is_signed || !is_fresh || earlier.is_some_and(|(_, known)| *known != body) {
        return None;
    }
    if seen.is_webhook_down {
        seen.refused.push(id.clone());
        return Some("503 Service Unavailable");
    }
    if earlier.is_none() {
        seen.webhooks.push((id.clone(), body));
    }
    Some("200 OK")
}

/// The openssl program computes it, so it does not come from the library that signs.
fn hmac(content: &str) -> String {
    let mut openssl = Command::new("openssl");
    openssl.args(["dgst", "-sha256", "-binary", "-hmac", KEY]).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut openssl = openssl.spawn().expect("openssl");
    openssl.stdin.take().expect("a pipe").write_all(content.as_bytes()).expect("it reads");
    BASE64.encode(openssl.wait_with_output().expect("it ends").stdout)
}

fn slack(request: &Request, seen: &mut Seen) -> Option<&'static str> {
    let text = json(request)?["text"].as_str().filter(|text| (1..=4_000).contains(&text.len()))?.to_owned();
    let Some(throttled_at) = seen.throttled_at else {
        seen.throttled_at = Some(Instant::now());
        return Some("429 Too Many Requests");
    };
    (throttled_at.elapsed() >= RETRY_AFTER).then(|| {
        seen.slack.push(text);
        "200 OK"
    })
}

/// Without `wait=true`, Discord confirms messages that it drops. Without `allowed_mentions`, their text can alert users.
fn discord(request: &Request, seen: &mut Seen) -> Option<&'static str> {
    let body = json(request)?;
    let content = body["content"].as_str().filter(|text| (1..=2_000).contains(&text.chars().count()))?;
    let is_safe =
        request.line.contains("?wait=true ") && body["allowed_mentions"]["parse"].as_array()?.is_empty();
    (is_safe && request.headers.contains_key("user-agent")).then(|| {
        seen.discord.push(content.to_owned());
        "200 OK"
    })
}

/// Telegram refuses a text with unknown tags, or with more than 4,096 characters.
fn telegram(request: &Request, seen: &mut Seen) -> Option<&'static str> {
    request.headers.get("content-type").filter(|kind| *kind == "application/x-www-form-urlencoded")?;
    let form: BTreeMap<String, String> = serde_urlencoded::from_str(&request.body).ok()?;
    let text = ["<b>", "</b>", "<pre>", "</pre>"]
        .iter()
        .fold(form.get("text")?.clone(), |text, tag| text.replace(tag, ""));
    let is_valid = form.get("chat_id")? == "-7"
        && form.get("parse_mode")? == "HTML"
        && !text.contains(['<', '>'])
        && (1..=4_096).contains(&text.chars().count());
    (is_valid && request.line.contains("/sendMessage ")).then(|| {
        seen.telegram.push(text);
        "200 OK"
    })
}

/// The trigger of a workflow checks the fields around the card.
fn teams(request: &Request, seen: &mut Seen) -> Option<&'static str> {
    let body = json(request)?;
    let attachment = &body["attachments"][0];
    let is_valid = body["type"] == "message"
        && attachment["contentType"] == "application/vnd.microsoft.card.adaptive"
        && attachment.get("contentUrl")?.is_null()
        && attachment["content"]["type"] == "AdaptiveCard";
    (is_valid && request.body.len() < 28_000).then(|| {
        seen.teams.push(attachment["content"]["body"].to_string());
        "202 Accepted"
    })
}
