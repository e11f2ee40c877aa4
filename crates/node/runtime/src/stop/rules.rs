//! Decides which processes of a container get the stop signal, and when. Pure.
//!
//! No process gets it twice, and none gets it while its parent handles the signal: the masters of nginx, postgres and
//! gunicorn shut down their workers themselves.
//!
//! | process | action |
//! |---|---|
//! | the main process | gets the signal first |
//! | the program that a shell with a trap waits for in the foreground | gets the signal, because the shell runs its trap only after the program has ended; at once if it has run for most of the shell's life, else only after half of the grace period, because it may be one of many short jobs that end by themselves |
//! | a process that ignores the signal | its children get the signal instead |
//! | a process whose parent has ended, after the main process ended | gets the signal; if its parent had a handler, which may have forwarded the signal, only after [`FORWARDED_SIGNAL_WAIT_MS`] |
//!
//! The last row needs wharf's init, which keeps the container until all processes have ended. If the container ends
//! with the main process, a shell that the signal would kill gets it after the program that it waits for
//! ([`First::Follows`]). The kernel protects a PID 1 without a handler from the signal. Such a process is killed once
//! the processes that it had started have ended, since nothing else could end it ([`First::Main`]). In both cases, a
//! shell is suspended first. It would otherwise begin its next command, such as a new dump over the finished one.
//!
//! For the same reason, a shell that ignores the signal, as bash and ash do with SIGQUIT, is suspended before its program
//! gets it, and ended after its children. A shell with a trap decides by itself whether it continues, unless it is known
//! to do so ([`Trap::Returns`]). Its program then has half of the grace period to end by itself, so that the trap runs as
//! under Docker. After that, the shell is suspended too.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::process_id::ProcessId;

/// The time for a process to end by itself, if its parent may have forwarded the signal to it.
const FORWARDED_SIGNAL_WAIT_MS: u64 = 1_000;

/// The time for a protected PID 1 to end by itself after the processes that it had started.
const PROTECTED_INIT_WAIT_MS: u64 = 1_000;

/// The role of the container's first process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum First {
    /// An init that stays until all other processes have ended.
    Waits,
    /// An init that ends with the main process, such as tini. It forwards signals.
    Follows,
    /// The main process itself.
    Main,
}

/// The effect of the stop signal on a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reaction {
    Handles,
    /// The process has no handler, and the default action ends it.
    Dies,
    Ignores,
}

/// The effect of a shell's handler on its script.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Trap {
    MayExit,
    /// The script is a loop without any way out.
    Returns,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Process {
    pub(super) id: ProcessId,
    pub(super) parent: i32,
    pub(super) reaction: Reaction,
    /// Whether it is a shell with children.
    pub(super) is_script: bool,
    /// The handler of a shell for the stop signal, or for SIGTERM if it ignores that.
    pub(super) trap: Option<Trap>,
    /// The children that a shell waits for before it continues; empty for other processes.
    pub(super) foreground: Vec<i32>,
    pub(super) age_ms: u64,
}

/// The living processes of the container, including the first one.
#[derive(Clone, Debug, Default)]
pub(super) struct Tree(pub(super) Vec<Process>);

impl Tree {
    pub(super) fn get(&self, id: &ProcessId) -> Option<&Process> {
        self.0.iter().find(|process| process.id == *id)
    }

    fn children<'a>(&'a self, of: &ProcessId) -> impl Iterator<Item = &'a Process> {
        let parent = of.pid;
        self.0.iter().filter(move |process| process.parent == parent)
    }

    /// Returns the oldest child of an init, which is the main process: init starts it before it adopts others.
    pub(super) fn oldest_child(&self, of: &ProcessId) -> Option<&Process> {
        self.children(of).min_by_key(|process| (process.id.start, process.id.pid))
    }
}

/// The progress of a stop. It is stored in the run directory, so that another agent can continue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Progress {
    pub(super) signal: i32,
    pub(super) kind: First,
    pub(super) first: ProcessId,
    pub(super) main: ProcessId,
    /// The processes that got the signal.
    signalled: BTreeSet<ProcessId>,
    /// Shells that get the signal later, each with a program that has to end before.
    postponed: BTreeSet<(ProcessId, ProcessId)>,
}

