//! Decides which processes of a container get the stop signal, and when. Pure.
//!
//! A program gets the signal once, whatever /proc says about it: MySQL and MongoDB take it with sigwait(3), which looks
//! like no handler. Its children are left alone, because masters and supervisors shut them down themselves. Only shells
//! need help, because they do not pass the signal on:
//!
//! | process | action |
//! |---|---|
//! | a shell without a handler | It is suspended, so that it begins no further command, such as a new dump over the finished one. Its programs get the signal, and it is ended after them |
//! | a shell with a trap | It gets the signal. A shell runs its trap only after its foreground command, so that command gets the signal too, if the shell is seen to have done nothing |
//! | an orphan under wharf's init, after the main process has ended | It gets the signal. If its parent may have forwarded that, it first has time to end |
//!
//! While an entrypoint may be preparing ([`Timing::preparation_ms`]), its commands get no signal, as under Docker. The
//! program that it then executes gets its own. Start at [`Rules::look`].

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::processes::{Process, Reaction, Shell, Tree};
use crate::process_id::ProcessId;

/// The time for SIGSTOP to take effect.
const SUSPENSION_MS: u64 = 10;
/// The time between a signal and the look at its effect, and between the looks at an entrypoint that prepares.
const WATCH_MS: u64 = 100;
/// The time for a program to install its handlers. The kernel drops the signal of a PID 1 that has none yet.
const PROGRAM_START_MS: u64 = 1_000;
/// The time for an orphan to end, if its parent has handled the signal but has probably not forwarded it.
const ORPHAN_MS: u64 = 1_000;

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

/// The progress of a stop. It is stored in the run directory, so that another agent can continue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Progress {
    pub(super) signal: i32,
    pub(super) kind: First,
    pub(super) first: ProcessId,
    pub(super) main: ProcessId,
    signalled: BTreeSet<ProcessId>,
    #[serde(default)]
    suspended: BTreeSet<ProcessId>,
    #[serde(default)]
    seen: Seen,
}

/// The observations of earlier looks, by pid.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Seen {
    traps: BTreeMap<i32, Trap>,
    /// The shells that were seen while the entrypoint may be preparing.
    entrypoints: BTreeSet<i32>,
    /// The time that processes get to end by themselves once they are orphans. Others get [`ORPHAN_MS`].
    orphan_waits_ms: BTreeMap<i32, u64>,
}

impl Progress {
    pub(super) fn new(signal: i32, kind: First, first: ProcessId, main: ProcessId) -> Progress {
        let (signalled, suspended, seen) = Default::default();
        Progress { signal, kind, first, main, signalled, suspended, seen }
    }

    /// Returns the processes whose end may require further steps.
    pub(super) fn awaited(&self) -> BTreeSet<&ProcessId> {
        self.signalled.iter().chain(&self.suspended).chain([&self.main]).collect()
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Timing {
    /// The time from the beginning of the stop in which the commands of shells get no signal.
    pub(super) preparation_ms: u64,
    /// The time for a process to end by itself, if a signal might be its second one or might cut a short job.
    pub(super) patience_ms: u64,
}

/// How the programs of a container have taken the stop signal so far.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StopEffect {
    Handled,
    /// No program shows a sign of handling it. This only chooses the advice for users.
    Ignored,
    /// The programs have not got it yet, because the entrypoint may be preparing.
    Withheld,
}

/// The result of one look.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Next {
    /// The signals to send, in this order.
    pub(super) signals: Vec<(ProcessId, i32)>,
    pub(super) effect: StopEffect,
    /// The time of the next look, unless a process ends earlier.
    pub(super) again_at_ms: Option<u64>,
}

/// One look in progress.
struct Look<'a> {
    now_ms: u64,
    tree: &'a Tree,
    next: Next,
}

impl Look<'_> {
    /// Whether a time has come. Otherwise asks for a look at that time.
    fn is_due(&mut self, at_ms: u64) -> bool {
        if self.now_ms < at_ms {
            self.again_in(at_ms - self.now_ms);
        }
        self.now_ms >= at_ms
    }

    fn again_in(&mut self, ms: u64) {
        let at_ms = self.now_ms + ms;
        self.next.again_at_ms = Some(self.next.again_at_ms.map_or(at_ms, |earlier| earlier.min(at_ms)));
    }

    fn send(&mut self, to: &ProcessId, signal: i32) {
        self.next.signals.push((to.clone(), signal));
    }
}

