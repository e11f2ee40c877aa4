//! The secrets in the undo of one service. As in the undo of a release, values that came with another change go back
//! with it, and those that were rotated by themselves stay, because the earlier ones may be revoked.

use std::sync::Arc;

use model::{
    ReplicaTemplate, Revision, RevisionNumber, RevisionStatus, ServiceKey, ValueRef, ValueSetKind,
    rollout::{as_released, without_secrets},
};
use store::State;

use super::applies::running::failure;

/// Returns the template of the revision `to` with the secrets that were rotated since. `None` if there are none, or if
/// the undo takes back nothing else.
pub(super) fn template(state: &State, key: &ServiceKey, to: RevisionNumber) -> Option<ReplicaTemplate> {
    let (earlier, running) = (state.revision(key, to)?, state.revision(key, state.service(key)?.revision)?);
    if as_released(&earlier.template) == as_released(&running.template) {
        return None;
    }
    let all = Vec::from_iter(state.revisions(key).map(Arc::as_ref));
    // A rotation that was itself undone ran before `to`, or has a higher number than the running revision.
    let order = |revision: &Revision| (revision.deploys.last().map(|deploy| deploy.at), revision.number);
    let later = all.iter().filter(|it| order(it) > order(earlier) && it.number <= running.number);
    let rotated = Vec::from_iter(later.flat_map(|revision| rotated_by(revision, &all)));
    let mut template = ReplicaTemplate::clone(&earlier.template);
    let uses = template.containers_mut().flat_map(|container| container.value_refs_mut());
    for used in uses.filter(|used| used.kind == ValueSetKind::Secret) {
        let is_same =
            |other: &&ValueRef| (other.kind, &other.name, &other.key) == (used.kind, &used.name, &used.key);
        // No revision follows a secret that the service has stopped using.
        let current = state.value_sets().current(&used.set(&key.namespace)).filter(|content| {
            running.template.value_refs().find(is_same).is_none()
                && used.key.as_ref().is_none_or(|key| content.values.contains_key(key))
        });
        let last = rotated.iter().copied().rfind(is_same).and_then(|it| it.content);
        used.content = current.map(|content| content.id).or(last).or(used.content);
    }
    (template != *earlier.template).then_some(template)
}

/// Returns the uses whose new values are all that a revision has changed, unless they are known not to work.
fn rotated_by<'a>(new: &'a Revision, all: &[&Revision]) -> Vec<&'a ValueRef> {
    let rest = without_secrets(&new.template);
    let Some(old) = all.iter().rfind(|it| it.number < new.number && without_secrets(&it.template) == rest)
    else {
        return Vec::new();
    };
    let is_stable = |revision: &Revision| revision.status == RevisionStatus::Stable;
    let has_worked =
        |used| all.iter().any(|it| is_stable(it) && it.template.value_refs().any(|other| other == used));
    let has_broken = is_stable(old) && failure(new).is_some();
    let changed = new.template.value_refs().zip(old.template.value_refs()).filter(|(new, old)| new != old);
    changed.map(|(used, _)| used).filter(|used| !has_broken || has_worked(*used)).collect()
}
