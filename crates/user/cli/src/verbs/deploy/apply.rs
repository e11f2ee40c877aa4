//! `wharf apply`: prints the planned changes, applies the manifests, and prunes. Start at [`deploy`].

pub mod checkouts;
mod commits;
pub mod deployed;
mod earlier_routes;
mod earlier_volumes;
mod execution;
pub mod home;
pub mod local_data;
mod older_servers;
pub mod origin;
pub mod owners;
mod projects;
mod running_mounts;
mod sharing;

use client::{
    Client,
    deploy::Deployment,
    text::{lines, one_line},
};
pub use client::{
    amend::Expected,
    deploy::{ANNOTATION, Ownership},
};
use manifest::Manifests;
use owo_colors::OwoColorize;
use proto::v1;

use crate::{
    args::{self, Global, ManifestFiles, Waiting},
    connect::connect,
    exit::{Code, Failure},
    manifests,
    output::{
        eprint,
        plan::{self, Detail},
        ports, say, warn_of,
    },
    wait::WaitTarget,
};

pub use deployed::Deployed;

pub use projects::{Prepared, deploy, orphan_warning, prepare, preview, start};

pub async fn run(global: &Global, args: args::Apply) -> Result<Code, Failure> {
    let ownership = Ownership {
        is_atomic: args.atomic,
        refuses_older: args.refuse_older,
        ..Ownership::from(&args.manifests)
    };
    let output = args.result.reserve(args.dry_run)?;
    let mut input = manifests::read_named(global, args.manifests).await?;
    input.output = output;
    input.consent = args.consent;
    input.defers_first_pushes = true;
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
    Ok(execution::show_and_apply(client, &mut deployment, None).await?.targets())
}

pub fn print_warnings(Deployment { plan, warnings, started_later, .. }: &Deployment) -> Result<(), Failure> {
    for service in plan.declared_services() {
        let of_script = service.script_note().filter(|_| !started_later.contains(&service.key));
        eprint(&lines(service.notes().into_iter().chain(of_script)));
        eprint(&lines(
            service.result.notes.iter().map(|it| one_line(&format!("note: {} {it}", service.key))),
        ));
        warn_of(&service.database_warnings());
        if let Some(((_, running), new)) = service.before().zip(service.spec()) {
            warn_of(deploy_planner::variables::erased(&service.key, running, &new.template).as_slice());
        }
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

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    /// Returns the changes without applying them.
    DryRun,
    Apply,
}