impl Progress {
    pub(super) fn new(signal: i32, kind: First, first: ProcessId, main: ProcessId) -> Progress {
        Progress { signal, kind, first, main, signalled: BTreeSet::new(), postponed: BTreeSet::new() }
    }

    fn is_suspended(&self, id: &ProcessId) -> bool {
        self.postponed.iter().any(|(shell, _)| shell == id)
    }

    /// Returns the processes whose end may require further steps.
    pub(super) fn awaited(&self) -> BTreeSet<&ProcessId> {
        let programs = self.postponed.iter().map(|(_, program)| program);
        self.signalled.iter().chain(programs).chain([&self.main]).collect()
    }
}

/// The next actions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Next {
    /// The shells that get SIGSTOP, before any process gets the signal.
    pub(super) suspend: Vec<ProcessId>,
    pub(super) signal: Vec<ProcessId>,
    /// The suspended shells that ignore the signal and get SIGTERM, which runs their trap.
    pub(super) terminate: Vec<ProcessId>,
    /// The others of them, which get SIGKILL.
    pub(super) abort: Vec<ProcessId>,
    /// The shells that get SIGCONT after the signal, which then ends them.
    pub(super) resume: Vec<ProcessId>,
    /// Whether no remaining process can end by itself.
    pub(super) kill: bool,
    /// The time of the next check, unless a process ends earlier.
    pub(super) again_at_ms: Option<u64>,
}

impl Next {
    fn look_again(&mut self, at_ms: u64) {
        self.again_at_ms = Some(self.again_at_ms.map_or(at_ms, |earlier| earlier.min(at_ms)));
    }
}

#[derive(Clone, Debug)]
pub(super) struct Rules {
    pub(super) progress: Progress,
    /// For each process at the last look: whether its parent may have forwarded the signal to it.
    informed: BTreeMap<ProcessId, bool>,
    /// The value of `informed` for processes that did not exist at the last look.
    is_unknown_informed: bool,
    /// The time since when a process that may have got the signal has had no parent.
    orphaned: BTreeMap<ProcessId, u64>,
    /// For a protected PID 1: the processes that existed when the stop began, and the time when the last of them ended.
    started: Option<BTreeSet<ProcessId>>,
    alone_since: Option<u64>,
    /// Whether that process is a shell that has had children.
    is_script: bool,
    /// The time for a foreground job to end by itself, and the deadline of each job.
    job_wait_ms: u64,
    jobs: BTreeMap<ProcessId, u64>,
}

impl Rules {
    pub(super) fn begin(progress: Progress, job_wait_ms: u64) -> Rules {
        Rules { is_unknown_informed: false, ..Rules::resume(progress, job_wait_ms) }
    }

    /// Continues the stop of an earlier agent.
    pub(super) fn resume(progress: Progress, job_wait_ms: u64) -> Rules {
        Rules {
            progress,
            job_wait_ms,
            jobs: BTreeMap::new(),
            informed: BTreeMap::new(),
            is_unknown_informed: true,
            orphaned: BTreeMap::new(),
            started: None,
            alone_since: None,
            is_script: false,
        }
    }

    /// Returns the next actions for the living processes. `now_ms` is the time of any monotonic clock.
    pub(super) fn look(&mut self, now_ms: u64, tree: &Tree) -> Next {
        let mut next = Next::default();
        let Progress { kind, first, main, .. } = self.progress.clone();
        match (tree.get(&main), kind) {
            (Some(main), First::Main) if main.reaction == Reaction::Dies => {
                self.end_protected(main, now_ms, tree, &mut next);
            }
            (Some(main), _) => self.visit(main, now_ms, tree, &mut next),
            (None, First::Waits) => self.visit_adopted(&first, now_ms, tree, &mut next),
            // The container is ending.
            (None, First::Follows | First::Main) => {}
        }
        self.visit_late_jobs(now_ms, tree, &mut next);
        self.remember(tree);
        next
    }

