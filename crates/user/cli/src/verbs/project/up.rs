//! `wharf up`, `wharf compose up` and `wharf compose scale`: deploy a project. Start at [`run`].

use std::{collections::BTreeSet, process::ExitCode, time::Duration};

use client::{
    Client,
    deploy::needs,
    levels::{server_level, unsupported},
    status::ServiceView,
};
use deploy_planner::builds::Wanted;
use model::{
    Declaration, FeatureLevel, ImageRef, Mode as Kind, ObjectKey, RestartWhen, ServiceDeclaration,
    ServiceKey, ServiceSpec, Trigger,
};

use super::{Mode, Project, attached, containers, down, lifecycle::Containers, local_images};
use crate::{
    args::{
        self, Global, ProjectFiles, Pull, Waiting,
        compose::{self as grammar, Creation, Services, State, Timeout},
        target::Target,
    },
    connect::connect,
    exit::{Code, Failure},
    manifests::{self, Dependencies, Input, projects},
    output::{eprint, say},
    verbs::{
        confirm::confirm_deletion,
        deploy::{
            apply::{self, Deployed, Ownership, warn_of},
            scale,
        },
    },
};

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(15 * 60);

/// The defaults of a deploy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Dialect {
    /// Builds all images, runs an unchanged script only if it is named, and waits for readiness.
    Wharf,
    /// Builds missing images, runs all scripts, and waits for the readiness of new services only with `--wait`.
    Compose,
}

pub(super) async fn run(
    global: &Global,
    mut args: args::Up,
    dialect: Dialect,
    mode: Mode,
) -> Result<ExitCode, Failure> {
    let input = read(global, &mut args)?;
    let global = global.in_namespace(input.namespace.clone());
    let client = &mut connect(&global).await?;
    if args.detach || args.wait || args.no_start || mode == Mode::DryRun {
        return deploy(client, input, &args, dialect, mode).await.map(Into::into);
    }
    attached::up(client, &global, input, &args, dialect).await
}

/// Reads the selected services, with the settings of the command line.
pub(super) fn read(global: &Global, args: &mut args::Up) -> Result<Input, Failure> {
    let named = &mut args.services.named;
    let mut input = manifests::read_project_for(global, &args.project, named)?;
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
    let choice = Choice::of(&input, args, dialect, &deployed, is_supported);
    if !is_supported && (args.no_start || !choice.replaced.is_empty()) {
        return Err(unsupported("--force-recreate and --no-start").into());
    }
    choice.adapt(&mut input, args, &deployed);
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
        choice.renewed.iter().for_each(|key| {
            say(format_args!("would delete service {key} with its anonymous volumes, and create it again"))
        });
        return apply::dry_run(client, input, &ownership).await;
    }
    let namespace = input.namespace.clone();
    if !choice.renewed.is_empty() {
        confirm_deletion(input.consent, "the anonymous volumes of", &choice.renewed)?;
        // Refusals and builds come before the deletion.
        let mut prepared = input.clone();
        apply::prepare(client, &mut prepared, &ownership).await?;
        for (reference, digest) in prepared.manifests.services().flat_map(|service| &service.built) {
            input.use_built(&namespace, reference, digest);
        }
        // All questions are answered.
        input.consent.yes = true;
        input.skip_builds();
        apply::preview(client, input.clone(), &ownership).await?;
        down::delete_with_anonymous_volumes(client, &namespace, &choice.renewed).await?;
    }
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
    if !code.is_deployed() || choice.started.is_empty() || args.no_start {
        return Ok(code);
    }
    let mut containers = Containers::read(client, [&namespace]).await?;
    containers.limit(Some(timeout));
    // A new revision has run already.
    let is_same =
        |key: &ServiceKey| containers.revision(key) == deployed.service(key).map(|service| service.revision);
    let started = choice.started.into_iter().filter(is_same).collect();
    let code = code.worse(containers.start(&started).await?);
    Ok(if args.wait && code.is_deployed() {
        code.worse(containers.await_health(&started & &choice.kept).await?)
    } else {
        code
    })
}

