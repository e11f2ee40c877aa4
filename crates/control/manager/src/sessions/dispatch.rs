//! Sends assignments to agents: the full set when a session opens, then numbered increments. Both contain only
//! committed assignments.
//!
//! A partitioned leader could send an outdated full set, and the agent would stop everything that was started since.
//! So the full set waits until a quorum has confirmed, after the session was opened, that this server leads. If this
//! leader has just proposed to stop a replica on the node, for example because the node was lost, the full set also
//! waits until that is applied. Increments need no confirmation: without a quorum, nothing new is committed.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use consensus::Index;
use model::{
    Assignment, CheckTimings, ContainerFiles, Desired, Dispatch, Instruction, MemberStart, Mount, NodeId,
    Replica, ReplicaId, RestartWhen, Restriction, RevisionStatus, RolloutPhase, Service, Timestamp,
    UpdateOrder, VolumeUse,
};
use store::State;

use super::Session;
use crate::{Codec, Effect, Manager, volumes::volume_orders};

pub(super) type Restrictions = BTreeMap<ReplicaId, Arc<Restriction>>;

/// The parts of an assignment whose changes are sent. They can lag behind the state while endpoints are drained.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Wanted {
    desired: Desired,
    instruction: Instruction,
    is_finishing: bool,
    keeps_files: bool,
    allows_socketcall: bool,
    start: Option<MemberStart>,
}

impl<C: Codec> Manager<C> {
    /// Marks nodes as dirty whose committed state has changed.
    pub(crate) fn mark_nodes_dirty(&mut self, nodes: BTreeSet<NodeId>) {
        self.directory.mark_dirty(nodes.iter().copied());
        self.sessions.dirty.extend(nodes);
    }

    /// Sends directory updates to all nodes and assignments to dirty ones, then answers heartbeats.
    pub(crate) fn dispatch(&mut self, now: Timestamp) {
        self.refresh_directory(now);
        self.send_directory();
        self.finish_draining(now);
        for node in std::mem::take(&mut self.sessions.dirty) {
            let Some(id) = self.sessions.by_node.get(&node).copied() else { continue };
            // The registration of a new node may not be applied yet; applying it marks the node as dirty again.
            if self.state.node(node).is_none() && self.state.node_removed_at(node).is_none() {
                continue;
            }
            let Some(session) = self.sessions.open.get(&id).filter(|open| open.is_confirmed) else {
                continue;
            };
            // The planner is about to stop such a replica, which marks the node as dirty again. After the restore of a
            // cluster backup, the node would start it meanwhile.
            let is_outdated = |replica: &Arc<Replica>| {
                replica.desired != Desired::Stopped && self.reported_copies().is_outdated(replica)
            };
            let is_unchecked =
                self.state.after_restore().unchecked.contains(&node) && self.state.node(node).is_some();
            if is_unchecked || self.state.replicas_on(node).any(is_outdated) {
                continue;
            }
            let sent = |id: &ReplicaId| session.sent.as_ref()?.get(id).copied();
            let replicas: Vec<_> = self
                .state
                .replicas_on(node)
                .map(|replica| (Arc::clone(replica), sent(&replica.id)))
                .collect();
            let wanted: BTreeMap<ReplicaId, Wanted> = replicas
                .into_iter()
                .map(|(replica, sent)| (replica.id, self.wanted_on_node(now, &replica, sent)))
                .collect();
            let orders = volume_orders(self.reported_copies(), node);
            let Some(session) = self.sessions.open.get_mut(&id) else { continue };
            // Before the assignments, so that the node has recorded which copy is current before a replica writes to it.
            if session.sent_volumes.as_ref() != Some(&orders) {
                session.sent_volumes = Some(orders.clone());
                self.effects.push(Effect::VolumeOrders { session: id, orders });
            }
            if let Some(dispatch) = session.next_dispatch(&self.state, wanted) {
                self.effects.push(Effect::Dispatch { session: id, dispatch });
            }
        }
        self.answer_heartbeats();
    }

