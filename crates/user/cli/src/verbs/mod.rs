//! The commands of the CLI, with one file per command.

mod add;
pub mod apply;
mod audit;
mod authority;
mod backup;
mod backups;
mod cluster;
pub mod completion;
mod confirm;
mod context;
mod convert;
mod cp;
mod delete;
mod describe;
mod destination;
pub mod dev;
mod diff;
mod dns_records;
mod edit;
mod events;
mod exec;
mod explain;
mod get;
pub mod hosts;
mod image;
mod job;
mod logs;
mod maintenance;
mod man;
mod members;
mod modify;
mod node;
mod notify;
mod oidc;
mod port_forward;
mod previews;
mod project;
mod proxy;
mod rebalance;
mod registry;
mod release;
mod rollout;
mod run;
mod scale;
pub mod status;
mod token;
mod top;
pub mod ui;
mod value_set;
mod version;
mod volume;
mod whoami;

use std::process::ExitCode;

use model::ValueSetKind;

use crate::{
    args::{self, Global, Kind, KindName, Output, SelectedObjects, Verb},
    connect::{connect, connect_for},
    exit::{Code, Failure},
    output::{be_quiet, format, print},
};

/// Runs a command of a user. Commands that read manifests connect after reading them, so that errors in
/// files are reported without a server.
pub async fn run(global: &Global, verb: Verb) -> Result<ExitCode, Failure> {
    destination::announce(global);
    if matches!(verb, Verb::Run(_)) {
        // The output belongs to the command.
        be_quiet();
    }
    let in_folder = project::folder::options(global, &verb).await;
    let global = in_folder.as_ref().unwrap_or(global);
    let is_in_namespace = project::folder::names_objects(&verb) || matches!(verb, Verb::Status(_));
    let code = match verb {
        Verb::Apply(args) => apply::run(global, args).await?,
        Verb::Diff(args) => diff::run(global, args).await?,
        Verb::Convert(args) => convert::run(global, &args)?,
        Verb::Add { block } => add::run(block)?,
        Verb::Up(args) => return project::up(global, args).await,
        Verb::Down(args) => project::down(global, args).await?,
        Verb::Compose(args) => return Box::pin(project::compose(global, args)).await,
        Verb::Get(args) => {
            let args::Get { kind: KindName { kind, name }, mut objects } = args;
            objects.names.splice(0..0, name);
            list(global, kind, objects).await?
        }
        Verb::Status(format) => {
            status::run(&mut connect(global).await?, global.named_namespace(), &format.output).await?
        }
        Verb::Ui(args) => ui::run(global, args).await?,
        Verb::Ps(args) => list(global, Kind::Replicas, args.objects).await?,
        Verb::Top(args) => top::run(&mut connect(global).await?, global, args).await?,
        Verb::Describe(args) => {
            describe::run(&mut connect_for(global, args.stale.consistency()).await?, global, args).await?
        }
        Verb::Inspect(mut args) => {
            if !args.format.output.is_data() {
                args.format.output = Output::Json;
            }
            describe::run(&mut connect_for(global, args.stale.consistency()).await?, global, args).await?
        }
        Verb::Explain(args) => explain::run(args.field.as_deref())?,
        Verb::Set(args) => modify::run(&mut connect(global).await?, global, args).await?,
        Verb::Edit(args) => edit::run(&mut connect(global).await?, global, args).await?,
        Verb::Delete(args) => delete::run(global, args).await?,
        Verb::Rm(args) => delete::run(global, args.into()).await?,
        Verb::Scale(args) => scale::run(global, args).await?,
        Verb::Logs(args) => logs::run(&mut connect(global).await?, global, args).await?,
        Verb::Exec(args) => return exec::run(global, args).await,
        Verb::Run(args) => return run::run(global, args).await,
        Verb::Job(verb) => job::run(&mut connect(global).await?, global, verb).await?,
        Verb::Cp(args) => cp::run(&mut connect(global).await?, global, args).await?,
        Verb::PortForward(args) => port_forward::run(&mut connect(global).await?, global, args).await?,
        Verb::Restart(args) => rollout::restart(&mut connect(global).await?, global, args).await?,
        Verb::Rebalance(args) => rebalance::run(global, args).await?,
        Verb::Wait(args) => rollout::wait_for(&mut connect(global).await?, global, args).await?,
        Verb::Rollout(args) => {
            rollout::run(&mut connect_for(global, args.consistency()).await?, global, args).await?
        }
        Verb::Maintenance(verb) => maintenance::run(&mut connect(global).await?, global, verb).await?,
        Verb::Proxy(verb) => proxy::run(&mut connect(global).await?, verb).await?,
        Verb::Events(args) => {
            events::run(&mut connect_for(global, args.stale.consistency()).await?, global, args).await?
        }
        Verb::Audit(args) => audit::run(&connect(global).await?, global, args).await?,
        Verb::Config(verb) => value_set::run(global, ValueSetKind::Config, verb).await?,
        Verb::Secret(verb) => value_set::run(global, ValueSetKind::Secret, verb).await?,
        Verb::Volume(verb) => volume::run(global, verb).await?,
        Verb::Backup(args) => backups::run(global, args).await?,
        Verb::Image(args) => image::run(global, args).await?,
        Verb::Registry(verb) => registry::run(global, verb).await?,
        Verb::Node(args) => node::run(&mut connect(global).await?, args).await?,
        Verb::Drain(mut drain) => {
            drain.wait = true;
            node::run(&mut connect(global).await?, args::Node::Drain(drain)).await?
        }
        Verb::Cordon(args) => node::run(&mut connect(global).await?, args::Node::Cordon(args)).await?,
        Verb::Uncordon(args) => node::run(&mut connect(global).await?, args::Node::Uncordon(args)).await?,
        Verb::Token(verb) => token::run(global, verb).await?,
        Verb::Notify(verb) => notify::run(global, verb).await?,
        Verb::Oidc(verb) => oidc::run(global, verb).await?,
        Verb::Login => oidc::login(global).await?,
        Verb::Whoami(format) => whoami::run(&mut connect(global).await?, &format.output).await?,
        Verb::Context(verb) => context::run(verb)?,
        Verb::Host(verb) => Box::pin(hosts::run(global, verb)).await?,
        Verb::Cluster(verb) => cluster::run(global, verb).await?,
        Verb::Schema => {
            print(&format::json(&manifest::schema())?)?;
            Code::Done
        }
        Verb::Completion { shell } => completion::run(shell)?,
        Verb::Man { folder } => man::run(&folder)?,
        Verb::Version(format) => version::run(global, &format.output).await?,
        Verb::Server(_)
        | Verb::Agent(_)
        | Verb::Dev(_)
        | Verb::Join(_)
        | Verb::Doctor(_)
        | Verb::Support(_) => return Err(needs_linux()),
    };
    if is_in_namespace {
        previews::note_expiry_of_arguments(global).await;
    }
    Ok(code.into())
}

async fn list(global: &Global, kind: Kind, objects: SelectedObjects) -> Result<Code, Failure> {
    get::run(&mut connect_for(global, objects.stale.consistency()).await?, global, kind, objects).await
}

/// Returns the error for the commands of the crate `linux_commands`, which get here only on other systems than Linux.
fn needs_linux() -> Failure {
    Failure::new("this command works only on Linux, because it acts on a host of a cluster")
        .help("run it on that host; to use a cluster from this machine, see `wharf context add --help`")
}
