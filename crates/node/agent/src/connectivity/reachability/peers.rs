//! Decides which hosts to ping, and which are unreachable. Pure.
//!
//! A host that answers is pinged every [`PING_INTERVAL`]. After a missing answer the ping is repeated every
//! [`RETRY_INTERVAL`]. After [`MAX_UNANSWERED`] pings, at most 1.5 s after its loss, the host is unreachable. The
//! decision depends on the number of pings and not on time, so that an agent that was paused does not suspect other
//! hosts.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::Ipv4Addr,
    time::{Duration, Instant},
};

use model::{NodeId, Subnet};
use network::Abandon;

use super::connections::ConnectionStep;

const PING_INTERVAL: Duration = Duration::from_millis(700);
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
const MAX_UNANSWERED: u32 = 4;

/// The time from the detection until connections that are not established are dropped, and the interval at which this
/// is repeated. The repetition covers connections that were opened before the load balancer changed.
const ABANDON_FIRST: Duration = Duration::from_millis(100);
const ABANDON_AGAIN: Duration = Duration::from_millis(700);
/// The time from the detection until established connections are dropped too. They should survive a short interruption
/// of the network or a paused virtual machine.
const ABANDON_ALL: Duration = Duration::from_millis(3_500);
/// The time from the detection until the last repetition.
const ABANDON_LAST: Duration = Duration::from_millis(5_000);
/// The number of answers of a host that returns after which its ends of dropped connections are reset.
const RESETS: u32 = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Send a ping to this address.
    Ping(Ipv4Addr),
    Connections(ConnectionStep),
}

#[derive(Debug, Default)]
pub(super) struct Peers {
    /// The hosts that answered an earlier agent.
    answered_before: BTreeSet<NodeId>,
    peers: BTreeMap<NodeId, Peer>,
    /// Steps for hosts that answered, or that were removed.
    due: Vec<ConnectionStep>,
}

#[derive(Debug)]
struct Peer {
    subnet: Subnet,
    /// The time of the next ping.
    ping_at: Instant,
    /// The number of pings since the last answer.
    unanswered: u32,
    /// A host that has never answered may have a firewall that drops pings, so its connections are not dropped.
    has_answered: bool,
    outage: Option<Outage>,
    /// The remaining resets of connections that were dropped in the last outage.
    resets: u32,
}

#[derive(Clone, Copy, Debug)]
struct Outage {
    since: Instant,
    /// `None` after the last repetition.
    abandon_at: Option<Instant>,
}

impl Peers {
    pub(super) fn new(answered_before: BTreeSet<NodeId>) -> Peers {
        Peers { answered_before, ..Peers::default() }
    }

    /// Replaces the set of monitored hosts.
    pub(super) fn replace(&mut self, now: Instant, subnets: &BTreeMap<NodeId, Subnet>) {
        let before = std::mem::take(&mut self.peers);
        for (node, peer) in before {
            if subnets.get(&node) == Some(&peer.subnet) {
                self.peers.insert(node, peer);
            } else if peer.outage.is_some() || peer.resets > 0 {
                let last = ConnectionStep::Abandon(peer.subnet, Abandon::All);
                self.due.extend([last, ConnectionStep::Forget(peer.subnet)]);
            }
        }
        for (node, subnet) in subnets {
            self.peers.entry(*node).or_insert(Peer {
                subnet: *subnet,
                ping_at: now,
                unanswered: 0,
                has_answered: self.answered_before.contains(node),
                outage: None,
                resets: 0,
            });
        }
    }

    /// Handles an answer from this address.
    pub(super) fn answer(&mut self, now: Instant, address: Ipv4Addr) {
        for peer in self.peers.values_mut().filter(|peer| peer.subnet.gateway() == address) {
            if peer.unanswered > 0 {
                peer.ping_at = now + PING_INTERVAL;
            }
            if peer.outage.is_some() {
                peer.resets = RESETS;
            }
            if peer.resets > 0 {
                self.due.push(ConnectionStep::ResetReturned(peer.subnet));
                peer.resets -= 1;
                if peer.resets == 0 {
                    self.due.push(ConnectionStep::Forget(peer.subnet));
                }
            }
            (peer.unanswered, peer.has_answered, peer.outage) = (0, true, None);
        }
    }

