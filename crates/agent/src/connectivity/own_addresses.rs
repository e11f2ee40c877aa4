//! Finds the addresses at which other nodes may reach this one, and follows their changes. `peer_paths` tries them.

use std::{collections::BTreeSet, net::Ipv4Addr, sync::Arc, time::Instant};

use dial::addresses::{EXCHANGE_INTERVAL, LOCAL_INTERVAL, source_towards};
use model::HostFacts;
use nix::ifaddrs::getifaddrs;
use tokio::time::sleep;

use crate::{Config, host::Host, tls::HostTls};

/// The beginnings of the names of interfaces that lead to containers and virtual machines of this host.
const INNER_LINKS: [&str; 9] = ["docker", "br-", "podman", "virbr", "lxc", "lxd", "cni", "flannel", "kube"];

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct OwnAddresses {
    /// The address of the node. It stays as long as an interface has it.
    pub(crate) main: Ipv4Addr,
    pub(crate) others: BTreeSet<Ipv4Addr>,
}

/// Returns the configured address, or the one from which this host reaches a server. Blocking.
pub(crate) fn main_address(config: &Config) -> Ipv4Addr {
    let towards_server =
        || config.servers().iter().find_map(|server| server.split(',').find_map(source_towards));
    config.address.or_else(towards_server).unwrap_or_else(|| host_address(&config.network))
}

/// Returns the address of the default route, or else of the first interface, or else 127.0.0.1. `prefix` begins the names
/// of the agent's own interfaces.
pub fn host_address(prefix: &str) -> Ipv4Addr {
    // Reserved for documentation (RFC 5737).
    source_towards("192.0.2.1:9")
        .or_else(|| of_interfaces(prefix).first().copied())
        .unwrap_or(Ipv4Addr::LOCALHOST)
}

fn of_interfaces(prefix: &str) -> Vec<Ipv4Addr> {
    let is_inner =
        |name: &str| name == "lo" || INNER_LINKS.iter().chain([&prefix]).any(|it| name.starts_with(it));
    let outer = getifaddrs().into_iter().flatten().filter(|found| !is_inner(&found.interface_name));
    outer
        .filter_map(|found| Some(found.address?.as_sockaddr_in()?.ip()))
        .filter(|it| !it.is_link_local())
        .collect()
}

/// Never ends. The servers are also called with a configured address, because they learn their own that way.
pub(crate) async fn follow(host: Host, tls: Option<Arc<HostTls>>) {
    let mut sessions = host.uplink.subscribe();
    let (mut last, mut asked_at, mut seen) = (None, Instant::now(), BTreeSet::new());
    loop {
        let (local, servers) = (of_interfaces(&host.config.network), host.config.servers());
        // A new address of the router shows only in the end of the session.
        let has_new_session = sessions.borrow_and_update().has_changed();
        let situation = Some((local.clone(), servers.clone()));
        if has_new_session || situation != last || asked_at.elapsed() >= EXCHANGE_INTERVAL {
            if let Some(tls) = &tls {
                seen =
                    Some(tls.exchange_addresses(&servers).await).filter(|it| !it.is_empty()).unwrap_or(seen);
            }
            (last, asked_at) = (situation, Instant::now());
            if host.config.address.is_none() {
                update(&host, &local, &seen).await;
            }
        }
        sleep(LOCAL_INTERVAL).await;
    }
}

async fn update(host: &Host, local: &[Ipv4Addr], seen: &BTreeSet<Ipv4Addr>) {
    let mut main = host.address();
    if !local.contains(&main) {
        let found = host.blocking(|host| main_address(&host.config)).await;
        main = found.ok().filter(|it| !it.is_loopback()).unwrap_or(main);
    }
    let others =
        seen.iter().chain(local).copied().filter(|it| *it != main).take(HostFacts::MAX_ADDRESSES).collect();
    let new = OwnAddresses { main, others };
    if *host.addresses.borrow() != new {
        tracing::info!(%main, others = ?new.others, "the addresses of this host have changed");
        host.addresses.send_replace(new);
    }
}
