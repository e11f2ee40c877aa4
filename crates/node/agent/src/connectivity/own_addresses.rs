//! Finds the addresses at which other nodes may reach this one, and follows their changes. `peer_paths` tries them.

use std::{
    collections::BTreeSet,
    net::{Ipv4Addr, SocketAddrV4},
    sync::Arc,
    time::Instant,
};

use dial::addresses::{EXCHANGE_INTERVAL, LOCAL_INTERVAL};
use model::HostFacts;
use network::Nat;
use tokio::time::sleep;

use crate::{
    host::{
        Host,
        networking::addresses::{OwnAddresses, main_address, of_interfaces},
    },
    tls::HostTls,
};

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
                update(&host, &local, &seen, &servers).await;
            }
        }
        sleep(LOCAL_INTERVAL).await;
    }
}

async fn update(host: &Host, local: &[Ipv4Addr], seen: &BTreeSet<Ipv4Addr>, servers: &[String]) {
    let mut main = host.networking.address();
    // A new address may be that of a VPN which leads to the servers.
    let is_known =
        |address: &Ipv4Addr| *address == main || host.networking.addresses.borrow().others.contains(address);
    if !local.contains(&main) || !local.iter().all(is_known) {
        let found = host.blocking(|host| main_address(&host.config)).await;
        main = found.ok().filter(|it| !it.is_loopback()).unwrap_or(main);
    }
    let all = seen.iter().chain(local).copied().chain(of_own_server(servers, local));
    let others = all.filter(|it| *it != main).take(HostFacts::MAX_ADDRESSES).collect();
    let nat = if seen.iter().all(|it| local.contains(it)) { Nat::None } else { Nat::Present };
    let new = OwnAddresses { main, others, nat };
    if *host.networking.addresses.borrow() != new {
        tracing::info!(%main, others = ?new.others, "the addresses of this host have changed");
        host.networking.addresses.send_replace(new);
    }
}

/// Returns the addresses of the server on this host. Its agent may be unable to call the public one.
fn of_own_server(servers: &[String], local: &[Ipv4Addr]) -> Vec<Ipv4Addr> {
    let hosts = |server: &String| {
        Vec::from_iter(server.split(',').filter_map(|it| Some(*it.parse::<SocketAddrV4>().ok()?.ip())))
    };
    servers.iter().map(hosts).find(|all| all.iter().any(|it| local.contains(it))).unwrap_or_default()
}
