//! The commands for whole releases: their history, their status, and the ways to take them back.

use std::time::Duration;

use client::{
    Client,
    deploy::Plan,
    query::{self, StatusQuery},
    releases::service_to_undo,
    status::decoded,
    text::{lines, one_line},
    views::{self, to_json},
    wait::{Verdict, releases},
};
use manifest::Manifests;
use model::{Name, ObjectKey, Release, ReleaseChange, ReleaseState, ServiceKey, ValueSetKey};
use proto::v1::{self, apply_result::Outcome};

use super::failovers::Failovers;
use crate::{
    args::{ListOptions, Output, Waiting},
    exit::{Code, Failure},
    output::{clock::Clock, eprint, format::List, notices, print, report, say, tables},
    wait::{self, WaitTarget},
};

pub async fn history(
    client: &mut Client,
    namespace: &Name,
    all: bool,
    options: &ListOptions,
) -> Result<Code, Failure> {
    let changes_by_hand = all || options.prints_tables();
    let query = StatusQuery { changes_by_hand, ..StatusQuery::namespace(namespace).only_releases() };
    let mut answer = query::status(client, query).await?;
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

/// Returns the release with a number, or else the last one, of a service or else of the namespace. One that is
/// under way counts as later than those that have ended.
pub async fn find(
    client: &mut Client,
    namespace: &Name,
    service: Option<ServiceKey>,
    number: Option<u64>,
) -> Result<Release, Failure> {
    let selection =
        service.as_ref().map_or(StatusQuery::namespace(namespace), |key| StatusQuery::named([key]));
    let all = query::status(client, selection.only_releases()).await?.releases;
    let meant = all.into_iter().filter(|it| number.is_none_or(|number| it.number == number));
    meant.max_by_key(|it| (!it.is_over(), it.number)).ok_or_else(|| {
        let namespace = service.as_ref().map_or(namespace, |key| &key.namespace);
        let owner = service.as_ref().map_or(format!("namespace {namespace}"), ServiceKey::to_string);
        Failure::new(format!(
            "{owner} has no release{}",
            number.map(|it| format!(" {it}")).unwrap_or_default()
        ))
        .help(format!("name a service, or see `wharf rollout history -n {namespace}`"))
    })
}

/// Returns the present state of a release with the results of its services.
async fn view(client: &mut Client, known: &Release) -> Result<(Release, views::ReleaseStatus), Failure> {
    let services = StatusQuery::named(known.services.iter().map(|part| &part.key));
    let status = query::status(client, StatusQuery { releases_from: Some(known.number), ..services }).await?;
    let release = status.release(known.number).unwrap_or(known);
    Ok((release.clone(), views::release_status(release, &status)))
}

/// Prints the progress of a release. Its result is the exit code.
pub async fn status(
    client: &mut Client,
    release: Release,
    waiting: &Waiting,
    output: &Output,
) -> Result<Code, Failure> {
    if waiting.waits() && !release.is_over() {
        let targets =
            release.changes().map(|it| WaitTarget::runs(it.key.clone(), it.generation.0, it.revision.0));
        let awaited = (targets.collect(), Default::default());
        return Ok(wait::release::follow(client, Some(&release), awaited, waiting.timeout).await?.0);
    }
    let (release, view) = view(client, &release).await?;
    let (code, state) = match releases::evaluate(Some(&release), &Default::default()) {
        Verdict::Ended(outcome, text) => (outcome.into(), format!(" {text}")),
        Verdict::Open(step, _) => (Code::Unfinished, format!(": {}", step.text())),
    };
    let commit = release.options.commit.iter().map(|it| format!("commit {} {}", it.id, it.subject));
    let services =
        view.services.iter().map(|it| format!("  {}: {}, revision {}", it.service, it.result, it.revision));
    let heading = [format!("release {}{state}", release.number)].into_iter().chain(commit);
    print(&output.render(&view, || lines(heading.map(|it| one_line(it.trim_end())).chain(services)))?)?;
    Ok(code)
}

/// Prints the release of an apply for programs. An apply that changes no service has none.
pub async fn print_result(
    client: &mut Client,
    done: &Plan,
    code: Code,
    output: &Output,
) -> Result<(), Failure> {
    let value = match &done.release {
        Some(release) => to_json(view(client, release).await?.1),
        None => {
            let services = done.services.iter().map(|it| views::ServiceResult {
                service: it.key.to_string(),
                revision: it.result.revision,
                result: "unchanged",
                reason: String::new(),
            });
            let status = if code == Code::Done { "succeeded" } else { "failed" };
            serde_json::json!({"release": null, "status": status, "changes": [], "services": Vec::from_iter(services)})
        }
    };
    print(&output.render(&value, String::new)?)
}

/// Takes back a release that is under way.
pub async fn abort(client: &mut Client, release: &Release, waiting: &Waiting) -> Result<Code, Failure> {
    let (number, parts) = (release.number, release.parts_to_undo());
    if !matches!(release.state, ReleaseState::Running | ReleaseState::AwaitsPromotion) || parts.is_empty() {
        let message =
            format!("release {number} is not under way (status {}); nothing was changed", release.status());
        return Err(
            Failure::new(message).help("`wharf rollout abort SERVICE` ends the rollout of one service, and `wharf rollout undo --release` takes back a release that has ended")
        );
    }
    for part in parts {
        begin(client, &part.key, v1::UndoRelease { number: Some(number), abort: true, ..Default::default() })
            .await?;
    }
    wait::release::await_return(client, release, waiting).await
}

/// Waits while a failed release deletes services that the manifests declare again. Their apply would be refused.
pub async fn await_deletions(
    client: &mut Client,
    manifests: &Manifests,
    timeout: Duration,
) -> Result<(), Failure> {
    let keys = Vec::from_iter(manifests.services().map(|service| &service.key));
    // The apply explains a refusal better.
    let Ok(status) = query::status(client, StatusQuery::named(keys.iter().copied()).only_releases()).await
    else {
        return Ok(());
    };
    let deletes = |it: &&Release| {
        it.changes().any(|part| part.change == ReleaseChange::Created && keys.contains(&&part.key))
    };
    for release in status
        .releases
        .iter()
        .filter(|it| matches!(it.state, ReleaseState::Failing | ReleaseState::TakingBack))
        .filter(deletes)
    {
        if wait::release::await_return(client, release, &Waiting::new(true, timeout)).await?
            == Code::Interrupted
        {
            return Err(Failure::new("nothing was changed").code(Code::Interrupted));
        }
    }
    Ok(())
}

pub async fn service_of(
    client: &mut Client,
    namespace: &Name,
    number: Option<u64>,
) -> Result<ServiceKey, Failure> {
    let status = query::status(client, StatusQuery::namespace(namespace).with_history()).await?;
    Ok(service_to_undo(&status, namespace, number)?)
}

pub async fn undo(
    client: &mut Client,
    service: &ServiceKey,
    number: Option<u64>,
    waiting: &Waiting,
) -> Result<Code, Failure> {
    let failovers = Failovers::of(client, &service.namespace).await;
    let (objects, targets) = begin(client, service, v1::UndoRelease { number, ..Default::default() }).await?;
    if objects.is_empty() {
        say("nothing is left to take back");
    }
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
        v1::UndoRequest { service: Some(service.into()), release: Some(release), ..Default::default() };
    let v1::UndoResponse { release, kept, .. } = client.undo_with_consent(request).await?.into_inner();
    let answer = release.unwrap_or_default();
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
    for service in kept {
        say(format_args!("{} {}", decoded(ServiceKey::try_from(service))?, client::releases::KEPT));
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
