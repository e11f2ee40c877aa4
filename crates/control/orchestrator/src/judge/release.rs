//! Judges the services of a release. Start at [`Judge::release`].
//!
//! A release answers for its own changes: their rollouts have to complete, their replicas must not keep crashing, and the
//! routes that it adds or changes have to work. Beyond that a service only has to serve, so a cluster with a lost host
//! still accepts a release.

use std::collections::BTreeMap;

use certificates::status::{self, Phase};
use model::{
    Atomic, PauseCause, Release, ReleaseChange, ReleaseState, ReleasedService, RevisionStatus, RolloutPhase,
    Route, Service, ServiceKey, Timestamp, WaitingOn,
    verdict::{Doubt, Failure, Reason, Verdict},
};

use super::{
    crashes, failure,
    service::{Judge, PATIENCE, PATIENCE_WITH_NODES, doubt, has_replica, verdict_of_rollout},
};
use crate::facts::{Facts, counts::counts, crashes::are_counted, others::visitors::continues_release, trial};

/// The result of one service in a release.
#[derive(Debug)]
pub enum Standing {
    Open,
    /// The rollout waits for another service.
    Follows(ServiceKey),
    Doubtful(Doubt),
    Failed(Failure),
    Done,
    AwaitsPromotion,
    Superseded,
}

/// Since when each service of a release has been [`Standing::Doubtful`].
pub type Doubts = BTreeMap<(u64, ServiceKey), Timestamp>;

/// The replica without which a service of members counts as down.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Needs {
    Replica,
    Primary,
}

