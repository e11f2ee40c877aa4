//! Finds the user at the other end of a loopback connection, in `/proc/net/tcp` (proc_net(5)).

use std::net::SocketAddr;

use super::connections::Ends;

/// Returns `None` if the client is no IPv4 socket of this network namespace.
pub(super) async fn of_client(ends: Ends) -> Option<u32> {
    let table = tokio::fs::read_to_string("/proc/net/tcp").await.ok()?;
    let (client, server) = (notation(ends.client)?, notation(ends.server)?);
    table.lines().find_map(|line| match line.split_whitespace().collect::<Vec<_>>()[..] {
        // Only established sockets count: the table shows closed ones as those of root.
        [_, local, remote, "01", _, _, _, uid, ..] if local == client && remote == server => uid.parse().ok(),
        _ => None,
    })
}

fn notation(address: SocketAddr) -> Option<String> {
    let SocketAddr::V4(address) = address else { return None };
    Some(format!("{:08X}:{:04X}", u32::from_ne_bytes(address.ip().octets()), address.port()))
}
