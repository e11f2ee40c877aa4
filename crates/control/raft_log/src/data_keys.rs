//! The data keys of this server, which encrypt its log and snapshots.
//!
//! | file | content |
//! |---|---|
//! | `data-keys` | all data keys, encrypted; see `trust::seal` |
//! | `data-keys.unlock` | the key file that unlocks them, unless it is elsewhere or there is a passphrase |
//!
//! Each server creates keys of its own at its first start. So a joining server needs no secret from others, a stolen
//! disk unlocks no other, and a rotation concerns one server. Servers exchange entries over TLS, not files.
//!
//! With the key file beside the log, wiping that one file makes a discarded disk unreadable. For more protection, keep
//! the file elsewhere or use a passphrase ([`UnlockSource`]).
//!
//! A server whose keys cannot be unlocked does not start. They cannot be unlocked over the network, because a server
//! can authenticate nobody before it has read its state.
//!
//! Invariants:
//! - A key is durable in `data-keys` before it encrypts anything, and is removed only after nothing on the disk needs
//!   it.
//! - If `data-keys` is missing but something needs it, no new one is created.

use std::{
    collections::BTreeSet,
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
};

use consensus::format::DataKey;
use model::ClusterId;
use trust::{
    RandomError, key_file,
    seal::{
        self, KdfParams, KeyId, KeyRing, Lock, LockError, LockedKeys, LockedTextError, Passphrase,
        UnlockError, UnlockMethod,
    },
};

use crate::LogEncryption;

const KEYS_FILE: &str = "data-keys";
const UNLOCK_FILE: &str = "data-keys.unlock";

/// The secret that unlocks the data keys. At the first start it also locks them.
#[derive(Clone, Debug, Default)]
pub enum UnlockSource {
    /// A key file beside the log.
    #[default]
    Beside,
    /// A key file elsewhere, such as on another disk or from a service manager. Created if neither it nor the data keys
    /// exist.
    KeyFile(PathBuf),
    Passphrase(Arc<Passphrase>),
}

/// An [`UnlockSource`] with the path of the key file.
#[derive(Debug)]
enum Opener {
    KeyFile(PathBuf),
    Passphrase(Arc<Passphrase>),
}

impl UnlockSource {
    fn of(self, dir: &Path) -> Opener {
        match self {
            UnlockSource::Beside => Opener::KeyFile(dir.join(UNLOCK_FILE)),
            UnlockSource::KeyFile(path) => Opener::KeyFile(path),
            UnlockSource::Passphrase(passphrase) => Opener::Passphrase(passphrase),
        }
    }
}

