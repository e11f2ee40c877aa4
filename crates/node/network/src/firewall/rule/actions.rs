//! The ends of rules: the choice of a backend, the translation of addresses and ports, and verdicts.

use std::net::{IpAddr, Ipv4Addr};

use super::{End, NETWORK_HEADER, Rule, TRANSPORT_HEADER, Want, go_to};
use crate::{
    firewall::uapi::{attr, reg},
    ip::IpVersion,
};

const INTERNET_CHECKSUM: u32 = 1;
const UDP_CHECKSUM_OFFSET: u32 = 6;
const FULLY_RANDOM: u32 = 1 << 4;

impl Rule {
    /// `numgen inc mod count map @turns`: takes the next backend from an anonymous map of this batch, round-robin.
    pub(crate) fn next_backend(self, count: u32, map: &str, map_id: u32) -> Rule {
        self.next_turn(count).lookup(map, Some(map_id), Some(reg::REG_1))
    }

    /// `numgen inc mod count @turns`: matches the packets whose turns are in an anonymous set of this batch.
    pub(crate) fn turn_in(self, count: u32, set: &str, set_id: u32) -> Rule {
        self.next_turn(count).lookup(set, Some(set_id), None)
    }

    pub(super) fn next_turn(self, count: u32) -> Rule {
        const INCREMENTAL: u32 = 0;
        self.expression("numgen", |turn| {
            turn.be32(attr::NG_DREG, reg::REG_1);
            turn.be32(attr::NG_MODULUS, count);
            turn.be32(attr::NG_TYPE, INCREMENTAL);
        })
    }

    /// `jhash ip saddr mod count seed S map @buckets`: takes the backend of the client's address from an anonymous map
    /// of this batch.
    pub(crate) fn backend_of_client(self, count: u32, seed: u32, map: &str, map_id: u32) -> Rule {
        self.client_bucket(count, seed).lookup(map, Some(map_id), Some(reg::REG_1))
    }

    /// `jhash ip saddr mod count seed S`: loads the number of the client's bucket.
    pub(crate) fn client_bucket(self, count: u32, seed: u32) -> Rule {
        const JENKINS: u32 = 0;
        let (offset, length) = End::Source.position(self.version);
        self.payload(NETWORK_HEADER, offset, length, reg::REG_1).expression("hash", |hash| {
            hash.be32(attr::HASH_SREG, reg::REG_1);
            hash.be32(attr::HASH_DREG, reg::REG_1);
            hash.be32(attr::HASH_LEN, length);
            hash.be32(attr::HASH_MODULUS, count);
            hash.be32(attr::HASH_SEED, seed);
            hash.be32(attr::HASH_TYPE, JENKINS);
        })
    }

    /// `dnat ip to` the address and port of the chosen backend.
    pub(crate) fn dnat_to_address_and_port(self) -> Rule {
        let after_address = match self.version {
            IpVersion::V4 => reg::REG32_01,
            IpVersion::V6 => reg::REG_2,
        };
        self.dnat(&[(attr::NAT_REG_ADDR_MIN, reg::REG_1), (attr::NAT_REG_PROTO_MIN, after_address)])
    }

    /// `dnat ip to` the address of the chosen backend; the port is kept.
    pub(crate) fn dnat_to_address(self) -> Rule {
        self.dnat(&[(attr::NAT_REG_ADDR_MIN, reg::REG_1)])
    }

    /// `dnat ip to address`; the port is kept.
    pub(crate) fn dnat_to(self, address: Ipv4Addr) -> Rule {
        let octets = self.version.octets(address);
        self.load(&octets).dnat_to_address()
    }

    /// `dnat ip to address:port`
    pub(crate) fn dnat_to_endpoint(self, address: Ipv4Addr, port: u16) -> Rule {
        let octets = self.version.octets(address);
        self.load(&octets).load_into(reg::REG_2, &port.to_be_bytes()).dnat_to_address_and_mapped_port()
    }

    /// `th dport map @ports`: takes the backend's port from an anonymous map of this batch.
    pub(crate) fn map_port(self, map: &str, map_id: u32) -> Rule {
        self.payload(TRANSPORT_HEADER, 2, 2, reg::REG_1).lookup(map, Some(map_id), Some(reg::REG_2))
    }

    /// `dnat ip to` the address of the chosen backend, and the port from [`Rule::map_port`].
    pub(crate) fn dnat_to_address_and_mapped_port(self) -> Rule {
        self.dnat(&[(attr::NAT_REG_ADDR_MIN, reg::REG_1), (attr::NAT_REG_PROTO_MIN, reg::REG_2)])
    }

