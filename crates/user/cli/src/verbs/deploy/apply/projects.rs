//! Deployments of what a command has read, with the additional steps for Compose projects: builds, and their volumes.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use client::{
    Client,
    deploy::Deployment,
    levels::server_level,
    text::{lines, one_line},
};
use compose::Translation;
use model::{Declaration, Digest, FeatureLevel, Kind, ObjectKey, ServiceKey};
use proto::v1::Reason;

use super::{
    ANNOTATION, Deployed, Mode, Ownership, checkouts,
    commits::{self, Head},
    earlier_routes, earlier_volumes, execution, home, local_data, older_servers,
    origin::Origin,
    owners,
    running_mounts::{self, dropped_image_volumes},
    sharing,
};
use crate::{
    args::Waiting,
    exit::{Code, Failure},
    manifests::{Input, stored_variables},
    output::{eprint, report, warn_of},
    verbs::data::image::{
        build::{self, BuildPlan, Built},
        first_push::{self, FirstPush},
    },
    verbs::deploy::release,
    wait::WaitTarget,
};

/// Builds and pushes images, applies the objects, and prunes.
pub async fn deploy(
    client: &mut Client,
    mut input: Input,
    ownership: &Ownership,
    waiting: &Waiting,
) -> Result<Code, Failure> {
    release::await_deletions(client, &input.manifests, waiting.timeout).await?;
    let Prepared { ownership, mut warnings, head, first_pushes } =
        prepare(client, &mut input, ownership).await?;
    let with_hooks = input.manifests.services().filter(|service| service.spec.template.has_hooks()).count();
    let only_started = std::mem::take(&mut input.only_started);
    let on_write = local_data::on_write_volumes(&input);
    let started_later = std::mem::take(&mut input.started_later);
    let output = input.output.clone();
    let mut deployment = plan(client, input, &ownership, &[]).await?;
    deployment.started_later = started_later;
    let resolved = deployment.plan.declared_services().filter_map(|service| service.resolved.as_ref());
    if resolved.filter(|spec| spec.template.has_hooks()).count() < with_hooks {
        warnings
            .push("some agents are of an earlier version, so the hooks of containers are ignored".to_owned());
    }
    // They are the last lines of the output, and also precede a wait, which may be long or be killed.
    if waiting.wait {
        deployment.warnings.clone_from(&warnings);
    }
    deployment.warnings.extend(atomic_warnings(&deployment, &ownership));
    let result = execution::execute(
        client,
        deployment,
        (&ownership, head.as_ref()),
        (waiting, &output),
        &only_started,
    )
    .await;
    warn_of(&warnings);
    if result.is_ok() {
        warn_of(&local_data::split_writes(client, &on_write).await);
    }
    if result.as_ref().is_ok_and(|code| code.is_deployed()) {
        first_push::run_all(client, first_pushes).await;
    }
    result
}

/// The facts about a deploy that are known before its apply.
pub struct Prepared {
    /// The ownership of the command, with the inactive services and the origins of its projects.
    pub ownership: Ownership,
    pub warnings: Vec<String>,
    head: Option<Head>,
    first_pushes: Vec<FirstPush>,
}

/// Does all that precedes an apply: adapts the projects to the cluster, and builds and pushes their images.
pub async fn prepare(
    client: &mut Client,
    input: &mut Input,
    ownership: &Ownership,
) -> Result<Prepared, Failure> {
    let (prepared, deployed) = adapt(client, input, ownership, Mode::Apply).await?;
    let builds = plan_builds(client, input, &prepared.ownership, &deployed).await?;
    let has_temporary_files = !unpushed(input).is_empty();
    let pushing = push_images(client, input, builds, prepared, &deployed);
    if has_temporary_files { build::interruptible(pushing).await } else { pushing.await }
}

/// Builds and pushes all images.
async fn push_images(
    client: &mut Client,
    input: &mut Input,
    builds: BuildPlan,
    mut prepared: Prepared,
    deployed: &Deployed,
) -> Result<Prepared, Failure> {
    let Built { warnings, first_pushes } = builds.execute(client, input, deployed).await?;
    settle_owners(client, input, &prepared.ownership, deployed).await?;
    build::push_files(client, input).await?;
    stored_variables::check_unchanged(client, &input.stored_variables).await?;
    prepared.warnings.extend(warnings);
    Ok(Prepared { first_pushes, ..prepared })
}

/// Gives new mounts to the users of their containers where they need it. Only nodes know the users of images.
async fn settle_owners(
    client: &mut Client,
    input: &mut Input,
    ownership: &Ownership,
    deployed: &Deployed,
) -> Result<(), Failure> {
    if owners::give_new(&mut input.clone(), deployed, |_| true).is_empty() {
        return Ok(());
    }
    let planned = plan(client, input.clone(), ownership, &unpushed(input)).await?.plan;
    let has_user =
        |image: &String| planned.services.iter().any(|it| it.result.images_with_user.contains(image));
    eprint(&lines(owners::give_new(input, deployed, has_user)));
    Ok(())
}

