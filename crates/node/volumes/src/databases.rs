//! Finds the databases in a volume, and tells whether they have changed since some time. Start at [`Databases`].

use std::{
    collections::{BTreeSet, VecDeque},
    fs::File,
    io::Read,
    os::fd::{AsFd, BorrowedFd, OwnedFd},
};

use database_files::{HEAD_BYTES, JOURNALS, Kind};
use rustix::fs::{
    Dir, FileType, OFlags,
    inotify::{self, CreateFlags, WatchFlags},
};
use volume_archive::entry::Time;

use crate::{
    LocalVolume,
    error::{At, Error},
    tree::{self, Handle, Peek},
};

/// The number of folders that are searched: first those whose names suggest data, and then those near the top.
const SEARCHED_FOLDERS: usize = 500;
/// Of each folder, so many subfolders are searched and so many files are opened. Those beyond are usually more of the
/// same, such as uploads. The names of all files count.
const SAMPLE: usize = 100;
/// Containers share the kernel's limit of watches.
const MAX_WATCHES: usize = 1_000;

/// The databases that a volume has had at any search. One that is gone has changed.
#[derive(Clone, Debug, Default)]
pub struct Databases(BTreeSet<(Vec<u8>, Kind)>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Comparison {
    Unchanged,
    /// A program that has loaded the data will change it when it stops.
    UnchangedUntilStop,
    /// Also if that is unknown.
    Changed,
}

/// Becomes readable when a compared database may have changed.
#[derive(Debug, Default)]
pub struct DatabaseWatch {
    /// The kernel has few of these, so it is created for the first database.
    notify: Option<OwnedFd>,
    folders: usize,
}

/// The chance of a database in a folder, the best first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Promise {
    Data,
    Unknown,
    /// Uploads are spread over folders with such names.
    Number,
}

impl Promise {
    fn of(name: &[u8]) -> Promise {
        let name = String::from_utf8_lossy(name).to_ascii_lowercase();
        if ["db", "data", "database", "databases", "sqlite", "pgdata", "var", "storage"]
            .contains(&name.as_str())
        {
            Promise::Data
        } else if name.len() <= 2 || name.contains(|c: char| c.is_ascii_digit()) {
            Promise::Number
        } else {
            Promise::Unknown
        }
    }
}

