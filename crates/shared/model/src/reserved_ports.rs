//! Host ports that wharf itself uses. Services cannot publish them.
//!
//! A published port is open on every host. If a service published one of these, it would receive the connections to a
//! server or the packets between hosts.

use crate::Protocol;

/// The default TCP port of servers.
pub const SERVERS: u16 = 7_400;

/// The UDP port for packets between replicas on different hosts.
pub const OVERLAY: u16 = 7_480;

/// The UDP port of the socket that receives the packets of hosts that cannot encrypt.
pub const UNENCRYPTED_OVERLAY: u16 = 7_481;

/// The port of the resolver of each node, on the address of its bridge.
pub const RESOLVER: u16 = 7_453;

/// Returns whether packets for wharf arrive at the port in every cluster. Nodes never publish such a port, with TCP or
/// UDP.
pub fn is_reserved(port: u16) -> bool {
    matches!(port, SERVERS | OVERLAY | RESOLVER)
}

/// Returns whether a manifest may publish the port.
///
/// Packets get the port [`UNENCRYPTED_OVERLAY`] only after they have passed the published ports. So a stored service
/// that publishes it does no harm, and nodes continue to serve it.
pub fn may_publish(port: u16, protocol: Protocol) -> bool {
    !is_reserved(port) && (port, protocol) != (UNENCRYPTED_OVERLAY, Protocol::Udp)
}

/// Returns the port in the address of a server, such as `10.0.0.1:7400`.
pub fn of_address(address: &str) -> Option<u16> {
    address.rsplit_once(':')?.1.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads the rows of the table of ports, such as `| TCP and UDP 7480 on nodes |`.
    #[test]
    fn ports_that_the_manual_lists_cannot_be_published() {
        let manual = include_str!("../../../../deploy/reference/network.md");
        let rows = manual.lines().filter(|line| line.starts_with("| TCP ") || line.starts_with("| UDP "));
        let cells: Vec<&str> = rows.filter_map(|row| row.split('|').nth(1)).collect();
        assert!(cells.len() >= 4, "{cells:?}");
        for cell in cells {
            let port = cell.split(' ').find_map(|word| word.parse().ok()).unwrap();
            for (word, protocol) in [("TCP", Protocol::Tcp), ("UDP", Protocol::Udp)] {
                assert!(!(cell.contains(word) && may_publish(port, protocol)), "{cell}");
            }
        }
        assert!(may_publish(UNENCRYPTED_OVERLAY, Protocol::Tcp));
    }

    #[test]
    fn parses_the_port_of_an_address() {
        assert_eq!(of_address("10.0.0.1:7400"), Some(7_400));
        assert_eq!(of_address("[fe80::1]:443"), Some(443));
        assert_eq!(of_address("server-1"), None);
    }
}
