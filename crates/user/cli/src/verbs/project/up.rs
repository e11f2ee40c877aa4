//! `wharf up`, `wharf compose up` and `wharf compose scale`: deploy a project. Start at [`run`].

use std::{collections::BTreeMap, process::ExitCode, time::Duration};

use client::Client;
pub(super) use deploy_planner::services::Dialect;
use deploy_planner::{Dependencies, Input, Needs, Options, Purpose, Up, services};
use model::{Name, RevisionNumber, ServiceKey};

use super::{
    Mode, Project, attached, first_up,
    lifecycle::{Containers, Keys, exit_code},
};
use crate::{
    args::{
        self, Global, ProjectFiles,
        compose::{self as grammar, Services, Timeout},
        target::Target,
    },
    connect::connect,
    exit::{Code, Failure},
    manifests::{self, projects},
    verbs::confirm::allow_downgrades,
    verbs::{
        confirm::is_asked,
        deploy::{
            apply::{Deploy, Manner, facts},
            release, scale,
        },
    },
};

pub(super) async fn run(
    global: &Global,
    mut args: args::Up,
    dialect: Dialect,
    mode: Mode,
) -> Result<ExitCode, Failure> {
    let output = args.result.reserve(mode == Mode::DryRun)?;
    let mut input = read(global, &mut args).await?;
    let own = global.in_namespace(input.namespace.clone());
    let client = &mut connect(&own).await?;
    let is_attached = !(args.detach
        || args.wait
        || args.no_wait
        || args.no_start
        || output.is_data()
        || mode == Mode::DryRun);
    let offers_data = mode == Mode::Apply && !args.move_data && is_asked(args.creation.consent);
    let up = Up { is_attached, offers_data, ..up_options(&input, &args, dialect) };
    let asks = mode == Mode::Apply && !args.creation.consent.yes;
    allow_downgrades(client, &args.creation.downgrade, &up.named, asks);
    let options = options(&args, up, mode);
    // The logs and exit codes of the new containers are the result of an attached command.
    args.atomicity.no_atomic |= is_attached && !args.atomicity.atomic;
    let manner = Manner { output, ends_with_deploy: !is_attached, ..manner(&args) };
    if mode == Mode::Apply {
        release::await_deletions(client, &input.manifests, manner.waiting.timeout).await?;
    }
    let mut facts = facts::collect(client, &input, &options).await?;
    if offers_data && first_up::offer_folders(&input, &facts)? {
        input = read(global, &mut args).await?;
        facts = facts::collect(client, &input, &options).await?;
    }
    let deploy = Deploy::with_facts(client, (&input, facts, &options), manner)?;
    match is_attached {
        true => attached::up(client, &own, (&input, deploy), &args, dialect).await,
        false => deploy.run().await.map(Into::into),
    }
}

/// Reads the selected services, and replaces their other names in the arguments.
pub(super) async fn read(global: &Global, args: &mut args::Up) -> Result<Input, Failure> {
    let whole = manifests::read_project(global, &args.project, &args.services.named).await?;
    for (target, _) in &args.creation.scale {
        whole.require(&target.key(&whole.namespace))?;
    }
    for target in args.attachment.exit_code_from.iter_mut().chain(&mut args.services.named) {
        let key = whole.owner(target.key(&whole.namespace));
        whole.require(&key)?;
        target.service = key.name;
    }
    let named = Vec::from_iter(args.services.named.iter().map(|target| target.key(&whole.namespace)));
    let input = whole.only(&named, Dependencies::included_if(!args.no_deps))?;
    input.check(Needs::Deploy)?;
    manifests::print_warnings(&input);
    Ok(input)
}

/// Deploys services as `compose up -d` would, for a command that needs them.
pub(super) async fn deploy(client: &mut Client, input: &Input, args: &args::Up) -> Result<Code, Failure> {
    let (options, manner) =
        (options(args, up_options(input, args, Dialect::Compose), Mode::Apply), manner(args));
    release::await_deletions(client, &input.manifests, manner.waiting.timeout).await?;
    Deploy::plan(client, input, &options, manner).await?.run().await
}

