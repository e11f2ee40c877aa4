//! `wharf server`: runs a server of the control plane until it is told to stop.

use std::process::ExitCode;

use cli::{Code, Failure, OrFail as _, Signals, args, read_passphrase};
use model::Millis;
use raft_log::data_keys::UnlockSource;
use tokio::signal::unix::SignalKind;

use crate::{membership::Membership, memory};

/// Shorter lifetimes leave no time for renewals and clock differences.
const MIN_CERTIFICATE_LIFETIME: Millis = Millis(6_000);

pub fn run(args: args::Server) -> Result<ExitCode, Failure> {
    crate::logging::start_without_blocking(args.log.format).or_fail("the server cannot start")?;
    supervision::exit_on_panic();
    memory::disable_huge_pages();
    if args.supervised {
        end_with_parent()?;
    }
    raise_descriptor_limit();
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(workers()).enable_all().build();
    let runtime = runtime.or_fail("the server cannot start")?;
    let unlock = unlock_source(args.data_keys)?;
    let lifetime = Millis::from(args.certificate_lifetime);
    if lifetime < MIN_CERTIFICATE_LIFETIME {
        return Err(Failure::new(format!(
            "--certificate-lifetime {lifetime} is below the minimum of {MIN_CERTIFICATE_LIFETIME}"
        )));
    }
    let remote = Membership::read(&args.data)?.map(|known| known.remote(&args.data, lifetime)).transpose()?;
    let remote = remote.map(|remote| server::cluster::local_member::MemberConfig {
        also_known_as: args.also_known_as,
        ..remote
    });
    let config = server::Config {
        data_dir: args.data,
        socket: args.listen,
        unlock,
        audit_log: args.audit_log,
        member: remote,
        loopback: args.loopback,
    };
    runtime.spawn(memory::release_code_pages());
    let result = runtime.block_on(async { server::run(config, stop_signal()).await });
    runtime.shutdown_background();
    result.or_fail("the server ended")?;
    Ok(Code::Done.into())
}

/// Returns the number of threads that serve connections. One processor remains free for the event loop and the log
/// writer. Additional threads would only cause context switches.
fn workers() -> usize {
    std::thread::available_parallelism().map_or(1, |processors| (processors.get() - 1).clamp(1, 4))
}

/// Raises the limit of open files to its maximum. Each agent needs a descriptor, and the usual limit of 1,024 exists
/// only for programs that use select(2).
fn raise_descriptor_limit() {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let limit = getrlimit(Resource::Nofile);
    let raised = Rlimit { current: limit.maximum, maximum: limit.maximum };
    if let Err(error) = setrlimit(Resource::Nofile, raised) {
        tracing::warn!(%error, "cannot raise the limit of open files");
    }
}

/// Completes at SIGTERM or SIGINT.
pub async fn stop_signal() {
    let Ok(mut signals) = Signals::ctrl_c_or(&[SignalKind::terminate()]) else {
        tracing::error!("signals cannot be received; only SIGKILL will end this process");
        return std::future::pending().await;
    };
    signals.next().await;
    // A further signal must not cut the shutdown short.
    std::mem::forget(signals);
}

/// Requests SIGTERM from the kernel when the parent process ends, so that no daemon outlives `wharf dev`.
pub fn end_with_parent() -> Result<(), Failure> {
    use rustix::process::{Signal, set_parent_process_death_signal};
    set_parent_process_death_signal(Some(Signal::TERM)).or_fail("this process cannot be tied to its parent")
}

/// Returns the secret that the options name for the data keys.
pub fn unlock_source(keys: args::DataKeys) -> Result<UnlockSource, Failure> {
    match (keys.passphrase_file, keys.key_file) {
        (Some(path), _) => Ok(UnlockSource::Passphrase(read_passphrase(&path)?.into())),
        (None, Some(path)) => Ok(UnlockSource::KeyFile(path)),
        (None, None) => Ok(UnlockSource::Beside),
    }
}
