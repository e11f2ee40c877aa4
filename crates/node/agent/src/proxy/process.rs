//! A proxy process as the agent sees it: starts it, finds it again, talks to it, and kills it.
//!
//! Each process listens on `proxy-PID.sock` in the run directory, and is the only holder of that socket. An open
//! connection therefore proves that the process with this id is the proxy. It ends with the process.

use std::{
    ffi::OsStr,
    fs::{self, File},
    io,
    os::{
        fd::{AsRawFd as _, BorrowedFd, OwnedFd},
        unix::{
            fs::{MetadataExt as _, PermissionsExt as _},
            net::UnixListener,
        },
    },
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use rustix::process::{Pid, Signal, kill_process};
use tokio::{net::UnixStream, process::Command, time::timeout};

use super::{
    confine::prepare,
    protocol::{self, Reply, Request, VERSION},
};
use crate::{host::Host, tasks::blocking};

/// The program of this agent, even if its file has been replaced.
const OWN_PROGRAM: &str = "/proc/self/exe";
/// The name of the socket until the process has an id.
const NEW_SOCKET: &str = "proxy-new.sock";
/// The only variables that the proxy inherits. Others can contain credentials.
const VARIABLES: [&str; 4] = ["WHARF_LOG", "JOURNAL_STREAM", "NO_COLOR", "RUST_BACKTRACE"];

/// A process hangs if it does not answer for so many seconds. Its first answer includes loading the program.
const ANSWER_SECONDS: u32 = 10;
const FIRST_ANSWER_SECONDS: u32 = 30;
/// How long a killed process may take to release its sockets.
const KILL_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(super) struct Process {
    pub(super) pid: Pid,
    stream: UnixStream,
    socket_path: PathBuf,
    answer_seconds: u32,
}

/// The reason why a process cannot be used any more.
#[derive(Debug, thiserror::Error)]
pub(super) enum ProcessError {
    #[error("the process has ended")]
    Ended,
    #[error("the process does not answer")]
    Hangs,
    #[error("the process speaks protocol {0}, this agent {VERSION}")]
    Version(u32),
    #[error("cannot talk to the process")]
    Io(#[source] io::Error),
}

impl Process {
    pub(super) async fn start(host: &Host) -> io::Result<Process> {
        let dir = SocketDir::open(&host.config.run_dir)?;
        let new = dir.short_path(NEW_SOCKET.as_ref());
        durable_file::remove_if_there(&new)?;
        let listener = UnixListener::bind(&new)?;
        fs::set_permissions(&new, fs::Permissions::from_mode(0o600))?;
        // The process exits if this connection ends before it has a configuration.
        let stream = UnixStream::connect(&new).await?;
        let mut child = Command::new(OWN_PROGRAM)
            .arg0("wharf")
            .args(&host.config.proxy_arguments)
            .arg(host.config.access_log_dir())
            .env_clear()
            .envs(VARIABLES.into_iter().filter_map(|name| Some((name, std::env::var_os(name)?))))
            .stdin(OwnedFd::from(listener))
            .stdout(Stdio::null())
            .spawn()?;
        let pid = child.id().and_then(|id| Pid::from_raw(id.cast_signed())).ok_or(io::ErrorKind::NotFound)?;
        tokio::spawn(async move {
            match child.wait().await {
                Ok(status) if !status.success() => tracing::error!(%pid, %status, "the proxy has failed"),
                Ok(_) | Err(_) => {}
            }
        });
        let socket_path = host.config.run_dir.join(format!("proxy-{pid}.sock"));
        fs::rename(&new, &socket_path)?;
        if let Err(error) = host.runtime.detach_helper(pid) {
            tracing::debug!(%error, "the proxy stays in the control group of the agent");
        }
        Ok(Process { pid, stream, socket_path, answer_seconds: FIRST_ANSWER_SECONDS })
    }

    /// Connects to the processes of earlier agents, and removes the sockets of those that have ended.
    pub(super) async fn find_all(run_dir: &Path) -> io::Result<Vec<Process>> {
        let (dir, mut found) = (SocketDir::open(run_dir)?, Vec::new());
        for entry in fs::read_dir(run_dir)? {
            let name = entry?.file_name();
            let Some(pid) = pid_in(&name) else { continue };
            let socket_path = run_dir.join(&name);
            match UnixStream::connect(dir.short_path(&name)).await {
                Ok(stream) => {
                    found.push(Process { pid, stream, socket_path, answer_seconds: ANSWER_SECONDS })
                }
                Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {
                    fs::remove_file(socket_path)?
                }
                Err(error) => return Err(error),
            }
        }
        Ok(found)
    }

    /// Whether the process runs the same file as this agent. An inode is not reused while a process runs it.
    pub(super) fn runs_own_program(&self) -> bool {
        inode(OWN_PROGRAM).is_some_and(|own| Some(own) == inode(format!("/proc/{}/exe", self.pid)))
    }

    /// Whether only a new process could write to the directory of the access log: it could not be created for this
    /// one, or somebody has removed it. The process must have answered a request.
    pub(super) async fn lacks_access_log(&self, dir: PathBuf) -> bool {
        let root = format!("/proc/{}/root", self.pid);
        let check =
            move || inode(root).is_some_and(|root| Some(root) != inode(&dir)) && prepare(&dir).is_ok();
        blocking(check).await.unwrap_or(false)
    }

    /// Sends a request and returns the reply. After an error or a cancellation, only [`Process::kill`] may follow.
    pub(super) async fn call(
        &mut self,
        request: &Request,
        sockets: &[BorrowedFd<'_>],
    ) -> Result<(Reply, Vec<OwnedFd>), ProcessError> {
        use io::ErrorKind::{BrokenPipe, ConnectionReset, UnexpectedEof};
        let seconds = std::mem::replace(&mut self.answer_seconds, ANSWER_SECONDS);
        let exchange = async {
            protocol::send(&mut self.stream, request, sockets).await?;
            protocol::receive::<Reply>(&mut self.stream).await
        };
        tokio::pin!(exchange);
        // Counted in steps, so that a pause of the agent or of the whole host is only one of them.
        for _ in 0..seconds {
            return match timeout(Duration::from_secs(1), &mut exchange).await {
                Err(_) => continue,
                Ok(Ok((reply, _))) if reply.version != VERSION => Err(ProcessError::Version(reply.version)),
                Ok(Ok(answer)) => Ok(answer),
                Ok(Err(error)) if [BrokenPipe, ConnectionReset, UnexpectedEof].contains(&error.kind()) => {
                    Err(ProcessError::Ended)
                }
                Ok(Err(error)) => Err(ProcessError::Io(error)),
            };
        }
        Err(ProcessError::Hangs)
    }

    /// Completes when the process has ended. Cancelling it loses nothing, unless a reply is due.
    pub(super) async fn ended(&self) {
        while self.stream.readable().await.is_ok() && !self.has_ended() {}
    }

    /// Discards input, and returns whether the connection has ended.
    fn has_ended(&self) -> bool {
        match self.stream.try_read(&mut [0; 512]) {
            Ok(count) => count == 0,
            Err(error) => error.kind() != io::ErrorKind::WouldBlock,
        }
    }

    /// Kills the process unless it has ended, and removes its socket.
    pub(super) async fn kill(self) {
        if !self.has_ended() && kill_process(self.pid, Signal::KILL).is_ok() {
            let _is_stuck = timeout(KILL_TIMEOUT, self.ended()).await.is_err();
        }
        // Otherwise the next agent removes it.
        let _ = fs::remove_file(&self.socket_path);
    }
}

fn inode(path: impl AsRef<Path>) -> Option<(u64, u64)> {
    fs::metadata(path).ok().map(|found| (found.dev(), found.ino()))
}

fn pid_in(name: &OsStr) -> Option<Pid> {
    let number: u32 = name.to_str()?.strip_prefix("proxy-")?.strip_suffix(".sock")?.parse().ok()?;
    Pid::from_raw(number.try_into().ok()?)
}

/// An open directory. The address of a socket has at most 107 bytes, which the directory's own path may exceed.
struct SocketDir(File);

impl SocketDir {
    fn open(path: &Path) -> io::Result<SocketDir> {
        File::open(path).map(SocketDir)
    }

    fn short_path(&self, name: &OsStr) -> PathBuf {
        Path::new(&format!("/proc/self/fd/{}", self.0.as_raw_fd())).join(name)
    }
}
