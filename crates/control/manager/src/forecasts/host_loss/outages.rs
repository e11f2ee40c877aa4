//! The services that stop answering when a node is lost, and for how long.
//!
//! A service fails with its required dependencies. One with `replication` survives if most of its members stay ready.

use std::collections::{BTreeMap, BTreeSet};

use data_planner::{
    Now,
    losses::{self, Prospect, Remedy},
    members::ready_members,
};
use model::{
    Millis, Mode, NodeId, Replica, Replication, RolloutPhase, Service, ServiceKey, Unplaceable, VolumeKey,
    waiting::roughly,
};
use scheduler::Decision;
use store::ReportedCopies;

use super::{Cost, Weight};
use crate::View;

const MORE_REPLICAS: &str = "run two replicas, on different hosts";
const KEEP_DATA: &str = "let `failover` restore its backup, or replicate it";
const MORE_ROOM: &str = "add a host, reserve less, or relax the placement rules";
/// The assumed speed of a restore, in megabytes per second.
const RESTORE_SPEED: u64 = 50;

/// The length of an outage, the shortest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Duration {
    /// Until the members have chosen another primary.
    Failover,
    /// Until the cluster has started a replica elsewhere.
    Replacement,
    /// Until the host returns or a person acts.
    Lasting,
}

#[derive(Clone, Debug)]
pub(super) struct Outage {
    pub duration: Duration,
    /// The service that loses its replicas.
    pub cause: ServiceKey,
    /// Continues a sentence that begins with that service.
    pub reason: String,
    pub remedy: &'static str,
}

pub(super) struct Loss<'a> {
    view: &'a View,
    node: Option<NodeId>,
    has_quorum: bool,
    now: Now,
    /// The scheduler's result for each lost slot.
    successors: BTreeMap<&'a ServiceKey, Vec<Result<NodeId, Unplaceable>>>,
}

