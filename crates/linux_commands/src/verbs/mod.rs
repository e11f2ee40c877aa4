//! The commands that need Linux, with one file per command.

mod agent;
mod dev;
mod doctor;
mod join;
pub mod proxy;
mod recovery;
mod server;
mod step;
mod support;

use std::process::ExitCode;

use cli::{
    Failure,
    args::{Cluster, Global, Verb, hosts::Host},
    block_on,
};

/// Runs a command, or passes it to the crate `cli`.
pub fn run(global: &Global, verb: Verb) -> Result<ExitCode, Failure> {
    let code = match verb {
        // Daemons set up their process before any thread exists.
        Verb::Agent(args) => return agent::run(args),
        Verb::Server(args) => return server::run(args),
        Verb::Dev(args) => block_on(dev::run(global, args))?,
        Verb::Join(args) if args.with_agent => block_on(join::join_in_both_roles(global, args))?,
        Verb::Join(args) => block_on(join::join(args))?,
        Verb::Host(Host::Step) => block_on(step::run(global))?,
        Verb::Host(Host::Uninstall) => crate::installation::remove().map(|()| cli::Code::Done)?,
        Verb::Cluster(Cluster::Init(args)) => block_on(join::init(global, args))?,
        Verb::Cluster(Cluster::Restore(args)) => recovery::restore(args)?,
        Verb::Cluster(Cluster::Recover(args)) => recovery::recover(args)?,
        Verb::Cluster(Cluster::Lock(args)) => recovery::lock(args)?,
        Verb::Doctor(args) => doctor::run(args)?,
        Verb::Support(args) => block_on(support::run(global, args))?,
        verb => return cli::run(global, verb),
    };
    Ok(code.into())
}
