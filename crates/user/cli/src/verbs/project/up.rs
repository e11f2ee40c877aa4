//! `wharf up`, `wharf compose up` and `wharf compose scale`: deploy a project. Start at [`run`].

use std::{collections::BTreeSet, process::ExitCode, time::Duration};

use client::{
    Client,
    levels::{server_level, unsupported},
};
pub(super) use deploy_planner::services::Dialect;
use deploy_planner::{builds::Wanted, services::Treatment};
use model::{FeatureLevel, Mode as Kind, RestartWhen, ServiceKey, ServiceSpec};

use super::{
    Mode, Project, attached, down, first_up,
    lifecycle::{Containers, Keys, exit_code},
    local_images, move_data,
    treatments::Treatments,
};
use crate::{
    args::{
        self, Global, ProjectFiles, Pull, Waiting,
        compose::{self as grammar, Creation, Services, Timeout},
        target::Target,
    },
    connect::connect,
    exit::{Code, Failure},
    manifests::{self, Dependencies, Input, projects},
    output::say,
    verbs::{
        confirm::confirm_deletion,
        deploy::{
            apply::{self, Deployed, Ownership},
            scale,
        },
    },
};

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(15 * 60);

pub(super) async fn run(
    global: &Global,
    mut args: args::Up,
    dialect: Dialect,
    mode: Mode,
) -> Result<ExitCode, Failure> {
    let output = args.result.reserve(mode == Mode::DryRun)?;
    args.detach |= output.is_data();
    let mut input = read(global, &mut args).await?;
    let client = &mut connect(&global.in_namespace(input.namespace.clone())).await?;
    if args.move_data {
        move_data::run(client, &mut input, mode).await?;
    } else if mode == Mode::Apply {
        if first_up::offer_folders(client, &input).await? {
            input = read(global, &mut args).await?;
        }
        let prune = args.creation.remove_orphans && args.services.named.is_empty();
        first_up::offer_imports(client, &input, &Ownership { prune, ..Ownership::default() }).await?;
    }
    input.output = output;
    let global = global.in_namespace(input.namespace.clone());
    if args.detach || args.wait || args.no_start || mode == Mode::DryRun {
        return deploy(client, input, &args, dialect, mode).await.map(Into::into);
    }
    attached::up(client, &global, input, &args, dialect).await
}

/// Reads the selected services, with the settings of the command line.
pub(super) async fn read(global: &Global, args: &mut args::Up) -> Result<Input, Failure> {
    let named = &mut args.services.named;
    let mut input = manifests::read_project(global, &args.project, named).await?;
    manifests::print_warnings(&input);
    let Creation { no_build, pull, scale, change_mounts, take_over, quiet_build, .. } = &args.creation;
    for (target, replicas) in scale {
        let key = input.declared(target)?;
        for (_, service) in input.translated_mut().filter(|(_, service)| service.key == key) {
            if service.spec.mode != Kind::Replicated {
                return Err(Failure::new(format!(
                    "{key} is a {}, which cannot be scaled",
                    service.spec.mode.noun()
                )));
            }
            (service.spec.replicas, service.keep_replicas) = (*replicas, false);
        }
    }
    if let Some(target) = &mut args.attachment.exit_code_from {
        input.resolve_member(target);
        let key = input.declared(target)?;
        // Without `restart`, a failed program would run again before it is stopped.
        for (_, service) in
            input.translated_mut().filter(|(_, service)| service.key == key && !service.spec.is_job())
        {
            let when = &mut service.spec.template.restart.when;
            *when = if *when == RestartWhen::OnFailure { RestartWhen::Once } else { *when };
        }
    }
    if !named.is_empty() {
        named.iter_mut().for_each(|target| input.resolve_member(target));
        input.select(named, Dependencies::included_if(!args.no_deps))?;
    }
    input.pull(*pull);
    input.consent = args.creation.consent;
    (input.may_change_mounts, input.may_take_over, input.hides_builds) =
        (*change_mounts, *take_over, *quiet_build);
    for build in input.builds_mut().filter(|_| args.creation.no_cache) {
        build.options.push("--no-cache".to_owned());
        build.is_always_built = true;
    }
    if *no_build {
        input.skip_builds();
    }
    Ok(input)
}

