//! The leader's steps from a running release to its result. [`model::ReleaseState`] has their diagram.
//!
//! A failed release is taken back only when each of its rollouts has a result. A database that is still starting would
//! otherwise count as one that upgrades its data, and prevent that.

use std::collections::BTreeMap;

use model::{
    FailureKind, ObjectKey, Release, ReleaseChange, ReleaseState, ReleasedService, ServiceKey, Timestamp,
    listing::first_few,
};
use store::{Command, State};

use super::{
    undo::Consent,
    verdict::{Verdict, failure},
};
use crate::{Codec, Manager, RequestError, proposals::Origin, requests::Change};

/// Since when each service of a release has been [`Verdict::Doubtful`].
pub(crate) type Doubts = BTreeMap<(u64, ServiceKey), Timestamp>;

impl<C: Codec> Manager<C> {
    pub(crate) fn advance_releases(&mut self, now: Timestamp) {
        if !self.leader.leads() {
            return;
        }
        let earlier = std::mem::take(&mut self.leader.doubts);
        for release in Vec::from_iter(self.proposed_state().open_releases().cloned()) {
            // The observations are those of the applied state.
            if self.state.release(release.number) != Some(&release) {
                continue;
            }
            let commands = match release.state {
                ReleaseState::Failing => self.take_back(&release, now),
                _ => match self.results(&release, &earlier, now) {
                    Some(results) => self.conclude(&release, results, now),
                    None => continue,
                },
            };
            if let Err(error) = self.prepare(commands).and_then(|all| self.propose(all, Origin::Internal)) {
                tracing::debug!(%error, release.number, "a release could not advance; the next tick tries again");
            }
        }
    }

    /// Returns the last verdict about each service, once the release need not wait for any.
    fn results(&mut self, release: &Release, earlier: &Doubts, now: Timestamp) -> Option<Vec<Verdict>> {
        let is_late = release.deadline().is_some_and(|deadline| deadline <= now);
        let mut all = Vec::new();
        for part in &release.services {
            let verdict = match release.state {
                ReleaseState::TakingBack => self.return_verdict(release, part, now),
                _ => self.verdict(part, now),
            };
            all.push(match verdict {
                Verdict::Doubtful(failure, patience) => {
                    let key = (release.number, part.key.clone());
                    let since = earlier.get(&key).copied().unwrap_or(now);
                    self.leader.doubts.insert(key, since);
                    if is_late || now.since(since) >= patience {
                        Verdict::Failed(failure)
                    } else {
                        Verdict::Open
                    }
                }
                Verdict::Follows(first) if release.service(&first).is_none() && !is_late => Verdict::Open,
                Verdict::Open | Verdict::Follows(_) if is_late => {
                    Verdict::Failed(failure(FailureKind::Late, "was not finished within the timeout"))
                }
                verdict => verdict,
            });
        }
        let any = |is_meant: fn(&Verdict) -> bool| all.iter().any(is_meant);
        let waits = any(|it| matches!(it, Verdict::Open))
            || any(|it| matches!(it, Verdict::Follows(_)))
                && !any(|it| matches!(it, Verdict::Failed(_) | Verdict::AwaitsPromotion));
        (!waits || any(|it| matches!(it, Verdict::Superseded))).then_some(all)
    }

    /// Judges the way back of a service. A later release answers for those that it has changed.
    fn return_verdict(&self, release: &Release, part: &ReleasedService, now: Timestamp) -> Verdict {
        match self.proposed_state().service(&part.key).filter(|_| part.is_changed()) {
            Some(service) if service.deleting_since.is_some() => Verdict::Open,
            Some(service) if service.last_release.as_ref().is_some_and(|it| it.number <= release.number) => {
                self.rollout_verdict(service, now)
            }
            Some(_) | None => Verdict::Done,
        }
    }

    fn conclude(&self, release: &Release, results: Vec<Verdict>, now: Timestamp) -> Vec<Command> {
        let mut next = match release.state {
            ReleaseState::TakingBack => after_return(release, results),
            _ => after_rollouts(release, results),
        };
        next.since = now;
        let mut commands = Vec::new();
        if next.state == ReleaseState::Succeeded {
            match pruning(self.proposed_state(), release, now).and_then(|change| self.admitted(change)) {
                Ok((change, _)) => commands = change.commands,
                Err(error) => next.remark = Some(format!("nothing was pruned: {error}")),
            }
        }
        commands.push(Command::PutRelease(next));
        commands
    }

