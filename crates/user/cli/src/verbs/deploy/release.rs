//! Lists releases, takes them back for `wharf rollout undo --release`, and watches that of an apply.

use std::time::Duration;

use client::{
    Client,
    deploy::Plan,
    levels::require_level,
    query::{self, StatusQuery},
    status::{ClusterStatus, decoded},
    views::{self, to_json},
    wait::releases,
};
use model::{
    FeatureLevel, Name, ObjectKey, Release, ReleaseState, ServiceKey, ValueSetKey, listing::first_few,
};
use proto::v1::{self, apply_result::Outcome};

use super::failovers::Failovers;
use crate::{
    args::{ListOptions, Waiting},
    exit::{Code, Failure},
    output::{clock::Clock, eprint, format::List, notices, progress::Progress, report, say, tables},
    wait::{self, Driver, WaitTarget},
};

/// The time by which the leader's deadline can follow that of the client, for example after an election.
const DEADLINE_MARGIN: Duration = Duration::from_secs(60);

pub async fn history(client: &mut Client, namespace: &Name, options: &ListOptions) -> Result<Code, Failure> {
    require_level(client, FeatureLevel::STORED_RELEASES, "a history of releases").await?;
    let mut answer = query::status(client, StatusQuery::namespace(namespace).only_releases()).await?;
    eprint(&notices::text(&answer));
    options.sort(&mut answer.releases, views::release)?;
    let json = answer.releases.iter().map(|release| to_json(views::release(release))).collect();
    options.print(List {
        names: answer.releases.iter().map(|release| release.number.to_string()).collect(),
        json: notices::wrap(&answer, options.output(), json),
        table: tables::releases(&answer.releases, &Clock::at(answer.now), options.output().width()),
    })?;
    Ok(Code::Done)
}

/// Returns a service that the newest release of a namespace has changed. `number` has to be that of this release.
///
/// Later releases need what an earlier one has created. In Helm and Kamal, the number names the release to return to.
pub async fn service_of(
    client: &mut Client,
    namespace: &Name,
    number: Option<u64>,
) -> Result<ServiceKey, Failure> {
    let query = StatusQuery { releases_from: Some(0), ..StatusQuery::namespace(namespace) };
    let status = query::status(client, query).await?;
    let services = status.services.iter().map(|found| &found.service);
    let lasting = services.filter(|it| client::amend::check_changeable(it).is_ok() && it.run_of().is_none());
    let newest =
        lasting.filter_map(|service| Some((service.last_release.as_ref()?.number, &service.key))).max();
    let listing = format!("`wharf rollout history -n {namespace}` lists the releases");
    let Some((last, service)) = newest else {
        return Err(Failure::new(format!("namespace {namespace} has no release to take back")).help(listing));
    };
    let is_back = |it: &Release| matches!(it.state, ReleaseState::TakenBack | ReleaseState::Undone);
    let (message, wanted) = match number {
        Some(number) if number != last => {
            (format!("only the last release, {last}, can be taken back"), status.release(number))
        }
        None if status.release(last).is_some_and(is_back) => {
            let mut good = status.releases.iter().rev().filter(|it| it.state == ReleaseState::Succeeded);
            (
                format!("the last release, {last}, was taken back already"),
                good.find(|it| !way_to(it, &status).is_empty()),
            )
        }
        Some(_) | None => return check_deleted(&status, last, service).map(|()| service.clone()),
    };
    let way = wanted.map(|it| (it.number, way_to(it, &status))).filter(|(_, way)| !way.is_empty());
    let advice =
        way.map(|(number, way)| format!("to return to release {number}, deploy its commit, or run: {way}"));
    Err(Failure::new(format!("{message}; nothing was changed")).help(advice.unwrap_or(listing)))
}

/// Refuses an undo that would leave a project without a service which the release has deleted or renamed.
fn check_deleted(status: &ClusterStatus, number: u64, service: &ServiceKey) -> Result<(), Failure> {
    let Some(release) = status.release(number) else { return Ok(()) };
    let is_related = |it: &&Release| it.services.iter().any(|part| release.service(&part.key).is_some());
    let mut earlier =
        status.releases.iter().filter(|it| it.number < number && it.state == ReleaseState::Succeeded);
    let before = earlier.rfind(is_related).into_iter().flat_map(|it| &it.services).map(|part| &part.key);
    let deleted = Vec::from_iter(before.filter(|key| status.service(key).is_none()));
    if deleted.is_empty() {
        return Ok(());
    }
    let message = format!("an undo cannot bring back {}; nothing was changed", first_few(deleted, 5));
    Err(Failure::new(message).help(format!(
        "deploy the earlier commit, or take back the rest with `wharf rollout undo {service} --release={number}`"
    )))
}

/// Returns the commands that give the services of a release its revisions again.
fn way_to(release: &Release, status: &ClusterStatus) -> String {
    let differing = release.services.iter().filter(|part| {
        let present = status.service(&part.key).map(|found| &found.service);
        present.is_some_and(|it| it.revision != part.revision && !it.spec.is_job())
    });
    Vec::from_iter(differing.map(|part| format!("wharf rollout undo {} --to {}", part.key, part.revision)))
        .join("; ")
}

