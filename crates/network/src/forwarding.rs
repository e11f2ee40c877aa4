//! The kernel's settings that let the host forward packets of sandboxes.
//!
//! A host that forwards IPv6 packets ignores router advertisements by default, because it counts as a router. It would
//! lose the default route that it has from one, and many hosts have their IPv6 routes only from there. The setting
//! `accept_ra` of their links therefore changes from 1 (unless the host forwards) to 2 (always) first. Source:
//! Documentation/networking/ip-sysctl.rst of Linux.

use std::{fs, io, path::Path};

use crate::{error::Error, host::enable_sysctl, ip::IpVersion};

const IPV4: &str = "/proc/sys/net/ipv4/ip_forward";
const IPV6: &str = "/proc/sys/net/ipv6/conf/all/forwarding";
const IPV6_LINKS: &str = "/proc/sys/net/ipv6/conf";
/// Applies to links that do not exist yet, such as the bridge.
const IPV6_DISABLED: &str = "/proc/sys/net/ipv6/conf/default/disable_ipv6";

const IPV4_ONLY: &[IpVersion] = &[IpVersion::V4];

/// Returns the versions of IP that the host has.
pub(crate) fn versions_of_host() -> &'static [IpVersion] {
    let has_ipv6 = fs::read_to_string(IPV6_DISABLED).is_ok_and(|disabled| disabled.trim() == "0");
    if has_ipv6 { &[IpVersion::V4, IpVersion::V6] } else { IPV4_ONLY }
}

/// Whether an administrator has disabled IPv6. An unreadable setting does not count: the process may lack descriptors.
pub(crate) fn is_ipv6_disabled() -> bool {
    fs::read_to_string(IPV6_DISABLED).is_ok_and(|disabled| disabled.trim() != "0")
}

/// Lets the host forward IPv6 packets if it has IPv6. Returns the versions that sandboxes can have.
pub(crate) fn enable_versions() -> &'static [IpVersion] {
    let versions = versions_of_host();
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
