//! The program `wharf`: the commands of the crate `cli`, and on Linux also those of the crate `host`.

use std::process::ExitCode;

#[cfg(all(target_os = "linux", feature = "host"))]
fn main() -> ExitCode {
    version::set(env!("WHARF_VERSION"));
    #[cfg(all(target_feature = "crt-static", target_env = "gnu"))]
    host::use_built_in_name_services();
    host::main()
}

#[cfg(not(all(target_os = "linux", feature = "host")))]
fn main() -> ExitCode {
    version::set(env!("WHARF_VERSION"));
    cli::main(cli::run)
}
