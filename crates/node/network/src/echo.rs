//! Sends ICMP echo requests through the overlay, to find out whether other hosts answer.
//!
//! A request takes the same path as connections to the sandboxes of that host, and the host's kernel answers it,
//! independently of running programs. Firewalls may drop such packets.

use std::{
    io,
    net::{Ipv4Addr, SocketAddrV4},
    os::fd::{AsFd, BorrowedFd, OwnedFd},
};

use rustix::{
    io::Errno,
    net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, ipproto, recv, sendto, socket_with},
};

use crate::{ip::checksum, netlink::set_option};

/// Source: RFC 792.
const ECHO_REPLY: u8 = 0;
const ECHO_REQUEST: u8 = 8;
const LENGTH: usize = 8;
const IP_HEADER: usize = 20;
/// The receive buffer; longer packets are truncated.
const BUFFER: usize = 256;
/// `ICMP_FILTER` of linux/icmp.h: a set bit blocks that type.
const ICMP_FILTER: i32 = 1;
const SOL_RAW: i32 = 255;

/// A non-blocking ICMP socket in the network namespace in which it was opened.
#[derive(Debug)]
pub struct Echo {
    socket: OwnedFd,
    identifier: u16,
}

impl Echo {
    pub fn open() -> io::Result<Echo> {
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        let socket = socket_with(AddressFamily::INET, SocketType::RAW, flags, Some(ipproto::ICMP))?;
        set_option(&socket, SOL_RAW, ICMP_FILTER, !(1 << ECHO_REPLY));
        Ok(Echo { socket, identifier: std::process::id() as u16 })
    }

    /// Opens a socket whose requests have a mark and a TTL. It does not get the answers for [`Echo::open`].
    pub(crate) fn marked(mark: u8, ttl: u8) -> io::Result<Echo> {
        let Echo { socket, identifier } = Echo::open()?;
        set_option(&socket, libc::SOL_SOCKET, libc::SO_MARK, mark.into());
        set_option(&socket, libc::IPPROTO_IP, libc::IP_TTL, ttl.into());
        Ok(Echo { socket, identifier: !identifier })
    }

    /// Sends a request to a host. An error means that there is no route to it now.
    pub fn ask(&self, host: Ipv4Addr) -> io::Result<()> {
        self.send(host, LENGTH)
    }

    /// Sends a request of `bytes` bytes, including the IP header.
    pub fn ask_with(&self, host: Ipv4Addr, bytes: u32) -> io::Result<()> {
        self.send(host, (bytes as usize).saturating_sub(IP_HEADER).max(BUFFER))
    }

    fn send(&self, host: Ipv4Addr, length: usize) -> io::Result<()> {
        let mut packet = request(self.identifier).to_vec();
        // Zeros do not change the checksum.
        packet.resize(length, 0);
        sendto(&self.socket, &packet, SendFlags::empty(), &SocketAddrV4::new(host, 0))?;
        Ok(())
    }

    /// Returns the hosts that have answered since the last call, each with whether it answered a request of
    /// [`Echo::ask_with`].
    pub fn answers(&self) -> io::Result<Vec<(Ipv4Addr, bool)>> {
        let mut hosts = Vec::new();
        let mut packet = [0; BUFFER];
        loop {
            match recv(&self.socket, &mut packet, RecvFlags::empty()) {
                Ok((length, _)) => {
                    let answerer = answerer(&packet[..length], self.identifier);
                    hosts.extend(answerer.map(|host| (host, length == BUFFER)));
                }
                Err(Errno::AGAIN) => return Ok(hosts),
                Err(Errno::INTR) => {}
                Err(errno) => return Err(errno.into()),
            }
        }
    }
}

impl AsFd for Echo {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}

fn request(identifier: u16) -> [u8; LENGTH] {
    let mut packet = [0; LENGTH];
    packet[0] = ECHO_REQUEST;
    packet[4..6].copy_from_slice(&identifier.to_be_bytes());
    let sum = checksum(&packet);
    packet[2..4].copy_from_slice(&sum.to_be_bytes());
    packet
}

/// Returns the sender of a packet that answers one of our requests. A raw socket also receives the IP header: ip(7).
fn answerer(packet: &[u8], identifier: u16) -> Option<Ipv4Addr> {
    let header = usize::from(packet.first()? & 0x0f) * 4;
    let source: [u8; 4] = packet.get(12..16)?.try_into().ok()?;
    let message = packet.get(header..header + LENGTH)?;
    let is_ours = message[0] == ECHO_REPLY && message[4..6] == identifier.to_be_bytes();
    is_ours.then(|| Ipv4Addr::from(source))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recognises_only_replies_to_its_own_requests() {
        let mut answer = vec![0x45; 20];
        answer[12..16].copy_from_slice(&[10, 64, 2, 1]);
        answer.extend(request(7));
        assert_eq!(answerer(&answer, 7), None, "a request is no answer");
        answer[20] = ECHO_REPLY;
        assert_eq!(answerer(&answer, 7), Some([10, 64, 2, 1].into()));
        assert_eq!(answerer(&answer, 8), None, "somebody else asked");
        assert_eq!(answerer(&answer[..25], 7), None, "cut off");
    }
}