/// The treatment of the selected services that exist already, where it differs from a plain apply.
#[derive(Debug)]
struct Choice {
    dialect: Dialect,
    /// They get a new revision, even if they are unchanged.
    replaced: BTreeSet<ServiceKey>,
    /// They are deleted first, with their anonymous volumes.
    renewed: BTreeSet<ServiceKey>,
    /// They keep their revision.
    kept: BTreeSet<ServiceKey>,
    /// Their containers are started after the apply, unless it has replaced them.
    started: BTreeSet<ServiceKey>,
}

impl Choice {
    fn of(input: &Input, args: &args::Up, dialect: Dialect, deployed: &Deployed, can_rerun: bool) -> Choice {
        let (replaced, renewed, kept, started) = Default::default();
        let mut choice = Choice { dialect, replaced, renewed, kept, started };
        let named = &args.services.named;
        for found in input.manifests.services().filter_map(|service| deployed.view(&service.key)) {
            let (key, spec) = (&found.service.key, &found.service.spec);
            let is_named = named.iter().any(|target| target.key(&input.namespace) == *key);
            let is_forced = match is_named || named.is_empty() {
                true => args.creation.force_recreate || args.renew_anon_volumes,
                false => args.always_recreate_deps,
            };
            let runs_again =
                !args.no_start && has_run_to_its_end(found) && (is_named || dialect == Dialect::Compose);
            if runs_again && !can_rerun {
                warn_of(&[format!(
                    "the servers are of an earlier version, so {key} runs again only if it has changed"
                )]);
            }
            let runs_again = runs_again && can_rerun;
            if args.creation.no_recreate {
                choice.kept.insert(key.clone());
                choice.started.extend((runs_again || found.service.halt().is_some()).then(|| key.clone()));
            } else if is_forced
                && args.renew_anon_volumes
                && !down::renewable_volumes(&found.service).is_empty()
            {
                choice.renewed.insert(key.clone());
            } else if is_forced || runs_again && spec.is_job() {
                // The services that depend on a job wait for the run of its rollout.
                choice.replaced.insert(key.clone());
            } else if runs_again {
                choice.started.insert(key.clone());
            }
        }
        choice
    }

    fn adapt(&self, input: &mut Input, args: &args::Up, deployed: &Deployed) {
        let selected = BTreeSet::from_iter(input.manifests.services().map(|service| service.key.clone()));
        for (_, service) in input.translated_mut() {
            let before = deployed.service(&service.key);
            service.replaces =
                before.filter(|_| self.replaced.contains(&service.key)).map(|before| before.revision);
            let scaled = before
                .map(|before| before.spec.replicas)
                .filter(|number| service.keep_replicas && *number > 1);
            if let Some(number) = scaled.filter(|_| self.dialect == Dialect::Compose) {
                let name = &service.key.name;
                eprint(&format!(
                    "note: {name} keeps its {number} replicas; `--scale {name}=1` returns to one\n"
                ));
            }
            service.stays_stopped = args.no_start;
            if args.no_deps {
                omit_idle_dependencies(service, &selected, deployed);
            }
            let grace = args.timeout.and_then(Timeout::of_stop);
            if let Some(own) = before
                .map(|before| before.spec.template.stop_grace)
                .filter(|own| grace.is_some_and(|grace| grace != *own))
            {
                warn_of(&[format!(
                    "if {} is replaced, it has {own} to stop: rollouts use `stop_grace_period`",
                    service.key
                )]);
            }
        }
        input.started_later.clone_from(&self.started);
        self.keep(input, deployed);
        if self.dialect == Dialect::Compose {
            input.wanted_builds = if args.creation.build { Wanted::All } else { Wanted::Missing };
            if !args.wait && !args.atomic {
                input.only_started = &selected - &awaited_until_healthy(input);
            }
        }
    }