async fn plan_builds(
    client: &mut Client,
    input: &Input,
    ownership: &Ownership,
    deployed: &Deployed,
) -> Result<BuildPlan, Failure> {
    let unpushed = unpushed(input);
    if unpushed.is_empty() {
        return Ok(BuildPlan::default());
    }
    // All refusals come before a build, which can take minutes. A dry run gives missing images a digest of zeros.
    let planned = plan(client, input.clone(), ownership, &unpushed).await?;
    let specs = planned.plan.services.iter().filter_map(|service| service.resolved.as_ref());
    let images = specs.flat_map(|spec| spec.template.images());
    let missing = images.filter(|image| image.digest == Some(Digest::of_hash([0; 32])));
    BuildPlan::of(client, input, deployed, &missing.map(|image| image.reference.clone()).collect()).await
}

/// Like [`deploy`], for a caller that listens for signals and waits by itself. Returns the targets to wait for.
pub async fn start(client: &mut Client, mut input: Input) -> Result<Vec<WaitTarget>, Failure> {
    let (prepared, deployed) = adapt(client, &mut input, &Ownership::default(), Mode::Apply).await?;
    let builds = plan_builds(client, &input, &prepared.ownership, &deployed).await?;
    let Prepared { ownership, warnings, .. } =
        push_images(client, &mut input, builds, prepared, &deployed).await?;
    let mut deployment = plan(client, input, &ownership, &[]).await?;
    deployment.warnings = warnings;
    Ok(execution::show_and_apply(client, &mut deployment, None).await?.targets())
}

/// Plans without building and pushing images.
pub async fn preview(
    client: &mut Client,
    mut input: Input,
    ownership: &Ownership,
) -> Result<Deployment, Failure> {
    let (Prepared { ownership, warnings, .. }, deployed) =
        adapt(client, &mut input, ownership, Mode::DryRun).await?;
    let has_secrets = input.projects.iter().flat_map(|it| &it.objects).any(|it| it.kind() == Kind::Secret);
    // The caller has read the namespace, and a dry run needs a further permission only for secrets.
    let explain = |failure: Failure| match has_secrets && failure.error().is_denied {
        true => failure.help(
            "the project has secrets, such as the values of .env, and a viewer may not compare those; \
             `wharf convert` checks the files without a token",
        ),
        false => failure,
    };
    let builds = plan_builds(client, &input, &ownership, &deployed).await.map_err(explain)?;
    builds.assume(&mut input);
    settle_owners(client, &mut input, &ownership, &deployed).await.map_err(explain)?;
    let unpushed = unpushed(&input);
    let mut deployment = plan(client, input, &ownership, &unpushed).await.map_err(explain)?;
    deployment.warnings = [warnings, builds.warnings, atomic_warnings(&deployment, &ownership)].concat();
    Ok(deployment)
}

fn atomic_warnings(deployment: &Deployment, ownership: &Ownership) -> Vec<String> {
    let services = deployment.plan.services.iter().filter(|_| ownership.is_atomic);
    services.filter_map(|service| service.atomic_warning()).collect()
}

/// Names the files of a project, because Compose finds some by itself.
fn note_files(project: &Translation) {
    let relative = project.files.iter().map(|path| path.strip_prefix(&project.directory).unwrap_or(path));
    if project.files.len() > 1 {
        eprint(&format!(
            "files: {}\n",
            one_line(&Vec::from_iter(relative.map(Path::to_string_lossy)).join(", "))
        ));
    }
}

/// Returns the images that a deploy pushes.
fn unpushed(input: &Input) -> Vec<String> {
    let of_files = input.file_images().into_iter().map(|(reference, _)| reference);
    input.builds().map(|(_, build)| &build.image).chain(of_files).cloned().collect()
}