    fn take_back(&self, release: &Release, now: Timestamp) -> Vec<Command> {
        let services = release.changes().filter_map(|part| self.proposed_state().service(&part.key));
        let consent = Consent { deletes: true, downgrades: false };
        let change = self.return_change(now, services, release.number, consent);
        let (mut commands, state, remark) = match change.and_then(|change| self.admitted(change)) {
            // It has only retried an earlier release, which may have worked for days in its other services.
            Ok((change, _)) if change.commands.is_empty() => (Vec::new(), ReleaseState::Failed, None),
            Ok((change, after)) => {
                let remark = remainder(release, &change, &after);
                (change.commands, ReleaseState::TakingBack, remark)
            }
            Err(error) => (Vec::new(), ReleaseState::Stuck, Some(error.to_string())),
        };
        commands.push(Command::PutRelease(Release { remark, ..release.with_state(state, now) }));
        commands
    }

    /// Checks a change of the leader like that of a user. Returns it with the state to which it leads.
    fn admitted(&self, change: Change) -> Result<(Change, State), RequestError> {
        let prepared = self.prepare(change.commands.clone())?;
        let after = prepared.last().map_or(self.proposed_state(), |last| &last.after);
        self.check_result(&change, after)?;
        Ok((change, after.clone()))
    }
}

fn after_rollouts(release: &Release, results: Vec<Verdict>) -> Release {
    let mut next = Release { state: ReleaseState::Succeeded, ..release.clone() };
    for (part, result) in next.services.iter_mut().zip(results) {
        match result {
            Verdict::Superseded => return Release { state: ReleaseState::Superseded, ..release.clone() },
            Verdict::Failed(failure) => part.failure = Some(failure),
            Verdict::AwaitsPromotion => next.state = ReleaseState::AwaitsPromotion,
            Verdict::Done | Verdict::Follows(_) | Verdict::Open | Verdict::Doubtful(..) => {}
        }
    }
    // A first deploy is not deleted because it lacks its certificate.
    let is_first = release.changes().all(|part| part.change == ReleaseChange::Created);
    let failures =
        || next.services.iter().filter_map(|part| Some((part.change, part.failure.as_ref()?.kind)));
    let is_own =
        |(change, kind)| change != ReleaseChange::AlreadyDown && !(is_first && kind == FailureKind::Route);
    if release.options.atomic.is_some() && failures().any(is_own) {
        next.state = ReleaseState::Failing;
    } else if failures().next().is_some() {
        next.state = ReleaseState::Failed;
    }
    next
}

fn after_return(release: &Release, results: Vec<Verdict>) -> Release {
    let failed = release.services.iter().zip(results).find_map(|(part, result)| match result {
        Verdict::Failed(failure) => Some(format!("on the way back, {} {}", part.key, failure.reason)),
        _ => None,
    });
    let remark = release.remark.clone().or(failed);
    let state = if remark.is_some() { ReleaseState::Stuck } else { ReleaseState::TakenBack };
    Release { state, remark, ..release.clone() }
}

/// Names the changes of a release that remain in the state `after` its undo.
fn remainder(release: &Release, undo: &Change, after: &State) -> Option<String> {
    let is_applied = |part: &&ReleasedService| {
        after
            .service(&part.key)
            .is_some_and(|it| it.generation >= part.generation && it.deleting_since.is_none())
    };
    let services = release.changes().filter(is_applied).map(|part| ObjectKey::Service(part.key.clone()));
    let sets = (release.value_sets.iter()).filter(|values| {
        after.value_sets().get(&values.set).is_some_and(|set| set.content != values.earlier)
    });
    let left = services
        .chain(sets.map(|values| ObjectKey::ValueSet(values.set.clone())))
        .chain(release.namespaces.iter().cloned().map(ObjectKey::Namespace));
    let left = Vec::from_iter(left.filter(|key| undo.objects.iter().all(|(undone, _)| undone != key)));
    let verb = if left.len() == 1 { "was" } else { "were" };
    (!left.is_empty())
        .then(|| format!("{} {verb} not taken back; apply the earlier version for that", first_few(&left, 5)))
}

/// Returns the deletions after a success. A later apply may need the objects, and prevents them.
fn pruning(state: &State, release: &Release, at: Timestamp) -> Result<Change, RequestError> {
    let exists = |key: &ObjectKey| match key {
        ObjectKey::Service(key) => state.service(key).is_some(),
        ObjectKey::ValueSet(key) => state.value_sets().get(key).is_some(),
        ObjectKey::Namespace(_) => false,
    };
    let objects =
        Vec::from_iter(release.options.atomic.iter().flat_map(model::Atomic::pruned).filter(exists));
    let is_outdated = |key: &ObjectKey| {
        let applies =
            state.services_in(key.namespace()).filter_map(|it| Some(it.last_release.as_ref()?.number));
        let ObjectKey::ValueSet(set) = key else { return applies.max() > Some(release.number) };
        applies.chain(state.value_sets().get(set).map(|set| set.version.0)).max() > Some(release.number)
    };
    if objects.iter().any(is_outdated) {
        return Err(RequestError::Invalid("another apply has changed the namespace meanwhile".to_owned()));
    }
    Ok(Change::of_deletions(objects, at))
}
