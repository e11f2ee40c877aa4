//! Forecasts whether the replicas of changed services will find nodes, for dry runs.
//!
//! The forecast fills vacant slots first and then replaces one replica at a time, as a rollout does, and repeats both
//! while that frees resources. Attempts and stopping replicas do not count, because they end by themselves. A forecast
//! that would take too long reports only the replicas that it has examined.

use std::collections::{BTreeMap, BTreeSet};

use model::{
    AwaitedRun, Mode, NodeId, Replica, Service, ServiceKey, Slot, StagePosition, Unplaceable, UpdateOrder,
};
use store::{Observations, State};

use crate::{
    Amount, Decision, Pending,
    board::Board,
    filter::merge,
    groups::Groups,
    rules::{misplaced, serving},
    views::{Inputs, Occupants, bound_volumes},
};

/// How often one forecast may examine a node. It runs in the leader's event loop.
const MAX_VISITS: usize = 500_000;

/// The most reasons that are reported for one service.
const MAX_REASONS: usize = 5;

/// A changed service and the slots that it wants.
#[derive(Clone, Debug)]
pub struct ChangedService<'a> {
    pub service: &'a Service,
    pub slots: Vec<(Slot, Option<NodeId>)>,
    /// `StopFirst` if a replica may take over the resources of its predecessor.
    pub order: UpdateOrder,
}

/// Replicas of a service for which no node is left.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unfit {
    pub count: u32,
    pub reason: Unplaceable,
}

/// A replica that has to be placed.
struct Need<'a> {
    pending: Pending,
    predecessors: Vec<(&'a Replica, NodeId)>,
    /// Whether the predecessors stay until all such replicas run, as in the stages of a rollout.
    is_staged: bool,
    /// The result of the last attempt to place it.
    failure: Option<Unplaceable>,
}

struct Forecast<'a> {
    state: &'a State,
    observed: &'a Observations,
    board: Board,
    /// The number of decisions that are left.
    budget: usize,
}

/// Returns the replicas that will find no node, by service. `state` contains all changes.
pub fn forecast<'a>(
    state: &'a State,
    observed: &'a Observations,
    changes: &[ChangedService<'a>],
) -> BTreeMap<ServiceKey, Vec<Unfit>> {
    let inputs = Inputs::new(state, observed, Occupants::Lasting);
    let mut forecast = Forecast::new(state, observed, &inputs);
    let budget = forecast.budget;
    let (mut needs, mut probes) = (Vec::new(), Vec::<Pending>::new());
    let mut groups = Groups::default();
    for change in changes {
        let Some((next, template)) =
            inputs.next_replica(change.service).zip(state.target_template(change.service))
        else {
            continue;
        };
        let next = groups.join(&inputs, next, template);
        probes.extend(probe(change, &next));
        forecast.add_needs(change, &next, &mut needs);
    }
    // A run can take place before or after the other changes.
    probes.truncate(budget);
    probes.retain(|probe| forecast.board.best(probe, |_, _| true).is_err());
    let failed = forecast.place(needs);
    let mut unfit: BTreeMap<ServiceKey, Vec<Unfit>> = BTreeMap::new();
    for Need { pending, failure, .. } in failed {
        // The rules of a global service select its nodes, so a node that they exclude lacks nothing.
        if let Some(reason) = failure.filter(|reason| pending.target.is_none() || reason.excluded.is_empty())
        {
            add(unfit.entry(pending.service.clone()).or_default(), &pending, reason);
        }
    }
    for change in changes.iter().filter(|change| change.service.spec.mode == Mode::Global) {
        for group in unfit.get_mut(&change.service.key).into_iter().flatten() {
            group.reason.nodes = change.slots.len() as u32;
        }
    }
    for probe in probes {
        if let Err(reason) = forecast.board.best(&probe, |_, _| true) {
            unfit.entry(probe.service).or_insert_with(|| vec![Unfit { count: 1, reason: *reason }]);
        }
    }
    unfit
}

/// Returns the services whose next deploy would find no room, once all `services` have the replicas that they want. It
/// assumes that a deploy changes no reservation.
pub fn without_room_to_deploy<'a>(
    state: &'a State,
    observed: &'a Observations,
    services: &[ChangedService<'a>],
) -> BTreeSet<ServiceKey> {
    let inputs = Inputs::new(state, observed, Occupants::Lasting);
    let mut forecast = Forecast::new(state, observed, &inputs);
    let with_next = services.iter().filter_map(|it| Some((it, inputs.next_replica(it.service)?)));
    let with_next = Vec::from_iter(with_next.take(forecast.budget));
    let mut needs = Vec::new();
    for (change, next) in &with_next {
        forecast.add_needs(change, next, &mut needs);
    }
    forecast.place(needs);
    let blocked = with_next.iter().filter(|(change, next)| !forecast.can_deploy(change, next));
    blocked.map(|(change, _)| change.service.key.clone()).collect()
}

