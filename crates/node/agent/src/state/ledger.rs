//! The ledger: the durable record of this node's replicas. A redb database with one entry per replica.
//!
//! Each commit costs one fsync, regardless of its size. The event loop collects all changes that arrive during a commit
//! into the next one (see `agent/journal.rs`), so that many simultaneous starts need few commits.
//!
//! While the disk is full, a save uses the [`reserve`], and then waits. The agent continues with everything that needs no
//! save, and keeps its session.

mod entry;
mod reserve;

use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use agent_core::{Change, Record};
use error_chain::chain;
use model::{ReplicaId, Timestamp};
use parking_lot::Mutex;
use redb::{Database, ReadableDatabase, ReadableTable, TableDefinition};

use crate::fault::is_full_disk;

pub use entry::EntryError;

const REPLICAS: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("replicas");

const FULL_DISK_RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The agent reads the ledger only at its start. redb's default would keep every page that was ever written.
const CACHE_BYTES: usize = 256 << 10;

#[derive(Debug)]
pub(crate) struct Ledger {
    /// `None` after a failure. redb then refuses all further writes until the database is opened again, which repairs
    /// it.
    database: Mutex<Option<Database>>,
    path: PathBuf,
    /// Whether saves fail on a full disk instead of waiting, because the agent ends.
    is_ending: AtomicBool,
}

#[derive(Debug, thiserror::Error)]
pub enum LedgerError {
    #[error("cannot use the ledger {}; containers keep running without the agent", path.display())]
    Database { path: PathBuf, source: Box<redb::Error> },
    #[error("the ledger {} is damaged; containers keep running without the agent", path.display())]
    Damaged { path: PathBuf },
    #[error("cannot rename the damaged ledger {}; move it away", path.display())]
    SetAside { path: PathBuf, source: io::Error },
    #[error("the ledger {} has an entry for replica {replica} that this version cannot read", path.display())]
    Entry { path: PathBuf, replica: ReplicaId, source: EntryError },
}

impl LedgerError {
    /// Whether the file is permanently damaged. Entries of a newer version are intact, and an I/O error can be
    /// temporary.
    fn is_damage(&self) -> bool {
        match self {
            LedgerError::Damaged { .. } => true,
            LedgerError::Database { source, .. } => match &**source {
                redb::Error::Corrupted(_) => true,
                redb::Error::Io(error) => {
                    matches!(error.kind(), io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof)
                }
                _ => false,
            },
            LedgerError::Entry { source, .. } => !matches!(source, EntryError::Newer(_)),
            LedgerError::SetAside { .. } => false,
        }
    }

    pub(crate) fn is_full_disk(&self) -> bool {
        let LedgerError::Database { source, .. } = self else { return false };
        let redb::Error::Io(error) = &**source else { return false };
        is_full_disk(error)
    }
}

impl Ledger {
    /// Opens the ledger and reads its records. Returns no records if the file was missing or damaged. A damaged file is
    /// renamed, with `now` in its new name, and replaced by an empty one.
    pub(crate) fn load(path: &Path, now: Timestamp) -> Result<(Ledger, Option<Vec<Record>>), LedgerError> {
        if fs::metadata(path).map_or(0, |metadata| metadata.len()) == 0 {
            return Ok((Ledger::open(path)?, None));
        }
        let recalled = Ledger::open(path).and_then(|ledger| {
            let records = ledger.records()?;
            Ok((ledger, Some(records)))
        });
        match recalled {
            Err(damage) if damage.is_damage() => {
                let aside = path.with_extension(format!("damaged-{}", now.0));
                let failed = |source| LedgerError::SetAside { path: path.to_owned(), source };
                fs::rename(path, &aside).map_err(failed)?;
                let error = chain(&damage);
                tracing::error!(error, aside = %aside.display(), "renamed the damaged ledger and created a new one");
                Ok((Ledger::open(path)?, None))
            }
            other => other,
        }
    }

    fn open(path: &Path) -> Result<Ledger, LedgerError> {
        let database = attempt(path, || {
            let database = open_database(path)?;
            // redb syncs only the file. A new one must also keep its name after a power loss.
            if let Some(folder) = path.parent() {
                fs::File::open(folder)?.sync_all()?;
            }
            Ok(database)
        })?;
        let database = Mutex::new(Some(database));
        let ledger = Ledger { database, path: path.to_owned(), is_ending: AtomicBool::new(false) };
        // Create the table now, so that reading an empty ledger needs no special case.
        ledger.write(|_| Ok(()))?;
        Ok(ledger)
    }

