//! The commands of `wharf compose` that last until something happens: `logs`, `events` and `wait`.

use std::{process::ExitCode, time::Duration};

use client::{Client, query::StatusQuery, status::ServiceView, watch::StatusWatch};
use model::{RolloutPhase, ServiceKey, Timestamp, Trigger};

use super::{Mode, Project, containers, down};
use crate::{
    args::{self, Global, Output, compose as grammar, target::Target},
    exit::{Code, Failure},
    output::{
        clock::{self, Clock},
        print, say, warn_of,
    },
    verbs::inspect::{events, logs},
};

/// The most events that a server returns.
const MAX_EVENTS: u32 = 1_000;

/// Watches services until `judge` has a result. Services that do not exist are missing from its argument.
pub(super) async fn until<T>(
    client: &Client,
    keys: &[ServiceKey],
    mut judge: impl FnMut(&[ServiceView]) -> Option<T>,
) -> Result<T, Failure> {
    let mut watch = StatusWatch::after_change(client, &StatusQuery::named(keys));
    loop {
        if let Some(result) = judge(&watch.next().await?.services) {
            return Ok(result);
        }
    }
}

/// Waits until no program of these services runs any more, and returns their state.
pub(super) async fn until_ended(client: &Client, keys: &[ServiceKey]) -> Result<Vec<ServiceView>, Failure> {
    until(client, keys, |services| services.iter().all(containers::has_ended).then(|| services.to_vec()))
        .await
}

pub(super) async fn logs(mut project: Project, args: grammar::Logs) -> Result<Code, Failure> {
    let mut own = args::Logs { style: args.style, ..args.own };
    let named = std::mem::take(&mut own.targets);
    let is_own_spelling = own.replica.is_some()
        || named.iter().any(|target| target.slot.is_some() || target.namespace.is_some());
    own.docker_names = (!is_own_spelling).then(|| project.names.clone());
    // As under Docker, a service without containers has no lines.
    let is_absent =
        |target: &&_| project.find(target).is_none() && project.names.service(&target.service).is_some();
    for target in named.iter().filter(|target| !is_absent(target)) {
        let (target, sidecar) = project.resolve(args.index.of(target.clone()));
        own.container = own.container.or(sidecar.filter(|_| named.len() == 1));
        own.targets.push(target);
    }
    if own.targets.is_empty() && (!named.is_empty() || project.services.is_empty()) {
        return Ok(Code::Done);
    }
    let is_plain = !(own.previous || own.access)
        && own.run.is_none()
        && own.revision.is_none()
        && own.selector.labels.is_empty();
    if is_plain && !is_own_spelling && own.container.is_none() && project.services.iter().any(has_ended_run) {
        if named.is_empty() {
            let has_logs = |found: &&ServiceView| {
                !found.service.spec.is_job() || found.service.runs.own().next().is_some()
            };
            own.targets.extend(
                project.services.iter().filter(has_logs).map(|found| found.service.key.name.clone().into()),
            );
        }
        let printer = &mut logs::Printer::new(&own);
        print_ended_jobs((&mut project.client, &project.global, printer), &project.services, &mut own)
            .await?;
        if own.targets.is_empty() {
            return Ok(Code::Done);
        }
    }
    let followed = project.select(&own.targets);
    own.follow &= followed.is_empty() || own.access || !followed.iter().copied().all(containers::has_ended);
    if !own.follow || own.access || followed.is_empty() {
        return logs::run(&mut project.client, &project.global, own).await;
    }
    let keys = Vec::from_iter(followed.iter().map(|found| found.service.key.clone()));
    let watching = project.client.clone();
    let mut printer = logs::Printer::new(&own);
    printer.follow_until(&mut project.client, &project.global, own, until_ended(&watching, &keys)).await?;
    Ok(Code::Done)
}

/// Prints the last runs of the jobs of deploys, and removes these from the targets. Their replicas are gone, so a request
/// for several services has none of their lines.
pub(super) async fn print_ended_jobs(
    (client, global, printer): (&mut Client, &Global, &mut logs::Printer),
    services: &[ServiceView],
    lines: &mut args::Logs,
) -> Result<(), Failure> {
    for job in services.iter().filter(|found| has_ended_run(found)) {
        let targets =
            Vec::from_iter(lines.targets.extract_if(.., |target| target.service == job.service.key.name));
        let is_only_target = lines.targets.is_empty();
        if targets.is_empty() {
            continue;
        }
        match printer.print(client, global, &args::Logs { targets, follow: false, ..lines.clone() }).await {
            // Its node may be gone, which must not hide the other services.
            Err(failure) if !is_only_target && failure.exit_code() != Code::Done => {
                warn_of(&[&failure.error().message])
            }
            printed => printed?,
        }
    }
    Ok(())
}

