//! The slots that a workload wants: 1 to `replicas` for a replicated service, one per eligible node for a global
//! service, and none for a job.
//!
//! A node is eligible only if the images of the revision exist for its platform. If they exist for no node that the rules
//! allow, all of these stay eligible, so that the rollout fails instead of stopping all replicas.
//!
//! A node keeps its slot of a global service for as long as it has a replica or a volume of that slot. Some nodes are
//! *left out*: their slots are not wanted, so a rollout does not wait for them, and their replicas stay as they are.
//! - The state shows that a node is down, cordoned or drained. It gets no new replica.
//! - The scheduler reports that a node cannot take its replica. That replica keeps waiting, and its slot is wanted
//!   again once it is placed. If no node can take its replica, none is left out, so that the rollout fails.

use std::collections::{BTreeMap, BTreeSet};

use model::{
    Desired, Mode, Node, NodeId, Replica, RevisionNumber, Scheduling, ScriptState, Service, Slot, StopReason,
    Unplaceable, UpdateOrder,
};
use scheduler::Eligibility;
use store::{Observations, State};

#[derive(Clone, Debug, Default)]
pub struct Wanted<'a> {
    /// The slots to fill, each with the node on which it has to be, if any. Sorted by slot.
    pub slots: Vec<(Slot, Option<NodeId>)>,
    pub(crate) left_out: BTreeMap<Slot, (NodeId, LeftOut<'a>)>,
    /// The slots of a global service whose replicas have to stop.
    pub(crate) leaving: BTreeMap<Slot, StopReason>,
    /// Whether a global service may stop a replica first on a node that has no room for its successor beside it.
    pub may_update_in_place: bool,
    /// The number to which percentages of the update policy refer.
    pub(crate) size: u32,
}

/// The reason why the slot of an eligible node is not wanted now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LeftOut<'a> {
    Down,
    /// The store places no replica there, so the present one cannot be updated.
    Cordoned,
    /// The replica stays until the other workloads have left.
    Draining,
    Unfit(&'a Unplaceable),
}

impl Wanted<'_> {
    pub(crate) fn contains(&self, slot: Slot) -> bool {
        self.slots.binary_search_by_key(&slot, |(slot, _)| *slot).is_ok()
    }

    pub(crate) fn node_of(&self, slot: Slot) -> Option<NodeId> {
        self.slots[self.slots.binary_search_by_key(&slot, |(slot, _)| *slot).ok()?].1
    }
}

/// Returns the slots that a workload wants while `target` is the revision to run.
pub fn wanted<'a>(
    state: &State,
    observed: &'a Observations,
    service: &Service,
    target: RevisionNumber,
) -> Wanted<'a> {
    if service.spec.mode == Mode::Global && service.deleting_since.is_none() {
        return of_global(state, observed, service, target);
    }
    let is_done = |slot: &Slot| {
        target == service.revision
            && service.spent_slots().get(slot) == Some(&ScriptState::Succeeded)
            && !state.replicas_of(&service.key).any(|one| one.slot == *slot && one.fills_slot())
    };
    let slots = (1..=service.wanted())
        .filter_map(Slot::new)
        .filter(|slot| !is_done(slot))
        .map(|slot| (slot, None))
        .collect();
    Wanted { slots, size: service.wanted(), ..Wanted::default() }
}

fn of_global<'a>(
    state: &State,
    observed: &'a Observations,
    service: &Service,
    target: RevisionNumber,
) -> Wanted<'a> {
    let (known, used) = known_slots(state, service);
    let mut unused = (1..).filter_map(Slot::new).filter(|slot| !used.contains(slot));
    let mut kept: BTreeMap<Slot, Vec<&Replica>> = BTreeMap::new();
    for replica in state.replicas_of(&service.key).filter(|one| one.fills_slot()) {
        kept.entry(replica.slot).or_default().push(replica);
    }
    let eligibility = Eligibility::of(state, service);
    let mut wanted = Wanted::default();
    let mut nodes: Vec<&Node> = state.nodes().map(|node| &**node).collect();
    nodes.sort_by_key(|node| (&node.info.name, node.info.id));
    let can_run = |node: &Node| state.host_obstacle(&node.info, &service.key, target).is_none();
    let is_allowed = |node: &Node| eligibility.allows(node.info.id, &node.effective_labels());
    let runs_anywhere = nodes.iter().any(|node| can_run(node) && is_allowed(node));
    let mut eligible: Vec<(Slot, &Node)> = Vec::new();
    for node in nodes {
        let (id, slot) = (node.info.id, known.get(&node.info.id).copied());
        let is_draining = matches!(node.scheduling, Scheduling::Draining { .. });
        let has_replica = slot.is_some_and(|slot| kept.contains_key(&slot));
        if is_draining && !(has_replica && has_other_workloads(state, observed, id)) {
            wanted.leaving.extend(slot.map(|slot| (slot, StopReason::NodeDrained { node: id })));
        } else if !is_allowed(node) || runs_anywhere && !can_run(node) {
            wanted.leaving.extend(slot.map(|slot| (slot, StopReason::Misplaced { node: id })));
        } else {
            eligible.extend(slot.or_else(|| unused.next()).map(|slot| (slot, node)));
        }
    }
    wanted.size = eligible.len() as u32;
    let policy = &service.spec.update;
    wanted.may_update_in_place =
        policy.order == UpdateOrder::StopFirst || policy.max_unavailable.of_rounded_down(wanted.size) > 0;
    for (slot, node) in eligible {
        let replicas = kept.get(&slot).map_or(&[][..], Vec::as_slice);
        match left_out(observed, node, replicas, target) {
            Some(LeftOut::Unfit(reason))
                if wanted.may_update_in_place && lacks_room_for_two(replicas, reason) =>
            {
                wanted.slots.push((slot, Some(node.info.id)));
            }
            Some(reason) => {
                wanted.left_out.insert(slot, (node.info.id, reason));
            }
            None => wanted.slots.push((slot, Some(node.info.id))),
        }
    }
    if wanted.slots.is_empty() {
        let unfit = wanted.left_out.extract_if(.., |_, (_, reason)| matches!(reason, LeftOut::Unfit(_)));
        wanted.slots.extend(unfit.map(|(slot, (node, _))| (slot, Some(node))));
    }
    wanted.slots.sort_unstable();
    wanted
}

