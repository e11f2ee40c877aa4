//! The connection to each host that commands share for ten minutes, so that a person logs in once.
//!
//! It exists only after a login, so a silence on it cannot be the wait for a person: the host is lost.

use std::{
    fs::{self, DirBuilder},
    hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher},
    os::unix::{
        fs::{DirBuilderExt as _, MetadataExt as _},
        net::UnixStream,
    },
    path::PathBuf,
    process::Stdio,
    time::Duration,
};

use tokio::time::{sleep, timeout};

use super::{Destination, Login};

const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// An answer can queue behind two megabytes of an upload.
const CHECK_TIMEOUT: Duration = Duration::from_secs(20);

impl Destination {
    pub(super) fn is_connected(&self) -> bool {
        self.socket().is_some_and(|path| UnixStream::connect(path).is_ok())
    }

    /// Makes the next command log in again. Those that use the connection keep it.
    pub(super) fn abandon(&self) {
        let _ = self.socket().map(fs::remove_file);
    }

    /// Awaits work on the host. Returns `None` if the shared connection stops answering.
    pub async fn unless_lost<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let loss = async {
            loop {
                sleep(CHECK_INTERVAL).await;
                if self.is_connected() {
                    let mut check = self.command(&[], Login::Unattended);
                    let check = check.arg("true").stdin(Stdio::null()).kill_on_drop(true).output();
                    if timeout(CHECK_TIMEOUT, check).await.is_err() {
                        return self.abandon();
                    }
                }
            }
        };
        tokio::select! {
            result = work => Some(result),
            () = loss => None,
        }
    }
}

/// Returns whether wharf has a shared connection under this name, without asking `ssh`.
pub fn was_reached(destination: &str) -> bool {
    let (mut sockets, prefix) =
        (folder().into_iter().flat_map(fs::read_dir).flatten().flatten(), hash(destination));
    sockets.any(|it| {
        it.file_name().to_string_lossy().starts_with(&prefix) && UnixStream::connect(it.path()).is_ok()
    })
}

/// Another configuration gets another socket, because an alias may then mean another host.
pub(super) fn socket(destination: &str, settings: &str) -> Option<PathBuf> {
    Some(folder()?.join(hash(destination) + &hash(settings)))
}

fn hash(text: &str) -> String {
    format!("{:016x}", BuildHasherDefault::<DefaultHasher>::new().hash_one(text))
}

/// Returns a private folder. Home folders can be too long for the path of a socket.
fn folder() -> Option<PathBuf> {
    let user = rustix::process::geteuid().as_raw();
    let own = std::env::var("XDG_RUNTIME_DIR").ok().filter(|it| *it == format!("/run/user/{user}"));
    let folder = own.map_or(format!("/tmp/wharf-ssh-{user}"), |own| own + "/wharf-ssh");
    DirBuilder::new().recursive(true).mode(0o700).create(&folder).ok()?;
    let is_private = |it: fs::Metadata| it.is_dir() && it.uid() == user && it.mode() & 0o077 == 0;
    fs::symlink_metadata(&folder).is_ok_and(is_private).then(|| folder.into())
}
