//! Plans the moves that spread services evenly, and then the load of the nodes.
//!
//! A replica moves for its service only if that lowers the number of its siblings in its domain or, with an equal
//! number there, on its node. The most crowded node gives first, so few replicas move, and each at most once. A replica
//! moves for the load only if its service stays as even as it is. A replica with volumes also moves if its node
//! violates its rules, because nothing else moves its data.
//!
//! The users of shared volumes cannot be spread. They move together, for their rules or for the load (`groups`).
//!
//! The moves of one plan run at the same time. So none of them counts on resources or a domain that another one frees.

mod groups;

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use model::{Mode, NodeId, Replica, ReplicaId, RolloutPhase, Service, ServiceKey, Slot, TransferPurpose};
use store::{Observations, State};

use crate::{
    Amount, NodeView, Pending,
    board::Board,
    rules::{misplaced, serving},
    score::{SpreadCounts, fullness_permille},
    views::{Inputs, Occupants},
};

/// The least difference in fullness between two nodes for which a replica moves, in thousandths of their capacity.
const MIN_LOAD_GAP_PERMILLE: u64 = 100;

/// Whether replicas with volumes may move.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Volumes {
    Move,
    Stay,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Move {
    pub service: ServiceKey,
    pub slot: Slot,
    pub replica: ReplicaId,
    pub from: NodeId,
    pub to: NodeId,
    pub status: MoveStatus,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MoveStatus {
    /// The move can start.
    Planned,
    /// The move was started earlier, and has not ended.
    Started,
    Blocked(Obstacle),
}

/// The reason why a replica stays although a move would help.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Obstacle {
    Rollout,
    /// A replica of the service is missing, not ready, or being replaced.
    Unsettled,
    /// No successor could start: [`State::explain_outdated`].
    Outdated,
    Volumes,
}

/// A service with the replicas that have not moved yet.
struct Mover<'a> {
    pending: Pending,
    status: MoveStatus,
    replicas: BTreeMap<NodeId, Vec<&'a Replica>>,
    /// The replicas that violate their rules, and stay because of their volumes.
    misplaced: BTreeSet<ReplicaId>,
}

struct Planner {
    board: Board,
    /// The resources that become free on each node after the moves.
    freed: BTreeMap<NodeId, Amount>,
    moves: Vec<Move>,
}

/// Returns the moves for these services, ordered by service and slot. Jobs and global services have none.
pub fn rebalance(
    state: &State,
    observed: &Observations,
    services: &[&Service],
    volumes: Volumes,
) -> Vec<Move> {
    let inputs = Inputs::new(state, observed, Occupants::All);
    let board = Board::new(inputs.node_views());
    let mut planner = Planner { board, freed: BTreeMap::new(), moves: Vec::new() };
    // Earlier requests may have started moves of any service.
    for service in state.services().filter(|one| one.spec.mode == Mode::Replicated) {
        planner.charge_started(state, &inputs, service);
    }
    let (mut movers, mut groups) = (Vec::new(), BTreeMap::new());
    for service in services.iter().filter(|one| one.spec.mode == Mode::Replicated && one.wanted() > 0) {
        let started = started_moves(state, service);
        if let Some(group) = state.shared_group(service) {
            groups.extend(group.transfer_key().map(|key| (key, group)));
        } else if let Some(pending) = inputs.next_replica(service).filter(|_| started.is_empty()) {
            let mut misplaced = misplaced(state, service);
            misplaced.retain(|id| state.replica(*id).is_some_and(|one| !state.volume_uses(one).is_empty()));
            let status = obstacle(state, observed, service, volumes, &misplaced)
                .map_or(MoveStatus::Planned, MoveStatus::Blocked);
            let replicas = planner.one_per_slot(state, service);
            let pending = Pending { volumes: Vec::new(), ..pending };
            movers.push(Mover { pending, status, replicas, misplaced });
        }
        planner.moves.extend(started);
    }
    let (mut free, mut blocked): (Vec<_>, Vec<_>) =
        movers.into_iter().partition(|mover| mover.status == MoveStatus::Planned);
    free.iter_mut().for_each(|mover| planner.spread(mover));
    planner.even_load(&mut free);
    groups.values().for_each(|group| planner.move_group(&inputs, observed, group, volumes));
    // Last, because these moves do not happen and must not influence the others.
    blocked.iter_mut().for_each(|mover| planner.spread(mover));
    planner.moves.sort_by(|a, b| (&a.service, a.slot).cmp(&(&b.service, b.slot)));
    planner.moves
}

