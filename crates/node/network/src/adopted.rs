//! Adapts sandboxes that an earlier process created to this version and configuration.

use std::{collections::HashMap, net::Ipv4Addr, os::fd::BorrowedFd, path::Path, thread};

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use crate::{
    enter,
    error::Error,
    host::Bridge,
    ip::IpVersion,
    netlink::{self, Socket, link, message::Batch, neighbour::Entry, route},
    pin::Pin,
    pool,
};

/// Sets the MTU of sandboxes that an earlier process created; larger packets would be lost on their way to other hosts.
///
/// The MTU of the host's end shows which sandboxes are done. A sandbox that cannot be changed keeps its MTU until the
/// next start, which tries again.
pub(crate) fn apply_mtu<'a>(
    host: &mut Socket,
    mtu: u32,
    pins: impl Iterator<Item = &'a Pin>,
    state_dir: &Path,
) -> Result<(), Error> {
    let links: HashMap<String, (u32, Option<u32>)> =
        link::list(host)?.into_iter().map(|link| (link.name, (link.index, link.mtu))).collect();
    for pin in pins {
        let Some((index, _)) = links.get(&pin.port).filter(|(_, has)| *has != Some(mtu)) else { continue };
        let inside = || set_mtu(&mut Socket::open(netlink::Protocol::Route)?, link::SANDBOX_LINK, mtu);
        let applied = enter::call_in_namespace(&pin.path(state_dir), inside).map_err(Error::Visit).flatten();
        if let Err(error) = applied.and_then(|()| set_mtu(host, *index, mtu)) {
            tracing::error!(sandbox = pin.id, %error, "large packets of a sandbox may not reach other hosts");
        }
    }
    Ok(())
}

/// Gives sandboxes that an earlier process created the addresses and routes of new ones (`pool.rs`).
///
/// Earlier versions created sandboxes without IPv6 addresses or the route to the resolver. Still earlier ones send
/// packets to other sandboxes of the host directly over the bridge; a reply to a connection whose destination was
/// translated would then reach the client without the reverse translation. The change takes no connection down.
pub(crate) fn configure<'a>(
    versions: &[IpVersion],
    bridge: Bridge,
    sandboxes: impl Iterator<Item = (&'a Pin, BorrowedFd<'a>)> + Send,
) -> Result<(), Error> {
    let visit = || {
        for (pin, namespace) in sandboxes {
            if let Err(error) = configure_one(versions, bridge, pin, namespace) {
                tracing::error!(sandbox = pin.id, %error, "this sandbox may not reach others, or has no IPv6 address");
            }
        }
    };
    // One thread enters all namespaces; a thread for each would take many times as long.
    thread::scope(|scope| {
        let visitor =
            thread::Builder::new().name("wharf-visit-scoped".to_string()).spawn_scoped(scope, visit);
        visitor.map_err(Error::Visit)?.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        Ok(())
    })
}

/// Adds the Ethernet addresses of sandboxes that an earlier process created to the host.
pub(crate) fn add_ipv6_neighbours(
    host: &mut Socket,
    versions: &[IpVersion],
    bridge: Bridge,
    sandboxes: &[Ipv4Addr],
) -> Result<(), Error> {
    let neighbour = |address: &Ipv4Addr| Entry {
        address: *address,
        ethernet: link::ethernet_address(*address),
        port: None,
    };
    Ok(host.change(|batch| {
        pool::add_ipv6_neighbours(batch, versions, bridge.index, sandboxes.iter().map(neighbour))
    })?)
}

/// Configures one sandbox. The calling thread stays in its namespace.
fn configure_one(
    versions: &[IpVersion],
    bridge: Bridge,
    pin: &Pin,
    namespace: BorrowedFd<'_>,
) -> Result<(), Error> {
    move_into_link_name_space(namespace, Some(LinkNameSpaceType::Network))
        .map_err(|errno| Error::Visit(errno.into()))?;
    let mut inside = Socket::open(netlink::Protocol::Route)?;
    let held = route::addresses(&mut inside, IpVersion::V4)?;
    let mut batch = Batch::new();
    if let Some(held) = held.iter().find(|held| held.address == pin.address) {
        pool::configure(&mut batch, versions, bridge, pin.address, held.subnet);
    }
    Ok(inside.execute(&mut batch)?)
}

fn set_mtu(socket: &mut Socket, index: u32, mtu: u32) -> Result<(), Error> {
    Ok(socket.change(|batch| link::set_mtu(batch, index, mtu))?)
}
