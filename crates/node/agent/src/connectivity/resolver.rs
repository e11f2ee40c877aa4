//! Runs the resolver that answers the DNS queries of replicas.
//!
//! The resolver listens on the address of the bridge. The firewall leads the queries of replicas to it (see
//! [`network::RESOLVER_PORT`]).

use std::{
    io,
    net::{Ipv4Addr, SocketAddr, SocketAddrV4},
    time::Duration,
};

use dns_resolver::Sockets;
use error_chain::chain;
use supervision::KeptSockets;

use crate::host::networking::zone::Names;

const HOST_RESOLVERS: &str = "/etc/resolv.conf";
/// The pause after a failed attempt to listen.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// Runs the resolver on this address of the bridge. Queries that arrived since the previous agent ended wait in `kept`.
pub(crate) fn spawn(names: &Names, address: Ipv4Addr, kept: KeptSockets) {
    let (mut zone, address) = (names.subscribe(), SocketAddrV4::new(address, network::RESOLVER_PORT));
    tokio::spawn(async move {
        // Until then, queries wait. An empty zone would deny all names.
        if zone.changed().await.is_err() {
            return;
        }
        let mut kept = usable(kept, address);
        loop {
            let sockets = kept.take().map_or_else(|| bind(address), Ok);
            match sockets
                .and_then(|sockets| dns_resolver::serve(sockets, zone.clone(), HOST_RESOLVERS.into()))
            {
                Ok(_server) => return std::future::pending::<()>().await,
                Err(error) => {
                    tracing::error!(error = chain(&error), %address, "replicas cannot resolve names: cannot listen");
                }
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    });
}

/// Returns the sockets of the previous agent if they have the address of this one.
fn usable(kept: KeptSockets, address: SocketAddrV4) -> Option<Sockets> {
    let is_it = |bound: io::Result<SocketAddr>| bound.is_ok_and(|bound| bound == address.into());
    match kept {
        KeptSockets { udp: Some(udp), tcp: Some(tcp) }
            if is_it(udp.local_addr()) && is_it(tcp.local_addr()) =>
        {
            Some(Sockets { udp, tcp })
        }
        other => {
            other.close();
            None
        }
    }
}

/// Binds the sockets, and keeps them for the next agent. They are not bound to the bridge itself, which may be restored
/// as another device. The firewall protects the port.
fn bind(address: SocketAddrV4) -> io::Result<Sockets> {
    let sockets = Sockets::bind(address)?;
    KeptSockets::keep(&sockets.udp, &sockets.tcp);
    Ok(sockets)
}
