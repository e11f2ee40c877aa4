//! Runs the worker process of a job within its limits, and freezes replicas when it asks for that.

use std::{
    fs,
    io::Write,
    os::{
        fd::OwnedFd,
        unix::{net::UnixStream, process::CommandExt},
    },
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use model::{CopyId, VolumeKey};
use proto::v1::{self, backup_job::Work, backup_report::Report};
use rustix::event::{PollFd, PollFlags, Timespec, poll};

use super::{Job, StreamError, worker};
use crate::relay::volumes::write_list;

const MAX_SILENCE: Duration = Duration::from_secs(600);
/// Enough for the index of many terabytes, and for millions of files.
const MAX_MEMORY_BYTES: usize = 4 << 30;

impl Job {
    /// `copies` are the volumes whose users are frozen together.
    pub(super) fn run(&self, work: Work, copies: &[(VolumeKey, CopyId)]) -> Result<(), StreamError> {
        let (socket, theirs) = UnixStream::pair()?;
        let mut child = Command::new("/proc/self/exe")
            .arg0("wharf")
            .arg(worker::ARGUMENT)
            .stdin(OwnedFd::from(theirs))
            .stdout(Stdio::null())
            .spawn()?;
        let job = v1::BackupJob { work: Some(work), ..self.access.clone() };
        let result = worker::send(&socket, &job)
            .map_err(Into::into)
            .and_then(|()| self.follow(&child, &socket, copies));
        if result.is_err() {
            child.kill()?;
        }
        let status = child.wait()?;
        result?;
        if status.success() {
            Ok(())
        } else {
            Err(StreamError::Failed(format!("the backup process has ended with {status}")))
        }
    }

    /// Handles reports until the worker closes the socket. Any return thaws the replicas.
    fn follow(
        &self,
        child: &Child,
        mut socket: &UnixStream,
        copies: &[(VolumeKey, CopyId)],
    ) -> Result<(), StreamError> {
        let mut frozen = None;
        let mut delayed = Vec::new();
        loop {
            self.wait_for_report(child, socket)?;
            let Ok(v1::BackupReport { report: Some(report) }) = worker::receive(socket) else {
                return Ok(());
            };
            match report {
                Report::Freeze(true) if !copies.is_empty() => {
                    frozen =
                        Some(self.host.freeze_users::<StreamError>(copies, &|| self.output.is_closed())?);
                    socket.write_all(&[0])?;
                }
                Report::Freeze(_) => {
                    if let Some(frozen) = frozen.take() {
                        frozen.thaw()?;
                    }
                    socket.write_all(&[0])?;
                    delayed.drain(..).try_for_each(|report| self.report(report))?;
                }
                // A slow leader must not prolong the freeze.
                Report::Progress(_) if frozen.is_some() => {}
                Report::Skipped(_) if frozen.is_some() => delayed.push(report),
                Report::Files(list) => write_list(&list, &self.output)?,
                Report::NoSpace(message) => return Err(StreamError::NoSpace(message)),
                Report::Error(message) => return Err(StreamError::Failed(message)),
                Report::Progress(_)
                | Report::MasterKey(_)
                | Report::RefusedDeletion(_)
                | Report::Snapshot(_)
                | Report::Skipped(_) => self.report(report)?,
            }
        }
    }

    fn wait_for_report(&self, child: &Child, socket: &UnixStream) -> Result<(), StreamError> {
        let begun = Instant::now();
        let failure = loop {
            let sizes = fs::read_to_string(format!("/proc/{}/statm", child.id())).unwrap_or_default();
            let pages: usize =
                sizes.split(' ').nth(1).and_then(|resident| resident.parse().ok()).unwrap_or(0);
            if self.output.is_closed() {
                return Err(StreamError::Closed);
            } else if pages * rustix::param::page_size() > MAX_MEMORY_BYTES {
                break format!("the backup process needs more than {} GiB of memory", MAX_MEMORY_BYTES >> 30);
            } else if begun.elapsed() > MAX_SILENCE {
                break format!(
                    "no progress for {} minutes; check the destination",
                    MAX_SILENCE.as_secs() / 60
                );
            }
            let pause = Timespec { tv_sec: 0, tv_nsec: 250_000_000 };
            if poll(&mut [PollFd::new(socket, PollFlags::IN)], Some(&pause)) == Ok(1) {
                return Ok(());
            }
        };
        Err(StreamError::Failed(failure))
    }
}
