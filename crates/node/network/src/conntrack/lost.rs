//! Finds the TCP connections with sandboxes on unreachable hosts, or with former primaries.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr, SocketAddr},
};

use super::{Flow, Scope, delete, flows, uapi};
use crate::{
    Protocol, Subnet,
    ip::{IpVersion, sandbox_address},
    netlink::{Error, Socket},
};

/// The connections with unreachable sandboxes that are dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Abandon {
    /// Connections that are not established: the client repeats its first packet, reaches another backend, and
    /// connects.
    Unestablished,
    /// All connections, also established ones, which are reset.
    All,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// It has opened the connection.
    Client,
    Server,
}

/// One end of a connection.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ConnectionEnd {
    pub(crate) role: Role,
    pub(crate) own: SocketAddr,
    /// The address and port of the other end as they appear at this one.
    pub(crate) peer: SocketAddr,
}

/// An established connection with an unreachable host.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Connection {
    pub(crate) remaining: ConnectionEnd,
    /// The end on the unreachable host.
    pub(crate) lost: ConnectionEnd,
}

pub(crate) struct LostFlow {
    flow: Flow,
    /// The subnet of the unreachable host.
    pub(crate) host: Subnet,
    /// `None` if it is not established.
    pub(crate) connection: Option<Connection>,
}

/// Returns the flows that lead to the sandboxes of these subnets or come from them.
pub(crate) fn find(
    socket: &mut Socket,
    versions: &[IpVersion],
    hosts: &BTreeMap<Subnet, Abandon>,
) -> Result<Vec<LostFlow>, Error> {
    let flows = flows(socket, versions, &[Scope::all(Protocol::Tcp)].into())?.into_iter();
    let lost = flows.filter_map(|(_, flow)| LostFlow::new(flow, hosts.keys()));
    Ok(lost.filter(|lost| hosts[&lost.host] == Abandon::All || lost.connection.is_none()).collect())
}

/// Returns the flows that the load balancer of this host has sent to these backends.
pub(crate) fn find_balanced(
    socket: &mut Socket,
    versions: &[IpVersion],
    backends: &BTreeSet<Ipv4Addr>,
) -> Result<Vec<LostFlow>, Error> {
    let flows = flows(socket, versions, &[Scope::all(Protocol::Tcp)].into())?.into_iter();
    let balanced = flows.filter(|(_, flow)| flow.translated).filter_map(|(_, flow)| {
        let backend = sandbox_address(flow.reply_source.0).filter(|address| backends.contains(address))?;
        LostFlow::new(flow, [Subnet::of_one(backend)].iter())
    });
    Ok(balanced.collect())
}

pub(crate) fn delete_all(socket: &mut Socket, lost: &[LostFlow]) -> Result<(), Error> {
    lost.iter().try_for_each(|lost| delete(socket, &lost.flow))
}

impl LostFlow {
    /// Returns `None` if no end of the flow is a sandbox of these hosts.
    fn new<'a>(flow: Flow, hosts: impl Iterator<Item = &'a Subnet> + Clone) -> Option<LostFlow> {
        let end = |role, own: (IpAddr, u16), peer: (IpAddr, u16)| ConnectionEnd {
            role,
            own: own.into(),
            peer: peer.into(),
        };
        let client = end(Role::Client, flow.source, flow.destination);
        let server = end(Role::Server, flow.reply_source, flow.reply_destination);
        let host_of = |end: ConnectionEnd| {
            let own = sandbox_address(end.own.ip())?;
            hosts.clone().copied().find(|subnet| subnet.contains(own))
        };
        let (host, connection) = match (host_of(server), host_of(client)) {
            (Some(host), _) => (host, Connection { remaining: client, lost: server }),
            (None, Some(host)) => (host, Connection { remaining: server, lost: client }),
            (None, None) => return None,
        };
        // At least one end can still send.
        let is_established =
            matches!(flow.tcp_state, Some(uapi::TCP_ESTABLISHED | uapi::TCP_FIN_WAIT | uapi::TCP_CLOSE_WAIT));
        let is_tcp = flow.protocol == Protocol::Tcp.number();
        is_tcp.then_some(LostFlow { flow, host, connection: is_established.then_some(connection) })
    }
}
