//! `wharf apply`: prints the planned changes, applies the manifests, and prunes. Start at [`deploy`].

mod checkouts;
mod commits;
pub mod deployed;
mod earlier_routes;
mod earlier_volumes;
pub mod local_data;
mod older_servers;
pub mod origin;
mod projects;
mod running_mounts;
mod sharing;

use std::{collections::BTreeSet, fmt::Display, time::Instant};

use client::{
    Client,
    deploy::{Deployment, Plan},
    text::{lines, one_line},
};
pub use client::{
    amend::Expected,
    deploy::{ANNOTATION, Ownership},
};
use manifest::Manifests;
use model::ServiceKey;
use owo_colors::OwoColorize;
use proto::v1;

use super::{previews, release};
use crate::{
    args::{self, Global, ManifestFiles, Waiting},
    connect::connect,
    exit::{Code, Failure},
    manifests,
    output::{
        eprint,
        plan::{self, Detail},
        ports, report, say,
    },
    wait::{self, WaitTarget},
};

pub use deployed::Deployed;

pub use projects::{deploy, orphan_warning, prepare, preview, start};

pub async fn run(global: &Global, args: args::Apply) -> Result<Code, Failure> {
    let ownership = Ownership { is_atomic: args.atomic, ..Ownership::from(&args.manifests) };
    let mut input = manifests::read_named(global, args.manifests)?;
    input.consent = args.consent;
    let client = &mut connect(global).await?;
    if !args.dry_run {
        return deploy(
            client,
            input,
            &ownership,
            &Waiting { wait: args.waiting.wait || args.atomic, ..args.waiting },
        )
        .await;
    }
    dry_run(client, input, &ownership).await
}

/// Prints the changes of an apply without making them.
pub async fn dry_run(
    client: &mut Client,
    input: manifests::Input,
    ownership: &Ownership,
) -> Result<Code, Failure> {
    let deployment = preview(client, input, ownership).await?;
    say(plan::describe(&deployment, Detail::Fields).trim_end());
    print_warnings(&deployment)?;
    say("dry run: nothing was changed".dimmed());
    Ok(Code::Done)
}

/// Prints the changes and applies them. Returns the targets to wait for. `expected` is the service that the manifests
/// change, if they were made from it.
pub async fn apply(
    client: &mut Client,
    manifests: Manifests,
    expected: Option<Expected>,
) -> Result<Vec<WaitTarget>, Failure> {
    let mut deployment = Deployment::plan(client, manifests, &Ownership::default(), expected, &[]).await?;
    Ok(show_and_apply(client, &mut deployment).await?.targets())
}

/// Prints the plan and applies it, without pruning. Returns the completed changes.
async fn show_and_apply(client: &mut Client, deployment: &mut Deployment) -> Result<Plan, Failure> {
    let text = plan::describe(deployment, Detail::Summary);
    if !text.is_empty() {
        say(text.trim_end());
    }
    print_warnings(deployment)?;
    let done = deployment.apply(client).await?;
    done.namespaces.iter().map(plan::namespace_done).for_each(say);
    for (set, result) in &done.value_sets {
        say(format_args!("{} {}", set.key, plan::coloured(result.outcome())));
    }
    done.services.iter().map(plan::done).for_each(say);
    let namespaces = done.declarations().iter().map(|object| object.key().namespace().clone()).collect();
    previews::note_expiry(client, namespaces).await;
    Ok(done)
}

/// Applies the manifests and then prunes. With `--wait`, it prunes only after all rollouts have succeeded.
async fn execute(
    client: &mut Client,
    mut deployment: Deployment,
    ownership: &Ownership,
    waiting: &Waiting,
    only_started: &BTreeSet<ServiceKey>,
) -> Result<Code, Failure> {
    let done = show_and_apply(client, &mut deployment).await?;
    let began = Instant::now();
    let targets = done.targets().into_iter().map(|target| match target {
        WaitTarget::Runs { service, generation, revision } if only_started.contains(&service) => {
            WaitTarget::Starts { service, generation, revision }
        }
        target => target,
    });
    let result = wait::if_requested(client, targets.collect(), waiting).await;
    match result {
        Ok(code) if release::has_failed(code) && ownership.is_atomic => {
            return release::take_back(client, &done, code, waiting).await;
        }
        Ok(code) if release::has_failed(code) => release::advise(&done),
        Ok(_) | Err(_) => {}
    }
    if deployment.deletions().next().is_none() {
        return result;
    }
    if !matches!(result, Ok(Code::Done)) {
        report(match result {
            Ok(Code::AwaitsPromotion) => "nothing was pruned; repeat the command after the promotion\n",
            Ok(_) | Err(_) => "nothing was pruned, because the apply has not succeeded\n",
        });
        return result;
    }
    let help = "the manifests were applied; repeat the command to delete the listed objects";
    let pruned = deployment.prune(client).await.map_err(|error| error.help(help))?;
    pruned.describe_kept(&deployment.known).lines().for_each(say);
    let mut targets = Vec::new();
    for key in &pruned.deleted {
        let state = if key.as_service().is_some() { "is being deleted" } else { "deleted" };
        say(format_args!("{} {state}", deployment.known.name(key)));
        targets.extend(key.as_service().map(|service| WaitTarget::Gone { service: service.clone() }));
    }
    let timeout = waiting.timeout.saturating_sub(began.elapsed());
    wait::if_requested(client, targets, &Waiting { timeout, ..*waiting }).await
}

pub fn print_warnings(Deployment { plan, warnings, started_later, .. }: &Deployment) -> Result<(), Failure> {
    for service in plan.declared_services() {
        let of_script = service.script_note().filter(|_| !started_later.contains(&service.key));
        eprint(&lines(service.notes().into_iter().chain(of_script)));
        warn_of(&service.database_warnings());
        warn_of(&Vec::from_iter(service.result.warnings.iter().map(|it| format!("{}: {it}", service.key))));
    }
    let results: Vec<v1::ApplyResult> = plan.declared_services().map(|it| it.result.clone()).collect();
    warn_of(&ports::node_conflicts(&results)?);
    warn_of(&ports::blocking_firewalls(&results));
    warn_of(ports::unchecked_nodes(&results).as_slice());
    warn_of(&plan.warnings());
    warn_of(warnings);
    Ok(())
}

impl From<&ManifestFiles> for Ownership {
    fn from(args: &ManifestFiles) -> Ownership {
        Ownership { prune: args.prune, application: args.application.clone(), ..Ownership::default() }
    }
}

pub fn warn_of<T: Display>(obstacles: &[T]) {
    for obstacle in obstacles {
        report(&format!("{} {}\n", "warning:".yellow().bold(), one_line(&obstacle.to_string())));
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    /// Returns the changes without applying them.
    DryRun,
    Apply,
}
