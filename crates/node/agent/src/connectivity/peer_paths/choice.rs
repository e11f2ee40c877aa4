//! Decides when the addresses of one node are tested, and which one is used. Pure.

use std::{
    collections::BTreeSet,
    net::{Ipv4Addr, SocketAddrV4},
    time::{Duration, Instant},
};

use backoff::Backoff;
use model::is_public;
use network::{Overlay, PeerPath, Reach};

/// The pauses between tests while pings fail. They grow after each [`USELESS_TESTS`] tests without any answer.
const RETRIES: Backoff = Backoff::from_secs(2, 30);

/// The time after which demoted addresses get another chance. It grows, because a failure interrupts the traffic.
const DEMOTIONS: Backoff = Backoff::from_secs(600, 30 * 86_400);

/// The pauses between looks for a better address. They grow, because providers take packets to foreign private
/// addresses for a scan.
const IMPROVEMENTS: Backoff = Backoff::from_secs(5, 3_600);

/// Two nodes whose every call comes from a new address would otherwise test each other without a pause.
const MIN_PAUSE: Duration = Duration::from_millis(500);

/// The time for which a call shows that the agent of the node runs.
const CALL_LIFETIME: Duration = Duration::from_secs(10);

/// The number of tests after which an address counts as one with TCP, but without UDP.
const USELESS_TESTS: u32 = 5;

#[derive(Debug)]
pub(super) struct Choice {
    pub(super) listed: Ipv4Addr,
    pub(super) path: PeerPath,
    /// The candidates of the last test, the best first.
    tested: Vec<Ipv4Addr>,
    is_testing: bool,
    /// Whether pings failed at the start of the last test.
    was_cut_off: bool,
    ended_at: Option<Instant>,
    /// The number of tests with the same candidates since pings last failed.
    repetitions: u32,
    last_call: Option<(Instant, Ipv4Addr)>,
    silent_tests: u32,
    useless_tests: u32,
    /// Whether the last test has found only a worse address than the one that carries pings.
    was_worse: bool,
    /// The addresses that have answered tests but no pings, the latest last.
    demoted: Vec<Ipv4Addr>,
    demoted_until: Option<Instant>,
    pardons: u32,
}