/// A shell with a trap, as it was before it got the signal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Trap {
    before: Shell,
    /// Another agent counts from its own beginning.
    #[serde(skip)]
    signalled_at_ms: u64,
    /// Whether the shell was seen to be back in the same wait.
    is_deferred: bool,
}

#[derive(Clone, Debug)]
pub(super) struct Rules {
    pub(super) progress: Progress,
    timing: Timing,
    /// The commands that were seen to read the output of another one.
    readers: BTreeSet<ProcessId>,
    /// The times before which orphans, readers and new programs get no signal.
    due_ms: BTreeMap<ProcessId, u64>,
    is_handled: bool,
}

impl Rules {
    /// Begins a stop, or continues that of an earlier agent.
    pub(super) fn new(progress: Progress, timing: Timing) -> Rules {
        Rules { progress, timing, readers: BTreeSet::new(), due_ms: BTreeMap::new(), is_handled: false }
    }

    /// Returns the next actions for the living processes. `now_ms` counts from the creation of the rules.
    pub(super) fn look(&mut self, now_ms: u64, tree: &Tree) -> Next {
        let next = Next { signals: Vec::new(), effect: StopEffect::Ignored, again_at_ms: None };
        let mut look = Look { now_ms, tree, next };
        if self.progress.signalled.is_empty() {
            self.progress.seen.orphan_waits_ms = tree.0.iter().map(|process| (process.id.pid, 0)).collect();
        }
        match (tree.get(&self.progress.main), self.progress.kind) {
            (Some(main), _) => self.visit(main, &mut look),
            (None, First::Waits) => self.visit_orphans(&mut look),
            // The container is ending.
            (None, First::Follows | First::Main) => {}
        }
        if self.is_handled && look.next.effect == StopEffect::Ignored {
            look.next.effect = StopEffect::Handled;
        }
        look.next
    }

    fn visit(&mut self, process: &Process, look: &mut Look<'_>) {
        let Some(shell) = &process.shell else { return self.visit_program(process, look) };
        if self.is_preparing(look) {
            self.progress.seen.entrypoints.insert(process.id.pid);
            look.again_in(WATCH_MS.min(self.timing.preparation_ms - look.now_ms));
        }
        match process.reaction {
            Reaction::Handles => self.visit_shell_with_trap(process, shell, look),
            Reaction::Default | Reaction::Ignores if self.is_preparing(look) => {
                look.next.effect = StopEffect::Withheld
            }
            Reaction::Default | Reaction::Ignores => self.visit_shell_without_trap(process, shell, look),
        }
    }

    fn is_preparing(&self, look: &Look<'_>) -> bool {
        look.now_ms < self.timing.preparation_ms
    }

    fn visit_program(&mut self, program: &Process, look: &mut Look<'_>) {
        if self.progress.seen.entrypoints.remove(&program.id.pid) {
            // The shell has executed it, so an earlier signal went to another program.
            self.progress.signalled.remove(&program.id);
            self.due_ms.insert(program.id.clone(), look.now_ms + PROGRAM_START_MS);
        }
        if look.is_due(self.due_ms.get(&program.id).copied().unwrap_or_default()) {
            self.signal_once(program, look);
        }
    }

    fn visit_shell_without_trap(&mut self, process: &Process, shell: &Shell, look: &mut Look<'_>) {
        let (id, tree) = (&process.id, look.tree);
        if self.progress.signalled.contains(id) {
            return; // The commands of its last trap get no signal.
        }
        let is_suspended = self.progress.suspended.contains(id);
        // After `trap '' TERM`, a script is meant to continue.
        if !is_suspended && !tree.ignores_signal(process) {
            self.progress.suspended.insert(id.clone());
            look.send(id, libc::SIGSTOP);
            // It may be starting a command at this moment.
            return look.again_in(SUSPENSION_MS);
        }
        tree.children(id).for_each(|child| self.visit_command(child, shell, look));
        // Background commands inherit that SIGINT and SIGQUIT are ignored, so they would never end.
        let is_awaited =
            |child: &Process| shell.foreground.contains(&child.id) || !tree.ignores_signal(child);
        if !is_suspended || tree.children(id).any(is_awaited) {
            return;
        }
        self.progress.signalled.insert(id.clone());
        let ends_at_sigterm = match shell.on_sigterm {
            // The stop signal is another one, and the shell has a trap for SIGTERM or EXIT.
            Reaction::Handles => true,
            Reaction::Default => *id != self.progress.first,
            Reaction::Ignores => false,
        };
        look.send(id, if ends_at_sigterm { libc::SIGTERM } else { libc::SIGKILL });
        look.send(id, libc::SIGCONT);
    }

