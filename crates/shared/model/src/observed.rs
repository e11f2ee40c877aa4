//! The observed state of replicas. Only agents write it. The control plane keeps it in memory, without replicating it,
//! and receives all of it again when a session opens.

use std::{
    collections::BTreeSet,
    fmt,
    net::{Ipv4Addr, Ipv6Addr},
};

use crate::{
    Bytes, Generation, Instruction, LimitHits, Millis, Name, ObservedHooks, Probe, Protocol, ReplicaId,
    ReplicaMessage, Sleep, Timestamp,
};

/// The state of a replica as its node reports it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Observed {
    pub replica: ReplicaId,
    pub phase: Phase,
    /// When the replica became ready: all containers run and all readiness probes succeed. `None` while it is not
    /// ready.
    pub ready_since: Option<Timestamp>,
    /// The longest uninterrupted time for which the replica was ready, without the current one. `None` from agents that
    /// do not measure it.
    pub longest_ready: Option<Millis>,
    /// Whether the replica passes [`crate::Health::primary`]. A former primary may still say so while it is cut off.
    pub is_primary: bool,
    pub timeline: Timeline,
    /// The address in the cluster's network. `None` before the sandbox exists.
    pub address: Option<Ipv4Addr>,
    /// `None` on a node without IPv6, and from agents that give replicas no IPv6 address.
    pub ipv6: Option<ObservedIpv6>,
    /// In the order of [`crate::ReplicaTemplate::containers`].
    pub containers: Vec<ContainerObserved>,
    /// The reason of the present wait, the last error, or a note.
    pub message: Option<ReplicaMessage>,
    /// Declared TCP ports at which the running program has not accepted callers since its start.
    pub closed_ports: Vec<u16>,
    /// Whether it has opened any TCP port for them, declared or not.
    pub listens: bool,
    /// The last instruction that the node has carried out. A signal that has ended the program is reported as a stop.
    pub instruction: Instruction,
    pub hooks: ObservedHooks,
    /// The writable volumes without a database, or whose databases are known to be as they were when the revision first
    /// started with them, and to stay so at its stop.
    pub unchanged_volumes: Vec<Name>,
    /// Unless it is awake, the replica is ready without running containers.
    pub sleep: Sleep,
}

/// The IPv6 address of a replica, and the ports that are reachable there.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObservedIpv6 {
    pub address: Ipv6Addr,
    /// The ports of the service at which a program accepts IPv6 connections.
    pub ports: BTreeSet<(Protocol, u16)>,
}

impl Observed {
    /// Converts all times from one clock to another.
    pub fn translate(&mut self, to: impl Fn(Timestamp) -> Timestamp) {
        let Timeline { received, image_ready, started, ready, promoted } = &mut self.timeline;
        for at in
            [received, image_ready, started, ready, promoted, &mut self.ready_since].into_iter().flatten()
        {
            *at = to(*at);
        }
        for container in &mut self.containers {
            match &mut container.state {
                ContainerState::Running { since: at, .. } | ContainerState::BackingOff { until: at } => {
                    *at = to(*at);
                }
                ContainerState::Waiting | ContainerState::Ended => {}
            }
            if let Some(exit) = &mut container.last_exit {
                exit.at = to(exit.at);
            }
        }
    }

    /// Returns since when the replica claims to be the primary. The latest claim in a service counts.
    pub fn primary_since(&self) -> Option<Timestamp> {
        self.is_primary.then(|| self.timeline.promoted.unwrap_or_default())
    }

    /// Returns whether the replica has ever been ready for `span` without interruption. If the agent does not measure
    /// this, a replica that was ready at all counts.
    pub fn was_ever_ready_for(&self, span: Millis, now: Timestamp) -> bool {
        let is_now = self.ready_since.is_some_and(|since| since + span <= now);
        let was_before =
            self.timeline.ready.is_some() && self.longest_ready.is_none_or(|longest| longest >= span);
        is_now || was_before
    }

    /// Returns whether a check keeps the replica from being ready, and says nothing about its program.
    pub fn lacks_check(&self) -> bool {
        self.failed_checks().any(|check| check.cannot_run)
    }

    pub fn failed_checks(&self) -> impl Iterator<Item = &FailedCheck> {
        self.containers.iter().filter_map(|container| container.failed_check.as_ref())
    }

