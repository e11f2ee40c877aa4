//! Finds the hosts that learn the addresses of clients (`firewall/clients.rs`).
//!
//! A probe is an echo request in the form of a client's first packet. A host does not answer it if it has an earlier
//! version, or if a firewall drops VXLAN inside WireGuard. Its sandboxes then get the connections without the address.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    net::Ipv4Addr,
    time::{Duration, Instant},
};

use crate::{Echo, OUTSIDER_TTL, Peer, Subnet, firewall::clients::MARK};

/// The time for which an answer counts. It covers two lost probes of a caller that probes every five seconds.
const VALIDITY: Duration = Duration::from_secs(12);

pub(crate) struct Probes {
    echo: Echo,
    began: Option<Instant>,
    /// The times of the last answers, by gateway.
    answers: BTreeMap<Ipv4Addr, Instant>,
}

impl Probes {
    pub(crate) fn open() -> io::Result<Probes> {
        Ok(Probes { echo: Echo::marked(MARK, OUTSIDER_TTL)?, began: None, answers: BTreeMap::new() })
    }

    /// Probes the peers without waiting, and returns the subnets of those that have answered lately. `None` while
    /// answers to the first probes may be on their way.
    pub(crate) fn repeat(&mut self, peers: &[Peer]) -> Option<BTreeSet<Subnet>> {
        let now = Instant::now();
        // The answers to other sockets may have filled the buffer.
        self.collect(now);
        for peer in peers {
            if let Err(error) = self.echo.ask(peer.subnet.gateway()) {
                tracing::debug!(%error, peer = %peer.address, "cannot send a probe");
            }
        }
        self.collect(now);
        self.answers.retain(|_, answered| now - *answered < VALIDITY);
        let subnets = peers.iter().map(|peer| peer.subnet);
        let answering =
            BTreeSet::from_iter(subnets.filter(|subnet| self.answers.contains_key(&subnet.gateway())));
        let has_waited = now - *self.began.get_or_insert(now) > Duration::from_secs(1);
        (has_waited || answering.len() == peers.len()).then_some(answering)
    }

    fn collect(&mut self, now: Instant) {
        self.answers.extend(self.echo.answers().into_iter().flatten().map(|(gateway, _)| (gateway, now)));
    }
}
