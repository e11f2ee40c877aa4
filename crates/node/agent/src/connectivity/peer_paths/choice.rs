//! Decides when the addresses of one node are probed, and which one is used. Pure.

use std::{
    collections::BTreeSet,
    net::{Ipv4Addr, SocketAddrV4},
    time::{Duration, Instant},
};

use backoff::Backoff;
use model::is_public;
use network::{Overlay, PeerPath, Reach};

/// The pauses between probes while pings fail. They grow after each [`USELESS_PROBES`] probes without any answer.
const RETRIES: Backoff = Backoff::from_secs(2, 30);

/// The time after which demoted addresses get another chance. It grows, because a failure interrupts the traffic.
const DEMOTIONS: Backoff = Backoff::from_secs(600, 30 * 86_400);

/// The pauses between looks for a better address. They grow, because providers take packets to foreign private
/// addresses for a scan.
const IMPROVEMENTS: Backoff = Backoff::from_secs(5, 3_600);

/// Two nodes whose every call comes from a new address would otherwise probe each other without a pause.
const MIN_PAUSE: Duration = Duration::from_millis(500);

/// The time for which a call shows that the agent of the node runs.
const CALL_LIFETIME: Duration = Duration::from_secs(10);

/// The number of probes after which an address counts as one with TCP, but without UDP.
const USELESS_PROBES: u32 = 5;

/// ```text
///           due                    result
/// Idle ──────────▶ Running ───────────────▶ Idle
///                          └──────────────▶ FoundWorse: the next probe confirms or refutes it
/// ```
#[derive(Debug)]
pub(super) struct Choice {
    pub(super) listed: Ipv4Addr,
    pub(super) path: PeerPath,
    state: State,
    /// The candidates of the last probe, the best first.
    probed: Vec<Ipv4Addr>,
    ended_at: Option<Instant>,
    counts: Counts,
    last_call: Option<Call>,
    demotions: Demotions,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Idle,
    /// The last probe has found only a worse address than the one that carries pings. That may have been chance.
    FoundWorse,
    Running(Purpose),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Purpose {
    /// Pings failed at the start of the probe.
    Repair,
    /// Pings worked, and another address may be better.
    Improve,
    /// The same, after [`State::FoundWorse`].
    Confirm,
}

/// Numbers of probes in a row.
#[derive(Debug, Default)]
struct Counts {
    /// With the same candidates, since pings last failed.
    repeated: u32,
    /// Without any answer.
    silent: u32,
    /// With an answer at the address in use, although pings fail.
    useless: u32,
}

/// A connection from the agent of the node.
#[derive(Clone, Copy, Debug)]
struct Call {
    at: Instant,
    from: Ipv4Addr,
}

/// The addresses that have answered probes but no pings.
#[derive(Debug, Default)]
struct Demotions {
    /// The latest last.
    addresses: Vec<Ipv4Addr>,
    until: Option<Instant>,
    expirations: u32,
}

impl Demotions {
    fn add(&mut self, now: Instant, address: Ipv4Addr) {
        self.addresses.retain(|other| *other != address);
        self.addresses.push(address);
        self.until = Some(now + DEMOTIONS.pause_after(1 + 3 * self.expirations));
    }

    fn expire(&mut self, now: Instant) {
        if self.until.take_if(|until| *until <= now).is_some() {
            self.addresses.clear();
            self.expirations += 1;
        }
    }
}

/// Whether pings to the node succeed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Pings {
    Work,
    Fail,
}

pub(super) struct Probe {
    /// The best first.
    pub(super) candidates: Vec<Ipv4Addr>,
    /// The destination of answers, in case no candidate works.
    pub(super) router: Option<SocketAddrV4>,
}

impl Choice {
    pub(super) fn new(listed: Ipv4Addr, path: PeerPath) -> Choice {
        Choice {
            listed,
            path,
            state: State::Idle,
            probed: Vec::new(),
            ended_at: None,
            counts: Counts::default(),
            last_call: None,
            demotions: Demotions::default(),
        }
    }

    /// Makes a probe due.
    pub(super) fn request_probe(&mut self) {
        self.probed.clear();
    }

    pub(super) fn was_called(&mut self, now: Instant, from: Ipv4Addr) {
        if from != self.listed {
            self.path.sources.extend([from]);
        }
        let is_back = self.recent_call(now).is_none();
        self.last_call = Some(Call { at: now, from });
        self.counts.silent = 0;
        if is_back && self.path.reach == Reach::Unknown {
            self.request_probe();
        }
    }

    fn recent_call(&self, now: Instant) -> Option<Call> {
        self.last_call.filter(|call| now - call.at < CALL_LIFETIME)
    }

    /// Returns a probe if one is due. `others` are the further addresses in the directory.
    pub(super) fn begin_probe(
        &mut self,
        now: Instant,
        others: &BTreeSet<Ipv4Addr>,
        pings: Pings,
    ) -> Option<Probe> {
        self.forget_former_sources(others);
        self.demotions.expire(now);
        if pings == Pings::Work {
            self.counts.useless = 0;
        }
        let purpose = match (self.state, pings) {
            (State::Running(_), _) => return None,
            (State::Idle | State::FoundWorse, Pings::Fail) => Purpose::Repair,
            (State::Idle, Pings::Work) => Purpose::Improve,
            (State::FoundWorse, Pings::Work) => Purpose::Confirm,
        };
        let all = BTreeSet::from_iter(others.iter().chain(&self.path.sources).chain([&self.listed]).copied());
        let mut candidates = Vec::from_iter(all);
        candidates.sort_by_key(|address| self.rank(*address));

        let is_new = candidates.iter().any(|address| !self.probed.contains(address))
            || candidates.first() != self.probed.first();
        let pause = match purpose {
            _ if is_new => Duration::ZERO,
            Purpose::Repair => RETRIES.pause_after(1 + self.counts.silent / USELESS_PROBES),
            Purpose::Improve if self.path.reach == Reach::Direct(candidates[0]) => return None,
            Purpose::Improve | Purpose::Confirm => IMPROVEMENTS.pause_after(self.counts.repeated),
        };
        if self.ended_at.is_some_and(|at| now - at < pause.max(MIN_PAUSE)) {
            return None;
        }
        self.counts.repeated =
            if is_new || purpose == Purpose::Repair { 1 } else { self.counts.repeated + 1 };
        self.probed.clone_from(&candidates);
        self.state = State::Running(purpose);
        Some(Probe { candidates, router: self.router(now) })
    }

