//! The requirements of a replica for its node: resources, and the feature level of the agent.

use model::{FeatureLevel, ReplicaTemplate, RevisionNumber, Service};
use store::State;

use crate::Amount;

/// The requirements of the replicas of one revision, or of the attempts of one run.
#[derive(Clone, Copy, Default)]
pub(crate) struct Demand {
    pub(crate) needs: FeatureLevel,
    pub(crate) wants: Amount,
}

impl Demand {
    pub(crate) fn of(
        state: &State,
        service: &Service,
        revision: RevisionNumber,
        template: &ReplicaTemplate,
    ) -> Demand {
        // The node enforces the rules about callers of the service, and those against the role `ci`.
        let policy = state.allow_from(service).map_or(FeatureLevel::FIRST, |_| FeatureLevel::NETWORK_POLICY);
        let is_restricted = state.restriction(&service.key, revision).is_some_and(|one| one.can_refuse());
        let policy = if is_restricted { FeatureLevel::RESTRICTED_NAMESPACES } else { policy };
        // Older agents cannot write the subfolders of configs and secrets.
        let contents = template.value_refs().filter_map(|used| state.value_sets().content(used.content?));
        let needs =
            contents.map(|content| model::value_set::needs(&content.values)).fold(policy, FeatureLevel::max);
        Demand { needs: template.needs().max(needs), wants: template.reserved() }
    }
}