    /// Signals the process, or the children that should get the signal in its place.
    fn visit(&mut self, process: &Process, now_ms: u64, tree: &Tree, next: &mut Next) {
        if self.progress.signalled.contains(&process.id) {
            return;
        }
        let ends_container = self.progress.kind == First::Follows;
        match process.reaction {
            Reaction::Ignores if process.is_script || self.progress.is_suspended(&process.id) => {
                self.visit_ignoring_shell(process, now_ms, tree, next)
            }
            Reaction::Ignores => {
                tree.children(&process.id).for_each(|child| self.visit(child, now_ms, tree, next))
            }
            Reaction::Dies if ends_container && self.is_postponed(process, tree) => {
                next.suspend.push(process.id.clone());
                let programs = self.progress.postponed.clone();
                let of_shell = programs.iter().filter(|(shell, _)| *shell == process.id);
                let alive = of_shell.filter_map(|(_, program)| tree.get(program));
                alive.for_each(|program| self.visit(program, now_ms, tree, next));
            }
            Reaction::Dies => self.signal(&process.id, next),
            Reaction::Handles => {
                self.signal(&process.id, next);
                let foreground = tree.0.iter().filter(|other| process.foreground.contains(&other.id.pid));
                for program in foreground {
                    let is_lasting = program.age_ms.saturating_mul(2) >= process.age_ms;
                    match is_lasting && process.trap != Some(Trap::Returns) {
                        true => self.visit(program, now_ms, tree, next),
                        false => drop(self.jobs.insert(program.id.clone(), now_ms + self.job_wait_ms)),
                    }
                }
            }
        }
    }

    /// Signals the children of a shell that ignores the signal. The script continues only while the stop affects none of
    /// the programs that it waits for, as after `trap '' TERM`.
    fn visit_ignoring_shell(&mut self, shell: &Process, now_ms: u64, tree: &Tree, next: &mut Next) {
        let mut is_interrupted = self.progress.is_suspended(&shell.id);
        for child in tree.children(&shell.id) {
            let sent = next.signal.len();
            self.visit(child, now_ms, tree, next);
            let is_awaited = shell.foreground.is_empty() || shell.foreground.contains(&child.id.pid);
            is_interrupted |= is_awaited && next.signal.len() > sent;
        }
        if !is_interrupted {
            return;
        }
        // Background programs inherit that the signal is ignored, so they would never end.
        let ending = tree.children(&shell.id).filter(|child| {
            child.reaction != Reaction::Ignores
                || shell.foreground.contains(&child.id.pid)
                || self.progress.signalled.contains(&child.id)
                || tree.children(&child.id).next().is_some()
        });
        let awaited = Vec::from_iter(ending.map(|child| (shell.id.clone(), child.id.clone())));
        if !awaited.is_empty() {
            next.suspend.push(shell.id.clone());
            return self.progress.postponed.extend(awaited);
        }
        self.progress.signalled.insert(shell.id.clone());
        match shell.trap {
            Some(Trap::MayExit) => {
                next.terminate.push(shell.id.clone());
                next.resume.push(shell.id.clone());
            }
            Some(Trap::Returns) | None => next.abort.push(shell.id.clone()),
        }
    }

    fn visit_late_jobs(&mut self, now_ms: u64, tree: &Tree, next: &mut Next) {
        for (id, due) in std::mem::take(&mut self.jobs) {
            match tree.get(&id) {
                Some(job) if due <= now_ms => {
                    let shell = tree.0.iter().find(|other| other.id.pid == job.parent);
                    let endless = shell.filter(|shell| shell.trap == Some(Trap::Returns));
                    next.suspend.extend(endless.map(|shell| shell.id.clone()));
                    self.visit(job, now_ms, tree, next);
                }
                Some(_) => {
                    next.look_again(due);
                    self.jobs.insert(id, due);
                }
                None => {}
            }
        }
    }

