//! The expressions with which hosts pass the address of a client on: marks, TTLs, and sources that conntrack does not
//! translate.

use std::net::Ipv4Addr;

use super::{End, LINK_HEADER, NETWORK_HEADER, Rule, TRANSPORT_HEADER, Want};
use crate::{
    firewall::uapi::{attr, reg},
    ip::IpVersion,
};

const META_MARK: u32 = 3;
const LOW_BYTE: u32 = 0xff;

impl Rule {
    /// `meta mark & 0xff == value`
    pub(crate) fn low_mark(self, value: u8) -> Rule {
        let masked = self.meta(META_MARK, reg::REG_1).bitwise(&LOW_BYTE.to_ne_bytes());
        masked.compare(Want::Is, &u32::from(value).to_ne_bytes())
    }

    /// `meta mark set meta mark & 0xffffff00 | value`
    pub(crate) fn set_low_mark(self, value: u8) -> Rule {
        let loaded = self.meta(META_MARK, reg::REG_1);
        loaded.mask_and_flip(&(!LOW_BYTE).to_ne_bytes(), &u32::from(value).to_ne_bytes()).expression(
            "meta",
            |meta| {
                meta.be32(attr::META_KEY, META_MARK);
                meta.be32(attr::META_SREG, reg::REG_1);
            },
        )
    }

    /// `ip ttl value`, or `ip6 hoplimit value`
    pub(crate) fn ttl(self, value: u8) -> Rule {
        let offset = ttl_offset(self.version);
        self.payload(NETWORK_HEADER, offset, 1, reg::REG_1).compare(Want::Is, &[value])
    }

    /// `ip ttl set value`, or `ip6 hoplimit set value`
    pub(crate) fn set_ttl(self, value: u8) -> Rule {
        let offset = ttl_offset(self.version);
        match self.version {
            // The kernel corrects a checksum only for whole words.
            IpVersion::V4 => self
                .payload(NETWORK_HEADER, offset, 2, reg::REG_1)
                .mask_and_flip(&[0, 0xff], &[value, 0])
                .store_in_header((offset, 2), 0),
            IpVersion::V6 => self.load(&[value]).store_in_header((offset, 1), 0),
        }
    }

    /// `ip saddr set ct original ip saddr`
    pub(crate) fn restore_source(self) -> Rule {
        self.restore_address(End::Source)
    }

    /// `ip saddr set address`
    pub(crate) fn overwrite_source(self, address: Ipv4Addr) -> Rule {
        self.load(&address.octets()).store_address(End::Source)
    }

    /// `ip saddr set ether saddr map @map`
    pub(crate) fn overwrite_source_by_sender(self, map: &str) -> Rule {
        self.load_ethernet(End::Source).lookup(map, None, Some(reg::REG_1)).store_address(End::Source)
    }

    /// `@ll,0,32 set numgen inc mod N update @map { ether daddr . th sport : ip saddr }`
    ///
    /// The packet gets a serial number in its Ethernet destination, which it no longer needs. Its addresses and ports
    /// would be a longer key than nft 1.0.6 can read back. The port covers a restart of the numbers.
    pub(crate) fn note_source(self, map: &str) -> Rule {
        const UPDATE: u32 = 1;
        let numbered = self.next_turn(u32::MAX).expression("payload", |payload| {
            payload.be32(attr::PAYLOAD_SREG, reg::REG_1);
            payload.be32(attr::PAYLOAD_BASE, LINK_HEADER);
            payload.be32(attr::PAYLOAD_OFFSET, 0);
            payload.be32(attr::PAYLOAD_LEN, 4);
        });
        numbered.load_serial().load_address(End::Source, reg::REG_2).expression("dynset", |update| {
            update.text(attr::DYNSET_SET_NAME, map);
            update.be32(attr::DYNSET_OP, UPDATE);
            update.be32(attr::DYNSET_SREG_KEY, reg::REG_1);
            update.be32(attr::DYNSET_SREG_DATA, reg::REG_2);
        })
    }

    /// `snat to ether daddr . th sport map @map`
    pub(crate) fn translate_source_as_noted(self, map: &str) -> Rule {
        self.load_serial().lookup(map, None, Some(reg::REG_1)).snat(0)
    }

    fn load_serial(self) -> Rule {
        self.load_ethernet(End::Destination).payload(TRANSPORT_HEADER, 0, 2, reg::REG32_00 + 2)
    }

    /// `meta iiftype ether ether saddr`. Without the test, nft(8) would print raw offsets that it cannot read back.
    fn load_ethernet(self, end: End) -> Rule {
        const ETHERNET: u16 = 1;
        let offset = match end {
            End::Destination => 0,
            End::Source => 6,
        };
        self.meta(8, reg::REG_1).compare(Want::Is, &ETHERNET.to_ne_bytes()).payload(
            LINK_HEADER,
            offset,
            6,
            reg::REG_1,
        )
    }
}

fn ttl_offset(version: IpVersion) -> u32 {
    match version {
        IpVersion::V4 => 8,
        IpVersion::V6 => 7,
    }
}
