//! Builds one firewall rule by a chain of calls that resembles a line of nft(8).
//!
//! Every matcher loads a value into register 1 and compares it; if it matches, the packet goes on to the next
//! expression. A rule ends with a verdict. Packet contents and nft marks are compared in network byte order, and
//! numbers of the kernel (groups, states) in the byte order of the machine.
//!
//! nft(8) must be able to read back what it prints for a rule, or a saved rule set does not load at all. So lookups use
//! whole fields of headers, and the translation of a port follows a test of the protocol.
//!
//! This file encodes the basic expressions. The matchers are in `addresses` and `packets`, the rest in `actions`.

mod actions;
mod addresses;
mod clients;
mod packets;

use super::uapi::{attr, reg};
use crate::{Protocol, ip::IpVersion, netlink::message::Attributes};

/// Whether a matcher tests for equality or inequality.
#[derive(Clone, Copy)]
pub(super) enum Want {
    Is,
    IsNot,
}

/// `ct state` bits, linux/netfilter/nf_tables.h and nf_conntrack_common.h.
pub(super) mod state {
    /// conntrack knows no connection to which the packet could belong, and it cannot open one.
    pub(crate) const INVALID: u32 = 1 << 0;
    pub(crate) const ESTABLISHED: u32 = 1 << 1;
    pub(crate) const RELATED: u32 = 1 << 2;
    pub(crate) const NEW: u32 = 1 << 3;
}
const IFNAME_SIZE: usize = 16;
const NETWORK_HEADER: u32 = 1;
const TRANSPORT_HEADER: u32 = 2;
const LINK_HEADER: u32 = 0;

/// Which address of a packet a matcher compares.
#[derive(Clone, Copy)]
enum End {
    Source,
    Destination,
}

impl End {
    /// Returns the offset and the length of the address in the header.
    fn position(self, version: IpVersion) -> (u32, u32) {
        match (version, self) {
            (IpVersion::V4, End::Source) => (12, 4),
            (IpVersion::V4, End::Destination) => (16, 4),
            (IpVersion::V6, End::Source) => (8, 16),
            (IpVersion::V6, End::Destination) => (24, 16),
        }
    }
}

/// The expressions of one rule.
#[derive(Clone)]
pub(super) struct Rule {
    /// The version of IP that the rule's table sees.
    version: IpVersion,
    expressions: Vec<u8>,
}

impl Rule {
    /// Returns an empty rule for IPv4 or for all packets of a bridge.
    pub(super) fn new() -> Rule {
        Rule::of(IpVersion::V4)
    }

    pub(super) fn of(version: IpVersion) -> Rule {
        Rule { version, expressions: Vec::new() }
    }

    pub(super) fn encoded(&self) -> &[u8] {
        &self.expressions
    }

    fn meta(self, key: u32, register: u32) -> Rule {
        self.expression("meta", |meta| {
            meta.be32(attr::META_KEY, key);
            meta.be32(attr::META_DREG, register);
        })
    }

    fn payload(self, base: u32, offset: u32, length: u32, register: u32) -> Rule {
        self.expression("payload", |payload| {
            payload.be32(attr::PAYLOAD_DREG, register);
            payload.be32(attr::PAYLOAD_BASE, base);
            payload.be32(attr::PAYLOAD_OFFSET, offset);
            payload.be32(attr::PAYLOAD_LEN, length);
        })
    }

    fn bitwise(self, mask: &[u8]) -> Rule {
        self.mask_and_flip(mask, &vec![0; mask.len()])
    }

    fn mask_and_flip(self, mask: &[u8], flipped: &[u8]) -> Rule {
        self.expression("bitwise", |bitwise| {
            bitwise.be32(attr::BITWISE_SREG, reg::REG_1);
            bitwise.be32(attr::BITWISE_DREG, reg::REG_1);
            bitwise.be32(attr::BITWISE_LEN, mask.len() as u32);
            bitwise.nest(attr::BITWISE_MASK, |data| data.bytes(attr::DATA_VALUE, mask));
            bitwise.nest(attr::BITWISE_XOR, |data| data.bytes(attr::DATA_VALUE, flipped));
        })
    }

    fn compare(self, want: Want, value: &[u8]) -> Rule {
        let operation = match want {
            Want::Is => 0,
            Want::IsNot => 1,
        };
        self.compare_with(operation, value)
    }

    /// `operation` is one of `NFT_CMP_*`.
    fn compare_with(self, operation: u32, value: &[u8]) -> Rule {
        self.expression("cmp", |compare| {
            compare.be32(attr::CMP_SREG, reg::REG_1);
            compare.be32(attr::CMP_OP, operation);
            compare.nest(attr::CMP_DATA, |data| data.bytes(attr::DATA_VALUE, value));
        })
    }

    fn lookup(self, set: &str, id: Option<u32>, destination: Option<u32>) -> Rule {
        self.expression("lookup", |lookup| {
            lookup.text(attr::LOOKUP_SET, set);
            lookup.be32(attr::LOOKUP_SREG, reg::REG_1);
            if let Some(register) = destination {
                lookup.be32(attr::LOOKUP_DREG, register);
            }
            if let Some(id) = id {
                lookup.be32(attr::LOOKUP_SET_ID, id);
            }
        })
    }

    /// An expression that no kernel has.
    #[cfg(test)]
    pub(super) fn unknown_expression(self) -> Rule {
        self.expression("wharf", |_| {})
    }

    fn expression(mut self, name: &str, data: impl FnOnce(&mut Attributes<'_>)) -> Rule {
        let encoded = Attributes::collect(|list| {
            list.nest(attr::LIST_ELEM, |element| {
                element.text(attr::EXPR_NAME, name);
                element.nest(attr::EXPR_DATA, data);
            });
        });
        self.expressions.extend_from_slice(&encoded);
        self
    }
}

/// Writes the verdict `goto chain`, as rules and maps contain it.
pub(super) fn go_to(data: &mut Attributes<'_>, chain: &str) {
    const GOTO: i32 = -4;
    data.nest(attr::DATA_VERDICT, |verdict| {
        verdict.bytes(attr::VERDICT_CODE, &GOTO.to_be_bytes());
        verdict.text(attr::VERDICT_CHAIN, chain);
    });
}

pub(super) fn interface_name(name: &str) -> [u8; IFNAME_SIZE] {
    let mut bytes = [0; IFNAME_SIZE];
    let length = name.len().min(IFNAME_SIZE - 1);
    bytes[..length].copy_from_slice(&name.as_bytes()[..length]);
    bytes
}

/// Returns the key of a service in sets and maps: protocol and port, each padded to four bytes.
pub(super) fn service_key(protocol: Protocol, port: u16) -> [u8; 8] {
    let [high, low] = port.to_be_bytes();
    [protocol.number(), 0, 0, 0, high, low, 0, 0]
}
