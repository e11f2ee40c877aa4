//! The kernel's settings that let the host forward packets of sandboxes.
//!
//! A host that forwards IPv6 packets ignores router advertisements by default, because it counts as a router. It would
//! lose the default route that it has from one, and many hosts have their IPv6 routes only from there. The setting
//! `accept_ra` of their links therefore changes from 1 (unless the host forwards) to 2 (always) first. Source:
//! Documentation/networking/ip-sysctl.rst of Linux.

use std::{fs, io, net::Ipv4Addr, path::Path};

use crate::{
    error::Error,
    host::enable_sysctl,
    ip::IpVersion,
    netlink::{
        Socket,
        link::{self, LOOPBACK, Link},
        route,
    },
};

const IPV4: &str = "/proc/sys/net/ipv4/ip_forward";
const ARP_IGNORE: &str = "/proc/sys/net/ipv4/conf/all/arp_ignore";
const IPV6: &str = "/proc/sys/net/ipv6/conf/all/forwarding";
const IPV6_LINKS: &str = "/proc/sys/net/ipv6/conf";
/// Applies to links that do not exist yet, such as the bridge.
const IPV6_DISABLED: &str = "/proc/sys/net/ipv6/conf/default/disable_ipv6";

/// Source: RFC 8200, section 5.
const IPV6_MIN_MTU: u32 = 1_280;

const IPV4_ONLY: &[IpVersion] = &[IpVersion::V4];

/// Returns the versions of IP that the host has.
pub(crate) fn versions_of_host() -> &'static [IpVersion] {
    let has_ipv6 = fs::read_to_string(IPV6_DISABLED).is_ok_and(|disabled| disabled.trim() == "0");
    if has_ipv6 { &[IpVersion::V4, IpVersion::V6] } else { IPV4_ONLY }
}

/// Whether links with this packet size have settings for IPv6. They have none after a boot with `ipv6.disable=1`.
pub(crate) fn links_have_ipv6(mtu: Option<u32>) -> bool {
    mtu.is_none_or(|mtu| mtu >= IPV6_MIN_MTU) && Path::new(IPV6_LINKS).exists()
}

/// Returns the links from which the host forwarded nothing before [`enable`], and so must forward only the packets of
/// sandboxes. Links that appear later are left to their programs, such as Docker or a VPN.
///
/// Later processes find forwarding enabled, so files beside `state_dir` keep the names until the next boot.
pub(crate) fn closed_links(state_dir: &Path, links: &[Link]) -> Result<Vec<(IpVersion, String)>, Error> {
    let mut closed = Vec::new();
    for (version, setting, family) in [(IpVersion::V4, IPV4, "ipv4"), (IpVersion::V6, IPV6, "ipv6")] {
        let path = state_dir.with_extension(format!("closed-{family}"));
        let is_off = |setting: &str| fs::read_to_string(setting).is_ok_and(|value| value.trim() == "0");
        if is_off(setting) && !path.exists() {
            let names = links
                .iter()
                .filter(|link| link.index != LOOPBACK && !link.is_ours())
                .map(|link| link.name.as_str());
            let names =
                names.filter(|name| is_off(&format!("/proc/sys/net/{family}/conf/{name}/forwarding")));
            fs::write(&path, Vec::from_iter(names).join("\n"))
                .map_err(|source| Error::StateDir { path: path.clone(), source })?;
        }
        closed.extend(
            fs::read_to_string(&path).unwrap_or_default().lines().map(|name| (version, name.to_owned())),
        );
    }
    Ok(closed)
}

/// Returns the links of the host on which forwarding is kept on: the closed ones, which forward only for sandboxes, and
/// the one with the host's address if it forwards now. An administrator may have switched it off for all others.
pub(crate) fn uplinks(
    socket: &mut Socket,
    own: Option<Ipv4Addr>,
    closed: &[(IpVersion, String)],
) -> Result<Vec<String>, Error> {
    let held = route::addresses(socket, IpVersion::V4)?.into_iter().find(|held| Some(held.address) == own);
    let is_uplink = |link: &Link| {
        closed.contains(&(IpVersion::V4, link.name.clone()))
            || held.is_some_and(|held| held.link == link.index) && !is_off_for(&link.name)
    };
    Ok(link::list(socket)?.into_iter().filter(is_uplink).map(|link| link.name).collect())
}

/// Whether a link exists, and drops the IPv4 packets that it would have to forward. IPv6 has no such setting.
pub(crate) fn is_off_for(link: &str) -> bool {
    fs::read_to_string(setting_of(link)).is_ok_and(|value| value.trim() == "0")
}

pub(crate) fn enable_for(link: &str) -> Result<(), Error> {
    enable_sysctl(setting_of(link).into())
}

/// Ends the setting with which no link answers ARP requests, and returns whether it was on. Sandboxes and the router then
/// lose the host, while other hosts keep it in their caches, and so notice nothing.
pub(crate) fn restore_arp() -> Result<bool, Error> {
    let is_silent = fs::read_to_string(ARP_IGNORE).is_ok_and(|mode| mode.trim() == "8");
    if is_silent {
        fs::write(ARP_IGNORE, "0").map_err(|source| Error::Sysctl {
            path: ARP_IGNORE.into(),
            value: "0",
            source,
        })?;
    }
    Ok(is_silent)
}

fn setting_of(link: &str) -> String {
    format!("/proc/sys/net/ipv4/conf/{link}/forwarding")
}

/// Whether an administrator has disabled IPv6. An unreadable setting does not count: the process may lack descriptors.
pub(crate) fn is_ipv6_disabled() -> bool {
    fs::read_to_string(IPV6_DISABLED).is_ok_and(|disabled| disabled.trim() != "0")
}

/// Lets the host forward IPv6 packets if it has IPv6. Returns the versions that sandboxes can have.
pub(crate) fn enable_versions(mtu: Option<u32>) -> &'static [IpVersion] {
    let versions = if links_have_ipv6(mtu) { versions_of_host() } else { IPV4_ONLY };
    if versions.contains(&IpVersion::V6)
        && let Err(error) = enable(IpVersion::V6)
    {
        tracing::warn!(%error, "replicas have no IPv6 addresses");
        return IPV4_ONLY;
    }
    versions
}

/// Lets the host forward packets; does nothing if it does already.
pub(crate) fn enable(version: IpVersion) -> Result<(), Error> {
    match version {
        IpVersion::V4 => enable_sysctl(IPV4.into()),
        IpVersion::V6 => {
            if !fs::read_to_string(IPV6).is_ok_and(|enabled| enabled.trim() == "1") {
                fs::read_dir(IPV6_LINKS)
                    .into_iter()
                    .flatten()
                    .flatten()
                    .for_each(|link| keep_routes(&link.path()));
            }
            enable_sysctl(IPV6.into())
        }
    }
}

/// Lets a link keep the routes that a router advertises.
fn keep_routes(link: &Path) {
    let setting = link.join("accept_ra");
    let kept = match fs::read_to_string(&setting) {
        Ok(value) if value.trim() == "1" => fs::write(&setting, "2"),
        // The link was removed in the meantime.
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other.map(drop),
    };
    if let Err(error) = kept {
        tracing::warn!(setting = %setting.display(), %error, "the host may lose IPv6 routes of this link");
    }
}
