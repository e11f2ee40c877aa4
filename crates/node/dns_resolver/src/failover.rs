//! Asks the host's resolvers one after the other, as resolv.conf(5) describes.
//!
//! The order matters, because often only the first server knows the names of a private network. So each query starts
//! with the first one, unless the file says `rotate`. There are two differences from a client of the host, because
//! replicas have this resolver as their only one, and the same timeout:
//!
//! - The next server is asked shortly before the timeout, so that its answer still reaches the replica. Late answers of
//!   earlier servers count as well.
//! - A server that has not answered anything since it timed out is still asked first, but has only a short head start
//!   for a while.

use std::{
    collections::HashMap,
    io,
    net::{IpAddr, SocketAddr},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use error_chain::chain;
use parking_lot::Mutex;
use supervision::contain;
use tokio::{
    task::JoinSet,
    time::{Instant, timeout_at},
};

use crate::{
    core::{
        Transport,
        message::{RCODE, read_u16},
        reply::{Code, Query},
        resolv_conf::DNS_PORT,
    },
    exchange,
    upstreams::Upstreams,
};

/// The time after which a silent server is no longer the only one that is asked.
const HEAD_START: Duration = Duration::from_millis(500);
/// The time after which a silent server gets the whole timeout again, because it may only be slow.
const SILENCE: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub struct Failover {
    upstreams: Upstreams,
    /// The number of queries so far, for `rotate`.
    count: AtomicUsize,
    health: Mutex<HashMap<SocketAddr, Health>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Health {
    AnsweredAt(Instant),
    /// A query timed out, and the server has answered no other one since that was sent.
    SilentSince(Instant),
}

impl Failover {
    pub fn new(upstreams: Upstreams) -> Failover {
        Failover { upstreams, count: AtomicUsize::new(0), health: Mutex::default() }
    }

    /// Returns the first answer that is no refusal, or else the last refusal. `None` if no server has answered.
    /// `servers` replace those of the host, unless there are none.
    pub async fn ask(&self, servers: &[IpAddr], query: &Query) -> Option<Vec<u8>> {
        let mut conf = self.upstreams.get();
        if !servers.is_empty() {
            Arc::make_mut(&mut conf).servers =
                servers.iter().map(|server| (*server, DNS_PORT).into()).collect();
        }
        let first = if conf.rotate { self.count.fetch_add(1, Ordering::Relaxed) } else { 0 };
        let transport = if conf.use_tcp { Transport::Tcp } else { query.transport };
        let count = conf.servers.len();
        let turns = count * conf.attempts;
        let (mut asked, mut refusal) = (JoinSet::new(), None);
        let deadline = Instant::now() + conf.timeout * 9 / 10;
        for turn in 0..turns {
            // Clients repeat refused queries themselves.
            if turn == count && refusal.is_some() {
                break;
            }
            let server = conf.servers[first.wrapping_add(turn) % count];
            let (sent_at, query) = (Instant::now(), query.clone());
            asked.spawn(async move {
                let answer = contain(exchange::ask(server, &query, transport)).await;
                (turn, server, answer.map_err(io::Error::other).flatten())
            });
            let patience = if turn + 1 == turns {
                conf.timeout
            } else if turn + 1 < count && is_silent(self.health.lock().get(&server)) {
                HEAD_START
            } else {
                conf.timeout * 9 / 10
            };
            loop {
                let Ok(ended) = timeout_at(sent_at + patience, asked.join_next()).await else {
                    // Otherwise, a server that is slower than the head start would stay silent for ever.
                    if patience != HEAD_START {
                        self.note_timeout(server, sent_at);
                    }
                    break;
                };
                let (ended_turn, server, result) = ended?.ok()?;
                match self.note_result(server, result) {
                    Some(answer) if is_refusal(&answer) => refusal = Some(answer),
                    Some(answer) => return Some(answer),
                    None => {}
                }
                if ended_turn == turn {
                    break;
                }
            }
        }
        // A server that had only a head start may still answer.
        while let Ok(Some(Ok((_, server, result)))) = timeout_at(deadline, asked.join_next()).await {
            if let Some(answer) = self.note_result(server, result).filter(|answer| !is_refusal(answer)) {
                return Some(answer);
            }
        }
        refusal
    }

    fn note_timeout(&self, server: SocketAddr, sent_at: Instant) {
        tracing::debug!(%server, "a DNS resolver of the host does not answer in time");
        let mut health = self.health.lock();
        let has_answered = matches!(health.get(&server), Some(Health::AnsweredAt(at)) if *at > sent_at);
        if !has_answered && !is_silent(health.get(&server)) {
            health.insert(server, Health::SilentSince(Instant::now()));
        }
    }

    /// Returns the answer, if the result is one.
    fn note_result(&self, server: SocketAddr, result: io::Result<Vec<u8>>) -> Option<Vec<u8>> {
        match &result {
            Ok(_) => drop(self.health.lock().insert(server, Health::AnsweredAt(Instant::now()))),
            Err(error) => {
                tracing::debug!(%server, error = chain(error), "cannot ask a DNS resolver of the host")
            }
        }
        result.ok()
    }
}

fn is_silent(health: Option<&Health>) -> bool {
    matches!(health, Some(Health::SilentSince(since)) if since.elapsed() < SILENCE)
}

/// Whether the answer is SERVFAIL, NOTIMP or REFUSED, so that the next upstream should be tried.
fn is_refusal(answer: &[u8]) -> bool {
    let codes = [Code::ServerFailure, Code::NotImplemented, Code::Refused].map(|code| code as u16);
    read_u16(answer, 2).is_none_or(|flags| codes.contains(&(flags & RCODE)))
}
