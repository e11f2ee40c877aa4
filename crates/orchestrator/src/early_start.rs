//! The cases in which replicas start before the rollout of a dependency has ended.
//!
//! - The dependency is in `dependsOnStart`, and a replica of its current revision has started. It may need its
//!   dependents to become ready, so that also holds if its rollout has missed a deadline and is paused.
//! - The dependency is deployed for the first time, and all its replicas have passed their readiness probe. The rest of
//!   `minReady` could not lead to a rollback.
//!
//! Both follow from observations, so the leader reconciles dependents when a replica starts or becomes ready.

use model::{Desired, Millis, Mode, Replica, RevisionStatus, RolloutPhase, Service, Timestamp};

use crate::draft::Draft;

/// Before its first success, a probe runs much more often than its interval says. It can then meet a passing state, such
/// as the temporary server with which a database initializes itself. A replica that starts too early is restarted, but a
/// run has failed. So runs trust the first success only if the probe is meant to run at least this often.
const FREQUENT_PROBE: Millis = Millis::from_secs(1);

/// Returns since when a dependency allows new replicas although its rollout has not ended. `None` if it does not.
pub(crate) fn allowed_since(draft: &Draft<'_>, dependency: &Service) -> Option<Timestamp> {
    let seen = || current(draft, dependency).filter_map(|replica| draft.observations.replica(replica.id));
    match dependency.rollout.phase {
        RolloutPhase::Progressing | RolloutPhase::Paused { .. } if needs_start_only(draft, dependency) => {
            seen().filter(|seen| !seen.instruction.halts()).filter_map(|seen| seen.timeline.started).min()
        }
        RolloutPhase::Progressing if first_readiness_suffices(draft, dependency) => {
            let ready: Vec<Timestamp> = seen().filter_map(|seen| seen.ready_since).collect();
            ready.iter().max().copied().filter(|_| ready.len() >= dependency.spec.replicas as usize)
        }
        RolloutPhase::Progressing
        | RolloutPhase::Paused { .. }
        | RolloutPhase::RollingBack { .. }
        | RolloutPhase::RolledBack { .. }
        | RolloutPhase::Completed { .. } => None,
    }
}

/// Whether a dependency that only has to start has a replica about which this leader has no report yet.
pub(crate) fn may_have_started(draft: &Draft<'_>, dependency: &Service) -> bool {
    needs_start_only(draft, dependency)
        && current(draft, dependency)
            .any(|replica| replica.node.is_some() && draft.observations.replica(replica.id).is_none())
}

fn needs_start_only(draft: &Draft<'_>, dependency: &Service) -> bool {
    draft.service.spec.depends_on_start.contains(&dependency.key.name)
}

fn first_readiness_suffices(draft: &Draft<'_>, dependency: &Service) -> bool {
    let starts_run = draft.service.spec.is_job() || draft.rollout.awaited_run.is_some();
    let probe = dependency.spec.template.main.health.readiness.as_ref();
    dependency.spec.mode == Mode::Replicated
        && probe.is_some_and(|probe| !starts_run || probe.interval <= FREQUENT_PROBE)
        && draft.state.revisions(&dependency.key).all(|revision| revision.status != RevisionStatus::Stable)
}

/// Iterates over the replicas of the current revision that are to run. Only those of a job are attempts.
fn current<'a>(draft: &Draft<'a>, service: &'a Service) -> impl Iterator<Item = &'a Replica> + use<'a> {
    draft.state.replicas_of(&service.key).map(|replica| &**replica).filter(|replica| {
        replica.revision == service.revision
            && replica.desired == Desired::Running
            && replica.run.is_some() == service.spec.is_job()
    })
}
