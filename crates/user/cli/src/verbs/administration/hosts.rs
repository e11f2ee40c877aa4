//! `wharf host` and `wharf cluster upgrade`: changes of hosts over SSH.
//!
//! Each command sends the program to the hosts (`programs`, `remote`), examines them, shows a plan, and lets that
//! program execute [`host_planner::steps`]. Plans follow only from the hosts and the cluster, so a repeated command continues an
//! interrupted one. Start at `add`.

mod add;
mod list;
mod loss;
mod reboot;
mod remove;
pub mod upgrade;

pub mod guests;

mod departure;

mod cluster;
mod programs;
mod remote;

use std::io::{IsTerminal as _, stdin};

use client::text::{lines, one_line};
use tokio::{io, net::TcpStream};

use crate::{
    args::{
        Global,
        hosts::{Host, Options},
    },
    exit::{Code, Failure, OrFail as _},
    output::print,
};

pub async fn run(global: &Global, verb: Host) -> Result<Code, Failure> {
    match verb {
        Host::Add(args) => add::run(global, args).await,
        Host::Ls { list } => list::run(global, &list).await,
        Host::Rm { host, options } => remove::run(global, &host, &options).await,
        Host::Reboot(args) => reboot::run(global, args).await,
        Host::Loss { hosts, format } => loss::run(global, hosts, &format.output).await,
        Host::Relay { server } => {
            relay(&server).await.or_fail(format!("no server answers at {server}")).map(|_| Code::Done)
        }
        Host::Uninstall | Host::Step => Err(crate::verbs::needs_linux()),
    }
}

async fn relay(server: &str) -> io::Result<u64> {
    let stream = TcpStream::connect(server).await?;
    stream.set_nodelay(true)?;
    let ((mut from, mut to), mut input, mut output) = (stream.into_split(), io::stdin(), io::stdout());
    tokio::select! {
        ended = io::copy(&mut input, &mut to) => ended,
        ended = io::copy(&mut from, &mut output) => ended,
    }
}

/// Shows a plan, and returns whether to carry it out. Fails with all obstacles, if there are any.
fn approve(plan: &[String], obstacles: Vec<String>, options: &Options) -> Result<bool, Failure> {
    refuse(obstacles)?;
    print(&lines(plan.iter().map(|line| one_line(line))))?;
    if !options.dry_run && !options.yes && stdin().is_terminal() {
        crate::verbs::confirm::confirm()?;
    }
    Ok(!options.dry_run)
}

fn refuse(obstacles: Vec<String>) -> Result<(), Failure> {
    if obstacles.is_empty() {
        Ok(())
    } else {
        Err(obstacles.into_iter().fold(Failure::new("nothing was changed"), Failure::because))
    }
}

/// Returns a failure as one of several causes.
fn as_cause(failure: &Failure) -> String {
    let client::Error { message, causes, help, .. } = failure.error();
    Vec::from_iter([message].into_iter().chain(causes).chain(help).map(String::as_str)).join("\n")
}