    fn wanted_on_node(&mut self, now: Timestamp, replica: &Replica, sent: Option<Wanted>) -> Wanted {
        let service = self.state.service(&replica.service).filter(|_| replica.run.is_none());
        Wanted {
            is_finishing: replica.is_finishing(),
            keeps_files: service.is_some_and(|service| service.spec.container_files == ContainerFiles::Keep),
            allows_socketcall: self.state.allows_socketcall(&replica.service),
            start: self.state.membership_of(replica).map(|membership| membership.start),
            desired: self.desired_on_node(now, replica, sent.map(|sent| sent.desired)),
            instruction: self.instruction_on_node(now, replica, sent.map(|sent| sent.instruction)),
        }
    }

    /// Returns the log index that must be applied until no proposed command stops a replica on the node; 0 if none
    /// does.
    pub(super) fn last_pending_stop(&self, node: NodeId) -> Index {
        let runs = |replica: &Replica| replica.desired != Desired::Stopped;
        let state = self.proposed_state();
        let stops = |replica: &Arc<Replica>| {
            runs(replica) && !state.replica(replica.id).is_some_and(|ahead| runs(ahead))
        };
        // A directory from before the check would replace the guards that only the node knows.
        let is_unchecked = self.state.after_restore().unchecked.contains(&node);
        if is_unchecked || self.state.replicas_on(node).any(stops) { self.next_index() - 1 } else { 0 }
    }
}

impl Session {
    /// Returns the difference between the assignments as last sent and `wanted`; `None` if there is none.
    fn next_dispatch(&mut self, state: &State, wanted: BTreeMap<ReplicaId, Wanted>) -> Option<Dispatch> {
        let restriction = |id: &ReplicaId| {
            let replica = state.replica(*id)?;
            Some((*id, Arc::new(state.restriction(&replica.service, replica.revision)?)))
        };
        let restrictions: Restrictions = wanted.keys().filter_map(restriction).collect();
        let timing = |id: &ReplicaId| Some((*id, check_timing(state, state.replica(*id)?)?.clone()));
        let timings: BTreeMap<_, _> = wanted.keys().filter_map(timing).collect();
        let assignment = |(id, wanted): (&ReplicaId, &Wanted)| assignment(state, *id, *wanted, &restrictions);
        let sequence = self.sequence + 1;
        let dispatch = match &self.sent {
            None => Dispatch::Full { sequence, assignments: wanted.iter().filter_map(assignment).collect() },
            Some(sent) => {
                let differs = |(id, wanted): &(&ReplicaId, &Wanted)| {
                    sent.get(id) != Some(wanted)
                        || restrictions.get(id) != self.sent_restrictions.get(id)
                        || timings.get(id) != self.sent_timings.get(id)
                };
                let changed: Vec<Assignment> = wanted.iter().filter(differs).filter_map(assignment).collect();
                let removed: Vec<ReplicaId> =
                    sent.keys().filter(|id| !wanted.contains_key(id)).copied().collect();
                if changed.is_empty() && removed.is_empty() {
                    return None;
                }
                Dispatch::Increment { follows: self.sequence, sequence, changed, removed }
            }
        };
        self.sequence = sequence;
        self.sent = Some(wanted);
        self.sent_restrictions = restrictions;
        self.sent_timings = timings;
        Some(dispatch)
    }
}

