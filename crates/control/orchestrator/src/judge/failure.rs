//! Decides whether one replica has failed, and words the reason. Start at [`cause`].

use model::{ContainerObserved, ContainerState, ExitCause, Millis, Observed, OnFailure, Phase};

use crate::{
    facts::{
        Facts, SlotReplica,
        crashes::are_counted,
        replica::{ended_twice, ends, healthy_due},
    },
    judge::{crashes, watch},
};

/// Returns the reason why a replica counts as failed, with its name; `None` if it has not failed.
pub(crate) fn cause(facts: &Facts<'_>, replica: &SlotReplica<'_>) -> Option<String> {
    let seen = replica.observed?;
    let min_ready = facts.service.spec.update.min_ready;
    let was_available = seen.was_ever_ready_for(min_ready, facts.now);
    if was_available && replica.closed_port.is_none() && !replica.ended_early {
        let is_judged = watch::covers(facts, replica) || are_counted(facts, replica);
        return is_judged.then(|| of_available(facts, replica))?;
    }
    let early = || {
        replica.ended_early.then(|| match was_available {
            true => format!("{} during a step", failure_words(seen)),
            false => format!("{} before it was ready for {min_ready}", failure_words(seen)),
        })
    };
    let words = early()
        .or_else(|| Some(format!("failed: {}", seen.hooks.failure.as_ref()?)))
        .or_else(|| ended_for_good(seen))
        .or_else(|| ended_too_often(facts, seen, min_ready))
        .or_else(|| missed_deadline(facts, replica))?;
    Some(format!("{} {words}", label(facts, replica)))
}

/// Returns the reason for a replica that is known to have failed.
pub(crate) fn why_failed(facts: &Facts<'_>, replica: &SlotReplica<'_>) -> String {
    let words = missed_deadline(facts, replica).or_else(|| replica.observed.map(failure_words));
    let words = words.unwrap_or_else(|| "failed".to_owned());
    format!("{} {words}", label(facts, replica))
}

pub(crate) fn label(facts: &Facts<'_>, replica: &SlotReplica<'_>) -> String {
    format!("{}.{}@{}", facts.service.key, replica.slot, replica.revision)
}

/// Returns the reason if the replica or one of its containers failed and is not restarted.
fn ended_for_good(seen: &Observed) -> Option<String> {
    if seen.phase == Phase::Failed {
        return Some(failure_words(seen));
    }
    let broken = seen.containers.iter().find(|container| has_ended_badly(container))?;
    Some(format!("{} and is not started again", exit_words(broken)))
}

fn has_ended_badly(container: &ContainerObserved) -> bool {
    let is_over = matches!(container.state, ContainerState::Ended);
    is_over && container.last_exit.as_ref().is_some_and(|exit| !exit.cause.is_success())
}

/// Returns the reason why a replica that has been available counts as failed.
pub(crate) fn of_available(facts: &Facts<'_>, replica: &SlotReplica<'_>) -> Option<String> {
    let seen = replica.observed?;
    let crashed = || {
        ended_twice(seen).filter(|container| crashes::is_recent(facts, container))?;
        ended_too_often(facts, seen, facts.service.spec.update.watch)
    };
    let words = ended_for_good(seen).or_else(crashed).or_else(|| unready_in_watch(facts, replica))?;
    Some(format!("{} {words}", label(facts, replica)))
}

fn unready_in_watch(facts: &Facts<'_>, replica: &SlotReplica<'_>) -> Option<String> {
    let detail = replica.message().map(|message| format!(": {message}")).unwrap_or_default();
    let is_due = watch::recovery_due(facts, replica)? <= facts.now;
    is_due.then(|| format!("lost its readiness soon after its start{detail}"))
}

/// `awaited` is the time for which the replica had to stay ready.
fn ended_too_often(facts: &Facts<'_>, seen: &Observed, awaited: Millis) -> Option<String> {
    let container = ended_twice(seen).filter(|found| !crashes::is_excused(facts, found))?;
    let times = match ends(container) {
        2 => "twice".to_owned(),
        n => format!("repeatedly ({n} times)"),
    };
    let missed = match seen.timeline.ready {
        Some(_) if seen.was_ever_ready_for(awaited, facts.now) => "during its deploy".to_owned(),
        Some(_) => format!("without staying ready for {awaited}"),
        None => "without becoming ready".to_owned(),
    };
    Some(format!("{} {times} {missed}", exit_words(container)))
}

