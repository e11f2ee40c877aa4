//! Records the slots whose scripts have run ([`model::ScriptRuns`]), and removes their replicas where others are moved.
//!
//! `Draft::create` leaves such a slot empty. It stays wanted unless its script has succeeded, so that it is a problem.

use model::{Desired, Mode, OnFailure, Phase, RestartWhen, RolloutPhase, ScriptState};

use crate::{
    facts::{Eviction, SlotReplica},
    steps::Draft,
};

pub(crate) fn plan(draft: &mut Draft<'_>) {
    if draft.service.spec.mode != Mode::Replicated {
        return;
    }
    let mut spent = draft.spent.clone();
    for replica in draft.replicas().filter(|one| draft.is_kept_at_target(one)) {
        if has_been_started_again(draft, replica) {
            spent.remove(&replica.slot);
        }
        spent.extend(state_of(draft, replica).map(|state| (replica.slot, state)));
        if may_have_started_unseen(draft, replica) {
            spent.entry(replica.slot).or_insert(ScriptState::Started);
        }
    }
    draft.set_spent(spent);
    let leaving: Vec<SlotReplica<'_>> =
        draft.replicas().filter(|one| must_leave(draft, one)).copied().collect();
    for replica in leaving {
        replica.eviction.stop_reason().into_iter().for_each(|reason| draft.stop(&replica, reason));
    }
}

/// Returns `None` unless the replica is known to be a script that has started, or has failed and is to stay down.
fn state_of(draft: &Draft<'_>, replica: &SlotReplica<'_>) -> Option<ScriptState> {
    let (seen, template) = (replica.observed?, draft.state.target_template(draft.service)?);
    if seen.phase == Phase::Completed && !template.traits().has_port && !replica.ended_early {
        return Some(ScriptState::Succeeded);
    }
    // A later deploy repeats a script that has failed.
    let is_repeated = replica.has_failed() && replica.created_at < draft.rollout.started_at;
    let has_started = replica.desired == Desired::Running && seen.timeline.started.is_some();
    let is_script = template.restart.when == RestartWhen::Once && !is_repeated;
    (has_started && (is_script || template.restart.gives_up() && stays_down(draft, replica)))
        .then_some(ScriptState::Started)
}

/// Whether a replica has failed since the last deploy, and nothing else has to decide about it.
fn stays_down(draft: &Draft<'_>, replica: &SlotReplica<'_>) -> bool {
    let Some(seen) = replica.observed.filter(|seen| seen.phase == Phase::Failed) else { return false };
    let mut exits = seen.containers.iter().filter_map(|container| container.last_exit.as_ref());
    // A rollout judges the failure first. After its rollback, the earlier revision has to run.
    let is_judged = draft.rollout.phase == RolloutPhase::Progressing
        && draft.service.spec.update.on_failure != OnFailure::Continue;
    exits.any(|exit| exit.at >= draft.rollout.started_at) && !replica.needs_other_node && !is_judged
}

/// Whether a user has started a replica in place that had stayed down.
fn has_been_started_again(draft: &Draft<'_>, replica: &SlotReplica<'_>) -> bool {
    draft.spent.get(&replica.slot) == Some(&ScriptState::Started)
        && draft.state.target_template(draft.service).is_some_and(|template| template.restart.gives_up())
        && replica.observed.is_some_and(|seen| seen.phase == Phase::Running)
}

/// Whether the node of a script was lost after the order to start it. Its report may have been lost too.
fn may_have_started_unseen(draft: &Draft<'_>, replica: &SlotReplica<'_>) -> bool {
    let template = draft.state.target_template(draft.service);
    replica.eviction.is_lost()
        && replica.desired == Desired::Running
        && !replica.has_failed()
        && template.is_some_and(|template| template.restart.when == RestartWhen::Once)
}

/// A drain waits for a script that runs, as for the run of a job.
fn must_leave(draft: &Draft<'_>, replica: &SlotReplica<'_>) -> bool {
    let is_over =
        |state: &ScriptState| *state == ScriptState::Succeeded || replica.has_ended() || replica.is_halted;
    let is_due = |state| is_over(state) || replica.eviction == Eviction::VolumesCopied;
    draft.is_kept_at_target(replica) && draft.spent.get(&replica.slot).is_some_and(is_due)
}
