//! `wharf down` and `wharf compose rm`: delete the services of a project, and some of its volumes and images.

use std::{collections::BTreeSet, io::BufRead as _, time::Duration};

use client::{
    Client,
    levels::server_level,
    query::{self, StatusQuery},
    volumes,
    wait::Outcome,
};
use compose::Translation;
use deploy_planner::removal::{self, Relation};
use manifest::Manifests;
use model::{
    Declaration, FeatureLevel, Millis, Mode as Kind, Name, Service, ServiceDeclaration,
    volume_names::is_anonymous,
};
use proto::v1;

use super::{
    Mode, Project, containers, leftovers,
    lifecycle::{Containers, Keys, Setback},
    members::{self, Effect},
};
use crate::{
    args::{
        self, Global,
        compose::{self as grammar, RemovedImages, Timeout},
    },
    connect::connect,
    exit::{Code, Failure, OrFail as _},
    manifests::{self, Dependencies, Input, projects},
    output::{plan::kept_volume, report, say, warn_of},
    verbs::{
        confirm::confirm_deletion,
        data::{
            image::push::name_in_cluster,
            volume::{self, Data},
        },
        deploy::{
            apply::{self, Deployed, deployed::is_anonymous_of, origin::Origin},
            delete,
        },
    },
    wait::{self, WaitTarget},
};

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(5 * 60);

/// The parts of a project that a command deletes.
#[derive(Default)]
struct Removal {
    services: Keys,
    /// The configs and secrets of the files.
    values: Manifests,
    /// The volumes that `--volumes` deletes, unless services still use them.
    volumes: Vec<Name>,
    images: Vec<v1::RemoveImageRequest>,
}

pub(super) async fn run(global: &Global, args: args::Down, mode: Mode) -> Result<Code, Failure> {
    let has_only_name =
        projects::given_name(&args.project).is_some() && !projects::has_files(global, &args.project).await;
    let (mut client, namespace, removal) = match has_only_name {
        true => {
            let mut project = Project::open(global, args.project.clone()).await?;
            let removal = Removal::of_deployed(&mut project, &args).await?;
            (project.client, project.global.namespace, removal)
        }
        false => {
            let input = manifests::read_project(global, &args.project, &args.services.named).await?;
            let (mut client, namespace) = (connect(global).await?, input.namespace.clone());
            let removal = Removal::of_files(&mut client, input, &args).await?;
            (client, namespace, removal)
        }
    };
    let client = &mut client;
    if mode == Mode::DryRun {
        removal.services.iter().for_each(|key| say(format_args!("would delete service {key}")));
        let volumes = removal.volumes.iter().filter(|_| args.volumes);
        volumes.for_each(|name| {
            say(format_args!("would delete volume {namespace}/{name}, unless it is in use"))
        });
        removal.images.iter().for_each(|image| say(format_args!("would delete image {}", image.reference)));
        return Ok(Code::Done);
    }
    let mut objects = removal.values;
    let deployed = Deployed::of_namespaces(client, [&namespace].into()).await?;
    let existing = deployed.volumes_in(&namespace).map(|found| &found.volume.key);
    confirm_deletion(
        args.consent,
        "volume",
        existing.filter(|key| args.volumes && removal.volumes.contains(&key.name)),
    )?;
    let declare = |service: &Service| {
        Declaration::Service(ServiceDeclaration::new(service.key.clone(), service.spec.to_inner()))
    };
    objects.objects.extend(removal.services.iter().filter_map(|key| deployed.service(key)).map(declare));
    let timeout = args.timeout.and_then(Timeout::of_wait).unwrap_or(DEFAULT_TIMEOUT);
    let (deletion, grace) = (
        delete::delete(global, args::Delete::of_existing(timeout), objects),
        args.timeout.and_then(Timeout::of_stop),
    );
    let code = stopped_for(deletion, client.clone(), &namespace, &removal.services, grace).await?;
    if code != Code::Done {
        return Ok(code);
    }
    // An earlier command may have begun the deletion of some.
    await_deletions(client, &namespace, &removal.services, timeout).await?;
    leftovers::remove(client, &namespace).await?;
    if args.now {
        volume::remove_deleted(client, &namespace, |key| removal.volumes.contains(&key.name)).await?;
    }
    let data = if args.now { Data::Delete } else { Data::KeepForADay };
    for found in volumes::list_again(client, Some(&namespace)).await?.volumes {
        let key = &found.volume.key;
        match (args.volumes && removal.volumes.contains(&key.name), found.users().first()) {
            (true, None) => volume::remove_volume(client, &found, data).await?,
            (true, Some(user)) => say(format_args!("volume {key} is kept, because service {user} uses it")),
            (false, None) => say(kept_volume(key)),
            (false, Some(_)) => {}
        }
    }
    for request in removal.images {
        let reference = request.reference.clone();
        match client.remove_image(request).await {
            Ok(_) => say(format_args!("image {reference} deleted")),
            Err(status) if status.code() == tonic::Code::NotFound => {}
            Err(status) => say(format_args!("image {reference} is kept: {}", status.message())),
        }
    }
    Ok(code)
}

