//! The engine of a replicated database, which chooses its primary, and the rules for that primary: updates stop it last,
//! no load balancer has a second endpoint beside it, and none keeps a predecessor that was cut off.

use model::{Desired, Millis, ReplicaId, Service, StopReason, Timestamp};
use store::{State, Step};

use crate::{Exemption, plan::DATABASE, world::World};

/// The time within which a leader learns of a new primary: a probe and a report.
const NOTICED_WITHIN: Millis = Millis(10_000);

/// The time for which the members miss a primary that is cut off before they elect another one.
const ELECTION_AFTER: Millis = Millis(4_000);
/// The time for which a deposed primary keeps its role after the partition. The engine lets it acknowledge no write.
const STEPS_DOWN_AFTER: Millis = Millis(10_000);
/// The time for which a member that has stepped down catches up, before it can be elected again.
const REJOINS_AFTER: Millis = Millis(6_000);
/// The time within which connected nodes follow an election: a probe, a report, and an update of the directory.
const FOLLOWED_WITHIN: Millis = Millis(5_000);

#[derive(Debug, Default)]
pub(crate) struct Primary {
    /// The member that has the role, and the time of its election.
    elected: Option<(ReplicaId, Timestamp)>,
    /// The time since which that member is cut off.
    missed_since: Option<Timestamp>,
    /// Its predecessor, which was cut off and still claims the role.
    deposed: Option<ReplicaId>,
    /// The last member that has stepped down, and the time of that.
    stepped_down: Option<(ReplicaId, Timestamp)>,
}

impl Primary {
    pub(crate) fn is(&self, member: ReplicaId) -> bool {
        self.elected.is_some_and(|(id, _)| id == member)
    }

    /// Notes a new process of a member. Only the earlier one could believe that it was still the primary.
    pub(crate) fn note_start(&mut self, member: ReplicaId, now: Timestamp) {
        if self.deposed.take_if(|id| *id == member).is_some() {
            self.stepped_down = Some((member, now));
        }
    }
}

impl World {
    /// Answers the check for the primary. The first member that is asked takes over from one that has ended or is cut off.
    pub(crate) fn claims_role(&mut self, member: ReplicaId) -> bool {
        let now = self.cx.now;
        // `None` unless the member works.
        let cut_off_until = |id| {
            self.nodes.iter().find_map(|node| {
                let program = node.host.main_of(id)?;
                (!program.is_ending && program.lifecycle.is_ready(self.cx.calm, now))
                    .then_some(node.unreachable_until)
            })
        };
        let Primary { elected, missed_since, deposed, stepped_down } = &mut self.primary;
        let steps_down =
            deposed.take_if(|id| cut_off_until(*id).is_none_or(|until| until + STEPS_DOWN_AFTER <= now));
        *stepped_down = steps_down.map(|id| (id, now)).or(*stepped_down);
        let is_behind = *deposed == Some(member)
            || stepped_down.is_some_and(|(id, at)| id == member && now < at + REJOINS_AFTER);
        elected.take_if(|(id, _)| cut_off_until(*id).is_none());
        let is_missed = elected.is_some_and(|(id, _)| cut_off_until(id) > Some(now));
        *missed_since = is_missed.then(|| missed_since.unwrap_or(now));
        let is_vacant = elected.is_none() || missed_since.is_some_and(|since| since + ELECTION_AFTER <= now);
        if is_vacant && !is_behind && cut_off_until(member).is_some_and(|until| until <= now) {
            *deposed = elected.replace((member, now)).map(|(id, _)| id).or(*deposed);
            *missed_since = None;
            self.cx.log(format_args!("{member} is elected; {deposed:?} still claims the role"));
        }
        *deposed == Some(member) || self.primary.is(member)
    }

    pub(super) fn check_primary_is_last(&mut self, before: &State, service: &Service, steps: &[Step]) {
        let Some((primary, since)) = self.primary.elected else { return };
        let is_replaced = |step: &Step| matches!(step, Step::Stop { id, reason: StopReason::Replaced { .. } } if *id == primary);
        let runs = self.nodes.iter().any(|node| node.host.main_of(primary).is_some());
        if !steps.iter().any(is_replaced) || !runs || self.cx.now.since(since) < NOTICED_WITHIN {
            return;
        }
        let mut others = before.replicas_of(&service.key).filter(|other| other.id != primary);
        let revision = before.replica(primary).map(|replica| replica.revision);
        if others.any(|other| other.desired == Desired::Running && Some(other.revision) == revision) {
            self.cx.violate("updates stop the primary last", format!("{}: {primary}", service.key));
        }
    }

    pub(super) fn check_single_primary(&mut self, node: usize) {
        let mut ports = self.nodes[node].host.in_force.iter();
        if ports.any(|it| u64::from(it.port) == 8_000 + DATABASE && it.backends.len() > 1) {
            self.cx.violate("clients reach at most one primary", format!("node {node}"));
        }
        if let Some(deposed) = self.deposed_endpoint(node) {
            self.cx.violate("clients leave a deposed primary", format!("node {node} sends to {deposed}"));
        }
    }

    /// Returns the deposed primary if a node sends to it, although the leader has had the time to name its successor.
    fn deposed_endpoint(&self, node: usize) -> Option<ReplicaId> {
        let ((elected, since), deposed) = self.primary.elected.zip(self.primary.deposed)?;
        let address = self.nodes.iter().find_map(|node| node.host.sandboxes.get(&deposed))?;
        let its_node = self.nodes.iter().position(|node| node.host.main_of(elected).is_some())?;
        let leader = self.leading()?;
        let is_heard =
            |node| self.connected_server(node, FOLLOWED_WITHIN).is_some_and(|(at, _)| at == leader);
        let is_known = since + FOLLOWED_WITHIN <= self.cx.now && is_heard(its_node) && is_heard(node);
        let stored = self.logs.state_at(self.agreement.newest())?.replica(elected);
        let is_stopping = stored.is_none_or(|member| member.desired == Desired::Stopped);
        let is_wrong = is_known && self.nodes[node].host.sends_to(*address);
        (is_wrong && !self.cx.exempts(Exemption::StoppingPrimary, is_stopping)).then_some(deposed)
    }
}