/// Waits until the leader has ended an atomic release. Returns its result, and the release if it has succeeded.
pub async fn await_end(
    client: &mut Client,
    begun: &Release,
    timeout: Duration,
) -> Result<(Code, Option<Release>), Failure> {
    let (number, services) = (begun.number, begun.services.iter().map(|part| &part.key));
    let query = StatusQuery { releases_from: Some(number), ..StatusQuery::named(services).only_releases() };
    let mut last = None;
    let judge = async |_: &mut Client, answer: &ClusterStatus| {
        last = answer.release(number).cloned();
        Ok(vec![releases::evaluate(last.as_ref())])
    };
    let continues = "the cluster finishes the release; `wharf rollout history` shows its result";
    let (names, overdue) = ([format!("release {number}")], format!("has not ended yet; {continues}"));
    let watch = async |driver: &mut Driver| driver.watch(client, query, &names, &overdue, judge).await;
    let mut driver = Driver::new(Progress::new(), timeout.saturating_add(DEADLINE_MARGIN));
    driver.progress.omit_brief_steps();
    let code = driver.until_ctrl_c(continues, watch).await.map_err(|failure| failure.help(continues))?;
    Ok((code, last.filter(|release| release.state == ReleaseState::Succeeded)))
}

/// Older servers would ignore the release, and undo one service.
pub async fn require_support(client: &mut Client) -> Result<(), Failure> {
    Ok(require_level(client, FeatureLevel::RELEASES, "taking back a release").await?)
}

pub async fn undo(
    client: &mut Client,
    service: &ServiceKey,
    release: v1::UndoRelease,
    waiting: &Waiting,
) -> Result<Code, Failure> {
    require_support(client).await?;
    let failovers = Failovers::of(client, &service.namespace).await;
    let (_, targets) = begin(client, service, release).await?;
    failovers.warn_of_ended(client).await;
    wait::for_replicas(client, targets, waiting).await
}

/// Returns the objects that are taken back, and the targets to wait for.
async fn begin(
    client: &mut Client,
    service: &ServiceKey,
    release: v1::UndoRelease,
) -> Result<(Vec<ObjectKey>, Vec<WaitTarget>), Failure> {
    let request =
        v1::UndoRequest { service: Some(service.into()), to_revision: None, release: Some(release) };
    let answer = client.undo(request).await?.into_inner().release.unwrap_or_default();
    let (mut objects, mut targets) = (Vec::new(), Vec::new());
    for result in answer.value_sets {
        let set = decoded(ValueSetKey::try_from(result.set.unwrap_or_default()))?;
        say(format_args!("{set} has its earlier values again"));
        objects.push(ObjectKey::ValueSet(set));
    }

    for result in answer.results {
        let service = decoded(ServiceKey::try_from(result.service.clone().unwrap_or_default()))?;
        objects.push(ObjectKey::Service(service.clone()));
        if result.outcome() == Outcome::Unspecified {
            say(format_args!("{service} was new, and is deleted; its volumes stay"));
            targets.push(WaitTarget::Gone { service });
        } else {
            say(format_args!("{service} returns to revision {}", result.revision));
            targets.push(WaitTarget::runs(service, result.generation, result.revision));
        }
    }
    Ok((objects, targets))
}

/// Whether the result of a wait is a reason to take its apply back.
pub fn has_failed(code: Code) -> bool {
    !matches!(code, Code::Done | Code::AwaitsPromotion | Code::Superseded | Code::Interrupted)
}

/// Prints the commands that take back an apply, unless it is a first deploy.
pub fn advise(done: &Plan) {
    for (number, service) in done.releases().into_iter().filter(|(_, it)| it.outcome != Outcome::Created) {
        report(&format!(
            "to take back all changes of this apply: wharf rollout undo {} --release={number}\n",
            service.key
        ));
    }
}

/// Takes back an apply whose result was `code`, for servers that store no releases. Returns the result of both.
///
/// A retry does not take back the earlier apply, which may have worked for days in its other services. Nor is a first
/// deploy deleted that only lacks its certificate.
pub async fn take_back(
    client: &mut Client,
    done: &Plan,
    code: Code,
    waiting: &Waiting,
) -> Result<Code, Failure> {
    let mut releases = done.releases();
    releases.retain(|(_, it)| !(it.is_retry || code.is_deployed() && it.outcome == Outcome::Created));
    if releases.is_empty() {
        advise(done);
        return Ok(code);
    }
    let (mut left, mut targets) = (Vec::from_iter(done.changed_objects()), Vec::new());
    for (number, service) in releases {
        say(format_args!("taking back release {number}"));
        let begun = begin(
            client,
            &service.key,
            v1::UndoRelease { number: Some(number), downgrade: false, abort: false },
        )
        .await;
        let (objects, more) = begun.map_err(|failure| failure.code(Code::FailedAndPaused))?;
        left.retain(|key| !objects.contains(key));
        targets.extend(more);
    }
    let is_back = wait::for_replicas(client, targets, waiting).await? == Code::Done;
    left.iter()
        .for_each(|key| report(&format!("{key} was not taken back; apply its earlier version for that\n")));
    Ok(if is_back && left.is_empty() { Code::RolledBack } else { Code::FailedAndPaused })
}