/// Deploys the services of the input, and waits for them.
pub(super) async fn deploy(
    client: &mut Client,
    mut input: Input,
    args: &args::Up,
    dialect: Dialect,
    mode: Mode,
) -> Result<Code, Failure> {
    let deployed = Deployed::read(client, &input.projects).await?;
    let is_supported = server_level(client).await? >= FeatureLevel::COMPOSE_SEMANTICS;
    let treatments = Treatments::of(&input, args, dialect, &deployed, is_supported);
    if !is_supported && (args.no_start || !treatments.with(&[Treatment::Replace]).is_empty()) {
        return Err(unsupported("--force-recreate and --no-start").into());
    }
    treatments.adapt(&mut input, args, &deployed);
    let renewed = treatments.with(&[Treatment::Renew]);
    let started = treatments.with(&[Treatment::ApplyAndStart, Treatment::KeepAndStart]);
    input.started_later.clone_from(&started);
    if dialect == Dialect::Compose {
        input.wanted_builds = if args.creation.build { Wanted::All } else { Wanted::Missing };
        if !args.wait && !args.atomic {
            let selected = BTreeSet::from_iter(input.manifests.services().map(|service| service.key.clone()));
            input.only_started = &selected - &awaited_until_healthy(&input);
        }
    }
    if let Some(service) =
        input.manifests.services().find(|service| service.stays_stopped && service.spec.begins_with_run())
    {
        return Err(Failure::new(format!(
            "{} cannot be created without a start, because its deploy begins with a run",
            service.key
        ))
        .help("name only other services, with `wharf compose up --no-start --no-deps`"));
    }
    let is_whole = args.services.named.is_empty() && !args.creation.no_recreate;
    let prune = args.creation.remove_orphans && is_whole;
    let orphans = input.projects.iter().flat_map(|project| deployed.orphans(project));
    let orphans = BTreeSet::from_iter(
        orphans.filter(|_| args.creation.remove_orphans && !prune).map(|orphan| orphan.key.clone()),
    );
    let ownership =
        Ownership { prune, is_atomic: args.atomic, refuses_older: args.refuse_older, ..Ownership::default() };
    if mode == Mode::DryRun {
        orphans.iter().for_each(|key| say(format_args!("would delete service {key}")));
        renewed.iter().for_each(|key| {
            say(format_args!("would delete service {key} with its anonymous volumes, and create it again"))
        });
        return apply::dry_run(client, input, &ownership).await;
    }
    let namespace = input.namespace.clone();
    if !renewed.is_empty() {
        renew(client, &mut input, &ownership, &renewed).await?;
    }
    input.defers_first_pushes = (args.detach || args.wait) && started.is_empty() && orphans.is_empty();
    let foreign_images = &input.images() - &input.buildable;
    let seconds = args.wait_timeout.filter(|seconds| *seconds > 0).map(Duration::from_secs);
    let timeout = seconds.or(args.timeout.and_then(Timeout::of_wait)).unwrap_or(DEFAULT_TIMEOUT);
    let code = match args.creation.no_recreate && input.manifests.services().next().is_none() {
        true => Code::Done,
        false => apply::deploy(client, input, &ownership, &Waiting { wait: true, timeout }).await?,
    };
    if code.is_deployed() {
        down::delete_services(client, &namespace, &orphans).await?;
        if dialect == Dialect::Compose && args.creation.pull != Pull::Always {
            local_images::warn_of_others(client, &namespace, &foreign_images).await?;
        }
    }
    if !code.is_deployed() || started.is_empty() || args.no_start {
        return Ok(code);
    }
    let mut containers = Containers::read(client, [&namespace]).await?;
    containers.limit(Some(timeout));
    // A new revision has run already.
    let is_same =
        |key: &ServiceKey| containers.revision(key) == deployed.service(key).map(|service| service.revision);
    let started = started.into_iter().filter(is_same).collect();
    let awaited =
        if args.wait { &started & &treatments.with(&[Treatment::KeepAndStart]) } else { Keys::new() };
    Ok(code.worse(exit_code(containers.start(&started, awaited).await)?))
}

/// Deletes services with their anonymous volumes, once nothing else can prevent their deploy.
async fn renew(
    client: &mut Client,
    input: &mut Input,
    ownership: &Ownership,
    renewed: &BTreeSet<ServiceKey>,
) -> Result<(), Failure> {
    confirm_deletion(input.consent, "the anonymous volumes of", renewed)?;
    rehearse(client, input, ownership).await?;
    down::delete_with_anonymous_volumes(client, &input.namespace, renewed).await
}

/// Builds the images and plans the deploy, so that its refusals and questions come before a deletion.
pub(super) async fn rehearse(
    client: &mut Client,
    input: &mut Input,
    ownership: &Ownership,
) -> Result<(), Failure> {
    let namespace = input.namespace.clone();
    let mut prepared = input.clone();
    apply::prepare(client, &mut prepared, ownership).await?;
    for (reference, digest) in prepared.manifests.services().flat_map(|service| &service.built) {
        input.use_built(&namespace, reference, digest);
    }
    // All questions are answered.
    input.consent.yes = true;
    input.skip_builds();
    input.stored_variables.clear();
    apply::preview(client, input.clone(), ownership).await?;
    Ok(())
}

/// Returns the services whose health is a condition of others. The wait has to show their failing checks.
fn awaited_until_healthy(input: &Input) -> BTreeSet<ServiceKey> {
    input.manifests.services().flat_map(|service| required_health(&service.key, &service.spec)).collect()
}

/// Iterates over the dependencies of a service that have to be ready, or to succeed.
pub(super) fn required_health(key: &ServiceKey, spec: &ServiceSpec) -> impl Iterator<Item = ServiceKey> {
    let is_required = |name: &&model::Name| {
        !spec.depends_on_start.contains(name) && !spec.depends_on_optional.contains(name)
    };
    spec.depends_on.iter().filter(is_required).map(|name| ServiceKey { name: name.clone(), ..key.clone() })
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
        !args.own.waiting.wait && numbers.iter().all(|(target, _)| target.namespace.is_none())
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
