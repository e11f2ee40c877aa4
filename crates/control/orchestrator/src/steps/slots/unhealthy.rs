//! Repairs replicas that were healthy and keep failing their health check. Start at [`repair`].
//!
//! A replica is first restarted in place, so that it keeps its files. If it does not become ready then, it is replaced, as
//! in Swarm, unless its files may be the only copy of data. A repair that does not help is repeated after a growing pause,
//! because the cause may have been an outage of another service.
//!
//! Only unready replicas are repaired, one at a time, and each gets its turn. The events of earlier repairs determine the
//! backoff, so a new leader continues it.

use std::collections::BTreeSet;

use model::{
    ContainerObserved, ContainerState, EventKind, FailedCheck, Millis, Mode, Mount, Observed, Phase, Probe,
    ReplicaTemplate, RestartUnhealthy, RestartWhen, Service, Slot, Timestamp,
};

use crate::{
    facts::{SlotReplica, replica::REPORT_DELAY},
    steps::{
        Draft,
        slots::{halts, members},
    },
};

/// The time for which a replica stays unhealthy first. The failure of a dependency or its host becomes known meanwhile.
const GRACE: Millis = Millis::from_secs(15);
/// The time after which slow replicas count as hung if they answer only a minority of the requests, such as static files.
const MOSTLY_UNANSWERED: Millis = Millis::from_secs(180);
/// The same if the content of their answers is unknown. Those may be the errors of a web server before a hung application.
const UNKNOWN_ANSWERS: Millis = Millis::from_secs(900);
/// The time after which a replica counts as hung, although it computes for a caller that still waits.
const LONGEST_REQUEST: Millis = Millis::from_secs(900);
/// The pause after the first restart of a slot. It doubles with each further one within `MEMORY`.
const FIRST_BACKOFF: Millis = Millis::from_secs(60);
const MEMORY: Millis = Millis::from_secs(6 * 3_600);
const MAX_REASON_BYTES: usize = 300;

/// Repairs the replica that is due, or returns the time at which to look again.
pub(crate) fn repair(draft: &mut Draft<'_>) -> Option<Timestamp> {
    let is_at_rest = draft.rollout.phase.is_over()
        && !draft.has_steps()
        && draft.spent.is_empty()
        && !draft.service.instruction.halts();
    if !is_at_rest || halts::end_of_signal(draft).is_some() {
        return None;
    }
    let candidates = Vec::from_iter(draft.replicas().filter_map(|replica| Hung::of(draft, replica)));
    let (due, hung) = candidates
        .iter()
        .filter_map(|hung| Some((hung.due.max(turn(draft, hung, &candidates)?), hung)))
        .min_by_key(|(due, hung)| (*due, hung.repaired_at))?;
    // Indirect dependencies do not trigger a plan when they change.
    let Some(undisturbed_since) = dependencies_work_since(draft) else { return Some(draft.now + GRACE) };
    let due = due.max(undisturbed_since + hung.next_check);
    if draft.now < due {
        return Some(due);
    }
    if members::obstacle(draft, &hung.replica).is_some() {
        return Some(draft.now + GRACE);
    }
    match hung.remedy {
        Remedy::Restart => draft.restart_unhealthy(hung.replica.slot, hung.reason.clone()),
        Remedy::Replace => draft.replace_unhealthy(&hung.replica, hung.reason.clone()),
    }
    None
}

/// A replica that may be repaired.
struct Hung<'a> {
    replica: SlotReplica<'a>,
    remedy: Remedy,
    reason: String,
    /// The time of the repair, apart from other replicas and services.
    due: Timestamp,
    /// The time within which its check would show a recovery.
    next_check: Millis,
    /// The time of the last repair of its slot.
    repaired_at: Option<Timestamp>,
}

#[derive(PartialEq, Eq)]
enum Remedy {
    Restart,
    Replace,
}