/// Returns a replica that needs a node without keeping it: an attempt of a job, a `preDeploy` command, or any replica
/// of a global service without an eligible node.
fn probe(change: &ChangedService<'_>, next: &Pending) -> Option<Pending> {
    let Service { spec, rollout, .. } = change.service;
    let attempt = || Pending { is_counted: false, ..next.clone() };
    match spec.mode {
        Mode::Job(_) => Some(Pending { is_counted: true, ..attempt() }),
        Mode::Global if change.slots.is_empty() => Some(next.clone()),
        Mode::Global | Mode::Replicated => (rollout.awaited_run == Some(AwaitedRun::Due)).then(|| Pending {
            wants: spec.template.main.reserved(),
            volumes: if spec.template.shared_volumes().next().is_some() {
                next.volumes.clone()
            } else {
                Vec::new()
            },
            ..attempt()
        }),
    }
}

/// Returns the number of slots that have two replicas in the last stage of a rollout that is at the stage `from`.
fn staged_slots(change: &ChangedService<'_>, from: StagePosition) -> u32 {
    let strategy = &change.service.spec.update.strategy;
    let last = std::iter::successors(Some(from), |position| Some(position.next()))
        .map_while(|position| strategy.stage(position))
        .last();
    last.map_or(0, |stage| (change.slots.len() as u32 * u32::from(stage.replicas)).div_ceil(100))
}

fn add(groups: &mut Vec<Unfit>, pending: &Pending, reason: Unplaceable) {
    let is_full = groups.len() == MAX_REASONS;
    match groups.last_mut() {
        Some(last) if pending.target.is_some() => {
            last.count += 1;
            last.reason = merge([&last.reason, &reason]);
        }
        Some(last) if is_full || last.reason == reason => last.count += 1,
        Some(_) | None if pending.target.is_some() => {
            groups.push(Unfit { count: 1, reason: merge([&reason]) })
        }
        Some(_) | None => groups.push(Unfit { count: 1, reason }),
    }
}