    /// `dnat ip to :port`; the address is kept.
    pub(crate) fn dnat_to_port(self, port: u16) -> Rule {
        self.load(&port.to_be_bytes()).dnat(&[(attr::NAT_REG_PROTO_MIN, reg::REG_1)])
    }

    fn dnat(self, registers: &[(u16, u32)]) -> Rule {
        const TO_DESTINATION: u32 = 1;
        let family = self.version.family();
        self.expression("nat", |nat| {
            nat.be32(attr::NAT_TYPE, TO_DESTINATION);
            nat.be32(attr::NAT_FAMILY, family.into());
            for (attribute, register) in registers {
                nat.be32(*attribute, *register);
            }
        })
    }

    /// `masquerade fully-random`: without it, two connections that race for one source port lose a packet.
    pub(crate) fn masquerade(self) -> Rule {
        self.expression("masq", |masquerade| masquerade.be32(attr::MASQ_FLAGS, FULLY_RANDOM))
    }

    /// `snat ip to address fully-random`; see [`Rule::masquerade`].
    pub(crate) fn translate_source(self, address: Ipv4Addr) -> Rule {
        let octets = self.version.octets(address);
        self.load(&octets).snat(FULLY_RANDOM)
    }

    /// Like [`Rule::translate_source`], for an address that belongs to no sandbox or gateway.
    pub(crate) fn translate_source_to(self, address: IpAddr) -> Rule {
        match address {
            IpAddr::V4(address) => self.load(&address.octets()).snat(FULLY_RANDOM),
            IpAddr::V6(address) => self.load(&address.octets()).snat(FULLY_RANDOM),
        }
    }

    /// `snat ip to ip saddr map @map`; the port is kept if it is free.
    pub(crate) fn map_source(self, map: &str) -> Rule {
        let (offset, length) = End::Source.position(self.version);
        self.payload(NETWORK_HEADER, offset, length, reg::REG_1).lookup(map, None, Some(reg::REG_1)).snat(0)
    }

    pub(super) fn snat(self, flags: u32) -> Rule {
        const TO_SOURCE: u32 = 0;
        let version = self.version;
        self.expression("nat", |nat| {
            nat.be32(attr::NAT_TYPE, TO_SOURCE);
            nat.be32(attr::NAT_FAMILY, version.family().into());
            nat.be32(attr::NAT_REG_ADDR_MIN, reg::REG_1);
            nat.be32(attr::NAT_FLAGS, flags);
        })
    }

    /// `udp checksum 0 udp sport set port`
    pub(crate) fn set_unchecked_source_port(self, port: u16) -> Rule {
        self.set_unchecked_port(0, port)
    }

    /// `udp checksum 0 udp dport set port`
    pub(crate) fn set_unchecked_destination_port(self, port: u16) -> Rule {
        self.set_unchecked_port(2, port)
    }

    fn set_unchecked_port(self, offset: u32, port: u16) -> Rule {
        let unchecked =
            self.payload(TRANSPORT_HEADER, UDP_CHECKSUM_OFFSET, 2, reg::REG_1).compare(Want::Is, &[0; 2]);
        unchecked.load(&port.to_be_bytes()).expression("payload", |payload| {
            payload.be32(attr::PAYLOAD_SREG, reg::REG_1);
            payload.be32(attr::PAYLOAD_BASE, TRANSPORT_HEADER);
            payload.be32(attr::PAYLOAD_OFFSET, offset);
            payload.be32(attr::PAYLOAD_LEN, 2);
        })
    }

    /// `udp dport set port`
    pub(crate) fn set_destination_port(self, port: u16) -> Rule {
        self.load(&port.to_be_bytes()).store_destination_port(UDP_CHECKSUM_OFFSET)
    }

    /// `ip daddr set ct original ip daddr tcp dport set ct original proto-dst`: undoes the translation of a TCP packet.
    pub(crate) fn restore_tcp_destination(self) -> Rule {
        const TCP_CHECKSUM_OFFSET: u32 = 16;
        // `NFT_CT_PROTO_DST`
        const PORT: u32 = 12;
        self.restore_address(End::Destination).load_original(PORT).store_destination_port(TCP_CHECKSUM_OFFSET)
    }

    pub(super) fn restore_address(self, end: End) -> Rule {
        // `NFT_CT_SRC_IP` to `NFT_CT_DST_IP6`.
        let key = match (self.version, end) {
            (IpVersion::V4, End::Source) => 19,
            (IpVersion::V4, End::Destination) => 20,
            (IpVersion::V6, End::Source) => 21,
            (IpVersion::V6, End::Destination) => 22,
        };
        self.load_original(key).store_address(end)
    }

