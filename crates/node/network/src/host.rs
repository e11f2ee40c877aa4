//! The bridge of the host, its addresses, and the kernel settings that it needs.

use std::{collections::BTreeSet, io, net::Ipv4Addr, path::PathBuf};

use rustix::io::Errno;

use crate::{
    Config, Subnet,
    config::Names,
    error::Error,
    forwarding,
    ip::IpVersion,
    netlink::{
        self, Socket, link,
        message::Batch,
        route::{self, HeldAddress},
    },
};

/// The shortest prefix of a route that is more than a default route. VPN clients add two routes to half of all
/// addresses each, which together replace the default route.
const MIN_ROUTE_PREFIX: u8 = 2;

/// Whether our routes must not take addresses from this one. Providers route all of 10.0.0.0/8 to a private network
/// that uses little of it.
pub(crate) fn is_network(route: Subnet) -> bool {
    route.prefix() >= 10
}

/// The bridge of the host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Bridge {
    pub(crate) index: u32,
    pub(crate) ethernet: [u8; 6],
}

/// Creates the bridge, its addresses and the kernel settings, or restores what is missing.
pub(crate) fn repair_bridge(
    socket: &mut Socket,
    config: &Config,
    names: &Names,
    versions: &[IpVersion],
    former: &[Subnet],
) -> Result<Bridge, Error> {
    let bridge = match find_bridge(socket, names)? {
        Some(bridge) => bridge,
        None => create_bridge(socket, config, names)?,
    };
    assign_addresses(socket, bridge.index, config, versions, former)?;
    versions.iter().try_for_each(|version| forwarding::enable(*version))?;
    enable_routing(&names.bridge)?;
    Ok(bridge)
}

/// Returns the earlier subnets of the bridge that still have sandboxes. It keeps its gateway address in each.
pub(crate) fn former_subnets(
    socket: &mut Socket,
    config: &Config,
    names: &Names,
    standing: &[Ipv4Addr],
) -> Result<Vec<Subnet>, Error> {
    let Some(bridge) = find_bridge(socket, names)? else { return Ok(Vec::new()) };
    let held = route::addresses(socket, IpVersion::V4)?.into_iter().filter(|held| held.link == bridge.index);
    let subnets = held.map(|held| held.subnet);
    let has_sandboxes = |subnet: &Subnet| standing.iter().any(|address| subnet.contains(*address));
    Ok(subnets.filter(|subnet| *subnet != config.subnet).filter(has_sandboxes).collect())
}

pub(crate) fn find_bridge(socket: &mut Socket, names: &Names) -> Result<Option<Bridge>, Error> {
    match link::named(socket, &names.bridge)? {
        None => Ok(None),
        Some(link) if link.is_our_bridge() => {
            let ethernet = link.ethernet.try_into().unwrap_or_default();
            Ok(Some(Bridge { index: link.index, ethernet }))
        }
        // Taking over a foreign link would remove its addresses, and teardown would delete it.
        Some(link) => Err(Error::NameTaken { name: link.name }),
    }
}

fn create_bridge(socket: &mut Socket, config: &Config, names: &Names) -> Result<Bridge, Error> {
    let mut batch = Batch::new();
    let ethernet = link::ethernet_address(config.subnet.gateway());
    link::add_bridge(&mut batch, &names.bridge, ethernet, config.mtu);
    socket.execute(&mut batch)?;
    find_bridge(socket, names)?.ok_or_else(|| Error::BridgeLost { name: names.bridge.clone() })
}

fn assign_addresses(
    socket: &mut Socket,
    bridge: u32,
    config: &Config,
    versions: &[IpVersion],
    former: &[Subnet],
) -> Result<(), Error> {
    let wanted = || [config.subnet].into_iter().chain(former.iter().copied());
    let is_wanted =
        |held: &HeldAddress| wanted().any(|subnet| (held.address, held.subnet) == (subnet.gateway(), subnet));
    let mut batch = Batch::new();
    for version in versions.iter().copied() {
        let on_bridge = route::addresses(socket, version)?.into_iter().filter(|held| held.link == bridge);
        for outdated in on_bridge.filter(|held| !is_wanted(held)) {
            route::delete_address(&mut batch, version, &outdated);
        }
        for subnet in wanted() {
            route::add_address(&mut batch, version, bridge, subnet.gateway(), subnet);
        }
    }
    if let Some(mtu) = config.mtu {
        link::set_mtu(&mut batch, bridge, mtu);
    }
    link::disable_ipv6_link_local(&mut batch, bridge, config.mtu);
    link::bring_up(&mut batch, bridge);
    Ok(socket.execute(&mut batch)?)
}

