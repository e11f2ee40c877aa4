//! The listening sockets of the proxy. The agent binds them, because ports below 1024 need privileges.
//!
//! Each port has a socket for IPv4 and one for IPv6, so that a host without IPv6 is no special case.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener},
    os::fd::{AsFd as _, BorrowedFd, OwnedFd},
    time::{Duration, Instant},
};

use model::Listeners;
use network::Protocol;
use rustix::{
    io::Errno,
    net::{
        AddressFamily, SocketFlags, SocketType, bind, listen, socket_with,
        sockopt::{set_ipv6_v6only, set_socket_reuseaddr},
    },
};

use super::protocol::Listen;
use crate::{
    listening::{self, Program},
    tasks::blocking,
};

/// The number of connections that may wait, for example for a restarted proxy. `net.core.somaxconn` limits it further.
const BACKLOG: i32 = 65_535;

/// The time after which the program that holds a port is looked up again. That reads the files of all processes.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(super) struct Sockets {
    bound: BTreeMap<SocketAddr, TcpListener>,
    https_port: u16,
    /// Why ports cannot be bound, and when that was determined.
    problems: BTreeMap<u16, (String, Instant)>,
    /// Changes whenever the proxy needs [`Sockets::request`] again.
    pub(super) generation: u64,
}

impl Sockets {
    /// Takes over the sockets of a running proxy.
    pub(super) fn adopt(&mut self, sockets: Vec<OwnedFd>) {
        let sockets = sockets.into_iter().map(TcpListener::from);
        self.bound.extend(sockets.filter_map(|socket| Some((socket.local_addr().ok()?, socket))));
    }

    /// Binds the missing sockets, and closes all others.
    pub(super) async fn bind(&mut self, listeners: &Listeners) {
        let ports = [listeners.http_port, listeners.https_port];
        let addresses = |port| {
            [IpAddr::from(Ipv4Addr::UNSPECIFIED), Ipv6Addr::UNSPECIFIED.into()].map(|ip| (ip, port).into())
        };
        let before = (self.https_port, self.bound.keys().copied().collect::<Vec<_>>());
        self.https_port = listeners.https_port;
        self.bound.retain(|address, _| ports.iter().any(|port| addresses(*port).contains(address)));
        self.problems.retain(|port, _| ports.contains(port));
        for port in ports {
            let [ipv4, ipv6] = addresses(port).map(|address| self.bind_one(address));
            match ipv4.and(ipv6) {
                Ok(()) => drop(self.problems.remove(&port)),
                Err(error) => self.note_problem(port, error).await,
            }
        }
        if before != (self.https_port, self.bound.keys().copied().collect()) {
            self.generation += 1;
        }
    }

    fn bind_one(&mut self, address: SocketAddr) -> Result<(), Errno> {
        if self.bound.contains_key(&address) {
            return Ok(());
        }
        match listen_on(address) {
            Ok(socket) => drop(self.bound.insert(address, socket)),
            Err(Errno::AFNOSUPPORT | Errno::ADDRNOTAVAIL) if address.is_ipv6() => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }

    async fn note_problem(&mut self, port: u16, error: Errno) {
        if self.problems.get(&port).is_some_and(|(_, at)| at.elapsed() < LOOKUP_INTERVAL) {
            return;
        }
        let problem = if error == Errno::ADDRINUSE {
            let holder = match blocking(move || holder_of(port)).await {
                Ok(Some(Program { name, pid, .. })) => format!("{name} (process {pid})"),
                Ok(None) | Err(_) => "another program".to_owned(),
            };
            format!("{holder} uses port {port}; stop it, or choose other ports with `wharf proxy configure`")
        } else {
            format!("cannot listen on port {port}: {}", io::Error::from(error))
        };
        if self.problems.get(&port).is_none_or(|(known, _)| *known != problem) {
            tracing::warn!(problem, "the proxy waits for a port");
        }
        self.problems.insert(port, (problem, Instant::now()));
    }

    pub(super) fn close(&mut self) {
        *self = Sockets { generation: self.generation + 1, ..Sockets::default() };
    }

    /// Returns the ports that the proxy has for all versions of IP.
    pub(super) fn ports(&self) -> BTreeSet<u16> {
        self.bound.keys().map(SocketAddr::port).filter(|port| !self.problems.contains_key(port)).collect()
    }

    pub(super) fn problems(&self) -> impl Iterator<Item = String> {
        self.problems.values().map(|(problem, _)| problem.clone())
    }

    /// Returns the request that gives the sockets to a proxy, and its descriptors.
    pub(super) fn request(&self) -> (Listen, Vec<BorrowedFd<'_>>) {
        let sockets = self.bound.iter().map(|(address, it)| (address.port() == self.https_port, it.as_fd()));
        let (is_https, descriptors) = sockets.unzip();
        (Listen { is_https }, descriptors)
    }
}

fn listen_on(address: SocketAddr) -> Result<TcpListener, Errno> {
    let family = if address.is_ipv6() { AddressFamily::INET6 } else { AddressFamily::INET };
    let socket = socket_with(family, SocketType::STREAM, SocketFlags::CLOEXEC | SocketFlags::NONBLOCK, None)?;
    if address.is_ipv6() {
        set_ipv6_v6only(&socket, true)?;
    }
    // Connections of an earlier proxy may still be closing.
    set_socket_reuseaddr(&socket, true)?;
    bind(&socket, &address)?;
    listen(&socket, BACKLOG)?;
    Ok(socket.into())
}

fn holder_of(port: u16) -> Option<Program> {
    let found = listening::on(&[(Protocol::Tcp, port)].into()).ok()?;
    // The agent may have the port for one version of IP.
    found.into_iter().filter_map(|found| found.program).find(|program| !program.is_of_this_agent())
}