/// Returns the slot of each node that has one, and all numbers that are in use. The volume on a removed node keeps its
/// number, because its data may return. A node that also stores the restored volume of another one keeps its own.
fn known_slots(state: &State, service: &Service) -> (BTreeMap<NodeId, Slot>, BTreeSet<Slot>) {
    let key = &service.key;
    let names: BTreeSet<_> = state.revisions(key).flat_map(|revision| revision.template.volumes()).collect();
    let volumes = (!names.is_empty()).then(|| state.volumes().iter()).into_iter().flatten();
    let volumes = volumes.filter(|one| one.key.namespace == key.namespace && names.contains(&one.key.name));
    let mut replicas: Vec<_> = state.replicas_of(key).filter(|one| one.run.is_none()).collect();
    replicas.sort_by_key(|replica| replica.desired == Desired::Stopped);
    let mut volumes = Vec::from_iter(volumes);
    volumes.sort_by_cached_key(|one| {
        let is_used = replicas.iter().any(|it| it.slot == one.key.slot && it.node == Some(one.current.node));
        (!is_used, one.generation)
    });
    let with_data = volumes.into_iter().map(|one| {
        let next = state.volumes().next_copy(&one.key);
        (one.key.slot, Some(next.unwrap_or(one.current).node))
    });
    let (mut known, mut used) = (BTreeMap::new(), BTreeSet::new());
    for (slot, node) in with_data.chain(replicas.iter().map(|one| (one.slot, one.node.or(one.target)))) {
        if let (true, Some(node)) = (used.insert(slot), node) {
            known.entry(node).or_insert(slot);
        }
    }
    (known, used)
}

/// Whether a node has attempts, or replicas of services that are not global.
fn has_other_workloads(state: &State, observed: &Observations, node: NodeId) -> bool {
    state.replicas_on(node).any(|replica| {
        let is_global = state.service(&replica.service).is_some_and(|one| one.spec.mode == Mode::Global);
        let has_ended = observed.replica(replica.id).is_some_and(|seen| seen.has_ended());
        (replica.run.is_some() || !is_global) && !has_ended
    })
}

fn left_out<'a>(
    observed: &'a Observations,
    node: &Node,
    kept: &[&Replica],
    target: RevisionNumber,
) -> Option<LeftOut<'a>> {
    if node.down_since.is_some() {
        return Some(LeftOut::Down);
    }
    let mut current = kept.iter().filter(|replica| replica.revision == target);
    match node.scheduling {
        Scheduling::Draining { .. } => Some(LeftOut::Draining),
        Scheduling::Cordoned { .. } => (!current.any(|one| one.node.is_some())).then_some(LeftOut::Cordoned),
        Scheduling::Open => {
            let mut unplaced = current.filter(|replica| replica.node.is_none());
            unplaced.find_map(|replica| observed.refusals().exhausted(replica.id)).map(LeftOut::Unfit)
        }
    }
}

/// Whether the new replica of a slot lacks resources because it is to run beside its predecessor.
fn lacks_room_for_two(kept: &[&Replica], reason: &Unplaceable) -> bool {
    let runs = |is_placed: bool| {
        kept.iter().any(|one| one.desired == Desired::Running && one.node.is_some() == is_placed)
    };
    lacks_room(reason) && runs(true) && runs(false)
}

pub(crate) fn lacks_room(reason: &Unplaceable) -> bool {
    reason.too_little_cpu + reason.too_little_memory > 0
}