fn up_options(input: &Input, args: &args::Up, dialect: Dialect) -> Up {
    let key = |target: &Target| target.key(&input.namespace);
    Up {
        treatment: services::Options {
            dialect,
            force_recreate: args.creation.force_recreate,
            always_recreate_deps: args.always_recreate_deps,
            renew_anon_volumes: args.renew_anon_volumes,
            no_recreate: args.creation.no_recreate,
            no_start: args.no_start,
            stop_timeout: args.timeout.and_then(Timeout::of_stop),
        },
        named: args.services.named.iter().map(key).collect(),
        no_deps: args.no_deps,
        scale: args.creation.scale.iter().map(|(target, replicas)| (key(target), *replicas)).collect(),
        wait: args.wait,
        move_data: args.move_data,
        aborts: args.attachment.aborts(),
        exit_code_from: args.attachment.exit_code_from.as_ref().map(key),
        ..Up::default()
    }
}

fn options(args: &args::Up, up: Up, mode: Mode) -> Options {
    let creation = &args.creation;
    Options {
        is_dry_run: mode == Mode::DryRun,
        pull: creation.pull.policy(),
        build: creation.build || up.treatment.dialect == Dialect::Wharf,
        no_build: creation.no_build,
        no_cache: creation.no_cache,
        change_mounts: creation.change_mounts,
        take_over: creation.take_over,
        prune: creation.remove_orphans,
        atomic: args.atomicity.atomic,
        refuse_older: args.refuse_older,
        purpose: Purpose::Up(up),
    }
}

fn manner(args: &args::Up) -> Manner {
    let mut manner = Manner {
        consent: args.creation.consent,
        hides_builds: args.creation.quiet_build,
        atomicity: args.atomicity,
        ..Manner::default()
    };
    let seconds = args.wait_timeout.filter(|seconds| *seconds > 0).map(Duration::from_secs);
    let timeout = seconds.or(args.timeout.and_then(Timeout::of_wait)).unwrap_or(manner.waiting.timeout);
    manner.waiting = args::Waiting::new(!args.no_wait, timeout);
    manner
}

/// Executes [`deploy_planner::Step::Start`].
pub async fn start_again(
    client: &mut Client,
    namespace: &Name,
    (services, awaited): (BTreeMap<ServiceKey, RevisionNumber>, Keys),
    timeout: Duration,
) -> Result<Code, Failure> {
    let mut containers = Containers::read(client, [namespace]).await?;
    containers.limit(Some(timeout));
    let unchanged =
        services.into_iter().filter(|(key, revision)| containers.revision(key) == Some(*revision));
    let started = Keys::from_iter(unchanged.map(|(key, _)| key));
    exit_code(containers.start(&started, &started & &awaited).await)
}

/// Like Docker, deploys the named services with their new numbers. Other spellings are those of `wharf scale`.
pub(super) async fn scale(
    global: &Global,
    files: ProjectFiles,
    args: grammar::Scale,
    mode: Mode,
) -> Result<ExitCode, Failure> {
    let numbers = args.own.words.iter().map(|word| grammar::read_scale(word)).collect::<Result<Vec<_>, _>>();
    let is_dockers = |numbers: &Vec<(Target, u32)>| {
        !args.own.waiting.ending.is_stated() && numbers.iter().all(|(target, _)| target.namespace.is_none())
    };
    match numbers.ok().filter(is_dockers) {
        Some(scale) if projects::load_if_valid(global, &files).await.is_some() => {
            let services = Services { named: scale.iter().map(|(target, _)| target.clone()).collect() };
            let mut up = args::Up {
                services,
                project: files,
                detach: true,
                no_deps: args.no_deps,
                ..Default::default()
            };
            (up.creation.scale, up.timeout) = (scale, Some(Timeout::Wait(args.own.waiting.timeout)));
            run(global, up, Dialect::Compose, mode).await
        }
        _ if mode == Mode::DryRun => {
            Err(Failure::new("a dry run needs SERVICE=N and the files of the project"))
        }
        _ => Ok(scale::run(&Project::open(global, files).await?.global, args.own).await?.into()),
    }
}
