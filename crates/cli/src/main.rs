//! `wharf`: the command-line client, and the entry points of the daemons.
//!
//! | modules | purpose |
//! |---|---|
//! | `args`, `target` | the grammar of the command line |
//! | `foreign`, `completion` | the equivalents of commands of other tools, and completion in shells |
//! | `verbs` | one file per command |
//! | `connection_target`, `contexts` | the choice of the cluster |
//! | `connect`, `server_pool`, `retry`, `watch` | connections that survive the loss of a server |
//! | `exec_stream` | streams to containers |
//! | `query`, `cluster_status`, `value_sets` | status requests and their decoded answers |
//! | `wait`, `nodes`, `last_log_lines` | waiting for rollouts and nodes, and the reasons of failures |
//! | `output`, `exit` | tables, JSON, progress, errors and exit codes |
//! | `manifests`, `subfolders`, `membership`, `key_files`, `docker_logins`, `hidden_input` | input, and files that commands read and write |
//! | `services`, `process_lock`, `memory` | what daemons need of their host |
//! | `demo_image`, `hello` | the built-in demo image and its program |
//!
//! Start at [`main`], then at the command of interest in `verbs`.

mod args;
mod cluster_status;
mod completion;
mod connect;
mod connection_target;
mod contexts;
mod demo_image;
mod docker_logins;
mod exec_stream;
mod exit;
mod foreign;
#[cfg(test)]
mod golden_tests;
mod hello;
mod hidden_input;
mod key_files;
mod last_log_lines;
mod manifests;
mod membership;
mod memory;
mod namespaces;
mod nodes;
mod output;
mod ports;
mod process_lock;
mod query;
mod retry;
mod same_images;
mod server_pool;
mod services;
mod subfolders;
mod target;
mod value_sets;
mod verbs;
mod wait;
mod watch;

use std::process::ExitCode;

use mimalloc::MiMalloc;

use crate::{
    args::Verb,
    exit::{Code, Failure},
};

/// Servers allocate requests on one thread and free them on another. With the C library's allocator, a server handles a
/// quarter fewer writes per second (`bench writes`). This allocator costs an idle agent about a megabyte.
#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;

fn main() -> ExitCode {
    // The program of the demo image is not a user command, so the grammar does not have it.
    if std::env::args_os().nth(1).is_some_and(|verb| verb == "hello") {
        return hello::run();
    }
    clap_complete::CompleteEnv::with_factory(completion::grammar).var(verbs::completion::VARIABLE).complete();
    let args = match args::Args::read() {
        Ok(args) => args,
        Err(error) => {
            let error =
                foreign::improve(error, std::env::args_os().map(|word| word.to_string_lossy().into_owned()));
            let is_exec = args::Args::is_exec(std::env::args_os());
            return exit::usage(&error, if is_exec { Code::NotRun } else { Code::UsageOrConnection });
        }
    };
    let ended = match args.verb {
        // Daemons set up their process before any thread exists.
        Verb::Agent(agent) => verbs::agent::run(agent),
        Verb::Server(server) => verbs::server::run(server),
        verb => run(&args.global, verb),
    };
    match ended {
        Ok(code) => code,
        Err(failure) => failure.report(),
    }
}

fn run(global: &args::Global, verb: Verb) -> Result<ExitCode, Failure> {
    if global.quiet {
        output::be_quiet();
    }
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
    let runtime = runtime.map_err(|error| Failure::new("the program cannot start").caused_by(error))?;
    let result = runtime.block_on(verbs::run(global, verb));
    // A pending read of standard input must not delay the exit.
    runtime.shutdown_background();
    result
}
