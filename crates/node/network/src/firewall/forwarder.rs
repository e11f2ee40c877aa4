//! Firewall rules that let a sandbox stand in for programs of the host.
//!
//! The table is inside the sandbox. It sends connections to the gateway, with the address of the sandbox as their
//! source. The rules of the host therefore need no special case: policies, virtual addresses and the resolver see an
//! ordinary sandbox.

use std::{collections::BTreeSet, net::Ipv4Addr};

use super::{
    base::{DESTINATION_NAT, create_leave},
    ports::service_set,
    rule::{Rule, Want, service_key},
    table::{Family, Hook, PREROUTING, Table},
    transaction::commit_unconditionally,
};
use crate::{Protocol, Subnet, netlink::Error};

const TABLE: &str = "forwarder";
const PORTS: &str = "ports";
const DNS_PORT: u16 = 53;

/// Writes the table in the network namespace of the calling thread. DNS queries are always forwarded.
pub(crate) fn write(gateway: Ipv4Addr, ports: &BTreeSet<(Protocol, u16)>) -> Result<(), Error> {
    let mut table = Table::new(TABLE, Family::Ipv4);
    table.create();
    service_set(&mut table, PORTS, None, 1);
    let all = ports.iter().copied().chain([(Protocol::Udp, DNS_PORT), (Protocol::Tcp, DNS_PORT)]);
    let keys: BTreeSet<_> = all.map(|(protocol, port)| service_key(protocol, port)).collect();
    table.add_keys(PORTS, keys);
    table.base_chain("incoming", Hook { chain_type: "nat", number: PREROUTING, priority: DESTINATION_NAT });
    table.rule("incoming", Rule::new().service_in(PORTS).dnat_to(gateway));
    create_leave(&mut table);
    table.rule("leave", Rule::new().destination(Want::Is, Subnet::of_one(gateway)).masquerade());
    commit_unconditionally(table.batch)
}
