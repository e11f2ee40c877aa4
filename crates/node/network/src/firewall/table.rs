//! Builds messages about the objects of one nf_tables table: chains, rules, sets and their elements.
//!
//! A [`Table`] only collects messages; [`super::Firewall::commit`] sends them in one transaction.

use std::{fmt, time::Duration};

use super::{
    rule::{Rule, go_to},
    uapi::{attr, datatype::INTEGER, msg},
};
use crate::{
    ip::IpVersion,
    netlink::message::{Attributes, Batch, flag},
};

const SUBSYSTEM: u16 = 10 << 8; // NFNL_SUBSYS_NFTABLES
/// Elements per message: an attribute is at most 64 KiB long.
const ELEMENTS_PER_MESSAGE: usize = 500;

pub(super) fn kind(message: u8) -> u16 {
    SUBSYSTEM | u16::from(message)
}

/// `struct nfgenmsg`.
pub(super) fn header(family: Family) -> [u8; 4] {
    [family as u8, 0, 0, 0]
}

/// `NFPROTO_*`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Family {
    Unspecified = 0,
    Inet = 1,
    Ipv4 = 2,
    Bridge = 7,
    Ipv6 = 10,
}

impl fmt::Display for Family {
    /// The name in nft(8).
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Family::Unspecified => "any",
            Family::Inet => "inet",
            Family::Ipv4 => "ip",
            Family::Ipv6 => "ip6",
            Family::Bridge => "bridge",
        })
    }
}

impl From<IpVersion> for Family {
    fn from(version: IpVersion) -> Family {
        match version {
            IpVersion::V4 => Family::Ipv4,
            IpVersion::V6 => Family::Ipv6,
        }
    }
}

/// The hook of a base chain: its type, its hook number (linux/netfilter.h) and its priority.
#[derive(Clone, Copy)]
pub(super) struct Hook {
    pub(super) chain_type: &'static str,
    pub(super) number: u32,
    pub(super) priority: i32,
}

pub(super) const PREROUTING: u32 = 0;
pub(super) const INPUT: u32 = 1;
pub(super) const FORWARD: u32 = 2;
pub(super) const OUTPUT: u32 = 3;
pub(super) const POSTROUTING: u32 = 4;

/// The definition of a set or map.
pub(super) struct SetShape<'a> {
    pub(super) name: &'a str,
    pub(super) key_type: u32,
    pub(super) key_length: u32,
    /// The type and length of the values; `None` for a set.
    pub(super) data: Option<(u32, u32)>,
    /// The id within the batch, by which later messages refer to the set.
    pub(super) id: u32,
    pub(super) kind: SetKind,
}

#[derive(Clone, Copy)]
pub(super) enum SetKind {
    Named,
    /// Each element is deleted after this time.
    Expiring(Duration),
    /// Rules add the elements, at most 65,535, and each is deleted after this time.
    Learned(Duration),
    /// The set belongs to the one rule that uses it, and is deleted with it.
    Anonymous {
        size: u32,
    },
}

impl<'a> SetShape<'a> {
    /// A named set of addresses.
    pub(super) fn addresses(version: IpVersion, name: &'a str, id: u32) -> SetShape<'a> {
        let (key_type, key_length) = super::uapi::datatype::address(version);
        SetShape { name, key_type, key_length, data: None, id, kind: SetKind::Named }
    }
}

/// An element: its key and, in a map, its value.
pub(super) struct Element<'a> {
    pub(super) key: &'a [u8],
    pub(super) value: Value<'a>,
}

pub(super) enum Value<'a> {
    None,
    Bytes(&'a [u8]),
    GoTo(&'a str),
}

/// Messages about one table, or about the tables of both versions of IP with the same name, in the order in which they
/// take effect.
pub(super) struct Table<'a> {
    pub(super) name: &'a str,
    pub(super) family: Family,
    pub(super) batch: Batch,
}

impl<'a> Table<'a> {
    pub(super) fn new(name: &'a str, family: Family) -> Table<'a> {
        Table { name, family, batch: Batch::new() }
    }

    /// Directs the following messages to the table of this version of IP.
    pub(super) fn of(&mut self, version: IpVersion) -> &mut Self {
        self.family = version.into();
        self
    }

    fn add(&mut self, step: &'static str, message: u8, flags: u16, body: impl FnOnce(&mut Attributes<'_>)) {
        self.batch.add(step, kind(message), flags, &header(self.family), |m| {
            // The name of the table has the same attribute number in all kinds of messages.
            m.text(attr::TABLE_NAME, self.name);
            body(m);
        });
    }

    /// Creates the table, or wakes a dormant one.
    pub(super) fn create(&mut self) {
        self.add("create the firewall table", msg::NEWTABLE, flag::CREATE, |m| m.be32(attr::TABLE_FLAGS, 0));
    }

    pub(super) fn delete(&mut self) {
        self.add("delete the firewall table", msg::DELTABLE, 0, |_| {});
    }

    /// Creates a chain that is attached to a hook, or empties an existing one.
    pub(super) fn base_chain(&mut self, name: &str, hook: Hook) {
        const ACCEPT: u32 = 1;
        self.add("create a base chain of the firewall", msg::NEWCHAIN, flag::CREATE, |m| {
            m.text(attr::CHAIN_NAME, name);
            m.text(attr::CHAIN_TYPE, hook.chain_type);
            m.be32(attr::CHAIN_POLICY, ACCEPT);
            m.nest(attr::CHAIN_HOOK, |h| {
                h.be32(attr::HOOK_HOOKNUM, hook.number);
                h.bytes(attr::HOOK_PRIORITY, &hook.priority.to_be_bytes());
            });
        });
        self.flush_chain(name);
    }

