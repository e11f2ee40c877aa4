//! `wharf rollout`: shows, undoes, restarts, pauses, resumes, promotes and aborts rollouts.

use client::{
    Client, Consistency,
    query::{self, StatusQuery},
    routes,
    status::ServiceView,
    text::lines,
    views::{self, to_json},
    wait::{Outcome, leftovers, rollouts},
};
use model::{Release, Revision, RevisionNumber, RolloutPhase, Service, ServiceKey};
use proto::v1;

use super::{failovers::Failovers, modify, release};
use crate::{
    args::{self, Global, ListOptions, Output, Rollout, target::Target},
    exit::{Code, Failure},
    lookup,
    output::{clock::Clock, eprint, format::List, notices, plan::noun, print, report, say, tables},
    verbs::confirm::allow_downgrades,
    wait::{self, WaitTarget},
};

pub async fn run(client: &mut Client, global: &Global, rollout: Rollout) -> Result<Code, Failure> {
    match rollout {
        Rollout::Status { wait: true, stale, .. } if stale.consistency() == Consistency::Stale => {
            Err(Failure::new("--wait and --stale cannot be used together").help("omit one of them"))
        }
        Rollout::Status { wait: true, format, .. } if format.output.is_data() => {
            Err(Failure::new("--wait prints its progress as text").help("omit --wait or --output"))
        }
        Rollout::Status { service, release, wait, timeout, format, .. } => {
            let waiting = args::Waiting::new(wait, timeout);
            match (optional_key(client, global, service.target()?).await, release) {
                (Some(service), None) => status(client, service, &waiting, &format.output).await,
                (service, number) => {
                    let found = release::find(client, &global.namespace, service, number.flatten()).await?;
                    release::status(client, found, &waiting, &format.output).await
                }
            }
        }
        Rollout::History { service, revision, all, list, .. } => {
            match (optional_key(client, global, service.target()?).await, revision) {
                (Some(service), Some(number)) => {
                    changes(client, &service, RevisionNumber(number), list.output()).await
                }
                (Some(service), None) => history(client, &service, &list).await,
                (None, _) => release::history(client, &global.namespace, all, &list).await,
            }
        }
        Rollout::Undo { service, to, release, downgrade, waiting } => {
            let named = optional_key(client, global, service.target()?).await;
            allow_downgrades(client, &downgrade, &named, true);
            match (named, release) {
                (Some(service), Some(number)) => release::undo(client, &service, number, &waiting).await,
                (None, Some(number)) => {
                    let service = release::service_of(client, &global.namespace, number).await?;
                    release::undo(client, &service, number, &waiting).await
                }
                (Some(service), None) => undo(client, service, to, &waiting).await,
                (None, None) => Err(Failure::new("no service is named")
                    .help("name one, or take back the last release with --release")),
            }
        }
        Rollout::Restart(args) => restart(client, global, args).await,
        Rollout::Pause { service } => {
            let service = lookup::key(client, global, &service.target()?).await;
            let request = v1::PauseRequest { service: Some(v1::ServiceKey::from(&service)) };
            query::answer_for(client.pause(request).await, client, &service).await?;
            say(format_args!(
                "paused the rollout of service {service}; continue with `wharf rollout resume {service}`"
            ));
            Ok(Code::Done)
        }
        Rollout::Resume { service, waiting } => {
            modify::resume(client, global, service.target()?, &waiting).await
        }
        Rollout::Promote { service, full, waiting } => {
            let service = lookup::key(client, global, &service.target()?).await;
            let request = v1::PromoteRequest { service: Some(v1::ServiceKey::from(&service)), full };
            let answer = query::answer_for(client.promote(request).await, client, &service).await?;
            say(format_args!("promoted revision {} of service {service}", answer.revision));
            let target = WaitTarget::runs(service, answer.generation, answer.revision);
            wait::unless_declined(client, vec![target], &waiting).await
        }
        Rollout::Abort { service, release, downgrade, waiting } => {
            let named = optional_key(client, global, service.target()?).await;
            allow_downgrades(client, &downgrade, &named, true);
            match (named, release) {
                (Some(service), None) => abort(client, service, &waiting).await,
                (service, number) => {
                    let found = release::find(client, &global.namespace, service, number.flatten()).await?;
                    release::abort(client, &found, &waiting).await
                }
            }
        }
    }
}