    /// Returns all steps that are due.
    pub(super) fn step(&mut self, now: Instant) -> Vec<Step> {
        let mut steps: Vec<Step> = self.due.drain(..).map(Step::Connections).collect();
        for peer in self.peers.values_mut() {
            peer.step(now, &mut steps);
        }
        steps
    }

    /// Returns the time of the next step.
    pub(super) fn next(&self) -> Option<Instant> {
        let abandon_at = |peer: &Peer| peer.outage.and_then(|outage| outage.abandon_at);
        self.peers.values().flat_map(|peer| [Some(peer.ping_at), abandon_at(peer)]).flatten().min()
    }

    /// Returns the hosts that have ever answered.
    pub(super) fn answered(&self) -> BTreeSet<NodeId> {
        self.peers.iter().filter(|(_, peer)| peer.has_answered).map(|(node, _)| *node).collect()
    }

    /// Returns the hosts that do not answer, or whose replicas do not. Only the replicas can vouch for a host that has
    /// never answered.
    pub(super) fn unreachable(&self, replicas_answer: &BTreeMap<NodeId, bool>) -> BTreeSet<NodeId> {
        let is_reached = |node, peer: &Peer| {
            peer.outage.is_none()
                && replicas_answer.get(node).copied().unwrap_or(peer.unanswered <= MAX_UNANSWERED)
        };
        self.peers.iter().filter(|(node, peer)| !is_reached(*node, peer)).map(|(node, _)| *node).collect()
    }
}

