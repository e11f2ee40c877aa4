//! Runs programs and functions inside the network namespace of a sandbox.
//!
//! A program in a sandbox has its own address, default route and host name, so to others it looks like a host. `wharf
//! dev --nodes` creates its hosts this way.

use std::{
    fs::File,
    io,
    os::{fd::AsFd, unix::process::CommandExt},
    path::Path,
    process::Command,
    thread,
};

use rustix::{
    system::sethostname,
    thread::{LinkNameSpaceType, UnshareFlags, move_into_link_name_space, unshare_unsafe},
};

/// Makes `command` start its process in the network namespace at `netns` and with this host name, each time it is
/// spawned. The calling process is not changed.
pub fn run_in_namespace(command: &mut Command, netns: &Path, host_name: &str) -> io::Result<()> {
    let namespace = File::open(netns)?;
    let host_name = host_name.to_owned();
    let enter = move || {
        move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network))?;
        // SAFETY: this unshares the UTS namespace only, which affects neither memory nor descriptors.
        unsafe { unshare_unsafe(UnshareFlags::NEWUTS) }?;
        Ok(sethostname(host_name.as_bytes())?)
    };
    // SAFETY: between fork and exec, the closure only makes three system calls, with memory that was allocated before.
    unsafe { command.pre_exec(enter) };
    Ok(())
}

/// Runs `work` in the network namespace at `netns`, in a separate thread, and waits for it.
pub fn call_in_namespace<T: Send>(netns: &Path, work: impl FnOnce() -> T + Send) -> io::Result<T> {
    let namespace = File::open(netns)?;
    thread::scope(|scope| {
        let visitor =
            thread::Builder::new().name("wharf-visit-scoped".to_string()).spawn_scoped(scope, || {
                move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network))?;
                Ok(work())
            })?;
        visitor.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}
