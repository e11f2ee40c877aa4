//! `wharf compose run`: a command in a new container of a service, with its entrypoint and its volumes.
//!
//! The container is an attached run of the service, so that the network rules for that service apply. A service that is
//! not deployed is declared without replicas first. Services that run are never changed.

use std::{
    io::{IsTerminal as _, stdin, stdout},
    process::ExitCode,
    time::Duration,
};

use client::levels::require_level;
use model::{FeatureLevel, Mode, ScriptState, Service, ServiceKey, Trigger, volume_names::is_anonymous};
use proto::v1;

use crate::{
    args::{self, Global, Waiting},
    connect::connect,
    exit::Failure,
    manifests,
    verbs::{
        apply::{self, Deployed, Ownership},
        exec,
        run::{self, Attached, Source},
    },
};

const DEPLOY_TIMEOUT: Duration = Duration::from_secs(15 * 60);

pub async fn run(global: &Global, args: args::ComposeRun) -> Result<ExitCode, Failure> {
    let key = prepare(global, &args).await.map_err(exec::not_run)?;
    let entrypoint = args.entrypoint.iter().flat_map(|text| text.split_whitespace()).map(str::to_owned);
    let settings = v1::ExecSettings {
        env: exec::environment(&args.env).map_err(exec::not_run)?,
        keep_entrypoint: args.entrypoint.is_none(),
        user: args.user,
        working_dir: args.workdir,
        file_operation: None,
    };
    let tty = !args.no_tty && stdin().is_terminal() && stdout().is_terminal();
    let command = entrypoint.chain(args.command).collect();
    let client = &mut connect(global).await.map_err(exec::not_run)?;
    run::attach(client, Attached { source: Source::Service(key), command, settings, tty, stdin: true }).await
}

/// Deploys what the run needs and is missing.
async fn prepare(global: &Global, args: &args::ComposeRun) -> Result<ServiceKey, Failure> {
    let named = std::slice::from_ref(&args.service);
    let mut input = manifests::read_project_for(global, &args.project, named)?;
    let key = args.service.key(&input.namespace);
    let client = &mut connect(global).await?;
    require_level(client, FeatureLevel::KEPT_FILES, "`wharf compose run`").await?;
    let deployed = Deployed::read(client, &input.projects).await?;
    let is_active = |service: &&Service| match &service.spec.mode {
        Mode::Replicated => service.spec.replicas > 0,
        Mode::Global => true,
        Mode::Job(job) => job.trigger != Trigger::Request,
    };
    let mut active: Vec<&Service> =
        deployed.services.iter().map(|found| &found.service).filter(is_active).collect();
    let mut selected = input.clone();
    selected.select(named)?;
    // A refusal may concern a change that is not deployed here.
    let planned = apply::preview(client, selected, &Ownership::default()).await;
    let changed = planned.map_or_else(|_| [key.clone()].into(), |it| it.plan.changed_services());
    // A job or script that has ended can get its new version, which the next deploy then runs.
    active.retain(|it| !(it.key == key && changed.contains(&key) && has_ended(it)));
    let runs = active.iter().any(|service| service.key == key);
    for Service { key, .. } in active.iter().filter(|it| changed.contains(&it.key)) {
        apply::warn_of(&[format!(
            "{key} has changes that are not deployed, and the command runs without them, also in common files"
        )]);
    }
    for (_, service) in input.translated_mut().filter(|(_, service)| service.key == key && !runs) {
        let spec = &mut service.spec;
        (spec.replicas, service.keep_replicas) = (0, false);
        spec.template.pre_deploy.clear();
        if let Mode::Job(job) = &mut spec.mode {
            (job.trigger, job.follow_secrets, job.follow_dependencies) = (Trigger::Request, false, false);
        }
        if args.no_deps {
            (spec.depends_on, spec.depends_on_start, spec.depends_on_optional) = Default::default();
        }
    }
    input.select(named)?;
    // A dry run does not see changes of sources.
    let image = input
        .manifests
        .services()
        .find(|it| runs && it.key == key)
        .map(|it| &it.spec.template.main.image.reference);
    if input.builds().any(|(_, build)| Some(&build.image) == image) {
        apply::warn_of(&[format!(
            "the command has the deployed image of {key}; only `wharf up` builds a new one"
        )]);
    }
    let mounts =
        input.manifests.services().filter(|it| it.key == key).flat_map(|it| &it.spec.template.main.mounts);
    for mount in mounts.filter(|it| it.volume().is_some_and(is_anonymous)) {
        apply::warn_of(&[format!(
            "the command runs without an anonymous volume at {}; named ones are mounted",
            mount.target()
        )]);
    }
    input.leave_out(&active);
    if input.manifests.services().next().is_some() && !(runs && args.no_deps) {
        let waiting = Waiting { wait: true, timeout: DEPLOY_TIMEOUT };
        if !apply::deploy(client, input, &Ownership::default(), &waiting).await?.is_deployed() {
            return Err(Failure::new(format!("the services that {key} depends on did not start")));
        }
    }
    Ok(key)
}

fn has_ended(service: &Service) -> bool {
    match service.spec.mode.as_job() {
        Some(job) => job.trigger == Trigger::Change && service.runs.active().next().is_none(),
        None => service.spent_slots().values().any(|script| *script == ScriptState::Succeeded),
    }
}
