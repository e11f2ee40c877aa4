//! The history of releases as users see it: the result of each service, and the release that an undo takes back.

use model::{
    ChangeInHistory, Name, Release, ReleaseChange, ReleaseState, ReleasedService, RolloutPhase, Service,
    ServiceKey, listing::first_few,
};

use crate::{
    Error, amend,
    status::{ClusterStatus, ServiceView},
};

/// Continues the name of a service that an undo passes over.
pub const KEPT: &str = "keeps its revision, because an older image may not read a database";

/// Returns the service of a release, unless it was deleted since. A new one of that name has the same revision numbers.
pub fn service<'a>(
    release: &Release,
    part: &ReleasedService,
    status: &'a ClusterStatus,
) -> Option<&'a ServiceView> {
    status.service(&part.key).filter(|found| found.service.created_at <= release.started_at)
}

/// Returns what has become of one service of a release, as a word for tables and JSON. `status` has the services.
pub fn result(release: &Release, part: &ReleasedService, status: &ClusterStatus) -> &'static str {
    let service = service(release, part, status).map(|found| &found.service);
    let own = service.filter(|it| it.rollout.to == part.revision);
    match (release.state, own) {
        _ if part.failure.is_some() => "failed",
        _ if !part.is_changed() => "unchanged",
        (_, Some(service)) if release.has_kept(service) => "kept",
        (state, _) if state.is_back() => state.as_str(),
        _ if release.is_back_in(&part.key.namespace) => ReleaseState::Undone.as_str(),
        (ReleaseState::Succeeded, _) => "deployed",
        (ReleaseState::Stuck, None) if service.is_some_and(|it| it.revision < part.revision) => "taken-back",
        (_, None) => "superseded",
        (_, Some(service)) => match service.rollout.phase {
            RolloutPhase::Completed { .. } => "deployed",
            RolloutPhase::Progressing if service.only_keeps_old_replicas() => "deployed",
            RolloutPhase::Progressing if service.awaits_promotion() => "staged",
            RolloutPhase::Progressing => "running",
            RolloutPhase::Paused { .. } => "paused",
            RolloutPhase::RollingBack { .. } | RolloutPhase::RolledBack { .. } => "failed",
        },
    }
}

/// Returns the atomic release that the leader takes back as a whole if the rollout of a service is aborted. `status`
/// has the releases of that service.
pub fn ended_by_abort<'a>(status: &'a ClusterStatus, service: &ServiceKey) -> Option<&'a Release> {
    let last = status.releases.last()?;
    let changes_it = last.changes().any(|part| part.key == *service);
    (changes_it && last.options.atomic.is_some() && !last.is_over()).then_some(last)
}

/// Returns the release that the leader has taken back, if nothing has changed the service since. `status` has the
/// releases of that service.
pub fn taken_back<'a>(status: &'a ClusterStatus, service: &Service) -> Option<&'a Release> {
    status.releases.last().filter(|last| {
        matches!(last.state, ReleaseState::TakingBack | ReleaseState::TakenBack)
            && last.changes().any(|part| part.key == service.key)
            && service.rollout.started_at <= last.since
    })
}

