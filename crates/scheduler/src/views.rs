//! Builds the scheduler's inputs from the store and the reports of agents.
//!
//! A replica occupies resources of its node from its placement until it has ended there, whatever its desired state
//! is: a replica that is stopping still needs its memory. Only the prepared successor in its slot may count on them,
//! because it starts afterwards.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use model::{
    BoundVolume, Desired, FeatureLevel, MilliCpu, Name, Node, NodeId, PlacementRules, Replica, ReplicaId,
    ReplicaTemplate, RevisionNumber, Service, ServiceKey, Slot, Subnet, Unplaceable, VolumeCopy, VolumeKey,
};
use store::{Observations, State};

use crate::{Amount, Decision, NodeView, Pending, ineligible};

/// Returns the replicas without a node, the oldest first, and all nodes with their resources.
pub fn views(state: &State, observed: &Observations) -> (Vec<Pending>, Vec<NodeView>) {
    let nodes = state.nodes().map(|node| (node.info.id, empty(node, observed))).collect();
    let mut views = Views { observed, nodes, waiting: Vec::new() };
    for service in state.services() {
        let policy = policy(state, service);
        let demands: BTreeMap<RevisionNumber, Demand> = state
            .revisions(&service.key)
            .map(|revision| (revision.number, Demand::of(&revision.template, policy)))
            .collect();
        let of = |replica: &Replica| demands.get(&replica.revision).copied().unwrap_or_default();
        let replicas: Vec<(&Replica, Demand)> =
            state.replicas_of(&service.key).map(|replica| (&**replica, of(replica))).collect();
        for slot in replicas.chunk_by(|(a, _), (b, _)| a.slot == b.slot) {
            views.add_slot(&service.spec.placement, slot);
        }
    }
    let mut waiting = views.waiting;
    waiting
        .sort_by_key(|(replica, _)| (replica.created_at, replica.service.clone(), replica.slot, replica.id));
    let mut ineligible = BTreeMap::new();
    let pending = waiting.into_iter().map(|(replica, pending)| {
        let of_revision = ineligible.entry((&replica.service, replica.revision));
        let of_revision = of_revision.or_insert_with(|| {
            Arc::new(ineligible::ineligible(state, observed, &replica.service, replica.revision))
        });
        Pending { ineligible: Arc::clone(of_revision), volumes: volumes(state, replica), ..pending }
    });
    (pending.collect(), views.nodes.into_values().collect())
}

/// Chooses a node for the replica of a slot, as if its volumes had no data, but none of `except`. `None` if the service
/// does not exist.
pub fn place_elsewhere(
    state: &State,
    observed: &Observations,
    key: &ServiceKey,
    slot: Slot,
    except: &BTreeSet<NodeId>,
) -> Option<Decision> {
    let service = state.service(key)?;
    let revision = state.revision(key, service.revision)?;
    let demand = Demand::of(&revision.template, policy(state, service));
    let present = state.replicas_of(key).find(|replica| replica.slot == slot);
    let pending = Pending {
        // Only identifies the decision.
        replica: present.map_or(ReplicaId(0), |replica| replica.id),
        service: key.clone(),
        revision: revision.number,
        rules: service.spec.placement.clone(),
        needs: demand.needs,
        wants: demand.wants,
        frees: Vec::new(),
        volumes: Vec::new(),
        may_return: false,
        ineligible: Arc::new(ineligible::ineligible(state, observed, key, revision.number)),
    };
    let (_, mut nodes) = views(state, observed);
    nodes.retain(|node| !except.contains(&node.id));
    crate::place(&[pending], &nodes).pop()
}

/// Returns the reason why a node could not take the replica of a slot if the node had its data. `None` if it could, or
/// has a replica of the slot already.
pub fn unfit(
    state: &State,
    observed: &Observations,
    key: &ServiceKey,
    slot: Slot,
    node: NodeId,
) -> Option<Unplaceable> {
    let mut kept = state.replicas_of(key).filter(|replica| replica.desired != Desired::Stopped);
    if kept.any(|replica| replica.slot == slot && replica.node == Some(node)) {
        return None;
    }
    let others = state.nodes().map(|other| other.info.id).filter(|other| *other != node).collect();
    match place_elsewhere(state, observed, key, slot, &others)? {
        Decision::Placed { .. } => None,
        Decision::Unplaceable { reason, .. } => Some(reason),
    }
}

/// Returns the volumes of a replica that have data, with their nodes.
fn volumes(state: &State, replica: &Replica) -> Vec<(NodeId, BoundVolume)> {
    let Some(revision) = state.revision(&replica.service, replica.revision) else { return Vec::new() };
    let copies = state.volumes().next_copies(&replica.service, replica.slot, &revision.template);
    let place = |(name, copy): (Name, VolumeCopy)| {
        let node = state.node_name(copy.node);
        (
            copy.node,
            BoundVolume {
                volume: VolumeKey::of_slot(&replica.service, replica.slot, &name).to_string(),
                node,
            },
        )
    };
    copies.into_iter().map(place).collect()
}