    /// The reader of a pipe has to outlast its writer, which would fail at its next output. It then usually ends by itself.
    fn visit_command(&mut self, command: &Process, of: &Shell, look: &mut Look<'_>) {
        if of.readers.contains(&command.id) {
            self.readers.insert(command.id.clone());
            return;
        }
        if self.readers.remove(&command.id) {
            self.due_ms.insert(command.id.clone(), look.now_ms + ORPHAN_MS);
        }
        match self.due_ms.get(&command.id) {
            Some(due_ms) if look.now_ms < *due_ms => look.again_in(WATCH_MS),
            _ => self.visit(command, look),
        }
    }

    fn visit_shell_with_trap(&mut self, process: &Process, shell: &Shell, look: &mut Look<'_>) {
        if !self.progress.signalled.contains(&process.id) {
            let trap = Trap { before: shell.clone(), signalled_at_ms: look.now_ms, is_deferred: false };
            self.progress.seen.traps.insert(process.id.pid, trap);
        }
        self.signal_once(process, look);
        let Some(trap) = self.progress.seen.traps.get_mut(&process.id.pid) else { return };
        let commands = Vec::from_iter(trap.before.foreground.iter().filter_map(|id| look.tree.get(id)));
        if commands.is_empty() || !look.is_due(trap.signalled_at_ms + WATCH_MS) {
            return;
        }
        trap.is_deferred |= shell.position.is_some() && *shell == trap.before;
        if !trap.is_deferred {
            // A busy host may not have run the shell yet.
            return look.again_in(look.now_ms - trap.signalled_at_ms);
        }
        let patient_until_ms = trap.signalled_at_ms + self.timing.patience_ms;
        if self.is_preparing(look) {
            look.next.effect = StopEffect::Withheld;
            return;
        }
        for command in commands {
            let is_short_job = command.age_ms.saturating_mul(2) < process.age_ms;
            // dumb-init, for example, signals the whole process group.
            let may_have_signal = self.progress.kind == First::Follows;
            if !(is_short_job || may_have_signal) || look.is_due(patient_until_ms) {
                self.visit(command, look);
            }
        }
    }

    fn visit_orphans(&mut self, look: &mut Look<'_>) {
        for orphan in look.tree.children(&self.progress.first) {
            let wait_ms =
                self.progress.seen.orphan_waits_ms.get(&orphan.id.pid).copied().unwrap_or(ORPHAN_MS);
            let due_ms = *self.due_ms.entry(orphan.id.clone()).or_insert(look.now_ms + wait_ms);
            if look.is_due(due_ms) {
                self.visit(orphan, look);
            }
        }
    }

    fn signal_once(&mut self, process: &Process, look: &mut Look<'_>) {
        let (id, handles) = (&process.id, process.reaction == Reaction::Handles);
        self.is_handled |= handles;
        if !self.progress.signalled.insert(id.clone()) {
            return;
        }
        let Progress { signal, kind, first, main, suspended, .. } = &self.progress;
        // Such an init forwards the signal, possibly as another one that it is configured with.
        look.send(if *kind == First::Follows && id == main { first } else { id }, *signal);
        // A shell has set a trap or executed a program just before its suspension.
        if suspended.contains(id) {
            look.send(id, libc::SIGCONT);
        }
        if !handles {
            // A program that has taken the signal with sigwait(3) shows that only afterwards.
            return look.again_in(WATCH_MS);
        }
        for child in look.tree.children(id) {
            let is_foreground = process.shell.as_ref().is_some_and(|it| it.foreground.contains(&child.id));
            let may_be_ending = child.reaction == Reaction::Handles && !is_foreground;
            let wait_ms = if may_be_ending { self.timing.patience_ms } else { ORPHAN_MS };
            self.progress.seen.orphan_waits_ms.insert(child.id.pid, wait_ms);
        }
    }
}

#[cfg(test)]
mod tests;
