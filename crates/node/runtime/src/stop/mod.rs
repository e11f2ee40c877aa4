//! Graceful stop: sends the stop signal to every process of a container that needs it, and gives them the grace period
//! to end.
//!
//! `rules.rs` decides based on the data of `processes.rs`, and this file executes the decisions. Callers run
//! [`Stop::look`] whenever the stop is readable, and kill the container after the grace period. The stop becomes
//! readable when a signalled process has ended.

mod processes;
mod rules;

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rustix::event::epoll;

use crate::cgroup::Groups;
use crate::process_id::{ProcessId, has_ended};
use crate::record;
use crate::sys;
use processes::Tree;
pub use rules::StopEffect;
use rules::{First, Next, Progress, Rules, Timing};

/// The signal that announces a stop to wharf's init; also defined in `keeper/init.rs`.
const STOP_BEGINS: i32 = 64;

/// The file in the run directory with the progress of a stop.
const FILE: &str = "stop";

/// The container to stop.
#[derive(Debug)]
pub(crate) struct Target {
    pub(crate) grace: Duration,
    pub(crate) preparation: Duration,
    pub(crate) run_dir: PathBuf,
    pub(crate) groups: Groups,
    pub(crate) first: ProcessId,
    /// Whether the first process is an init that stays until all other processes have ended.
    pub(crate) init_waits: bool,
}

/// The result of [`Stop::look`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StopLook {
    /// Call it again when the stop is readable, or after this time if there is one.
    Going { again_in: Option<Duration>, effect: StopEffect },
    /// The container has ended.
    Ended,
}

/// A graceful stop in progress. Readable (poll, epoll) when [`Stop::look`] should be called.
#[derive(Debug)]
pub struct Stop {
    target: Target,
    rules: Rules,
    /// The progress in the run directory.
    saved: Option<Progress>,
    begun: Instant,
    first: OwnedFd,
    ended: OwnedFd,
    /// The processes that make `ended` readable.
    watched: BTreeMap<ProcessId, OwnedFd>,
}

impl Stop {
    /// Starts to stop a container, or continues the stop of an earlier caller. `None` if the container has ended.
    pub(crate) fn begin(target: Target, signal: i32) -> io::Result<Option<Stop>> {
        let Some(first) = target.first.open()? else { return Ok(None) };
        if target.init_waits {
            sys::send_signal(first.as_fd(), STOP_BEGINS)?;
        }
        let saved = read_progress(&target.run_dir)?.filter(|progress| progress.first == target.first);
        let progress = if saved.is_some() { saved.clone() } else { new_progress(&target, signal)? };
        let Some(progress) = progress else { return Ok(None) };
        let timing = Timing {
            preparation_ms: target.preparation.as_millis() as u64,
            patience_ms: target.grace.as_millis() as u64 / 2,
        };
        let rules = Rules::new(progress, timing);
        let ended = epoll::create(epoll::CreateFlags::CLOEXEC)?;
        epoll::add(&ended, &first, epoll::EventData::new_u64(0), epoll::EventFlags::IN)?;
        Ok(Some(Stop { target, rules, saved, begun: Instant::now(), first, ended, watched: BTreeMap::new() }))
    }

    /// Sends the stop signal to the processes that should get it now.
    pub fn look(&mut self) -> io::Result<StopLook> {
        if has_ended(&self.first)? {
            return Ok(StopLook::Ended);
        }
        let now_ms = self.begun.elapsed().as_millis() as u64;
        let pids = self.target.groups.processes()?;
        let tree = processes::tree(&self.target.first, &pids, self.rules.progress.signal)?;
        let Next { signals, effect, again_at_ms } = self.rules.look(now_ms, &tree);
        if self.saved.as_ref() != Some(&self.rules.progress) {
            // Written before the signals are sent: a repeated signal can cause damage, whereas a missing one only costs
            // time.
            record::replace(&self.target.run_dir, FILE, &self.rules.progress)?;
            self.saved = Some(self.rules.progress.clone());
        }
        // A frozen process could not use its grace period.
        self.target.groups.thaw()?;
        for (id, signal) in signals {
            if let Some(process) = id.open()? {
                sys::send_signal(process.as_fd(), signal)?;
            }
        }
        let again_in = match self.watch(&tree)? {
            true => again_at_ms.map(|at| Duration::from_millis(at.saturating_sub(now_ms))),
            false => Some(Duration::ZERO),
        };
        Ok(StopLook::Going { again_in, effect })
    }

    /// Watches all processes whose end may require further steps. Returns `false` if one has just ended.
    fn watch(&mut self, tree: &Tree) -> io::Result<bool> {
        let mut still = BTreeMap::new();
        let mut are_alive = true;
        for id in self.rules.progress.awaited().into_iter().filter(|id| tree.get(id).is_some()) {
            let process = match self.watched.remove(id) {
                Some(process) => process,
                None => {
                    let Some(process) = id.open()? else {
                        are_alive = false;
                        continue;
                    };
                    epoll::add(&self.ended, &process, epoll::EventData::new_u64(0), epoll::EventFlags::IN)?;
                    process
                }
            };
            still.insert(id.clone(), process);
        }
        // Closing a descriptor removes it from the epoll.
        self.watched = still;
        Ok(are_alive)
    }
}

impl AsFd for Stop {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.ended.as_fd()
    }
}

/// Whether the container with this run directory was asked to stop.
pub(crate) fn has_begun(run_dir: &Path) -> bool {
    run_dir.join(FILE).exists()
}

fn new_progress(target: &Target, signal: i32) -> io::Result<Option<Progress>> {
    let first = &target.first;
    let kind = match target.init_waits {
        true => First::Waits,
        false if processes::is_init(first.pid)? => First::Follows,
        false => First::Main,
    };
    let main = match kind {
        First::Main => Some(first.clone()),
        First::Waits | First::Follows => {
            let tree = processes::tree(first, &target.groups.processes()?, signal)?;
            tree.oldest_child(first).map(|main| main.id.clone())
        }
    };
    Ok(main.map(|main| Progress::new(signal, kind, first.clone(), main)))
}

/// Reads the progress of an earlier stop. An incomplete file is ignored; some processes then get the signal again.
fn read_progress(run_dir: &Path) -> io::Result<Option<Progress>> {
    match fs::read(run_dir.join(FILE)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        other => Ok(serde_json::from_slice(&other?).ok()),
    }
}
