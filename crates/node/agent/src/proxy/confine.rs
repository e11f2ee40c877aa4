//! Removes the privileges of a proxy process, which parses requests from the internet.
//!
//! Afterwards the process has a user id of its own and no capabilities, and cannot gain any. Its root directory is
//! that of the access log, so it can open no other file.

use std::{
    fs, io,
    os::unix::fs::{DirBuilderExt as _, chown},
    path::Path,
};

use rustix::{
    process::{DumpableBehavior, Gid, Uid, chdir, chroot, set_dumpable_behavior, setsid},
    thread::{
        CapabilitySet, CapabilitySets, set_capabilities, set_name, set_no_new_privs, set_thread_groups,
        set_thread_res_gid, set_thread_res_uid,
    },
};

use crate::proxy_identity::{PROCESS_NAME, USER_ID};

/// A directory that exists even if the disk is full, and that leads to no other file.
const EMPTY_ROOT: &str = "/proc/self/fdinfo";

/// Confines this process, which must have a single thread. Returns the directory of the access log, as the process
/// sees it afterwards, or the reason why there is none.
pub(super) fn confine(access_log_dir: &Path) -> io::Result<io::Result<&'static Path>> {
    // Signals of a terminal to the agent must not reach the proxy.
    setsid()?;
    set_name(PROCESS_NAME)?;
    let prepared = prepare(access_log_dir);
    chroot(if prepared.is_ok() { access_log_dir } else { Path::new(EMPTY_ROOT) })?;
    chdir("/")?;
    let (user, group, none) = (Uid::from_raw(USER_ID), Gid::from_raw(USER_ID), CapabilitySet::empty());
    set_thread_groups(&[])?;
    set_thread_res_gid(group, group, group)?;
    set_thread_res_uid(user, user, user)?;
    // The secure bits of a supervisor can preserve capabilities through a change of the user.
    set_capabilities(None, CapabilitySets { effective: none, permitted: none, inheritable: none })?;
    set_no_new_privs(true)?;
    // The memory contains private keys.
    set_dumpable_behavior(DumpableBehavior::NotDumpable)?;
    Ok(prepared.map(|()| Path::new("/")))
}

/// Creates the directory of the access log, and gives it to the proxy.
pub(super) fn prepare(dir: &Path) -> io::Result<()> {
    fs::DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    chown(dir, Some(USER_ID), Some(USER_ID))
}