impl Databases {
    /// Treats all files of a volume as one database.
    pub fn of_all_files() -> Databases {
        Databases([(Vec::new(), Kind::Marker)].into())
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn search(&mut self, volume: &LocalVolume) -> Result<(), Error> {
        let mut waiting = VecDeque::from([Vec::new()]);
        for _ in 0..SEARCHED_FOLDERS {
            let Some(path) = waiting.pop_front() else { break };
            if let Some(folder) = volume.tree().find(&path)?.filter(Handle::is_directory) {
                let mut subfolders = self.search_folder(volume, &path, &folder)?;
                subfolders.sort_unstable_by_key(|(promise, _)| *promise);
                for (promise, inner) in subfolders.into_iter().take(SAMPLE) {
                    if promise == Promise::Data {
                        waiting.push_front(inner)
                    } else {
                        waiting.push_back(inner)
                    }
                }
            }
        }
        Ok(())
    }

    /// Returns the subfolders to search. Those of a database need no search.
    fn search_folder(
        &mut self,
        volume: &LocalVolume,
        path: &[u8],
        folder: &Handle,
    ) -> Result<Vec<(Promise, Vec<u8>)>, Error> {
        let shown = volume.tree().shown(path);
        let (mut subfolders, mut opened) = (Vec::new(), 0);
        for entry in folder.open(OFlags::DIRECTORY).and_then(Dir::new).at("list", &shown)? {
            let entry = entry.at("list", &shown)?;
            let (name, kind) = (entry.file_name().to_bytes(), entry.file_type());
            let inner = tree::join(path, name);
            if matches!(name, b"." | b"..") || !volume.has(&inner) {
                continue;
            }
            // Some file systems do not tell the types of entries.
            if matches!(kind, FileType::Directory | FileType::Unknown) {
                subfolders.push((Promise::of(name), inner.clone()));
            }
            if !matches!(kind, FileType::RegularFile | FileType::Unknown) {
                continue;
            }
            let head = || {
                opened += 1;
                if opened <= SAMPLE { head_of(volume, &inner) } else { Vec::new() }
            };
            match database_files::recognize(&String::from_utf8_lossy(name), head) {
                Some(Kind::ServerMarker | Kind::Marker) => {
                    self.0.insert((path.to_vec(), Kind::Marker));
                    return Ok(Vec::new());
                }
                Some(kind @ (Kind::File | Kind::Snapshot)) => drop(self.0.insert((inner, kind))),
                None => {}
            }
        }
        Ok(subfolders)
    }

    /// Compares the databases with a time of the file system's clock. Owners and modes do not count. A watch notices
    /// later writes, except those to mapped memory.
    pub fn compare(
        &self,
        volume: &LocalVolume,
        since: Time,
        mut watch: Option<&mut DatabaseWatch>,
    ) -> Comparison {
        let mut observe = |folder: &Handle| watch.as_mut().is_none_or(|watch| watch.add(folder));
        let is_unchanged = |(path, kind): &(Vec<u8>, Kind)| match kind {
            Kind::ServerMarker | Kind::Marker => is_folder_unchanged(volume, path, since, &mut observe),
            Kind::File | Kind::Snapshot => {
                is_file_unchanged(volume, path, since, &mut observe).unwrap_or(false)
            }
        };
        if !self.0.iter().all(is_unchanged) {
            Comparison::Changed
        } else if self.0.iter().any(|(_, kind)| *kind == Kind::Snapshot) {
            Comparison::UnchangedUntilStop
        } else {
            Comparison::Unchanged
        }
    }
}

fn head_of(volume: &LocalVolume, path: &[u8]) -> Vec<u8> {
    let mut head = Vec::new();
    if let Ok(Some(file)) = volume.tree().file(path, OFlags::RDONLY | OFlags::NONBLOCK) {
        // An unreadable file has no signature.
        let _ = File::take(file, HEAD_BYTES as u64).read_to_end(&mut head);
    }
    head
}

/// A folder gets a new time with each entry that comes or goes.
fn is_folder_unchanged(
    volume: &LocalVolume,
    top: &[u8],
    since: Time,
    mut observe: impl FnMut(&Handle) -> bool,
) -> bool {
    let is_unchanged = std::cell::Cell::new(true);
    let skips = |path: &[u8], _: Peek<'_>| !is_unchanged.get() || !volume.has(path);
    let walked = volume.tree().walk_except(top, skips, |_, entry| {
        is_unchanged
            .set(is_unchanged.get() && is_older(entry, since) && (!entry.is_directory() || observe(entry)));
        Ok(())
    });
    matches!(walked, Ok(None)) && is_unchanged.get()
}

/// Readers of SQLite create empty journals.
fn is_file_unchanged(
    volume: &LocalVolume,
    path: &[u8],
    since: Time,
    mut observe: impl FnMut(&Handle) -> bool,
) -> Result<bool, Error> {
    let folder = &path[..path.iter().rposition(|byte| *byte == b'/').unwrap_or(0)];
    let mut is_unchanged = volume.tree().find(folder)?.is_some_and(|folder| observe(&folder))
        && volume.tree().find(path)?.is_some_and(|file| is_older(&file, since));
    for end in &JOURNALS[..2] {
        let journal = volume.tree().find(&[path, end.as_bytes()].concat())?;
        is_unchanged &= journal.is_none_or(|file| file.stat.stx_size == 0 || is_older(&file, since));
    }
    Ok(is_unchanged)
}

/// Archives can have times in the future.
fn is_older(entry: &Handle, time: Time) -> bool {
    let times = [entry.stat.stx_mtime, entry.stat.stx_ctime];
    times.iter().any(|at| Time { seconds: at.tv_sec, nanoseconds: at.tv_nsec } <= time)
}

impl DatabaseWatch {
    /// `None` if it watches nothing.
    pub fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        self.notify.as_ref().map(AsFd::as_fd)
    }

    /// Returns whether the folder is watched now.
    fn add(&mut self, folder: &Handle) -> bool {
        let events = WatchFlags::MODIFY | WatchFlags::CREATE | WatchFlags::DELETE | WatchFlags::MOVE;
        if self.notify.is_none() {
            self.notify = inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK).ok();
        }
        self.folders += 1;
        let notify = self.notify.as_ref().filter(|_| self.folders <= MAX_WATCHES);
        notify.is_some_and(|notify| inotify::add_watch(notify, folder.path(), events).is_ok())
    }
}