impl<'a> Forecast<'a> {
    fn new(state: &'a State, observed: &'a Observations, inputs: &Inputs<'_>) -> Forecast<'a> {
        let budget = MAX_VISITS / inputs.nodes.len().max(10);
        Forecast { state, observed, board: Board::new(inputs.node_views()), budget }
    }

    /// Whether the nodes can take what a deploy runs beside the present replicas: an attempt, one new replica, one on each
    /// node of a global service, or those of the last stage.
    fn can_deploy(&mut self, change: &ChangedService<'_>, next: &Pending) -> bool {
        let spec = &change.service.spec;
        let has_run = spec.is_job() || !spec.template.pre_deploy.is_empty();
        if has_run && self.board.best(&Pending { is_counted: false, ..next.clone() }, |_, _| true).is_err() {
            return false;
        }
        if change.order == UpdateOrder::StopFirst {
            return true;
        }
        let successors = change.slots.iter().map(|&(slot, target)| Pending { slot, target, ..next.clone() });
        let staged = staged_slots(change, StagePosition::FIRST) as usize;
        if staged > 1 {
            let decisions =
                Board::new(self.board.nodes().to_vec()).place_all(&Vec::from_iter(successors.take(staged)));
            return decisions.iter().all(|decision| matches!(decision, Decision::Placed { .. }));
        }
        let count = if spec.mode == Mode::Global { change.slots.len() } else { 1 };
        successors.take(count).all(|successor| self.board.best(&successor, |_, _| true).is_ok())
    }

    /// Adds the slots that need a new replica, and releases the replicas that stop without a successor.
    fn add_needs(&mut self, change: &ChangedService<'a>, next: &Pending, needs: &mut Vec<Need<'a>>) {
        let service = change.service;
        let is_global = service.spec.mode == Mode::Global;
        let misplaced = if is_global { Default::default() } else { misplaced(self.state, service) };
        let mut present: BTreeMap<Slot, Vec<(&Replica, NodeId)>> = BTreeMap::new();
        for (replica, node) in serving(self.state, &service.key) {
            present.entry(replica.slot).or_default().push((replica, node));
        }
        let staged = service.stage().map_or(0, |(_, progress)| staged_slots(change, progress.position));
        for &(slot, target) in &change.slots {
            let mut predecessors = present.remove(&slot).unwrap_or_default();
            let stays = |one: &Replica| one.revision == service.revision && !misplaced.contains(&one.id);
            if predecessors.iter().any(|(one, _)| stays(one)) {
                predecessors.retain(|(one, _)| !stays(one));
                predecessors.into_iter().for_each(|(one, node)| self.release(one, node));
            } else if needs.len() < self.budget {
                let frees = match change.order {
                    UpdateOrder::StartFirst => Vec::new(),
                    UpdateOrder::StopFirst => {
                        predecessors.iter().map(|(one, node)| (*node, self.share(one))).collect()
                    }
                };
                let template = self.state.revision(&service.key, service.revision).map(|one| &*one.template);
                let mut volumes = bound_volumes(self.state, &service.key, slot, template);
                // All slots of a service with a shared volume are in the group of the first one.
                if volumes.is_empty() && template.is_some_and(|one| one.shared_volumes().next().is_some()) {
                    volumes.clone_from(&next.volumes);
                }
                let pending = Pending { slot, target, frees, volumes, ..next.clone() };
                let is_staged = slot.get() <= staged;
                needs.push(Need { pending, predecessors, is_staged, failure: None });
            }
        }
        if !is_global {
            present.into_values().flatten().for_each(|(one, node)| self.release(one, node));
        }
    }

    /// Returns the replicas that found no node.
    fn place(&mut self, needs: Vec<Need<'a>>) -> Vec<Need<'a>> {
        let (mut staged, others): (Vec<_>, Vec<_>) = needs.into_iter().partition(|need| need.is_staged);
        let baseline: Vec<_> =
            staged.iter_mut().flat_map(|need| std::mem::take(&mut need.predecessors)).collect();
        let mut failed = self.place_in_rounds(staged);
        baseline.into_iter().for_each(|(one, node)| self.release(one, node));
        failed.extend(self.place_in_rounds(others));
        failed
    }

    fn place_in_rounds(&mut self, mut needs: Vec<Need<'a>>) -> Vec<Need<'a>> {
        loop {
            let count = needs.len();
            // Without the budget for another round, it is unknown whether these replicas fit, so none is reported.
            let Some(left) = self.budget.checked_sub(count) else { return Vec::new() };
            self.budget = left;
            let (vacant, occupied): (Vec<_>, Vec<_>) =
                needs.into_iter().partition(|need| need.predecessors.is_empty());
            let pending: Vec<Pending> = vacant.iter().map(|need| need.pending.clone()).collect();
            let failed = |(need, decision): (Need<'a>, Decision)| match decision {
                Decision::Placed { .. } => None,
                Decision::Unplaceable { reason, .. } => Some(Need { failure: Some(reason), ..need }),
            };
            needs = vacant.into_iter().zip(self.board.place_all(&pending)).filter_map(failed).collect();
            let (left_vacant, replacements) = (needs.len(), occupied.len());
            needs.extend(occupied.into_iter().filter_map(|need| self.replace(need)));
            // Only replacements free resources.
            if needs.len() == left_vacant + replacements {
                return needs;
            }
        }
    }

    /// Replaces the replicas of a slot. Returns the need if no node can take the successor.
    fn replace(&mut self, need: Need<'a>) -> Option<Need<'a>> {
        match self.board.best(&need.pending, |_, _| true) {
            Ok(node) => {
                need.predecessors.into_iter().for_each(|(one, node)| self.release(one, node));
                self.board.take(node, &Pending { frees: Vec::new(), ..need.pending });
                None
            }
            Err(reason) => Some(Need { failure: Some(*reason), ..need }),
        }
    }

    /// Returns the resources that a replica occupies.
    fn share(&self, replica: &Replica) -> Amount {
        let has_ended = self.observed.replica(replica.id).is_some_and(|seen| seen.has_ended());
        let revision = self.state.revision(&replica.service, replica.revision).filter(|_| !has_ended);
        revision.map_or(Amount::NOTHING, |revision| {
            replica.reserved.unwrap_or_else(|| revision.template.reserved())
        })
    }

    fn release(&mut self, replica: &Replica, node: NodeId) {
        let share = self.share(replica);
        self.board.uncount(node, &replica.service, replica.revision);
        let Some(view) = self.board.node_mut(node) else { return };
        view.allocated = view.allocated.less(share);
        view.addresses = view.addresses.saturating_add(1);
        view.release_ports(&replica.service, replica.slot);
        if let Some(slots) = view.claims.get_mut(&replica.service) {
            slots.remove(&replica.slot);
        }
    }
}