fn started_moves(state: &State, service: &Service) -> Vec<Move> {
    let started = |(replica, from): (&Replica, NodeId)| {
        let transfer = state.transfer_for(replica);
        let transfer = transfer.filter(|one| one.purpose == TransferPurpose::Move && !one.has_failed());
        let to = transfer.map(|transfer| transfer.to).or(replica.target).filter(|to| *to != from)?;
        let (service, slot) = (service.key.clone(), replica.slot);
        Some(Move { service, slot, replica: replica.id, from, to, status: MoveStatus::Started })
    };
    serving(state, &service.key).filter_map(started).collect()
}

fn obstacle(
    state: &State,
    observed: &Observations,
    service: &Service,
    volumes: Volumes,
    misplaced: &BTreeSet<ReplicaId>,
) -> Option<Obstacle> {
    let revision = state.revision(&service.key, service.revision);
    if volumes == Volumes::Stay && revision.is_some_and(|one| !one.template.volumes().is_empty()) {
        return Some(Obstacle::Volumes);
    }
    if state.explain_outdated(&service.key, service.revision).is_some() {
        return Some(Obstacle::Outdated);
    }
    match service.rollout.phase {
        RolloutPhase::Completed { .. } | RolloutPhase::RolledBack { .. } => {}
        RolloutPhase::Progressing | RolloutPhase::RollingBack { .. } | RolloutPhase::Paused { .. } => {
            return Some(Obstacle::Rollout);
        }
    }
    let serves = |replica: &Replica| {
        replica.node.is_some_and(|node| observed.is_ready(node))
            && observed.replica(replica.id).is_some_and(|seen| seen.ready_since.is_some())
    };
    // The successor of a misplaced replica gets a node only after the move.
    let waiting: BTreeSet<Slot> = misplaced.iter().filter_map(|id| Some(state.replica(*id)?.slot)).collect();
    let awaits_move = |replica: &Replica| replica.node.is_none() && waiting.contains(&replica.slot);
    let kept = state.replicas_of(&service.key).filter(|one| one.fills_slot() && !awaits_move(one));
    let slots = kept.map(|replica| serves(replica).then_some(replica.slot.get()));
    (!slots.eq((1..=service.wanted()).map(Some))).then_some(Obstacle::Unsettled)
}

/// Whether a node is clearly emptier than one of this fullness, even with further resources in use.
fn stays_emptier(node: &NodeView, wants: Amount, full_permille: u64) -> bool {
    fullness_permille(node.allocated, node.capacity) + MIN_LOAD_GAP_PERMILLE <= full_permille
        && fullness_permille(node.allocated.plus(wants), node.capacity) * 4 <= full_permille * 3
}

/// The siblings that a replica has on a node: first those in its domain, then those on the node itself.
type Crowding = (u32, u32);

fn crowding(similar: SpreadCounts) -> Crowding {
    (similar.in_domain.service, similar.on_node.service)
}

impl Planner {
    /// Accounts for the resources that the started moves of a service will take and free.
    fn charge_started(&mut self, state: &State, inputs: &Inputs<'_>, service: &Service) {
        for Move { slot, from, to, .. } in started_moves(state, service) {
            let Some(next) = inputs.next_replica(service) else { return };
            let freed = self.freed.entry(from).or_default();
            *freed = freed.plus(next.wants);
            if !serving(state, &service.key).any(|(replica, node)| replica.slot == slot && node == to) {
                self.board.take(to, &Pending { slot, ..next });
            }
        }
    }

