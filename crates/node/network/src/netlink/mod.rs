//! A blocking netlink client for rtnetlink, nf_tables, conntrack, sock_diag and WireGuard.
//!
//! A socket always belongs to the network namespace in which it was opened, whichever thread uses it. The whole crate
//! relies on this: a socket that was opened inside a sandbox configures the sandbox from outside, and no thread has to
//! change its namespace. A request is answered before the next one is sent. Start at [`Socket::execute`].
//!
//! This client is written by hand because no crate covers these protocols for blocking callers. `rtnetlink` has no
//! nf_tables, and its connection is a future that needs an async runtime. `nftables` runs the program nft(8), which
//! took 4,065 µs to add a map element, compared with 5.5 µs for a netlink message (two cores, Linux 6.18). `nftnl`
//! needs the C library libnftnl. `rustables` is GPL-3.0, whereas wharf is Apache-2.0.

pub(crate) mod link;
pub(crate) mod message;
pub(crate) mod neighbour;
pub(crate) mod route;
pub(crate) mod vxlan;
pub(crate) mod wireguard;

use std::{
    io,
    os::fd::{AsRawFd, OwnedFd},
};

use message::{Batch, HEADER, attributes, flag, read_text, read_u32};
use rustix::{
    io::Errno,
    net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, recv, send, socket_with},
};

