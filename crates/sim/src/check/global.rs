//! Each eligible node ends with exactly one replica of each global service, and no other node has one.
//!
//! Replicas are counted on the hosts, and eligibility is decided here without the scheduler.

use std::{collections::BTreeSet, ops::RangeInclusive};

use model::{Mode, Node as StoredNode, PlacementRules, RolloutPhase, Scheduling, Service, Slot};
use scheduler::Amount;
use store::{Observations, State};

use crate::{Exemption, agents::Node, behaviour::Behaviour, world::World};

impl World {
    /// Returns the slots that a plan of `decider` has to fill. It may not have applied the last changes of nodes yet.
    pub(super) fn slots_known_to(&self, decider: usize, before: &State, service: &Service) -> BTreeSet<Slot> {
        let applied = self.servers[decider].published.as_ref().map_or(before, |view| &view.state);
        &required_slots(before, service) & &required_slots(applied, service)
    }

    /// Returns a node that has too many or too few replicas of a global service.
    pub(super) fn wrong_global_replicas(&self, state: &State) -> Option<String> {
        let mut global = state.services().filter(|service| service.spec.mode == Mode::Global);
        global.find_map(|service| {
            self.nodes.iter().filter(|node| node.removed_from.is_none()).find_map(|node| {
                let (found, expected) = (replicas_on(node, service), expected(state, node, service));
                let (key, name) = (&service.key, &node.info.name);
                let is_outdated = found == 0 && state.explain_outdated(key, service.revision).is_some();
                (!expected.contains(&found) && !self.cx.exempts(Exemption::OutdatedService, is_outdated))
                    .then(|| format!("{key} has {found} on {name}, not {expected:?}"))
            })
        })
    }
}

/// Returns the slots that a rollout has to fill. A global service leaves out the nodes that cannot take their replica.
pub(super) fn required_slots(state: &State, service: &Service) -> BTreeSet<Slot> {
    let wanted = orchestrator::wanted(state, &Observations::default(), service, service.revision).slots;
    let is_unplaced = |slot| {
        state.replicas_of(&service.key).any(|one| one.run.is_none() && one.slot == slot && one.node.is_none())
    };
    let required = wanted.into_iter().filter(|(slot, node)| node.is_none() || !is_unplaced(*slot));
    required.map(|(slot, _)| slot).collect()
}

/// Counts the replicas of a service whose program runs on a host, or has ended by its own fault, or is stopped or paused.
fn replicas_on(node: &Node, service: &Service) -> usize {
    let of_service = node.ledger.records().filter(|record| record.assignment.service == service.key);
    let present = of_service.filter(|record| {
        let is_sound = Behaviour::of(&record.assignment.template.main).converges();
        let has_ended = matches!(record.phase, model::Phase::Completed | model::Phase::Failed);
        record.assignment.attempt.is_none()
            && (!is_sound
                || has_ended
                || record.carried_out.halts()
                || node.host.main_of(record.id()).is_some())
    });
    // A prepared replica has no process, so it counts only if it is alone.
    let (prepared, started): (Vec<_>, Vec<_>) =
        present.partition(|record| record.assignment.desired == model::Desired::Prepared);
    started.len().max(prepared.len())
}

fn expected(state: &State, node: &Node, service: &Service) -> RangeInclusive<usize> {
    let Some(stored) = state.node(node.info.id) else { return 0..=0 };
    let (has_started, most) = match service.rollout.phase {
        // A node that has missed the rollout keeps its replica while the successor fails.
        RolloutPhase::Completed { .. } if !Behaviour::of(&service.spec.template.main).converges() => {
            (true, 2)
        }
        RolloutPhase::Completed { .. } | RolloutPhase::RolledBack { .. } => (true, 1),
        // A rollout that cannot end may have a successor beside a replica, and may not be allowed to start any.
        RolloutPhase::Progressing | RolloutPhase::RollingBack { .. } | RolloutPhase::Paused { .. } => {
            (service.rollout.awaited_run.is_none() && service.spec.depends_on.is_empty(), 2)
        }
    };
    if !fits_rules(node, stored, &service.spec.placement) {
        return 0..=0;
    }
    // Either service may be the one that leaves the node.
    if has_avoided_neighbour(state, node, service) {
        return 0..=most;
    }
    let is_global = |key| state.service(key).is_some_and(|other| other.spec.mode == Mode::Global);
    match stored.scheduling {
        Scheduling::Open => usize::from(has_started && has_room(state, node, service))..=most,
        // A drain stops global replicas last.
        Scheduling::Draining { .. }
            if node.ledger.records().all(|one| is_global(&one.assignment.service)) =>
        {
            0..=0
        }
        Scheduling::Draining { .. } | Scheduling::Cordoned { .. } => 0..=most,
    }
}

/// Whether the labels of the host, with the changes by users, allow a replica.
fn fits_rules(node: &Node, stored: &StoredNode, rules: &PlacementRules) -> bool {
    let label = |name: &str| stored.labels.get(name).map_or(node.info.labels.get(name), Option::as_ref);
    let is_allowed = rules.reserved.as_deref() == Some(PlacementRules::ANY_NODE)
        || rules.reserved.as_ref() == label(StoredNode::RESERVED_LABEL);
    is_allowed && rules.nodes.iter().all(|(name, value)| label(name) == Some(value))
}

/// Whether the host has a replica or a volume of a service that `apartFrom` of either service separates from this one.
fn has_avoided_neighbour(state: &State, node: &Node, service: &Service) -> bool {
    let avoids = |one: &Service, other: &Service| one.spec.placement.apart_from.contains(&other.key.name);
    let running = node.ledger.records().filter_map(|record| state.service(&record.assignment.service));
    let volumes = state.volumes().iter().filter(|volume| volume.current.node == node.info.id);
    let mut others = running.chain(volumes.flat_map(|volume| state.mounting_services(&volume.key)));
    others.any(|other| avoids(service, other) || avoids(other, service))
}

/// Whether a replica fits beside those of other services.
fn has_room(state: &State, node: &Node, service: &Service) -> bool {
    let others =
        node.ledger.records().map(|record| &record.assignment).filter(|one| one.service != service.key);
    let own = state.revision(&service.key, service.revision).map(|revision| &revision.template);
    let templates = others.map(|one| &one.template).chain(own);
    let used = templates.map(|template| template.reserved()).fold(Amount::NOTHING, Amount::plus);
    used.cpu <= node.info.cpu && used.memory <= node.info.memory
}
