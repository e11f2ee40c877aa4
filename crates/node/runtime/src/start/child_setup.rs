//! Passes data to the child after the clone: the id maps of its user namespace, and the mounts that it cannot create
//! itself.
//!
//! This happens while the child creates its own namespaces, so that a host with two processors uses both.

use std::fs::{self, File};
use std::os::fd::{AsFd, OwnedFd};

use super::overlay::Layers;
use super::prepare::{self, Prepared, comes_prepared};
use super::rootfs;
use crate::failure::{At, Failure, Step};
use crate::frame;
use crate::plan::{IdRange, MountKind, Plan};

/// Returns a user and group of the container as ids of the host.
pub(super) fn on_host(plan: &Plan, uid: u32, gid: u32) -> (u32, u32) {
    (translate(&plan.namespaces.uids, uid), translate(&plan.namespaces.gids, gid))
}

/// Translates an id. Without ranges it is unchanged; an id outside all ranges becomes `nobody`.
fn translate(ranges: &[IdRange], id: u32) -> u32 {
    const NOBODY: u32 = 65_534;
    if ranges.is_empty() {
        return id;
    }
    let inside = |range: &&IdRange| id.checked_sub(range.container).is_some_and(|offset| offset < range.size);
    ranges.iter().find(inside).map_or(NOBODY, |range| range.host + (id - range.container))
}

/// In the parent: completes the user namespace, if there is one, and sends the mounts. Returns those from NFS servers,
/// and the layers of [`rootfs::mount`].
pub(super) fn send(
    plan: &Plan,
    pid: i32,
    channel: &OwnedFd,
) -> Result<(Vec<OwnedFd>, Option<Layers>), Failure> {
    let userns = if plan.namespaces.uids.is_empty() { None } else { Some(complete_userns(plan, pid)?) };
    let (root, layers) = rootfs::mount(&plan.rootfs, userns.as_ref(), on_host(plan, 0, 0))?;
    let mounts = prepare::mounts(plan, userns.as_ref())?;
    let fds: Vec<_> = [&root].into_iter().chain(&mounts).map(AsFd::as_fd).collect();
    match frame::send(channel.as_fd(), b"m", &fds) {
        // The child has ended already, and has left its error in the channel.
        Err(error) if matches!(error.raw_os_error(), Some(libc::EPIPE | libc::ECONNRESET)) => {}
        other => other.at(Step::Namespaces, "hand over mounts")?,
    }
    let planned = plan.mounts.iter().filter(|mount| comes_prepared(plan, mount));
    let from_servers = planned.zip(mounts).filter(|(mount, _)| matches!(mount.kind, MountKind::Nfs(_)));
    Ok((from_servers.map(|(_, mount)| mount).collect(), layers))
}

fn complete_userns(plan: &Plan, pid: i32) -> Result<OwnedFd, Failure> {
    for (file, ranges) in [("uid_map", &plan.namespaces.uids), ("gid_map", &plan.namespaces.gids)] {
        let line = |range: &IdRange| format!("{} {} {}\n", range.container, range.host, range.size);
        let text: String = ranges.iter().map(line).collect();
        fs::write(format!("/proc/{pid}/{file}"), text).at(Step::Namespaces, file)?;
    }
    Ok(File::open(format!("/proc/{pid}/ns/user")).at(Step::Namespaces, "user")?.into())
}

/// In the child: waits for the mounts, which arrive after the user namespace is complete. If the parent fails, it
/// reports the error itself, and kills this process.
pub(super) fn receive(plan: &Plan, channel: &OwnedFd) -> Result<Prepared, Failure> {
    let (packet, fds) = frame::receive(channel.as_fd(), 16).at(Step::Namespaces, "setup channel")?;
    let wanted = 1 + plan.mounts.iter().filter(|mount| comes_prepared(plan, mount)).count();
    let mut fds = fds.into_iter();
    match fds.next() {
        Some(root) if packet == b"m" && fds.len() + 1 == wanted => {
            Ok(Prepared { root, mounts: fds.collect() })
        }
        _ => Err(Failure::new(Step::Namespaces, "setup channel", "the mounts did not arrive")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_translate_through_their_range() {
        let ranges = [
            IdRange { container: 0, host: 100_000, size: 10 },
            IdRange { container: 1000, host: 200_000, size: 1 },
        ];
        let cases = [(0, 100_000), (9, 100_009), (10, 65_534), (1000, 200_000), (1001, 65_534)];
        for (id, host) in cases {
            assert_eq!(translate(&ranges, id), host, "id {id}");
        }
        assert_eq!(translate(&[], 5), 5);
    }
}