pub(super) struct Test {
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
            tested: Vec::new(),
            is_testing: false,
            was_cut_off: false,
            ended_at: None,
            repetitions: 0,
            last_call: None,
            silent_tests: 0,
            useless_tests: 0,
            was_worse: false,
            demoted: Vec::new(),
            demoted_until: None,
            pardons: 0,
        }
    }

    /// Makes a test due.
    pub(super) fn doubt(&mut self) {
        self.tested.clear();
    }

    pub(super) fn was_called(&mut self, now: Instant, from: Ipv4Addr) {
        self.path.sources.extend(Some(from).filter(|from| *from != self.listed));
        let is_back = self.last_call.replace((now, from)).is_none_or(|(at, _)| now - at >= CALL_LIFETIME);
        self.silent_tests = 0;
        if is_back && self.path.reach == Reach::Unknown {
            self.doubt();
        }
    }

    /// Returns a test if one is due. `others` are the further addresses in the directory.
    pub(super) fn begin_test(
        &mut self,
        now: Instant,
        others: &BTreeSet<Ipv4Addr>,
        is_cut_off: bool,
    ) -> Option<Test> {
        if let Some((_, latest)) = self.last_call {
            // Former addresses go to strangers.
            let reach = self.path.reach;
            self.path
                .sources
                .retain(|it| *it == latest || others.contains(it) || reach == Reach::Direct(*it));
        }
        if self.demoted_until.take_if(|until| *until <= now).is_some() {
            self.demoted.clear();
            self.pardons += 1;
        }
        let all = BTreeSet::from_iter(others.iter().chain(&self.path.sources).chain([&self.listed]).copied());
        let mut candidates = Vec::from_iter(all);
        candidates.sort_by_key(|address| self.rank(*address));
        let has_passed = |pause| self.ended_at.is_none_or(|at| now - at >= pause);
        let is_new = candidates.iter().any(|it| !self.tested.contains(it))
            || candidates.first() != self.tested.first();
        let is_urgent =
            is_new || is_cut_off && has_passed(RETRIES.pause_after(1 + self.silent_tests / USELESS_TESTS));
        let may_improve = !is_cut_off
            && (self.was_worse || self.path.reach != Reach::Direct(candidates[0]))
            && has_passed(IMPROVEMENTS.pause_after(self.repetitions));
        self.useless_tests *= u32::from(is_cut_off);
        if self.is_testing || !has_passed(MIN_PAUSE) || !(is_urgent || may_improve) {
            return None;
        }
        self.repetitions = if is_urgent { 1 } else { self.repetitions + 1 };
        (self.tested, self.is_testing, self.was_cut_off) = (candidates.clone(), true, is_cut_off);
        let router = self.last_call.filter(|(at, _)| now - *at < CALL_LIFETIME).map(|(_, from)| {
            match self.path.reach {
                Reach::Answering(router) if *router.ip() == from => router,
                Reach::Answering(_) | Reach::Direct(_) | Reach::Unknown => {
                    SocketAddrV4::new(from, Overlay::PORT)
                }
            }
        });
        Some(Test { candidates, router })
    }

    /// A test also fails while the other agent restarts, so only answers at another address end a path that works.
    pub(super) fn end_test(&mut self, now: Instant, found: Reach) {
        (self.is_testing, self.ended_at) = (false, Some(now));
        self.silent_tests =
            if found == Reach::Unknown && self.was_cut_off { self.silent_tests + 1 } else { 0 };
        let may_be_chance = !std::mem::take(&mut self.was_worse) && !self.was_cut_off;
        match (self.path.reach, found) {
            (_, Reach::Unknown) => {}
            (Reach::Direct(used), _) if self.was_cut_off && found == self.path.reach => {
                self.useless_tests += 1;
                if self.useless_tests.is_multiple_of(USELESS_TESTS) {
                    self.demoted.retain(|address| *address != used);
                    self.demoted.push(used);
                    self.demoted_until = Some(now + DEMOTIONS.pause_after(1 + 3 * self.pardons));
                }
            }
            (Reach::Direct(used), Reach::Direct(other))
                if may_be_chance && self.rank(used) < self.rank(other) =>
            {
                self.was_worse = true
            }
            (Reach::Direct(_), Reach::Answering(_)) if !self.was_cut_off => {}
            (Reach::Direct(_) | Reach::Answering(_) | Reach::Unknown, _) => self.path.reach = found,
        }
    }

    /// Lower is better. A VPN in 100.64.0.0/10 is often only for administrators, so a listed public address precedes it.
    fn rank(&self, address: Ipv4Addr) -> impl Ord + use<> {
        let is_listed = address == self.listed;
        let is_near = address.is_private() || is_listed && !is_public(address);
        (self.demoted.iter().position(|it| *it == address), !is_near, !is_listed, is_public(address), address)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PUBLIC: Ipv4Addr = Ipv4Addr::new(198, 51, 100, 2);
    const PRIVATE: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 2);

    /// Runs a minute for each phase, with the addresses that carry TCP and UDP. Returns the result, and the number of
    /// tests in the last phase.
    fn choose(phases: &[[&[Ipv4Addr]; 2]]) -> (Reach, usize) {
        let (mut choice, mut now, mut tests) = (Choice::new(PUBLIC, PeerPath::default()), Instant::now(), 0);
        for [tcp, udp] in phases {
            tests = 0;
            for _ in 0..60 {
                now += Duration::from_secs(1);
                let works = udp.iter().any(|address| choice.path.reach == Reach::Direct(*address));
                if let Some(test) = choice.begin_test(now, &[PRIVATE].into(), !works) {
                    let found = test.candidates.into_iter().find(|address| tcp.contains(address));
                    choice.end_test(now, found.map_or(Reach::Unknown, Reach::Direct));
                    tests += 1;
                }
            }
        }
        (choice.path.reach, tests)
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
    fn private_address_returns_after_a_passing_loss_of_udp_and_a_dead_node_is_rarely_tested() {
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
