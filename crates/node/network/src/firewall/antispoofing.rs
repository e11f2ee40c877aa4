//! Prevents sandboxes from using each other's addresses, by a table `bridge <name>` that maps bridge ports to
//! addresses.
//!
//! It also prevents sandboxes from sending to the Ethernet addresses of their neighbours, because the bridge would
//! forward these packets without the policies of the host. Elements of the sets `neighbours` and `ethernets` are never
//! deleted: those of a removed sandbox match no packet.
//!
//! A replica with raw sockets could otherwise answer for its neighbours, in IP or ARP. The rules recognise the ports of
//! sandboxes by their link group. Kernels without nf_tables for bridges run without this protection.

use std::{collections::BTreeMap, net::Ipv4Addr};

use super::{
    rule::{Rule, Want, interface_name},
    table::{Element, Family, Hook, PREROUTING, SetShape, Table, Value},
    uapi::datatype::{ETHER_ADDR, IFNAME, pair},
};
use crate::config::Names;
use crate::{Subnet, ip::IpVersion, netlink::link};

const CHAIN: &str = "guard";
/// The pairs of a port and its address.
const PORTS: [(IpVersion, &str); 2] = [(IpVersion::V4, "ports"), (IpVersion::V6, "ports6")];
const NEIGHBOURS: &str = "neighbours";
const ETHERNETS: &str = "ethernets";
const BEFORE_ALL: i32 = -300;
const ETHER_IPV4: u16 = 0x0800;
const ETHER_ARP: u16 = 0x0806;
const ETHER_IPV6: u16 = 0x86dd;
/// The offset of the sender's address in the network header.
const IPV4_SOURCE: u32 = 12;
const IPV6_SOURCE: u32 = 8;
const ARP_SENDER: u32 = 14;

/// Returns the table with exactly these ports and addresses.
pub(super) fn table<'a>(names: &'a Names, allowed_ports: &BTreeMap<String, Ipv4Addr>) -> Table<'a> {
    let mut table = Table::new(&names.table, Family::Bridge);
    table.create();
    table.set(&SetShape::addresses(IpVersion::V4, NEIGHBOURS, 1));
    table.set(&SetShape {
        key_type: ETHER_ADDR,
        key_length: 6,
        ..SetShape::addresses(IpVersion::V4, ETHERNETS, 2)
    });
    allowed_ports.values().for_each(|address| add_neighbour(&mut table, *address));
    for ((version, name), id) in PORTS.into_iter().zip(3..) {
        let shape = SetShape::addresses(version, name, id);
        table.set(&SetShape {
            key_type: pair(IFNAME, shape.key_type),
            key_length: 16 + shape.key_length,
            ..shape
        });
        table.flush_set(name);
        table.add_keys(name, allowed_ports.iter().map(|(port, address)| key(version, port, *address)));
    }
    table.base_chain(CHAIN, Hook { chain_type: "filter", number: PREROUTING, priority: BEFORE_ALL });
    table.rule(CHAIN, Rule::new().in_link_group(Want::IsNot, names.group).accept());
    let own = |(version, set), ether_type, offset| {
        Rule::of(version).ether_type(ether_type).link_and_address_in(offset, set)
    };
    let ipv4 = || Rule::new().ether_type(ETHER_IPV4);
    table.rule(CHAIN, ipv4().ether_destination_in(ETHERNETS).drop());
    table.rule(CHAIN, ipv4().ether_destination_is_group().destination_in(NEIGHBOURS).drop());
    // Sandboxes would accept these packets (`link::accept_loopback_sources`).
    table.rule(CHAIN, ipv4().ether_destination_is_group().destination(Want::Is, Subnet::LOOPBACK).drop());
    table.rule(CHAIN, own(PORTS[0], ETHER_IPV4, IPV4_SOURCE).accept());
    // Sandboxes have no use for multicast, as it finds neighbours that are configured.
    let ipv6 = || Rule::new().ether_type(ETHER_IPV6);
    table.rule(CHAIN, ipv6().ether_destination_is_group().drop());
    table.rule(CHAIN, ipv6().ether_destination_in(ETHERNETS).drop());
    table.rule(CHAIN, own(PORTS[1], ETHER_IPV6, IPV6_SOURCE).accept());
    table.rule(CHAIN, own(PORTS[0], ETHER_ARP, ARP_SENDER).accept());
    table.rule(CHAIN, Rule::new().drop());
    table
}

pub(super) fn allow_port<'a>(names: &'a Names, port: &str, address: Ipv4Addr) -> Table<'a> {
    let mut table = Table::new(&names.table, Family::Bridge);
    PORTS.into_iter().for_each(|(version, set)| table.add_keys(set, [key(version, port, address)]));
    add_neighbour(&mut table, address);
    table
}

fn add_neighbour(table: &mut Table<'_>, address: Ipv4Addr) {
    table.add_keys(NEIGHBOURS, [address.octets()]);
    table.add_keys(ETHERNETS, [link::ethernet_address(address)]);
}

pub(super) fn revoke_port<'a>(names: &'a Names, port: &str, address: Ipv4Addr) -> Table<'a> {
    let mut table = Table::new(&names.table, Family::Bridge);
    for (version, set) in PORTS {
        table.delete_elements(set, &[Element { key: &key(version, port, address), value: Value::None }]);
    }
    table
}

fn key(version: IpVersion, port: &str, address: Ipv4Addr) -> Vec<u8> {
    [&interface_name(port)[..], &version.octets(address)].concat()
}
