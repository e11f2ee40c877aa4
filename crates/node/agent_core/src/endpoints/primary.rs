//! Leads the name of a service with [`model::Health::primary`] to the one replica that passes this check.
//!
//! If several pass, the leader names the one that began last ([`model::ListedService::primary`]). While the primary is not
//! ready, or its node does not answer, its connections stay open and new ones wait. They never go to a standby.

use std::{collections::BTreeMap, net::Ipv4Addr, sync::Arc};

use model::{Directory, ListedReplica, ReplicaRole, ServiceKey};

use super::{OwnReplica, ServiceEndpoints, Services, listed_members, own_members};

/// A replica of any node.
struct Located<'a> {
    replica: &'a ListedReplica,
    /// Whether its node does not answer this host.
    is_silent: bool,
}

/// Admits the primary of each service. The replicas are on nodes that answer this host, or on the others.
pub(super) fn choose_primaries<'a>(
    services: &mut Services,
    answering: impl Iterator<Item = &'a ListedReplica>,
    silent: impl Iterator<Item = &'a ListedReplica>,
) {
    let mut by_service: BTreeMap<&ServiceKey, Vec<Located<'_>>> = BTreeMap::new();
    for (replica, is_silent) in answering.map(|it| (it, false)).chain(silent.map(|it| (it, true))) {
        by_service.entry(&replica.service).or_default().push(Located { replica, is_silent });
    }
    for (key, replicas) in by_service {
        if let Some(service) = services.get_mut(key) {
            service.choose_primary(&replicas);
        }
    }
}

impl ServiceEndpoints {
    /// Admits the primary among all replicas of a service, and notes those whose connections have to end.
    fn choose_primary(&mut self, replicas: &[Located<'_>]) {
        let claims = replicas.iter().filter(|one| one.replica.role == ReplicaRole::Primary);
        let primary = claims.min_by_key(|Located { replica, is_silent }| {
            (Some(replica.address) != self.listed.primary, *is_silent, replica.address)
        });
        let chosen = primary.map(|primary| primary.replica.address);
        for Located { replica, .. } in replicas {
            match replica.role {
                ReplicaRole::Unchecked => {}
                ReplicaRole::Primary if chosen == Some(replica.address) => {}
                ReplicaRole::Primary | ReplicaRole::Standby => drop(self.demoted.insert(replica.address)),
            }
        }
        self.sole_primary =
            chosen.filter(|_| replicas.iter().all(|one| one.replica.role != ReplicaRole::Unchecked));
        if let Some(Located { replica, is_silent: false }) = primary.filter(|one| one.replica.is_ready) {
            self.slots.entry(replica.slot).or_default().insert(replica.address);
            self.revisions.insert(replica.address, replica.revision);
        }
    }

    /// Lets connections wait if the service lacks its primary. This host may notice that before the leader does.
    pub(super) fn hold_without_primary(&mut self) {
        if self.listed.needs_primary && self.revisions.is_empty() && self.unready.is_empty() {
            Arc::make_mut(&mut self.listed).holds = true;
        }
    }

    /// Whether a ready replica may get connections in its role.
    pub(crate) fn admits(&self, role: ReplicaRole, address: &Ipv4Addr) -> bool {
        role == ReplicaRole::Unchecked || self.revisions.contains_key(address)
    }
}

/// Demotes the replicas of unknown role once their service has a primary: those that stop, or whose nodes are down.
pub(crate) fn demote_unlisted(services: &mut Services, replicas: &[OwnReplica<'_>], directory: &Directory) {
    for (key, address) in own_members(replicas.iter()).chain(listed_members(directory)) {
        if let Some(service) = services.get_mut(key)
            && service.sole_primary.is_some_and(|primary| primary != address)
        {
            service.demoted.insert(address);
        }
    }
}
