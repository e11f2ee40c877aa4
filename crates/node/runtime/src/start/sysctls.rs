//! Sets the kernel parameters of a container's namespaces.
//!
//! The kernel selects the namespace by the writing process, and lets only its owner write. A joined network namespace
//! belongs to the host, so the launcher's fork sets its parameters. The container's first process sets all others.

use std::os::fd::AsFd;

use oci_spec::runtime::LinuxNamespaceType;
use rustix::fs::{Mode, OFlags, ResolveFlags};

use super::filesystems;
use crate::failure::{At, Failure, Step};
use crate::plan::Plan;
use crate::sys;

/// In the launcher's fork, while it is in the namespaces that the container joins.
pub(super) fn set_joined(plan: &Plan) -> Result<(), Failure> {
    set(plan.sysctls.iter().filter(|(name, _)| is_joined(plan, name)).collect())
}

/// In the container's first process.
pub(super) fn set_own(plan: &Plan) -> Result<(), Failure> {
    set(plan.sysctls.iter().filter(|(name, _)| !is_joined(plan, name)).collect())
}

fn is_joined(plan: &Plan, name: &str) -> bool {
    let kind = if name.starts_with("net.") { LinuxNamespaceType::Network } else { LinuxNamespaceType::Ipc };
    plan.namespaces.joins(kind)
}

/// Writes through a new, detached procfs, so that a fake `/proc` of the image or a volume has no effect
/// (CVE-2025-52881).
fn set(sysctls: Vec<&(String, String)>) -> Result<(), Failure> {
    if sysctls.is_empty() {
        return Ok(());
    }
    let proc = filesystems::make("proc", &[], 0).at(Step::Sysctl, "proc")?;
    for (name, value) in sysctls {
        let path = format!("sys/{}", name.replace('.', "/"));
        let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS | ResolveFlags::NO_XDEV;
        let flags = OFlags::WRONLY | OFlags::CLOEXEC;
        let file = rustix::fs::openat2(&proc, path, flags, Mode::empty(), resolve).at(Step::Sysctl, name);
        let subject = format_args!("{name} = {value}");
        let written = sys::write_all(file.map_err(explain)?.as_fd(), value.as_bytes());
        written.at(Step::Sysctl, subject).map_err(explain)?;
    }
    Ok(())
}

fn explain(failure: Failure) -> Failure {
    let reason = match failure.errno {
        Some(libc::ENOENT | libc::EACCES) => {
            "this kernel has no such parameter for single containers; check its name, or set it on the host"
        }
        Some(libc::EINVAL) => "the kernel refuses this value",
        _ => return failure,
    };
    Failure { reason: reason.to_owned(), ..failure }
}
