//! Rollouts must stop serving replicas only if enough other replicas serve.
//!
//! This is checked against the simulated processes at the time of the decision, and only in plans whose replicas have
//! no faults of their own. There, the cluster is responsible for every loss.

use std::collections::BTreeSet;

use consensus::Persist;
use model::{Desired, Replica, ReplicaId, RevisionNumber, Scheduling, Service, StopReason, VolumeUse};
use orchestrator::RolloutLimits;
use store::{Command, State, Step};

use super::logs::NewEntry;
use crate::{Exemption, world::World};

impl World {
    /// Checks the commands that a server passes to its log, if they are new.
    pub(crate) fn check_entries(&mut self, server: usize, persist: &Persist) {
        for NewEntry { at, command, before } in self.logs.written(&mut self.cx, server, persist) {
            let Some(command) = command else { continue };
            // The leader proposed the command, although another server's disk may receive it first.
            let decider = self.agreement.leader_of(at.term).unwrap_or(server);
            self.check_timing(decider, &before, &command);
            self.check_node_loss(decider, &before, &command);
            self.check_replacements(&before, &command);
            self.check_recovery_time(decider, &before, &command);
            self.stages.note_released(&before);
            let index = at.index;
            if let Command::Progress { service, steps, at: time, .. } = &command {
                let steps_said = Steps(steps);
                self.cx.log(format_args!("server {server}: decides at {index} for {service}: {steps_said}"));
                if let Some(service) = before.service(service) {
                    self.check_scaling(service, steps);
                    self.check_stages(at.term, &before, service, steps);
                    self.check_primary_is_last(&before, service, steps);
                }
                if self.plan.gentle {
                    self.check_availability(decider, &before, service, steps);
                }
                for step in steps {
                    if let Step::Repair { slot, .. } = step {
                        self.check_repair(at.term, &before, service, *slot, *time);
                    }
                }
            } else {
                self.cx.log(format_args!("server {server}: writes at {index}: {}", kind(&command)));
            }
        }
    }

    fn check_availability(
        &mut self,
        decider: usize,
        before: &State,
        key: &model::ServiceKey,
        steps: &[Step],
    ) {
        let Some(service) = before.service(key).filter(|service| service.deleting_since.is_none()) else {
            return;
        };
        let limits = limits_after(before, service, steps);
        let slots = self.slots_known_to(decider, before, service);
        let counted = counted_revisions(service, steps);
        let is_counted = |replica: &Replica| {
            let has_traffic = counted.as_ref().is_none_or(|counted| counted.contains(&replica.revision));
            has_traffic && replica.run.is_none() && slots.contains(&replica.slot) && self.serves(replica)
        };
        let stopped: BTreeSet<ReplicaId> = steps
            .iter()
            .filter_map(|step| match step {
                Step::Stop { id, reason } if needs_replacement_first(reason) => Some(*id),
                _ => None,
            })
            .collect();
        // A replica whose readiness the server could not know does not count as lost.
        let heard = &self.servers[decider].reported_ready;
        let known = |replica: &Replica| heard.get(&replica.id).copied().unwrap_or(true);
        let lost: Vec<ReplicaId> = stopped
            .iter()
            .filter_map(|id| before.replica(*id))
            .filter(|replica| {
                is_counted(replica)
                    && known(replica)
                    && !self.cx.exempts(
                        Exemption::DrainDeadline,
                        !limits.has_members && has_deadline(before, replica),
                    )
                    && !self
                        .cx
                        .exempts(Exemption::StopForData, stops_for_sharing(before, service, steps, replica))
            })
            .map(|replica| replica.id)
            .collect();
        let left = before
            .replicas_of(key)
            .filter(|replica| replica.desired == Desired::Running && !stopped.contains(&replica.id))
            .filter(|replica| is_counted(replica))
            .count();
        // The simulated programs open no sockets.
        let stops_first = service.spec.update.runs_alone && service.spec.replicas == 1;
        let must = slots.len().saturating_sub(limits.max_unavailable as usize);
        if !lost.is_empty() && left < must && !self.cx.exempts(Exemption::WorkerStopsFirst, stops_first) {
            let detail = format!("{key}: stops the serving {lost:?}, {left} remain, but {must} are required");
            self.cx.violate("rollouts respect maxUnavailable", detail);
        }
    }