/// Returns the reason if a started replica was not ready in time. `None` if the service ignores failures.
pub(crate) fn missed_deadline(facts: &Facts<'_>, replica: &SlotReplica<'_>) -> Option<String> {
    if facts.service.spec.update.on_failure == OnFailure::Continue {
        return None;
    }
    let (_, deadline) = healthy_due(facts, replica)?;
    let detail = replica.message().map(|message| format!(": {message}")).unwrap_or_default();
    let limit = facts.service.spec.update.healthy_deadline;
    (deadline <= facts.now).then(|| format!("was not ready within {limit} of its start{detail}"))
}

/// Describes the failure of a replica, from the message of its node or the last exit of a container.
fn failure_words(seen: &Observed) -> String {
    let has_exit = |container: &&ContainerObserved| container.last_exit.is_some();
    let badly = seen.containers.iter().find(|container| has_ended_badly(container));
    let badly = badly.or_else(|| seen.containers.iter().find(has_exit));
    match (seen.obstacle(), badly) {
        (Some(message), _) => format!("failed: {message}"),
        (None, Some(container)) => exit_words(container),
        (None, None) => "failed".to_owned(),
    }
}

fn exit_words(container: &ContainerObserved) -> String {
    let how = match container.last_exit.as_ref().map(|exit| &exit.cause) {
        Some(ExitCause::Code(code)) => format!("exited {code}"),
        Some(killed @ (ExitCause::Signal(_) | ExitCause::OutOfMemory { .. })) => format!("was {killed}"),
        Some(ExitCause::StorageExceeded { limit, written }) => {
            format!("exceeded its ephemeral storage (limit {limit}, written {written})")
        }
        Some(ExitCause::ProbeFailed { probe, detail }) => format!("failed its {probe} probe ({detail})"),
        Some(ExitCause::NotStarted { reason }) => format!("could not be started ({reason})"),
        Some(ExitCause::Unknown) | None => "ended for an unknown reason".to_owned(),
    };
    match container.name.as_str() {
        "main" => how,
        sidecar => format!("(container {sidecar}) {how}"),
    }
}

/// Returns the reason why no node can take the replica after nodes refused its revision; `None` if a node may take it.
pub(crate) fn exhausted(facts: &Facts<'_>, replica: &SlotReplica<'_>) -> Option<String> {
    let reason = replica.exhausted.filter(|reason| replica.node.is_none() && !reason.refused.is_empty())?;
    Some(format!("{} has no node left: {reason}", label(facts, replica)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::{Bytes, Exit, Name, Timestamp};

    #[test]
    fn exit_words_describe_each_cause() {
        let probe =
            |detail: &str| ExitCause::ProbeFailed { probe: "liveness".to_owned(), detail: detail.to_owned() };
        let table = [
            ("main", Some(ExitCause::Code(1)), "exited 1"),
            ("main", Some(ExitCause::Signal(9)), "was killed by SIGKILL"),
            (
                "main",
                Some(ExitCause::OutOfMemory { limit: Bytes(64 << 20), peak: Bytes(64 << 20) }),
                "was OOM killed (limit 64Mi, peak 64Mi)",
            ),
            (
                "main",
                Some(ExitCause::OutOfMemory { limit: Bytes(0), peak: Bytes(64 << 20) }),
                "was OOM killed (the node ran out of memory; no limit, peak 64Mi)",
            ),
            ("main", Some(probe("HTTP 500")), "failed its liveness probe (HTTP 500)"),
            (
                "main",
                Some(ExitCause::NotStarted { reason: "no such file".to_owned() }),
                "could not be started (no such file)",
            ),
            ("main", Some(ExitCause::Unknown), "ended for an unknown reason"),
            ("main", None, "ended for an unknown reason"),
            ("proxy", Some(ExitCause::Code(2)), "(container proxy) exited 2"),
        ];
        for (name, cause, words) in table {
            let last_exit = cause.map(|cause| Exit { cause, at: Timestamp(0), ran_for: Millis::ZERO });
            let (name, state) = (Name::new(name).unwrap(), ContainerState::Ended);
            let container = ContainerObserved {
                name,
                state,
                restarts: 0,
                last_exit,
                first_exit_code: None,
                image_probe: None,
                limits: Default::default(),
                written: None,
                failed_check: None,
            };
            assert_eq!(exit_words(&container), words);
        }
    }
}
