//! Copies files from and to a container whose image has no `tar`.
//!
//! The process is in the container's mount and user namespaces, so the kernel resolves all paths and links inside the
//! container, and maps the owners. It has the container's cgroups and at most its capabilities.
//!
//! It executes no program, and keeps the caller's executable and memory. So it stays outside the PID namespace: the
//! container's `/proc` does not show it, `/proc/self` leads nowhere, and no process there can signal or trace it.

use std::collections::HashMap;
use std::convert::Infallible;
use std::error::Error;
use std::fs::{self, DirBuilder, File, Metadata, Permissions};
use std::io::{self, BufReader, BufWriter, Read, Seek, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt, lchown};
use std::path::{Component, Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use rustix::fs::Mode;
use rustix::thread::CapabilitySet;
use tar::{Archive, Builder, Entry, EntryType, Header};
use tarball::unpack_entry;

use crate::FileOperation;
use crate::failure::{At, Failure, Step};
use crate::plan::ProcessPlan;
use crate::start::{process, sync};
use crate::sys;

const BUFFER_BYTES: usize = 64 << 10;
const FAILED: i32 = 2;

/// Returns the user of the operation. Root without `DAC_OVERRIDE` cannot use the files of the application, so the
/// application's user replaces it.
pub(super) fn choose_user(asked: &ProcessPlan, application: &ProcessPlan) -> ProcessPlan {
    if asked.uid != 0 || asked.effective & CapabilitySet::DAC_OVERRIDE.bits() != 0 {
        return asked.clone();
    }
    ProcessPlan { cwd: asked.cwd.clone(), ..application.clone() }
}

/// Performs the operation in a process that has entered the container, and ends. Returns only if the setup fails.
pub(super) fn perform(
    operation: &FileOperation,
    plan: &ProcessPlan,
    stdio: [OwnedFd; 3],
    channel: &OwnedFd,
) -> Result<Infallible, Failure> {
    process::enter_working_directory(&plan.cwd)?;
    process::drop_privileges(plan)?;
    // Changing the user resets this setting.
    sys::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL as u64).at(Step::Namespaces, "parent death signal")?;
    rustix::process::umask(Mode::from_raw_mode(plan.umask));
    process::move_stdio(stdio).at(Step::Exec, "stdio")?;
    sync::send_ready(channel)?;
    sys::end_with_only_stdio(|| run(operation).unwrap_or_else(|error| report(&error)))
        .at(Step::Exec, "close descriptors")
}

/// Returns the exit code.
fn run(operation: &FileOperation) -> io::Result<i32> {
    #[expect(clippy::disallowed_methods, reason = "this process has one thread, and only this task")]
    let enter = |directory: &str| std::env::set_current_dir(directory).map_err(about(Path::new(directory)));
    // The buffers of the standard library belong to the process from which this one was forked.
    let stream = |fd: std::os::fd::BorrowedFd<'_>| fd.try_clone_to_owned().map(File::from);
    match operation {
        FileOperation::TestDirectory(path) => return Ok(i32::from(!Path::new(path).is_dir())),
        FileOperation::Pack { directory, name } => {
            enter(directory)?;
            pack(Path::new(name), BufWriter::with_capacity(BUFFER_BYTES, stream(io::stdout().as_fd())?))?;
        }
        FileOperation::Unpack(directory) => {
            enter(directory)?;
            unpack(BufReader::with_capacity(BUFFER_BYTES, stream(io::stdin().as_fd())?))?;
        }
    }
    Ok(0)
}

