//! Names, ids and version numbers. Each has its own type, so that they cannot be confused.

use std::{fmt, num::NonZeroU32, str::FromStr, sync::Arc};

pub use image_name::{Digest, DigestError};

use crate::quantity::debug_as_display;

/// A DNS label (RFC 1123): 1 to 63 of `a-z`, `0-9` and `-`, beginning and ending with a letter or digit.
///
/// Cheap to clone, because clones share the text.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Name(Arc<str>);

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NameError {
    #[error("a name cannot be empty")]
    Empty,
    #[error("a name has at most 63 characters, this has {0}")]
    TooLong(usize),
    #[error("a name has only lower-case letters, digits and '-', not {0:?}")]
    Character(char),
    #[error("a name begins and ends with a letter or a digit")]
    Edge,
}

impl Name {
    pub const MAX_LEN: usize = 63;

    pub fn new(text: &str) -> Result<Name, NameError> {
        if text.is_empty() {
            return Err(NameError::Empty);
        }
        let allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
        if let Some(c) = text.chars().find(|&c| !allowed(c)) {
            return Err(NameError::Character(c));
        }
        if text.len() > Name::MAX_LEN {
            return Err(NameError::TooLong(text.len()));
        }
        if text.starts_with('-') || text.ends_with('-') {
            return Err(NameError::Edge);
        }
        Ok(Name(text.into()))
    }

    /// Returns the name that sorts before all others, as the start of a range.
    pub fn first() -> Name {
        Name("0".into())
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for Name {
    type Err = NameError;
    fn from_str(text: &str) -> Result<Name, NameError> {
        Name::new(text)
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

impl fmt::Debug for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::borrow::Borrow<str> for Name {
    fn borrow(&self) -> &str {
        &self.0
    }
}

/// The unique name of a service in the cluster. Keys are ordered by namespace first, so that a namespace is a range.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ServiceKey {
    pub namespace: Name,
    pub name: Name,
}

impl fmt::Display for ServiceKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&qualified(&self.namespace, &self.name))
    }
}

/// Returns `name` for an object in the namespace `default`, and `namespace/name` for all others.
pub(crate) fn qualified(namespace: &Name, name: &Name) -> String {
    match namespace.as_str() {
        "default" => name.to_string(),
        namespace => format!("{namespace}/{name}"),
    }
}

debug_as_display!(ServiceKey);

/// The id of a replica, never reused. It is drawn at random before the replica is proposed, and written as 13
/// characters of Crockford's base32.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReplicaId(pub u64);

/// The id of a node, drawn by its agent at the first start. It does not change with the node's name.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeId(pub u64);

/// The id of a member, which belongs to a server's data directory: a server that lost its data gets a new one. Never 0.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MemberId(pub u64);

/// The id of a cluster, drawn when it is bootstrapped.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClusterId(pub u64);

/// The id of a join token or access token. Unlike the token's secret, it is public.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TokenId(pub u64);

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not an id: an id is 13 characters of 0-9 and a-z without i, l, o and u")]
pub struct IdError(pub String);

/// The id of the values of a config or secret at one time, drawn at random. Unlike a hash, it reveals nothing about them.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ContentId(pub u64);

/// The id of a copy of a volume, which is part of the name of its directory.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CopyId(pub u64);

/// The id of the members of a service between two restores of their data.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct GroupId(pub u64);

const BASE32: &[u8; 32] = b"0123456789abcdefghjkmnpqrstvwxyz";
const BASE32_LEN: usize = 13;

fn write_base32(value: u64, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    let digits: [u8; BASE32_LEN] =
        std::array::from_fn(|i| BASE32[(value >> (5 * (BASE32_LEN - 1 - i)) & 31) as usize]);
    f.pad(std::str::from_utf8(&digits).map_err(|_| fmt::Error)?)
}

fn read_base32(text: &str) -> Result<u64, IdError> {
    let error = || IdError(text.to_owned());
    if text.len() != BASE32_LEN {
        return Err(error());
    }
    let mut value: u64 = 0;
    for byte in text.bytes() {
        let digit = BASE32.iter().position(|&b| b == byte).ok_or_else(error)? as u64;
        if value >> 59 != 0 {
            return Err(error());
        }
        value = value << 5 | digit;
    }
    Ok(value)
}

macro_rules! base32_id {
    ($($name:ident),*) => {$(
        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write_base32(self.0, f)
            }
        }
        debug_as_display!($name);
        impl FromStr for $name {
            type Err = IdError;
            fn from_str(text: &str) -> Result<Self, IdError> {
                read_base32(text).map($name)
            }
        }
    )*};
}
base32_id!(ReplicaId, NodeId, MemberId, ClusterId, TokenId, ContentId, CopyId, GroupId);

/// A generator of ids: SplitMix64 (Steele, Lea and Flood 2014). Its caller provides the seed, so that the deciding
/// crates use no random numbers of their own and a simulation is reproducible.
#[derive(Clone, Debug)]
pub struct IdSource(u64);

impl IdSource {
    pub fn new(seed: u64) -> IdSource {
        IdSource(seed)
    }

    pub fn next_u64(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    pub fn replica(&mut self) -> ReplicaId {
        ReplicaId(self.next_u64())
    }
}

/// A numbered position of a service, from 1, that a replica fills.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Slot(pub NonZeroU32);

impl Slot {
    pub const FIRST: Slot = Slot(NonZeroU32::MIN);

    pub fn new(number: u32) -> Option<Slot> {
        NonZeroU32::new(number).map(Slot)
    }

    pub fn get(self) -> u32 {
        self.0.get()
    }
}

/// The number of a revision: revisions of a service are numbered from 1, in the order in which they were first applied.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RevisionNumber(pub u64);

/// The version of a service's spec, incremented by each change that a user makes.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Generation(pub u64);

impl Generation {
    pub fn next(self) -> Generation {
        Generation(self.0 + 1)
    }
}

/// The index of the Raft entry that last changed an object. Used for compare-and-set.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Version(pub u64);

macro_rules! shown_as_number {
    ($($name:ident),*) => {$(
        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(&self.0, f)
            }
        }
        debug_as_display!($name);
    )*};
}
shown_as_number!(Slot, RevisionNumber, Generation, Version);

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn accepts_only_dns_labels_as_names() {
        for good in ["a", "web", "web-2", "0", &"x".repeat(63)] {
            assert_eq!(Name::new(good).unwrap().as_str(), good);
        }
        assert_eq!(Name::new(""), Err(NameError::Empty));
        assert_eq!(Name::new("Web"), Err(NameError::Character('W')));
        assert_eq!(Name::new("a_b"), Err(NameError::Character('_')));
        assert_eq!(Name::new("-a"), Err(NameError::Edge));
        assert_eq!(Name::new("a-"), Err(NameError::Edge));
        assert_eq!(Name::new(&"x".repeat(64)), Err(NameError::TooLong(64)));
    }

    proptest! {
        #[test]
        fn parses_the_ids_it_writes(value: u64) {
            prop_assert_eq!(ReplicaId(value).to_string().parse(), Ok(ReplicaId(value)));
        }
    }

    #[test]
    fn rejects_ids_that_overflow_or_have_other_characters() {
        for bad in ["", "0", "zzzzzzzzzzzzz", "000000000000u", "0000000000000000"] {
            assert!(bad.parse::<ReplicaId>().is_err(), "{bad}");
        }
    }
}
