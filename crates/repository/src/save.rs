//! Saves folders as they are at one moment, while programs write to them.
//!
//! 1. New files that are settled (see `volumes::Copying`) are uploaded from the live folders. Each such round yields a
//!    snapshot that stays in memory, and serves as a further parent.
//! 2. The remaining files are cloned or copied to the staging directories, in passes. The last pass runs during the
//!    freeze, and its listing defines the snapshot.
//! 3. The staged files are uploaded. All others take their content from a parent that has the same version.
//! 4. The snapshot is stored if a fresh index and a listing of the packs show all its data.
//!
//! Staged files are not settled: they can change again without a new version. They are recorded with a random ctime, so
//! that the next backup reads them.

mod live;
mod staging;
mod upload;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustic_core::FileType;
use rustic_core::jiff::{Timestamp, tz::TimeZone};
use rustic_core::repofile::SnapshotFile;
use volumes::{Destination, SETTLING_TIME, Writers};

use crate::access::Repository;
use crate::error::Error;
use crate::index::{Indexed, Usage};
use crate::objects::key;
use crate::progress::Observer;
use crate::snapshot::{HOST, Snapshot};
use live::Live;
use upload::{Round, Upload};

/// The limit for rounds of uploads.
const MAX_ROUNDS: usize = 5;

/// A directory to save.
#[derive(Clone, Debug)]
pub struct Folder {
    /// The absolute path in the snapshot. It must not be inside another folder's.
    pub path: String,
    pub directory: PathBuf,
    /// An empty directory for this folder alone, which the caller removes. Reflinks need it on the same file system.
    pub staging: PathBuf,
    /// See [`volumes::LocalVolume::with_record`].
    pub record: Option<PathBuf>,
}

/// The order for one snapshot.
#[derive(Clone, Debug)]
pub struct Save {
    pub folders: Vec<Folder>,
    /// The ids of earlier snapshots of these paths. Missing and damaged ones are ignored.
    pub parents: Vec<String>,
    pub tags: Vec<String>,
    /// The time of the call. The snapshot's time is this plus the monotonic time until the freeze.
    pub begun_unix_ms: u64,
}

struct Saving<'a> {
    repository: &'a Repository,
    /// Sorted by path, as restic's trees are.
    folders: Vec<Live>,
    parents: Vec<String>,
    added_bytes: u64,
    observer: Arc<dyn Observer>,
    frozen_at: Instant,
}

impl Repository {
    /// Stores one complete snapshot of all folders, or none. Freezes once, and sends no requests during the freeze.
    pub fn save(self, save: &Save, observer: Arc<dyn Observer>) -> Result<Snapshot, Error> {
        let begun = Instant::now();
        self.objects().require_writable()?;
        self.objects().progress.report_to(observer.clone());
        let open = |folder| Live::open(folder, self.objects().progress.clone());
        let folders = sorted(&save.folders)?.into_iter().map(open).collect::<Result<_, _>>()?;
        let mut saving = Saving {
            repository: &self,
            folders,
            parents: save.parents.clone(),
            added_bytes: 0,
            observer,
            frozen_at: begun,
        };
        self.run(|| {
            let index = saving.upload_settled()?;
            volumes::capture(&mut saving)?;
            let time_ms = save.begun_unix_ms.saturating_add((saving.frozen_at - begun).as_millis() as u64);
            let mut file = saving.upload(index, Round::Final)?;
            let time = Timestamp::from_millisecond(time_ms as i64)
                .map_err(|error| Error::Invalid(error.to_string()))?;
            (file.time, file.hostname) = (time.to_zoned(TimeZone::UTC), HOST.to_owned());
            (file.parent, file.parents) = (None, Vec::new());
            file.summary.get_or_insert_default().data_added_packed = saving.added_bytes;
            save.tags.iter().for_each(|tag| file.tags.add(tag.clone()));
            self.publish(&file)
        })
    }

