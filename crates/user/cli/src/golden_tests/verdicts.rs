//! The results of waiting for a service, with their exit codes.

use client::{status::ServiceView, wait::Verdict};
use model::{Generation, NodeReadiness, Phase, RevisionNumber, RolloutPhase};

use super::{check, fixtures, fixtures::evaluate};
use crate::{exit::Code, wait::WaitTarget};

const REASON: &str = "web.1@2 exited with code 1";

fn target() -> WaitTarget {
    WaitTarget::runs(fixtures::manifest("").key, 2, 2)
}

/// A service whose rollout to revision 2 is in this phase. After a completed rollout, all replicas are available.
fn found(phase: RolloutPhase) -> ServiceView {
    let mut found = fixtures::view(fixtures::service(&fixtures::manifest("  replicas: 4\n")));
    found.service.rollout.phase = phase;
    found.waiting_on.clear();
    if matches!(found.service.rollout.phase, RolloutPhase::Completed { .. }) {
        (found.ready, found.available) = (4, 4);
    }
    found
}

fn completed() -> RolloutPhase {
    RolloutPhase::Completed { at: fixtures::at(70_000) }
}

pub(super) fn told(verdict: &Verdict) -> String {
    match verdict {
        Verdict::Open(step, unplaceable) => {
            let detail = step.detail.as_deref().map(|detail| format!("; {detail}")).unwrap_or_default();
            let unplaceable = if unplaceable.is_some() { " (unplaceable)" } else { "" };
            format!("continue waiting: {}{detail}{unplaceable}", step.headline)
        }
        Verdict::Ended(code, text) => format!("exit code {}: {text}", Code::from(*code) as u8),
    }
}

#[test]
fn results_of_waiting() {
    let mut text = String::new();
    let mut nodes = [fixtures::node()];
    let mut tell = |what: &str, target: &WaitTarget, found: Option<&ServiceView>| {
        text.push_str(&format!("{what}\n  {}\n", told(&evaluate(target, found, &nodes))));
    };
    let back_to = RevisionNumber(1);
    let (reason, at) = (REASON.to_owned(), fixtures::at(70_000));
    tell("progressing", &target(), Some(&found(RolloutPhase::Progressing)));
    tell("completed", &target(), Some(&found(completed())));
    let mut starting_again = found(completed());
    (starting_again.ready, starting_again.available) = (3, 3);
    tell("completed, and a replica is restarting", &target(), Some(&starting_again));
    let rolling_back = RolloutPhase::RollingBack { back_to, reason: reason.clone() };
    tell("rolling back", &target(), Some(&found(rolling_back)));
    let rolled_back = RolloutPhase::RolledBack { back_to, reason: reason.clone(), at };
    tell("rolled back", &target(), Some(&found(rolled_back)));
    tell(
        "paused",
        &target(),
        Some(&found(RolloutPhase::Paused { reason, at, cause: model::PauseCause::Failure })),
    );
    let by_user = RolloutPhase::Paused { reason: String::new(), at, cause: model::PauseCause::User };
    tell("paused by a user", &target(), Some(&found(by_user)));
    let mut unplaceable = fixtures::view(fixtures::service(&fixtures::manifest("  replicas: 4\n")));
    unplaceable.service.rollout.phase = RolloutPhase::Progressing;
    tell("progressing, and no node can run a replica", &target(), Some(&unplaceable));
    let mut superseded = found(RolloutPhase::Progressing);
    superseded.service.rollout.generation = Generation(3);
    superseded.service.rollout.to = back_to;
    tell("failed, and taken back with its release", &target(), Some(&superseded));
    superseded.service.rollout.to = RevisionNumber(3);
    tell("failed, and replaced by a later revision", &target(), Some(&superseded));
    superseded.revisions.clear();
    tell("superseded by another revision", &target(), Some(&superseded));
    superseded.service.rollout.to = RevisionNumber(2);
    tell("superseded by scaling, with the same revision", &target(), Some(&superseded));
    let mut older = found(completed());
    older.service.rollout.generation = Generation(1);
    tell("status from before the apply", &target(), Some(&older));
    let mut deleting = found(completed());
    deleting.service.deleting_since = Some(at);
    tell("being deleted", &target(), Some(&deleting));
    tell("deleted", &target(), None);
    let gone = WaitTarget::Gone { service: fixtures::manifest("").key };
    tell("deletion in progress", &gone, Some(&deleting));
    tell("deletion completed", &gone, None);
    tell("applied again during the deletion", &gone, Some(&found(completed())));

    let scaled_to = |replicas: u32| {
        let mut found = found(completed());
        (found.service.spec.replicas, found.wanted) = (replicas, replicas);
        (found.ready, found.available, found.up_to_date) = (replicas, replicas, replicas);
        found
    };
    tell("scaled to 1, and processes of other replicas are running", &target(), Some(&scaled_to(1)));
    tell("scaled to 0, and processes are running", &target(), Some(&scaled_to(0)));
    let mut ended = scaled_to(0);
    for replica in ended.replicas.iter_mut() {
        if let Some(observed) = &mut replica.observed {
            observed.phase = Phase::Removed;
        }
    }
    tell("scaled to 0, and a node has not reported the state of a replica", &target(), Some(&ended));
    ended.replicas.retain(|replica| replica.observed.is_some());
    tell("scaled to 0, and all processes have ended", &target(), Some(&ended));
    nodes[0].readiness = NodeReadiness::Down;
    let mut tell = |what: &str, found: &ServiceView| {
        text.push_str(&format!("{what}\n  {}\n", told(&evaluate(&target(), Some(found), &nodes))));
    };
    tell("scaled to 1, and the node of the other replicas is down", &scaled_to(1));
    tell("scaled to 0, and the node is down", &scaled_to(0));
    check("verdicts", &text);
}

