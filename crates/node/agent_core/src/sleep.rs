//! Stops the programs of an idle replica, and starts them for its next connection.
//!
//! The replica stays in the phase `Running`, and stays ready. Meanwhile the *gate* of its sandbox is closed: the host
//! holds the first packet of each connection, reports a knock, and delivers the packets when the gate opens.
//!
//! ```text
//!            idle: close the gate,                 a knock: start             ready, or failed twice:
//!            then stop the programs                the programs               open the gate
//! Awake ─────────────────────────────▶ Asleep ───────────────────▶ Waking ───────────────────────────▶ Awake
//! ```
//!
//! The host closes the gate only if the replica has no client, so no connection is cut or refused. The ledger has the
//! sleep, and a restarted agent closes the gate again. [`crate::load`] decides whether a replica is idle.

use model::{Desired, Phase, Sleep, Timestamp};

use crate::{
    Condition,
    action::{Action, GateOrder},
    attempts::Attempts,
    event::GateState,
    record::ContainerStage,
    replica::{Drain, Effects, Replica, Sleeper},
};

/// The crashes after which a wake has failed.
const MAX_CRASHES: u32 = 2;

impl Sleeper {
    pub(super) fn last_error(&self) -> Option<&str> {
        self.ordering.last_error()
    }

    /// Forgets the gate of a sandbox that no longer exists.
    pub(super) fn forget_gate(&mut self) {
        (self.gate, self.ordering) = (None, Attempts::Idle);
    }
}

impl Replica {
    pub(super) fn is_asleep(&self) -> bool {
        self.record.sleep == Sleep::Asleep
    }

    /// Moves a running replica between the states of its sleep.
    pub(super) fn follow_sleep(&mut self, now: Timestamp, out: &mut Effects) {
        if self.record.sleep == Sleep::Awake
            && self.sleeper.gate == Some(GateState::Closed)
            && self.is_idle_now()
        {
            self.sleeper.ipv6 = self.ipv6();
            for (container, live) in self.record.containers.iter_mut().zip(&self.live) {
                container.has_listened |= live.ports.is_any_open;
            }
            self.record.sleep = Sleep::Asleep;
        }
        // The reason may be over before the programs have ended.
        self.sleeper.is_called |= self.is_asleep()
            && self.gauge.duty.must_be_awake()
            && self.record.assignment.desired != Desired::Stopped;
        if self.is_asleep() && self.has_run_pre_stop(out) && self.end_running_containers(now, out) {
            self.record.ending_since = None;
            if std::mem::take(&mut self.sleeper.is_called) {
                self.record.sleep = Sleep::Waking;
                self.hooks.due.extend(0..self.live.len());
            }
        }
        if self.record.sleep == Sleep::Waking {
            let since = *self.sleeper.waking_since.get_or_insert(now);
            let has_failed = now >= since + Sleep::MAX_WAKE
                || self.record.containers.iter().any(|container| container.streak >= MAX_CRASHES);
            // A restarted agent closes the gate again, and then waits for the program that it has adopted.
            if self.sleeper.gate == Some(GateState::Closed) && !self.sleeper.has_awaited {
                self.await_wake(self.live.len() - 1, out);
            }
            let knows_gate = self.sleeper.gate.is_some() || self.sleeper.last_error().is_some();
            if has_failed || knows_gate && self.containers_are_ready() {
                self.end_sleep();
            }
        }
    }

    pub(super) fn end_sleep(&mut self) {
        self.record.sleep = Sleep::Awake;
        (self.sleeper.is_called, self.sleeper.waking_since, self.sleeper.has_awaited) = (false, None, false);
        self.gauge.note_activity();
    }

    /// Makes a container that has ended for the sleep look like a new one. Its next start is no restart. A kill stays
    /// known, so that the next clean stop is reported.
    pub(super) fn put_to_sleep(&mut self, index: usize, was_killed: bool) {
        let container = &mut self.record.containers[index];
        container.stage = ContainerStage::Waiting;
        (container.restarts, container.streak) = (0, 0);
        container.last_exit.take_if(|_| !was_killed);
    }

