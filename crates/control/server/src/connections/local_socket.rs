//! The Unix socket for root on this host.

use std::{
    fs::File,
    io,
    os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt},
    path::{Path, PathBuf},
    time::Duration,
};

use rustix::fs::{FlockOperation, flock};
use tokio::net::UnixListener;
use tokio_stream::Stream;

use crate::connections::listener::Connection;

/// The pause after a failure to accept a connection, such as too many open files.
const ACCEPT_RETRY_PAUSE: Duration = Duration::from_millis(50);

/// A listening Unix socket. Dropping it removes the file, unless another server has replaced it.
#[derive(Debug)]
pub struct LocalSocket {
    listener: UnixListener,
    path: PathBuf,
    /// The inode of the socket file, to recognize it.
    inode: u64,
}

impl LocalSocket {
    /// Listens at `path`. Replaces the socket file of a crashed server, but not that of a running one.
    pub fn listen(path: &Path) -> io::Result<LocalSocket> {
        let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
        std::fs::create_dir_all(folder)?;
        // The lock makes servers that start at the same time check and bind one after the other.
        let folder_lock = File::open(folder)?;
        flock(&folder_lock, FlockOperation::LockExclusive)?;
        if std::fs::symlink_metadata(path).is_ok_and(|found| found.file_type().is_socket()) {
            if std::os::unix::net::UnixStream::connect(path).is_ok() {
                return Err(io::Error::new(
                    io::ErrorKind::AddrInUse,
                    "another server listens there; stop it, or choose another socket",
                ));
            }
            std::fs::remove_file(path)?;
        }
        // Other users may connect before the mode is set, but `incoming` rejects them.
        let listener = std::os::unix::net::UnixListener::bind(path)?;
        std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o600))?;
        listener.set_nonblocking(true)?;
        let inode = std::fs::symlink_metadata(path)?.ino();
        Ok(LocalSocket { listener: UnixListener::from_std(listener)?, path: path.to_owned(), inode })
    }

    /// Returns the connections of root. Rejects other users, in case the mode of the file was changed.
    pub fn incoming(&self) -> impl Stream<Item = io::Result<Connection>> {
        futures_util::stream::unfold(&self.listener, |listener| async move {
            loop {
                match listener.accept().await {
                    Ok((stream, _)) => match stream.peer_cred() {
                        Ok(peer) if peer.uid() == 0 => {
                            return Some((Ok(Connection::Local(stream)), listener));
                        }
                        Ok(peer) => {
                            tracing::warn!(
                                uid = peer.uid(),
                                "a connection of a user other than root was rejected"
                            );
                        }
                        Err(error) => {
                            tracing::warn!(%error, "a connection of an unknown user was rejected");
                        }
                    },
                    // For example too many open files. Existing connections go on.
                    Err(error) => {
                        tracing::warn!(%error, "a connection could not be accepted");
                        tokio::time::sleep(ACCEPT_RETRY_PAUSE).await;
                    }
                }
            }
        })
    }
}

impl Drop for LocalSocket {
    fn drop(&mut self) {
        if std::fs::symlink_metadata(&self.path).is_ok_and(|found| found.ino() == self.inode) {
            // Best effort: the next server replaces a remaining file.
            let _ = std::fs::remove_file(&self.path);
        }
    }
}
