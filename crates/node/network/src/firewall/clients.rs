//! Lets a sandbox see the address of a client that has called a published port of another host.
//!
//! Between hosts, such a connection has the gateway of the first host as its source ([`super::tunnel::leave`]). So
//! replies find their way, WireGuard accepts the packets, and policies know that the client was checked. The second host
//! translates the source back. It learns the client's address from the packets that precede the first reply:
//!
//! | host   | chain    | step |
//! |--------|----------|------|
//! | first  | `choose` | marks these packets. The mark routes them into VXLAN, which runs inside WireGuard if the hosts encrypt |
//! | first  | `pass`   | gives all packets of the client the TTL [`OUTSIDER_TTL`] |
//! | first  | `reveal` | overwrites the source of marked packets with the client's address, unseen by conntrack |
//! | second | `learn`  | notes that address in the map `clients`, and restores the gateway by the sender's Ethernet address |
//! | second | `leave`  | translates the source to the noted address, or to [`STAND_IN`] if there is none |
//!
//! `choose` lists only the hosts that answer a probe on this path (`overlay/probes.rs`).

use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    time::Duration,
};

use super::{
    Firewall,
    base::{DESTINATION_NAT, RAW, SOURCE_NAT},
    rule::{Rule, Want, state},
    table::{Element, Hook, POSTROUTING, PREROUTING, SetKind, SetShape, Table, Value},
    transaction::ignore_not_found,
    tunnel::{TunnelConfig, VxlanPeers},
    uapi::datatype::{ETHER_ADDR, INET_SERVICE, address, pair},
};
use crate::{Subnet, config::Names, ip::IpVersion, netlink::Error};

/// The TTL with which a host sends for an outside client. No sandbox can imitate it, because its host subtracts one.
pub const OUTSIDER_TTL: u8 = 255;

/// The source of outside clients whose address is unknown. Programs trust private and reserved ranges; this address is
/// in none of them, and has no owner (RFC 7526).
const STAND_IN: Ipv4Addr = Ipv4Addr::new(192, 88, 99, 1);
/// The same address below the well-known prefix of NAT64 (RFC 6052).
const IPV6_STAND_IN: Ipv6Addr = Ipv6Addr::new(0x64, 0xff9b, 0, 0, 0, 0, 0xc058, 0x6301);

/// The lowest byte of a packet's mark. kube-proxy, Calico and Tailscale use higher bits.
pub(crate) const MARK: u8 = 0x77;

const CLIENTS: &str = "clients";
const GATEWAYS: &str = "gateways";

impl Firewall {
    /// Reveals the addresses of clients to exactly the hosts with these subnets.
    pub(crate) fn reveal_clients(&mut self, hosts: BTreeSet<Subnet>) -> Result<(), Error> {
        let config = self.base_config.tunnel_config.as_ref();
        if config.is_none_or(|config| config.learning_hosts.as_ref() == Some(&hosts)) {
            return Ok(());
        }
        let batch = self.of_versions(|version| {
            let mut table = Table::new(&self.names.table, version.into());
            choose(&mut table, &self.names, version, &hosts);
            table
        });
        // Another program flushed the table: the next publication writes it with these hosts.
        ignore_not_found(self.commit(batch))?;
        if let Some(config) = &mut self.base_config.tunnel_config {
            config.learning_hosts = Some(hosts);
        }
        Ok(())
    }
}

fn stand_in(version: IpVersion) -> IpAddr {
    match version {
        IpVersion::V4 => STAND_IN.into(),
        IpVersion::V6 => IPV6_STAND_IN.into(),
    }
}

