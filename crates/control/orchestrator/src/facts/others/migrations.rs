//! A rollout waits for the `preDeploy` commands of other services that get the same new image in its release.
//!
//! A worker or a scheduled job has the code of its web service, and so needs the same schema. [`awaited_migrations`]
//! chooses the waits when a release begins, and [`progress`] applies them.

use std::collections::{BTreeMap, BTreeSet};

use model::{
    Name, ReleasedService, ReplicaTemplate, RolloutPhase, Run, RunCause, RunResult, Service, ServiceKey,
    Timestamp,
};
use store::State;

use crate::facts::{Dependencies, revisions::rollback_target};

/// Returns [`ReleasedService::waits_for`] for the services of a release. `state` has its changes.
pub fn awaited_migrations(state: &State, released: &[ReleasedService]) -> BTreeMap<ServiceKey, Vec<Name>> {
    let services = || released.iter().filter_map(|part| state.service(&part.key));
    let migrating = services().filter(|service| {
        !service.spec.is_job()
            && service.rollout.awaited_run.is_some()
            && rollback_target(state, service, service.revision).is_some()
    });
    let mut waits = BTreeMap::<_, Vec<_>>::new();
    for first in migrating {
        for other in services().filter(|other| other.key.namespace == first.key.namespace) {
            if other.key != first.key
                && gets_image_of(state, other, first)
                && !needs(state, &waits, first, other)
            {
                waits.entry(other.key.clone()).or_default().push(first.key.name.clone());
            }
        }
    }
    waits
}

/// Whether a rollout gives a service the image in which the commands of `first` run.
fn gets_image_of(state: &State, service: &Service, first: &Service) -> bool {
    let digest = &first.spec.template.main.image.digest;
    let has_it = |template: &ReplicaTemplate| template.images().any(|image| image.digest == *digest);
    let stable = rollback_target(state, service, service.revision);
    let earlier = stable.and_then(|number| state.revision(&service.key, number));
    is_replacing(service)
        && has_it(&service.spec.template)
        && !earlier.is_some_and(|old| has_it(&old.template))
}

fn is_replacing(Service { rollout, .. }: &Service) -> bool {
    matches!(rollout.phase, RolloutPhase::Progressing | RolloutPhase::Paused { .. })
        && rollout.from != Some(rollout.to)
}

/// Whether the command of `first` cannot begin before the rollout of `other` has ended.
fn needs(state: &State, waits: &BTreeMap<ServiceKey, Vec<Name>>, first: &Service, other: &Service) -> bool {
    let (mut open, mut seen) = (Vec::from_iter(first.dependencies()), BTreeSet::new());
    while let Some(key) = open.pop() {
        if seen.insert(key.clone()) {
            for name in waits.get(&key).into_iter().flatten().chain([&key.name]) {
                let awaited = state.service(&ServiceKey { name: name.clone(), ..key.clone() });
                open.extend(awaited.into_iter().flat_map(|service| service.dependencies()));
            }
        }
    }
    seen.contains(&other.key)
}

/// Returns the progress of the commands that a rollout waits for. Its other dependencies are ready `since` a time.
pub(crate) fn progress(state: &State, service: &Service, mut since: Option<Timestamp>) -> Dependencies {
    // Two services with commands would otherwise wait for each other.
    let has_own_first = service.rollout.awaited_run.is_some() && !service.spec.is_job();
    if is_replacing(service)
        && !has_own_first
        && let Some(release) = state.release_of(&service.key)
        && let Some(own) = release.service(&service.key)
        && service
            .spec
            .template
            .images()
            .all(|image| own.images.get(&image.reference) == image.digest.as_ref())
    {
        let keys = own.waits_for.iter().map(|name| ServiceKey { name: name.clone(), ..own.key.clone() });
        for (part, first) in keys.filter_map(|key| release.service(&key).zip(state.service(&key))) {
            let began = service.rollout.started_at;
            let is_concurrent = |run: &Run| run.end.as_ref().is_none_or(|end| began <= end.at);
            match of_command(part, first) {
                // After the failure, a user has decided to run the new code anyway.
                Dependencies::Failed { .. }
                    if began > release.started_at && !last_run(part, first).is_some_and(is_concurrent) => {}
                Dependencies::Ready { since: ended } => since = since.max(ended),
                not_ready => return not_ready,
            }
        }
    }
    Dependencies::Ready { since }
}

/// Returns the service whose commands have not succeeded yet, so that a job may neither run nor complete its rollout.
pub(crate) fn holding_job(state: &State, job: &Service) -> Option<Name> {
    match progress(state, job, None) {
        Dependencies::Awaited { service } | Dependencies::Failed { service, .. } => {
            job.spec.is_job().then_some(service)
        }
        Dependencies::Ready { .. }
        | Dependencies::Backup
        | Dependencies::Run
        | Dependencies::RunFailed { .. } => None,
    }
}

fn of_command(part: &ReleasedService, first: &Service) -> Dependencies {
    let service = first.key.name.clone();
    let is_due = first.rollout.phase == RolloutPhase::Progressing && first.rollout.awaited_run.is_some();
    // The entries of a release are committed one by one.
    if first.generation < part.generation || is_due {
        return Dependencies::Awaited { service };
    }
    match last_run(part, first).and_then(|run| Some((run.label(), run.end.as_ref()?))) {
        Some((_, end)) if end.result == RunResult::Succeeded => Dependencies::Ready { since: Some(end.at) },
        Some((label, end)) => Dependencies::Failed { service, reason: format!("{label} {end}") },
        None => Dependencies::Failed { service, reason: "its preDeploy has not run".to_owned() },
    }
}

/// A restart or a new secret during a release repeats the commands in another revision.
fn last_run<'a>(part: &ReleasedService, first: &'a Service) -> Option<&'a Run> {
    let revisions = [part.revision, first.rollout.to];
    first.runs.iter().rfind(|run| run.cause == RunCause::PreDeploy && revisions.contains(&run.revision))
}