impl<'a> Hung<'a> {
    fn of(draft: &Draft<'_>, replica: &SlotReplica<'a>) -> Option<Hung<'a>> {
        let seen =
            replica.observed.filter(|seen| seen.phase == Phase::Running && seen.ready_since.is_none())?;
        let node = draft.observations.node(replica.node?)?;
        // An instruction applies to all replicas of a slot.
        let is_alone = draft.slot(replica.slot).iter().filter(|other| other.is_kept()).count() == 1;
        let can_restart = is_alone && replica.is_kept() && !replica.is_node_silent;
        if !can_restart {
            return None;
        }
        let template = &draft.state.revision(&draft.service.key, replica.revision)?.template;
        let (started, probe, checks) = seen.containers.iter().find_map(|container| {
            let ContainerState::Running { since, ready: false, .. } = container.state else { return None };
            let spec = template.containers().find(|spec| spec.name == container.name)?;
            let probe = spec.health.readiness.as_ref().or(container.image_probe.as_ref())?;
            let checks = draft.service.spec.unhealthy_after(spec, container)?;
            is_allowed(draft.service, template, container).then_some((since, probe, checks))
        })?;
        let repairs = earlier_repairs(draft, replica.slot);
        let is_replacement =
            repairs.iter().any(|at| *at <= replica.created_at && replica.created_at < *at + GRACE);
        if !replica.was_ever_ready() && !is_replacement || seen.lacks_check() {
            return None;
        }
        let backoff =
            repairs.first().map(|last| *last + Millis(FIRST_BACKOFF.0 << (repairs.len() - 1).min(8)));
        let pause = probe.interval.min(Probe::MAX_UNREADY_PAUSE);
        // Only a check that has begun after the loss of readiness shows that the replica has not recovered.
        let grace = GRACE.max(Millis(pause.0 + probe.timeout.0 + REPORT_DELAY.0));
        let after_backoff = |since: Timestamp| (since + grace).max(backoff.unwrap_or_default());
        let deadline = draft.service.spec.update.healthy_deadline;
        let was_restarted =
            repairs.first().is_some_and(|last| replica.created_at < *last && started < *last + deadline);
        let unhealthy_since =
            draft.observations.lost_readiness_at(replica.id).filter(|at| *at > started + REPORT_DELAY);
        let restart_failed = match template.mounts().any(Mount::keeps_writes) {
            // A program with data may be recovering it.
            true => started + deadline,
            false => started + checks.max(GRACE) + first_start(seen),
        };
        let is_replaceable = may_replace(draft.service, template) && !is_needed(draft, replica);
        let (remedy, due) = match unhealthy_since {
            Some(since) => (Remedy::Restart, after_backoff(since)),
            None if was_restarted && is_replaceable && replica.was_ever_ready() => {
                (Remedy::Replace, restart_failed)
            }
            None if was_restarted => (Remedy::Restart, restart_failed.max(backoff.unwrap_or_default())),
            // This leader has not seen the process ready, so it may still be starting.
            None => (Remedy::Restart, after_backoff(started + deadline)),
        };
        let next_check = Millis(probe.interval.0 + probe.timeout.0 + GRACE.0);
        let mut reason = seen.obstacle().unwrap_or("its health check fails").to_owned();
        reason.truncate(reason.floor_char_boundary(MAX_REASON_BYTES));
        let slow_since = unhealthy_since.unwrap_or(node.since);
        let is_busy = seen.failed_checks().any(|check| check.is_busy);
        let waits =
            [needed_until(draft, seen, slow_since, grace), is_busy.then(|| slow_since + LONGEST_REQUEST)];
        let due = waits.into_iter().flatten().fold(due.max(node.since + next_check), Ord::max);
        Some(Hung {
            replica: *replica,
            remedy,
            reason,
            due,
            next_check,
            repaired_at: repairs.first().copied(),
        })
    }
}

/// Returns the time until which a replica that is only slow may be busy with requests, so that a restart would add to the
/// overload. That ends when requests get no answers either, or when another replica has taken them all for `grace`.
fn needed_until(
    draft: &Draft<'_>,
    seen: &Observed,
    slow_since: Timestamp,
    grace: Millis,
) -> Option<Timestamp> {
    let (routes, key) = (&draft.observations.route_errors, &draft.service.key);
    let outages = routes.of(key, draft.now).filter(|(_, node, period)| node.is_none() && period.is_problem);
    let given_up = outages.map(|(.., period)| period.since + MOSTLY_UNANSWERED).min();
    // Failing routes are the better evidence.
    let is_answering = given_up.is_none() && seen.failed_checks().any(|check| check.is_answering);
    let by_routes = routes.last_answer(key).map(|at| at + FailedCheck::UNANSWERED);
    let busy = by_routes.max(is_answering.then(|| slow_since + UNKNOWN_ANSWERS));
    let busy = busy.filter(|_| draft.service.spec.is_last_resort(seen))?;
    let relieved =
        draft.replicas().filter(|other| other.is_ready()).filter_map(|other| other.observed?.ready_since);
    relieved.map(|since| since + grace).chain([busy]).chain(given_up).min()
}

/// Whether routes may need a replica, because none is ready. They cannot fall back to a successor, which has never been
/// ready. So one of several replicas is replaced, and the others stay until that has helped: the cause may be an outage.
fn is_needed(draft: &Draft<'_>, replica: &SlotReplica<'_>) -> bool {
    let others = || draft.replicas().filter(|other| other.is_kept() && other.id != replica.id);
    let is_fallback =
        |other: &SlotReplica<'_>| !other.is_node_silent && other.is_live() && other.was_ever_ready();
    let may_be_tried = others().any(is_fallback) && others().all(SlotReplica::was_ever_ready);
    draft.service.spec.fail_open && !others().any(SlotReplica::is_ready) && !may_be_tried
}

