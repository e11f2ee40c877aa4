//! `up` without `-d`: deploys, and prints the logs until the containers have ended.

use std::{
    process::ExitCode,
    time::{Duration, Instant},
};

use client::{Client, status::ServiceView};
use deploy_planner::Input;
use model::{ServiceKey, Timestamp};

use super::{
    containers, follow,
    lifecycle::{Containers, exit_code},
    up::Dialect,
};
use crate::{
    args::{
        self, Global,
        compose::{Attachment, LogStyle, State, Timeout},
        target::Target,
    },
    exit::{Code, Failure},
    output::{eprint, make_room_for_logs, say, warn_of},
    signals::Signals,
    verbs::{deploy::apply::Deploy, inspect::logs},
};

/// How long the lines of a failed deploy may delay its result.
const LAST_LINES_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) async fn up(
    client: &mut Client,
    global: &Global,
    (input, deploy): (&Input, Deploy),
    args: &args::Up,
    dialect: Dialect,
) -> Result<ExitCode, Failure> {
    let selected = Vec::from_iter(input.manifests.services().map(|service| service.key.clone()));
    let watched = watched(args, &selected, &global.namespace);
    let names =
        input.projects.first().filter(|_| dialect == Dialect::Compose).map(|project| project.names.clone());
    let (began, watching) = (Instant::now(), client.clone());
    let followed = followed(args, &selected, &global.namespace);
    let lines = || args::Logs {
        timestamps: args.attachment.timestamps,
        style: LogStyle { separates_streams: dialect == Dialect::Compose, ..args.attachment.style },
        docker_names: names.clone(),
        ..args::Logs::following(followed.iter().map(|key| key.name.clone().into()).collect(), began.elapsed())
    };
    let printer = &mut logs::Printer::new(&lines());
    make_room_for_logs();
    let mut exit =
        std::pin::pin!(first_exit(&watching, &watched, &args.attachment, deploy.release.before.now));
    let early_lines = async {
        // The deploy reports the failures that matter, and the lines are read again after it.
        let exist = follow::until(&watching, &followed, |all| (all.len() == followed.len()).then_some(()));
        if !followed.is_empty() && exist.await.is_ok() {
            let _ = printer.print(client, global, &lines()).await;
        }
        std::future::pending().await
    };
    let (code, early_exit) = tokio::select! {
        code = deploy.run() => (code?, None),
        exit = &mut exit => (Code::Done, Some(exit?)),
        never = early_lines => never,
    };
    if !code.is_deployed() && code != Code::Interrupted {
        let mut last = args::Logs { follow: false, ..lines() };
        let rest = async {
            follow::print_ended_jobs(
                (client, global, printer),
                &present(&watching, &followed).await?,
                &mut last,
            )
            .await?;
            if last.targets.is_empty() { Ok(()) } else { printer.print(client, global, &last).await }
        };
        // The services may be deleted, or their nodes gone.
        let _: Result<Result<(), Failure>, _> = tokio::time::timeout(LAST_LINES_TIMEOUT, rest).await;
    }
    if !code.is_deployed() || selected.is_empty() {
        warn_of_suspension(&args.attachment);
        return Ok(code.into());
    }
    let end = async {
        let first = match early_exit {
            Some(first) => first,
            None => tokio::select! {
                biased;
                first = exit => first?,
                ended = follow::until_ended(&watching, &watched) => return all_ended(&ended?, args, code),
            },
        };
        abort(watching.clone(), &selected, args, first).await
    };
    let mut ctrl_c = Signals::ctrl_c()?;
    eprint("following the logs until all containers have ended, or Ctrl-C\n");
    let following = async {
        let mut lines = lines();
        follow::print_ended_jobs(
            (client, global, printer),
            &present(&watching, &selected).await?,
            &mut lines,
        )
        .await?;
        if lines.targets.is_empty() {
            end.await
        } else {
            printer.follow_until(client, global, lines, end).await
        }
    };
    let code = tokio::select! {
        ended = following => ended?,
        () = ctrl_c.next() => {
            eprint("\nthe services continue to run; `wharf compose stop` stops them\n");
            warn_of_suspension(&args.attachment);
            return Ok(Code::Interrupted.into());
        }
    };
    if let Some(names) = names {
        for container in present(&watching, &watched).await?.iter().flat_map(containers::of) {
            let name = names.short(&container.member(), container.slot);
            container.exit_code.inspect(|code| say(format_args!("{name} exited with code {code}")));
        }
    }
    Ok(code)
}