    /// Returns the reason to hope that the replica answers requests, if its programs run and only checks fail.
    pub fn fallback(&self) -> Option<Fallback> {
        let runs = |container: &ContainerObserved| match container.state {
            ContainerState::Running { ready, .. } => ready || container.failed_check.is_some(),
            ContainerState::Waiting | ContainerState::BackingOff { .. } => false,
            // An init container, or a sidecar that runs once.
            ContainerState::Ended => true,
        };
        if self.failed_checks().next().is_none() || !self.containers.iter().all(runs) {
            None
        } else if self.failed_checks().all(|check| check.is_slow || check.cannot_run) {
            Some(Fallback::Inconclusive)
        } else {
            (self.timeline.ready.is_some() && self.listens).then_some(Fallback::OnceReady)
        }
    }

    /// Returns whether the node failed to prepare the replica, so that no container was ever started. Another node may
    /// succeed.
    pub fn failed_to_prepare(&self) -> bool {
        let is_untouched = |container: &ContainerObserved| container.last_exit.is_none();
        let is_untried = self.timeline.started.is_none() && self.containers.iter().all(is_untouched);
        self.phase == Phase::Failed && is_untried
    }

    /// Returns whether an instruction has ended the containers, or keeps them from starting.
    pub fn is_stopped(&self) -> bool {
        self.instruction.stops() && self.phase != Phase::Stopping && !self.failed_to_prepare()
    }

    /// Returns whether all containers have ended for good. A replica that has failed or completed may still be stopping
    /// its other containers.
    pub fn has_ended(&self) -> bool {
        let ended = |container: &ContainerObserved| container.state == ContainerState::Ended;
        match self.phase {
            Phase::Assigned | Phase::Preparing | Phase::Prepared | Phase::Running | Phase::Stopping => false,
            Phase::Completed | Phase::Failed => self.containers.iter().all(ended),
            Phase::Removed => true,
        }
    }
}

/// The phase of a replica on its node. It moves forward in this order; `Failed` can follow any earlier phase. After a
/// shutdown or an [`Instruction`], it begins again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Phase {
    /// The node has received the assignment.
    Assigned,
    /// The node unpacks images and creates the sandbox.
    Preparing,
    /// The containers can start immediately.
    Prepared,
    /// Containers have been started. Some may be waiting for a restart.
    Running,
    /// The replica is removed from load balancers, and its containers are being stopped.
    Stopping,
    /// The replica ended successfully and is not restarted (`restart: never | on-failure`).
    Completed,
    /// The replica failed, and the node does not try it again.
    Failed,
    /// Nothing of the replica is left on the node, so the control plane can forget it.
    Removed,
}

impl Phase {
    pub fn as_str(self) -> &'static str {
        match self {
            Phase::Assigned => "assigned",
            Phase::Preparing => "preparing",
            Phase::Prepared => "prepared",
            Phase::Running => "running",
            Phase::Stopping => "stopping",
            Phase::Completed => "completed",
            Phase::Failed => "failed",
            Phase::Removed => "removed",
        }
    }
}

/// When a replica reached each step for the first time. Agents use their own clock; servers convert to the cluster's
/// time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Timeline {
    pub received: Option<Timestamp>,
    pub image_ready: Option<Timestamp>,
    pub started: Option<Timestamp>,
    pub ready: Option<Timestamp>,
    /// The last time at which it became the primary.
    pub promoted: Option<Timestamp>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContainerObserved {
    pub name: Name,
    pub state: ContainerState,
    /// The number of restarts since the replica was created.
    pub restarts: u32,
    /// How the container last ended.
    pub last_exit: Option<Exit>,
    /// That of its first exit since a deploy or an instruction has started it.
    pub first_exit_code: Option<u8>,
    /// The health check of the image, if it serves as the readiness probe.
    pub image_probe: Option<Probe>,
    pub limits: LimitHits,
    /// The size of the writable layer without volumes. `None` before the first measurement.
    pub written: Option<Bytes>,
    /// Set while the startup or readiness probe keeps the container from being ready.
    pub failed_check: Option<FailedCheck>,
}