impl Removal {
    async fn of_files(client: &mut Client, mut input: Input, args: &args::Down) -> Result<Removal, Failure> {
        let deployed = Deployed::read(client, &input.projects).await?;
        let mut volumes = Vec::new();
        for project in &input.projects {
            warn_of(&Origin::new(project, &input).check(project, &input, &deployed)?);
            volumes.push(volumes_of(project, &deployed));
        }
        let mut named = args.services.named.clone();
        if !named.is_empty() {
            for service in input.manifests.services() {
                members::check(&service.key.name, &service.spec, &named, Effect::Halts)?;
            }
            named.iter_mut().for_each(|target| input.resolve_member(target));
            let keys = named.iter().map(|target| input.declared(target)).collect::<Result<_, _>>()?;
            let keys = Containers::read(client, [&input.namespace]).await?.order.with_dependents(keys);
            let declared =
                keys.into_iter().filter(|key| input.manifests.services().any(|service| service.key == *key));
            input.select(&Vec::from_iter(declared.map(|key| key.name.into())), Dependencies::Omitted)?;
        }
        let mut removal = Removal::default();
        for (project, volumes) in input.projects.iter().zip(volumes) {
            let mounted = input.manifests.services().flat_map(|service| service.spec.template.volumes());
            let request = removal::Request {
                selected: input.manifests.services().map(|service| service.key.clone()).collect(),
                volumes_of_named: (!named.is_empty()).then(|| mounted.cloned().collect()),
                volumes,
                owns_namespace: project.owns_namespace,
                remove_orphans: args.remove_orphans,
            };
            let plan = removal::plan(&request, &relations(project, &deployed));
            warn_of(&Vec::from_iter(plan.kept_orphans.iter().map(apply::orphan_warning)));
            removal.services.extend(plan.services);
            removal.volumes.extend(plan.volumes);
        }
        if let Some(which) = args.rmi {
            removal.images = images_of(&input, which, server_level(client).await?)?;
        }
        // Services that stay may use the configs and secrets of the named ones.
        input.manifests.objects.retain(|object| object.as_service().is_none() && named.is_empty());
        Ok(Removal { values: input.manifests, ..removal })
    }

    /// Finds the services by the origin that their deploys have recorded. Configs and secrets stay.
    async fn of_deployed(project: &mut Project, args: &args::Down) -> Result<Removal, Failure> {
        if args.rmi.is_some() {
            return Err(Failure::new("--rmi needs the files of the project; nothing was deleted")
                .help("name them with -f"));
        }
        project.check_members(&args.services.named, Effect::Halts)?;
        let name = projects::given_name(&project.files);
        let named =
            project.select(&args.services.named).iter().map(|found| found.service.key.clone()).collect();
        let keys = Containers::read(&mut project.client, [&project.global.namespace])
            .await?
            .order
            .with_dependents(named);
        let mut removal = Removal::default();
        for service in
            project.services.iter().map(|found| &found.service).filter(|service| keys.contains(&service.key))
        {
            let Some(origin) = Origin::of(service).filter(|origin| Some(&origin.project) == name.as_ref())
            else {
                warn_of(&[format!(
                    "{} stays, because it is not known to be part of the project",
                    service.key
                )]);
                continue;
            };
            let is_own = |volume: &&Name| {
                is_anonymous(volume) || origin.volumes.iter().any(|own| own == volume.as_str())
            };
            removal.volumes.extend(service.spec.template.volumes().into_iter().filter(is_own).cloned());
            removal.services.insert(service.key.clone());
        }
        Ok(removal)
    }
}