pub(super) fn maps(table: &mut Table<'_>, version: IpVersion, ids: [u32; 2], config: &TunnelConfig) {
    let (address_type, length) = address(version);
    let gateways = SetShape {
        name: GATEWAYS,
        key_type: ETHER_ADDR,
        key_length: 6,
        data: Some((address_type, length)),
        id: ids[0],
        kind: SetKind::Named,
    };
    table.set(&gateways);
    table.set(&SetShape {
        name: CLIENTS,
        key_type: pair(ETHER_ADDR, INET_SERVICE),
        key_length: 12,
        id: ids[1],
        // An element is needed only while its packet passes this host.
        kind: SetKind::Learned(Duration::from_secs(1)),
        ..gateways
    });
    if let Some(peers) = &config.peers {
        set_gateways(table, version, peers);
    }
}

pub(super) fn set_gateways(table: &mut Table<'_>, version: IpVersion, peers: &VxlanPeers) {
    let pairs =
        Vec::from_iter(peers.gateways.iter().map(|(ethernet, gateway)| (ethernet, version.octets(*gateway))));
    let elements =
        pairs.iter().map(|(ethernet, gateway)| Element { key: *ethernet, value: Value::Bytes(gateway) });
    table.of(version).flush_set(GATEWAYS);
    table.add_elements(GATEWAYS, None, &Vec::from_iter(elements));
}

pub(super) fn create_chains(table: &mut Table<'_>, names: &Names, version: IpVersion, config: &TunnelConfig) {
    if let Some(hosts) = &config.learning_hosts {
        choose(table, names, version, hosts);
    }
    table.base_chain("reveal", Hook { chain_type: "filter", number: POSTROUTING, priority: SOURCE_NAT + 10 });
    let marked = || Rule::of(version).low_mark(MARK).out_link(Want::Is, &names.vxlan);
    table.rule("reveal", marked().ttl(OUTSIDER_TTL).restore_source());
    if version == IpVersion::V4 {
        table.rule("reveal", marked().icmp_echo_request().overwrite_source(STAND_IN));
    }
    // The outer packet inherits the mark, and must not take the same route.
    table.rule("reveal", marked().set_low_mark(0));

    table.base_chain("learn", Hook { chain_type: "filter", number: PREROUTING, priority: RAW - 10 });
    let revealing =
        || Rule::of(version).ttl(OUTSIDER_TTL).in_link(Want::Is, &names.vxlan).source_is_not_routed_back();
    // A full map ends only the first rule. With the mark, filters of reverse paths find the route through VXLAN.
    table.rule("learn", revealing().note_source(CLIENTS));
    table.rule("learn", revealing().overwrite_source_by_sender(GATEWAYS).set_low_mark(MARK));
}

fn choose(table: &mut Table<'_>, names: &Names, version: IpVersion, hosts: &BTreeSet<Subnet>) {
    table.base_chain(
        "choose",
        Hook { chain_type: "filter", number: PREROUTING, priority: DESTINATION_NAT + 10 },
    );
    table.rule("choose", Rule::of(version).connection_state(state::ESTABLISHED | state::RELATED).accept());
    table.rule("choose", Rule::of(version).destination_translated(Want::IsNot).accept());
    table.rule("choose", Rule::of(version).in_link(Want::Is, &names.bridge).accept());
    for host in hosts {
        table.rule("choose", Rule::of(version).destination(Want::Is, *host).set_low_mark(MARK).accept());
    }
}

/// Adds the rules to `leave` for clients that another host forwards.
pub(super) fn translate_forwarded(table: &mut Table<'_>, names: &Names, version: IpVersion) {
    let forwarded = || Rule::of(version).ttl(OUTSIDER_TTL - 1).in_link_group(Want::Is, names.tunnel_group);
    table.rule("leave", forwarded().low_mark(MARK).translate_source_as_noted(CLIENTS));
    table.rule("leave", forwarded().translate_source_to(stand_in(version)));
}

/// Adds the rule to `leave` for clients that a program of this host forwards.
pub(super) fn translate_relayed(table: &mut Table<'_>, names: &Names) {
    let relayed =
        Rule::new().ttl(OUTSIDER_TTL).out_link(Want::Is, &names.bridge).destination_translated(Want::Is);
    table.rule("leave", relayed.translate_source_to(STAND_IN.into()));
}