#[derive(Debug, thiserror::Error)]
pub enum DataKeysError {
    #[error("{} cannot be {action}", path.display())]
    Io { path: PathBuf, action: &'static str, source: io::Error },
    #[error(
        "{} is missing, but files in {} are encrypted with its keys: restore it. If it is lost, move the \
         data directory away and join the cluster again; a single server must be restored from a backup",
        path.display(), dir.display()
    )]
    Missing { path: PathBuf, dir: PathBuf },
    #[error("the key file {} is missing, but the data keys are locked with it: restore it, or name its new path", .0.display())]
    MissingKeyFile(PathBuf),
    #[error(transparent)]
    KeyFile(#[from] key_file::Error),
    #[error("{} cannot be used", path.display())]
    Text { path: PathBuf, source: LockedTextError },
    #[error("{} cannot be unlocked", path.display())]
    Locked { path: PathBuf, source: UnlockError },
    #[error("{} has the keys of cluster {found}, but this server belongs to cluster {expected}", path.display())]
    OtherCluster { path: PathBuf, found: ClusterId, expected: ClusterId },
    #[error("the data keys cannot be locked")]
    Lock(#[from] LockError),
    #[error(transparent)]
    Random(#[from] RandomError),
}

/// The unlocked data keys of a data directory.
#[derive(Debug)]
pub struct DataKeys {
    dir: PathBuf,
    opener: Opener,
    ring: KeyRing,
    encryption: LogEncryption,
}

impl DataKeys {
    /// Unlocks the data keys in `dir`. Creates them if there are none, unless `is_needed`, which says that something in
    /// `dir` is encrypted.
    ///
    /// With a passphrase, this takes some tenths of a second.
    pub fn open(
        dir: &Path,
        cluster: ClusterId,
        unlock: UnlockSource,
        is_needed: bool,
    ) -> Result<DataKeys, DataKeysError> {
        let (path, opener) = (dir.join(KEYS_FILE), unlock.of(dir));
        let ring = match fs::read_to_string(&path) {
            Ok(text) => open_ring(&path, &text, &opener)?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                if is_needed {
                    return Err(DataKeysError::Missing { path, dir: dir.to_owned() });
                }
                let ring = KeyRing::make(cluster)?;
                store(dir, &ring, &opener)?;
                ring
            }
            Err(source) => return Err(DataKeysError::Io { path, action: "read", source }),
        };
        if ring.cluster() != cluster {
            let (found, expected) = (ring.cluster(), cluster);
            return Err(DataKeysError::OtherCluster { path, found, expected });
        }
        let encryption = LogEncryption::new(&ring);
        Ok(DataKeys { dir: dir.to_owned(), opener, ring, encryption })
    }

    /// Returns whether a directory has data keys.
    pub fn exist_in(dir: &Path) -> bool {
        dir.join(KEYS_FILE).exists()
    }

    /// Returns the encryption for the log. It follows later rotations.
    pub fn encryption(&self) -> LogEncryption {
        self.encryption.clone()
    }

    /// Returns the ids of all keys. The last one encrypts.
    pub fn ids(&self) -> Vec<KeyId> {
        self.ring.ids().collect()
    }

    /// Creates a key that encrypts all later writes.
    pub fn rotate(&mut self) -> Result<KeyId, DataKeysError> {
        let mut ring = self.ring.clone();
        let id = ring.rotate()?;
        self.replace(ring)?;
        Ok(id)
    }

    /// Removes all keys but the active one and those in `needed` (see `Report::keys`). Returns the removed ones.
    pub fn retire_all_but(&mut self, needed: &BTreeSet<DataKey>) -> Result<Vec<KeyId>, DataKeysError> {
        let active = self.ring.active();
        let is_spare = |id: &KeyId| *id != active && !needed.contains(&DataKey(id.0));
        let spare: Vec<KeyId> = self.ring.ids().filter(is_spare).collect();
        let mut ring = self.ring.clone();
        // Never fails, because the active key and unknown keys are not among them.
        if spare.iter().filter_map(|id| ring.retire(*id).ok()).count() > 0 {
            self.replace(ring)?;
        }
        Ok(spare)
    }

    /// Locks the data keys with another secret, and removes an unused key file beside them. Encrypted files do not
    /// change.
    pub fn lock_with(&mut self, unlock: UnlockSource) -> Result<(), DataKeysError> {
        let opener = unlock.of(&self.dir);
        store(&self.dir, &self.ring, &opener)?;
        self.opener = opener;
        let path = self.dir.join(UNLOCK_FILE);
        if matches!(&self.opener, Opener::KeyFile(file) if *file == path) {
            return Ok(());
        }
        durable_file::remove(&path).map_err(|source| DataKeysError::Io { path, action: "removed", source })
    }

    fn replace(&mut self, ring: KeyRing) -> Result<(), DataKeysError> {
        store(&self.dir, &ring, &self.opener)?;
        self.encryption.change(&ring);
        self.ring = ring;
        Ok(())
    }
}

fn open_ring(path: &Path, text: &str, opener: &Opener) -> Result<KeyRing, DataKeysError> {
    let locked = LockedKeys::decode(text);
    let locked = locked.map_err(|source| DataKeysError::Text { path: path.to_owned(), source })?;
    let refused = |source| DataKeysError::Locked { path: path.to_owned(), source };
    match opener {
        Opener::Passphrase(passphrase) => {
            locked.unlock(seal::Unlock::Passphrase(passphrase)).map_err(refused)
        }
        Opener::KeyFile(file) => {
            // A required passphrase is the more useful error than a missing key file.
            if let UnlockMethod::Passphrase(_) = locked.unlocks_with() {
                return Err(refused(UnlockError::WantsPassphrase));
            }
            let key = key_file::read(file)?.ok_or_else(|| DataKeysError::MissingKeyFile(file.clone()))?;
            locked.unlock(seal::Unlock::KeyFile(&key)).map_err(refused)
        }
    }
}

/// Stores the data keys. A new key file is durable before it locks them.
fn store(dir: &Path, ring: &KeyRing, opener: &Opener) -> Result<(), DataKeysError> {
    let locked = match opener {
        Opener::Passphrase(passphrase) => ring.lock(Lock::Passphrase(passphrase, KdfParams::DEFAULT))?,
        Opener::KeyFile(file) => ring.lock(Lock::KeyFile(&key_file::read_or_create(file)?))?,
    };
    let path = dir.join(KEYS_FILE);
    let written = durable_file::replace(&path, locked.encode());
    written.map_err(|source| DataKeysError::Io { path, action: "written", source })
}
