//! The leader's knowledge of the primary of a service, for the directory. It chooses none: the replicas report their roles.

use std::net::Ipv4Addr;

use model::{Desired, Replica, ReplicaRole, Service};

use crate::{Codec, Manager};

impl<C: Codec> Manager<C> {
    pub(crate) fn role(&self, replica: &Replica) -> ReplicaRole {
        let is_primary = self.observed.replica(replica.id).is_some_and(|seen| seen.is_primary);
        self.state.template_of(replica).map_or(ReplicaRole::Unchecked, |template| template.role(is_primary))
    }

    /// See [`model::ListedService::needs_primary`].
    pub(crate) fn needs_primary(&self, service: &Service) -> bool {
        let mut staying = self
            .state
            .replicas_of(&service.key)
            .filter(|it| it.desired != Desired::Stopped && it.run.is_none());
        service.halt().is_none() && staying.any(|replica| self.role(replica) != ReplicaRole::Unchecked)
    }

    /// Returns the listed replica that has claimed the role last. An earlier claim is outdated, or that of a former
    /// primary which was cut off from the others.
    pub(crate) fn latest_primary(&self, service: &Service) -> Option<Ipv4Addr> {
        let claims = self.state.replicas_of(&service.key).filter_map(|replica| {
            let since = self.observed.replica(replica.id)?.primary_since()?;
            Some((since, self.listed_unless_down(replica)?.address))
        });
        claims.max().map(|(_, address)| address)
    }
}