async fn abort(client: &mut Client, service: ServiceKey, waiting: &args::Waiting) -> Result<Code, Failure> {
    let before = query::status(client, StatusQuery::named([&service]).only_releases()).await.ok();
    let send = |mut client: Client, downgrades| {
        let request = v1::AbortRequest { service: Some(v1::ServiceKey::from(&service)), downgrades };
        async move { client.abort(request).await }
    };
    let answer = query::answer_for(client.with_consent(send).await, client, &service).await?;
    say(format_args!("aborted the rollout; service {service} returns to revision {}", answer.revision));
    if let Some(open) = before.as_ref().and_then(|status| client::releases::ended_by_abort(status, &service))
    {
        say(format_args!("this ends the atomic release {}", open.number));
        return wait::release::await_return(client, open, waiting).await;
    }
    let target = WaitTarget::runs(service, answer.generation, answer.revision);
    wait::for_replicas(client, vec![target], waiting).await
}

async fn optional_key(client: &mut Client, global: &Global, target: Option<Target>) -> Option<ServiceKey> {
    Some(lookup::key(client, global, &target?).await)
}

async fn undo(
    client: &mut Client,
    service: ServiceKey,
    to: Option<u64>,
    waiting: &args::Waiting,
) -> Result<Code, Failure> {
    let request = v1::UndoRequest {
        service: Some(v1::ServiceKey::from(&service)),
        to_revision: to,
        ..Default::default()
    };
    // Only messages need it, and the request explains a missing service.
    let before = query::service(client, &service).await.ok();
    let failovers = Failovers::of(client, &service.namespace).await;
    let answer = query::answer_for(client.undo_with_consent(request).await, client, &service).await?;
    let noun = before.as_ref().map_or("service", |it| noun(&it.service.spec));
    say(format_args!("rolling back {noun} {service} to revision {}", answer.revision));
    failovers.warn_of_ended(client).await;
    if let Some(before) = before.filter(|_| to.is_none()) {
        report(&notices::undo_after_rollback(&before, answer.revision));
    }
    let target = WaitTarget::runs(service, answer.generation, answer.revision);
    wait::for_replicas(client, vec![target], waiting).await
}

pub async fn restart(client: &mut Client, global: &Global, args: args::Restart) -> Result<Code, Failure> {
    let mut targets = Vec::new();
    for target in args.services.targets()? {
        let service = lookup::key(client, global, &target).await;
        targets.push(replace_replicas(client, service).await?);
    }
    wait::for_replicas(client, targets, &args.waiting).await
}

async fn replace_replicas(client: &mut Client, service: model::ServiceKey) -> Result<WaitTarget, Failure> {
    let request = v1::RestartRequest { service: Some(v1::ServiceKey::from(&service)) };
    let answer = query::answer_for(client.restart(request).await, client, &service).await?;
    say(format_args!("restarting service {service} as revision {}", answer.revision));
    eprint(&notices::pause_ended(&service, answer.paused_revision));
    Ok(WaitTarget::runs(service, answer.generation, answer.revision))
}

/// `wharf wait`: waits until services are available, or deleted.
pub async fn wait_for(client: &mut Client, global: &Global, args: args::Wait) -> Result<Code, Failure> {
    let mut targets = Vec::new();
    for target in args.services.targets()? {
        let service = lookup::key(client, global, &target).await;
        targets.push(match args.condition {
            args::Condition::Deleted => WaitTarget::Gone { service },
            args::Condition::Available => available(&query::service(client, &service).await?),
        });
    }
    wait::interruptible(client, targets, args.timeout).await
}

/// A rollback that ended before the wait began is not its result: the service is to be available as it is now.
fn available(found: &ServiceView) -> WaitTarget {
    let Service { key, rollout, .. } = &found.service;
    let RolloutPhase::RolledBack { back_to, .. } = rollout.phase else { return last_rollout(found) };
    eprint(&notices::failed_revision(found));
    WaitTarget::Runs { service: key.clone(), generation: rollout.generation, revision: back_to }
}

fn last_rollout(found: &ServiceView) -> WaitTarget {
    let (service, rollout) = (found.service.key.clone(), &found.service.rollout);
    WaitTarget::Runs { service, generation: rollout.generation, revision: rollout.to }
}