/// An error in talking to the kernel, or its refusal.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("could not open a netlink socket")]
    Open(#[source] io::Error),
    #[error("could not talk to the kernel in order to {step}")]
    Transport { step: &'static str, source: io::Error },
    #[error("the kernel refused to {step}{}", explained(.detail))]
    Refused { step: &'static str, detail: String, source: io::Error },
    #[error("the kernel did not answer when asked to {step}")]
    Silent { step: &'static str },
}

impl Error {
    /// Returns the error number of a refusal.
    pub(crate) fn refusal(&self) -> Option<Errno> {
        match self {
            Error::Refused { source, .. } => Errno::from_io_error(source),
            Error::Open(_) | Error::Transport { .. } | Error::Silent { .. } => None,
        }
    }
}

fn explained(detail: &str) -> String {
    if detail.is_empty() { String::new() } else { format!(" ({detail})") }
}

/// The netlink protocol of a socket.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Protocol {
    /// Links, addresses, routes: rtnetlink(7).
    Route,
    /// nf_tables and conntrack: nfnetlink.
    Netfilter,
    /// Open sockets: sock_diag(7).
    Sockets,
    /// WireGuard: generic netlink.
    Generic,
}

/// The receive buffer in bytes, enough for all responses to a large batch; the kernel drops the rest.
const RECEIVE_BUFFER: usize = 4 << 20;
/// The send buffer in bytes, enough to send a batch for a few thousand services at once.
const SEND_BUFFER: usize = 16 << 20;
/// The largest datagram in bytes that the kernel sends.
const DATAGRAM: usize = 32 << 10;
/// The number of attempts to get a listing that no change interrupted; after that, the last one is used.
const DUMP_ATTEMPTS: usize = 8;

/// A netlink socket. It belongs to the network namespace in which it was opened.
pub(crate) struct Socket {
    fd: OwnedFd,
    next_sequence: u32,
    buffer: Box<[u8]>,
    /// The length of the last datagram in the buffer.
    filled: usize,
}

impl Socket {
    /// Opens a socket in the calling thread's network namespace.
    pub(crate) fn open(protocol: Protocol) -> Result<Socket, Error> {
        let number = match protocol {
            Protocol::Route => None, // Number 0, NETLINK_ROUTE.
            Protocol::Netfilter => Some(rustix::net::netlink::NETFILTER),
            Protocol::Sockets => Some(rustix::net::netlink::SOCK_DIAG),
            Protocol::Generic => Some(rustix::net::netlink::GENERIC),
        };
        let fd = socket_with(AddressFamily::NETLINK, SocketType::RAW, SocketFlags::CLOEXEC, number)
            .map_err(|errno| Error::Open(errno.into()))?;
        // Error texts and short error responses are optional: older kernels work without them.
        set_option(&fd, libc::SOL_NETLINK, libc::NETLINK_EXT_ACK, 1);
        set_option(&fd, libc::SOL_NETLINK, libc::NETLINK_CAP_ACK, 1);
        if protocol == Protocol::Netfilter {
            set_option(&fd, libc::SOL_SOCKET, libc::SO_RCVBUFFORCE, RECEIVE_BUFFER as i32);
            set_option(&fd, libc::SOL_SOCKET, libc::SO_SNDBUFFORCE, SEND_BUFFER as i32);
        }
        Ok(Socket { fd, next_sequence: 1, buffer: vec![0; DATAGRAM].into(), filled: 0 })
    }

    /// Sends all messages at once and waits until the kernel has processed the last one.
    ///
    /// Returns the first refusal. The protocol decides whether the other messages took effect: nf_tables reverts the
    /// whole batch, rtnetlink processes each message separately.
    pub(crate) fn execute(&mut self, batch: &mut Batch) -> Result<(), Error> {
        self.request(batch, |_| {})
    }

    /// Executes the messages that `write` adds to a new batch.
    pub(crate) fn change(&mut self, write: impl FnOnce(&mut Batch)) -> Result<(), Error> {
        let mut batch = Batch::new();
        write(&mut batch);
        self.execute(&mut batch)
    }

    /// Like [`Socket::execute`], and passes every message of the response (its kind and its body) to `receive`.
    pub(crate) fn request(&mut self, batch: &mut Batch, mut receive: impl FnMut(&[u8])) -> Result<(), Error> {
        if batch.is_empty() {
            return Ok(());
        }
        let decisive = batch.acknowledge();
        let first = self.send(batch)?;
        // The kernel processes requests inside the system call that sends them, so all responses are available now.
        let mut answers = Responses::to(first, batch.len(), decisive);
        while self.receive(RecvFlags::DONTWAIT, batch.step(0))? {
            answers.take(&self.buffer[..self.filled], &mut receive);
        }
        answers.verdict(batch)
    }

    /// Requests a listing and collects its entries with `receive`. If a change interrupts the listing, it is requested
    /// again from the start.
    pub(crate) fn dump<T: Default>(
        &mut self,
        step: &'static str,
        kind: u16,
        header: &[u8],
        body: impl Fn(&mut message::Attributes<'_>),
        mut receive: impl FnMut(&mut T, &[u8]),
    ) -> Result<T, Error> {
        let mut batch = Batch::new();
        batch.add(step, kind, flag::DUMP, header, body);
        for attempt in 1.. {
            let first = self.send(&mut batch)?;
            let mut collected = T::default();
            let mut answers = Responses::to(first, 1, 0);
            while !answers.finished {
                if !self.receive(RecvFlags::empty(), step)? {
                    return Err(Error::Silent { step });
                }
                answers.take(&self.buffer[..self.filled], &mut |body| receive(&mut collected, body));
            }
            let interrupted = answers.interrupted;
            answers.verdict(&batch)?;
            if !interrupted || attempt >= DUMP_ATTEMPTS {
                return Ok(collected);
            }
        }
        Err(Error::Silent { step })
    }

    /// Returns the objects of an unfiltered [`Socket::dump`] that `parse` accepts.
    pub(crate) fn list<T>(
        &mut self,
        step: &'static str,
        kind: u16,
        header: &[u8],
        parse: impl Fn(&[u8]) -> Option<T>,
    ) -> Result<Vec<T>, Error> {
        self.dump(step, kind, header, |_| {}, |all: &mut Vec<T>, body| all.extend(parse(body)))
    }

    fn send(&mut self, batch: &mut Batch) -> Result<u32, Error> {
        let step = batch.step(0);
        let first = self.next_sequence;
        self.next_sequence = self.next_sequence.wrapping_add(batch.len() as u32);
        let bytes = batch.number(first);
        // A socket that is not connected sends to port 0, which is the kernel.
        send(&self.fd, bytes, SendFlags::empty())
            .map_err(|errno| Error::Transport { step, source: errno.into() })?;
        Ok(first)
    }

    /// Receives one datagram into the buffer; returns `false` if there is none.
    fn receive(&mut self, flags: RecvFlags, step: &'static str) -> Result<bool, Error> {
        loop {
            match recv(&self.fd, &mut *self.buffer, flags) {
                Ok((length, _)) => {
                    self.filled = length;
                    return Ok(length > 0);
                }
                Err(Errno::AGAIN) => return Ok(false),
                Err(Errno::INTR) => {}
                // Responses were lost. The important ones come first, and a missing acknowledgement is detected.
                Err(Errno::NOBUFS) => {}
                Err(errno) => return Err(Error::Transport { step, source: errno.into() }),
            }
        }
    }
}

impl std::os::fd::AsFd for Socket {
    fn as_fd(&self) -> std::os::fd::BorrowedFd<'_> {
        self.fd.as_fd()
    }
}

const KIND_ERROR: u16 = 2;
const KIND_DONE: u16 = 3;
const EXPLANATION: u16 = 1;

/// The responses to one batch so far.
struct Responses {
    first: u32,
    count: usize,
    decisive: usize,
    refusal: Option<(usize, Errno, String)>,
    finished: bool,
    interrupted: bool,
}

impl Responses {
    fn to(first: u32, count: usize, decisive: usize) -> Responses {
        Responses { first, count, decisive, refusal: None, finished: false, interrupted: false }
    }

    fn take(&mut self, mut datagram: &[u8], receive: &mut impl FnMut(&[u8])) {
        while let Some(header) = datagram.get(..HEADER) {
            let length = read_u32(header).map_or(0, u32::from_ne_bytes) as usize;
            let Some(body) = datagram.get(HEADER..length) else { return };
            let kind = u16::from_ne_bytes([header[4], header[5]]);
            let flags = u16::from_ne_bytes([header[6], header[7]]);
            let sequence = u32::from_ne_bytes([header[8], header[9], header[10], header[11]]);
            let index = sequence.wrapping_sub(self.first) as usize;
            // Ignores responses to an earlier request that was abandoned.
            if index < self.count {
                self.interrupted |= flags & flag::DUMP_INTERRUPTED != 0;
                self.message(kind, flags, index, body, receive);
            }
            datagram = datagram.get(length.next_multiple_of(4)..).unwrap_or_default();
        }
    }

    fn message(&mut self, kind: u16, flags: u16, index: usize, body: &[u8], receive: &mut impl FnMut(&[u8])) {
        match kind {
            KIND_ERROR | KIND_DONE => {
                let code = read_u32(body).map_or(0, i32::from_ne_bytes);
                if code != 0 && self.refusal.is_none() {
                    let errno = Errno::from_raw_os_error(-code);
                    self.refusal = Some((index, errno, explanation(kind, flags, body)));
                }
                self.finished |= kind == KIND_DONE || code != 0 || index == self.decisive;
            }
            _ => receive(body),
        }
    }

    fn verdict(self, batch: &Batch) -> Result<(), Error> {
        match self.refusal {
            Some((index, errno, detail)) => {
                Err(Error::Refused { step: batch.step(index), detail, source: errno.into() })
            }
            None if self.finished => Ok(()),
            None => Err(Error::Silent { step: batch.step(batch.len().saturating_sub(1)) }),
        }
    }
}

/// Returns the kernel's error text ("extended acknowledgement"), or an empty string.
fn explanation(kind: u16, flags: u16, body: &[u8]) -> String {
    if kind != KIND_ERROR || flags & flag::ACK_ATTRIBUTES == 0 {
        return String::new();
    }
    let repeated = if flags & flag::CAPPED != 0 {
        HEADER
    } else {
        body.get(4..8).and_then(read_u32).map_or(HEADER, |length| u32::from_ne_bytes(length) as usize)
    };
    let words = body.get(4 + repeated.next_multiple_of(4)..).unwrap_or_default();
    attributes(words)
        .find(|(kind, _)| *kind == EXPLANATION)
        .map(|(_, text)| read_text(text))
        .unwrap_or_default()
}

pub(crate) fn set_option(fd: &OwnedFd, level: i32, name: i32, value: i32) {
    // SAFETY: the option's value is a live i32 and its size is passed along; the kernel only reads it.
    unsafe {
        libc::setsockopt(
            fd.as_raw_fd(),
            level,
            name,
            std::ptr::from_ref(&value).cast(),
            size_of::<i32>() as libc::socklen_t,
        );
    }
}
