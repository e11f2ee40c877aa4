//! The commands for a whole Compose project: `up`, `down` and `compose`.

pub mod folder;
pub mod lifecycle;
pub mod run;

use std::time::Instant;

use client::volumes;
use compose::Translation;
use model::{Declaration, Mode, Name, Service, ServiceDeclaration, ServiceKey};

use crate::{
    args::{self, ComposeVerb, Global, Verb, Waiting},
    connect::connect,
    exit::{Code, Failure},
    manifests::{self, projects},
    output::{eprint, plan::kept_volume, say},
    signals::Signals,
    verbs::{
        apply::{self, Deployed, Ownership, deployed::is_anonymous_of, origin},
        delete, logs, volume,
    },
};

pub async fn up(global: &Global, mut args: args::Up) -> Result<Code, Failure> {
    let mut input = manifests::read_project_for(global, &args.project, &args.services)?;
    manifests::print_warnings(&input);
    if !args.services.is_empty() {
        args.services.iter_mut().for_each(|target| input.resolve_member(target));
        input.select(&args.services)?;
    }
    input.pull(args.pull);
    input.may_change_mounts = args.change_mounts;
    input.may_take_over = args.take_over;
    if args.no_build {
        input.skip_builds();
    }
    let (global, began) = (global.in_namespace(input.namespace.clone()), Instant::now());
    let client = &mut connect(&global).await?;
    let ownership = Ownership { prune: args.remove_orphans, is_atomic: args.atomic, ..Ownership::default() };
    let code =
        apply::deploy(client, input, &ownership, &Waiting { wait: true, timeout: args.timeout }).await?;
    if args.detach || args.wait || !code.is_deployed() {
        return Ok(code);
    }
    let mut ctrl_c = Signals::ctrl_c()?;
    eprint("following the logs until Ctrl-C\n");
    tokio::select! {
        ended = logs::run(client, &global, args::Logs::following(args.services, began.elapsed())) => {
            ended.map(|_| code)
        }
        () = ctrl_c.next() => {
            eprint("\nthe services continue to run; `wharf down` deletes them\n");
            Ok(Code::Interrupted)
        }
    }
}

pub async fn down(global: &Global, args: args::Down) -> Result<Code, Failure> {
    let mut input = manifests::read_project(global, &args.project)?;
    let client = &mut connect(global).await?;
    let (deployed, mut own) = (Deployed::read(client, &input.projects).await?, Vec::new());
    for project in &input.projects {
        apply::warn_of(&origin::Origin::new(project, &input).check(project, &input, &deployed)?);
        own.extend(own_volumes(project, &deployed).into_iter().filter(|_| args.volumes));
        let (orphans, staying): (Vec<_>, Vec<_>) =
            deployed.orphans(project).into_iter().partition(|_| args.remove_orphans);
        apply::warn_of(&Vec::from_iter(staying.iter().map(|it| apply::orphan_warning(&it.key))));
        // `compose run` declares the services of inactive profiles without replicas.
        let key = |name: &Name| ServiceKey { namespace: project.namespace.clone(), name: name.clone() };
        let idle = project
            .inactive
            .iter()
            .filter_map(|name| deployed.service(&key(name)))
            .filter(|it| it.spec.mode == Mode::Replicated && it.spec.replicas == 0);
        let declare =
            |it: &Service| Declaration::Service(ServiceDeclaration::new(it.key.clone(), it.spec.clone()));
        input.manifests.objects.extend(idle.chain(orphans).map(declare));
    }
    let code = delete::delete(global, args::Delete::of_existing(args.timeout), input.manifests).await?;
    if code != Code::Done {
        return Ok(code);
    }
    for found in volumes::list_again(client, Some(&input.namespace)).await?.volumes {
        let key = &found.volume.key;
        match (own.contains(&key.name), found.users().first()) {
            (true, None) => volume::remove_volume(client, &found).await?,
            (true, Some(user)) => say(format_args!("volume {key} is kept, because service {user} uses it")),
            (false, None) => say(kept_volume(key)),
            (false, Some(_)) => {}
        }
    }
    Ok(code)
}

/// Returns the volumes that Compose would delete, unless they may be those of another project.
///
/// Projects in one namespace can have volumes and services with the same names. So in a namespace that is not named
/// after the project, a volume counts only if the project's services mount it, and their application has no others.
fn own_volumes(project: &Translation, deployed: &Deployed) -> Vec<Name> {
    let named = project.named_volumes.iter().filter(|named| !named.is_external);
    let mut names: Vec<Name> = named.map(|named| named.volume.clone()).collect();
    let existing = deployed.volumes_in(&project.namespace).map(|found| &found.volume.key.name);
    names.extend(existing.filter(|name| is_anonymous_of(project, name)).cloned());
    if project.owns_namespace {
        return names;
    }
    let services = deployed.services.iter().map(|found| found.service.clone());
    let (declared, others): (Vec<Service>, Vec<Service>) =
        services.partition(|it| project.knows(it.key.name.as_str()));
    let application = |service: &Service| service.annotations.get(apply::ANNOTATION).cloned();
    let is_alone = |service: &&Service| others.iter().all(|other| application(other) != application(service));
    names.retain(|name| {
        declared.iter().filter(is_alone).any(|own| own.spec.template.volumes().contains(name))
    });
    names
}

/// Returns the command that `wharf compose` stands for, with its global options.
pub fn resolve(global: &Global, args: args::Compose) -> Result<(Global, Verb), Failure> {
    let args::Compose { project, verb } = args;
    let mut verb = match verb {
        ComposeVerb::Up(args) => Verb::Up(args),
        ComposeVerb::Down(args) => Verb::Down(args),
        ComposeVerb::Config(args) => Verb::Convert(args::Convert { only_checks: global.quiet, ..args }),
        ComposeVerb::Ps(mut args) => {
            // In Compose, `-a` adds containers that have ended, and no other projects.
            args.objects.all_namespaces = false;
            Verb::Ps(args)
        }
        ComposeVerb::Logs(args) => Verb::Logs(args),
        ComposeVerb::Run(args) => Verb::ComposeRun(args::ComposeRun { project: project.clone(), ..args }),
        ComposeVerb::Exec(args) => Verb::Exec(args),
        ComposeVerb::Cp(args) => Verb::Cp(args),
        ComposeVerb::Lifecycle(verb) => Verb::Lifecycle(project.clone(), verb),
        ComposeVerb::Scale(args) => Verb::Scale(args),
    };
    let mut global = global.clone();
    if let Verb::Up(args::Up { project: own, .. })
    | Verb::Down(args::Down { project: own, .. })
    | Verb::Convert(args::Convert { project: own, .. }) = &mut verb
    {
        own.follow(project);
    } else if global.named_namespace().is_none() && !matches!(verb, Verb::ComposeRun(_)) {
        global.namespace = projects::namespace_of(&project)?;
        global.sources.namespace = Some(args::OptionSource::CommandLine);
    }
    Ok((global, verb))
}
