//! `wharf`: the command-line client, and the entry points of the daemons.
//!
//! | module | purpose |
//! |---|---|
//! | `verbs` | one file per command |
//! | `wait` | waiting for rollouts, and the reasons of failures |
//! | `manifests`, `credentials` | the manifests, Compose files and secrets that commands read |
//! | `host`, `demo` | what daemons need of their host; the built-in demo image |
//! | `connect`, `lookup` | connections through the crate `client`; names with two meanings |
//! | `args` | the grammar of the command line, its completion, and the choice of the cluster |
//! | `contexts`, `login` | the user's file with the addresses and tokens of clusters; the login of CI jobs |
//! | `output`, `signals` | tables, JSON and progress; Ctrl-C |
//! | `exit` | errors and exit codes |
//!
//! A module imports only modules in later rows. Start at [`main`], then at the command of interest in `verbs`.

mod args;
mod connect;
mod contexts;
mod credentials;
mod demo;
mod exit;
#[cfg(test)]
mod golden_tests;
mod host;
mod login;
mod lookup;
mod manifests;
mod output;
mod signals;
mod verbs;
mod wait;

use std::process::ExitCode;

use crate::{
    args::{Verb, completion, foreign},
    exit::{Code, Failure, OrFail as _},
};

fn main() -> ExitCode {
    std::sync::LazyLock::force(&output::clock::STARTED);
    // The program of the demo image is not a user command, so the grammar does not have it.
    if std::env::args_os().nth(1).is_some_and(|verb| verb == "hello") {
        return demo::hello::run();
    }
    if verbs::proxy::serve::is_requested() {
        return verbs::proxy::serve::run().unwrap_or_else(report);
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
    ended.unwrap_or_else(report)
}

fn report(failure: Failure) -> ExitCode {
    output::report(&failure.render());
    failure.exit_code().into()
}

fn run(global: &args::Global, verb: Verb) -> Result<ExitCode, Failure> {
    if global.quiet {
        output::be_quiet();
    }
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
    let runtime = runtime.or_fail("the program cannot start")?;
    let result = runtime.block_on(verbs::run(global, verb));
    // A pending read of standard input must not delay the exit.
    runtime.shutdown_background();
    result
}