    fn records(&self) -> Result<Vec<Record>, LedgerError> {
        let entries = self.attempt(|database| {
            let table = database.begin_read()?.open_table(REPLICAS)?;
            let mut entries = Vec::new();
            for entry in table.iter()? {
                let (replica, bytes) = entry?;
                entries.push((ReplicaId(replica.value()), bytes.value().to_vec()));
            }
            Ok(entries)
        })?;
        let decode = |(replica, bytes): (ReplicaId, Vec<u8>)| {
            let failed = |source| LedgerError::Entry { path: self.path.clone(), replica, source };
            entry::decode(&bytes).map_err(failed)
        };
        entries.into_iter().map(decode).collect()
    }

    /// Saves the changes durably. Waits while the disk is full, unless the agent ends.
    pub(crate) fn save(&self, changes: &[Change]) -> Result<(), LedgerError> {
        let mut has_waited = false;
        loop {
            match self.save_now(changes) {
                Err(error) if error.is_full_disk() && reserve::release(&self.path).unwrap_or(false) => {}
                Err(error) if error.is_full_disk() && !self.is_ending.load(Ordering::Relaxed) => {
                    if !std::mem::replace(&mut has_waited, true) {
                        let error = chain(&error);
                        tracing::error!(
                            error,
                            "the disk is full: replicas keep running, but none can start or stop until space is free"
                        );
                    }
                    std::thread::sleep(FULL_DISK_RETRY_INTERVAL);
                }
                result => {
                    if has_waited && result.is_ok() {
                        tracing::info!("there is free space again, and the ledger is saved");
                    }
                    // The ledger also works without a reserve, which some file systems cannot allocate.
                    let _ = reserve::refill(&self.path);
                    return result;
                }
            }
        }
    }

    /// Makes saves on a full disk fail immediately from now on.
    pub(crate) fn end(&self) {
        self.is_ending.store(true, Ordering::Relaxed);
    }

    fn save_now(&self, changes: &[Change]) -> Result<(), LedgerError> {
        self.write(|transaction| {
            let mut table = transaction.open_table(REPLICAS)?;
            for change in changes {
                match change {
                    Change::Put(record) => {
                        table.insert(record.id().0, entry::encode(record).as_slice())?;
                    }
                    Change::Forget(replica) => {
                        table.remove(replica.0)?;
                    }
                }
            }
            Ok(())
        })
    }

    fn write(
        &self,
        change: impl FnOnce(&redb::WriteTransaction) -> Result<(), redb::Error>,
    ) -> Result<(), LedgerError> {
        self.attempt(|database| {
            // redb's quick repair would cost a second sync. Without it, the small file is scanned after a crash.
            let transaction = database.begin_write()?;
            transaction.open_table(REPLICAS)?;
            change(&transaction)?;
            transaction.commit()?;
            Ok(())
        })
    }

    fn attempt<T>(&self, what: impl FnOnce(&Database) -> Result<T, redb::Error>) -> Result<T, LedgerError> {
        let mut open = self.database.lock();
        let database = open.take();
        attempt(&self.path, || {
            let database = database.map_or_else(|| open_database(&self.path), Ok)?;
            let result = what(&database)?;
            *open = Some(database);
            Ok(result)
        })
    }
}

/// Runs an operation of redb, which can panic on a damaged file.
fn attempt<T>(path: &Path, what: impl FnOnce() -> Result<T, redb::Error>) -> Result<T, LedgerError> {
    match supervision::contain_call(what) {
        Ok(result) => {
            result.map_err(|source| LedgerError::Database { path: path.to_owned(), source: Box::new(source) })
        }
        Err(_) => Err(LedgerError::Damaged { path: path.to_owned() }),
    }
}

