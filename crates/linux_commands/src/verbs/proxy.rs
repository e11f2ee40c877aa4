//! `wharf proxy serve`: the process of a node's proxy, which only agents start.
//!
//! It runs without building the grammar of all commands, which would stay in the memory of the process.

use std::{path::PathBuf, process::ExitCode};

use clap::{Parser, ValueEnum as _};
use cli::{Code, Failure, LogFormat, OrFail as _};

use crate::logging;

const WORDS: [&str; 2] = ["proxy", "serve"];

/// Run the proxy of a node. Its agent does this when a service has a route
#[derive(Debug, Parser)]
#[command(bin_name = "wharf proxy serve")]
struct Serve {
    /// Log format
    #[arg(long, value_name = "FORMAT", default_value = "text")]
    log_format: LogFormat,
    /// Folder of the access log
    #[arg(value_name = "DIR")]
    access_log: PathBuf,
}

/// Returns the arguments with which an agent starts the proxy, without the folder of the access log.
pub(crate) fn arguments(format: LogFormat) -> Vec<String> {
    let format = format.to_possible_value().map(|value| format!("--log-format={}", value.get_name()));
    WORDS.map(str::to_owned).into_iter().chain(format).collect()
}

/// Whether the command line of this process is that of the proxy.
pub(crate) fn is_requested() -> bool {
    std::env::args_os().skip(1).take(WORDS.len()).eq(WORDS)
}

pub(crate) fn run() -> Result<ExitCode, Failure> {
    let args = Serve::parse_from(std::env::args_os().skip(WORDS.len()));
    close_inherited_files().or_fail("the proxy cannot start")?;
    logging::start(args.log_format);
    supervision::exit_on_panic();
    agent::proxy::serve(&args.access_log).or_fail("the proxy cannot start")?;
    Ok(Code::Done.into())
}

/// Closes the descriptors that the agent has inherited itself. An open directory would lead out of the proxy's root.
fn close_inherited_files() -> std::io::Result<()> {
    let names = std::fs::read_dir("/proc/self/fd")?.flatten().map(|entry| entry.file_name());
    let open: Vec<i32> = names.filter_map(|name| name.to_str()?.parse().ok()).collect();
    for descriptor in open.into_iter().filter(|descriptor| *descriptor > libc::STDERR_FILENO) {
        // Fails for the descriptor of the listing, which is closed already.
        let _ = nix::unistd::close(descriptor);
    }
    Ok(())
}
