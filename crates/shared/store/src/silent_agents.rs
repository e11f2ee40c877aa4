//! Tells a silent agent from a dead host. The replicas of the first still run, so they serve until others do.

use model::{Desired, FeatureLevel, Millis, Mode, Node, OnPartition, Replica, StopReason, Timestamp};

use crate::{Observations, State};

impl Observations {
    /// The time that nodes need to report a host that no longer answers them.
    pub const HOST_TEST: Millis = Millis::from_secs(20);

    /// Whether another node has reached the host of a node in its last tests.
    pub fn host_answers(&self, node: &Node, now: Timestamp) -> bool {
        let id = node.info.id;
        // Nodes do not test the others on their own machine.
        let Some(silent) = self.node(id).filter(|_| !node.info.address.is_loopback()) else { return false };
        self.nodes().any(|(other, report)| {
            let has_tested =
                report.since <= silent.since || now.since(report.since) >= Observations::HOST_TEST;
            let is_witness = self.is_ready(*other) && report.level >= FeatureLevel::REPAIRS && has_tested;
            is_witness && self.symptoms(*other).is_some_and(|symptoms| !symptoms.unreachable.contains(&id))
        })
    }

    /// Whether a replica keeps its endpoint although its node is down: it was ready, its host answers, no replica of
    /// another node is ready, and none has taken over its slot or its volumes. Leases and primaries have their own rules.
    pub fn outlasts_its_agent(&self, state: &State, replica: &Replica, now: Timestamp) -> bool {
        let node = |replica: &Replica| state.node(replica.node?);
        let is_ready =
            |replica: &Replica| self.replica(replica.id).is_some_and(|seen| seen.ready_since.is_some());
        let is_substitute = |other: &Replica| {
            let was_ready = self.replica(other.id).is_some_and(|seen| seen.timeline.ready.is_some());
            let has_taken_over = other.slot == replica.slot && was_ready;
            state.is_on_live_node(other)
                && other.run.is_none()
                && (has_taken_over || other.desired == Desired::Running && is_ready(other))
        };
        let is_wanted = state.service(&replica.service).is_some_and(|service| {
            let is_lost = matches!(replica.stop_reason, Some(StopReason::NodeDown { .. }));
            let is_kept =
                replica.desired == Desired::Running || is_lost && replica.revision == service.revision;
            is_kept
                && service.deleting_since.is_none()
                && (service.spec.replicas > 0 || service.spec.mode == Mode::Global)
        });
        let is_unfenced = state.template_of(replica).is_some_and(|template| {
            template.on_partition == OnPartition::Continue && template.main.health.primary.is_none()
        });
        is_wanted
            && !state.has_replaced_copy(replica)
            && is_unfenced
            && is_ready(replica)
            && node(replica).is_some_and(|it| it.down_since.is_some() && self.host_answers(it, now))
            && !state.replicas_of(&replica.service).any(|other| is_substitute(other))
    }
}