    /// Former addresses go to strangers.
    fn forget_former_sources(&mut self, others: &BTreeSet<Ipv4Addr>) {
        let Some(latest) = self.last_call else { return };
        let reach = self.path.reach;
        self.path.sources.retain(|source| {
            *source == latest.from || others.contains(source) || reach == Reach::Direct(*source)
        });
    }

    fn router(&self, now: Instant) -> Option<SocketAddrV4> {
        let from = self.recent_call(now)?.from;
        Some(match self.path.reach {
            Reach::Answering(router) if *router.ip() == from => router,
            Reach::Answering(_) | Reach::Direct(_) | Reach::Unknown => SocketAddrV4::new(from, Overlay::PORT),
        })
    }

    /// A probe also fails while the other agent restarts, so only answers at another address end a path that works.
    pub(super) fn end_probe(&mut self, now: Instant, found: Reach) {
        let purpose = match std::mem::replace(&mut self.state, State::Idle) {
            State::Running(purpose) => purpose,
            // The node has left the directory and returned meanwhile.
            State::Idle | State::FoundWorse => Purpose::Improve,
        };
        self.ended_at = Some(now);
        let is_silent = found == Reach::Unknown && purpose == Purpose::Repair;
        self.counts.silent = if is_silent { self.counts.silent + 1 } else { 0 };
        match (purpose, self.path.reach, found) {
            (_, _, Reach::Unknown) => {}
            (Purpose::Repair, Reach::Direct(used), Reach::Direct(same)) if used == same => {
                self.counts.useless += 1;
                if self.counts.useless.is_multiple_of(USELESS_PROBES) {
                    self.demotions.add(now, used);
                }
            }
            (Purpose::Improve, Reach::Direct(used), Reach::Direct(other))
                if self.rank(used) < self.rank(other) =>
            {
                self.state = State::FoundWorse;
            }
            (Purpose::Improve | Purpose::Confirm, Reach::Direct(_), Reach::Answering(_)) => {}
            (_, Reach::Direct(_) | Reach::Answering(_) | Reach::Unknown, _) => self.path.reach = found,
        }
    }

    /// Lower is better. A VPN in 100.64.0.0/10 is often only for administrators, so a listed public address precedes it.
    fn rank(&self, address: Ipv4Addr) -> impl Ord + use<> {
        let is_listed = address == self.listed;
        let is_near = address.is_private() || is_listed && !is_public(address);
        (
            self.demotions.addresses.iter().position(|demoted| *demoted == address),
            !is_near,
            !is_listed,
            is_public(address),
            address,
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PUBLIC: Ipv4Addr = Ipv4Addr::new(198, 51, 100, 2);
    const PRIVATE: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 2);

    /// Runs a minute for each phase, with the addresses that carry TCP and UDP. Returns the result, and the number of
    /// probes in the last phase.
    fn choose(phases: &[[&[Ipv4Addr]; 2]]) -> (Reach, usize) {
        let (mut choice, mut now, mut probes) = (Choice::new(PUBLIC, PeerPath::default()), Instant::now(), 0);
        for [tcp, udp] in phases {
            probes = 0;
            for _ in 0..60 {
                now += Duration::from_secs(1);
                let works = udp.iter().any(|address| choice.path.reach == Reach::Direct(*address));
                if let Some(probe) =
                    choice.begin_probe(now, &[PRIVATE].into(), if works { Pings::Work } else { Pings::Fail })
                {
                    let found = probe.candidates.into_iter().find(|address| tcp.contains(address));
                    choice.end_probe(now, found.map_or(Reach::Unknown, Reach::Direct));
                    probes += 1;
                }
            }
        }
        (choice.path.reach, probes)
    }

    #[test]
    fn private_address_is_used_whenever_it_carries_packets() {
        let (both, public) = (&[PUBLIC, PRIVATE][..], &[PUBLIC][..]);
        assert_eq!(choose(&[[both, both], [both, both]]), (Reach::Direct(PRIVATE), 0));
        assert_eq!(choose(&[[both, both], [public, public]]).0, Reach::Direct(PUBLIC));
        assert_eq!(choose(&[[public, public], [both, both]]).0, Reach::Direct(PRIVATE));
        assert_eq!(choose(&[[both, public], [both, public]]), (Reach::Direct(PUBLIC), 0));
    }

    #[test]
    fn private_address_returns_after_a_passing_loss_of_udp_and_a_dead_node_is_rarely_probed() {
        let both = &[PUBLIC, PRIVATE][..];
        let phases = [vec![[both, &[PUBLIC]]], vec![[both, both]; 11]].concat();
        assert_eq!(choose(&phases).0, Reach::Direct(PRIVATE));
        assert_eq!(choose(&[[&[][..]; 2]; 9]).1, 2);
    }

    #[test]
    fn stopped_agent_keeps_its_path() {
        assert_eq!(choose(&[[&[PUBLIC], &[PUBLIC]], [&[], &[PUBLIC]]]).0, Reach::Direct(PUBLIC));
    }
}
