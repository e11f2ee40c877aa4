//! The stages of canary and blue-green rollouts.
//!
//! During a stage, the baseline has a replica in every slot, and the target has one in the stage's share of the slots.
//! Each of these two tracks is kept complete by the usual rules for failures, drains and lost nodes. A stage gets its
//! traffic only when all its replicas are available, and then pauses. After the last one, the usual rollout replaces the
//! baseline.
//!
//! Start reading at [`plan`]. `judge::pause` decides when a pause ends, and `explain::stage` describes the stage to users.

use model::{
    Baseline, Desired, IdSource, RevisionNumber, RolloutPhase, Stage, StagePosition, StageProgress,
    StopReason,
};

use crate::{
    facts::{Held, SlotReplica, others::is_held_back, revisions::rollback_target},
    judge::{self, pause},
    steps::{Draft, Track, enforce, rollout, slots::scale},
};

/// A stage, and the draft of each of its tracks after their steps.
pub(crate) struct Tracks<'a> {
    pub(crate) stage: Stage,
    pub(crate) progress: StageProgress,
    pub(crate) old: Option<Draft<'a>>,
    pub(crate) new: Draft<'a>,
}

/// Plans a rollout that is in a stage. Returns `None` if it is in none after these steps, so that the usual rules apply.
pub(crate) fn plan<'a>(draft: &mut Draft<'a>, ids: &mut IdSource) -> Option<Tracks<'a>> {
    draft.rollout.stage?;
    while let Some((stage, _)) = draft.stage() {
        stop_unused(draft, |baseline| baseline.is_ready());
        let verdict = draft.within(new_track(draft, stage), |new| {
            rollout::record_progress(new);
            judge::judge(new)
        });
        enforce::enforce(draft, verdict);
        let Some((stage, progress)) = draft.stage() else { break };
        if !advance(draft, stage, progress, ids) {
            return Some(fill_tracks(draft, stage, progress, ids));
        }
    }
    // The split may end now, and superseded replicas must not get traffic then.
    stop_unused(draft, |baseline| !baseline.is_idle());
    leave(draft);
    None
}

fn new_track(draft: &Draft<'_>, stage: Stage) -> Track {
    Track::New { slots: new_slots(draft, stage) }
}

pub(crate) fn new_slots(draft: &Draft<'_>, stage: Stage) -> u32 {
    (draft.limits.wanted * u32::from(stage.replicas)).div_ceil(100)
}

/// Takes the next step between stages. Returns whether there was one.
fn advance(draft: &mut Draft<'_>, stage: Stage, progress: StageProgress, ids: &mut IdSource) -> bool {
    if draft.rollout.phase != RolloutPhase::Progressing {
        return false;
    }
    if draft.limits.wanted == 0 && !store::has_switched(draft.service) {
        // Stages without replicas prove nothing, and a completed rollout would release the revision untried.
        draft.set_stage(Some(StageProgress { traffic: 0, since: None, ..progress }));
        draft.suspend();
        return true;
    }
    if progress.baseline_of(draft.target) == Baseline::Mixed {
        return establish_baseline(draft, progress, ids);
    }
    let next = match progress.since {
        _ if draft.limits.wanted == 0 => {
            StageProgress { position: StagePosition::AfterStages, since: None, ..progress }
        }
        _ if !draft.may_start() => return false,
        None if draft.held == Held::ByOther => return false,
        None if draft.within(new_track(draft, stage), |new| new.is_all_available_at_target()) => {
            StageProgress { traffic: stage.traffic, since: Some(draft.now), ..progress }
        }
        Some(since) if pause::end(draft, stage, since).is_some_and(|end| end <= draft.now) => {
            StageProgress { position: progress.position.next(), since: None, ..progress }
        }
        None | Some(_) => return false,
    };
    draft.set_stage(Some(next));
    true
}

