//! The messages between the runtime's handle, the launcher and its forks.
//!
//! A request is a packet of one byte on the launcher's socket. Its descriptors are the body (a memory file), the socket
//! for replies, and stdio for an exec. Each request has its own reply socket, so any number of requests can be pending
//! without ids. If a fork dies, its caller gets an end of file.
//!
//! A body consists of the length of its JSON, the JSON, and a seccomp program as raw bytes. The same bytes are stored
//! as the container's `plan` file, from which an exec reads the container's capabilities.

use std::fs;
use std::io::{self, IoSlice, IoSliceMut, Read};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use rustix::fs::MemfdFlags;
use rustix::net::{
    AddressFamily, RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, ReturnFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, SocketFlags, SocketType,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::Trial;
use crate::failure::Failure;
use crate::freeze::FreezePlan;
use crate::id::ContainerId;
use crate::plan::{Plan, ProcessPlan};

/// The largest number of descriptors in one message; this is the kernel's own limit.
const MAX_DESCRIPTORS: usize = 253;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Request {
    Start(Box<Plan>),
    Exec(Box<ExecPlan>),
    Try(Trial),
    /// Ends killed processes of one container that wait for an NFS server.
    Release(Vec<i32>),
    Freeze(FreezePlan),
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ExecPlan {
    pub(crate) id: ContainerId,
    pub(crate) process: ProcessPlan,
    /// Rows and columns of a new terminal; otherwise, the request includes three descriptors for stdio.
    pub(crate) terminal: Option<(u16, u16)>,
    pub(crate) task: ExecTask,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum ExecTask {
    /// The program of the process. It ends with the caller's handle, and its descendants end with it.
    Program,
    /// The program of the process. Only the end of the container kills it and its descendants.
    IndependentProgram,
    Files(crate::FileOperation),
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Reply {
    Started {
        pid: i32,
        keeper: i32,
        started_ms: u64,
    },
    /// Includes the terminal's master, if a terminal was requested.
    ExecStarted {
        pid: i32,
        /// The signal to that process which kills the command.
        kill_signal: i32,
    },
    /// The raw wait status.
    ExecEnded {
        status: i32,
    },
    Tried,
    Failed(Refusal),
}

/// The reason why the launcher did not fulfil a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Refusal {
    Exists,
    NotRunning,
    Failure(Failure),
}

impl From<Failure> for Refusal {
    fn from(failure: Failure) -> Refusal {
        Refusal::Failure(failure)
    }
}

/// Creates a connected pair of sockets that preserves packet boundaries and is closed on exec.
pub(crate) fn packet_pair() -> io::Result<(OwnedFd, OwnedFd)> {
    Ok(rustix::net::socketpair(AddressFamily::UNIX, SocketType::SEQPACKET, SocketFlags::CLOEXEC, None)?)
}

/// A request and its seccomp program.
#[derive(Debug)]
pub(crate) struct Body<T> {
    pub(crate) request: T,
    /// An array of `sock_filter` in memory layout; empty without seccomp.
    pub(crate) seccomp: Vec<u8>,
}

impl<T: Serialize> Body<T> {
    pub(crate) fn encode(&self) -> io::Result<Vec<u8>> {
        let json = serde_json::to_vec(&self.request)?;
        let mut bytes = Vec::with_capacity(4 + json.len() + self.seccomp.len());
        bytes.extend_from_slice(&(json.len() as u32).to_le_bytes());
        bytes.extend_from_slice(&json);
        bytes.extend_from_slice(&self.seccomp);
        Ok(bytes)
    }
}

impl<T: DeserializeOwned> Body<T> {
    pub(crate) fn decode(bytes: &[u8]) -> io::Result<Body<T>> {
        let incomplete = || io::Error::new(io::ErrorKind::InvalidData, "a request body is incomplete");
        let (len, rest) = bytes.split_first_chunk::<4>().ok_or_else(incomplete)?;
        let len = u32::from_le_bytes(*len) as usize;
        let (json, seccomp) = rest.split_at_checked(len).ok_or_else(incomplete)?;
        Ok(Body { request: serde_json::from_slice(json)?, seccomp: seccomp.to_vec() })
    }
}

/// Writes bytes to a memory file, so that a request can have any length.
pub(crate) fn memory_file(bytes: &[u8]) -> io::Result<OwnedFd> {
    let fd = rustix::fs::memfd_create(c"wharf-request", MemfdFlags::CLOEXEC)?;
    crate::sys::write_all(fd.as_fd(), bytes)?;
    rustix::fs::seek(&fd, rustix::fs::SeekFrom::Start(0))?;
    Ok(fd)
}

pub(crate) fn read_memory_file(fd: OwnedFd) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    fs::File::from(fd).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Sends one packet with descriptors.
pub(crate) fn send(socket: BorrowedFd<'_>, bytes: &[u8], fds: &[BorrowedFd<'_>]) -> io::Result<()> {
    let mut space = vec![MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(fds.len()))];
    let mut ancillary = SendAncillaryBuffer::new(&mut space);
    if !fds.is_empty() && !ancillary.push(SendAncillaryMessage::ScmRights(fds)) {
        return Err(io::Error::other("too many descriptors for one message"));
    }
    loop {
        match rustix::net::sendmsg(socket, &[IoSlice::new(bytes)], &mut ancillary, SendFlags::NOSIGNAL) {
            Err(rustix::io::Errno::INTR) => {}
            other => return other.map(drop).map_err(io::Error::from),
        }
    }
}

/// Receives one packet of at most `limit` bytes; an empty one means that the other side is closed. Fails with EMFILE if
/// not all descriptors could be received; the packet is lost then.
pub(crate) fn receive(socket: BorrowedFd<'_>, limit: usize) -> io::Result<(Vec<u8>, Vec<OwnedFd>)> {
    let mut bytes = vec![0; limit];
    let mut space = vec![MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(MAX_DESCRIPTORS))];
    let mut ancillary = RecvAncillaryBuffer::new(&mut space);
    let got = loop {
        let mut parts = [IoSliceMut::new(&mut bytes)];
        match rustix::net::recvmsg(socket, &mut parts, &mut ancillary, RecvFlags::CMSG_CLOEXEC) {
            Err(rustix::io::Errno::INTR) => {}
            // The peer ended without reading our data; this is treated like a closed socket.
            Err(rustix::io::Errno::CONNRESET) => return Ok((Vec::new(), Vec::new())),
            other => break other?,
        }
    };
    // The buffer has space for the largest number of descriptors, so our descriptor table must be full.
    if got.flags.contains(ReturnFlags::CTRUNC) {
        return Err(rustix::io::Errno::MFILE.into());
    }
    let rights = |message| match message {
        RecvAncillaryMessage::ScmRights(fds) => Some(fds),
        _ => None,
    };
    let fds = ancillary.drain().filter_map(rights).flatten().collect();
    bytes.truncate(got.bytes);
    Ok((bytes, fds))
}