fn open_database(path: &Path) -> Result<Database, redb::DatabaseError> {
    Database::builder().set_cache_size(CACHE_BYTES).create(path)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use model::{Phase, Timestamp};

    use super::*;
    use agent_core::ContainerStage;

    #[test]
    fn saved_records_survive_reopening() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("ledger");
        let ledger = Ledger::open(&path).unwrap();
        assert_eq!(ledger.records().unwrap(), []);
        let (mut one, two) = (entry::tests::record(1), entry::tests::record(2));
        ledger.save(&[Change::Put(Box::new(one.clone())), Change::Put(Box::new(two.clone()))]).unwrap();
        one.phase = Phase::Stopping;
        one.containers[0].stage = ContainerStage::BackingOff { until: Timestamp(99) };
        ledger.save(&[Change::Put(Box::new(one.clone())), Change::Forget(two.id())]).unwrap();
        drop(ledger);
        let again = Ledger::open(&path).unwrap();
        assert_eq!(again.records().unwrap(), [one]);
    }

    #[test]
    fn refuses_a_ledger_that_is_in_use() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("ledger");
        let first = Arc::new(Ledger::open(&path).unwrap());
        let refused = Ledger::open(&path).unwrap_err().to_string();
        assert!(refused.contains("cannot use the ledger"), "{refused}");
        drop(first);
    }

    /// `/dev/full` answers every write with ENOSPC, like a full disk.
    #[test]
    fn distinguishes_a_full_disk_from_other_errors() {
        let source = Box::new(redb::Error::Io(std::fs::write("/dev/full", b"x").unwrap_err()));
        assert!(LedgerError::Database { path: PathBuf::new(), source }.is_full_disk());
        let source = Box::new(redb::Error::Io(io::Error::from(io::ErrorKind::PermissionDenied)));
        assert!(!LedgerError::Database { path: PathBuf::new(), source }.is_full_disk());
    }

    #[test]
    fn reopens_the_database_after_a_failure() {
        let folder = tempfile::tempdir().unwrap();
        let ledger = Ledger::open(&folder.path().join("ledger")).unwrap();
        ledger.save(&[Change::Put(Box::new(entry::tests::record(1)))]).unwrap();
        let failed: Result<(), _> =
            ledger.attempt(|_| Err(redb::Error::Io(io::ErrorKind::StorageFull.into())));
        assert!(failed.unwrap_err().is_full_disk());
        ledger.save(&[Change::Put(Box::new(entry::tests::record(2)))]).unwrap();
        assert_eq!(ledger.records().unwrap().len(), 2);
    }

    #[test]
    fn renames_a_damaged_ledger_but_not_one_of_a_newer_version() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("ledger");
        let ledger = Ledger::open(&path).unwrap();
        ledger.save(&[Change::Put(Box::new(entry::tests::record(1)))]).unwrap();
        drop(ledger);
        let whole = std::fs::read(&path).unwrap();
        for (from, to) in [(0, 100), (4096, 16384), (0, whole.len())] {
            let mut bytes = whole.clone();
            bytes.truncate(whole.len().max(to));
            bytes[from..to].fill(0xa5);
            std::fs::write(&path, &bytes).unwrap();
            // The file may still be readable, because redb keeps two root pages.
            let now = Timestamp(to as u64);
            let (ledger, records) = Ledger::load(&path, now).unwrap();
            let aside = folder.path().join(format!("ledger.damaged-{}", now.0));
            assert_eq!(aside.exists(), records.is_none(), "{from}..{to}");
            if let Some(records) = records {
                assert_eq!(records, [entry::tests::record(1)]);
            }
            ledger.save(&[Change::Forget(ReplicaId(1))]).unwrap();
        }
        assert!(folder.path().join(format!("ledger.damaged-{}", whole.len())).exists());
        // A truncated file, as after a full disk.
        for length in [whole.len() / 2, 100] {
            std::fs::write(&path, &whole[..length]).unwrap();
            assert!(Ledger::load(&path, Timestamp(1)).unwrap().1.is_none(), "{length}");
        }
        std::fs::write(&path, b"").unwrap();
        assert!(Ledger::load(&path, Timestamp(1)).unwrap().1.is_none());
        let entry = |bytes: &[u8]| {
            let ledger = Ledger::open(&path).unwrap();
            ledger.write(|change| Ok(change.open_table(REPLICAS)?.insert(1, bytes).map(drop)?)).unwrap();
            drop(ledger);
            Ledger::load(&path, Timestamp(2))
        };
        // The field `version` with the value 99.
        let newer = entry(&[8, 99]).unwrap_err().to_string();
        assert!(newer.contains("this version cannot read"), "{newer}");
        assert!(path.exists() && entry(&[0xff]).unwrap().1.is_none());
    }
}
