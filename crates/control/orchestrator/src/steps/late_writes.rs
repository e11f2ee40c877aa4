//! Stops an automatic return to an older image if the newer one has changed its data after that decision.
//!
//! The ended replica is not forgotten, because its report is the only trace of that. So the service stays as it is until a
//! user resumes the rollout, or deploys.

use model::{PauseCause, Release, ReleaseState, RolloutPhase, Service, WaitingOn};
use store::{ReportedCopies, Step};

use crate::steps::Plan;

pub(crate) fn hold(copies: ReportedCopies<'_>, service: &Service) -> Option<Plan> {
    let takes_back = |release: &Release| {
        matches!(release.state, ReleaseState::Failing | ReleaseState::TakingBack)
            && release.changes().any(|part| part.key == service.key)
    };
    let cause = match &service.rollout.phase {
        _ if service.deleting_since.is_some() => return None,
        RolloutPhase::RollingBack { .. } => Some(PauseCause::Failure),
        // The older revision is not at fault.
        RolloutPhase::Progressing if copies.state.open_releases().any(|it| takes_back(it)) => {
            Some(PauseCause::Release)
        }
        RolloutPhase::Paused { cause: PauseCause::Failure | PauseCause::Release, .. } => None,
        _ => return None,
    };
    let reason = format!(
        "revision {} does not start, because a newer image may have changed the data in {} when it ended",
        service.revision,
        copies.data_left_by_newer(service)?.target()
    );
    let steps = Vec::from_iter(cause.map(|cause| Step::Pause { reason: reason.clone(), cause }));
    Some(Plan { steps, waiting_on: vec![WaitingOn::Decision { reason }], ..Plan::default() })
}