    /// Writes register 1 to an address, and corrects the checksums of both headers.
    pub(super) fn store_address(self, end: End) -> Rule {
        const IN_PSEUDO_HEADER: u32 = 1;
        let position = end.position(self.version);
        self.store_in_header(position, IN_PSEUDO_HEADER)
    }

    /// Writes register 1 to the IP header, and corrects its checksum.
    pub(super) fn store_in_header(self, (offset, length): (u32, u32), checksum_flags: u32) -> Rule {
        const IPV4_CHECKSUM_OFFSET: u32 = 10;
        let version = self.version;
        self.expression("payload", |payload| {
            payload.be32(attr::PAYLOAD_SREG, reg::REG_1);
            payload.be32(attr::PAYLOAD_BASE, NETWORK_HEADER);
            payload.be32(attr::PAYLOAD_OFFSET, offset);
            payload.be32(attr::PAYLOAD_LEN, length);
            payload.be32(attr::PAYLOAD_CSUM_FLAGS, checksum_flags);
            if version == IpVersion::V4 {
                payload.be32(attr::PAYLOAD_CSUM_TYPE, INTERNET_CHECKSUM);
                payload.be32(attr::PAYLOAD_CSUM_OFFSET, IPV4_CHECKSUM_OFFSET);
            }
        })
    }

    /// Loads a property that the first packet of the connection had before any translation into register 1.
    fn load_original(self, key: u32) -> Rule {
        const ORIGINAL: u8 = 0;
        self.expression("ct", |ct| {
            ct.be32(attr::CT_KEY, key);
            ct.be32(attr::CT_DREG, reg::REG_1);
            ct.u8(attr::CT_DIRECTION, ORIGINAL);
        })
    }

    /// Writes register 1 to the destination port, and corrects the checksum at this offset of the transport header.
    fn store_destination_port(self, checksum_offset: u32) -> Rule {
        self.expression("payload", |payload| {
            payload.be32(attr::PAYLOAD_SREG, reg::REG_1);
            payload.be32(attr::PAYLOAD_BASE, TRANSPORT_HEADER);
            payload.be32(attr::PAYLOAD_OFFSET, 2);
            payload.be32(attr::PAYLOAD_LEN, 2);
            payload.be32(attr::PAYLOAD_CSUM_TYPE, INTERNET_CHECKSUM);
            payload.be32(attr::PAYLOAD_CSUM_OFFSET, checksum_offset);
        })
    }

    /// Loads a constant into register 1.
    pub(super) fn load(self, value: &[u8]) -> Rule {
        self.load_into(reg::REG_1, value)
    }

    fn load_into(self, register: u32, value: &[u8]) -> Rule {
        self.expression("immediate", |immediate| {
            immediate.be32(attr::IMMEDIATE_DREG, register);
            immediate.nest(attr::IMMEDIATE_DATA, |data| data.bytes(attr::DATA_VALUE, value));
        })
    }

    /// `notrack`
    pub(crate) fn notrack(self) -> Rule {
        self.expression("notrack", |_| {})
    }

    /// `reject with tcp reset`
    pub(crate) fn reject_with_reset(self) -> Rule {
        self.reject(1, 0)
    }

    /// `reject with icmp port-unreachable`
    pub(crate) fn reject_as_unreachable(self) -> Rule {
        match self.version {
            IpVersion::V4 => self.reject(0, 3),
            IpVersion::V6 => self.reject(0, 4),
        }
    }

    fn reject(self, kind: u32, code: u8) -> Rule {
        self.expression("reject", |reject| {
            reject.be32(attr::REJECT_TYPE, kind);
            reject.u8(attr::REJECT_ICMP_CODE, code);
        })
    }

    pub(crate) fn drop(self) -> Rule {
        self.verdict(0)
    }

    pub(crate) fn accept(self) -> Rule {
        self.verdict(1)
    }

    /// `goto chain`
    pub(crate) fn go_to(self, chain: &str) -> Rule {
        self.expression("immediate", |immediate| {
            immediate.be32(attr::IMMEDIATE_DREG, reg::VERDICT);
            immediate.nest(attr::IMMEDIATE_DATA, |data| go_to(data, chain));
        })
    }

    fn verdict(self, code: u32) -> Rule {
        self.expression("immediate", |immediate| {
            immediate.be32(attr::IMMEDIATE_DREG, reg::VERDICT);
            immediate.nest(attr::IMMEDIATE_DATA, |data| {
                data.nest(attr::DATA_VERDICT, |verdict| verdict.be32(attr::VERDICT_CODE, code));
            });
        })
    }
}
