//! The program `wharf`: the commands of the crate `cli`, and on Linux also those of the crate `host`.

use std::process::ExitCode;

#[cfg(target_os = "linux")]
fn main() -> ExitCode {
    host::main()
}

#[cfg(not(target_os = "linux"))]
fn main() -> ExitCode {
    cli::main(cli::run)
}
