//! Published ports of the host and virtual addresses, with their backends.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use subnet::{Protocol, Share};

use crate::{
    error::Error,
    firewall::{
        ports::Ports,
        services::{Backend, Balanced, Service, Services},
    },
    ip::IpVersion,
};

/// How connections are distributed over the backends of a published port or a virtual address.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Affinity {
    /// Round-robin.
    #[default]
    None,
    /// All connections from one address go to the same backend, on every host with the same backends. A change of
    /// backends moves only the clients of the backend that is removed, or that the new one takes over. Kernels without
    /// the nf_tables expression `hash` distribute the connections round-robin.
    ClientAddress,
}

/// A published port of the host. Without backends, connections are refused immediately, unless it holds them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Published {
    pub port: u16,
    pub protocol: Protocol,
    /// The number of consecutive ports, from `port` and from the port of the backends on. If there are several, all
    /// backends must have the same port. Ranges on the same address must not overlap.
    pub count: u16,
    /// The only address of the host that has the port. Only the host itself reaches a loopback address. With an IPv6
    /// address, the port also exists at its [`loopback_stand_in`]; for `::1`, only there.
    pub address: Option<IpAddr>,
    /// Address and port of each backend, in any order; duplicates are ignored.
    pub backends: Vec<(Ipv4Addr, u16)>,
    pub affinity: Affinity,
    /// Whether all backends also accept IPv6 connections. Otherwise the port is published for IPv4 only.
    pub accepts_ipv6: bool,
    pub share: Option<Share>,
    /// Whether new TCP connections wait while there are no backends. Their SYN is dropped, so that the client repeats
    /// it.
    pub holds: bool,
}

impl Published {
    /// Returns a port for IPv4 that distributes connections round-robin.
    pub fn new(port: u16, protocol: Protocol, backends: Vec<(Ipv4Addr, u16)>) -> Published {
        let affinity = Affinity::None;
        let (count, address) = (1, None);
        Published {
            port,
            protocol,
            count,
            address,
            backends,
            affinity,
            accepts_ipv6: false,
            share: None,
            holds: false,
        }
    }
}

/// Returns the address in 127.0.0.0/8 that stands for an IPv6 address when the host forwards a connection over IPv4.
pub fn loopback_stand_in(address: Ipv6Addr) -> Ipv4Addr {
    // FNV-1a.
    let step = |hash: u32, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193);
    let [first, second, third, _] = address.octets().into_iter().fold(0x811c_9dc5, step).to_be_bytes();
    // The last byte leaves out the broadcast address.
    Ipv4Addr::new(127, first, second, third % 254 + 1)
}

/// A service's virtual address. Connections of sandboxes to it, on any TCP or UDP port, are distributed over the
/// backends, with the port unchanged; a backend also answers pings. Without backends, connections are refused
/// immediately, unless it holds them.
///
/// No link has the address, and the host itself connects to it only with a route. It must lie outside the subnets of all hosts, and
/// should not belong to a network that sandboxes use.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VirtualService {
    pub address: Ipv4Addr,
    /// The address of each backend, in any order; duplicates are ignored.
    pub backends: Vec<Ipv4Addr>,
    /// The backends behind the IPv6 form of the address. Hosts without IPv6 ignore them.
    pub ipv6_backends: Vec<Ipv4Addr>,
    pub affinity: Affinity,
    pub share: Option<Share>,
    /// See [`Published::holds`]. It applies only while neither version of IP has backends.
    pub holds: bool,
}

impl VirtualService {
    /// Returns a service that distributes IPv4 connections round-robin, and refuses IPv6 connections.
    pub fn new(address: Ipv4Addr, backends: Vec<Ipv4Addr>) -> VirtualService {
        let (ipv6_backends, affinity) = (Vec::new(), Affinity::None);
        VirtualService { address, backends, ipv6_backends, affinity, share: None, holds: false }
    }
}

/// Converts the lists to a map; fails if a port is 0, or if a port or an address occurs twice.
pub(crate) fn services(
    published: &[Published],
    virtual_services: &[VirtualService],
) -> Result<Services, Error> {
    let mut services = Services::new();
    for Published { port, protocol, count, address, backends, affinity, accepts_ipv6, share, holds } in
        published
    {
        let (port, protocol) = (*port, *protocol);
        if port == 0 {
            return Err(Error::PortZero { protocol });
        }
        let holds = *holds && backends.is_empty() && protocol == Protocol::Tcp;
        let backends =
            backends.iter().map(|(address, port)| Backend { address: *address, port: Some(*port) });
        // The next backend may accept IPv6, so these clients wait too.
        let accepts_ipv6 = *accepts_ipv6 || holds;
        let balanced = Balanced { accepts_ipv6, holds, ..balanced(backends, *affinity, share.as_ref()) };
        let addresses = match *address {
            Some(IpAddr::V6(address)) => {
                let direct = (accepts_ipv6 && !address.is_loopback()).then_some(address.into());
                direct.into_iter().chain([loopback_stand_in(address).into()]).map(Some).collect()
            }
            Some(IpAddr::V4(_)) | None => vec![*address],
        };
        for address in addresses {
            let ports =
                Ports { protocol, address, first: port, last: port.saturating_add(count.saturating_sub(1)) };
            if services.insert(Service::Ports(ports), balanced.clone()).is_some() {
                return Err(Error::PublishedTwice { port, protocol });
            }
        }
    }
    for VirtualService { address, backends, ipv6_backends, affinity, share, holds } in virtual_services {
        let holds = *holds && backends.is_empty() && ipv6_backends.is_empty();
        // Both addresses always exist, so that clients that remember an IPv6 address are refused at once.
        for (version, backends) in [(IpVersion::V4, backends), (IpVersion::V6, ipv6_backends)] {
            let backends = backends.iter().map(|address| Backend { address: *address, port: None });
            let balanced = Balanced { holds, ..balanced(backends, *affinity, share.as_ref()) };
            if services.insert(Service::Address(version, *address), balanced).is_some() {
                return Err(Error::VirtualAddressTwice { address: *address });
            }
        }
    }
    Ok(services)
}

fn balanced(backends: impl Iterator<Item = Backend>, affinity: Affinity, share: Option<&Share>) -> Balanced {
    let mut backends: Vec<_> = backends.collect();
    backends.sort_unstable();
    backends.dedup();
    let divides = |share: &&Share| {
        let inside = backends.iter().filter(|backend| share.addresses.contains(&backend.address));
        (1..backends.len()).contains(&inside.count())
    };
    let share = share.filter(divides).cloned();
    Balanced { backends, affinity, share, accepts_ipv6: false, holds: false }
}
