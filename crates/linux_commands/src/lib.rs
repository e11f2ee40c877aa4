//! The commands that act on a Linux host: the daemons, `dev`, `join`, `doctor`, `support`, and the recovery of servers.
//!
//! Their grammar is in the crate `cli`, so that the help is the same on all systems. `verbs` has one file per command,
//! and the other modules have what daemons need of their host. Start at [`main`].

mod verbs;

mod allocator;
mod installation;
mod logging;
mod membership;
mod memory;
#[cfg(target_env = "gnu")]
mod name_services;
mod node_name;
mod process_lock;
mod services;

use std::process::ExitCode;

use cli::OrFail as _;

#[cfg(target_env = "gnu")]
pub use name_services::use_built_in_name_services;

/// Runs the program `wharf` with all its commands.
pub fn main() -> ExitCode {
    // The program of the demo image is not a user command, so the grammar does not have it.
    if std::env::args_os().nth(1).is_some_and(|verb| verb == "hello") {
        return hello::run();
    }
    if std::env::args_os().nth(1).is_some_and(|verb| verb == agent::BACKUP_WORKER) {
        return agent::run_backup_worker()
            .or_fail("only agents start this process")
            .unwrap_or_else(cli::fail);
    }
    if verbs::proxy::is_requested() {
        return verbs::proxy::run().unwrap_or_else(cli::fail);
    }
    cli::main(verbs::run)
}