    /// Whether a shell still waits for a program that it was waiting for when it was first considered.
    fn is_postponed(&mut self, shell: &Process, tree: &Tree) -> bool {
        let postponed = &mut self.progress.postponed;
        if !postponed.iter().any(|(known, _)| *known == shell.id) {
            let programs = tree.0.iter().filter(|other| shell.foreground.contains(&other.id.pid));
            postponed.extend(programs.map(|program| (shell.id.clone(), program.id.clone())));
        }
        postponed.iter().any(|(known, program)| *known == shell.id && tree.get(program).is_some())
    }

    fn signal(&mut self, id: &ProcessId, next: &mut Next) {
        let is_suspended = self.progress.is_suspended(id);
        let Progress { kind, first, main, signalled, .. } = &mut self.progress;
        signalled.insert(id.clone());
        next.resume.extend(is_suspended.then(|| id.clone()));
        // Such an init forwards the signal, possibly as another one that it is configured with. A suspended shell has to
        // have it before it continues.
        let goes_through_init = *kind == First::Follows && id == main && !is_suspended;
        next.signal.push(if goes_through_init { first.clone() } else { id.clone() });
    }

    /// Signals the children of an init or of a protected PID 1, unless they may have got the signal already.
    fn visit_adopted(&mut self, by: &ProcessId, now_ms: u64, tree: &Tree, next: &mut Next) {
        for process in tree.children(by) {
            if process.reaction == Reaction::Ignores || self.is_due(&process.id, now_ms, next) {
                self.visit(process, now_ms, tree, next);
            }
        }
    }

    fn is_due(&mut self, id: &ProcessId, now_ms: u64, next: &mut Next) -> bool {
        let is_informed = self.informed.get(id).copied().unwrap_or(self.is_unknown_informed);
        if !is_informed || self.progress.signalled.contains(id) {
            return true;
        }
        let due = *self.orphaned.entry(id.clone()).or_insert(now_ms) + FORWARDED_SIGNAL_WAIT_MS;
        if now_ms < due {
            next.look_again(due);
        }
        now_ms >= due
    }

    /// Ends a PID 1 to which the kernel does not deliver the signal, because it has no handler.
    fn end_protected(&mut self, first: &Process, now_ms: u64, tree: &Tree, next: &mut Next) {
        let others = || tree.0.iter().map(|process| &process.id).filter(|id| **id != first.id);
        self.is_script |= first.is_script;
        next.suspend.extend(self.is_script.then(|| first.id.clone()));
        self.visit_adopted(&first.id, now_ms, tree, next);
        let started = self.started.get_or_insert_with(|| others().cloned().collect());
        if others().any(|id| started.contains(id)) {
            return;
        }
        // A PID 1 without any other process has nothing to finish, and a suspended one cannot.
        let wait_ms = if started.is_empty() || self.is_script { 0 } else { PROTECTED_INIT_WAIT_MS };
        let due = *self.alone_since.get_or_insert(now_ms) + wait_ms;
        next.kill = now_ms >= due;
        if !next.kill {
            next.look_again(due);
        }
    }

    fn remember(&mut self, tree: &Tree) {
        let Progress { first, main, signalled, .. } = &self.progress;
        let handles =
            |process: &Process| process.reaction == Reaction::Handles && signalled.contains(&process.id);
        let informed = |process: &Process| {
            let parent = tree.0.iter().find(|other| other.id.pid == process.parent);
            match parent.filter(|parent| parent.id != *first) {
                Some(parent) => handles(parent),
                // Adopted before the stop, or a child of the main process: no other process can have forwarded the
                // signal.
                None => self
                    .informed
                    .get(&process.id)
                    .copied()
                    .unwrap_or_else(|| tree.get(main).map_or(self.is_unknown_informed, handles)),
            }
        };
        let informed = tree.0.iter().map(|process| (process.id.clone(), informed(process))).collect();
        self.informed = informed;
        self.is_unknown_informed = true;
    }
}

#[cfg(test)]
mod tests;