    /// Returns the newest replica of each slot, by node. The others no longer count for the spread.
    fn one_per_slot<'a>(
        &mut self,
        state: &'a State,
        service: &'a Service,
    ) -> BTreeMap<NodeId, Vec<&'a Replica>> {
        let mut all: Vec<(&Replica, NodeId)> = serving(state, &service.key).collect();
        all.sort_by_key(|(replica, _)| (replica.slot, Reverse(replica.created_at)));
        let (mut slots, mut by_node) = (BTreeSet::new(), BTreeMap::<_, Vec<_>>::new());
        for (replica, node) in all {
            self.board.uncount(node, &service.key, replica.revision);
            if slots.insert(replica.slot) {
                by_node.entry(node).or_default().push(replica);
                self.board
                    .node_mut(node)
                    .into_iter()
                    .for_each(|view| view.count(&service.key, service.revision));
            }
        }
        by_node
    }

    fn spread(&mut self, mover: &mut Mover<'_>) {
        let mut sources: BTreeSet<NodeId> = mover.replicas.keys().copied().collect();
        for &from in &sources {
            // A lower slot is misplaced only if the higher ones on its node are.
            while mover.replicas[&from].last().is_some_and(|last| mover.misplaced.contains(&last.id))
                && self.try_move(mover, from, |_, _, _| true)
            {}
        }
        loop {
            let crowded =
                sources.iter().map(|&node| (crowding(self.board.similar(&mover.pending, node)), node));
            let Some((most, from)) = crowded.max() else { return };
            if most.0 <= 1 && most.1 <= 1 {
                return;
            }
            if !self.try_move(mover, from, |_, here, there| there < here) {
                sources.remove(&from);
            }
        }
    }

    /// Moves replicas from the fullest nodes to nodes that stay clearly emptier.
    fn even_load(&mut self, movers: &mut [Mover<'_>]) {
        let mut candidates: BTreeMap<NodeId, Vec<usize>> = BTreeMap::new();
        let mut by_size: Vec<usize> = (0..movers.len()).collect();
        by_size.sort_by_key(|&index| (movers[index].pending.wants.memory, movers[index].pending.wants.cpu));
        for index in by_size {
            movers[index].replicas.keys().for_each(|node| candidates.entry(*node).or_default().push(index));
        }
        loop {
            let usable = self.board.nodes().iter().filter(|node| node.ready && node.open);
            let Some(least) = usable.map(|node| self.fullness(node)).min() else { return };
            let sources = candidates.keys().filter_map(|node| self.board.node(*node));
            let fullest = sources.map(|node| (self.fullness(node), node.id)).max();
            let Some((full, from)) = fullest.filter(|(full, _)| *full >= least + MIN_LOAD_GAP_PERMILLE)
            else {
                return;
            };
            let Some(index) = candidates.get_mut(&from).and_then(Vec::pop) else {
                candidates.remove(&from);
                continue;
            };
            let wants = movers[index].pending.wants;
            let is_better = |node: &NodeView, here: Crowding, there: Crowding| {
                there <= here && stays_emptier(node, wants, full)
            };
            if wants != Amount::NOTHING && self.try_move(&mut movers[index], from, is_better) {
                candidates.entry(from).or_default().push(index);
            }
        }
    }

    fn fullness(&self, node: &NodeView) -> u64 {
        let freed = self.freed.get(&node.id).copied().unwrap_or_default();
        fullness_permille(node.allocated.less(freed), node.capacity)
    }

    /// Moves the highest slot of a node to the best node for which `is_better` holds. Its further arguments are the
    /// [`Crowding`] on the present node and on that one. Returns whether there was such a node.
    fn try_move(
        &mut self,
        mover: &mut Mover<'_>,
        from: NodeId,
        is_better: impl Fn(&NodeView, Crowding, Crowding) -> bool,
    ) -> bool {
        let Some(replica) = mover.replicas.get(&from).and_then(|all| all.last().copied()) else {
            return false;
        };
        mover.pending.slot = replica.slot;
        let pending = &mover.pending;
        self.board.uncount(from, &pending.service, pending.revision);
        let here = crowding(self.board.similar(pending, from));
        // Services that follow this one would have to move as well.
        let is_needed = here.1 == 0 && self.board.node(from).is_some_and(|node| node.has_follower(pending));
        // A replica that violates its rules leaves in any case.
        let worst_disk =
            self.board.node(from).filter(|_| !mover.misplaced.contains(&replica.id)).map(|it| it.disk);
        let is_candidate = |node: &NodeView, there| {
            !is_needed
                && node.id != from
                && worst_disk.is_none_or(|worst| node.disk <= worst)
                && is_better(node, here, crowding(there))
        };
        let Ok(to) = self.board.best(pending, is_candidate) else {
            self.board.count(from, pending);
            return false;
        };
        self.board.take(to, pending);
        let freed = self.freed.entry(from).or_default();
        *freed = freed.plus(pending.wants);
        let (service, slot) = (pending.service.clone(), replica.slot);
        self.moves.push(Move { service, slot, replica: replica.id, from, to, status: mover.status });
        mover.replicas.entry(from).or_default().pop();
        true
    }
}