fn has_ended_run(found: &ServiceView) -> bool {
    let is_of_deploys = found.service.spec.mode.as_job().is_some_and(|job| job.trigger == Trigger::Change);
    is_of_deploys && found.service.runs.own().next_back().is_some_and(|run| run.end.is_some())
}

pub(super) async fn events(mut project: Project, args: grammar::Events) -> Result<Code, Failure> {
    project.check_names(&args.services.named).await?;
    let namespace = &project.global.namespace;
    let named = Vec::from_iter(
        args.services.named.iter().map(|target| project.resolve(target.clone()).0.key(namespace)),
    );
    let since = args.since.map_or(project.now, |since| since.moment(project.now));
    let until = args.until.map_or(Timestamp(u64::MAX), |until| until.moment(project.now));
    let output = if args.json { Output::Json } else { Output::Table };
    let mut watch =
        StatusWatch::new(&project.client, &StatusQuery::namespace(namespace).only_events(MAX_EVENTS));
    let (mut answer, mut shown) = (watch.next().await?, Vec::new());
    loop {
        for event in
            events::unseen(&shown, &answer.events).iter().filter(|event| (since..=until).contains(&event.at))
        {
            if named.is_empty() || event.service.as_ref().is_some_and(|key| named.contains(key)) {
                print(&events::line(event, &Clock::at(answer.now), &output))?;
            }
        }
        shown = answer.events;
        match tokio::time::timeout(Duration::from_millis(until.since(clock::now()).0), watch.next()).await {
            Ok(next) => answer = next?,
            Err(_) => return Ok(Code::Done),
        }
    }
}

pub(super) async fn wait(mut project: Project, args: grammar::Wait) -> Result<ExitCode, Failure> {
    project.check_names(&args.services.named).await?;
    let named = &args.services.named;
    let has_result = |found: &ServiceView| has_result(found, named);
    // A short program may have ended while `up -d` was waiting for its start.
    let (ended, active): (Vec<_>, Vec<_>) =
        project.select(named).into_iter().partition(|found| has_result(found));
    let awaited = if active.is_empty() { ended } else { active };
    let keys = Vec::from_iter(awaited.iter().map(|found| found.service.key.clone()));
    if keys.is_empty() {
        return Err(Failure::new(format!("namespace {} has no such containers", project.global.namespace)));
    }
    let services = until(&project.client, &keys, |all| match all.iter().find_map(why_never_starts) {
        Some(failure) => Some(Err(failure)),
        None => all.iter().all(has_result).then(|| Ok(all.to_vec())),
    })
    .await??;
    let mut ended = Vec::from_iter(services.iter().flat_map(|found| awaited_containers(found, named)));
    ended.sort_by_key(|container| container.since);
    for container in &ended {
        let (key, code) = (&container.service.service.key, container.first_exit_code().unwrap_or_default());
        say(format_args!("container \"{key}.{}\" exited with status code {code}", container.slot));
    }
    let Some(last) = ended.last() else {
        return Err(Failure::new("the services were deleted before they ended"));
    };
    if args.down_project {
        let args = args::Down { project: project.files, remove_orphans: true, ..Default::default() };
        let code = down::run(&project.global, args, Mode::Apply).await?;
        if code != Code::Done {
            return Ok(code.into());
        }
    }
    Ok(last.first_exit_code().unwrap_or_default().into())
}

fn why_never_starts(found: &ServiceView) -> Option<Failure> {
    let RolloutPhase::Paused { reason, .. } = &found.service.rollout.phase else { return None };
    let has_started =
        containers::of(found).iter().any(|container| container.state != grammar::State::Created);
    (!has_started).then(|| Failure::new(format!("{} does not start", found.service.key)).because(reason))
}

/// Whether each program of a service has ended once since its deploy or start. Unlike Docker, wharf may run it again.
fn has_result(found: &ServiceView, named: &[Target]) -> bool {
    let all = awaited_containers(found, named);
    let has_exited = |container: &containers::Container<'_>| {
        container.observed().is_some_and(|seen| seen.first_exit_code.is_some())
    };
    let is_complete = !found.service.spec.is_job() && all.len() as u32 >= found.wanted.max(1);
    containers::has_ended(found) || is_complete && all.iter().all(has_exited)
}

/// Returns the containers of a service that the command names, or else all. Its sidecars can outlast a test.
fn awaited_containers<'a>(found: &'a ServiceView, named: &[Target]) -> Vec<containers::Container<'a>> {
    let is_named = |container: &containers::Container<'_>| {
        named.iter().any(|target| target.service == container.member())
    };
    let (own, others): (Vec<_>, Vec<_>) = containers::of(found).into_iter().partition(is_named);
    if own.is_empty() { others } else { own }
}
