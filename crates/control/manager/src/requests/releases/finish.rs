//! The leader's steps from a running release to its result. [`model::ReleaseState`] has their diagram.
//!
//! The first failure decides an atomic release, and it is taken back in the same step. The exception is a service whose
//! new image has started on its data: its own rollback may still clear the way, so the release awaits its result. All other
//! rollouts are paused meanwhile. Then all services return that can. The release is stuck if a failed one cannot.

use model::{Millis, ObjectKey, PauseCause, Release, ReleaseState, RolloutPhase, Timestamp};
use orchestrator::{Judge, Standing};
use store::{Command, State, Step, VolumeChange};

use super::{data::created_volumes, remarks};
use crate::{
    Codec, Manager, RequestError,
    log::proposals::Origin,
    requests::{Change, applies::handovers, progress},
};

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
            if release.state != ReleaseState::Failing {
                let (standings, doubts) = self.judge(now).release(&release, &earlier, self.clock.wall());
                self.leader.doubts.extend(doubts);
                let commands = match release.state {
                    ReleaseState::TakingBack => self.end_return(&release, standings, now),
                    _ => self.advance(&release, standings, now),
                };
                self.propose_for(&release, commands);
            }
            let proposed = self.proposed_state().release(release.number);
            if let Some(failing) = proposed.filter(|it| it.state == ReleaseState::Failing) {
                self.propose_for(&release, self.take_back(failing, now));
            }
        }
    }

    fn propose_for(&mut self, release: &Release, commands: Vec<Command>) {
        if let Err(error) = self.prepare(commands).and_then(|all| self.propose(all, Origin::Internal)) {
            tracing::debug!(%error, release.number, "a release could not advance; the next tick tries again");
        }
    }

    pub(super) fn judge(&self, now: Timestamp) -> Judge<'_> {
        let (state, waiting_on) = (self.proposed_state(), &self.leader.waiting_on);
        Judge { state, observed: &self.observed, waiting_on, now }
    }

    /// Returns the next commands for a release whose rollouts run or await a promotion.
    fn advance(&self, release: &Release, standings: Vec<Standing>, now: Timestamp) -> Vec<Command> {
        let any = |is_meant: fn(&Standing) -> bool| standings.iter().any(is_meant);
        let enter = |release: &Release, state| vec![Command::PutRelease(release.with_state(state, now))];
        if any(|it| matches!(it, Standing::Superseded)) {
            return enter(release, ReleaseState::Superseded);
        }
        let judged = with_failures(release, &standings);
        if judged.has_to_return() {
            let is_open = |key| {
                judged
                    .services
                    .iter()
                    .zip(&standings)
                    .any(|(it, standing)| it.key == key && matches!(standing, Standing::Open))
            };
            let mut own = self.own_changes(release).into_iter();
            if !own.any(|(service, record)| {
                is_open(service.key.clone()) && self.has_started_on_data(service, record, now)
            }) {
                return enter(&judged, ReleaseState::Failing);
            }
            let record = (judged != *release)
                .then(|| Command::PutRelease(Release { state: ReleaseState::Running, ..judged }));
            return self.pauses(release, now).into_iter().chain(record).collect();
        }
        let (has_failed, is_staged) =
            (judged.failures().next().is_some(), any(|it| matches!(it, Standing::AwaitsPromotion)));
        let waits = any(|it| matches!(it, Standing::Open))
            || any(|it| matches!(it, Standing::Follows(_))) && !has_failed && !is_staged;
        match release.state {
            ReleaseState::AwaitsPromotion if is_staged => Vec::new(),
            ReleaseState::AwaitsPromotion => enter(release, ReleaseState::Running),
            // Clients report each failure as soon as it is recorded.
            _ if waits => Vec::from_iter((judged != *release).then_some(Command::PutRelease(judged))),
            _ if has_failed => enter(&judged, ReleaseState::Failed),
            _ if is_staged => {
                let time_after_promotion = Some(self.time_after_promotion(release));
                let mut staged = Release { time_after_promotion, ..judged };
                // Its services may now collect data for days.
                staged.services.iter_mut().for_each(|part| part.new_volumes.clear());
                enter(&staged, ReleaseState::AwaitsPromotion)
            }
            _ => self.succeed(release, now),
        }
    }

    /// Returns the timeout of a release, with the pauses of its stages on top. No job waits for those.
    fn time_after_promotion(&self, release: &Release) -> Millis {
        let state = self.proposed_state();
        let timeout = release.options.atomic.as_ref().map_or(model::Atomic::NO_TIMEOUT, |it| it.timeout);
        let services = release.changes().filter_map(|part| state.service(&part.key));
        let pauses = services
            .flat_map(|service| service.spec.update.strategy.stages())
            .filter_map(|stage| stage.pause);
        Millis(pauses.fold(timeout.0, |sum, pause| sum.saturating_add(pause.0)))
    }

    fn succeed(&self, release: &Release, now: Timestamp) -> Vec<Command> {
        let mut next = release.with_state(ReleaseState::Succeeded, now);
        let mut commands = Vec::new();
        match pruning(self.proposed_state(), release, now).and_then(|change| self.admitted(change)) {
            Ok((change, _)) => commands = change.commands,
            Err(error) => next.remark = Some(format!("nothing was pruned: {error}")),
        }
        commands.push(Command::PutRelease(next));
        commands
    }

    /// Returns the commands that pause the rollouts of a failed release, except those that may be upgrading data.
    fn pauses(&self, release: &Release, now: Timestamp) -> Vec<Command> {
        let mut own = self.own_changes(release);
        own.retain(|(service, record)| {
            service.rollout.phase == RolloutPhase::Progressing
                && service.rollout.from != Some(service.rollout.to)
                && !self.has_started_on_data(service, record, now)
                && !self.may_be_upgrading(service, record, now)
        });
        let pause = || Step::Pause {
            reason: format!("release {} has failed", release.number),
            cause: PauseCause::Release,
        };
        own.into_iter().map(|(service, _)| progress(service, vec![pause()], now)).collect()
    }

    fn take_back(&self, release: &Release, now: Timestamp) -> Vec<Command> {
        let change = self.take_back_change(now, release).and_then(|change| self.admitted(change));
        let stuck = |why| Some(remarks::stuck(self.proposed_state(), release, why));
        let (mut commands, state, remark) = match change {
            Ok((change, _)) if change.commands.is_empty() => match remarks::failed_and_kept(release, &change)
            {
                Some(why) => (self.pauses(release, now), ReleaseState::Stuck, stuck(why)),
                // It has only retried an earlier release, which may have worked for days in its other services.
                None => (self.pauses(release, now), ReleaseState::Failed, None),
            },
            Ok((change, after)) => {
                let remark = remarks::failed_and_kept(release, &change)
                    .or_else(|| remarks::remainder(release, &change, &after));
                let handovers = handovers::commands(&change, self.proposed_state(), &after);
                ([handovers, change.commands].concat(), ReleaseState::TakingBack, remark)
            }
            Err(error) => (self.pauses(release, now), ReleaseState::Stuck, stuck(error.to_string())),
        };
        commands.push(Command::PutRelease(Release { remark, ..release.with_state(state, now) }));
        commands
    }

    /// Returns the commands that end a release once its services are back.
    fn end_return(&self, release: &Release, standings: Vec<Standing>, now: Timestamp) -> Vec<Command> {
        let failed = release.services.iter().zip(&standings).find_map(|(part, standing)| match standing {
            Standing::Failed(failure) => Some(format!("on the way back, {} {}", part.key, failure.text)),
            _ => None,
        });
        let waits = |it: &Standing| {
            matches!(it, Standing::Open) || matches!(it, Standing::Follows(_)) && failed.is_none()
        };
        if standings.iter().any(waits) {
            return Vec::new();
        }
        if let Some(why) = release.remark.clone().or(failed) {
            let remark = Some(remarks::stuck(self.proposed_state(), release, why));
            return vec![Command::PutRelease(Release {
                remark,
                ..release.with_state(ReleaseState::Stuck, now)
            })];
        }
        let retire = |volume| Command::Volumes { change: VolumeChange::Retire { volume }, at: now };
        let mut volumes = created_volumes(self.proposed_state(), release);
        volumes.retain(|volume| self.prepare(vec![retire(volume.clone())]).is_ok());
        let remark = remarks::taken_back(self.proposed_state(), release, &volumes);
        let ended =
            Command::PutRelease(Release { remark, ..release.with_state(ReleaseState::TakenBack, now) });
        volumes.into_iter().map(retire).chain([ended]).collect()
    }

    /// Checks a change of the leader like that of a user. Returns it with the state to which it leads.
    fn admitted(&self, change: Change) -> Result<(Change, State), RequestError> {
        let prepared = self.prepare(change.commands.clone())?;
        let after = prepared.last().map_or(self.proposed_state(), |last| &last.after);
        self.check_result(&change, after)?;
        Ok((change, after.clone()))
    }
}

/// Returns a release with the failures among its standings. One that is decided keeps its first cause.
fn with_failures(release: &Release, standings: &[Standing]) -> Release {
    let mut next = release.clone();
    for (part, standing) in next.services.iter_mut().zip(standings).filter(|_| !release.has_to_return()) {
        let counts = part.is_changed() || release.state != ReleaseState::AwaitsPromotion;
        part.failure = match standing {
            Standing::Failed(found) if counts => {
                let known = part.failure.take().filter(|known| known.kind == found.reason.kind());
                Some(known.unwrap_or_else(|| found.into()))
            }
            _ => None,
        };
    }
    next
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
