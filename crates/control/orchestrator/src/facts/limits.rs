//! The limits of a rollout: the update policy with percentages converted to numbers and contradictions resolved.

use model::{OnDrain, RevisionNumber, Service, ServiceSpec, UpdateOrder};
use store::{Observations, State};

use crate::facts::wanted::{Wanted, wanted};

/// The limits that a rollout of a service observes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RolloutLimits {
    /// The wanted number of slots.
    pub wanted: u32,
    /// How many slots may have an outdated and a new live replica at the same time.
    pub max_surge: u32,
    pub max_unavailable: u32,
    pub order: UpdateOrder,
    /// Whether the replicas replicate each other, or those of one of the revisions have a primary.
    pub has_members: bool,
}

impl RolloutLimits {
    /// Converts the update policy of a service. Some policies cannot be followed exactly, mostly because a percentage
    /// of few replicas is rounded to 0:
    /// - Start-first without surge becomes stop-first if `max_unavailable` allows it, and otherwise surges by one.
    /// - Stop-first with `max_unavailable` 0 uses 1. Its purpose is that a slot never has two running replicas (a host
    ///   port, a single writer), which takes precedence over availability.
    /// - If the running or the target revision has `onPartition: stop` or writes to a volume, the order is stop-first
    ///   whatever the policy says, so that a slot never has two running replicas. The policy may be older or newer than
    ///   that revision.
    /// - Members stop first, and one at a time.
    ///
    /// Only a plan applies [`model::UpdatePolicy::runs_alone`], because that needs the reports of nodes.
    ///
    /// For a global service, `wanted` includes the nodes that turn out to be unable to take their replica.
    pub fn of(state: &State, service: &Service) -> RolloutLimits {
        let placed =
            state.replicas_of(&service.key).filter(|replica| replica.node.is_some() && replica.run.is_none());
        let running = placed.map(|replica| replica.revision);
        let unobserved = Observations::default();
        let wanted = wanted(state, &unobserved, service, service.revision);
        RolloutLimits::with_revisions(state, service, &wanted, running.chain([service.revision]))
    }

    /// Converts the policy for a service of which these revisions run or are to run.
    pub(crate) fn with_revisions(
        state: &State,
        service: &Service,
        wanted: &Wanted<'_>,
        revisions: impl Iterator<Item = RevisionNumber>,
    ) -> RolloutLimits {
        let (mut runs_once, mut has_members) = (false, service.spec.has_members());
        for revision in revisions.filter_map(|number| state.revision(&service.key, number)) {
            runs_once |= revision.template.runs_once();
            has_members |= revision.template.main.health.primary.is_some();
        }
        let limits = RolloutLimits::of_policy(service, wanted);
        match (has_members, runs_once) {
            (true, _) => RolloutLimits { max_unavailable: 1, has_members, ..limits }.stop_first(),
            (false, true) => limits.stop_first(),
            (false, false) => limits,
        }
    }

    /// Converts the policy for one track of a staged rollout. It always starts first, because the scheduler could not
    /// tell which replica of a slot frees its resources.
    pub(crate) fn of_track(service: &Service, wanted: &Wanted<'_>) -> RolloutLimits {
        let limits = RolloutLimits::of_policy(service, wanted);
        RolloutLimits { max_surge: limits.max_surge.max(1), order: UpdateOrder::StartFirst, ..limits }
    }

    fn of_policy(service: &Service, wanted: &Wanted<'_>) -> RolloutLimits {
        let (size, wanted) = (wanted.size, wanted.slots.len() as u32);
        let policy = &service.spec.update;
        let max_surge = policy.max_surge.of_rounded_up(size);
        let max_unavailable = policy.max_unavailable.of_rounded_down(size).min(wanted);
        let limits =
            RolloutLimits { wanted, max_surge, max_unavailable, order: policy.order, has_members: false };
        match policy.order {
            UpdateOrder::StartFirst if max_surge == 0 && max_unavailable > 0 => limits.stop_first(),
            UpdateOrder::StartFirst => RolloutLimits { max_surge: max_surge.max(1), ..limits },
            UpdateOrder::StopFirst => limits.stop_first(),
        }
    }

    pub(super) fn stop_first(self) -> RolloutLimits {
        let max_unavailable = self.max_unavailable.max(1).min(self.wanted);
        RolloutLimits { max_surge: 0, max_unavailable, order: UpdateOrder::StopFirst, ..self }
    }

    /// Whether a drain stops a replica without waiting for its successor, because other members continue.
    pub fn drains_in_place(&self, spec: &ServiceSpec) -> bool {
        self.has_members && self.wanted > 1 && spec.on_drain == OnDrain::Wait
    }

    /// The number of replicas that must stay available.
    pub fn must_be_available(&self) -> u32 {
        self.wanted - self.max_unavailable
    }

    /// The number of replicas that stop-first prepares in advance: as many as may be replaced at the same time. The
    /// order of members is not known in advance, because the primary can change.
    pub(crate) fn prepared_ahead(&self) -> u32 {
        if self.has_members { self.wanted } else { self.max_unavailable.max(1) }
    }
}
