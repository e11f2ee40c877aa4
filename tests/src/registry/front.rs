//! A proxy that makes a registry as slow and as strict as a public one.
//!
//! Every response is delayed. Requests need a token, and tokens expire earlier than announced. As at Docker Hub, each
//! `GET` of a manifest counts against a limit, and `HEAD` is free.

use std::{
    io::{self, BufRead as _, BufReader, Write as _},
    net::{TcpListener, TcpStream},
    sync::{Arc, Mutex, MutexGuard},
    thread,
    time::Duration,
};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::json;

const LATENCY: Duration = Duration::from_millis(50);
/// Tokens expire by use instead of by time, so that the load of the machine does not change the result.
const REQUESTS_PER_TOKEN: usize = 3;
const PULL_LIMIT: usize = 20;

#[derive(Clone, Debug)]
pub(super) struct Front {
    /// The host and port of the registry behind it.
    backend: String,
    state: Arc<Mutex<State>>,
}

#[derive(Debug, Default)]
pub(super) struct State {
    /// `user:password`, if the registry is private.
    pub(super) login: Option<String>,
    /// The number of requests that each token is still valid for. A token is its position.
    pub(super) tokens: Vec<usize>,
    pub(super) pulls: usize,
    pub(super) pull_limit: usize,
}

impl Front {
    pub(super) fn new(backend: String) -> Front {
        Front { backend, state: Arc::new(Mutex::new(State { pull_limit: PULL_LIMIT, ..State::default() })) }
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no thread has panicked")
    }

    /// Accepts connections until the listener is shut down.
    pub(super) fn serve(&self, listener: TcpListener) {
        let front = self.clone();
        thread::spawn(move || {
            for client in listener.incoming().map_while(Result::ok) {
                let front = front.clone();
                // Clients may disconnect at any time.
                thread::spawn(move || drop(front.answer(&client)));
            }
        });
    }

    /// Answers one request.
    fn answer(&self, mut client: &TcpStream) -> io::Result<()> {
        let mut reader = BufReader::new(client);
        // Clients try TLS first.
        if !reader.fill_buf()?.first().is_some_and(u8::is_ascii_uppercase) {
            return Ok(());
        }
        let head: Vec<String> =
            reader.lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
        let Some(request) = head.first() else { return Ok(()) };
        let mut headers = head.iter().filter_map(|line| line.split_once(": "));
        let authorization = headers
            .find(|(name, _)| name.eq_ignore_ascii_case("authorization"))
            .map_or("", |(_, value)| value);
        thread::sleep(LATENCY);
        let own = self.state().respond(request, authorization);
        let Some((status, body)) = own else {
            let mut backend = TcpStream::connect(&self.backend)?;
            backend.write_all(format!("{}\r\nConnection: close\r\n\r\n", head.join("\r\n")).as_bytes())?;
            return io::copy(&mut backend, &mut client).map(drop);
        };
        let (realm, length) = (client.local_addr()?, body.len());
        let body = if request.starts_with("HEAD ") { "" } else { &body };
        let response = format!(
            "HTTP/1.1 {status}\r\nWWW-Authenticate: Bearer realm=\"http://{realm}/token\",service=\"test\"\r\n\
             Content-Length: {length}\r\nConnection: close\r\n\r\n{body}"
        );
        client.write_all(response.as_bytes())
    }
}

impl State {
    /// Returns the status and the body of a response, or `None` if the registry behind the proxy answers.
    fn respond(&mut self, request: &str, authorization: &str) -> Option<(&'static str, String)> {
        let error = |code: &str, message: &str| {
            json!({ "errors": [{ "code": code, "message": message }] }).to_string()
        };
        let unauthorized = |message| Some(("401 Unauthorized", error("UNAUTHORIZED", message)));
        if request.starts_with("GET /token") {
            if self
                .login
                .as_ref()
                .is_some_and(|login| authorization != format!("Basic {}", STANDARD.encode(login)))
            {
                return unauthorized("the login is wrong or has expired");
            }
            let token = self.tokens.len().to_string();
            self.tokens.push(REQUESTS_PER_TOKEN);
            return Some(("200 OK", json!({ "token": token, "expires_in": 300 }).to_string()));
        }
        let token = authorization.strip_prefix("Bearer ").and_then(|token| token.parse::<usize>().ok());
        match token.and_then(|token| self.tokens.get_mut(token)) {
            Some(left @ 1..) => *left -= 1,
            _ => return unauthorized("authentication required"),
        }
        if request.starts_with("GET ") && request.contains("/manifests/") {
            if self.pulls >= self.pull_limit {
                return Some(("429 Too Many Requests", error("TOOMANYREQUESTS", "pull rate limit reached")));
            }
            self.pulls += 1;
        }
        None
    }
}
