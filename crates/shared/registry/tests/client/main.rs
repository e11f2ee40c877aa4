//! Tests of the client with registries, token servers and proxies on this host, which simulate failures of networks and
//! servers.

#![expect(clippy::unwrap_used, reason = "a test fails where it goes wrong")]

mod authorities;
mod blobs;
mod debian;
mod documents;
mod helpers;
mod limits;
mod login;
mod mirrors;
mod proxies;
mod server;
mod wire;

use std::{collections::BTreeSet, time::Duration};

use registry::{Client, Config, Credentials, Timeouts};

/// Short pauses between attempts, and long time limits, so that tests do not fail on a busy host.
fn timeouts() -> Timeouts {
    Timeouts {
        connect: Duration::from_secs(60),
        response: Duration::from_secs(60),
        stall: Duration::from_secs(60),
        first_pause: Duration::from_millis(2),
        max_pause: Duration::from_millis(10),
        attempts: 4,
        max_throttled: Duration::from_secs(3),
    }
}

fn config() -> Config {
    Config { timeouts: timeouts(), ..Config::default() }
}

/// A client for registries without TLS on this host.
fn client() -> Client {
    Client::new(config()).unwrap()
}

/// A client with short time limits for servers that do not respond. Its tests need [`timing::step_clock`].
fn client_with_short_timeouts() -> Client {
    let no_response = Duration::from_millis(300);
    let timeouts = Timeouts {
        connect: no_response,
        response: no_response,
        stall: no_response,
        attempts: 2,
        ..timeouts()
    };
    Client::new(Config { timeouts, ..config() }).unwrap()
}

fn user(username: &str, password: &str) -> Credentials {
    Credentials { username: username.into(), password: password.into() }
}

fn set(domain: &str) -> BTreeSet<String> {
    BTreeSet::from([domain.to_owned()])
}

/// An error with its causes, as the program prints it, and with `PORT` for the ports of servers on this host.
fn explain(error: impl std::error::Error) -> String {
    let causes = std::iter::successors(Some(&error as &dyn std::error::Error), |error| error.source());
    let text = causes.map(ToString::to_string).collect::<Vec<_>>().join(": ");
    let mut parts = text.split("127.0.0.1:");
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |text, part| {
        text + "127.0.0.1:PORT" + part.trim_start_matches(|c: char| c.is_ascii_digit())
    })
}