    /// Leaves the kept services and their values out, except for a new number of replicas.
    fn keep(&self, input: &mut Input, deployed: &Deployed) {
        let kept = Vec::from_iter(self.kept.iter().filter_map(|key| deployed.service(key)));
        let mut left_out =
            BTreeSet::from_iter(kept.iter().flat_map(|service| needs(&service.key, &service.spec)));
        left_out.retain(|key| key.as_service().is_none());
        for (_, service) in input.translated_mut() {
            let Some(before) = kept.iter().find(|before| before.key == service.key) else { continue };
            let replicas =
                if service.keep_replicas { before.spec.replicas.max(1) } else { service.spec.replicas };
            if before.spec.mode != Kind::Replicated || replicas == before.spec.replicas {
                left_out.insert(ObjectKey::Service(service.key.clone()));
            }
            if replicas > before.spec.replicas && before.spec.mode == Kind::Replicated {
                eprint(&format!(
                    "note: with --no-recreate, new replicas of {} also get its deployed image and settings\n",
                    service.key.name
                ));
            }
            service.spec = ServiceSpec { replicas, ..before.spec.to_inner() };
            // A declaration has only the names of images. The amendment keeps their digests.
            for image in service.spec.template.containers_mut().flat_map(|container| container.images_mut()) {
                *image = ImageRef::named(image.reference.clone());
            }
            (service.keep_replicas, service.amendment) = (false, Some(Default::default()));
        }
        input.manifests.objects.retain(|object: &Declaration| !left_out.contains(&object.key()));
        let created = input.manifests.services().filter(|service| !self.kept.contains(&service.key));
        let used = Vec::from_iter(
            created.flat_map(|service| service.spec.template.images()).map(|image| image.reference.clone()),
        );
        input.retain_builds(|build| kept.is_empty() || used.contains(&build.image));
    }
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

/// Whether a service is a script or a job of deploys, and its program has ended.
fn has_run_to_its_end(found: &ServiceView) -> bool {
    let is_for_deploys = found.service.spec.mode.as_job().is_none_or(|job| job.trigger == Trigger::Change);
    let has_exited = containers::of(found).iter().any(|container| container.state == State::Exited);
    let was_only_stopped = found.service.instruction.stops() && found.service.spent_slots().is_empty();
    is_for_deploys && has_exited && containers::has_ended(found) && !was_only_stopped
}

/// Removes the dependencies that `--no-deps` leaves out and that are not deployed, because the rollout would wait for them.
fn omit_idle_dependencies(
    service: &mut ServiceDeclaration,
    selected: &BTreeSet<ServiceKey>,
    deployed: &Deployed,
) {
    let is_met = |name: &model::Name| {
        let key = ServiceKey { namespace: service.key.namespace.clone(), name: name.clone() };
        let is_settled = |found: &ServiceView| {
            matches!(found.service.rollout.phase, model::RolloutPhase::Completed { .. })
        };
        selected.contains(&key) || deployed.view(&key).is_some_and(is_settled)
    };
    for name in service.spec.depends_on.iter().filter(|name| !is_met(name)) {
        eprint(&format!("note: {} starts without {name}, on which it depends\n", service.key.name));
    }
    let spec = &mut service.spec;
    for names in [&mut spec.depends_on, &mut spec.depends_on_start, &mut spec.depends_on_optional] {
        names.retain(is_met);
    }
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
        !args.own.waiting.wait
            && numbers.iter().all(|(target, _)| target.namespace.is_none())
            && projects::load_if_valid(&files).is_some()
    };
    match numbers.ok().filter(is_dockers) {
        Some(scale) => {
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
        None if mode == Mode::DryRun => {
            Err(Failure::new("a dry run needs SERVICE=N and the files of the project"))
        }
        None => Ok(scale::run(&Project::open(global, files).await?.global, args.own).await?.into()),
    }
}
