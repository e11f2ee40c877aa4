//! Instructions: requests of users to stop, start, pause or signal the containers of a service in place.
//!
//! A service stores its last instruction beside its spec, and each assignment carries it. A node reports the one that
//! it has carried out. A stop or a pause lasts until the next instruction, and also applies to new replicas. The other
//! operations happen once, in the replicas that exist.

use std::fmt;

use crate::{Millis, ReplicaTemplate, Service, Slot, Timestamp, observed::signal_name};

/// The default is the instruction of a service that has never had one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Instruction {
    /// Grows with each instruction of the service.
    pub number: u64,
    pub operation: Operation,
    /// Replaces `stopGrace` for this stop or restart.
    pub grace: Option<Millis>,
    /// Limits a restart to one slot.
    pub slot: Option<Slot>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Operation {
    /// Ends a stop, a pause or a backoff. Programs that have ended by themselves do not run again.
    #[default]
    Resume,
    /// Like `Resume`, and runs programs again that have ended.
    Start,
    Restart,
    Stop,
    /// A stop with SIGKILL, which waits for no load balancer.
    Kill,
    /// Freezes all processes. Their connections stay open.
    Pause,
    /// Ends a pause, and sends a signal to the main program. If it asks for a stop and all programs end, the service stops.
    Signal(u8),
}

impl Instruction {
    pub const MAX_GRACE: Millis = Millis::from_secs(24 * 3_600);

    pub fn of(operation: Operation) -> Instruction {
        Instruction { operation, ..Instruction::default() }
    }

    /// Returns this instruction as the successor of another one. The number derives from the time, so that it is also
    /// above those that a restored state has forgotten.
    pub fn after(self, previous: Instruction, now: Timestamp) -> Instruction {
        Instruction { number: now.0.max(previous.number + 1), ..self }
    }

    /// Returns the time after a signal in which an exit counts as its result.
    pub fn signal_effect(template: &ReplicaTemplate) -> Millis {
        template.stop_grace.max(Millis::from_secs(10))
    }

    /// Whether the containers stay stopped.
    pub fn stops(self) -> bool {
        matches!(self.operation, Operation::Stop | Operation::Kill)
    }

    /// Whether the containers stay stopped or paused.
    pub fn halts(self) -> bool {
        self.stops() || self.operation == Operation::Pause
    }

    /// Whether the containers of a slot have to end, if only for a restart.
    pub fn ends(self, slot: Slot) -> bool {
        self.stops() || self.operation == Operation::Restart && self.slot.is_none_or(|only| only == slot)
    }
}

impl fmt::Display for Operation {
    /// Formats the result, such as `stopped`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Operation::Resume => f.write_str("resumed"),
            Operation::Start => f.write_str("started"),
            Operation::Restart => f.write_str("restarted"),
            Operation::Stop => f.write_str("stopped"),
            Operation::Kill => f.write_str("killed"),
            Operation::Pause => f.write_str("paused"),
            Operation::Signal(number) => match signal_name(*number) {
                Some(name) => write!(f, "received {name}"),
                None => write!(f, "received signal {number}"),
            },
        }
    }
}

impl Service {
    /// Returns `stopped` or `paused` if a user has halted the service, and no deploy has asked for it since.
    pub fn halt(&self) -> Option<&'static str> {
        let word = if self.instruction.stops() { "stopped" } else { "paused" };
        (self.instruction.halts() && !self.resumes).then_some(word)
    }
}
