//! The texts with which a failed release says what it has left, and what a person can do.

use std::collections::BTreeSet;

use model::{Desired, ObjectKey, Release, ReleaseChange, ReleasedService, VolumeKey, listing::first_few};
use store::State;

use crate::requests::Change;

/// Names the failed services that keep their revisions, and the command that takes them back.
pub(super) fn failed_and_kept(release: &Release, undo: &Change) -> Option<String> {
    let failed = release.failures().map(|(part, _)| &part.key);
    let kept = Vec::from_iter(failed.filter(|key| undo.kept.contains(key)));
    Some(format!(
        "if the older image of {} can read the database that the newer one has left, run `{}`",
        first_few(&kept, 5),
        model::downgrade_command(kept.first()?, release.number)
    ))
}

/// Names the changes of a release that remain in the state `after` its undo. Values that nothing uses need no person.
pub(super) fn remainder(release: &Release, undo: &Change, after: &State) -> Option<String> {
    let is_applied = |part: &&ReleasedService| {
        after.service(&part.key).is_some_and(|it| {
            it.generation >= part.generation && it.deleting_since.is_none() && !after.stays_as_script(it)
        })
    };
    let services = release
        .changes()
        .filter(is_applied)
        .filter(|part| !undo.kept.contains(&part.key))
        .map(|part| ObjectKey::Service(part.key.clone()));
    let sets = (release.value_sets.iter()).filter(|values| {
        let is_needed = after.services_using(&values.set).any(|key| !undo.kept.contains(key));
        is_needed && after.value_sets().get(&values.set).is_some_and(|set| set.content != values.earlier)
    });
    let left = services
        .chain(sets.map(|values| ObjectKey::ValueSet(values.set.clone())))
        .chain(release.namespaces.iter().cloned().map(ObjectKey::Namespace));
    let left = Vec::from_iter(left.filter(|key| undo.objects.iter().all(|(undone, _)| undone != key)));
    let verb = if left.len() == 1 { "was" } else { "were" };
    (!left.is_empty())
        .then(|| format!("{} {verb} not taken back; apply the earlier version for that", first_few(&left, 5)))
}

/// Adds the revisions that the changed services run to the reason why a release is stuck.
pub(super) fn stuck(state: &State, release: &Release, why: String) -> String {
    let runs = |part: &ReleasedService| {
        state.service(&part.key).filter(|service| !service.spec.is_job())?;
        let replicas =
            state.replicas_of(&part.key).filter(|it| it.run.is_none() && it.desired == Desired::Running);
        let revisions = BTreeSet::from_iter(replicas.map(|replica| replica.revision));
        Some(match Vec::from_iter(revisions.iter().map(ToString::to_string)).as_slice() {
            [] => format!("{} runs nothing", part.key),
            [one] => format!("{} runs revision {one}", part.key),
            several => format!("{} runs revisions {}", part.key, several.join(" and ")),
        })
    };
    let all = Vec::from_iter(release.changes().filter_map(runs));
    if all.is_empty() { why } else { format!("{why}; {}", first_few(all, 20)) }
}

/// Names the healthy services that have not returned, and the new volumes that are deleted.
pub(super) fn taken_back(state: &State, release: &Release, deleted: &[VolumeKey]) -> Option<String> {
    let changed = release.changes().filter(|part| part.change == ReleaseChange::Changed);
    let services = changed.filter_map(|part| state.service(&part.key));
    let kept = services.filter(|service| release.has_kept(service) && !state.stays_as_script(service));
    let kept = Vec::from_iter(kept);
    let kept = kept.first().map(|first| {
        let all = kept.iter().map(|service| format!("{} keeps revision {}", service.key, service.revision));
        format!(
            "{}, because an older image may not read the database; deploying that needs `--downgrade={}`",
            first_few(all, 20),
            first.key
        )
    });
    let volumes = deleted.first().map(|first| {
        let (names, namespace) = (first_few(deleted, 5), &first.namespace);
        format!("its new volumes were deleted: {names}; for a day, `wharf volume ls -n {namespace}` shows how to get them back")
    });
    kept.into_iter().chain(volumes).reduce(|first, second| format!("{first}; {second}"))
}