/// For a command that ends without having stopped its services.
fn warn_of_suspension(args: &Attachment) {
    if args.aborts() {
        warn_of(&["services without `restart` stay down after a crash until the next `up`"]);
    }
}

async fn present(client: &Client, keys: &[ServiceKey]) -> Result<Vec<ServiceView>, Failure> {
    follow::until(client, keys, |services| Some(services.to_vec())).await
}

/// Returns the services whose exits can end the command: the named ones, without their dependencies.
fn watched(args: &args::Up, selected: &[ServiceKey], namespace: &model::Name) -> Vec<ServiceKey> {
    let named = &args.services.named;
    let is_named = |key: &&ServiceKey| {
        named.is_empty()
            || named
                .iter()
                .chain(&args.attachment.exit_code_from)
                .any(|target| target.key(namespace) == **key)
    };
    selected.iter().filter(is_named).cloned().collect()
}

/// Returns the services whose logs an attached `up` prints.
fn followed(args: &args::Up, selected: &[ServiceKey], namespace: &model::Name) -> Vec<ServiceKey> {
    let Attachment { attach, no_attach, attach_dependencies, .. } = &args.attachment;
    let chosen = if attach.is_empty() { &args.services.named } else { attach };
    let has =
        |targets: &[Target], key: &ServiceKey| targets.iter().any(|target| target.key(namespace) == *key);
    let is_followed = |key: &&ServiceKey| {
        (chosen.is_empty() || *attach_dependencies || has(chosen, key)) && !has(no_attach, key)
    };
    selected.iter().filter(is_followed).cloned().collect()
}

/// Waits for the first exit that the options take as a reason to stop everything, and returns its code.
async fn first_exit(
    client: &Client,
    selected: &[ServiceKey],
    args: &Attachment,
    since: Timestamp,
) -> Result<u8, Failure> {
    if !args.aborts() {
        return std::future::pending().await;
    }
    let is_reason = |container: &containers::Container<'_>| {
        let is_new = container.ended_at.is_some_and(|at| at > since) && container.state != State::Removing;
        // The service whose code is wanted may be waiting for the success of a job.
        let is_condition = args.exit_code_from.is_some() && container.service.service.spec.is_job();
        let needs_failure = args.abort_on_container_failure || is_condition;
        let is_chosen =
            args.exit_code_from.as_ref().is_some_and(|target| target.service == container.member());
        is_new && (container.exit_code != Some(0) || !needs_failure || is_chosen)
    };
    follow::until(client, selected, |services| {
        services
            .iter()
            .flat_map(containers::of)
            .filter(is_reason)
            .min_by_key(|container| container.ended_at)?
            .exit_code
    })
    .await
}

/// Stops all services after an exit with this code, and returns the code of the command.
async fn abort(
    mut client: Client,
    selected: &[ServiceKey],
    args: &args::Up,
    first: u8,
) -> Result<ExitCode, Failure> {
    say(format_args!("a container has exited with code {first}; stopping all services"));
    let mut containers = Containers::read(&mut client, selected.iter().map(|key| &key.namespace)).await?;
    let grace = args.timeout.and_then(Timeout::of_stop);
    let code = exit_code(containers.stop(&selected.iter().cloned().collect(), grace).await)?;
    if code != Code::Done || args.attachment.exit_code_from.is_none() {
        return Ok(if code == Code::Done { first.into() } else { code.into() });
    }
    all_ended(&present(&client, selected).await?, args, code)
}

/// Returns the exit code of an attached `up` whose programs have all ended.
fn all_ended(services: &[ServiceView], args: &args::Up, of_deploy: Code) -> Result<ExitCode, Failure> {
    let Some(target) = &args.attachment.exit_code_from else { return Ok(of_deploy.into()) };
    let mut own =
        services.iter().flat_map(containers::of).filter(|container| container.member() == target.service);
    let code = own.find_map(|container| container.exit_code);
    code.map(ExitCode::from).ok_or_else(|| Failure::new(format!("{} has not run", target.service)))
}
