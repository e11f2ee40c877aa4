//! Encryption of log and snapshot files: the key that a file needs, and the location that encrypted bytes are bound to.
//! The caller has the keys and does the encryption.
//!
//! A segment or snapshot is either not encrypted, or encrypted with one key, which its header names. Sectors, group
//! numbers and segment seals stay readable, because recovery needs them to distinguish a torn write from damage. It
//! therefore decides this before decrypting anything, with the same result with and without a key. A complete group
//! that cannot be decrypted is damaged.

use crate::{Index, MemberId};

/// The id of a data key; never 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DataKey(pub u32);

/// The location of encrypted bytes, at which alone they can be decrypted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CiphertextLocation {
    Group { member: MemberId, group: u64 },
    Snapshot { member: MemberId, index: Index },
}

/// Decrypts the contents of log and snapshot files.
pub trait Decrypt {
    /// Decrypts bytes from a location. The error text completes the sentence "it cannot be decrypted: ...".
    fn decrypt(&self, key: DataKey, at: CiphertextLocation, bytes: &[u8]) -> Result<Vec<u8>, String>;
}

/// A [`Decrypt`] without keys, for files that are not encrypted.
#[derive(Clone, Copy, Debug)]
pub struct NoKeys;

impl Decrypt for NoKeys {
    fn decrypt(&self, DataKey(key): DataKey, _: CiphertextLocation, _: &[u8]) -> Result<Vec<u8>, String> {
        Err(format!("it needs data key {key}, and there are no keys"))
    }
}

/// Encodes a key for a header; 0 if there is none.
pub(crate) fn key_number(key: Option<DataKey>) -> u64 {
    key.map_or(0, |DataKey(number)| u64::from(number))
}

/// The inverse of [`key_number`]. Returns `None` for 0 and for numbers that are too large.
pub(crate) fn key_of_number(number: u64) -> Option<DataKey> {
    u32::try_from(number).ok().filter(|number| *number > 0).map(DataKey)
}