#[test]
fn a_paused_rollout_fails_the_wait_for_availability_only_if_replicas_stay_away() {
    let target = WaitTarget::Available { service: fixtures::manifest("").key };
    let (at, reason) = (fixtures::at(70_000), REASON.to_owned());
    let mut paused = found(RolloutPhase::Paused { reason, at, cause: model::PauseCause::Failure });
    let Verdict::Open(_, Some(doubt)) = evaluate(&target, Some(&paused), &[]) else { panic!("no doubt") };
    assert!(Code::from(doubt.outcome) == Code::FailedAndPaused && doubt.text.ends_with(REASON), "{doubt:?}");
    paused.available = 4;
    assert!(told(&evaluate(&target, Some(&paused), &[])).starts_with("exit code 0: runs"));
}

#[test]
fn a_recovered_service_may_wait_for_a_dependency_that_starts_slowly() {
    let target = WaitTarget::Available { service: fixtures::manifest("").key };
    for (not_ready, is_patient) in [(1, true), (0, false)] {
        let volume_conflict = Some("the cluster was recovered, and db starts first".to_owned());
        let reason = model::Unplaceable { volume_conflict, not_ready, ..Default::default() };
        let mut waiting = found(completed());
        let on = model::WaitingOn::Placement { slot: model::Slot::FIRST, reason };
        (waiting.available, waiting.waiting_on) =
            (0, vec![client::status::Waiting { text: on.to_string(), on }]);
        let Verdict::Open(_, Some(doubt)) = evaluate(&target, Some(&waiting), &[]) else {
            panic!("no doubt")
        };
        assert_eq!(doubt.patience.as_secs() > 600, is_patient, "{doubt:?}");
    }
}

#[test]
fn exit_codes_are_ordered_by_severity() {
    use Code::{DeadlinePassed, Done, FailedAndPaused, RolledBack, Superseded, Unplaceable};
    let worse = [Done, RolledBack, FailedAndPaused, DeadlinePassed, Unplaceable, Superseded];
    assert!(worse.is_sorted());
    assert_eq!(worse.map(|code| code as u8), [0, 3, 4, 5, 6, 7]);
    for pair in [Done, Code::AwaitsPromotion, Code::RouteFailed, RolledBack, Superseded].windows(2) {
        assert_eq!([pair[0].worse(pair[1]), pair[1].worse(pair[0])], [pair[1]; 2]);
    }
}