impl<'a> Loss<'a> {
    pub fn new(view: &'a View, node: Option<NodeId>, has_quorum: bool, now: Now) -> Loss<'a> {
        let mut successors: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for decision in
            node.into_iter().flat_map(|it| scheduler::replace_lost(&view.state, &view.observed, it))
        {
            let (lost, result) = match decision {
                Decision::Placed { replica, node } => (replica, Ok(node)),
                Decision::Unplaceable { replica, reason } => (replica, Err(reason)),
            };
            if let Some(lost) = view.state.replica(lost) {
                successors.entry(&lost.service).or_default().push(result);
            }
        }
        Loss { view, node, has_quorum, now, successors }
    }

    /// Returns the longest outage of each service, including those of its dependencies. Jobs pass theirs on, because a
    /// service that waits for a migration also needs its database.
    pub fn outages(&self) -> BTreeMap<ServiceKey, Outage> {
        let services = || self.view.state.services().map(|service| &**service);
        let own = services().filter(|service| self.is_expected(&service.key));
        let mut all: BTreeMap<ServiceKey, Outage> =
            own.filter_map(|service| Some((service.key.clone(), self.own_outage(service)?))).collect();
        let mut changed = Vec::from_iter(all.keys().cloned());
        while let Some(needed) = changed.pop() {
            let outage = all[&needed].clone();
            let dependents = services().filter(|Service { key, spec, .. }: &&Service| {
                key.namespace == needed.namespace
                    && spec.depends_on.contains(&needed.name)
                    && !spec.depends_on_optional.contains(&needed.name)
            });
            for Service { key, .. } in dependents {
                if all.get(key).is_none_or(|known| known.duration < outage.duration) {
                    all.insert(key.clone(), outage.clone());
                    changed.push(key.clone());
                }
            }
        }
        all
    }

    /// Whether a service is meant to run all the time.
    pub fn is_expected(&self, key: &ServiceKey) -> bool {
        self.view.state.service(key).is_some_and(|service| {
            !service.spec.is_job()
                && service.spent_slots().is_empty()
                && service.halt().is_none()
                && self.view.state.replicas_of(key).any(|replica| replica.fills_slot())
        })
    }

    /// Whether the other members of a service have the data of a volume.
    pub fn is_replicated(&self, volume: &VolumeKey) -> bool {
        let state = &self.view.state;
        !state.is_shared(volume)
            && state.mounting_services(volume).any(|service| match service.spec.replication {
                Replication::Off => false,
                Replication::Partial => self.keeps_majority(service),
                Replication::Full => self.slots_left(service) > 0,
            })
    }

    /// Iterates over the services that would continue with fewer replicas, because no node can take the others.
    pub fn missing_room(&self, outages: &BTreeMap<ServiceKey, Outage>) -> impl Iterator<Item = Cost> {
        let is_down = |key: &ServiceKey| outages.get(key).is_some_and(|it| it.duration == Duration::Lasting);
        self.successors.iter().filter(move |(key, _)| !is_down(key)).filter_map(|(key, results)| {
            let unfit = results.iter().filter_map(|result| result.as_ref().err());
            let unfit = Vec::from_iter(unfit.filter(|reason| reason.volumes.is_empty()));
            let reason = unfit.first()?;
            // A rule such as one replica per node asks for this result.
            let lacks_resources = reason.too_little_cpu + reason.too_little_memory > 0;
            let weight = if lacks_resources { Weight::Warning } else { Weight::Note };
            let text = format!("service {key} finds no node for {} of its replicas: {reason}", unfit.len());
            Some(Cost::new("no-room", weight, key, text, MORE_ROOM))
        })
    }

    fn own_outage(&self, service: &Service) -> Option<Outage> {
        let View { state, observed, .. } = self.view;
        let outage =
            |(duration, reason, remedy)| Outage { duration, cause: service.key.clone(), reason, remedy };
        let lasting = |reason: &str, remedy| Some(outage((Duration::Lasting, reason.to_owned(), remedy)));
        let template = state.target_template(service)?;
        if !self.has_quorum && template.lease_extension().is_some() {
            let reason = format!("stops without a quorum, because of `{}`", template.lease_setting());
            return lasting(&reason, "keep the quorum");
        }
        let is_lost =
            |replica: &&Replica| replica.fills_slot() && self.node.is_some() && replica.node == self.node;
        let lost = Vec::from_iter(state.replicas_of(&service.key).map(|it| &**it).filter(is_lost));
        let has_primary = lost.iter().any(|it| observed.replica(it.id).is_some_and(|seen| seen.is_primary));
        let left = self.slots_left(service);
        if lost.is_empty() {
            None
        } else if service.spec.has_members() && !self.keeps_majority(service) {
            let reason = format!("has only {left} of {} members left", service.wanted());
            lasting(&reason, "run three ready members, with `placement: {onePer: node}`")
        } else if left == 0 {
            Some(outage(self.without_replicas(service)))
        } else if has_primary && !self.has_quorum {
            lasting(
                "has its primary here, and clients learn of another one only with a quorum",
                "keep the quorum",
            )
        } else {
            has_primary.then(|| outage((Duration::Failover, "has to choose another primary".to_owned(), "")))
        }
    }

    /// Judges a service whose last ready replica is lost.
    fn without_replicas(&self, service: &Service) -> (Duration, String, &'static str) {
        let lasting = |reason: &str, remedy| (Duration::Lasting, format!("runs only here, {reason}"), remedy);
        let results = self.successors.get(&service.key).map_or(&[][..], Vec::as_slice);
        let after = self.view.state.settings().node_lost_after + service.spec.node_loss.replace_after;
        match results.iter().find(|result| result.is_ok()).or(results.first()) {
            Some(Err(reason)) if !reason.volumes.is_empty() => match self.recovery(service) {
                None => lasting("where its data is", KEEP_DATA),
                Some(Err(obstacle)) => lasting(&format!("and cannot be recovered: {obstacle}"), KEEP_DATA),
                Some(Ok(outcome)) => {
                    (Duration::Replacement, format!("runs only here, and {outcome}"), "replicate it")
                }
            },
            _ if service.spec.mode == Mode::Global => lasting("on the only node that suits it", MORE_ROOM),
            _ if !self.has_quorum => lasting("and is not replaced without a quorum", MORE_REPLICAS),
            _ if matches!(service.rollout.phase, RolloutPhase::Paused { .. }) => {
                lasting("and is not replaced while its rollout is paused", "resume or undo the rollout")
            }
            Some(Err(reason)) => lasting(&format!("and no other node can take it: {reason}"), MORE_ROOM),
            Some(Ok(_)) | None => {
                let reason = format!("runs only here, and is replaced after {}", roughly(after));
                (Duration::Replacement, reason, MORE_REPLICAS)
            }
        }
    }

    /// Describes how the volumes of a service are replaced elsewhere. `None` if it has not asked for that.
    fn recovery(&self, service: &Service) -> Option<Result<String, String>> {
        let View { state, observed, .. } = self.view;
        state.recover_after(service).filter(|_| !service.spec.has_members())?;
        let lost = state.replicas_on(self.node?).find(|it| it.service == service.key && it.fills_slot())?;
        let volume = state.volumes().get(&state.volume_uses(lost).pop()?.key)?;
        let cluster = ReportedCopies { state, observed };
        let after = roughly(losses::time_to_loss(state, volume, losses::waiting_time(cluster, volume)?));
        Some(match losses::prospect(cluster, volume, self.now)? {
            _ if !self.has_quorum => Err("there is no quorum".to_owned()),
            Prospect::Intact(Err(obstacle)) | Prospect::Blocked { obstacle, .. } => Err(obstacle.to_string()),
            Prospect::Restoring(Some(failure)) => Err(format!("its restore has failed: {}", failure.reason)),
            Prospect::Waiting(_) | Prospect::Stopping(_) | Prospect::Due(_) | Prospect::Restoring(None) => {
                Ok("is failing over already".to_owned())
            }
            Prospect::Intact(Ok(Remedy::Empty(_))) => Ok(format!("begins empty after {after}")),
            Prospect::Intact(Ok(Remedy::Restore(recovery))) => {
                let backups = recovery.0.values().filter_map(|(_, backup)| *backup);
                let bytes: u64 = BTreeMap::from_iter(backups.map(|it| (&it.id, it.bytes))).values().sum();
                let restore = roughly(Millis::from_secs(bytes.div_ceil(RESTORE_SPEED * 1_000_000)));
                Ok(format!(
                    "returns to its last backup after {after}, and a restore of {restore} at {RESTORE_SPEED} MB/s"
                ))
            }
        })
    }

    fn keeps_majority(&self, service: &Service) -> bool {
        self.slots_left(service) > service.wanted() / 2
    }

    /// Counts the slots with a ready replica on another node.
    fn slots_left(&self, service: &Service) -> u32 {
        let View { state, observed, .. } = self.view;
        let ready = ready_members(ReportedCopies { state, observed }, service);
        let left = ready.filter(|replica| replica.node != self.node);
        BTreeSet::from_iter(left.map(|replica| replica.slot)).len() as u32
    }
}