fn assignment(
    state: &State,
    id: ReplicaId,
    Wanted { desired, instruction, is_finishing, keeps_files, allows_socketcall, start: _ }: Wanted,
    restrictions: &Restrictions,
) -> Option<Assignment> {
    let replica = state.replica(id)?;
    let mut volumes = replica.volumes.clone();
    volumes.extend(state.inheriting_volumes_of(replica).filter(|_| desired == Desired::Stopped));
    let mut template = state.template_of(replica)?.with_copies(&replica.volumes);
    if template.written_volumes().next().is_some() {
        template =
            Arc::unwrap_or_clone(template).with_written(|name| !state.is_provisional(replica, name)).into();
    }
    if let Some(membership) = state.membership_of(replica) {
        membership.set_variables(Arc::make_mut(&mut template));
    }
    let has_script = template.sidecars.iter().any(|sidecar| sidecar.restart == Some(RestartWhen::Once));
    let has_data = !replica.volumes.is_empty() || template.mounts().any(Mount::keeps_writes);
    let data_age =
        if has_data || check_timing(state, replica).is_some() { data_age(state, replica) } else { None };
    let update = &state.service(&replica.service)?.spec.update;
    let guarded = template.mounts().filter(|mount| update.guards_all_files(mount)).filter_map(Mount::volume);
    Some(Assignment {
        guarded_volumes: guarded.cloned().collect(),
        skips_scripts: has_script && !is_being_deployed(state, replica),
        check_timing: check_timing(state, replica).cloned().unwrap_or_default(),
        initializes: data_age.is_some(),
        initializes_until_listening: data_age == Some(DataAge::PartlyNew),
        replica: id,
        service: replica.service.clone(),
        slot: replica.slot,
        revision: replica.revision,
        desired,
        instruction,
        is_finishing,
        keeps_files,
        allows_socketcall,
        template: state.with_common_sizes(&replica.service, template),
        volumes,
        attempt: state.attempt_rules(replica),
        is_stop_first: is_stop_first(state, replica),
        restriction: restrictions.get(&id).cloned(),
    })
}

/// `None` if no container of the replica has a timing.
fn check_timing<'a>(state: &'a State, replica: &Replica) -> Option<&'a CheckTimings> {
    let timing = &state.service(&replica.service)?.spec.check_timing;
    (replica.run.is_none() && !timing.is_empty()).then_some(timing)
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum DataAge {
    /// All volumes are new.
    New,
    /// The service or one of its volumes is new.
    PartlyNew,
}

/// `None` if a replica has nothing to initialize. A volume is also new if an earlier replica of the same rollout has
/// created it.
fn data_age(state: &State, replica: &Replica) -> Option<DataAge> {
    let service = state.service(&replica.service)?;
    let since = match service.rollout.phase.is_over() {
        true => replica.created_at,
        false => replica.created_at.min(service.rollout.started_at),
    };
    let is_new =
        |used: &&VolumeUse| state.volumes().get(&used.key).is_some_and(|volume| volume.created_at >= since);
    let uses = state.volume_uses(replica);
    let was_stable = state.revisions(&service.key).any(|revision| revision.status == RevisionStatus::Stable);
    match uses.iter().filter(is_new).count() {
        0 if was_stable => None,
        new if new > 0 && new == uses.len() => Some(DataAge::New),
        _ => Some(DataAge::PartlyNew),
    }
}

fn is_being_deployed(state: &State, replica: &Replica) -> bool {
    state.service(&replica.service).is_some_and(|service| {
        service.rollout.phase == RolloutPhase::Progressing && service.rollout.to == replica.revision
    })
}

/// Whether the node has to keep a replica with a shared volume from starting beside a predecessor that was given up. A
/// predecessor that is still wanted may wait for this replica, if the order was changed during a rollout.
/// One that finishes its work delays nothing.
fn is_stop_first(state: &State, replica: &Replica) -> bool {
    let has_order = |service: &Arc<Service>| service.spec.update.order == UpdateOrder::StopFirst;
    let is_wanted_too = |other: &Arc<Replica>| {
        other.id != replica.id
            && (other.slot, other.run) == (replica.slot, None)
            && (other.desired == Desired::Running || other.is_finishing())
    };
    !replica.volumes.is_empty()
        && replica.run.is_none()
        && state.service(&replica.service).is_some_and(has_order)
        && state.volume_uses(replica).iter().any(|one| one.is_shared)
        && !state.replicas_of(&replica.service).any(is_wanted_too)
}