/// The last failure of a probe. [`Observed::message`] has its reason.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FailedCheck {
    /// The end of the output of its command. Like logs, it is untrusted text, and is never part of the stored state.
    pub output: String,
    /// Whether the probe has passed since the start of the process, and now only times out.
    pub is_slow: bool,
    /// Whether the replica has answered on TCP connections of others within [`FailedCheck::UNANSWERED`].
    pub is_answering: bool,
    /// Whether its command has been missing for a while, although the program listens. It has never passed then.
    pub cannot_run: bool,
    /// Whether the container computes, while a caller has been waiting since its last answer or successful check.
    pub is_busy: bool,
}

/// The kinds of unready replicas that routes can use while none is ready.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fallback {
    /// Its checks have passed and now only time out, or they cannot run.
    Inconclusive,
    /// Its checks fail, but it has been ready, and listens.
    OnceReady,
}

impl Fallback {
    /// The arguments are the settings of [`crate::ServiceSpec`] with these names.
    pub fn is_used(self, serve_unready: bool, fail_open: bool) -> bool {
        fail_open || serve_unready && self == Fallback::Inconclusive
    }
}

impl FailedCheck {
    pub const MAX_OUTPUT_BYTES: usize = 1 << 10;
    /// The time without any answer to a request after which a slow replica counts as hung.
    pub const UNANSWERED: Millis = Millis::from_secs(30);
}

impl ContainerObserved {
    /// Returns the process id on the host while the container runs.
    pub fn pid(&self) -> Option<u32> {
        match self.state {
            ContainerState::Running { pid, .. } => Some(pid),
            ContainerState::Waiting | ContainerState::BackingOff { .. } | ContainerState::Ended => None,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ContainerState {
    /// Not started yet.
    Waiting,
    Running {
        /// The process id on the host.
        pid: u32,
        since: Timestamp,
        ready: bool,
    },
    /// Waits for a restart at this time.
    BackingOff { until: Timestamp },
    /// Has ended and is not restarted.
    Ended,
}

/// How the main process of a container ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Exit {
    pub cause: ExitCause,
    pub at: Timestamp,
    /// The time from the start of the process to its end.
    pub ran_for: Millis,
}

/// How a container reacted to its stop signal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stop {
    /// The time since the first stop signal to a container of the replica.
    pub took: Millis,
    /// `true` if the container was killed at the end of its grace period.
    pub killed: bool,
    /// Whether its programs have shown no sign of handling the signal.
    pub ignored_signal: bool,
    /// Whether a sleep or autoscaling has stopped it, so that no command reports the result.
    pub is_unattended: bool,
}

/// A program that was killed while it handled an unattended stop, so that it may have lost work.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KilledProgram {
    /// That of the service at the time.
    pub generation: Generation,
    pub container: Name,
    /// The time since its stop signal.
    pub after: Millis,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ExitCause {
    Code(u8),
    Signal(u8),
    /// The kernel killed it because of its memory limit, or because the node had no memory left. A limit of 0 is none.
    OutOfMemory {
        limit: Bytes,
        peak: Bytes,
    },
    /// wharf killed it because its writable layer was larger than `ephemeralStorage`.
    StorageExceeded {
        limit: Bytes,
        written: Bytes,
    },
    /// wharf killed it after its liveness or startup probe had failed. `detail` is the last failure.
    ProbeFailed {
        probe: String,
        detail: String,
    },
    /// The process could not be started.
    NotStarted {
        reason: String,
    },
    /// The exit status is lost, because the host or the container's shim ended as well.
    Unknown,
}

impl ExitCause {
    /// Returns the exit code as a shell or Docker would report it.
    pub fn code(&self) -> u8 {
        const KILLED: u8 = 128 + 9;
        match self {
            ExitCause::Code(code) => *code,
            ExitCause::Signal(signal) => signal.saturating_add(128),
            ExitCause::OutOfMemory { .. }
            | ExitCause::StorageExceeded { .. }
            | ExitCause::ProbeFailed { .. } => KILLED,
            ExitCause::NotStarted { .. } => 127,
            ExitCause::Unknown => 255,
        }
    }

