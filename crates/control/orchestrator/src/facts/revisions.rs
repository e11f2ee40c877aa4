//! The revisions of a service: which are proven, and to which one a rollout can return.

use std::sync::Arc;

use model::{
    OnFailure, ReplicaTemplate, Revision, RevisionNumber, RevisionStatus, RolloutPhase, Service, Slot,
};
use store::State;

use crate::facts::Facts;

/// Returns the revision to roll back to: the baseline of a stage, the previous one if it was stable, or else the last
/// stable one. Never one that repeats a script, lacks data, or would turn members into independent replicas.
///
/// A target that was stable itself is rolled back to the previous revision only. The cause of its failure is most
/// likely not its template, but its environment or a larger number of replicas.
pub fn rollback_target(state: &State, service: &Service, target: RevisionNumber) -> Option<RevisionNumber> {
    let key = &service.key;
    let is_stable =
        |number| state.revision(key, number).is_some_and(|one| one.status == RevisionStatus::Stable);
    let is_harmless = |earlier: &Arc<Revision>| {
        !service.was_script(earlier)
            && !state.is_outgrown(service, &earlier.template)
            && state.data_hidden_by(service, &earlier.template).is_none()
    };
    let may_run = |number: &RevisionNumber| {
        *number != target
            && state.revision(key, *number).is_some_and(is_harmless)
            && state.may_run(key, *number)
            && state.may_fall_back(key, target, *number)
    };
    let is_usable = |number: &RevisionNumber| is_stable(*number) && may_run(number);
    let before = store::baseline(service).filter(may_run).or(service.rollout.from.filter(is_usable));
    if before.is_some() || is_stable(target) {
        return before;
    }
    Revision::last_stable(state.revisions(key).filter(|it| may_run(&it.number)).map(Arc::as_ref))
}

/// Whether a crash can fail a new revision of the service after its replica has been available.
pub(crate) fn is_watched(service: &Service) -> bool {
    let update = &service.spec.update;
    update.watch > update.min_ready && update.on_failure != OnFailure::Continue && service.halt().is_none()
}

/// Whether the rollout has to pass the watch.
pub(crate) fn needs_watch(facts: &Facts<'_>) -> bool {
    let rollout = &facts.rollout;
    is_watched(facts.service)
        && !matches!(rollout.phase, RolloutPhase::Completed { .. } | RolloutPhase::RolledBack { .. })
        && (is_first_deploy(facts) || rollout.from.is_some_and(|old| is_unproven(facts, rollout.to, old)))
}

/// Whether no revision of the service was ever rolled out successfully.
pub(crate) fn is_first_deploy(facts: &Facts<'_>) -> bool {
    let mut revisions = facts.state.revisions(&facts.service.key);
    !revisions.any(|revision| revision.status == RevisionStatus::Stable)
}

/// Whether a revision has never been stable or was taken back since, and is more than a restart of the old one.
pub(crate) fn is_unproven(facts: &Facts<'_>, new: RevisionNumber, old: RevisionNumber) -> bool {
    let was_taken_back = facts.state.revision(&facts.service.key, new).is_some_and(|it| it.is_taken_back);
    (!facts.is_stable(new) || was_taken_back) && !is_restart(facts, new, old)
}

/// Whether two revisions differ at most by a restart.
pub(crate) fn is_restart(facts: &Facts<'_>, new: RevisionNumber, old: RevisionNumber) -> bool {
    let template = |number| {
        let revision = facts.state.revision(&facts.service.key, number)?;
        Some(ReplicaTemplate { restart_nonce: 0, ..(*revision.template).clone() })
    };
    template(new) == template(old)
}

/// Whether a revision is from before the members, so that its return ends their group.
pub(crate) fn ends_group(facts: &Facts<'_>, revision: RevisionNumber) -> bool {
    let earlier = facts.state.revision(&facts.service.key, revision);
    earlier.is_some_and(|it| facts.service.spec.predates_members(&it.template))
}

/// Whether the return of a revision ends a group in which another member than the first may have been the primary. The
/// state learns a moment later than the observations that a group is founded.
pub(crate) fn loses_writes(facts: &Facts<'_>, revision: RevisionNumber) -> bool {
    ends_group(facts, revision) && facts.replicas().any(|it| it.slot != Slot::FIRST && it.was_ever_ready())
}