/// Returns the interface indexes of the bridge and the tunnels of this network.
pub(crate) fn own_links(socket: &mut Socket, names: &Names) -> Result<BTreeSet<u32>, Error> {
    let mut indexes = BTreeSet::new();
    for name in [&names.bridge, &names.vxlan, &names.wireguard] {
        indexes.extend(link::named(socket, name)?.map(|link| link.index));
    }
    Ok(indexes)
}

/// Refuses a subnet that the host reaches through another link: the bridge would cut off that network, or would itself
/// be unreachable.
pub(crate) fn refuse_overlap(socket: &mut Socket, names: &Names, subnet: Subnet) -> Result<(), Error> {
    let ours = own_links(socket, names)?;
    match overlaps(socket, subnet, |link| ours.contains(&link.index))?
        .into_iter()
        .find(|(other, _)| is_network(*other))
    {
        None => Ok(()),
        Some((other, link)) => Err(Error::Overlap { subnet, other, link }),
    }
}

/// Whether the host reaches addresses of a subnet by a route of another program, except its default route.
pub fn is_routed(subnet: Subnet) -> Result<bool, Error> {
    Ok(!overlaps(&mut Socket::open(netlink::Protocol::Route)?, subnet, link::Link::is_ours)?.is_empty())
}

/// Returns the other networks that overlap the subnet, each with the link that leads there.
pub(crate) fn overlaps(
    socket: &mut Socket,
    subnet: Subnet,
    is_ours: impl Fn(&link::Link) -> bool,
) -> Result<Vec<(Subnet, String)>, netlink::Error> {
    let links = link::list(socket)?;
    let leads = |route: route::Route| {
        let link = links.iter().find(|link| Some(link.index) == route.link);
        let is_foreign = !link.is_some_and(&is_ours) && route.destination.prefix() >= MIN_ROUTE_PREFIX;
        let name = link.map_or_else(|| "no link".to_string(), |link| link.name.clone());
        (is_foreign && route.destination.overlaps(subnet)).then_some((route.destination, name))
    };
    Ok(route::routes(socket, IpVersion::V4)?.into_iter().filter_map(leads).collect())
}

/// Deletes the veth pairs of all sandboxes, also of those in use, and the bridge.
pub(crate) fn remove_links(socket: &mut Socket, names: &Names) -> Result<(), Error> {
    ignore_missing_device(socket.change(|batch| link::delete_group(batch, names.group)))?;
    match find_bridge(socket, names) {
        Ok(Some(bridge)) => ignore_missing_device(socket.change(|batch| link::delete(batch, bridge.index))),
        Ok(None) | Err(Error::NameTaken { .. }) => Ok(()),
        Err(error) => Err(error),
    }
}

pub(crate) fn ignore_missing_device(result: Result<(), crate::netlink::Error>) -> Result<(), Error> {
    match result {
        Err(error) if error.refusal() == Some(Errno::NODEV) => Ok(()),
        other => Ok(other?),
    }
}

/// Lets one of our links forward packets, also those of connections from the host's 127.0.0.1 to published ports.
pub(crate) fn enable_routing(link: &str) -> Result<(), Error> {
    let enable = |setting| enable_sysctl(format!("/proc/sys/net/ipv4/conf/{link}/{setting}").into());
    enable("forwarding").and_then(|()| enable("route_localnet"))
}

pub(crate) fn enable_sysctl(path: PathBuf) -> Result<(), Error> {
    let set = || -> io::Result<()> {
        // Writing needs more privileges than reading, and a prepared host may only allow the latter.
        if std::fs::read_to_string(&path)?.trim() == "1" {
            return Ok(());
        }
        std::fs::write(&path, "1")
    };
    set().map_err(|source| Error::Sysctl { path: path.clone(), value: "1", source })
}
