//! The file system operations that the log needs, as a trait, so that tests can simulate a crash between any two of
//! them.

use std::{
    fs::{self, File, OpenOptions},
    io::{self, Read as _, Write as _},
    os::unix::fs::{DirBuilderExt as _, FileExt as _, OpenOptionsExt as _},
    path::{Path, PathBuf},
    sync::Arc,
};

use rustix::fs::{AtFlags, FlockOperation, StatxFlags, flock, statx};

use super::OpenError;

/// One directory, addressed by plain file names. Clones refer to the same directory.
///
/// A crash may lose everything that is not synced: data until [`DiskFile::sync`], names until [`Disk::sync_names`].
pub trait Disk: Clone + Send + 'static {
    type File: DiskFile;

    fn list(&self) -> io::Result<Vec<String>>;
    fn read(&self, name: &str) -> io::Result<Vec<u8>>;
    /// Creates an empty file, and replaces one of the same name.
    fn create(&self, name: &str) -> io::Result<Self::File>;
    fn open(&self, name: &str) -> io::Result<Self::File>;
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;
    fn remove(&self, name: &str) -> io::Result<()>;
    fn sync_names(&self) -> io::Result<()>;
}

pub trait DiskFile: Send {
    fn write_at(&mut self, bytes: &[u8], offset: u64) -> io::Result<()>;
    /// Makes all written data and the file's length durable.
    fn sync(&mut self) -> io::Result<()>;
}

/// A directory on the host, locked against other servers while any clone exists.
#[derive(Clone, Debug)]
pub struct HostDisk {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    path: PathBuf,
    directory: File,
    _lock: File,
}

const LOCK: &str = "lock";

impl HostDisk {
    /// Locks the directory, and creates it if it is missing, with mode 0700: the log holds secrets.
    pub fn open(path: &Path) -> Result<HostDisk, OpenError> {
        let shown = path.display().to_string();
        create_durably(path).map_err(OpenError::io(&shown, "created"))?;
        let directory = File::open(path).map_err(OpenError::io(&shown, "opened"))?;
        let lock = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .mode(0o600)
            .open(path.join(LOCK))
            .map_err(|source| lock_refused(&shown, source))?;
        lock_or_name_holder(&lock, &shown)?;
        Ok(HostDisk { inner: Arc::new(Inner { path: path.to_owned(), directory, _lock: lock }) })
    }

    fn path(&self, name: &str) -> PathBuf {
        self.inner.path.join(name)
    }
}

/// Creates a directory and its parents, and syncs each parent: a crash loses a new directory whose parent was not
/// synced.
fn create_durably(path: &Path) -> io::Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    create_durably(parent)?;
    match fs::DirBuilder::new().mode(0o700).create(path) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
        Ok(()) | Err(_) => {}
    }
    File::open(parent)?.sync_all()
}

fn lock_refused(dir: &str, source: io::Error) -> OpenError {
    match source.kind() {
        io::ErrorKind::ReadOnlyFilesystem => OpenError::ReadOnly { dir: dir.to_owned(), source },
        _ => OpenError::io(LOCK, "opened")(source),
    }
}

fn lock_or_name_holder(mut lock: &File, dir: &str) -> Result<(), OpenError> {
    match flock(lock, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => {}
        Err(rustix::io::Errno::WOULDBLOCK) => {
            let mut holder = String::new();
            // The process id only improves the message.
            let _ = lock.read_to_string(&mut holder);
            return Err(OpenError::Locked { dir: dir.to_owned(), holder });
        }
        Err(error) => return Err(OpenError::io(LOCK, "locked")(error.into())),
    }
    let named = lock.set_len(0).and_then(|()| writeln!(lock, "{}", std::process::id()));
    named.map_err(OpenError::io(LOCK, "written"))
}

impl Disk for HostDisk {
    type File = File;

    fn list(&self) -> io::Result<Vec<String>> {
        let entries = fs::read_dir(&self.inner.path)?;
        // Names that are not UTF-8 do not belong to the log.
        entries.map(|entry| Ok(entry?.file_name().into_string().unwrap_or_default())).collect()
    }

    fn read(&self, name: &str) -> io::Result<Vec<u8>> {
        fs::read(self.path(name))
    }

    fn create(&self, name: &str) -> io::Result<File> {
        OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(self.path(name))
    }

    fn open(&self, name: &str) -> io::Result<File> {
        OpenOptions::new().write(true).open(self.path(name))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(self.path(from), self.path(to))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        fs::remove_file(self.path(name))
    }

    fn sync_names(&self) -> io::Result<()> {
        self.inner.directory.sync_all()
    }
}

impl DiskFile for File {
    fn write_at(&mut self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.write_all_at(bytes, offset)
    }

    /// Syncs with fdatasync(2), which leaves out only file times. Fails if the file has been removed.
    fn sync(&mut self) -> io::Result<()> {
        self.sync_data()?;
        // Data in a removed file disappears with this process, so it must not be acknowledged. Only the link count is
        // requested: since Linux 6.13, reading a file's times makes the next write update them at once, and each
        // fdatasync would then write the inode as well.
        match statx(&*self, "", AtFlags::EMPTY_PATH, StatxFlags::NLINK)?.stx_nlink {
            0 => Err(io::Error::other("somebody removed the file")),
            _ => Ok(()),
        }
    }
}