    /// Whether the replica's program serves requests, regardless of what the agent or a server knows.
    pub(crate) fn serves(&self, replica: &Replica) -> bool {
        let Some(node) = self.nodes.iter().position(|node| Some(node.info.id) == replica.node) else {
            return false;
        };
        let main = self.nodes[node].host.main_of(replica.id);
        main.is_some_and(|main| !main.is_ending && main.lifecycle.is_ready(self.cx.calm, self.cx.now))
            || self.holds_clients(node, replica.id)
    }
}

fn has_deadline(state: &State, replica: &Replica) -> bool {
    let node = replica.node.and_then(|node| state.node(node));
    node.is_some_and(|node| matches!(node.scheduling, Scheduling::Draining { deadline: Some(_), .. }))
}

/// Whether no order of stops could keep a service available: all users of a shared volume stop for its last pass, and a
/// replica that shares a volume never runs beside one that has it for itself. A restore replaces data at once.
fn stops_for_sharing(state: &State, service: &Service, steps: &[Step], replica: &Replica) -> bool {
    let uses = state.volume_uses(replica);
    let is_switching = state.transfer_for(replica).is_some_and(|transfer| {
        let is_shared = transfer.key.is_group() || uses.iter().any(|one| one.is_shared);
        transfer.is_switching() && (is_shared || transfer.purpose == model::TransferPurpose::Restore)
    });
    let target = state.revision(&service.key, target_after(service, steps));
    let changes =
        |one: &VolumeUse| target.is_some_and(|next| next.template.shares(&one.key.name) != one.is_shared);
    let is_replaced = state.has_other_copy(replica, |key| Some(state.volumes().get(key)?.current.id));
    is_switching || is_replaced || uses.iter().any(changes)
}

/// Returns the revisions whose replicas count for availability; `None` for all. Before the end of the stages, and in a
/// rollback from them, only the baseline counts. Superseded revisions have no traffic.
fn counted_revisions(service: &Service, steps: &[Step]) -> Option<Vec<RevisionNumber>> {
    let (to, strategy) = (service.rollout.to, &service.spec.update.strategy);
    let before = service.rollout.stage.filter(|stage| stage.baseline != to)?;
    let after =
        steps.iter().rev().find_map(|step| if let Step::Stage(next) = step { Some(*next) } else { None });
    let after = after.unwrap_or(Some(before));
    let is_staged = after.is_some_and(|stage| strategy.stage(stage.position).is_some());
    Some(if is_staged { vec![before.baseline] } else { vec![before.baseline, to] })
}

/// Returns the limits for a plan. In a rollback they are those of the target revision, which may have to be stop-first
/// regardless of the service's policy.
fn limits_after(before: &State, service: &Service, steps: &[Step]) -> RolloutLimits {
    RolloutLimits::of(before, &Service { revision: target_after(service, steps), ..service.clone() })
}

/// Returns the revision that a service is to run after a plan.
fn target_after(service: &Service, steps: &[Step]) -> RevisionNumber {
    let back_to = steps.iter().find_map(|step| match step {
        Step::RollBack { back_to, .. } => Some(*back_to),
        _ => None,
    });
    back_to.unwrap_or(service.revision)
}

/// Whether a replica that is stopped for this reason must be replaced first. Replicas on lost nodes are excluded,
/// because nobody knows whether they serve.
fn needs_replacement_first(reason: &StopReason) -> bool {
    match reason {
        StopReason::Replaced { .. }
        | StopReason::Failed { .. }
        | StopReason::NodeDrained { .. }
        | StopReason::Misplaced { .. }
        | StopReason::VolumesCopied
        | StopReason::Surplus => true,
        StopReason::ScaledDown { .. } | StopReason::Deleted | StopReason::NodeDown { .. } => false,
    }
}

