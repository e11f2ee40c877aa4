//! Carries out the decision about a rollout, or the abort by a user.

use model::{RevisionNumber, Service, Stage, StageProgress};
use store::{State, Step};

use crate::{
    facts::revisions::rollback_target,
    judge::Decision,
    steps::{Draft, rollout},
};

/// Rolls back or pauses a rollout that has failed, so that the rest of the plan follows the new target. A failed stage
/// loses its traffic in both cases.
pub(crate) fn enforce(draft: &mut Draft<'_>, decision: Decision) {
    match decision {
        Decision::Continue => {}
        Decision::RollBack { back_to, reason } => {
            if draft.rollout.stage.is_some() {
                draft.set_stage(during_rollback(draft.stage(), back_to));
            }
            draft.roll_back(back_to, reason);
            rollout::record_progress(draft);
        }
        Decision::Pause { reason, cause } => {
            // The new replicas lose their traffic but stay for inspection, and a resume repeats the stage.
            if let Some((_, progress)) = draft.stage() {
                draft.set_stage(Some(StageProgress { traffic: 0, since: None, ..progress }));
            }
            draft.pause(reason, cause);
        }
    }
}

/// Returns the stage with which a rollback begins. The baseline gets all traffic at once if it has all its replicas.
fn during_rollback(stage: Option<(Stage, StageProgress)>, back_to: RevisionNumber) -> Option<StageProgress> {
    let progress = stage.map(|(_, progress)| progress).filter(|progress| progress.baseline == back_to)?;
    Some(StageProgress { traffic: 0, since: None, ..progress })
}

/// Returns the steps that roll back a progressing or paused rollout at the request of a user. `None` if there is no
/// revision to return to.
pub fn abort(state: &State, service: &Service) -> Option<Vec<Step>> {
    let back_to = rollback_target(state, service, service.revision)?;
    let stage =
        service.rollout.stage.is_some().then(|| Step::Stage(during_rollback(service.stage(), back_to)));
    Some(
        stage
            .into_iter()
            .chain([Step::RollBack { back_to, reason: "aborted by a user".to_owned() }])
            .collect(),
    )
}