/// Replaces the replicas of unfinished rollouts with a stable revision. Returns whether that is done or impossible.
fn establish_baseline(draft: &mut Draft<'_>, progress: StageProgress, ids: &mut IdSource) -> bool {
    let Some(baseline) = future_baseline(draft) else {
        draft.set_stage(None);
        return true;
    };
    let before = of_other_revisions(draft, baseline).len();
    draft.within(Track::Mixed(baseline), |mixed| rollout::replace(mixed, ids));
    let left = of_other_revisions(draft, baseline).len();
    if left == 0 {
        draft.set_stage(Some(StageProgress { baseline, ..progress }));
    } else if left < before {
        // This restarts the progress deadline.
        draft.set_stage(Some(progress));
    }
    left == 0
}

pub(crate) fn future_baseline(draft: &Draft<'_>) -> Option<RevisionNumber> {
    let stable = rollback_target(draft.state, draft.service, draft.target);
    stable.filter(|revision| draft.state.may_share_slot(&draft.service.key, *revision))
}

/// Returns the kept replicas that are neither of the target nor of the baseline.
fn of_other_revisions<'a>(draft: &Draft<'a>, baseline: RevisionNumber) -> Vec<SlotReplica<'a>> {
    let kept = draft.replicas().filter(|replica| replica.is_kept());
    kept.filter(|replica| ![baseline, draft.target].contains(&replica.revision)).copied().collect()
}

/// Stops the replicas to which the split sends no traffic, and never will: those of a revision that is rolled back, and
/// those of superseded revisions. The latter serve if the baseline has no replica that `serves`.
fn stop_unused(draft: &mut Draft<'_>, serves: impl Fn(&SlotReplica<'_>) -> bool) {
    let to = draft.rollout.to;
    let Some(progress) = draft.rollout.stage.filter(|progress| progress.baseline_of(to) != Baseline::Mixed)
    else {
        return;
    };
    let baseline_serves =
        draft.replicas().any(|one| one.revision == progress.baseline && one.is_kept() && serves(one));
    for replica in of_other_revisions(draft, progress.baseline) {
        if replica.revision == to || baseline_serves || replica.is_idle() {
            let reason = rollout::stop_reason(draft, &replica);
            draft.stop(&replica, reason);
        }
    }
}

/// Ends the split after the last stage. If the target can have all traffic, the split stays until the rollout has
/// completed, so that the previous replicas get none while they stop.
fn leave(draft: &mut Draft<'_>) {
    let Some(progress) = draft.rollout.stage.filter(|_| draft.target == draft.rollout.to) else { return };
    let takes_all = progress.traffic == 100 || draft.limits.wanted > 0 && draft.is_all_available_at_target();
    let next = StageProgress { position: StagePosition::AfterStages, traffic: 100, since: None, ..progress };
    let next = (takes_all && progress.baseline_of(draft.target) != Baseline::Mixed).then_some(next);
    if next != Some(progress) {
        draft.set_stage(next);
    }
}

/// Gives both tracks their replicas.
fn fill_tracks<'a>(
    draft: &mut Draft<'a>,
    stage: Stage,
    progress: StageProgress,
    ids: &mut IdSource,
) -> Tracks<'a> {
    // These count on the resources of predecessors, which stay now. A track would create those again that await data.
    let awaits_data = |new: &SlotReplica<'_>| {
        let is_leaving = |old: &SlotReplica<'_>| {
            old.id != new.id && old.revision == new.revision && old.eviction.needs_replacement()
        };
        draft.transfer(new.slot).is_some_and(model::Transfer::is_switching)
            || draft.slot(new.slot).iter().any(is_leaving)
    };
    let prepared =
        draft.replicas().filter(|replica| replica.desired == Desired::Prepared && !awaits_data(replica));
    for replica in prepared.copied().collect::<Vec<_>>() {
        draft.stop(&replica, StopReason::Surplus);
    }
    let has_baseline = progress.baseline_of(draft.target) != Baseline::Mixed;
    let old_track = match has_baseline {
        true => Some(Track::Baseline(progress.baseline)),
        false => future_baseline(draft).map(Track::Mixed),
    };
    let old = old_track.map(|track| {
        draft.within(track, |old| {
            rollout::replace(old, ids);
            old.clone()
        })
    });
    let new = draft.within(new_track(draft, stage), |new| {
        scale::stop_surplus(new);
        if has_baseline && !is_held_back(new) {
            rollout::replace(new, ids);
        }
        new.clone()
    });
    Tracks { stage, progress, old, new }
}