/// Returns a service through which the last change of a namespace can be taken back. `number` has to be that of this
/// change, or of a later one that is not in effect. `status` has the services of the namespace and their history.
///
/// Later releases need what an earlier one has created. In Helm and Kamal, the number names the release to return to.
pub fn service_to_undo(
    status: &ClusterStatus,
    namespace: &Name,
    number: Option<u64>,
) -> Result<ServiceKey, Error> {
    let history = Vec::from_iter(&status.releases);
    let services = status.services.iter().map(|found| &found.service);
    let lasting = services.filter(|it| amend::check_changeable(it).is_ok() && it.run_of().is_none());
    let mut changes = Vec::from_iter(
        lasting.flat_map(|it| it.way_back(&history).into_iter().map(move |change| (change, &it.key))),
    );
    changes.sort_by_key(|(change, _)| change.number());
    let newest =
        |is_meant: &dyn Fn(&ChangeInHistory<'_>) -> bool| changes.iter().rfind(|(it, _)| is_meant(it));
    let listing = format!("`wharf rollout history -n {namespace}` lists the releases");
    let Some(last) = newest(&|it| it.is_default()) else {
        return Err(Error::new(format!("namespace {namespace} has no release to take back")).help(listing));
    };
    let in_effect = newest(&|it| it.is_in_effect()).map_or(0, |(it, _)| it.number());
    let found =
        number.map_or(Some(last), |number| newest(&|it| it.has_number(number) && it.number() >= in_effect));
    let (message, wanted) = match found {
        None => (
            match last.0.entry.and_then(|entry| entry.by_hand.as_ref()) {
                Some(change) => {
                    format!("only the last change, {} ({change}), can be taken back", last.0.number())
                }
                None => format!("only the last release, {}, can be taken back", last.0.number()),
            },
            number.and_then(|number| status.release(number)),
        ),
        Some((change, _)) if number.is_none() && change.is_back() => (
            format!("the last release, {}, was taken back already", change.number()),
            status.releases.iter().rfind(|it| has_succeeded(it) && !way_to(it, status).is_empty()),
        ),
        Some((change, service)) => {
            return check_deleted(status, change.number(), service).map(|()| (*service).clone());
        }
    };
    let way = wanted.map(|it| (it.number, way_to(it, status))).filter(|(_, way)| !way.is_empty());
    let advice =
        way.map(|(number, way)| format!("to return to release {number}, deploy its commit, or run: {way}"));
    Err(Error::new(format!("{message}; nothing was changed")).help(advice.unwrap_or(listing)))
}

fn has_succeeded(release: &Release) -> bool {
    release.state == ReleaseState::Succeeded && release.by_hand.is_none()
}

/// Refuses an undo that would leave a project without a service which the release has deleted or renamed.
fn check_deleted(status: &ClusterStatus, number: u64, service: &ServiceKey) -> Result<(), Error> {
    let Some(release) = status.release(number).filter(|it| it.by_hand.is_none()) else { return Ok(()) };
    let is_related = |it: &&Release| {
        it.services.iter().any(|part| release.service(&part.key).is_some() || release.prunes(&part.key))
    };
    let mut earlier = status.releases.iter().rev().filter(|it| it.number < number && has_succeeded(it));
    let Some(previous) = earlier.find(is_related) else { return Ok(()) };
    // A release also names a service that it has renamed, which keeps its revision.
    let was_replaced = |part: &ReleasedService| {
        let before = earlier.clone().find_map(|it| it.service(&part.key));
        previous.prunes(&part.key)
            || part.is_changed()
                && before.is_some_and(|before| before.revision == part.revision)
                && previous.changes().any(|it| it.change == ReleaseChange::Created)
    };
    let before = previous.services.iter().filter(|part| !was_replaced(part)).map(|part| &part.key);
    let is_gone = |key: &&ServiceKey| {
        key.namespace == service.namespace
            && status.service(key).is_none_or(|it| it.service.deleting_since.is_some())
    };
    let deleted = Vec::from_iter(before.filter(is_gone));
    if deleted.is_empty() {
        return Ok(());
    }
    let message = format!("an undo cannot bring back {}; nothing was changed", first_few(deleted, 5));
    // The undo would delete the service that has replaced it.
    let rest = match release.changes().any(|part| part.change == ReleaseChange::Created) {
        true => String::new(),
        false => format!(", or take back the rest with `wharf rollout undo {service} --release={number}`"),
    };
    Err(Error::new(message).help(format!("deploy the earlier commit{rest}")))
}

/// Returns the commands that give the services of a release its revisions again.
fn way_to(release: &Release, status: &ClusterStatus) -> String {
    let differing = release.services.iter().filter(|part| {
        let present = service(release, part, status).map(|found| &found.service);
        present.is_some_and(|it| it.revision != part.revision && !it.spec.is_job())
    });
    Vec::from_iter(differing.map(|part| format!("wharf rollout undo {} --to {}", part.key, part.revision)))
        .join("; ")
}
