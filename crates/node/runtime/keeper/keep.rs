//! The keeper, the shim of one container: parent of its first process, reader of its output, writer of its exit record.
//!
//! Like containerd's shim, it does not depend on the agent, which may die and be restarted. The keeper ends when the
//! container has ended and the exit record is complete, so callers wait for it by a pidfd. The kernel ends all
//! processes of a PID namespace with the first one. Without such a namespace, `orphans.rs` does that.

use crate::deadline::Deadline;
use crate::exit::{Ending, MemoryFiles, Record};
use crate::log::{Log, Stream};
use crate::sys::{self, Args, PollFd};

/// The limit for output that is read from each pipe after the end, in case a process outside the container holds the
/// pipe open.
const MAX_DRAIN_BYTES: usize = 4 << 20;

/// Runs the keeper. `crates/node/runtime/src/start/handover.rs` passes the arguments, by position: 1 container id (for
/// `ps`), 2 first process, 3 its pidfd, 4 stdout, 5 stderr or `-` if 4 is a terminal, 6 init's report or `-`, 7 run
/// directory, 8 log directory, 9 log name, 10 log bytes, 11 log files, 12 start in unix ms, 13 memory cgroup or `-`, 14
/// `v1` or `v2`, 15 deadline file or `-`, 16 the highest descriptor of mounts from NFS servers or `-`, 17 `exact` for
/// an exact log or `-`, 18 the cgroup of a container without a PID namespace or `-`, 19 the delay of the deadline in ms.
pub fn run(args: &Args) -> ! {
    sys::block_signals(true);
    sys::set_name(b"wharf-keeper\0");
    let pid = args.number(2) as i32;
    let pidfd = args.number(3) as i32;
    let mut streams = Stream::pair(args.number(4) as i32, args.descriptor(5));
    let report = args.descriptor(6);
    let name = args.get(9).unwrap_or(b"log");
    let is_exact = args.get(17) == Some(b"exact");
    let mut log = Log::open(args.number(8) as i32, name, args.number(10), args.number(11), is_exact);

    let mut deadline = Deadline::of(args.descriptor(15), args.number(19));
    copy_until_exit(pid, pidfd, &mut streams, &mut log, &mut deadline);
    let (_, status) = sys::wait(pid, 0);
    if let Some(group) = args.descriptor(18) {
        crate::orphans::end_all(group);
    }
    for stream in &mut streams {
        drain(stream, &mut log);
    }
    log.finish();

    let files = if args.get(14) == Some(b"v2") { MemoryFiles::V2 } else { MemoryFiles::V1 };
    let record = Record {
        ending: ending(status, report),
        started_ms: args.number(12),
        dropped: log.dropped_total(),
        memory: args.descriptor(13).map(|dir| (dir, files)),
    };
    record.write(args.number(7) as i32);
    if let Some(highest) = args.descriptor(16) {
        unmount(highest);
    }
    sys::exit(0)
}

/// Closes the mounts from NFS servers. These are the last references, so the kernel unmounts them.
///
/// If a server is gone, that can take forever, and a process that is already ending cannot be killed. The processes of
/// the container must therefore not be the last to use the mounts.
fn unmount(highest: i32) {
    const LIMIT_SECONDS: i64 = 5;
    sys::end_after(LIMIT_SECONDS);
    (3..=highest).for_each(sys::close);
}

/// Copies output to the log until the first process has ended. Kills it at the deadline.
fn copy_until_exit(pid: i32, pidfd: i32, streams: &mut [Stream; 2], log: &mut Log, deadline: &mut Deadline) {
    let mut is_due = true;
    loop {
        // The process was not reaped yet, so its pid cannot belong to another one.
        if is_due && deadline.has_passed() {
            sys::kill(pid, sys::SIGKILL);
        }
        let wait = |fd: i32| PollFd { fd, events: sys::POLLIN, revents: 0 };
        // The kernel ignores negative descriptors, which closed streams have.
        let mut fds = [wait(pidfd), wait(deadline.timer), wait(streams[0].fd), wait(streams[1].fd)];
        match streams.iter().filter_map(Stream::due_in_ms).min() {
            Some(ms) => sys::poll_for(&mut fds, ms),
            None => sys::poll(&mut fds),
        };
        for (stream, polled) in streams.iter_mut().zip(&fds[2..]) {
            if polled.revents != 0 {
                stream.take(log);
            }
            stream.write_due(log);
        }
        is_due = fds[1].revents != 0;
        if fds[0].revents != 0 {
            return;
        }
    }
}

fn drain(stream: &mut Stream, log: &mut Log) {
    let mut left = MAX_DRAIN_BYTES;
    while stream.fd >= 0 {
        let got = stream.take(log);
        if got == 0 || got > left {
            break;
        }
        left -= got;
    }
    stream.end(log);
}

/// Returns the exit status of the application, as init reported it. If init itself was killed, its own status is used:
/// either the application was still running, or other processes were during a stop.
fn ending(status: i32, report: Option<i32>) -> Ending {
    let mut bytes = [0u8; 8];
    let told = report.is_some_and(|fd| sys::read(fd, &mut bytes) == bytes.len() as isize);
    match (Ending::of_status(status), Ending::decode(bytes)) {
        (Ending::Code(_), Some(reported)) if told => reported,
        (of_first, _) => of_first,
    }
}