/// Returns the level that a node needs to enforce the rules about callers of a service.
fn policy(state: &State, service: &Service) -> FeatureLevel {
    state.allow_from(service).map_or(FeatureLevel::FIRST, |_| FeatureLevel::NETWORK_POLICY)
}

/// The requirements of the replicas of one revision.
#[derive(Clone, Copy, Default)]
struct Demand {
    needs: FeatureLevel,
    wants: Amount,
}

impl Demand {
    /// `policy` is the level that a node needs to enforce the rules about callers of the service.
    fn of(template: &ReplicaTemplate, policy: FeatureLevel) -> Demand {
        Demand { needs: template.needs().max(policy), wants: demand(template) }
    }
}

struct Views<'a> {
    observed: &'a Observations,
    nodes: BTreeMap<NodeId, NodeView>,
    waiting: Vec<(&'a Replica, Pending)>,
}

impl<'a> Views<'a> {
    /// Adds the replicas of one slot, each with its requirements.
    ///
    /// A prepared replica starts after the running replicas of its slot have ended, and takes over their resources on
    /// its node. So a stop-first rollout needs no resources for both on a full node.
    ///
    /// Some replicas free no resources for a successor:
    /// - A replica that was stopped before it started: it may have been placed into the resources of another one
    ///   itself. Its successor waits until it is gone.
    /// - A replica without a report: it may have ended long ago, and its resources may belong to another one. They
    ///   stay reserved for it nevertheless.
    fn add_slot(&mut self, rules: &PlacementRules, slot: &[(&'a Replica, Demand)]) {
        let frees_resources = |replica: &Replica| match replica.desired {
            Desired::Prepared => false,
            Desired::Running => is_reported(replica, self.observed) && !has_ended(replica, self.observed),
            Desired::Stopped => has_started(replica, self.observed) && !has_ended(replica, self.observed),
        };
        let freed: Vec<(NodeId, Amount)> = slot
            .iter()
            .filter(|(replica, _)| frees_resources(replica))
            .filter_map(|(replica, demand)| Some((replica.node?, demand.wants)))
            .collect();
        for (replica, Demand { needs, wants }) in slot {
            let pending = Pending {
                replica: replica.id,
                service: replica.service.clone(),
                revision: replica.revision,
                rules: rules.clone(),
                needs: *needs,
                wants: *wants,
                volumes: Vec::new(),
                may_return: false,
                ineligible: Arc::default(),
                frees: match replica.desired {
                    Desired::Prepared => freed.clone(),
                    Desired::Running | Desired::Stopped => Vec::new(),
                },
            };
            match replica.node {
                Some(node) => self.charge(node, replica, pending.wants_on(node)),
                None if replica.desired != Desired::Stopped => self.waiting.push((replica, pending)),
                None => {}
            }
        }
    }

    fn charge(&mut self, node: NodeId, replica: &Replica, share: Amount) {
        let Some(view) = self.nodes.get_mut(&node) else { return };
        // A replica keeps its address until nothing of it is left.
        view.addresses = view.addresses.saturating_sub(1);
        if !has_ended(replica, self.observed) {
            view.allocated = view.allocated.plus(share);
        }
        if replica.desired != Desired::Stopped {
            view.replicas += 1;
            let revisions = view.replicas_of.entry(replica.service.clone()).or_default();
            *revisions.entry(replica.revision).or_default() += 1;
        }
    }
}

/// Returns the resources that are reserved for one replica. Init containers run one at a time, before the others.
pub fn demand(template: &ReplicaTemplate) -> Amount {
    let of = |container: &model::ContainerSpec| Amount {
        cpu: container.resources.cpu.unwrap_or(MilliCpu(0)),
        memory: container.resources.memory,
    };
    let together =
        template.sidecars.iter().chain([&template.main]).map(of).fold(Amount::NOTHING, Amount::plus);
    template.init.iter().map(of).fold(together, Amount::at_least)
}

fn empty(node: &Node, observed: &Observations) -> NodeView {
    NodeView {
        id: node.info.id,
        ready: observed.is_ready(node.info.id),
        open: node.scheduling.is_open(),
        level: observed.node(node.info.id).map(|report| report.level).unwrap_or_default(),
        labels: node.effective_labels(),
        capacity: Amount { cpu: node.info.cpu, memory: node.info.memory },
        allocated: Amount::NOTHING,
        replicas_of: BTreeMap::new(),
        replicas: 0,
        // A node without a subnet starts replicas once it has one.
        addresses: node.subnet.map_or(u32::MAX, Subnet::usable),
    }
}

fn is_reported(replica: &Replica, observed: &Observations) -> bool {
    observed.replica(replica.id).is_some()
}

/// Whether the replica is known to have started. A replica without a report may not have started.
fn has_started(replica: &Replica, observed: &Observations) -> bool {
    observed.replica(replica.id).is_some_and(|seen| seen.timeline.started.is_some())
}

fn has_ended(replica: &Replica, observed: &Observations) -> bool {
    observed.replica(replica.id).is_some_and(|seen| seen.has_ended())
}
