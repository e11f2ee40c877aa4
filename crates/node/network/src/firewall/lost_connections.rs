//! Resets connections between this host and one that was unreachable.
//!
//! The set `lost_connections` contains their ends. conntrack has forgotten these connections, so the next packet of
//! such an end counts as a new connection, and is refused with a reset before it is translated. This does not depend on
//! the load balancer, which continues to use the replicas on an unreachable host if a service has no others. The module
//! `network/lost_hosts.rs` describes the whole sequence.
//!
//! An end may open another connection from the same port at once: its `SYN` passes, and later packets belong to a
//! connection that conntrack knows.

use std::{net::IpAddr, time::Duration};

use super::{
    base::RAW,
    rule::{Rule, state},
    table::{Hook, OUTPUT, PREROUTING, SetKind, SetShape, Table},
    uapi::datatype::{INET_SERVICE, address, pair},
};
use crate::{Protocol, challenge, config::Names, conntrack::lost::ConnectionEnd, ip::IpVersion};

const LOST: &str = "lost_connections";
/// Between conntrack (-200) and the translation of destinations (-100).
const BEFORE_TRANSLATION: i32 = -150;
/// The time in which an end must send a packet. [`crate::challenge`] causes one.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Adds the set, the chains for packets from elsewhere and from the host itself, and that for challenges.
pub(super) fn create_chains(table: &mut Table<'_>, version: IpVersion, id: u32) {
    let (address, length) = address(version);
    let key_type = pair(pair(pair(address, INET_SERVICE), address), INET_SERVICE);
    let (key_length, kind) = (2 * (length + 4), SetKind::Expiring(TIMEOUT));
    table.set(&SetShape { name: LOST, key_type, key_length, data: None, id, kind });
    for (chain, number) in [("disconnect", PREROUTING), ("disconnect_local", OUTPUT)] {
        table.base_chain(chain, Hook { chain_type: "filter", number, priority: BEFORE_TRANSLATION });
        let unknown = Rule::of(version).connection_state(state::NEW | state::INVALID).protocol(Protocol::Tcp);
        table.rule(chain, unknown.connection_in(LOST).continues_connection().reject_with_reset());
    }
    table.base_chain("challenges", Hook { chain_type: "filter", number: OUTPUT, priority: RAW });
    table.rule("challenges", Rule::of(version).marked(challenge::MARK).notrack());
}

/// Adds the ends with this version of IP to the set.
pub(super) fn add<'a>(names: &'a Names, version: IpVersion, ends: &[ConnectionEnd]) -> Table<'a> {
    let of_version = ends.iter().filter(|end| end.own.is_ipv4() == (version == IpVersion::V4));
    let mut table = Table::new(&names.table, version.into());
    table.add_keys(LOST, of_version.map(key));
    table
}

/// Returns the addresses and ports of a packet from this end. Ports are padded to four bytes.
fn key(end: &ConnectionEnd) -> Vec<u8> {
    let mut key = Vec::new();
    for address in [end.own, end.peer] {
        match address.ip() {
            IpAddr::V4(address) => key.extend(address.octets()),
            IpAddr::V6(address) => key.extend(address.octets()),
        }
        let [high, low] = address.port().to_be_bytes();
        key.extend([high, low, 0, 0]);
    }
    key
}
