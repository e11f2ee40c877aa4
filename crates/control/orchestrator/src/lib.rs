//! The reconciler: plans the next steps of a service from its desired and observed state.
//!
//! [`reconcile`] is pure: equal states, observations and times give equal plans. The leader calls it whenever
//! something about a service has changed, and at [`Plan::wake_at`]. It commits the steps of a plan together, as one
//! [`store::Command::Progress`] based on the service's version, and does not plan for that service again until then.
//!
//! Invariants, which hold for all reports of agents and requests of users (checked by `tests/basic/world.rs`):
//! - A ready replica in a wanted slot is stopped only while `wanted - max_unavailable` others stay available, except
//!   where shared volumes make that impossible (`shared_volumes`).
//! - At most `max_surge` slots have two live replicas, so at most `wanted + max_surge` replicas are live.
//! - A slot has two live replicas of one revision only while one of them is evicted from its node. With stop-first, a
//!   slot never has two live replicas, except while one returns with its node (`failback`).
//! - Replicas on a lost node do not count as live or available. They are replaced at once, or after the delay that
//!   their service asks for, and are told to stop only when their replacements serve.
//! - A replica without a report is unknown, which is neither ready nor failed. So a new leader stops nothing before it
//!   has received reports.
//! - During the stages of a canary or blue-green rollout, all of this holds for the baseline and for the new revision
//!   separately. The share of the new revision rises only when that share of the slots has it available.
//! - A converged service has an empty plan.
//!
//! Start reading at [`reconcile`]. The folders are layers, and each imports only those before it in this list:
//! - `facts`: describes a service, its replicas, its revisions, its traffic, and the services that it waits for.
//! - `judge`: decides whether a rollout or a release has failed, or is still in doubt. [`Judge`] is its entry for the leader.
//! - `steps`: creates, starts and stops replicas, and carries out the verdict.
//! - `explain`: tells users what the service waits for.

mod facts;

mod judge;

mod steps;

mod explain;

use model::{IdSource, ServiceKey, Timestamp, WaitingOn};
use store::{Observations, State};

use crate::{
    explain::{group, hold, stage, waiting},
    facts::{
        Facts, Outlook,
        others::{self, visitors},
        revisions::ends_group,
        trial::{self, Next as TrialStep, of_new_service as first_trial},
    },
    judge::watch,
    steps::{
        Draft, enforce,
        eviction::{self, clearing, moves},
        refusals, rollout, runs, shared_volumes,
        slots::{delete, global, halts, scale, scripts, unhealthy},
        stages,
    },
};

pub use facts::{
    RolloutLimits,
    counts::{Counts, counts},
    others::{
        migrations::awaited_migrations,
        visitors::{continues_release, has_not_replaced, holder},
    },
    revisions::rollback_target,
    wanted::{Wanted, wanted},
};
pub use judge::{
    release::{Doubts, Standing},
    service::{Judge, verdict_of_rollout},
};
pub use steps::{
    Plan,
    enforce::abort,
    runs::schedule::{SchedulePlan, plan_schedule},
    slots::vacancy::REPLACE_FAILED_AFTER,
};

/// Plans all steps that `service` may take now.
pub fn reconcile(
    state: &State,
    observed: &Observations,
    service: &ServiceKey,
    ids: &mut IdSource,
    now: Timestamp,
) -> Plan {
    let Some(service) = state.service(service) else { return Plan::default() };
    let clearing = clearing::plan(state, observed, service, now);
    if !clearing.steps.is_empty() {
        return clearing;
    }
    let mut facts = Facts::new(state, observed, service, now);
    let dependencies = others::dependencies(&facts);
    facts.dependencies = dependencies.clone();
    facts.held = visitors::held(&facts);
    let mut draft = Draft::new(facts);
    draft.forget_removed();
    let outlook = if service.deleting_since.is_some() {
        let waiting_on = Vec::from_iter(delete::delete(&mut draft));
        waiting::outlook(&draft).and(Outlook { waiting_on, wake_at: clearing.wake_at })
    } else {
        scale::stop_surplus(&mut draft);
        scripts::plan(&mut draft);
        halts::plan(&mut draft);
        global::stop_unplaced(&mut draft);
        moves::cancel_failed(&mut draft);
        eviction::stop_overdue(&mut draft);
        let pulls = Outlook { waiting_on: Vec::new(), wake_at: refusals::stop_without_image(&mut draft) };
        let own = if let Some(switch) = shared_volumes::plan_switch(&mut draft, ids) {
            waiting::outlook(&draft).and(switch)
        } else if let Some(tracks) = stages::plan(&mut draft, ids) {
            stage::outlook(&draft, &tracks)
        } else {
            roll_out(&mut draft, ids)
        };
        own.and(pulls).and(hold::outlook(&draft))
    };
    let runs = runs::plan(state, observed, service, &dependencies, ids, now);
    let Outlook { waiting_on, wake_at } =
        outlook.and(Outlook { waiting_on: runs.waiting_on, wake_at: runs.wake_at });
    let earlier = |at: Timestamp| Some(wake_at.map_or(at, |other| other.min(at)));
    let (trial, wake_at) = match (trial::next(&draft), first_trial(state, observed, service, now)) {
        (Some(TrialStep::Ask(request)), _) => (Some(request), wake_at),
        (_, Some(TrialStep::Ask(request))) => (Some(request), earlier(now + trial::LOST_AFTER)),
        (_, Some(TrialStep::Wait(until))) => (None, earlier(until)),
        (_, Some(TrialStep::Fail(_)) | None) => (None, wake_at),
    };
    // The steps of runs are first, because the last step of the service may remove it.
    let steps = runs.steps.into_iter().chain(draft.into_steps()).collect();
    Plan { steps, waiting_on, wake_at, trial }
}

/// Plans a service whose rollout is in no stage.
fn roll_out(draft: &mut Draft<'_>, ids: &mut IdSource) -> Outlook {
    rollout::record_progress(draft);
    enforce::enforce(draft, judge::judge(draft));
    if draft.target != draft.service.revision && ends_group(draft, draft.target) {
        // This rollback changes the number of replicas, so the next plan continues.
        return Outlook::default();
    }
    shared_volumes::stop_conflicting(draft);
    rollout::replace(draft, ids);
    rollout::finish(draft);
    let doubt = judge::doubt(draft).map(|doubt| Outlook {
        waiting_on: vec![WaitingOn::Stage { state: doubt.reason }],
        wake_at: Some(doubt.until),
    });
    let repair = Outlook { waiting_on: Vec::new(), wake_at: unhealthy::repair(draft) };
    doubt
        .or_else(|| watch::outlook(draft))
        .unwrap_or_default()
        .and(repair)
        .and(waiting::outlook(draft))
        .and(group::outlook(draft))
}