/// Returns the requests of `--rmi`.
fn images_of(
    input: &Input,
    which: RemovedImages,
    level: FeatureLevel,
) -> Result<Vec<v1::RemoveImageRequest>, Failure> {
    let request =
        |reference, pulled_in| v1::RemoveImageRequest { reference, node: None, only_unused: true, pulled_in };
    let mut requests = Vec::new();
    for (namespace, build) in input.builds() {
        if which == RemovedImages::All || build.published.is_none() {
            requests.push(request(name_in_cluster(namespace, &build.image)?.to_string(), None));
        }
    }
    if which == RemovedImages::All && level >= FeatureLevel::COMPOSE_SEMANTICS {
        requests.extend(
            input.images().into_iter().map(|image| request(image, Some(input.namespace.to_string()))),
        );
    }
    Ok(requests)
}

/// Returns the volumes that Compose would delete.
fn volumes_of(project: &Translation, deployed: &Deployed) -> Vec<Name> {
    let named = project.named_volumes.iter().filter(|named| !named.is_external).map(|named| &named.volume);
    let existing = deployed.volumes_in(&project.namespace).map(|found| &found.volume.key.name);
    named.chain(existing.filter(|name| is_anonymous_of(project, name))).cloned().collect()
}

fn relations(project: &Translation, deployed: &Deployed) -> Vec<removal::Deployed> {
    let orphans = deployed.orphans(project);
    let describe = |service @ Service { key, spec, .. }: &Service| {
        let is_empty = spec.mode == Kind::Replicated && spec.replicas == 0;
        let relation = match service.run_of() {
            Some(owner) => Relation::RunOf(owner),
            None if is_empty && project.inactive.contains(&key.name) => Relation::Placeholder,
            None if project.knows(key.name.as_str()) => Relation::Known,
            None if orphans.iter().any(|orphan| orphan.key == *key) => Relation::Orphan,
            None => Relation::Foreign,
        };
        removal::Deployed {
            key: key.clone(),
            relation,
            application: service.annotations.get(apply::ANNOTATION).cloned(),
            volumes: spec.template.volumes().into_iter().cloned().collect(),
        }
    };
    deployed.services.iter().map(|found| describe(&found.service)).collect()
}

/// Stops services before their deletion if their order, their time or their hooks matter, because that stops all at once,
/// with their own `stopGrace`. They run again if a hook fails, which may have been saving data, or if the deletion is refused.
async fn stopped_for<T>(
    deletion: impl Future<Output = Result<T, Failure>>,
    mut client: Client,
    namespace: &Name,
    keys: &Keys,
    grace: Option<Millis>,
) -> Result<T, Failure> {
    let mut containers = Containers::read(&mut client, [namespace]).await?;
    let has_hooks = keys.iter().any(|key| containers.has_pre_stop(key));
    if !has_hooks
        && grace.is_none()
        && keys.iter().all(|key| containers.order.dependencies(key).is_disjoint(keys))
    {
        return deletion.await;
    }
    // Nodes limit the time of hooks, and their results decide.
    let limit = DEFAULT_TIMEOUT.max(Duration::from_millis(grace.unwrap_or_default().0).saturating_mul(2));
    containers.limit((!has_hooks).then_some(limit));
    let deleted = match containers.stop(keys, grace).await {
        Err(Setback::Reported(Outcome::FailedAndPaused | Outcome::DeadlinePassed)) if has_hooks => {
            Err(Failure::new("nothing was deleted, because a `pre_stop` command has not succeeded")
                .help("`wharf compose kill` stops the services without their hooks"))
        }
        // After a timeout, the deletion reports the replicas that have not stopped.
        Ok(()) | Err(Setback::Reported(_)) => deletion.await,
        Err(Setback::Error(failure)) if has_hooks => Err(failure),
        Err(Setback::Error(failure)) => {
            warn_of(&[format!("the services stop all at once: {}", failure.error().message)]);
            deletion.await
        }
    };
    if deleted.is_err() && containers.resume(keys).await.is_err() {
        warn_of(&["services may be stopped; `wharf compose start` starts them"]);
    }
    deleted
}

/// Deletes services, and waits until they are gone.
pub(super) async fn delete_services(
    client: &mut Client,
    namespace: &Name,
    keys: &Keys,
) -> Result<(), Failure> {
    if keys.is_empty() {
        return Ok(());
    }
    let request = v1::DeleteRequest { services: keys.iter().map(Into::into).collect(), ..Default::default() };
    let stopping = client.clone();
    stopped_for(async { Ok(client.delete(request).await?) }, stopping, namespace, keys, None).await?;
    await_gone(client, keys.clone(), DEFAULT_TIMEOUT).await
}