fn kind(command: &Command) -> String {
    match command {
        Command::Apply(apply) => format!("apply {} x{}", apply.service, apply.spec.replicas),
        Command::Delete { service, .. } => format!("delete {service}"),
        Command::Scale { service, replicas, .. } => format!("scale {service} to {replicas}"),
        Command::Undo { service, to, .. } => format!("undo {service} to {to}"),
        Command::Register { info, .. } => format!("register {}", info.name),
        Command::Place { placements, .. } if placements.is_empty() => "what time it is".to_owned(),
        Command::Place { placements, .. } => {
            let one = |p: &store::ReplicaPlacement| format!("{} on {}", p.replica, p.node.0);
            format!("place {}", placements.iter().map(one).collect::<Vec<_>>().join(", "))
        }
        Command::Progress { service, .. } => format!("progress {service}"),
        Command::Record { events } => format!("{} event(s)", events.len()),
        Command::Node { node, change, .. } => format!("node {}: {change:?}", node.0),
        Command::Configure { node_lost_after, .. } => format!("nodes are lost after {node_lost_after}"),
        Command::SetReplicaRange { range, .. } => format!("subnets are of {}", range.range()),
        Command::PutMember { member } => format!("member {} {:?}", member.name, member.part),
        Command::Trust(change) => format!("{change:?}"),
        Command::Raise { to } => format!("{to} is in use"),
        Command::NameImages { names } => format!("{} image name(s)", names.len()),
        Command::PushImage(change) => format!("{change:?}"),
        Command::PutHandovers { handovers, .. } => format!("{} handover(s)", handovers.len()),
        Command::PutRelease(release) => {
            format!("release {} is {:?} {}", release.number, release.state, release.reason())
        }
        Command::PutValueSet(put) => format!("put {}", put.key),
        Command::DeleteValueSet { set, .. } => format!("delete {set}"),
        Command::PutNamespace(put) => format!("put namespace {}", put.name),
        Command::ClearNamespace { name, .. } => format!("clear namespace {name}"),
        Command::DeleteNamespace { name, .. } => format!("delete namespace {name}"),
        Command::Backups { change, .. } => format!("{change:?}"),
        Command::CheckNode { node, .. } => format!("check node {}", node.0),
        Command::Volumes { change, .. } => format!("{change:?}"),
        Command::PutOutbox(outbox) => format!("outbox of {}", outbox.receiver),
        Command::Routing { change, .. } => format!("{change:?}"),
    }
}

struct Steps<'a>(&'a [Step]);

impl std::fmt::Display for Steps<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        for (at, step) in self.0.iter().enumerate() {
            f.write_str(if at == 0 { "" } else { "; " })?;
            match step {
                Step::Create { id, slot, revision, desired } => {
                    write!(f, "create {id} slot {slot}@{revision} {}", desired.as_str())?;
                }
                Step::Start { id } => write!(f, "start {id}")?,
                Step::Stop { id, reason } => write!(f, "stop {id} ({reason})")?,
                Step::Forget { id } => write!(f, "forget {id}")?,
                Step::Progressed { available } => write!(f, "progressed to {available}")?,
                Step::Complete => f.write_str("complete")?,
                Step::RollBack { back_to, reason } => write!(f, "roll back to {back_to} ({reason})")?,
                Step::RolledBack => f.write_str("rolled back")?,
                Step::Pause { reason, .. } => write!(f, "pause ({reason})")?,
                Step::PauseByUser => f.write_str("pause by a user")?,
                Step::Remove => f.write_str("remove")?,
                Step::Target { id, node } => write!(f, "target {id} at {:?}", node.map(|node| node.0))?,
                Step::Stage(stage) => write!(f, "stage {stage:?}")?,
                Step::Maintenance(text) => write!(f, "maintenance {text:?}")?,
                Step::Scale(scaled) => write!(f, "{scaled:?}")?,
                Step::Repair { slot, .. } => write!(f, "repair {slot}")?,
                Step::Instruct(instruction) => write!(f, "{instruction:?}")?,
                Step::Scripts(runs) => write!(f, "{runs:?}")?,
                Step::Run(step) => write!(f, "{step:?}")?,
            }
        }
        Ok(())
    }
}
