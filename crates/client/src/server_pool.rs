//! A connection to any one server of a cluster.
//!
//! All servers of a cluster answer the same requests. [`ServerPool::channel`] tries their endpoints in turn and keeps
//! the first connection that succeeds until it breaks.

use std::{
    error::Error as StdError,
    fmt,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use dial::{DialError, ServerEndpoint, Timeouts, dial};
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use tonic::transport::Channel;

use crate::error::Error;

const TIMEOUTS: Timeouts = Timeouts { connect: Duration::from_secs(5), silence: Duration::from_secs(15) };
/// The delay before the next endpoint is tried in parallel. A host that is switched off sends no refusal, so waiting
/// for [`TIMEOUTS`] would delay every command.
const STAGGER: Duration = Duration::from_millis(250);

/// The servers of one cluster. Clones share the connection.
#[derive(Clone, Debug)]
pub struct ServerPool {
    endpoints: Arc<[ServerEndpoint]>,
    active: Arc<Mutex<Active>>,
}

#[derive(Clone, Debug, Default)]
struct Active {
    /// `None` before the first connection and after the loss of one.
    channel: Option<Channel>,
    /// The index of the endpoint that the next attempt starts with.
    first: usize,
}

/// No server answers at any endpoint.
#[derive(Debug)]
pub struct Unreachable {
    pub tried: Vec<DialError>,
}

impl fmt::Display for Unreachable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("no server can be reached: ")?;
        for (index, error) in self.tried.iter().enumerate() {
            let gap = if index == 0 { "" } else { "; " };
            write!(f, "{gap}{}: {}", error.way, root_cause(error))?;
        }
        Ok(())
    }
}

impl StdError for Unreachable {}

/// Describes the cause of a failed connection in one line.
pub fn root_cause(error: &DialError) -> String {
    if let Some(explanation) = trust::tls::explain(error) {
        return explanation;
    }
    // The errors above the last one only repeat that connecting failed.
    let mut last: &(dyn StdError + 'static) = error.source.as_ref();
    while let Some(next) = last.source() {
        last = next;
    }
    last.to_string()
}

impl ServerPool {
    pub fn new(endpoints: Vec<ServerEndpoint>) -> ServerPool {
        ServerPool { endpoints: endpoints.into(), active: Arc::default() }
    }

    pub fn has_several(&self) -> bool {
        self.endpoints.len() > 1
    }

    /// Returns the position of the server that requests go to.
    pub fn current_server(&self) -> usize {
        self.active().first
    }

    /// Returns the current connection, or makes one.
    pub async fn channel(&self) -> Result<Channel, Unreachable> {
        let first = {
            let active = self.active();
            match &active.channel {
                Some(channel) => return Ok(channel.clone()),
                None => active.first,
            }
        };
        let (index, channel) = self.connect(first).await?;
        let mut active = self.active();
        (active.channel, active.first) = (Some(channel.clone()), index);
        Ok(channel)
    }

    /// Drops a broken connection. The next one is made to another server, if there are several.
    pub fn discard_channel(&self) {
        let mut active = self.active();
        if active.channel.take().is_some() {
            active.first = (active.first + 1) % self.endpoints.len();
        }
    }

    /// Returns a pool of the same servers with a connection of its own, which prefers another server than this pool
    /// uses.
    pub fn with_other_server(&self) -> ServerPool {
        let first = (self.active().first + 1) % self.endpoints.len();
        let active = Active { channel: None, first };
        ServerPool { endpoints: self.endpoints.clone(), active: Arc::new(Mutex::new(active)) }
    }

    /// Replaces the connection of this pool by that of another one.
    pub fn switch_to(&self, other: &ServerPool) {
        let other = other.active().clone();
        *self.active() = other;
    }

    /// Returns the first connection that succeeds, with the index of its endpoint.
    async fn connect(&self, first: usize) -> Result<(usize, Channel), Unreachable> {
        let count = self.endpoints.len();
        let mut untried = (0..count).map(|offset| (first + offset) % count);
        let mut dialling = FuturesUnordered::new();
        let mut tried = Vec::new();
        loop {
            if let Some(index) = untried.next() {
                let endpoint = self.endpoints[index].clone();
                dialling.push(async move { dial(endpoint, TIMEOUTS).await.map(|channel| (index, channel)) });
            }
            let pause = if untried.len() > 0 { STAGGER } else { Duration::MAX };
            match tokio::time::timeout(pause, dialling.next()).await {
                Ok(Some(Ok(connected))) => return Ok(connected),
                Ok(Some(Err(error))) => tried.push(error),
                Ok(None) => return Err(Unreachable { tried }),
                Err(_) => {}
            }
        }
    }

    fn active(&self) -> std::sync::MutexGuard<'_, Active> {
        self.active.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Unreachable {
    /// `cluster` names the cluster in the error: `context prod`.
    pub fn into_error(self, cluster: &str) -> Error {
        let failure = Error::new(format!("no server of {cluster} can be reached"));
        let failure = self
            .tried
            .iter()
            .fold(failure, |failure, error| failure.because(format!("{}: {}", error.way, root_cause(error))));
        failure.help("check the server addresses (`wharf context show`) and the firewalls in between")
    }
}