impl Judge<'_> {
    /// Returns the standing of each service, and the doubts for the next call. A doubt is open until it has lasted, and
    /// nothing is open after the timeout. `wall` is the time of day, at which certificates expire.
    pub fn release(self, release: &Release, earlier: &Doubts, wall: Timestamp) -> (Vec<Standing>, Doubts) {
        let is_late = release.deadline().is_some_and(|deadline| deadline <= self.now);
        let (mut all, mut doubts) = (Vec::new(), Doubts::new());
        for part in &release.services {
            let standing = match release.state {
                ReleaseState::TakingBack => self.way_back(release, part),
                _ => self.part(release, part, wall),
            };
            all.push(match standing {
                // The pause can last for days. Later faults of the other services are problems, as after a success.
                Standing::Doubtful(_) if release.state == ReleaseState::AwaitsPromotion => Standing::Open,
                Standing::Doubtful(Doubt { failure, patience, .. }) => {
                    let key = (release.number, part.key.clone());
                    let since = earlier.get(&key).copied().unwrap_or(self.now);
                    doubts.insert(key, since);
                    let has_lasted = is_late || self.now.since(since) >= patience;
                    if has_lasted { Standing::Failed(failure) } else { Standing::Open }
                }
                Standing::Follows(first) if release.service(&first).is_none() && !is_late => Standing::Open,
                Standing::Open | Standing::Follows(_) if is_late => {
                    let step = self.waits(&part.key).first().map(|it| format!(": {it}")).unwrap_or_default();
                    Standing::Failed(Reason::Late.with(format!("was not finished within the timeout{step}")))
                }
                standing => standing,
            });
        }
        (all, doubts)
    }

    /// Whether the last rollout of a service has succeeded, and the service serves.
    pub fn works(self, service: &Service) -> bool {
        matches!(self.rollout(service, Needs::Primary), Standing::Done)
    }

    fn part(self, release: &Release, part: &ReleasedService, wall: Timestamp) -> Standing {
        let replaced = if part.is_changed() { Standing::Superseded } else { Standing::Done };
        let service = match self.state.service(&part.key) {
            Some(service) if service.generation >= part.generation => service,
            // A leader has failed between the entries of the release. Its client repeats the request, if it still runs.
            Some(_) | None if part.is_changed() => {
                let unapplied = Reason::Paused.with("was not stored, or has been deleted");
                return Standing::Doubtful(doubt(unapplied, PATIENCE_WITH_NODES));
            }
            Some(_) | None => return replaced,
        };
        let failed = |revision, reason: &str| {
            Standing::Failed(Reason::RolledBack.with(format!("revision {revision} failed: {reason}")))
        };
        if service.deleting_since.is_some() {
            return replaced;
        }
        if service.rollout.to != part.revision {
            if !continues_release(self.state, part, service) {
                return replaced;
            }
            let own = self.state.revision(&part.key, part.revision);
            if let Some(RevisionStatus::Failed { reason }) = own.map(|own| &own.status) {
                return failed(part.revision, reason);
            }
        }
        let is_explicit = release.options.atomic.as_ref().map(Atomic::is_explicit);
        match &service.rollout.phase {
            // An atomic release does not wait for the end of a rollback.
            RolloutPhase::RollingBack { reason, .. } if is_explicit.is_some() && part.is_changed() => {
                return failed(service.rollout.to, reason);
            }
            RolloutPhase::Paused { cause: PauseCause::User, .. }
                if release.time_after_promotion.is_some() || is_explicit == Some(false) =>
            {
                return Standing::AwaitsPromotion;
            }
            _ => {}
        }
        if let Some(standing) = self.late_crashes(service) {
            return standing;
        }
        // Users may choose the primary after the deploy. Only `--atomic` waits for one.
        let needs = if is_explicit == Some(true) { Needs::Primary } else { Needs::Replica };
        match self.rollout(service, needs) {
            Standing::Done if part.change != ReleaseChange::Unchanged => self.change(service, wall),
            // An earlier change of its number of replicas may wait for a lost host.
            _ if !part.is_changed()
                && service.rollout.from == Some(part.revision)
                && !service.spec.is_job()
                && !self.is_down(service, Needs::Primary) =>
            {
                Standing::Done
            }
            standing => standing,
        }
    }

    /// Judges the way back of a service. A later release answers for those that it has changed.
    fn way_back(self, release: &Release, part: &ReleasedService) -> Standing {
        match self.state.service(&part.key).filter(|_| part.is_changed()) {
            Some(service) if service.deleting_since.is_some() => Standing::Open,
            Some(service) if release.has_kept(service) => Standing::Done,
            Some(service) if service.revision == part.revision && self.state.stays_as_script(service) => {
                Standing::Done
            }
            Some(service) if service.last_release.as_ref().is_some_and(|it| it.number <= release.number) => {
                self.rollout(service, Needs::Primary)
            }
            Some(_) | None => Standing::Done,
        }
    }

    fn rollout(self, service: &Service, needs: Needs) -> Standing {
        let wait = || {
            let first = self.waits(&service.key).iter().find_map(|waiting| {
                let WaitingOn::Dependency { service: name } = waiting else { return None };
                Some(ServiceKey { name: name.clone(), ..service.key.clone() })
            });
            first.map(Standing::Follows).or_else(|| self.obstacle(service).map(Standing::Doubtful))
        };
        let is_completed = matches!(service.rollout.phase, RolloutPhase::Completed { .. });
        match verdict_of_rollout(service) {
            Verdict::Open => wait().unwrap_or(Standing::Open),
            Verdict::Done if is_completed && self.is_down(service, needs) => wait().unwrap_or_else(|| {
                let down = Reason::Late.with("has no replica that serves");
                Standing::Doubtful(doubt(down, service.spec.update.healthy_deadline))
            }),
            Verdict::Done => Standing::Done,
            Verdict::AwaitsPromotion => Standing::AwaitsPromotion,
            Verdict::Failed(failure) => Standing::Failed(failure),
        }
    }

    fn is_down(self, service: &Service, needs: Needs) -> bool {
        let counts = counts(self.state, self.observed, &service.key, self.now);
        !has_replica(service, counts) || needs == Needs::Primary && self.lacks_primary(service, counts)
    }

    /// Judges the crashes of a service whose rollout has completed, while its release still runs.
    fn late_crashes(self, service: &Service) -> Option<Standing> {
        let RolloutPhase::Completed { .. } = service.rollout.phase else { return None };
        let facts = Facts::new(self.state, self.observed, service, self.now);
        let successors = facts.wanted_slots().filter_map(|slot| facts.successor(slot));
        let mut judged = successors.filter(|replica| are_counted(&facts, replica));
        match judged.find_map(|replica| failure::of_available(&facts, &replica)) {
            Some(reason) => Some(Standing::Failed(
                Reason::Crashes.with(format!("revision {} failed: {reason}", facts.target)),
            )),
            None => crashes::doubt(&facts).map(|_| Standing::Open),
        }
    }

    /// Judges a changed service whose rollout has succeeded.
    fn change(self, service: &Service, wall: Timestamp) -> Standing {
        let Judge { state, observed, .. } = self;
        if let Some(flaw) = self.flaw(service) {
            let is_final = flaw.failure.reason == Reason::Hook;
            return if is_final { Standing::Failed(flaw.failure) } else { Standing::Doubtful(flaw) };
        }
        for route in &service.spec.routes {
            let broken = |why: String| {
                let failure = Reason::Route.with(format!("does not serve {}: {why}", route.name()));
                Standing::Doubtful(doubt(failure, PATIENCE))
            };
            let closed = self
                .kept_replicas(service)
                .map(|it| observed.closed_port(state, it, std::slice::from_ref(route)));
            if let Some(port) = closed.min().flatten() {
                return broken(format!("no replica accepts connections at port {port}"));
            }
            let certificate = status::of_route(state, &service.key.namespace, route, wall);
            match certificate.filter(|_| is_new(service, route)).map(|it| (it.phase, it.reason)) {
                Some((Phase::Failed | Phase::Expired, why)) => {
                    return broken(format!("it has no certificate: {}", why.unwrap_or_default()));
                }
                Some((Phase::Pending, _)) => return Standing::Open,
                Some((Phase::Valid, _)) | None => {}
            }
        }
        match trial::of_new_service(state, observed, service, self.now) {
            Some(trial::Next::Fail(reason)) => Standing::Failed(Reason::Route.with(reason)),
            Some(trial::Next::Ask(_) | trial::Next::Wait(_)) => Standing::Open,
            None => Standing::Done,
        }
    }
}

/// Whether the last release of a service has added or changed a route.
fn is_new(service: &Service, route: &Route) -> bool {
    service.last_release.as_ref().is_some_and(|last| {
        last.from.is_none() || last.replaced.as_ref().is_some_and(|old| !old.spec.routes.contains(route))
    })
}