/// The largest reply: an error text with a path.
const REPLY_BYTES: usize = 64 * 1024;

pub(crate) fn send_reply(socket: BorrowedFd<'_>, reply: &Reply, fds: &[BorrowedFd<'_>]) -> io::Result<()> {
    send(socket, &serde_json::to_vec(reply)?, fds)
}

/// Receives a reply; `None` if the other side ended without one.
pub(crate) fn receive_reply(socket: BorrowedFd<'_>) -> io::Result<Option<(Reply, Vec<OwnedFd>)>> {
    let (bytes, fds) = receive(socket, REPLY_BYTES)?;
    if bytes.is_empty() {
        return Ok(None);
    }
    Ok(Some((serde_json::from_slice(&bytes)?, fds)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_bodies_round_trip() -> io::Result<()> {
        let body = Body { request: vec!["a".to_owned(), "b".to_owned()], seccomp: vec![1, 2, 3] };
        let bytes = read_memory_file(memory_file(&body.encode()?)?)?;
        let back = Body::<Vec<String>>::decode(&bytes)?;
        assert_eq!((back.request, back.seccomp), (body.request, body.seccomp));
        for len in 0..bytes.len() - 3 {
            assert!(Body::<Vec<String>>::decode(&bytes[..len]).is_err(), "{len} bytes are torn");
        }
        Ok(())
    }

    #[test]
    fn sends_descriptors_and_reports_a_closed_peer() -> io::Result<()> {
        let (left, right) = packet_pair()?;
        send(left.as_fd(), b"x", &[left.as_fd(), right.as_fd()])?;
        let (bytes, fds) = receive(right.as_fd(), 16)?;
        assert_eq!((bytes.as_slice(), fds.len()), (&b"x"[..], 2));
        drop((left, fds));
        assert!(receive(right.as_fd(), 16)?.0.is_empty());
        Ok(())
    }

    /// Runs in a separate process, because the limit applies to the whole process.
    #[test]
    fn receiving_fails_if_the_descriptor_table_is_full() -> io::Result<()> {
        use rustix::process::{Resource, Rlimit, WaitOptions, getrlimit, setrlimit};
        let (left, right) = packet_pair()?;
        send(left.as_fd(), b"x", &[left.as_fd(), right.as_fd()])?;
        let Some(child) = crate::sys::fork()? else {
            let refused = || -> io::Result<bool> {
                let free = std::os::fd::AsRawFd::as_raw_fd(&right.try_clone()?) as u64;
                setrlimit(
                    Resource::Nofile,
                    Rlimit { current: Some(free + 1), ..getrlimit(Resource::Nofile) },
                )?;
                let outcome = receive(right.as_fd(), 16);
                Ok(outcome.is_err_and(|error| error.raw_os_error() == Some(libc::EMFILE)))
            };
            crate::sys::exit_now(i32::from(!refused().unwrap_or(false)))
        };
        let ended = rustix::process::waitpid(Some(child), WaitOptions::empty())?;
        assert_eq!(ended.and_then(|(_, status)| status.exit_status()), Some(0));
        Ok(())
    }
}