/// Returns the time that a replica has needed to become ready for the first time.
fn first_start(seen: &Observed) -> Millis {
    seen.timeline
        .ready
        .zip(seen.timeline.started)
        .map_or(Millis::ZERO, |(ready, started)| ready.since(started))
}

/// Whether a repair may discard the files of a replica. Clients reach any of several replicas, so those cannot keep data
/// in their containers. A single one can.
fn may_replace(service: &Service, template: &ReplicaTemplate) -> bool {
    let is_interchangeable = service.spec.mode == Mode::Replicated && service.replicas() > 1;
    // The replacement of a script would not start.
    template.restart.when != RestartWhen::Once
        && (is_interchangeable || service.spec.repairs.restart == RestartUnhealthy::Always)
}

fn is_allowed(service: &Service, template: &ReplicaTemplate, container: &ContainerObserved) -> bool {
    match service.spec.repairs.restart {
        RestartUnhealthy::Always => true,
        RestartUnhealthy::Never => false,
        RestartUnhealthy::Auto => {
            service.spec.check_timing.contains_key(&container.name)
                && !template.mounts().any(Mount::keeps_writes)
                && matches!(template.restart.when, RestartWhen::Always | RestartWhen::OnFailure)
                && template.restart.limit != Some(0)
        }
    }
}

/// Returns the times of the recent repairs of a slot, newest first.
fn earlier_repairs(draft: &Draft<'_>, slot: Slot) -> Vec<Timestamp> {
    let repairs = draft.state.all_events().rev().filter(|event| {
        matches!(event.kind, EventKind::Repaired { slot: repaired, .. } if repaired == slot)
            && event.service.as_ref() == Some(&draft.service.key)
    });
    let past = repairs.map(|event| event.at).filter(|at| *at <= draft.now);
    past.take_while(|at| draft.now.since(*at) < MEMORY).collect()
}

/// Returns the time at which the last instruction has had its effect. `None` while nodes still carry it out.
///
/// A further restart of the same slot waits as long as those of the other `candidates`, or it would always precede them.
fn turn(draft: &Draft<'_>, hung: &Hung<'_>, candidates: &[Hung<'_>]) -> Option<Timestamp> {
    let last = draft.service.instruction;
    let mut reachable = draft.replicas().filter(|replica| replica.is_kept() && !replica.is_node_silent);
    if reachable.any(|replica| replica.observed.is_some_and(|seen| seen.instruction.number < last.number)) {
        return None;
    }
    // The number is the time of the instruction, which is in the future after the clock was set back.
    let given_at = Some(Timestamp(last.number)).filter(|at| *at <= draft.now).unwrap_or_default();
    let keeps_turn = hung.remedy == Remedy::Replace || candidates.len() == 1;
    let wait = match last.slot {
        Some(slot) if slot == hung.replica.slot && keeps_turn => Millis::ZERO,
        Some(slot) if draft.slot(slot).iter().any(SlotReplica::is_ready) => Millis::ZERO,
        Some(_) => draft.service.spec.update.healthy_deadline,
        None => hung.next_check,
    };
    Some(given_at + wait)
}

/// Returns the time since which all required dependencies have a ready replica, also indirect ones. `None` while one has
/// none.
fn dependencies_work_since(draft: &Draft<'_>) -> Option<Timestamp> {
    let required = |service: &Service| {
        Vec::from_iter(
            service.dependencies().filter(|key| !service.spec.depends_on_optional.contains(&key.name)),
        )
    };
    let mut open = required(draft.service);
    let mut visited = BTreeSet::new();
    let mut since = Timestamp::default();
    while let Some(key) = open.pop() {
        let Some(service) = draft.state.service(&key).filter(|_| visited.insert(key.clone())) else {
            continue;
        };
        open.extend(required(service));
        let is_off = service.is_scaled_to_zero();
        if is_off || service.spec.is_job() || !service.spent_slots().is_empty() {
            continue;
        }
        let ready_since = draft.state.replicas_of(&key).filter_map(|replica| {
            let node = replica.node.filter(|node| draft.observations.is_ready(*node))?;
            Some(
                draft
                    .observations
                    .replica(replica.id)?
                    .ready_since?
                    .max(draft.observations.node(node)?.since),
            )
        });
        since = since.max(ready_since.min().filter(|_| service.halt().is_none())?);
    }
    Some(since)
}
