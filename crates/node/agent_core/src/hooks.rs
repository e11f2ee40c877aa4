//! The `postStart` and `preStop` commands of containers.
//!
//! As under Compose, they belong to the starts and stops that users and deploys ask for, and a failure never ends a
//! container. Their progress is not saved: a restarted agent neither awaits nor repeats `postStart`, but repeats `preStop`.

use model::{ExitCause, HookKind, ObservedHooks};

use crate::{
    action::Action,
    record::ContainerStage,
    replica::{Effects, HookState, Replica},
};

impl Replica {
    /// Runs `postStart` in a container that has just started, unless it has restarted by itself with its files.
    pub(super) fn run_post_start(&mut self, index: usize, out: &mut Effects) {
        let is_due = self.hooks.due.remove(&index);
        let is_new = self.record.containers[index].last_exit.is_none() || !self.keeps_files();
        if is_due || is_new {
            self.run_hooks(index, HookKind::PostStart, out);
        }
    }

    /// Repeats `postStart` after an exit that has interrupted or prevented it, or that discards its files.
    pub(super) fn repeat_unfinished_post_start(&mut self, index: usize, cause: &ExitCause) {
        let is_interrupted =
            self.live[index].hooks == HookState::Running(HookKind::PostStart) && !cause.is_success();
        if is_interrupted || matches!(cause, ExitCause::NotStarted { .. } | ExitCause::StorageExceeded { .. })
        {
            self.hooks.due.insert(index);
        }
    }

    /// Runs `preStop` in all containers. Returns whether their stop signals can follow.
    pub(super) fn has_run_pre_stop(&mut self, out: &mut Effects) -> bool {
        let has_no_time = self.permission.requires_stop() || self.is_being_killed();
        if has_no_time || self.record.carried_out.halts() || self.record.ending_since.is_some() {
            return true;
        }
        for index in 0..self.live.len() {
            let runs = matches!(self.record.containers[index].stage, ContainerStage::Running { .. });
            let has_begun = matches!(
                self.live[index].hooks,
                HookState::Running(HookKind::PreStop) | HookState::Ended(HookKind::PreStop)
            );
            if runs && !has_begun && self.live[index].ending.is_none() {
                self.run_hooks(index, HookKind::PreStop, out);
            }
        }
        self.live.iter().all(|live| live.hooks != HookState::Running(HookKind::PreStop))
    }

    fn run_hooks(&mut self, index: usize, kind: HookKind, out: &mut Effects) {
        let hooks = self.spec(index).hooks(kind).to_vec();
        if !hooks.is_empty() {
            self.live[index].hooks = HookState::Running(kind);
            out.actions.push(Action::RunHooks { id: self.container_id(index), kind, hooks });
        }
    }

    /// Handles the result of [`Action::RunHooks`]. Hooks that a stop has cut short have not failed.
    pub(super) fn hooks_ended(&mut self, index: usize, kind: HookKind, result: Result<(), String>) {
        let live = &mut self.live[index];
        if live.hooks != HookState::Running(kind) {
            return;
        }
        live.hooks = HookState::Ended(kind);
        if let (Err(reason), None) = (result, &live.ending) {
            let text = format!("container {}: {kind} {reason}", self.spec(index).name);
            self.hooks.failure = Some((self.record.assignment.instruction.number, text));
        }
    }

    pub(super) fn observed_hooks(&self) -> ObservedHooks {
        let instruction = self.record.assignment.instruction.number;
        let failure = self.hooks.failure.as_ref().filter(|(number, _)| *number == instruction);
        ObservedHooks {
            are_running: self.live.iter().any(|live| matches!(live.hooks, HookState::Running(_))),
            failure: failure.map(|(_, text)| text.clone()),
        }
    }
}
