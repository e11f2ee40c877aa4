//! The engine of a replicated database, which chooses its primary, and the rules for that primary: updates stop it last,
//! and no load balancer has a second endpoint beside it.

use model::{Desired, Millis, ReplicaId, Service, StopReason, Timestamp};
use store::{State, Step};

use crate::{plan::DATABASE, world::World};

/// The time within which a leader learns of a new primary: a probe and a report.
const NOTICED_WITHIN: Millis = Millis(10_000);

/// The member that has the role, and the time of its election.
pub(crate) type Primary = Option<(ReplicaId, Timestamp)>;

impl World {
    /// Answers the check for the primary. The first member that is asked takes over from one that has ended.
    pub(crate) fn claims_role(&mut self, member: ReplicaId) -> bool {
        let works = |id| {
            let program = self.nodes.iter().find_map(|node| node.host.main_of(id));
            program.is_some_and(|it| !it.is_ending && it.lifecycle.is_ready(self.cx.calm, self.cx.now))
        };
        self.primary =
            self.primary.filter(|(id, _)| works(*id)).or(works(member).then_some((member, self.cx.now)));
        self.primary.is_some_and(|(id, _)| id == member)
    }

    pub(super) fn check_primary_is_last(&mut self, before: &State, service: &Service, steps: &[Step]) {
        let Some((primary, since)) = self.primary else { return };
        let is_replaced = |step: &Step| matches!(step, Step::Stop { id, reason: StopReason::Replaced { .. } } if *id == primary);
        if !steps.iter().any(is_replaced) || self.cx.now.since(since) < NOTICED_WITHIN {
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
    }
}
