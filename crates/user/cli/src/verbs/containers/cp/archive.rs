//! The archives in which `wharf cp` transfers files: written to a container, and read from it.
//!
//! This module uses the crate `tar`, because the reader of `tarball` neither writes archives nor creates files.

use std::{
    io::{Read, Write},
    path::Path,
};

use bytes::Bytes;
use client::exec_stream::ExecInput;
use proto::v1::{self, exec_input::Input};
use tokio::sync::mpsc;

use super::Renamed;

/// Writes an archive of a file or folder, with owners, permissions and times.
pub(super) fn pack(from: &Path, name: &Path, input: ExecInput) -> std::io::Result<()> {
    let mut archive = tar::Builder::new(std::io::BufWriter::with_capacity(64 << 10, InputWriter(input)));
    archive.follow_symlinks(false);
    // The `tar` of busybox rejects sparse files.
    archive.sparse(false);
    match from.symlink_metadata()?.is_dir() {
        true => archive.append_dir_all(name, from)?,
        false => archive.append_path_with_name(from, name)?,
    }
    archive.into_inner()?.into_inner().map_err(std::io::IntoInnerError::into_error)?.close();
    Ok(())
}

/// Unpacks an archive. Nothing is written outside of the folder, whatever the container sends.
pub(super) fn unpack(from: impl Read, to: &Renamed) -> std::io::Result<()> {
    let mut archive = tar::Archive::new(from);
    archive.set_preserve_permissions(true);
    archive.set_preserve_ownerships(rustix::process::geteuid().is_root());
    let Some(name) = &to.name else { return merge(archive, &to.folder) };
    let draft = tempfile::Builder::new().prefix(".wharf-cp-").tempdir_in(&to.folder)?;
    archive.unpack(draft.path())?;
    // The archive contains one file or folder.
    match std::fs::read_dir(draft.path())?.next() {
        Some(copied) => std::fs::rename(copied?.path(), to.folder.join(name)),
        None => Ok(()),
    }
}

/// Unpacks an archive into a folder that may have files of the same names.
fn merge(mut archive: tar::Archive<impl Read>, folder: &Path) -> std::io::Result<()> {
    let mut folders = Vec::new();
    for entry in archive.entries()? {
        let mut entry = entry?;
        if entry.header().entry_type().is_dir() {
            folders.push(entry);
        } else {
            tarball::unpack_entry(&mut entry, folder)?;
        }
    }
    // Folders come last, the innermost first, because their modes may forbid writing.
    folders.iter_mut().rev().try_for_each(|entry| entry.unpack_in(folder).map(drop))
}

/// Sends an archive to the container.
struct InputWriter(ExecInput);

impl InputWriter {
    fn close(self) {
        let closed = Input::StdinClosed(v1::exec_input::StdinClosed {});
        tokio::runtime::Handle::current().block_on(self.0.send(closed));
    }
}

impl Write for InputWriter {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        let sent = self.0.send(Input::Stdin(Bytes::copy_from_slice(bytes)));
        match tokio::runtime::Handle::current().block_on(sent) {
            true => Ok(bytes.len()),
            false => Err(std::io::ErrorKind::BrokenPipe.into()),
        }
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

/// Reads an archive that an async task receives.
pub struct Chunks {
    received: mpsc::Receiver<Bytes>,
    rest: Bytes,
}

impl Chunks {
    pub fn new(received: mpsc::Receiver<Bytes>) -> Chunks {
        Chunks { received, rest: Bytes::new() }
    }
}

impl Read for Chunks {
    fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
        while self.rest.is_empty() {
            match self.received.blocking_recv() {
                Some(next) => self.rest = next,
                None => return Ok(0),
            }
        }
        let length = buffer.len().min(self.rest.len());
        buffer[..length].copy_from_slice(&self.rest.split_to(length));
        Ok(length)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_broken_transfer_keeps_the_previous_file() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("dump");
        std::fs::write(&path, "old").expect("a file");
        let (mut archive, mut file) = (tar::Builder::new(Vec::new()), tar::Header::new_gnu());
        file.set_metadata(&path.metadata().expect("the file"));
        file.set_size(4);
        archive.append_data(&mut file, "dump", &b"next"[..]).expect("a file");
        let bytes = archive.into_inner().expect("an archive");
        let to = Renamed { folder: folder.path().to_owned(), name: None };
        for (length, expected) in [(514, "old"), (bytes.len(), "next")] {
            assert_eq!(unpack(&bytes[..length], &to).is_ok(), length == bytes.len());
            assert_eq!(std::fs::read_to_string(&path).expect("the file"), expected);
            assert_eq!(std::fs::read_dir(&folder).expect("a folder").count(), 1);
        }
    }

    #[test]
    fn links_in_an_archive_do_not_lead_out_of_the_folder() {
        let folder = tempfile::tempdir().expect("a folder");
        let (inside, outside) = (folder.path().join("inside"), folder.path().join("outside"));
        std::fs::create_dir(&inside).and_then(|()| std::fs::create_dir(&outside)).expect("folders");
        let mut archive = tar::Builder::new(Vec::new());
        let mut link = tar::Header::new_gnu();
        link.set_entry_type(tar::EntryType::Symlink);
        link.set_size(0);
        archive.append_link(&mut link, "x", &outside).expect("a link");
        let mut file = tar::Header::new_gnu();
        file.set_size(1);
        archive.append_data(&mut file, "x/stolen", &b"!"[..]).expect("a file");
        let bytes = archive.into_inner().expect("an archive");
        let to = Renamed { folder: inside, name: None };
        assert!(unpack(bytes.as_slice(), &to).is_err());
        assert!(std::fs::read_dir(&outside).expect("a folder").next().is_none());
    }
}
