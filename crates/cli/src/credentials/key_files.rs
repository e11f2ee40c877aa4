//! Key files and passphrases that are named on the command line.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use server::log::data_keys::{self, UnlockSource};
use trust::seal::{KeyFile, Passphrase};
use zeroize::Zeroizing;

use crate::{
    args::{BackupKey, DataKeys},
    exit::{Failure, OrFail as _},
};

impl DataKeys {
    pub fn unlock(self) -> Result<UnlockSource, Failure> {
        match (self.passphrase_file, self.key_file) {
            (Some(path), _) => Ok(UnlockSource::Passphrase(Arc::new(read_passphrase(&path)?))),
            (None, Some(path)) => Ok(UnlockSource::KeyFile(path)),
            (None, None) => Ok(UnlockSource::Beside),
        }
    }
}

/// The key that encrypts or decrypts a backup.
pub enum BackupSecret {
    KeyFile { path: PathBuf, key: KeyFile },
    Passphrase(Passphrase),
}

impl BackupKey {
    /// Returns the key for a new backup. The key file is created if it does not exist.
    pub fn for_writing(self, backup: &Path) -> Result<BackupSecret, Failure> {
        self.with(backup, |path| data_keys::read_or_create_key_file(path).map(Some))
    }

    /// Returns the key of an existing backup.
    pub fn for_reading(self, backup: &Path) -> Result<BackupSecret, Failure> {
        self.with(backup, data_keys::read_key_file)
    }

    fn with(
        self,
        backup: &Path,
        read: impl FnOnce(&Path) -> Result<Option<KeyFile>, data_keys::DataKeysError>,
    ) -> Result<BackupSecret, Failure> {
        if let Some(path) = self.backup_passphrase_file {
            return Ok(BackupSecret::Passphrase(read_passphrase(&path)?));
        }
        let path = self.backup_key.unwrap_or_else(|| default_key_file(backup));
        match read(&path).or_fail("the key of the backup cannot be used")? {
            Some(key) => Ok(BackupSecret::KeyFile { path, key }),
            None => Err(Failure::new(format!("the key file {} does not exist", path.display()))
                .help("name the key file of the backup with --backup-key")),
        }
    }
}

fn default_key_file(backup: &Path) -> PathBuf {
    let mut name = backup.as_os_str().to_owned();
    name.push(".key");
    name.into()
}

/// Returns the first line of a file. The file is read once, so that it may be a pipe.
fn read_passphrase(path: &Path) -> Result<Passphrase, Failure> {
    let text = Zeroizing::new(
        std::fs::read_to_string(path)
            .or_fail(format!("the passphrase cannot be read from {}", path.display()))?,
    );
    let line = text.lines().next().unwrap_or_default();
    Ok(Passphrase::new(Zeroizing::new(line.to_owned())))
}
