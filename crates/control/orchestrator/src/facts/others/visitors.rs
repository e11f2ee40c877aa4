//! Routes send visitors to an atomic update only when each of its changed services has an available new replica, and
//! none of those has just crashed.
//!
//! Until then, the old replicas of a start-first service with routes stay, and the proxies use only those. A new service
//! that takes a route over does not complete, so its predecessor keeps that. Calls between services are not held.
//! A service that starts only after a rollout with routes has ended cannot hold that one.
//!
//! Start at [`holder`]. [`Facts::held`] has its consequence for a plan.

use std::collections::BTreeSet;

use model::{
    Millis, Release, ReleaseState, ReleasedService, RestartWhen, RevisionNumber, RevisionStatus,
    RolloutPhase, Service, ServiceKey, Strategy, Timestamp, UpdateOrder,
};
use store::{Observations, State};

use crate::facts::{Facts, Held, RolloutLimits, crashes, others::handovers, traffic::has_visitors};

/// The time after which a new replica without a node holds no old replicas. It may need their room.
pub(crate) const PLACEMENT: Millis = Millis::from_secs(2);

/// Returns a service without a trusted new replica that keeps visitors from the new revision of `service`. That is
/// `service` itself only if there is no other one.
pub fn holder<'a>(
    state: &'a State,
    observed: &Observations,
    service: &'a Service,
    now: Timestamp,
) -> Option<&'a Service> {
    let release = release_with_visitors(state, service)?;
    let others = || {
        let lacking = changed(state, release).rev().filter(|other| lacks_replica(release, other));
        lacking.filter(|other| other.key != service.key && may_hold(state, release, other, service))
    };
    let other = others().find(|other| unplaced_since(state, other).is_none()).or_else(|| others().next());
    let has_crashed =
        |other: &&Service| other.key != service.key && doubted_until(state, observed, other, now).is_some();
    // The new replicas keep their visitors if they have replaced all old ones.
    let has_old =
        state.replicas_of(&service.key).any(|it| it.fills_slot() && it.revision != service.revision);
    let is_open = release.state == ReleaseState::Running && has_old;
    let other = other.or_else(|| changed(state, release).filter(|_| is_open).find(has_crashed));
    let is_failing = release.has_to_return() && !release.is_over();
    other.or((service.rollout.available == 0 || is_failing).then_some(service))
}

/// Returns the time until which a crash of a new replica lets a service hold visitors.
pub(crate) fn doubted_until(
    state: &State,
    observed: &Observations,
    service: &Service,
    now: Timestamp,
) -> Option<Timestamp> {
    // The facts take longer than this test.
    let reports = state.replicas_of(&service.key).filter_map(|replica| observed.replica(replica.id));
    reports.flat_map(|seen| &seen.containers).find_map(crashes::last_crash)?;
    crashes::doubted_until(&Facts::new(state, observed, service, now))
}

/// Returns how the release of a service affects its old replicas.
pub(crate) fn held(facts: &Facts<'_>) -> Held {
    let Some(release) = release_with_visitors(facts.state, facts.service) else { return Held::No };
    match holder(facts.state, facts.observations, facts.service, facts.now) {
        Some(other) if other.key == facts.service.key => Held::Until(facts.now),
        Some(other) if unplaced_since(facts.state, other).is_none_or(|at| facts.now < at + PLACEMENT) => {
            Held::ByOther
        }
        Some(_) | None => {
            let progress = changed(facts.state, release).map(|it| it.rollout.progressed_at);
            progress.filter(|at| *at <= facts.now).max().map_or(Held::No, Held::Until)
        }
    }
}

/// Whether the rollout of a revision has ended without success, while a replica of an `earlier` one still runs.
pub fn has_not_replaced(
    state: &State,
    service: &Service,
    revision: RevisionNumber,
    earlier: RevisionNumber,
) -> bool {
    let is_stable =
        |number| state.revision(&service.key, number).is_some_and(|it| it.status == RevisionStatus::Stable);
    revision != service.revision && !is_stable(revision) && (is_stable(earlier) || earlier < revision)
}

/// Returns the time until which the first visitors get both revisions, so that errors can still keep all old replicas.
pub(crate) fn overlap_end(facts: &Facts<'_>) -> Option<Timestamp> {
    let Held::Until(released_at) = facts.held else { return None };
    let end = released_at + facts.service.spec.update.min_ready;
    let old = facts.replicas().filter(|one| one.is_kept() && one.revision != facts.target);
    (facts.now < end && old.count() >= facts.limits.wanted as usize && has_visitors(facts)).then_some(end)
}

/// Returns the atomic release whose rollout of a service can leave its visitors with the old replicas.
fn release_with_visitors<'a>(state: &'a State, service: &Service) -> Option<&'a Release> {
    let may_be_held = !service.spec.routes.is_empty()
        && (service.rollout.from.is_some() || predecessor(state, service).is_some())
        && service.revision == service.rollout.to
        && matches!(service.rollout.phase, RolloutPhase::Progressing | RolloutPhase::Paused { .. });
    let release = may_be_held.then(|| state.release_of(&service.key)).flatten()?;
    // An undo can lead to the revision of a release that has succeeded long ago.
    let applies = release.options.atomic.is_some()
        && release.state != ReleaseState::Succeeded
        && is_rolled_out(state, release, service)
        && RolloutLimits::of(state, service).order == UpdateOrder::StartFirst;
    applies.then_some(release)
}

