//! Ends the remaining processes of a container that has no PID namespace, which would end them with the first one.
//!
//! The keeper is a subreaper (prctl(2)), so they become its children. It signals only its children, whose pids cannot
//! be reused before it has reaped them, and so never a process of the host.

use crate::sys;

/// The longest wait. A killed process that is frozen, or waits for a device, must not delay the exit record for ever.
const LIMIT_MS: u64 = 5_000;

/// Kills the processes of the cgroup with the directory `group`, and waits for their end.
pub fn end_all(group: i32) {
    // Linux 5.14 and later do this atomically for cgroup2, also for child groups.
    let kill = sys::open_at(group, b"cgroup.kill\0", sys::O_WRONLY | sys::O_CLOEXEC, 0) as i32;
    sys::write(kill, b"1");
    sys::close(kill);
    let give_up_ms = sys::boottime_ms() + LIMIT_MS;
    // The children of each ended process are ours in the next pass.
    while has_running_children() && sys::boottime_ms() < give_up_ms {
        // The first list also has the members of child groups, but needs CONFIG_PROC_CHILDREN.
        kill_children(group, b"/proc/thread-self/children\0");
        kill_children(group, b"cgroup.procs\0");
        sys::poll_for(&mut [], 2);
    }
}

/// Reaps the children that have ended. Returns whether others remain.
fn has_running_children() -> bool {
    loop {
        let (pid, _) = sys::wait(-1, sys::WNOHANG);
        if pid <= 0 {
            return pid == 0;
        }
    }
}

/// Kills the processes in a file with pids that are children of this process.
fn kill_children(directory: i32, list: &[u8]) {
    let list = sys::open_at(directory, list, sys::O_CLOEXEC, 0) as i32;
    let (mut buffer, mut pid) = ([0u8; 512], 0i32);
    loop {
        let length = sys::read(list, &mut buffer);
        if length <= 0 {
            return sys::close(list);
        }
        for byte in buffer.iter().take(length as usize) {
            if byte.is_ascii_digit() {
                pid = pid.saturating_mul(10).saturating_add(i32::from(byte - b'0'));
                continue;
            }
            if pid > 0 && sys::wait(pid, sys::WNOHANG).0 == 0 {
                sys::kill(pid, sys::SIGKILL);
            }
            pid = 0;
        }
    }
}