async fn await_deletions(
    client: &mut Client,
    namespace: &Name,
    keys: &Keys,
    timeout: Duration,
) -> Result<(), Failure> {
    let present = query::status(client, StatusQuery::namespace(namespace)).await?.services;
    let ending = present.into_iter().filter(|found| found.service.deleting_since.is_some());
    let left = keys & &ending.map(|found| found.service.key).collect();
    if left.is_empty() { Ok(()) } else { await_gone(client, left, timeout).await }
}

async fn await_gone(client: &mut Client, keys: Keys, timeout: Duration) -> Result<(), Failure> {
    let targets = keys.into_iter().map(|service| WaitTarget::Gone { service }).collect();
    match wait::interruptible(client, targets, timeout).await? {
        Code::Done => Ok(()),
        code => Err(Failure::new("the services are not deleted yet").code(code)),
    }
}

/// Returns the anonymous volumes that `up -V` and `rm -v` delete, and says why those of members stay.
pub(super) fn renewable_volumes(service: &Service) -> Vec<&Name> {
    let anonymous =
        Vec::from_iter(service.spec.template.volumes().into_iter().filter(|name| is_anonymous(name)));
    if service.spec.has_members() && !anonymous.is_empty() {
        warn_of(&[format!(
            "{} keeps its anonymous volumes, because its members cannot start without them; `down -v` deletes all its data",
            service.key
        )]);
        return Vec::new();
    }
    anonymous
}

pub(super) async fn delete_with_anonymous_volumes(
    client: &mut Client,
    namespace: &Name,
    keys: &Keys,
) -> Result<(), Failure> {
    let deployed = Deployed::of_namespaces(client, [namespace].into()).await?;
    let services = keys.iter().filter_map(|key| deployed.service(key));
    let anonymous = BTreeSet::from_iter(services.flat_map(renewable_volumes));
    delete_services(client, namespace, keys).await?;
    for found in volumes::list_again(client, Some(namespace)).await?.volumes {
        if anonymous.contains(&found.volume.key.name) && found.users().is_empty() {
            volume::remove_volume(client, &found, Data::Delete).await?;
        }
    }
    Ok(())
}

pub(super) async fn remove(mut project: Project, args: grammar::Remove) -> Result<Code, Failure> {
    project.check_names(&args.services.named).await?;
    let named = &args.services.named;
    project.check_members(named, Effect::Halts)?;
    let whole = if named.is_empty() { Some(project.whole(false).await?) } else { None };
    let is_meant = |service: &Service| match &whole {
        Some(whole) => whole.contains(&service.key),
        None => service.run_of().is_none() || named.iter().any(|target| target.service == service.key.name),
    };
    let ended = project.select(named).into_iter().filter(|found| args.stop || containers::has_ended(found));
    let ended = Vec::from_iter(ended.map(|found| &found.service).filter(|service| is_meant(service)));
    let mut keys = Keys::from_iter(ended.iter().map(|service| service.key.clone()));
    // The next rollout of a service would fail without its job.
    for job in ended.iter().filter(|service| service.spec.is_job()) {
        let mut staying =
            project.services.iter().map(|found| &found.service).filter(|other| !keys.contains(&other.key));
        if let Some(user) = staying.find(|other| other.dependencies().any(|needed| needed == job.key)) {
            say(format_args!(
                "job {} stays, because {} depends on it; the next `up` runs it again",
                job.key, user.key
            ));
            keys.remove(&job.key);
        }
    }
    if keys.is_empty() {
        say("no stopped containers");
        return Ok(Code::Done);
    }
    if !args.force && !is_confirmed(&keys)? {
        return Err(Failure::new("nothing was deleted").help("--force asks no question"));
    }
    let (client, namespace) = (&mut project.client, &project.global.namespace);
    match args.volumes {
        true => delete_with_anonymous_volumes(client, namespace, &keys).await?,
        false => delete_services(client, namespace, &keys).await?,
    }
    Ok(Code::Done)
}

/// Like Docker, also takes the answer from a pipe.
fn is_confirmed(keys: &Keys) -> Result<bool, Failure> {
    report(&format!("Delete {}? [y/N] ", Vec::from_iter(keys.iter().map(ToString::to_string)).join(", ")));
    let answer = std::io::stdin().lock().lines().next().transpose().or_fail("the answer cannot be read")?;
    Ok(answer.is_some_and(|answer| ["y", "yes"].contains(&answer.trim().to_lowercase().as_str())))
}