/// Iterates over the services whose last rollout is to a new revision of the release.
fn changed<'a>(state: &'a State, release: &'a Release) -> impl DoubleEndedIterator<Item = &'a Service> {
    let services = release.services.iter().filter_map(|part| state.service(&part.key));
    services.map(|service| &**service).filter(|service| is_rolled_out(state, release, service))
}

fn is_rolled_out(state: &State, release: &Release, service: &Service) -> bool {
    let Some(part) = release.service(&service.key).filter(|part| part.is_changed()) else { return false };
    let rollout = &service.rollout;
    // The way back is to a new revision too, if a secret has changed meanwhile.
    let is_under_way =
        release.state == ReleaseState::Superseded || !release.is_over() && !release.state.is_back();
    rollout.from != Some(rollout.to)
        && (rollout.to == part.revision || is_under_way && continues_release(state, part, service))
}

/// Whether the rollout of a service is to a restart of the revision of a release, or to that with a new secret. An undo
/// returns to an earlier revision instead.
pub fn continues_release(state: &State, part: &ReleasedService, service: &Service) -> bool {
    part.is_changed()
        && service.last_release.as_ref().is_some_and(|last| last.to == part.revision)
        && state.revision(&part.key, service.rollout.to).is_some_and(|next| next.generation > part.generation)
}

/// Returns a service that still answers the requests for a route of this one.
pub(crate) fn predecessor<'a>(state: &'a State, service: &Service) -> Option<&'a ServiceKey> {
    state.handovers().iter().find(|handover| handover.to == service.key).map(|handover| &handover.from)
}

fn lacks_replica(release: &Release, service: &Service) -> bool {
    let is_lacking = match service.rollout.phase {
        RolloutPhase::Progressing => service.rollout.available == 0,
        RolloutPhase::Completed { .. } => false,
        // After the end of the release, a user decides which of its services go on.
        RolloutPhase::Paused { .. } | RolloutPhase::RollingBack { .. } | RolloutPhase::RolledBack { .. } => {
            !release.is_over()
        }
    };
    is_lacking && service.should_serve() && service.spec.template.restart.when != RestartWhen::Once
}

pub(crate) fn unplaced_since(state: &State, service: &Service) -> Option<Timestamp> {
    let new = state.replicas_of(&service.key).filter(|it| it.revision == service.rollout.to);
    new.map(|replica| replica.node.is_none().then_some(replica.created_at)).min().flatten()
}

/// Whether a hold cannot close a circle. Along each wait for a rollout with routes, the number of such waits falls. So a
/// service that others wait for is held only by those that have no more of these waits than itself.
fn may_hold(state: &State, release: &Release, other: &Service, held: &Service) -> bool {
    let waits = |service| awaited_with_routes(state, release, service);
    let of_other = waits(other);
    // A promotion can take days.
    let is_staged = |key| state.service(key).is_some_and(|it| it.spec.update.strategy != Strategy::Rolling);
    if of_other.iter().any(is_staged) {
        return false;
    }
    of_other.is_empty()
        || of_other.len() <= waits(held).len()
        || changed(state, release).all(|service| !waits(service).contains(&held.key))
}

/// The part of a service for which another one waits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Start {
    Replicas,
    /// Its `preDeploy` commands, which wait for no successor of its routes.
    Migration,
}

/// Returns the changed services with routes whose rollouts have to end before the new replicas of a service start.
fn awaited_with_routes(state: &State, release: &Release, service: &Service) -> BTreeSet<ServiceKey> {
    let (mut open, mut seen, mut awaited) =
        (vec![(service, Start::Replicas)], BTreeSet::new(), BTreeSet::new());
    while let Some((waiting, start)) = open.pop() {
        let key = &waiting.key;
        if !seen.insert((key, start)) {
            continue;
        }
        let find = |name: &model::Name| state.service(&ServiceKey { name: name.clone(), ..key.clone() });
        let (started, ended): (Vec<_>, Vec<_>) =
            waiting.spec.depends_on.iter().partition(|name| waiting.spec.depends_on_start.contains(name));
        let migrating = release.service(key).into_iter().flat_map(|part| &part.waits_for);
        open.extend(started.into_iter().filter_map(find).map(|it| (&**it, Start::Replicas)));
        open.extend(migrating.filter_map(find).map(|it| (&**it, Start::Migration)));
        let successors = handovers::awaited(state, key).filter(|_| start == Start::Replicas);
        for first in ended.into_iter().filter_map(find).chain(successors) {
            let is_changed = release.service(&first.key).is_some_and(ReleasedService::is_changed);
            awaited.extend((is_changed && !first.spec.routes.is_empty()).then(|| first.key.clone()));
            open.push((first, Start::Replicas));
        }
    }
    awaited
}
