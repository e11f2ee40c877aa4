//! Decides whether an apply begins a release or joins a running one, and writes its record.

use std::{collections::BTreeSet, sync::Arc};

use model::{
    Atomic, Commit, FailureKind, ObjectKey, OnFailure, Release, ReleaseChange, ReleaseOptions, ReleaseState,
    ReleasedService, ReplacedValues, RevisionNumber, RevisionStatus, RolloutPhase, Service, ServiceKey,
    Timestamp,
};
use store::{Outcome, State};

use crate::{Applied, AppliedService, Codec, Manager, Reply, RequestError, requests::Change};

pub(crate) enum Beginning {
    /// The record precedes the commands of the apply.
    New(Release),
    /// The same release is running. The commands are dropped, because they would retry its failed rollouts.
    /// Contains its new record, if the apply has added to its options.
    Joined(Option<Release>),
    /// The apply changes neither a service nor the commit.
    Nothing,
}

/// Makes the subject of a commit a short line.
pub(crate) fn with_short_subject(mut options: ReleaseOptions) -> ReleaseOptions {
    if let Some(Commit { subject, .. }) = &mut options.commit {
        subject.truncate(subject.floor_char_boundary(Commit::MAX_SUBJECT_BYTES));
        *subject = subject.replace(char::is_control, " ");
    }
    options
}

impl<C: Codec> Manager<C> {
    /// Returns the number for the apply that is being handled: the index of its first entry in the log.
    pub(crate) fn next_release(&self) -> u64 {
        self.next_index()
    }

    /// Refuses an apply whose client has compared its commit with one that is no longer the newest.
    pub(crate) fn check_newest(&self, change: &Change, known: u64) -> Result<(), RequestError> {
        let services = || change.declared.iter().filter_map(ObjectKey::as_service);
        let mut later = self.proposed_state().releases().rev().take_while(|release| release.number > known);
        let first = later.find(|release| {
            release.deployed_commit().is_some() && services().any(|key| release.service(key).is_some())
        });
        first.map_or(Ok(()), |release| Err(RequestError::ReleaseCameFirst(release.number)))
    }

    /// Adds the release to the answer to an apply, whose commands lead to the state `after`.
    pub(crate) fn begin_release(
        &self,
        now: Timestamp,
        options: ReleaseOptions,
        after: &State,
        reply: &mut Reply,
    ) -> Beginning {
        let before = self.proposed_state();
        let mut release = self.record(now, options, reply);
        let last = release.services.first().and_then(|part| before.release_of(&part.key));
        if let Some(running) = last.filter(|last| is_repeated(last, reply)) {
            let joined = with_options(running, release);
            join(&joined, reply);
            return Beginning::Joined(Some(joined).filter(|joined| *joined != **running));
        }
        let superseded = Vec::from_iter(before.superseded_by(&release).cloned());
        let commit = release.options.commit.as_ref();
        let is_news = release.changes().next().is_some()
            || release.services.iter().any(|part| needs_new_test(before, &part.key, part.revision))
            || commit.is_some() && commit != last.and_then(|last| last.deployed_commit());
        if !is_news || release.services.is_empty() {
            return Beginning::Nothing;
        }
        let mut whole = release.clone();
        superseded.iter().for_each(|old| absorb(&mut whole, old));
        match is_explicitly_atomic(&whole) || may_return_unasked(&whole, after) {
            true => release = whole,
            false => release.options.atomic = None,
        }
        let mut waits = orchestrator::awaited_migrations(after, &release.services);
        for part in &mut release.services {
            part.waits_for = waits.remove(&part.key).unwrap_or_default();
        }
        reply.release = Some(Arc::new(release.clone()));
        Beginning::New(release)
    }

    pub(super) fn record(&self, now: Timestamp, options: ReleaseOptions, reply: &Reply) -> Release {
        let (mut services, mut value_sets, mut namespaces) = (Vec::new(), Vec::new(), Vec::new());
        for applied in &reply.applied {
            match applied {
                Applied::Service(service) => services.extend(self.released(now, service)),
                Applied::ValueSet(set) => {
                    let both = set.previous.as_ref().zip(set.current.as_ref());
                    if let Some(((old, _), _)) =
                        both.filter(|((old, _), (new, _))| old.content != new.content)
                    {
                        value_sets.push(ReplacedValues { set: set.key.clone(), earlier: old.content });
                    }
                }
                Applied::Namespace(namespace) => {
                    if namespace.previous.is_some() && namespace.previous != namespace.current {
                        namespaces.push(namespace.name.clone());
                    }
                }
            }
        }
        services.sort_by(|one, other| one.key.cmp(&other.key));
        Release {
            number: self.next_index(),
            services,
            value_sets,
            namespaces,
            absorbed: Default::default(),
            author: self.author(),
            options,
            started_at: now,
            state: ReleaseState::Running,
            since: now,
            remark: None,
            by_hand: None,
            time_after_promotion: None,
            undone_in: BTreeSet::new(),
        }
    }

    fn released(&self, now: Timestamp, applied: &AppliedService) -> Option<ReleasedService> {
        let service = applied.current.as_ref()?;
        let change = match applied.outcome {
            Outcome::Created { .. } => ReleaseChange::Created,
            Outcome::Changed { .. } => ReleaseChange::Changed,
            Outcome::Unchanged { .. }
                if needs_new_test(self.proposed_state(), &service.key, service.revision)
                    || !self.judge(now).works(service) =>
            {
                ReleaseChange::AlreadyDown
            }
            Outcome::Unchanged { .. } | Outcome::Deleted | Outcome::Done => ReleaseChange::Unchanged,
        };
        let images = service.spec.template.images().filter(|_| applied.previous != applied.current);
        let state = self.proposed_state();
        let mut new_volumes = Vec::from_iter(service.spec.template.volumes().into_iter().cloned());
        new_volumes.retain(|name| {
            change == ReleaseChange::Created
                && state.volumes().of_namespace(&service.key.namespace).all(|it| it.key.name != *name)
        });
        Some(ReleasedService {
            key: service.key.clone(),
            change,
            generation: service.generation,
            revision: service.revision,
            images: images
                .filter_map(|image| Some((image.reference.clone(), image.digest.clone()?)))
                .collect(),
            waits_for: Vec::new(),
            new_volumes,
            failure: None,
        })
    }
}

