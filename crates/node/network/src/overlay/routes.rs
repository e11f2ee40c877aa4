//! The routes to the subnets of other hosts.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::Ipv4Addr,
};

use rustix::io::Errno;

use super::LocalEnd;
use crate::{
    Subnet,
    config::Names,
    error::Error,
    firewall::clients::MARK,
    host::enable_sysctl,
    ip::IpVersion,
    netlink::{
        Socket,
        message::Batch,
        route::{self, Way},
    },
};

/// The number of entries that are written in one batch, limited by the kernel's buffer.
pub(super) const ENTRIES_PER_BATCH: usize = 200;

/// Routes these subnets into a tunnel. A route to one of them through another tunnel is replaced.
pub(super) fn add(
    socket: &mut Socket,
    tunnel: Way,
    end: LocalEnd<'_>,
    wanted: &BTreeSet<Subnet>,
) -> Result<(), Error> {
    let source = end.own.gateway();
    for version in end.versions.iter().copied() {
        let known = list(socket, version, tunnel)?;
        let is_missing = |subnet: &Subnet| known.get(subnet) != Some(&Some(source));
        let missing: Vec<Subnet> = wanted.iter().copied().filter(is_missing).collect();
        for chunk in missing.chunks(ENTRIES_PER_BATCH) {
            let mut batch = Batch::new();
            chunk
                .iter()
                .for_each(|subnet| route::put_tunnel_route(&mut batch, version, tunnel, *subnet, source));
            socket.execute(&mut batch)?;
        }
    }
    Ok(())
}

/// Deletes the routes of a tunnel to all other subnets.
pub(super) fn delete_others(
    socket: &mut Socket,
    tunnel: Way,
    versions: &[IpVersion],
    wanted: &BTreeSet<Subnet>,
) -> Result<(), Error> {
    for version in versions.iter().copied() {
        let known = list(socket, version, tunnel)?;
        let outdated = known.into_keys().filter(|subnet| !wanted.contains(subnet));
        delete_each(socket, outdated, |batch, subnet| route::delete_route(batch, version, tunnel, subnet))?;
    }
    Ok(())
}

/// Routes marked packets for exactly these subnets into VXLAN, by a table with the number of the tunnels' link group.
pub(super) fn divert_marked(
    socket: &mut Socket,
    link: u32,
    end: LocalEnd<'_>,
    wanted: &BTreeSet<Subnet>,
) -> Result<(), Error> {
    let way = Way { link, table: end.names.tunnel_group };
    delete_others(socket, way, end.versions, wanted)?;
    if wanted.is_empty() {
        return Ok(());
    }
    // A kernel without rules refuses this, before it could take the routes into its only table.
    for version in end.versions {
        match socket.change(|batch| route::add_mark_rule(batch, *version, MARK, way.table)) {
            Err(error) if error.refusal() == Some(Errno::EXIST) => {}
            other => other?,
        }
    }
    enable_sysctl(format!("/proc/sys/net/ipv4/conf/{}/src_valid_mark", end.names.vxlan).into())?;
    add(socket, way, end, wanted)
}

/// Deletes the rules of [`divert_marked`], if there are any.
pub(super) fn stop_diverting(socket: &mut Socket, names: &Names) {
    for version in [IpVersion::V4, IpVersion::V6] {
        if let Err(error) = socket.change(|batch| route::delete_mark_rule(batch, version, names.tunnel_group))
        {
            tracing::debug!(%error, "no routing rule was deleted");
        }
    }
}

/// Returns the routes of a tunnel with the default source address of each.
fn list(
    socket: &mut Socket,
    version: IpVersion,
    tunnel: Way,
) -> Result<BTreeMap<Subnet, Option<Ipv4Addr>>, Error> {
    let routes = route::routes(socket, version)?
        .into_iter()
        .filter(|route| route.link == Some(tunnel.link) && route.table == tunnel.table);
    Ok(routes.map(|route| (route.destination, route.source)).collect())
}

/// Deletes entries one by one. Those that the kernel has removed already are ignored.
pub(super) fn delete_each<T>(
    socket: &mut Socket,
    entries: impl Iterator<Item = T>,
    delete: impl Fn(&mut Batch, T),
) -> Result<(), Error> {
    for entry in entries {
        match socket.change(|batch| delete(batch, entry)) {
            // Routes disappear with their source address.
            Err(error) if matches!(error.refusal(), Some(Errno::SRCH | Errno::NOENT)) => {}
            other => other?,
        }
    }
    Ok(())
}