    fn publish(&self, file: &SnapshotFile) -> Result<Snapshot, Error> {
        if !Usage::new(self.load_index()?, &self.objects().list(FileType::Pack)?).is_complete(file.tree) {
            return Err(Error::Incomplete);
        }
        let mut written = self.backend.capture(|| self.rustic()?.save_snapshots(vec![file.clone()]))?;
        let (id, content) = written.pop().ok_or(Error::Incomplete)?;
        self.objects().put(&key(FileType::Snapshot, &id), content)?;
        Ok(Snapshot::new(id, file))
    }
}

impl Destination for Saving<'_> {
    type Error = Error;

    fn pass(&mut self, writers: Writers) -> Result<Duration, Error> {
        self.list(writers)?;
        self.folders.iter_mut().map(|folder| folder.stage(writers)).sum()
    }

    fn freeze(&mut self) -> Result<(), Error> {
        self.observer.freeze().map_err(Error::Freeze)?;
        self.frozen_at = Instant::now();
        Ok(())
    }

    fn thaw(&mut self) -> Result<(), Error> {
        self.observer.thaw().map_err(Error::Freeze)
    }
}

impl Saving<'_> {
    /// Uploads settled files until the rest is small or keeps changing. Leaves a current listing in each folder.
    fn upload_settled(&mut self) -> Result<Indexed, Error> {
        let mut index = self.read_parents()?;
        self.list(Writers::Running)?;
        let mut has_waited = false;
        for round in 0..MAX_ROUNDS {
            let has_much = |is_settled| self.folders.iter().any(|folder| folder.has_much(is_settled));
            let has_settled = self.folders.iter().flat_map(Live::pending).any(|entry| entry.is_settled);
            if has_much(true) || round == 0 && has_settled {
                let file = self.upload(index, Round::Settled)?;
                self.parents.push(file.id.to_hex().to_string());
                index = self.read_parents()?;
            } else if has_much(false) && !has_waited {
                std::thread::sleep(SETTLING_TIME);
                has_waited = true;
            } else {
                break;
            }
            self.list(Writers::Running)?;
        }
        Ok(index)
    }

    /// Loads the index, and finds the files whose content it has.
    fn read_parents(&mut self) -> Result<Indexed, Error> {
        let index = self.repository.load_index()?;
        self.folders.iter_mut().for_each(|folder| folder.stored.clear());
        // A parent with an unreadable tree is dropped, because rustic would refer to that tree without storing it.
        self.parents.retain(|parent| {
            let Ok(root) = self.repository.root_of(parent) else { return false };
            let found = self.folders.iter().map(|folder| folder.files_in(&index, root));
            let Ok(found) = found.collect::<Result<Vec<_>, _>>() else { return false };
            self.folders.iter_mut().zip(found).for_each(|(folder, files)| folder.stored.extend(files));
            true
        });
        self.repository.objects().status().map(|()| index)
    }

    fn list(&mut self, writers: Writers) -> Result<(), Error> {
        self.folders.iter_mut().try_for_each(|folder| folder.list(writers))
    }

    fn upload(&mut self, index: Indexed, round: Round) -> Result<SnapshotFile, Error> {
        let upload = Upload::new(&mut self.folders, round, self.repository.backend.objects.clone());
        let file = upload.run(&index, &self.parents)?;
        self.added_bytes += file.summary.as_ref().map_or(0, |summary| summary.data_added_packed);
        Ok(file)
    }
}

fn sorted(folders: &[Folder]) -> Result<Vec<&Folder>, Error> {
    let mut folders = Vec::from_iter(folders);
    folders.sort_by_key(|folder| Path::new(&folder.path));
    let is_plain = |path: &str| path.split('/').all(|name| !matches!(name, "" | "." | ".."));
    let are_plain = folders.iter().all(|folder| folder.path.strip_prefix('/').is_some_and(is_plain));
    let are_nested = folders.windows(2).any(|pair| Path::new(&pair[1].path).starts_with(&pair[0].path));
    if folders.is_empty() || !are_plain || are_nested {
        return Err(Error::Invalid(
            "a backup needs folders with absolute paths that do not contain each other".into(),
        ));
    }
    Ok(folders)
}