/// Refuses projects that cannot run, and adapts the others to the services and volumes of the cluster.
async fn adapt(
    client: &mut Client,
    input: &mut Input,
    ownership: &Ownership,
    mode: Mode,
) -> Result<(Prepared, Deployed), Failure> {
    input.check_obstacles()?;
    if ownership.is_atomic {
        release::require_support(client).await?;
    }
    let deployed = Deployed::read(client, &input.projects).await?.without(&input.moved_volumes);
    let (mut ownership, mut warnings) =
        (Ownership { takes_over: input.may_take_over, ..ownership.clone() }, Vec::new());
    warnings.extend(home::settle(client, input, &deployed).await?);
    for project in &input.projects {
        let origin = Origin::new(project, input);
        warnings.extend(origin.check(project, input, &deployed)?);
        note_files(project);
        warnings.extend(local_data::warnings(project, &deployed, mode));
        warnings.extend(local_data::returning_writers(project, &deployed).await);
        let key = |name| ObjectKey::Service(ServiceKey { namespace: project.namespace.clone(), name });
        ownership.inactive.extend(project.inactive.iter().cloned().map(key));
        ownership
            .origins
            .extend(project.services().map(|it| (it.key.clone(), origin.annotation(project, &it.key.name))));
        let mut orphans = deployed.orphans(project);
        orphans.retain(|orphan| input.manifests.services().all(|it| it.key != orphan.key));
        ownership.of_orphans = orphans.iter().find_map(|it| it.annotations.get(ANNOTATION)).cloned();
        warnings.extend(orphans.iter().filter(|_| !ownership.prune).map(|it| orphan_warning(&it.key)));
    }
    let head = Head::of(input, &ownership)?;
    match &head {
        Some(head) if mode == Mode::Apply => head.check_early(client, input).await?,
        Some(head) => drop(head.check(client).await?),
        None => {}
    }
    // `compose run` is quiet, and its command may lack access because of this.
    report(&lines(owners::keep_deployed(input, &deployed)));
    checkouts::describe(input);
    checkouts::create_data_volumes(input, &deployed);
    let mut findings = earlier_volumes::find(input, &deployed);
    running_mounts::protect(client, input, &deployed, &mut findings).await?;
    if !input.may_change_mounts {
        running_mounts::refuse(&findings.losses)?;
    }
    warnings.extend(findings.warnings);
    if !input.projects.is_empty() {
        let level = server_level(client).await?;
        if level < FeatureLevel::KEPT_FILES {
            warnings.push(older_servers::omit_settings(input, &deployed)?);
        }
        if level < FeatureLevel::COMPOSE_SEMANTICS {
            warnings.extend(older_servers::omit_container_settings(input));
        }
        if level < FeatureLevel::DOMAIN_NAMES {
            input.translated_mut().for_each(|(_, service)| service.spec.template.domain_name = None);
        }
        warnings.extend(earlier_routes::adapt(input, &deployed, level)?);
    }
    sharing::keep_shared(input, &deployed);
    let commits = BTreeMap::from_iter(
        input.projects.iter().filter_map(|it| Some((it.namespace.clone(), commits::current(&it.directory)?))),
    );
    // As under Docker, `up` starts a service that was scaled to 0.
    for (_, service) in input.translated_mut() {
        service.commit = commits.get(&service.key.namespace).cloned();
        let before = deployed.service(&service.key).map(|it| &it.spec);
        service.keep_replicas &= before.is_none_or(|it| it.replicas > 0 && !service.spec.ends_group_of(it));
    }
    eprint(&lines(input.projects.iter().flat_map(local_data::output_notes)));
    note_new_networks(input, &deployed);
    Ok((Prepared { ownership, warnings, head, first_pushes: Vec::new() }, deployed))
}

/// Docker refuses an external network that does not exist, which reveals a wrong name.
fn note_new_networks(input: &mut Input, deployed: &Deployed) {
    let known = BTreeSet::from_iter(deployed.services.iter().flat_map(|found| &found.service.spec.networks));
    let wanted = BTreeSet::from_iter(input.translated_mut().flat_map(|(_, service)| &service.spec.networks));
    for name in wanted.difference(&known) {
        eprint(&format!("note: the network {name} need not exist; it connects all projects that name it\n"));
    }
}

pub fn orphan_warning(key: &ServiceKey) -> String {
    format!(
        "{key} is no longer in the project, and stays; `wharf up --remove-orphans` or `wharf delete {key}` deletes it"
    )
}

async fn plan(
    client: &mut Client,
    input: Input,
    ownership: &Ownership,
    unpushed: &[String],
) -> Result<Deployment, Failure> {
    let planned = Deployment::plan(client, input.manifests, ownership, None, unpushed).await;
    let planned = planned.map_err(|failure| explain_handover(failure, &input.projects))?;
    if !input.may_change_mounts {
        running_mounts::refuse(&Vec::from_iter(
            planned.plan.services.iter().flat_map(dropped_image_volumes),
        ))?;
    }
    Ok(planned)
}

/// A project shares the volumes that several of its services mount. So if one of them blocks a volume, it is to give
/// that volume to another one, which the cluster does not allow while the first exists.
fn explain_handover(failure: client::Error, projects: &[Translation]) -> client::Error {
    let client::Error { reason, holders, .. } = &failure;
    let mut services = projects.iter().flat_map(|it| &it.objects).filter_map(Declaration::as_service);
    match services.find(|service| *reason == Some(Reason::VolumeInUse) && holders.contains(&service.key)) {
        Some(service) => failure.help(format!(
            "to move the volume to another service, run `wharf delete {}`, which keeps the data, and repeat this command",
            service.key
        )),
        None => failure,
    }
}