    pub fn is_success(&self) -> bool {
        matches!(self, ExitCause::Code(0))
    }
}

impl fmt::Display for ExitCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ExitCause::Code(code) => write!(f, "exit code {code}"),
            ExitCause::Signal(signal) => match signal_name(*signal) {
                Some(name) => write!(f, "killed by {name}"),
                None => write!(f, "killed by signal {signal}"),
            },
            ExitCause::OutOfMemory { limit: Bytes(0), peak } => {
                write!(f, "OOM killed (the node ran out of memory; no limit, peak {})", peak.roughly())
            }
            ExitCause::OutOfMemory { limit, peak } => write!(f, "OOM killed (limit {limit}, peak {peak})"),
            ExitCause::StorageExceeded { limit, written } => {
                write!(f, "ephemeral storage exceeded (limit {limit}, written {written})")
            }
            ExitCause::ProbeFailed { probe, detail } => write!(f, "{probe} probe failed: {detail}"),
            ExitCause::NotStarted { reason } => write!(f, "could not be started: {reason}"),
            ExitCause::Unknown => f.write_str("ended for an unknown reason"),
        }
    }
}

/// Signal numbers of x86-64 and arm64 Linux. Source: signal(7).
const SIGNALS: [(u8, &str); 29] = [
    (1, "SIGHUP"),
    (2, "SIGINT"),
    (3, "SIGQUIT"),
    (4, "SIGILL"),
    (5, "SIGTRAP"),
    (6, "SIGABRT"),
    (7, "SIGBUS"),
    (8, "SIGFPE"),
    (9, "SIGKILL"),
    (10, "SIGUSR1"),
    (11, "SIGSEGV"),
    (12, "SIGUSR2"),
    (13, "SIGPIPE"),
    (14, "SIGALRM"),
    (15, "SIGTERM"),
    (17, "SIGCHLD"),
    (18, "SIGCONT"),
    (19, "SIGSTOP"),
    (20, "SIGTSTP"),
    (21, "SIGTTIN"),
    (22, "SIGTTOU"),
    (23, "SIGURG"),
    (24, "SIGXCPU"),
    (25, "SIGXFSZ"),
    (26, "SIGVTALRM"),
    (27, "SIGPROF"),
    (28, "SIGWINCH"),
    (30, "SIGPWR"),
    (31, "SIGSYS"),
];

pub fn signal_name(number: u8) -> Option<&'static str> {
    SIGNALS.iter().find(|(n, _)| *n == number).map(|(_, name)| *name)
}

/// The real-time signals for programs. C libraries reserve the ones below. Source: signal(7).
const REAL_TIME: std::ops::RangeInclusive<u8> = 34..=64;

/// Parses a signal such as `SIGTERM`, `TERM`, `15`, `SIGRTMIN+3` or `SIGRTMAX-1`.
pub fn signal_number(text: &str) -> Option<u8> {
    if let Ok(number) = text.parse::<u8>() {
        return (1..=64).contains(&number).then_some(number);
    }
    let upper = text.to_ascii_uppercase();
    let bare = upper.strip_prefix("SIG").unwrap_or(&upper);
    if let Some(above) = bare.strip_prefix("RTMIN") {
        let above = if above.is_empty() { 0 } else { above.strip_prefix('+')?.parse().ok()? };
        return REAL_TIME.start().checked_add(above).filter(|number| REAL_TIME.contains(number));
    }
    if let Some(below) = bare.strip_prefix("RTMAX") {
        let below = if below.is_empty() { 0 } else { below.strip_prefix('-')?.parse().ok()? };
        return REAL_TIME.end().checked_sub(below).filter(|number| REAL_TIME.contains(number));
    }
    SIGNALS.iter().find(|(_, name)| &name[3..] == bare).map(|(number, _)| *number)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_signal_names_and_numbers() {
        for (text, number) in [
            ("SIGTERM", Some(15)),
            ("term", Some(15)),
            ("15", Some(15)),
            ("SIGRTMIN", Some(34)),
            ("SIGRTMIN+3", Some(37)),
            ("RTMAX-1", Some(63)),
            ("SIGRTMIN+30", Some(64)),
            ("SIGRTMIN+31", None),
            ("SIGRTMAX-31", None),
            ("SIGRTMIN-1", None),
            ("SIGRTMIN+255", None),
            ("SIGBOGUS", None),
            ("0", None),
            ("65", None),
        ] {
            assert_eq!(signal_number(text), number, "{text}");
        }
    }
}
