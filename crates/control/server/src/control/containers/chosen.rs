//! Selection of the replicas that a request for logs or exec is about.

use crate::grpc_errors::{invalid, not_found};
use std::{cmp::Reverse, sync::Arc};

use manager::View;
use model::{Name, Observed, Phase, Replica, ReplicaId, RunCause, ServiceKey, Slot, Trigger};
use proto::v1::{self, replica_selector};
use tonic::Status;

/// A service, one of its slots, or one of its replicas.
#[derive(Clone, Debug)]
pub(crate) struct Chosen {
    pub(crate) service: ServiceKey,
    only: Option<Only>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Only {
    Slot(Slot),
    Replica(ReplicaId),
}

impl Chosen {
    pub(crate) fn read(
        namespace: &str,
        service: &str,
        selector: Option<&v1::ReplicaSelector>,
    ) -> Result<Chosen, Status> {
        let namespace = if namespace.is_empty() { "default" } else { namespace };
        let service = ServiceKey {
            namespace: Name::new(namespace).map_err(invalid)?,
            name: Name::new(service).map_err(invalid)?,
        };
        let only = match selector.and_then(|selector| selector.replica) {
            None => None,
            Some(replica_selector::Replica::Slot(slot)) => {
                let slot = Slot::new(slot).ok_or_else(|| invalid("slots are numbered from 1"))?;
                Some(Only::Slot(slot))
            }
            Some(replica_selector::Replica::Id(id)) => Some(Only::Replica(ReplicaId(id))),
        };
        Ok(Chosen { service, only })
    }

    /// A service with all of its replicas.
    pub(crate) fn service(service: ServiceKey) -> Chosen {
        Chosen { service, only: None }
    }

    pub(crate) fn key(&self) -> &ServiceKey {
        &self.service
    }

    pub(super) fn is_whole_service(&self) -> bool {
        self.only.is_none()
    }

    /// The replica that is selected by its id.
    pub(super) fn replica_id(&self) -> Option<ReplicaId> {
        match self.only {
            Some(Only::Replica(id)) => Some(id),
            Some(Only::Slot(_)) | None => None,
        }
    }

    /// Returns whether a replica is selected, which may have been removed.
    pub(crate) fn includes(&self, service: &ServiceKey, slot: u32, replica: ReplicaId) -> bool {
        let is_meant = match self.only {
            None => true,
            Some(Only::Slot(only)) => only.get() == slot,
            Some(Only::Replica(id)) => id == replica,
        };
        is_meant && *service == self.service
    }

    pub(super) fn is_on(&self, view: &View, node: &model::Node) -> bool {
        self.existing(view).iter().any(|replica| replica.node == Some(node.info.id))
    }

    /// The selected replicas that exist, sorted by slot, and within a slot from newest to oldest. Attempts of
    /// `preDeploy` and `wharf run --from` are selected only by their id.
    pub(crate) fn existing<'a>(&self, view: &'a View) -> Vec<&'a Arc<Replica>> {
        let job = view.state.service(&self.service).and_then(|service| service.spec.mode.as_job());
        let is_own = |replica: &Replica| match view.state.run_of(replica).map(|run| run.cause) {
            None => replica.run.is_none(),
            Some(RunCause::Change | RunCause::Request { .. } | RunCause::Schedule { .. }) => true,
            Some(RunCause::Attached { .. }) => job.is_some_and(|job| job.trigger == Trigger::Attach),
            Some(RunCause::PreDeploy) => false,
        };
        let is_meant = |replica: &&Arc<Replica>| match self.only {
            None => is_own(replica),
            Some(Only::Slot(slot)) => replica.slot == slot && is_own(replica),
            Some(Only::Replica(id)) => replica.id == id,
        };
        let mut found: Vec<_> = view.state.replicas_of(&self.service).filter(is_meant).collect();
        found.sort_by_key(|replica| (replica.slot, Reverse(replica.created_at)));
        found
    }

    /// The selected replicas whose containers have been started, in the same order. For a selected slot, only the
    /// newest.
    pub(super) fn started<'a>(&self, view: &'a View, unobserved: Unobserved) -> Vec<&'a Arc<Replica>> {
        let mut found = self.existing(view);
        found.retain(|replica| has_started(view, replica, unobserved));
        found.retain(|replica| self.replica_id().is_some() || !view.state.has_substitute(replica));
        if let Some(Only::Slot(_)) = self.only {
            found.truncate(1);
        }
        found
    }

    /// Returns an error if the service, the slot or the replica does not exist.
    pub(crate) fn check(&self, view: &View) -> Result<(), Status> {
        let Chosen { service, only } = self;
        if view.state.service(service).is_none() {
            return Err(not_found(format!(
                "there is no service {service}; `wharf get services -A` lists all"
            )));
        }
        match only {
            Some(Only::Slot(slot)) if self.existing(view).is_empty() => {
                Err(not_found(format!("service {service} has no replica in slot {slot}")))
            }
            Some(Only::Replica(id)) if self.existing(view).is_empty() => {
                Err(not_found(format!("service {service} has no replica {id}")))
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Returns whether replicas that are created later can be selected.
    pub(super) fn may_grow(&self, view: &View) -> bool {
        view.state.service(&self.service).is_some() && !matches!(self.only, Some(Only::Replica(_)))
    }
}

/// How to treat a replica that has a node but is not observed yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Unobserved {
    /// As started, because its node may know more than this server.
    Started,
    /// As not started, because its node may not know the replica yet.
    NotStarted,
}

/// Returns whether containers of the replica have been started.
pub(super) fn has_started(view: &View, replica: &Replica, unobserved: Unobserved) -> bool {
    let seen = view.observed.replica(replica.id);
    replica.node.is_some() && seen.map_or(unobserved == Unobserved::Started, |seen| has_run(seen))
}

fn has_run(seen: &Observed) -> bool {
    seen.timeline.started.is_some()
        || match seen.phase {
            Phase::Assigned | Phase::Preparing | Phase::Prepared => false,
            Phase::Running | Phase::Stopping | Phase::Completed | Phase::Failed | Phase::Removed => true,
        }
}

impl std::fmt::Display for Chosen {
    /// `web`, `web.3`, or the replica's id.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.only {
            None => write!(f, "{}", self.service),
            Some(Only::Slot(slot)) => write!(f, "{}.{slot}", self.service),
            Some(Only::Replica(id)) => write!(f, "replica {id} of {}", self.service),
        }
    }
}