    /// Creates a chain that other chains jump to.
    pub(super) fn chain(&mut self, name: &str) {
        self.add("create a service's chain", msg::NEWCHAIN, flag::CREATE, |m| m.text(attr::CHAIN_NAME, name));
    }

    pub(super) fn flush_chain(&mut self, name: &str) {
        self.add("empty a chain", msg::DELRULE, 0, |m| m.text(attr::RULE_CHAIN, name));
    }

    pub(super) fn delete_chain(&mut self, name: &str) {
        self.flush_chain(name);
        self.add("delete a service's chain", msg::DELCHAIN, 0, |m| m.text(attr::CHAIN_NAME, name));
    }

    pub(super) fn rule(&mut self, chain: &str, rule: Rule) {
        self.add("add a rule", msg::NEWRULE, flag::CREATE | flag::APPEND, |m| {
            m.text(attr::RULE_CHAIN, chain);
            m.nest(attr::RULE_EXPRESSIONS, |list| list.raw(rule.encoded()));
        });
    }

    pub(super) fn set(&mut self, shape: &SetShape<'_>) {
        const ANONYMOUS: u32 = 0x1;
        const CONSTANT: u32 = 0x2;
        const MAP: u32 = 0x8;
        const TIMEOUT: u32 = 0x10;
        const DYNAMIC: u32 = 0x20;
        let lifetime = match shape.kind {
            SetKind::Named => 0,
            SetKind::Expiring(_) => TIMEOUT,
            SetKind::Learned(_) => TIMEOUT | DYNAMIC,
            SetKind::Anonymous { .. } => ANONYMOUS | CONSTANT,
        };
        let mapping = if shape.data.is_some() { MAP } else { 0 };
        self.add("create a firewall set", msg::NEWSET, flag::CREATE, |m| {
            m.text(attr::SET_NAME, shape.name);
            m.be32(attr::SET_FLAGS, lifetime | mapping);
            m.be32(attr::SET_KEY_TYPE, shape.key_type);
            m.be32(attr::SET_KEY_LEN, shape.key_length);
            if let Some((data_type, length)) = shape.data {
                m.be32(attr::SET_DATA_TYPE, data_type);
                m.be32(attr::SET_DATA_LEN, length);
            }
            m.be32(attr::SET_ID, shape.id);
            match shape.kind {
                SetKind::Named => {}
                SetKind::Expiring(after) | SetKind::Learned(after) => {
                    m.bytes(attr::SET_TIMEOUT, &(after.as_millis() as u64).to_be_bytes());
                }
                SetKind::Anonymous { size } => {
                    m.nest(attr::SET_DESC, |desc| desc.be32(attr::SET_DESC_SIZE, size));
                    if shape.key_type == INTEGER {
                        // A hint for nft(8): the keys are numbers in this machine's byte order.
                        let [a, b, c, d] = 1u32.to_ne_bytes();
                        m.bytes(attr::SET_USERDATA, &[0, 4, a, b, c, d]);
                    }
                }
            }
        });
    }

    /// Adds elements to a set. `set_id` is required for anonymous sets, whose names are not known yet.
    pub(super) fn add_elements(&mut self, set: &str, set_id: Option<u32>, elements: &[Element<'_>]) {
        for chunk in elements.chunks(ELEMENTS_PER_MESSAGE) {
            self.add("add to a firewall set", msg::NEWSETELEM, flag::CREATE, |m| {
                element_list(m, set, set_id, chunk)
            });
        }
    }

    /// Adds elements without values to a named set.
    pub(super) fn add_keys<K: AsRef<[u8]>>(&mut self, set: &str, keys: impl IntoIterator<Item = K>) {
        let keys: Vec<K> = keys.into_iter().collect();
        let elements: Vec<_> =
            keys.iter().map(|key| Element { key: key.as_ref(), value: Value::None }).collect();
        self.add_elements(set, None, &elements);
    }

    pub(super) fn delete_elements(&mut self, set: &str, elements: &[Element<'_>]) {
        for chunk in elements.chunks(ELEMENTS_PER_MESSAGE) {
            self.add("delete from a firewall set", msg::DELSETELEM, 0, |m| element_list(m, set, None, chunk));
        }
    }

    pub(super) fn delete_set(&mut self, set: &str) {
        self.add("delete a firewall set", msg::DELSET, 0, |m| m.text(attr::SET_NAME, set));
    }

    pub(super) fn flush_set(&mut self, set: &str) {
        self.add("empty a firewall set", msg::DELSETELEM, 0, |m| m.text(attr::ELEM_LIST_SET, set));
    }
}

fn element_list(m: &mut Attributes<'_>, set: &str, set_id: Option<u32>, elements: &[Element<'_>]) {
    m.text(attr::ELEM_LIST_SET, set);
    if let Some(id) = set_id {
        m.be32(attr::ELEM_LIST_SET_ID, id);
    }
    m.nest(attr::ELEM_LIST_ELEMENTS, |list| {
        for element in elements {
            list.nest(attr::LIST_ELEM, |e| {
                e.nest(attr::ELEM_KEY, |key| key.bytes(attr::DATA_VALUE, element.key));
                element_value(e, &element.value);
            });
        }
    });
}

fn element_value(e: &mut Attributes<'_>, value: &Value<'_>) {
    match value {
        Value::None => {}
        Value::Bytes(bytes) => e.nest(attr::ELEM_DATA, |data| data.bytes(attr::DATA_VALUE, bytes)),
        Value::GoTo(chain) => e.nest(attr::ELEM_DATA, |data| go_to(data, chain)),
    }
}