/// Prints the progress of the last rollout. Its result is the exit code.
async fn status(
    client: &mut Client,
    key: ServiceKey,
    waiting: &args::Waiting,
    output: &Output,
) -> Result<Code, Failure> {
    let mut answer = query::status(client, StatusQuery::named([&key])).await?;
    if !waiting.waits() {
        lookup::add_routes(client, &mut answer).await;
    }
    let found = query::require_service(client, &answer, &key).await?;
    if found.judgement.is_none() {
        return Err(Failure::new(format!("the leader gives no result for {key} that this program can read"))
            .help("use the same version of client and servers: see `wharf version`"));
    }
    eprint(&notices::text(&answer));
    // The last rollout of a release that was taken back is its way back, which succeeds.
    let releases = query::status(client, StatusQuery::named([&key]).only_releases()).await?;
    let taken_back = client::releases::taken_back(&releases, &found.service);
    let result = |code| match taken_back.filter(|_| code == Code::Done) {
        Some(Release { number, .. }) => {
            eprint(&format!(
                "release {number} was taken back; see `wharf rollout status {key} --release={number}`\n"
            ));
            Code::RolledBack
        }
        None => code,
    };
    if waiting.waits() {
        return wait::interruptible(client, vec![last_rollout(found)], waiting.timeout).await.map(result);
    }
    let (code, text) = match rollouts::rollout_result(found) {
        _ if found.service.deleting_since.is_some() => {
            (Code::Superseded, format!("{key} is being deleted\n"))
        }
        Some((Outcome::Done, _)) if !leftovers::surplus(found, &answer.nodes).is_empty() => {
            (Code::Unfinished, String::new())
        }
        Some((outcome, text)) => (outcome.into(), lines([format!("{key} {text}")])),
        None => (Code::Unfinished, String::new()),
    };
    let now = format!("{key}: {}\n", rollouts::current_step(found).headline);
    let waits = found.waiting_on.iter().filter(|waiting| !text.contains(&waiting.text));
    let waits = lines(waits.map(|waiting| format!("  {}", waiting.text)));
    let clock = Clock::at(answer.now);
    let routes = found.routes.iter().flatten().map(|route| routes::summary(route, &clock));
    let routes = lines(routes.chain(notices::maintenance(&found.service)).map(|line| format!("  {line}")));
    print(&output.render(&views::rollout_status(found), || format!("{text}{now}{waits}{routes}"))?)?;
    Ok(result(code))
}

async fn history(client: &mut Client, key: &ServiceKey, options: &ListOptions) -> Result<Code, Failure> {
    let (found, answer) = query::service_with_status(client, key).await?;
    eprint(&notices::text(&answer));
    let mut revisions: Vec<(&ServiceView, &Revision)> =
        found.revisions.iter().map(|revision| (&found, revision)).collect();
    options.sort(&mut revisions, |(of, revision)| views::revision(of, revision))?;
    let json = revisions.iter().map(|(of, revision)| to_json(views::revision(of, revision))).collect();
    options.print(List {
        names: revisions.iter().map(|(_, revision)| revision.number.to_string()).collect(),
        json: notices::wrap(&answer, options.output(), json),
        table: tables::revisions(&revisions, &Clock::at(answer.now), options.output().width()),
    })?;
    Ok(Code::Done)
}

/// Prints the differences of a revision from the one that it has replaced.
async fn changes(
    client: &mut Client,
    key: &ServiceKey,
    number: RevisionNumber,
    output: &Output,
) -> Result<Code, Failure> {
    let found = query::service(client, key).await?;
    let help = format!("`wharf rollout history {key}` lists those that are kept");
    let new = found
        .revision(number)
        .ok_or_else(|| Failure::new(format!("{key} has no revision {number}")).help(help))?;
    let old = found.predecessor(number, None);
    let changes = client::failed::changes_between(&found.service, old, new);
    let heading = match old {
        Some(old) if changes.is_empty() => {
            format!("has the settings of revision {}, as after a restart", old.number)
        }
        Some(old) => format!("differs from revision {} in:", old.number),
        None => "is the first one that is kept:".to_owned(),
    };
    let text = format!(
        "revision {number} of {key} {heading}\n{}",
        manifest::render_diff(&changes, &manifest::Style::COLOURS)
    );
    let mut view = to_json(views::revision(&found, new));
    view["comparedWith"] = to_json(old.map(|old| old.number.0));
    view["changes"] = to_json(Vec::from_iter(changes.into_iter().map(views::change)));
    print(&output.render(&view, || text)?)?;
    Ok(Code::Done)
}