/// Whether the last release of a revision has failed after its rollout, for a route or for crashes. A repetition of that
/// deploy has to test it again.
fn needs_new_test(state: &State, key: &ServiceKey, revision: RevisionNumber) -> bool {
    let is_completed =
        state.service(key).is_some_and(|it| matches!(it.rollout.phase, RolloutPhase::Completed { .. }));
    match state.failure_before(u64::MAX, key, revision) {
        Some(FailureKind::Route) => true,
        Some(FailureKind::Paused) => is_completed,
        Some(FailureKind::RolledBack | FailureKind::Late | FailureKind::Unplaceable) | None => false,
    }
}

fn is_explicitly_atomic(release: &Release) -> bool {
    release.options.atomic.as_ref().is_some_and(Atomic::is_explicit)
}

/// Whether a release is atomic by default. The undo of a first one would delete volumes, its repetition has nothing to
/// return to, and a service that never rolls back may have data that its old image cannot read.
fn may_return_unasked(release: &Release, state: &State) -> bool {
    let may_return = |part: &ReleasedService| {
        let has_worked = state.revisions(&part.key).any(|revision| revision.status == RevisionStatus::Stable);
        (has_worked || part.change == ReleaseChange::Created)
            && state.service(&part.key).is_none_or(|it| it.spec.update.on_failure == OnFailure::Rollback)
    };
    !release.is_first() && release.changes().all(may_return)
}

/// Whether an apply declares what a release has declared that is still running. If that is not atomic, users can retry
/// one of its rollouts in that way.
fn is_repeated(release: &Release, reply: &Reply) -> bool {
    let is_same = |old: &Service, new: &Service| match release.options.atomic {
        Some(_) => (&old.spec, &old.labels) == (&new.spec, &new.labels),
        None => old == new,
    };
    let is_repeated = |applied: &Applied| match applied {
        Applied::Service(AppliedService { service, previous: Some(old), current: Some(new), .. }) => {
            is_same(old, new)
                && release.service(service).is_some_and(|part| part.generation == old.generation)
        }
        Applied::Service(_) => false,
        Applied::ValueSet(set) => set.previous == set.current,
        Applied::Namespace(namespace) => namespace.previous == namespace.current,
    };
    let is_declared = |part: &ReleasedService| reply.services().any(|applied| applied.service == part.key);
    !release.is_over()
        && release.state != ReleaseState::TakingBack
        && reply.applied.iter().all(is_repeated)
        && release.changes().any(is_declared)
}

/// Gives a running release the commit of an equal one, and makes it atomic if that one asks for it.
fn with_options(running: &Release, repeated: Release) -> Release {
    let mut joined = running.clone();
    if running.changes().all(|part| repeated.service(&part.key).is_some()) {
        let becomes_atomic = is_explicitly_atomic(&repeated) && !is_explicitly_atomic(running);
        joined.options.commit = repeated.options.commit.or(joined.options.commit);
        if becomes_atomic {
            (joined.options.atomic, joined.since) = (repeated.options.atomic, repeated.since);
        }
    }
    joined
}

/// Makes an answer describe the rollouts of a running release.
fn join(release: &Release, reply: &mut Reply) {
    for applied in &mut reply.applied {
        if let Applied::Service(applied) = applied
            && let Some(part) = release.service(&applied.service)
        {
            applied.outcome = Outcome::Unchanged { revision: part.revision };
            applied.generation = part.generation;
            applied.current.clone_from(&applied.previous);
        }
    }
    reply.release = Some(Arc::new(release.clone()));
}

/// Makes the changes of an unfinished release those of its successor, if both are atomic. Otherwise a failure of the
/// successor would return to revisions that nothing has tested.
fn absorb(new: &mut Release, old: &Release) {
    if new.options.atomic.is_none() || old.options.atomic.is_none() {
        return;
    }
    new.absorbed.extend(old.absorbed.iter().chain([&old.number]));
    for part in &mut new.services {
        let Some(earlier) = old.service(&part.key).filter(|earlier| earlier.is_changed()) else { continue };
        if !part.is_changed() {
            part.images.clone_from(&earlier.images);
        }
        part.change = earlier.change;
        part.new_volumes.clone_from(&earlier.new_volumes);
    }
    // The author of the successor may have no rights in other namespaces.
    let own = BTreeSet::from_iter(new.services.iter().map(|part| part.key.namespace.clone()));
    // A service that both prune may have given up routes, which it has to get back after a failure.
    let is_pruned = |key| new.prunes(key) && !old.prunes(key);
    let undeclared = old.changes().filter(|part| new.service(&part.key).is_none() && !is_pruned(&part.key));
    let undeclared = Vec::from_iter(undeclared.filter(|part| own.contains(&part.key.namespace)));
    new.services.extend(undeclared.into_iter().map(|part| ReleasedService { failure: None, ..part.clone() }));
    new.services.sort_by(|one, other| one.key.cmp(&other.key));
    for values in &mut new.value_sets {
        let earlier = old.value_sets.iter().find(|earlier| earlier.set == values.set);
        values.earlier = earlier.unwrap_or(values).earlier;
    }
}