impl Peer {
    fn step(&mut self, now: Instant, steps: &mut Vec<Step>) {
        if self.ping_at <= now {
            if self.has_answered && self.unanswered >= MAX_UNANSWERED && self.outage.is_none() {
                self.outage = Some(Outage { since: now, abandon_at: Some(now + ABANDON_FIRST) });
            }
            steps.push(Step::Ping(self.subnet.gateway()));
            self.unanswered = self.unanswered.saturating_add(1);
            let hurry = self.has_answered && self.outage.is_none();
            self.ping_at = now + if hurry { RETRY_INTERVAL } else { PING_INTERVAL };
        }
        let Some(outage) = &mut self.outage else { return };
        if outage.abandon_at.is_none_or(|at| now < at) {
            return;
        }
        let which = match now >= outage.since + ABANDON_ALL {
            true => Abandon::All,
            false => Abandon::Unestablished,
        };
        outage.abandon_at = Some(now + ABANDON_AGAIN).filter(|next| *next <= outage.since + ABANDON_LAST);
        steps.push(Step::Connections(ConnectionStep::Abandon(self.subnet, which)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOST: NodeId = NodeId(7);

    fn subnet() -> Subnet {
        "10.64.2.0/23".parse().unwrap()
    }

    /// Runs all steps until `end`, in milliseconds. Pings are answered immediately if `answers` is true.
    struct Run {
        start: Instant,
        peers: Peers,
        now: u64,
    }

    impl Run {
        fn new() -> Run {
            let (start, mut peers) = (Instant::now(), Peers::default());
            peers.replace(start, &BTreeMap::from([(HOST, subnet())]));
            Run { start, peers, now: 0 }
        }

        fn until(&mut self, end: u64, answers: bool) -> Vec<(u64, Step)> {
            let mut steps = Vec::new();
            while let Some(next) = self.peers.next().map(|at| (at - self.start).as_millis() as u64) {
                if next > end {
                    break;
                }
                self.now = next;
                let now = self.start + Duration::from_millis(next);
                for step in self.peers.step(now) {
                    steps.push((next, step));
                    if let (Step::Ping(address), true) = (step, answers) {
                        self.peers.answer(now, address);
                    }
                }
            }
            steps
        }

        fn unreachable_since(&mut self, end: u64) -> Option<u64> {
            let begin = self.now;
            (begin..=end).find(|at| {
                self.until(*at, false);
                !self.peers.unreachable(&BTreeMap::new()).is_empty()
            })
        }
    }

    #[test]
    fn detects_a_lost_host_within_1500_ms_and_pings_rarely_before() {
        let mut run = Run::new();
        let pings = run.until(70_000, true).into_iter().filter(|(_, step)| matches!(step, Step::Ping(_)));
        assert_eq!(pings.count(), 101);
        assert!(run.peers.unreachable(&BTreeMap::new()).is_empty());
        let last_answer = run.now;
        let unreachable = run.unreachable_since(80_000).unwrap();
        assert!(unreachable - last_answer <= 1_500, "{unreachable} - {last_answer}");
    }

    #[test]
    fn a_host_that_answers_again_is_reachable() {
        let mut run = Run::new();
        run.until(1_000, true);
        run.unreachable_since(5_000).unwrap();
        run.until(run.now + 700, true);
        assert!(run.peers.unreachable(&BTreeMap::new()).is_empty());
    }

    #[test]
    fn a_host_that_never_answered_is_unreachable_unless_its_replicas_answer() {
        let mut run = Run::new();
        assert_eq!(run.unreachable_since(60_000), Some(2_800));
        assert_eq!(run.peers.unreachable(&BTreeMap::from([(HOST, true)])), BTreeSet::new());
    }

    #[test]
    fn a_host_that_answered_the_previous_agent_can_be_unreachable() {
        let mut run = Run::new();
        run.until(1_000, true);
        let mut restarted = Run::new();
        restarted.peers = Peers::new(run.peers.answered());
        restarted.peers.replace(restarted.start, &BTreeMap::from([(HOST, subnet())]));
        assert!(restarted.unreachable_since(1_500).is_some());
    }

    #[test]
    fn an_agent_that_was_paused_reports_no_unreachable_hosts() {
        let mut run = Run::new();
        run.until(1_000, true);
        let late = run.start + Duration::from_secs(60);
        run.peers.step(late);
        assert!(run.peers.unreachable(&BTreeMap::new()).is_empty());
    }

    #[test]
    fn drops_established_connections_later_and_resets_the_rest_when_the_host_returns() {
        let mut run = Run::new();
        run.until(1_000, true);
        let unreachable = run.unreachable_since(5_000).unwrap();
        let abandoned = |(at, step): (u64, Step)| match step {
            Step::Connections(ConnectionStep::Abandon(of, which)) if of == subnet() => {
                Some((at - unreachable, which))
            }
            _ => None,
        };
        let steps: Vec<_> = run.until(60_000, false).into_iter().filter_map(abandoned).collect();
        let first = steps.iter().position(|(_, which)| *which == Abandon::All).unwrap();
        assert_eq!(steps[0], (100, Abandon::Unestablished));
        assert!((3_500..4_300).contains(&steps[first].0), "{steps:?}");
        assert!(steps[first..].iter().all(|(_, which)| *which == Abandon::All), "{steps:?}");
        assert!((2..=3).contains(&(steps.len() - first)), "{steps:?}");

        let returned: Vec<Step> = run.until(70_000, true).into_iter().map(|(_, step)| step).collect();
        let of_connections = returned.into_iter().filter(|step| matches!(step, Step::Connections(_)));
        let reset = ConnectionStep::ResetReturned(subnet());
        let expected = [reset, reset, reset, ConnectionStep::Forget(subnet())].map(Step::Connections);
        assert_eq!(of_connections.collect::<Vec<_>>(), expected);
    }

    #[test]
    fn drops_all_connections_with_an_unreachable_host_that_leaves_the_cluster() {
        let mut run = Run::new();
        run.until(1_000, true);
        run.unreachable_since(5_000).unwrap();
        let now = run.start + Duration::from_millis(run.now);
        run.peers.replace(now, &BTreeMap::new());
        let last = [ConnectionStep::Abandon(subnet(), Abandon::All), ConnectionStep::Forget(subnet())];
        assert_eq!(run.peers.step(now), last.map(Step::Connections));
        assert_eq!(run.peers.next(), None);
    }
}
