//! Keeps the addresses of servers up to date, so that the dashboard outlives those that it was started with.

use std::time::{Duration, Instant};

use client::Client;
use parking_lot::Mutex;

const INTERVAL: Duration = Duration::from_secs(30);

/// The time of the last question. Requests of browsers trigger the next one, so that no timer is needed.
#[derive(Debug, Default)]
pub(super) struct ServerDiscovery(Mutex<Option<Instant>>);

impl ServerDiscovery {
    /// Asks for the servers in the background, unless that has happened recently.
    pub(super) fn refresh(&self, client: &Client) {
        let mut asked_at = self.0.lock();
        if asked_at.is_some_and(|at| at.elapsed() < INTERVAL) {
            return;
        }
        *asked_at = Some(Instant::now());
        let client = client.clone();
        // After a failure the known addresses remain, and the page reports its own error.
        tokio::spawn(async move { client.learn_servers().await.ok() });
    }
}