    /// Lets the clients of a waking replica wait until its program listens.
    pub(super) fn await_wake(&mut self, index: usize, out: &mut Effects) {
        let ContainerStage::Running { ready, .. } = self.record.containers[index].stage else { return };
        if index + 1 == self.live.len() && self.record.containers[index].has_listened {
            self.sleeper.has_awaited = true;
            self.wait_for(index, if ready { Condition::Settled } else { Condition::Reopened }, out);
        }
    }

    /// Whether the replica is ready without its programs, because its connections wait.
    pub(super) fn holds_connections(&self) -> bool {
        // The rules of a gate outlast the agent, but not the sandbox.
        let is_closed = self.sleeper.gate == Some(GateState::Closed) || self.record.ready_since.is_some();
        self.record.sleep != Sleep::Awake
            && is_closed
            && self.address().is_some()
            && self.record.assignment.desired != Desired::Stopped
    }

    /// Whether a stop has to wait: a sleeping replica first leaves the load balancer, and wakes if it has got clients.
    pub(super) fn owes_wake(&mut self, now: Timestamp) -> bool {
        if self.record.sleep == Sleep::Awake
            || self.permission.requires_stop()
            || self.is_halted()
            || self.address().is_none()
        {
            return false;
        }
        if self.drain == Drain::NotRequested {
            self.drain = Drain::Requested;
        }
        !self.is_drained(now) || self.sleeper.is_called || self.record.sleep == Sleep::Waking
    }

    /// Closes or opens the gate as the sleep requires.
    pub(super) fn order_gate(&mut self, now: Timestamp, out: &mut Effects) {
        let order = match (self.record.sleep, self.sleeper.gate) {
            _ if self.address().is_none() || !matches!(self.cleaning, Attempts::Idle) => None,
            (Sleep::Asleep | Sleep::Waking, Some(GateState::Closed)) => None,
            (Sleep::Asleep | Sleep::Waking, Some(GateState::Open) | None) => Some(GateOrder::Close),
            (Sleep::Awake, _) if self.record.is_gated => Some(GateOrder::Open),
            (Sleep::Awake, _) => self.is_idle_now().then_some(GateOrder::CloseIfUnused),
        };
        match order {
            Some(order) if self.sleeper.ordering.begin(now) => {
                (self.record.is_gated, self.sleeper.gate) = (true, None);
                out.actions.push(Action::Gate { replica: self.id(), order });
            }
            None if !self.sleeper.ordering.is_underway() => self.sleeper.ordering = Attempts::Idle,
            Some(_) | None => {}
        }
    }

    /// Handles the result of [`Action::Gate`].
    pub(super) fn gated(&mut self, now: Timestamp, result: Result<GateState, String>) {
        if !self.sleeper.ordering.is_underway() {
            return;
        }
        if result != Ok(GateState::Closed) {
            self.gauge.note_activity();
        }
        match result {
            Ok(state) => {
                (self.sleeper.gate, self.sleeper.ordering) = (Some(state), Attempts::Idle);
                self.record.is_gated = state == GateState::Closed;
            }
            Err(reason) => {
                // Nobody would notice the next client.
                self.sleeper.is_called |= self.is_asleep();
                self.sleeper.ordering.failed(now, reason);
            }
        }
    }

    pub(super) fn knocked(&mut self) {
        self.sleeper.is_called |= self.is_asleep();
        self.gauge.note_activity();
    }

    pub(super) fn sleep_wake(&self) -> Option<Timestamp> {
        let runs = self.record.phase == Phase::Running && !self.is_halted();
        let deadline = self.sleeper.waking_since.filter(|_| runs).map(|since| since + Sleep::MAX_WAKE);
        deadline.into_iter().chain(self.sleeper.ordering.wake()).min()
    }
}