fn report(error: &(dyn Error + 'static)) -> i32 {
    let causes = std::iter::successors(Some(error), |error| (*error).source());
    let text = causes.map(ToString::to_string).collect::<Vec<_>>().join(": ");
    // The exit code reports the failure in any case.
    let _ignored = sys::write_all(io::stderr().as_fd(), text.as_bytes());
    FAILED
}

/// Returns a function that adds a path to the text of an error.
fn about(path: &Path) -> impl Fn(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

/// Writes an archive of files, directories and links. It omits sockets, fifos and devices, and entries that vanish.
fn pack(top: &Path, to: impl Write) -> io::Result<()> {
    let kind = top.symlink_metadata().map_err(about(top))?.file_type();
    if !(kind.is_file() || kind.is_dir() || kind.is_symlink()) {
        return Err(about(top)(io::Error::other("is not a file, a directory or a link")));
    }
    let mut packer = Packer {
        archive: Builder::new(to),
        waiting: vec![top.to_owned()],
        linked: HashMap::new(),
        shrunk: None,
    };
    while let Some(path) = packer.waiting.pop() {
        match packer.add(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound && path != top => {}
            other => other.map_err(about(&path))?,
        }
    }
    packer.archive.into_inner()?.flush()?;
    let reason = "shrank while it was read, so its copy ends with zeros";
    packer.shrunk.map_or(Ok(()), |path| Err(about(&path)(io::Error::other(reason))))
}

struct Packer<W: Write> {
    archive: Builder<W>,
    waiting: Vec<PathBuf>,
    /// The first paths of files with several names, by device and inode.
    linked: HashMap<(u64, u64), PathBuf>,
    /// The last file that was shorter than its header says.
    shrunk: Option<PathBuf>,
}

impl<W: Write> Packer<W> {
    fn add(&mut self, path: &Path) -> io::Result<()> {
        let found = path.symlink_metadata()?;
        if found.is_dir() {
            for entry in fs::read_dir(path)? {
                self.waiting.push(entry?.path());
            }
            self.archive.append_data(&mut header(&found), path, io::empty())
        } else if found.is_symlink() {
            self.archive.append_link(&mut header(&found), path, fs::read_link(path)?)
        } else if found.is_file() {
            self.add_file(path)
        } else {
            Ok(())
        }
    }

    fn add_file(&mut self, path: &Path) -> io::Result<()> {
        // The application may have replaced the file by a link or a fifo meanwhile.
        let file = File::options().read(true).custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK).open(path)?;
        let found = file.metadata()?;
        let mut header = header(&found);
        if found.nlink() > 1 {
            let first = self.linked.entry((found.dev(), found.ino())).or_insert_with(|| path.to_owned());
            if first != path {
                header.set_entry_type(EntryType::Link);
                header.set_size(0);
                return self.archive.append_link(&mut header, path, first);
            }
        }
        // Logs grow and shrink while they are read, but the content must have the size in the header.
        let size = header.entry_size()?;
        self.archive.append_data(&mut header, path, (&file).chain(io::repeat(0)).take(size))?;
        if (&file).stream_position()? < size {
            self.shrunk = Some(path.to_owned());
        }
        Ok(())
    }
}

fn header(found: &Metadata) -> Header {
    let mut header = Header::new_gnu();
    header.set_metadata(found);
    header
}

/// Unpacks an archive in the working directory.
fn unpack(from: impl Read) -> io::Result<()> {
    let mut archive = Archive::new(from);
    let mut directories = Vec::new();
    for entry in archive.entries()? {
        let entry = entry?;
        if !entry.header().entry_type().is_dir() {
            place(entry)?;
            continue;
        }
        // Nobody else can read a new directory before it has its own mode. `place` reports failures.
        let path = entry.path()?;
        if path.components().all(|part| matches!(part, Component::Normal(_) | Component::CurDir)) {
            let _exists = DirBuilder::new().mode(0o700).create(&path);
        }
        directories.push(entry);
    }
    // Directories come last, the innermost first, because their modes may forbid writing.
    directories.into_iter().rev().try_for_each(place)
}

fn place(mut entry: Entry<'_, impl Read>) -> io::Result<()> {
    let path = entry.path()?.into_owned();
    if !unpack_entry(&mut entry, Path::new("."))? || path.is_absolute() || path.file_name().is_none() {
        return Ok(());
    }
    let header = entry.header();
    if header.entry_type().is_dir() {
        // The crate `tar` sets the times of files only. A directory that this user cannot open keeps its time.
        let time = UNIX_EPOCH.checked_add(Duration::from_secs(header.mtime()?));
        let _kept = time.map(|time| File::open(&path)?.set_modified(time));
    }
    let id = |id: u64| u32::try_from(id).ok();
    match lchown(&path, id(header.uid()?), id(header.gid()?)) {
        // The container has no such id, or may not change owners. The file then belongs to this process.
        Err(error) if matches!(error.raw_os_error(), Some(libc::EINVAL | libc::EPERM)) => return Ok(()),
        other => other.map_err(about(&path))?,
    }
    // A change of the owner would clear the setuid and setgid bits, so they are set after it.
    let mode = header.mode()? & 0o7777;
    if mode > 0o777 && !header.entry_type().is_symlink() {
        fs::set_permissions(&path, Permissions::from_mode(mode)).map_err(about(&path))?;
    }
    Ok(())
}
