//! Encryption of the log and its snapshots with the server's data keys.

use std::sync::Arc;

use consensus::format::{CiphertextLocation, DataKey, Decrypt};
use model::ClusterId;
use parking_lot::RwLock;
use trust::{
    RandomError,
    seal::{self, AssociatedData, KeyRing, Sealer},
};

/// The data keys of this server. Clones share them, so a new key applies to all writers at once.
#[derive(Clone, Debug)]
pub struct LogEncryption(Arc<RwLock<Arc<Keys>>>);

#[derive(Debug)]
struct Keys {
    cluster: ClusterId,
    active: DataKey,
    sealer: Sealer,
}

/// The newest data key at one moment. It stays the same while a group or a snapshot is encrypted.
#[derive(Clone, Debug)]
pub(super) struct Encrypt(Arc<Keys>);

/// The number of bytes that encryption adds to a group or a snapshot.
pub(super) const OVERHEAD_BYTES: usize = seal::OVERHEAD_BYTES;

impl LogEncryption {
    pub fn new(ring: &KeyRing) -> LogEncryption {
        LogEncryption(Arc::new(RwLock::new(Arc::new(Keys::of(ring)))))
    }

    /// Encrypts all later writes with the newest key of `ring`. The caller must have made the ring durable.
    pub fn change(&self, ring: &KeyRing) {
        *self.0.write() = Arc::new(Keys::of(ring));
    }

    pub(super) fn encrypt(&self) -> Encrypt {
        Encrypt(self.keys())
    }

    fn keys(&self) -> Arc<Keys> {
        self.0.read().clone()
    }
}

impl Keys {
    fn of(ring: &KeyRing) -> Keys {
        Keys { cluster: ring.cluster(), active: DataKey(ring.active().0), sealer: Sealer::new(ring) }
    }

    fn place(&self, at: CiphertextLocation) -> (AssociatedData, u64) {
        let (file, position) = match at {
            CiphertextLocation::Group { member, group } => (format!("log of {member:016x}"), group),
            CiphertextLocation::Snapshot { member, index } => (format!("snapshots of {member:016x}"), index),
        };
        (AssociatedData::new(self.cluster, &file), position)
    }
}

impl Encrypt {
    pub(super) fn key(&self) -> DataKey {
        self.0.active
    }

    /// Appends `plain`, encrypted, to `out`.
    pub(super) fn encrypt(
        &self,
        at: CiphertextLocation,
        plain: &[u8],
        out: &mut Vec<u8>,
    ) -> Result<(), RandomError> {
        let (place, position) = self.0.place(at);
        self.0.sealer.seal(&place, position, plain, out)
    }
}

impl Decrypt for LogEncryption {
    fn decrypt(&self, key: DataKey, at: CiphertextLocation, bytes: &[u8]) -> Result<Vec<u8>, String> {
        let keys = self.keys();
        let (place, position) = keys.place(at);
        // The sealed record names its key too; it must be the key that the file's header names.
        match seal::sealed_with(bytes) {
            Ok(found) if found.0 != key.0 => {
                return Err(format!(
                    "it is encrypted with data key {found}, but its file with data key {}",
                    key.0
                ));
            }
            Ok(_) => {}
            Err(error) => return Err(error.to_string()),
        }
        let mut bytes = bytes.to_vec();
        let plain = keys.sealer.open(&place, position, &mut bytes);
        plain.map(|plain| plain.to_vec()).map_err(|error| error.to_string())
    }
}
