//! The decrypted data keys of one server or one backup. Each has its own.

use std::{collections::BTreeMap, fmt};

use model::ClusterId;
use zeroize::Zeroizing;

use crate::random::{self, RandomError};

/// The number of a data key in its key ring, counting from 1. Numbers are never reused.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KeyId(pub u32);

impl fmt::Display for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

impl fmt::Debug for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

/// A set of data keys. Never empty. The key with the highest id is active: it seals new records.
#[derive(Clone)]
pub struct KeyRing {
    cluster: ClusterId,
    keys: BTreeMap<KeyId, Zeroizing<[u8; 32]>>,
    active: KeyId,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RetireError {
    #[error("data key {0} seals new records: rotate the keys before you retire it")]
    Active(KeyId),
    #[error("there is no data key {0}")]
    Unknown(KeyId),
}

impl KeyRing {
    /// Creates a key ring with one key, for a new server or a new backup of this cluster.
    pub fn make(cluster: ClusterId) -> Result<KeyRing, RandomError> {
        let active = KeyId(1);
        Ok(KeyRing { cluster, keys: BTreeMap::from([(active, random::secret()?)]), active })
    }

    /// Returns `None` if `keys` is empty.
    pub(super) fn of(cluster: ClusterId, keys: BTreeMap<KeyId, Zeroizing<[u8; 32]>>) -> Option<KeyRing> {
        let active = *keys.last_key_value()?.0;
        Some(KeyRing { cluster, keys, active })
    }

    pub fn cluster(&self) -> ClusterId {
        self.cluster
    }

    /// The key that seals new records.
    pub fn active(&self) -> KeyId {
        self.active
    }

    pub fn ids(&self) -> impl Iterator<Item = KeyId> {
        self.keys.keys().copied()
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = (KeyId, &[u8; 32])> {
        self.keys.iter().map(|(id, key)| (*id, &**key))
    }

    /// Adds a key and makes it the active one. Store the locked key ring before sealing anything with the new key.
    pub fn rotate(&mut self) -> Result<KeyId, RandomError> {
        let next = KeyId(self.active.0 + 1);
        self.keys.insert(next, random::secret()?);
        self.active = next;
        Ok(next)
    }

    /// Deletes a key. Make sure first that no record of this key is left, because such records can never be opened
    /// again.
    pub fn retire(&mut self, id: KeyId) -> Result<(), RetireError> {
        if id == self.active {
            return Err(RetireError::Active(id));
        }
        self.keys.remove(&id).map(drop).ok_or(RetireError::Unknown(id))
    }
}

impl fmt::Debug for KeyRing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "KeyRing({} keys of {}, active {})", self.keys.len(), self.cluster, self.active)
    }
}
