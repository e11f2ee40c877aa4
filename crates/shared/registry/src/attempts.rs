//! Selects the server for the next attempt after a failure: the next mirror at once, or the registry again after a
//! pause.

use std::{
    collections::{HashMap, VecDeque},
    time::{Duration, Instant},
};

use error_chain::chain;
use parking_lot::Mutex;

use crate::{
    access::Access,
    endpoint::{Endpoint, Role},
    error::{Error, Problem},
    retry::{Retries, Retry},
};

/// The time for which a mirror is skipped after a timeout. Otherwise every layer of an image would wait for it again.
const MIRROR_OUTAGE: Duration = Duration::from_secs(60);

/// The least time that an attempt needs before a deadline. With less, a timeout would hide the actual problem.
const MIN_ATTEMPT: Duration = Duration::from_secs(2);

/// Mirrors that recently timed out or sent wrong content, with the time of the failure.
#[derive(Debug, Default)]
pub(crate) struct Outages(Mutex<HashMap<String, Instant>>);

impl Outages {
    fn begin(&self, mirror: &Endpoint) {
        let mut since = self.0.lock();
        since.insert(mirror.authority.clone(), Instant::now());
    }

    fn contains(&self, mirror: &Endpoint) -> bool {
        let since = self.0.lock();
        since.get(&mirror.authority).is_some_and(|since| since.elapsed() < MIRROR_OUTAGE)
    }
}

/// The state of one operation on a repository: a document or a blob.
#[derive(Debug)]
pub(crate) struct Attempts {
    subject: String,
    registry: String,
    /// The server of the current attempt.
    current: Endpoint,
    /// The servers that are tried next; the registry is the last one.
    remaining: VecDeque<Endpoint>,
    retries: Retries,
    failed_mirrors: Vec<(Endpoint, String)>,
    /// The time after which no attempt starts at the registry.
    pub(crate) deadline: Option<Instant>,
}

impl Attempts {
    /// `subject` names the requested image or blob in messages.
    pub(crate) fn new(access: &Access, repository: &str, subject: String) -> Attempts {
        let (registry, endpoints) = access.directory.endpoints(repository);
        let is_usable =
            |endpoint: &Endpoint| endpoint.role == Role::Registry || !access.outages.contains(endpoint);
        let mut remaining: VecDeque<Endpoint> = endpoints.into_iter().filter(is_usable).collect();
        let current = remaining.pop_front().expect("the registry itself is always among its endpoints");
        let retries = Retries::new(access.transport.timeouts.clone());
        Attempts {
            subject,
            registry,
            current,
            remaining,
            retries,
            failed_mirrors: Vec::new(),
            deadline: None,
        }
    }

    pub(crate) fn endpoint(&self) -> &Endpoint {
        &self.current
    }

    pub(crate) fn progressed(&mut self) {
        self.retries.progressed();
    }

    /// Waits until the next attempt may start, possibly at another endpoint. Returns the final error if there is none.
    pub(crate) async fn recover(&mut self, access: &Access, problem: Problem) -> Result<(), Error> {
        // A mirror that sent some data before its connection broke is asked again.
        let is_resumable = self.retries.has_progressed() && problem.retry() == Retry::BackOff;
        if !is_resumable && let Some(next) = self.remaining.pop_front() {
            let mirror = std::mem::replace(&mut self.current, next);
            if problem.is_timeout() {
                access.outages.begin(&mirror);
            }
            let reason = chain(&problem);
            tracing::warn!(mirror = mirror.authority, reason, "passing over a mirror for {}", self.subject);
            self.failed_mirrors.push((mirror, reason));
            return Ok(());
        }
        let is_in_time =
            |pause: &Duration| self.deadline.is_none_or(|end| Instant::now() + *pause + MIN_ATTEMPT < end);
        let Some(pause) = self.retries.pause(problem.retry()).filter(is_in_time) else {
            return Err(self.error(problem));
        };
        tracing::debug!(reason = chain(&problem), ?pause, "retrying {}", self.subject);
        tokio::time::sleep(pause).await;
        Ok(())
    }

    /// Skips all mirrors that were asked, since one of them sent wrong content.
    pub(crate) fn exclude_mirrors(&self, access: &Access) {
        let failed_mirrors = self.failed_mirrors.iter().map(|(mirror, _)| mirror);
        for mirror in failed_mirrors.chain([&self.current]).filter(|endpoint| endpoint.role == Role::Mirror) {
            access.outages.begin(mirror);
        }
    }

    pub(crate) fn error(&self, problem: Problem) -> Error {
        let mirrors =
            self.failed_mirrors.iter().map(|(mirror, reason)| format!("{}: {reason}", mirror.authority));
        Error {
            subject: self.subject.clone(),
            registry: self.registry.clone(),
            problem: Box::new(problem),
            mirrors: mirrors.collect(),
        }
    }
}
