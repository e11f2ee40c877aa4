//! `wharf apply`, and the parts of all deploys that need the cluster or this machine.
//!
//! A command loads its files, collects the [`facts`], and gets a plan from [`deploy_planner`]. Start at [`Deploy`].

mod execution;
mod steps;

mod commits;
pub mod edits;
pub mod facts;
mod local;
mod new_volumes;

pub use client::amend::Expected;
use client::{
    Client,
    deploy::{Deployment, Ownership},
    text::{lines, one_line},
};
use deploy_planner::Options;
use manifest::Manifests;
use proto::v1;

pub use self::steps::{Deploy, Manner};
use super::release;
use crate::{
    args::{self, Global, ManifestFiles},
    connect::connect,
    exit::{Code, Failure},
    manifests,
    output::{eprint, ports, warn_of},
    verbs::confirm::allow_downgrades,
    wait::WaitTarget,
};

pub async fn run(global: &Global, args: args::Apply) -> Result<Code, Failure> {
    let options = Options {
        is_dry_run: args.dry_run,
        atomic: args.atomicity.atomic,
        refuse_older: args.refuse_older,
        ..options(&args.manifests)
    };
    let manner = Manner {
        consent: args.consent,
        application: args.manifests.application.clone(),
        waiting: args.waiting,
        atomicity: args.atomicity,
        output: args.result.reserve(args.dry_run)?,
        ends_with_deploy: true,
        ..Manner::default()
    };
    let input = manifests::read_named(global, args.manifests).await?;
    let client = &mut connect(global).await?;
    allow_downgrades(client, &args.downgrade, [], !args.dry_run && !args.consent.yes);
    if !args.dry_run {
        release::await_deletions(client, &input.manifests, manner.waiting.timeout).await?;
    }
    Deploy::plan(client, &input, &options, manner).await?.run().await
}

pub(super) fn options(args: &ManifestFiles) -> Options {
    Options {
        pull: args.pull.policy(),
        build: true,
        no_build: args.no_build,
        change_mounts: args.change_mounts,
        take_over: args.take_over,
        prune: args.prune,
        ..Options::default()
    }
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
