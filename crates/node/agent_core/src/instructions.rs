//! Carries out the [`Instruction`] of an assignment: stops, starts, pauses or signals the containers in place.
//!
//! A stop is that of a replica which is to be removed, up to the cleanup. The replica then begins again instead, with
//! its sandbox and its files, and remains in the phase `Prepared` while it is halted. A restart is a stop without a halt.

use model::{Desired, Instruction, Millis, Operation, Phase, Timestamp};

use crate::{
    action::{Action, SIGTERM},
    attempts::Attempts,
    id::ContainerId,
    record::ContainerStage,
    replica::{Drain, Effects, Live, Replica},
};

const SIGINT: u8 = 2;

impl Replica {
    /// Returns the instruction that is still to be carried out.
    pub(super) fn pending_instruction(&self) -> Option<Instruction> {
        Some(self.record.assignment.instruction)
            .filter(|given| given.number != self.record.carried_out.number)
    }

    /// Whether no container may start, and no probe may run.
    pub(super) fn is_halted(&self) -> bool {
        self.record.assignment.instruction.halts() || self.record.carried_out.halts()
    }

    /// Whether an instruction is the reason of the present stop, so that the replica stays as it is.
    pub(super) fn stops_in_place(&self) -> bool {
        self.record.phase == Phase::Stopping
            && self.record.assignment.desired != Desired::Stopped
            && (self.pending_instruction().is_some() || self.is_halted())
    }

    pub(super) fn is_being_killed(&self) -> bool {
        self.pending_instruction().is_some_and(|given| given.operation == Operation::Kill)
    }

    pub(super) fn stop_grace(&self) -> Millis {
        if self.is_being_killed() {
            Millis::ZERO
        } else if self.record.assignment.is_finishing {
            self.record.assignment.template.time_to_finish()
        } else {
            self.usual_stop_grace()
        }
    }

    pub(super) fn usual_stop_grace(&self) -> Millis {
        let given = self.pending_instruction().and_then(|given| given.grace);
        given.unwrap_or(self.record.assignment.template.stop_grace)
    }

    pub(super) fn follow_instruction(&mut self, now: Timestamp, out: &mut Effects) {
        let Some(given) = self.pending_instruction() else { return };
        if self.permission.requires_stop() || self.record.assignment.desired == Desired::Stopped {
            return;
        }
        // A restored state has an instruction that was carried out before.
        let is_due = given.number > self.record.carried_out.number
            && given.slot.is_none_or(|only| only == self.record.assignment.slot);
        let operation = if is_due || given.halts() { given.operation } else { Operation::Resume };
        if is_due && matches!(operation, Operation::Resume | Operation::Start) {
            self.end_backoffs(now);
        }
        let is_done = match self.record.phase {
            Phase::Assigned | Phase::Preparing | Phase::Prepared => true,
            Phase::Running => self.instruct_running(operation, now, out),
            Phase::Stopping | Phase::Removed => false,
            Phase::Completed | Phase::Failed => {
                let has_ended = !self.has_processes() && matches!(self.cleaning, Attempts::Idle);
                if has_ended && matches!(operation, Operation::Start | Operation::Restart) {
                    self.begin_again();
                }
                has_ended
            }
        };
        if is_done {
            self.record.carried_out = given;
            if self.record.phase < Phase::Running {
                self.hooks.due.extend(0..self.live.len());
            }
        }
    }

    /// Restarts crashed containers at once, and soon again: a user may have removed the cause, or be deploying its fix.
    fn end_backoffs(&mut self, now: Timestamp) {
        for container in &mut self.record.containers {
            if let ContainerStage::BackingOff { until } = &mut container.stage {
                *until = now.min(*until);
                (container.streak, container.first_exit_code) = (0, None);
            }
        }
    }

    /// Returns whether the operation is complete.
    fn instruct_running(&mut self, operation: Operation, now: Timestamp, out: &mut Effects) -> bool {
        match operation {
            Operation::Stop | Operation::Kill | Operation::Restart => {
                self.begin_stop(now);
                false
            }
            Operation::Pause => self.freeze(true, now, out),
            Operation::Resume | Operation::Start => self.freeze(false, now, out),
            Operation::Signal(signal) => {
                let (main, is_thawed) = (self.live.len() - 1, self.freeze(false, now, out));
                if is_thawed && matches!(self.record.containers[main].stage, ContainerStage::Running { .. }) {
                    // An exit after any other signal is a failure, such as a reload with a typo in the configuration.
                    let asks_for_stop = [SIGINT, SIGTERM, self.stop_signal].contains(&signal);
                    self.live[main].signalled_at =
                        asks_for_stop.then_some(now).or(self.live[main].signalled_at);
                    out.actions.push(Action::Notify { id: self.container_id(main), signal });
                }
                is_thawed
            }
        }
    }

    /// Returns whether the containers are frozen or thawed as wanted. Requests that otherwise.
    fn freeze(&mut self, is_frozen: bool, now: Timestamp, out: &mut Effects) -> bool {
        let stages = || self.record.containers.iter().map(|container| container.stage).enumerate();
        if self.freezing.is_underway() || stages().any(|(_, stage)| stage == ContainerStage::Starting) {
            return false;
        }
        if self.is_frozen == Some(is_frozen) {
            return true;
        }
        let running = stages().filter(|(_, stage)| matches!(stage, ContainerStage::Running { .. }));
        let containers: Vec<ContainerId> = running.map(|(index, _)| self.container_id(index)).collect();
        if self.freezing.begin(now) {
            self.is_frozen = None;
            out.actions.push(Action::Freeze { replica: self.id(), containers, is_frozen });
        }
        false
    }

    /// Handles the result of [`Action::Freeze`].
    pub(super) fn frozen(&mut self, now: Timestamp, result: Result<bool, String>) {
        match result {
            _ if !self.freezing.is_underway() => {}
            Ok(is_frozen) => (self.is_frozen, self.freezing) = (Some(is_frozen), Attempts::Idle),
            Err(reason) => self.freezing.failed(now, reason),
        }
    }

    /// Stops the replica if the exit of a container is the result of a user's signal, unless a start has followed that.
    pub(super) fn stop_if_signalled(&mut self, now: Timestamp, index: usize) {
        let effect = Instruction::signal_effect(&self.record.assignment.template);
        if self.record.phase == Phase::Running
            && matches!(self.record.carried_out.operation, Operation::Signal(_))
            && self.live[index].signalled_at.is_some_and(|at| now < at + effect)
        {
            self.record.carried_out.operation = Operation::Stop;
            self.begin_stop(now);
        }
    }

    /// Resets a replica without processes, which keeps its sandbox.
    pub(super) fn begin_again(&mut self) {
        let address = self.record.address;
        self.record.reset();
        self.end_sleep();
        (self.record.address, self.record.failure) = (address, None);
        self.record.containers.iter_mut().for_each(|it| (it.restarts, it.first_exit_code) = (0, None));
        self.live.fill_with(Live::default);
        (self.drain, self.freezing) = (Drain::NotRequested, Attempts::Idle);
    }
}
