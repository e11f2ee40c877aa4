//! The setup channel from the container's first process to the launcher's fork.
//!
//! Packets: 1 and JSON: setup failed; 2, an errno and the beginning of the program: exec failed (also sent by the
//! child of init); 3: setup is complete and exec follows; 4: the master of a new terminal. Both ends close on exec, so
//! the end of the channel after packet 3 means that the application runs.

use std::io;
use std::os::fd::{AsFd, OwnedFd};

use crate::failure::{At, Failure, Step};
use crate::frame;

const FAILED: u8 = 1;
/// Also defined in `keeper/init.rs`.
const EXEC_FAILED: u8 = 2;
const READY: u8 = 3;
const TERMINAL: u8 = 4;

const PACKET_BYTES: usize = 64 * 1024;

pub(crate) fn send_failure(channel: &OwnedFd, failure: &Failure) {
    let mut packet = vec![FAILED];
    if serde_json::to_writer(&mut packet, failure).is_ok() {
        // If the channel is closed, there is no receiver for the failure.
        let _ignored = frame::send(channel.as_fd(), &packet, &[]);
    }
}

pub(crate) fn send_ready(channel: &OwnedFd) -> Result<(), Failure> {
    frame::send(channel.as_fd(), &[READY], &[]).at(Step::Exec, "setup channel")
}

pub(crate) fn hand_over_terminal(channel: &OwnedFd, master: &OwnedFd) -> Result<(), Failure> {
    frame::send(channel.as_fd(), &[TERMINAL], &[master.as_fd()]).at(Step::Terminal, "setup channel")
}

/// Waits until the application runs, or returns the reason why it does not. Returns the terminal's master, if one was
/// created.
pub(crate) fn await_exec(channel: &OwnedFd, program: &str) -> Result<Option<OwnedFd>, Failure> {
    let mut ready = false;
    let mut terminal = None;
    loop {
        let (packet, fds) = frame::receive(channel.as_fd(), PACKET_BYTES).at(Step::Exec, "setup channel")?;
        match packet.split_first() {
            Some((&READY, _)) => ready = true,
            Some((&TERMINAL, _)) => terminal = fds.into_iter().next(),
            Some((&FAILED, json)) => return Err(decode_failure(json)),
            Some((&EXEC_FAILED, report)) => return Err(exec_failure(program, report)),
            Some(_) => {
                return Err(Failure::new(Step::Exec, program, "an unknown packet on the setup channel"));
            }
            None if ready => return Ok(terminal),
            None => {
                let reason = "the process ended during setup (killed, perhaps by too small a memory limit)";
                return Err(Failure::new(Step::Exec, program, reason));
            }
        }
    }
}

fn decode_failure(json: &[u8]) -> Failure {
    serde_json::from_slice(json)
        .unwrap_or_else(|error| Failure::new(Step::Exec, "setup", io::Error::other(error)))
}

fn exec_failure(program: &str, report: &[u8]) -> Failure {
    let Some((errno, head)) = report.split_first_chunk() else { return explain(program, libc::EINVAL) };
    let mut failure = explain(program, i32::from_le_bytes(*errno));
    if let Some(fault) = script_fault(head) {
        fault.clone_into(&mut failure.reason);
    }
    failure
}

/// Recognizes what editors on Windows do to the first line of a script.
fn script_fault(head: &[u8]) -> Option<&'static str> {
    let line = head.split(|byte| *byte == b'\n').next()?;
    if line.starts_with("\u{feff}#!".as_bytes()) {
        return Some(
            "the script begins with a byte order mark; save it as UTF-8 without one, and with LF line ends",
        );
    }
    (line.starts_with(b"#!") && line.ends_with(b"\r")).then_some(
        "the script has Windows line ends (CRLF), so its interpreter is not found; save it with LF, for example with \
         dos2unix",
    )
}

/// Returns the reason why a program in an image cannot be executed, with a hint at the cause.
pub(crate) fn explain(program: &str, errno: i32) -> Failure {
    let mut failure = Failure::errno(Step::Exec, program, errno);
    match errno {
        // The file itself was found before, so its interpreter is missing.
        libc::ENOENT => {
            failure.errno = Some(libc::ENOEXEC);
            failure.reason = "its interpreter or dynamic loader does not exist in the image".to_owned()
        }
        libc::ENOEXEC => {
            failure.reason =
                "no program for this machine (wrong architecture, or a script without #!)".to_owned()
        }
        _ => {}
    }
    failure
}
