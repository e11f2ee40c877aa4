//! The state of one replica, and the step that brings it closer to its desired state.
//!
//! Events only change the state. `step` then derives the next actions from the state alone, and repeats until the phase
//! no longer changes. The order of events therefore does not matter, nor does the loss of events when the agent
//! restarts. Start reading at [`next_step`].

use std::{collections::BTreeSet, fmt, net::Ipv4Addr};

use model::{
    Bytes, ContainerSpec, Desired, HookKind, LimitHits, Millis, Name, Observed, ObservedIpv6, Phase,
    ReplicaId, RevisionNumber, Sleep, Timestamp,
};

use crate::{
    Condition, Ports,
    action::{Action, ContainerExit, SIGTERM},
    attempts::Attempts,
    event::{ActionError, Fault, GateState, Prepared, ProbeKind, ShutdownReason},
    gauge::Gauge,
    id::ContainerId,
    lease::{Lease, RunPermission},
    probes::Prober,
    record::{ContainerStage, Record},
};

#[derive(Debug)]
pub(super) struct Replica {
    pub(super) record: Record,
    /// In the order of `record.containers`.
    pub(super) live: Vec<Live>,
    pub(super) sandbox: Sandbox,
    pub(super) registration: Registration,
    /// Whether the directory has listed the service, so that others know its name.
    pub(super) is_listed: bool,
    /// See [`model::ListedService::listens`].
    pub(super) is_server: bool,
    /// See [`Prepared::stop_signal`].
    pub(super) stop_signal: u8,
    /// The name that its HTTP probes ask for.
    pub(super) routed_host: Option<model::HostName>,
    pub(super) drain: Drain,
    /// Whether the proxy of this node has removed the replica, and still has requests to it.
    pub(super) has_proxy_requests: bool,
    pub(super) cleaning: Attempts,
    /// Whether the last cleanup was ordered for a replica that was to start again.
    pub(super) cleaning_keeps_volumes: bool,
    pub(super) freezing: Attempts,
    pub(super) hooks: Hooks,
    pub(super) sleeper: Sleeper,
    pub(super) gauge: Gauge,
    /// Whether an instruction has frozen the containers. `None` if that is unknown.
    pub(super) is_frozen: Option<bool>,
    /// See [`model::Observed::unchanged_volumes`].
    pub(super) unchanged_volumes: Vec<model::Name>,
    /// Further ones, unless the program has loaded their data, and so will save it.
    pub(super) unchanged_until_stop: Vec<model::Name>,
    /// The run permission at the last step.
    pub(super) permission: RunPermission,
    /// The next time at which the permission can change without an event.
    pub(super) permission_changes_at: Option<Timestamp>,
    /// The writer of its volumes that the replica had to wait for at the last step.
    pub(super) other_writer: Option<OtherWriter>,
    /// The first order with network policies that has the address of its sandbox.
    pub(super) policies_serial: Option<u64>,
    /// Whether it is confined, and that order was not in effect at the last step.
    pub(super) awaits_policies: bool,
    /// The time at which a client supplied the command, if the replica is an attached attempt.
    pub(super) attached_at: Option<Timestamp>,
    /// The state that the last load balancer order is based on.
    pub(super) last_balanced: Option<BalanceState>,
    /// The restriction in the last action, or in the record from which the host has adopted the replica.
    pub(super) ordered_restriction: Option<std::sync::Arc<model::Restriction>>,
    /// The record in the ledger. `None` before the first save.
    pub(super) saved: Option<Record>,
    /// The last observed state that was reported to the control plane.
    pub(super) reported: Option<Observed>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    Init,
    Sidecar,
    Main,
}

/// The state of a container that is not in the ledger. It is lost when the agent restarts.
#[derive(Debug, Default)]
pub(super) struct Live {
    /// The attempts to start the container, if they failed because of the node.
    pub(super) starting: Attempts,
    pub(super) startup: Option<Prober>,
    pub(super) readiness: Option<Prober>,
    pub(super) liveness: Option<Prober>,
    pub(super) primary: Option<Prober>,
    /// The reason to end the container once its replica is drained: a failed probe or too much written data.
    pub(super) pending_end: Option<EndingReason>,
    /// Set from the stop signal until the exit.
    pub(super) ending: Option<Ending>,
    /// The beginning of the current period of uninterrupted readiness.
    pub(super) healthy_since: Option<Timestamp>,
    /// The first time at which the replica was ready with this process.
    pub(super) first_ready: Option<Timestamp>,
    pub(super) limits: LimitHits,
    /// The last measured size of the writable layer.
    pub(super) written: Option<Bytes>,
    /// The last observation while the container runs.
    pub(super) ipv6: Option<ObservedIpv6>,
    pub(super) ports: Ports,
    pub(super) hooks: HookState,
    pub(super) awaited: Option<Condition>,
    /// Whether [`Condition::Answered`] was awaited.
    pub(super) was_drained: bool,
    /// The time of the last signal with which a user has asked for a stop.
    pub(super) signalled_at: Option<Timestamp>,
}

/// The part of a replica's sleep that is not in the ledger.
#[derive(Debug, Default)]
pub(super) struct Sleeper {
    /// `None` during an order, and before the first one for this sandbox.
    pub(super) gate: Option<GateState>,
    pub(super) ordering: Attempts,
    /// Whether a client waits for the sleeping replica.
    pub(super) is_called: bool,
    pub(super) waking_since: Option<Timestamp>,
    /// Whether this agent has waited for the program of this wake.
    pub(super) has_awaited: bool,
    /// How others reached the programs before they ended.
    pub(super) ipv6: Option<model::ObservedIpv6>,
}

/// The state of a replica's hooks that outlasts the exit of a container.
#[derive(Debug, Default)]
pub(super) struct Hooks {
    /// The containers that have run before, and get `postStart` at their next start nevertheless.
    pub(super) due: BTreeSet<usize>,
    /// The last failure, with the number of the instruction at that time.
    pub(super) failure: Option<(u64, String)>,
}

/// The last hooks of one attempt of a container.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum HookState {
    #[default]
    NotRun,
    Running(HookKind),
    Ended(HookKind),
}

#[derive(Clone, Debug)]
pub(super) struct Ending {
    /// The time of the next SIGKILL.
    pub(super) kill_at: Timestamp,
    pub(super) killed: bool,
    pub(super) reason: EndingReason,
    /// The time that is added to the grace period if the signal is withheld.
    pub(super) preparation: Millis,
    pub(super) is_ignored: bool,
}

impl Ending {
    pub(super) fn new(kill_at: Timestamp, reason: EndingReason) -> Ending {
        Ending { kill_at, killed: false, reason, preparation: Millis::ZERO, is_ignored: false }
    }
}

#[derive(Clone, Debug)]
pub(super) enum EndingReason {
    Stop,
    Probe { kind: ProbeKind, detail: String },
    Storage { limit: Bytes, written: Bytes },
}

/// The environment of the containers: network namespace, address, files and unpacked images.
#[derive(Clone, Debug)]
pub(super) enum Sandbox {
    /// The sandbox does not exist, or was not confirmed yet.
    Missing(Attempts),
    Ready(Ipv4Addr),
}

/// The registration of a ready replica in the load balancer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Registration {
    /// The last order does not include the replica.
    Absent,
    Ordered {
        serial: u64,
    },
    /// An order that includes the replica is in effect.
    Active,
}

/// The removal of a replica from the load balancer, before one of its containers is stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Drain {
    /// No container has to be stopped.
    NotRequested,
    /// The replica may be registered. The next order removes it.
    Requested,
    /// The order with this serial number removes the replica. Without a confirmation, the stop continues at `deadline`.
    Ordered {
        serial: u64,
        deadline: Timestamp,
    },
    /// The replica is removed, but the kernel may still hold connections that the program has not accepted yet.
    Settling {
        until: Timestamp,
    },
    /// The proxy of this node finishes its requests. Its supervisor limits the time, by the timeouts of the routes.
    AwaitsProxy,
    Complete,
}

/// The part of a replica's state that affects the load balancer. The ports are computed again only if it changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct BalanceState {
    revision: RevisionNumber,
    publishes: bool,
    has_started: bool,
    pub(super) serves: bool,
    fallback: Option<model::Fallback>,
    is_primary: bool,
    pub(super) address: Option<Ipv4Addr>,
    ipv6: Option<ObservedIpv6>,
    requests_drain: bool,
}

/// The reason why a replica must not start a container yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum OtherWriter {
    Replica {
        id: ReplicaId,
        volume: Name,
    },
    /// An orphan without a record, which may use any volume.
    Unknown {
        id: ReplicaId,
    },
}

impl fmt::Display for OtherWriter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            OtherWriter::Replica { id, volume } => {
                write!(f, "waiting until replica {id} has stopped, which still uses volume {volume}")
            }
            OtherWriter::Unknown { id } => {
                write!(f, "waiting until the unknown replica {id} is killed, which may use the same volumes")
            }
        }
    }
}

/// The results of a step besides the changed state.
#[derive(Debug, Default)]
pub(super) struct Effects {
    pub(super) actions: Vec<Action>,
    pub(super) exits: Vec<ContainerExit>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Prepare,
    /// Keep the sandbox, but start no container.
    Hold,
    /// Change from prepared to running.
    Launch,
    /// Start, supervise and restart containers.
    Run,
    /// The replica has completed or failed: stop its remaining containers, but keep their files.
    EndRemaining,
    /// Enter the phase `Stopping`.
    BeginStop,
    /// Stop the containers, then clean up.
    Remove,
    Nothing,
}

/// The table of transitions: returns the next step for a replica in this phase.
fn next_step(phase: Phase, desired: Desired) -> Step {
    match (phase, desired) {
        (Phase::Assigned | Phase::Preparing, Desired::Prepared | Desired::Running) => Step::Prepare,
        (Phase::Prepared, Desired::Prepared) => Step::Hold,
        (Phase::Prepared, Desired::Running) => Step::Launch,
        (Phase::Running, Desired::Prepared | Desired::Running) => Step::Run,
        (Phase::Assigned | Phase::Preparing | Phase::Prepared | Phase::Running, Desired::Stopped) => {
            Step::BeginStop
        }
        // This includes an interrupted shutdown: it is completed first, then the replica is reset.
        (Phase::Stopping, Desired::Prepared | Desired::Running | Desired::Stopped) => Step::Remove,
        (Phase::Completed | Phase::Failed, Desired::Prepared | Desired::Running) => Step::EndRemaining,
        (Phase::Completed | Phase::Failed, Desired::Stopped) => Step::Remove,
        (Phase::Removed, Desired::Prepared | Desired::Running | Desired::Stopped) => Step::Nothing,
    }
}

/// Returns the next step while the agent shuts down or the lease has expired. Everything stops, and clean replicas stay
/// unchanged until the next start.
fn next_step_while_ending(phase: Phase) -> Step {
    match phase {
        Phase::Preparing | Phase::Prepared | Phase::Running => Step::BeginStop,
        Phase::Stopping | Phase::Completed | Phase::Failed => Step::Remove,
        Phase::Assigned | Phase::Removed => Step::Nothing,
    }
}

impl Replica {
    pub(super) fn new(record: Record) -> Replica {
        let live = record.containers.iter().map(|_| Live::default()).collect();
        Replica {
            ordered_restriction: record.assignment.restriction.clone(),
            record,
            live,
            sandbox: Sandbox::Missing(Attempts::Idle),
            registration: Registration::Absent,
            is_listed: false,
            is_server: false,
            stop_signal: SIGTERM,
            routed_host: None,
            drain: Drain::NotRequested,
            has_proxy_requests: false,
            cleaning: Attempts::Idle,
            cleaning_keeps_volumes: false,
            freezing: Attempts::Idle,
            hooks: Hooks::default(),
            sleeper: Sleeper::default(),
            gauge: Gauge::default(),
            is_frozen: None,
            unchanged_volumes: Vec::new(),
            unchanged_until_stop: Vec::new(),
            permission: RunPermission::Allowed,
            permission_changes_at: None,
            other_writer: None,
            policies_serial: None,
            awaits_policies: false,
            attached_at: None,
            last_balanced: None,
            saved: None,
            reported: None,
        }
    }

    pub(super) fn id(&self) -> ReplicaId {
        self.record.id()
    }

    pub(super) fn spec(&self, index: usize) -> &ContainerSpec {
        let template = &self.record.assignment.template;
        match self.role(index) {
            Role::Init => &template.init[index],
            Role::Sidecar => &template.sidecars[index - template.init.len()],
            Role::Main => &template.main,
        }
    }

    pub(super) fn role(&self, index: usize) -> Role {
        let template = &self.record.assignment.template;
        if index < template.init.len() {
            Role::Init
        } else if index < template.init.len() + template.sidecars.len() {
            Role::Sidecar
        } else {
            Role::Main
        }
    }

    /// Returns the id of the current attempt of a container.
    pub(super) fn container_id(&self, index: usize) -> ContainerId {
        let attempt = self.record.containers[index].attempt;
        ContainerId { replica: self.id(), container: self.spec(index).name.clone(), attempt }
    }

    /// Returns the index of the container if `id` is its current attempt.
    pub(super) fn index_of(&self, id: &ContainerId) -> Option<usize> {
        let index =
            self.record.assignment.template.containers().position(|spec| spec.name == id.container)?;
        (self.record.containers[index].attempt == id.attempt).then_some(index)
    }

    pub(super) fn address(&self) -> Option<Ipv4Addr> {
        match self.sandbox {
            Sandbox::Ready(address) => Some(address),
            Sandbox::Missing(_) => None,
        }
    }

    /// Returns how others reach the service over IPv6. The containers of a replica share its ports.
    pub(super) fn ipv6(&self) -> Option<ObservedIpv6> {
        let before_sleep = self.sleeper.ipv6.as_ref().filter(|_| self.record.sleep != Sleep::Awake);
        let seen = before_sleep.or_else(|| self.live.iter().find_map(|live| live.ipv6.as_ref()))?;
        let ports = self.record.assignment.template.ports.iter().map(|port| (port.protocol, port.port));
        let ports = ports.filter(|port| seen.ports.contains(port)).collect();
        Some(ObservedIpv6 { address: seen.address, ports })
    }

    pub(super) fn balance_state(&self) -> BalanceState {
        BalanceState {
            revision: self.record.listed_revision,
            publishes: self.record.phase < Phase::Removed,
            has_started: self.record.phase >= Phase::Running,
            serves: self.record.ready_since.is_some() && self.address().is_some(),
            fallback: self.fallback(),
            is_primary: self.record.is_primary,
            address: self.address().filter(|_| self.record.phase < Phase::Stopping),
            ipv6: self.ipv6(),
            requests_drain: self.drain == Drain::Requested,
        }
    }

    /// Whether no container may start yet.
    pub(super) fn is_held(&self) -> bool {
        self.other_writer.is_some() || self.awaits_policies
    }

    pub(super) fn needs_lease(&self) -> bool {
        self.record.assignment.template.lease_extension().is_some()
    }

    /// Brings the replica as close to its desired state as is possible now. `shutdown` stops every replica.
    pub(super) fn step(
        &mut self,
        now: Timestamp,
        shutdown: Option<ShutdownReason>,
        lease: Lease,
        out: &mut Effects,
    ) {
        let lease =
            self.record.assignment.template.lease_extension().map(|extension| lease.extended(extension));
        let expired = lease.and_then(|lease| lease.expired(now));
        self.permission =
            expired.or(shutdown.map(RunPermission::ShuttingDown)).unwrap_or(RunPermission::Allowed);
        self.permission_changes_at = lease.and_then(|lease| lease.next_change(now));
        if self.permission.requires_stop() || self.record.dropped {
            self.record.end_finishing(now);
        }
        self.interrupt_attempt(now);
        self.order_restriction(out);
        loop {
            self.follow_instruction(now, out);
            let phase = self.record.phase;
            let step = match self.permission.requires_stop() {
                true => next_step_while_ending(phase),
                false => next_step(phase, self.record.assignment.desired),
            };
            match step {
                Step::Prepare => self.prepare(now, out),
                Step::Hold => {
                    self.sandbox_is_ready(now, out);
                }
                Step::Launch if self.is_held() || self.is_halted() => {
                    self.sandbox_is_ready(now, out);
                }
                Step::Launch => self.record.phase = Phase::Running,
                Step::Run => self.run(now, out),
                // A cleanup that began without a lease has failed, and is completed under the new one.
                Step::EndRemaining if self.cleaning.last_error().is_some() => self.remove(now, out),
                Step::EndRemaining => {
                    if self.is_drained(now) {
                        self.end_containers(now, out);
                    }
                }
                Step::BeginStop => {
                    if phase == Phase::Running && self.owes_wake(now) {
                        self.run(now, out);
                    }
                    if self.record.phase == phase && !(phase == Phase::Running && self.owes_wake(now)) {
                        self.begin_stop(now);
                    }
                }
                Step::Remove => self.remove(now, out),
                Step::Nothing => {}
            }
            if self.record.phase == phase {
                break;
            }
        }
        if matches!(self.record.phase, Phase::Completed | Phase::Failed) {
            self.end_sleep();
        }
        self.settle_readiness(now);
        self.order_measurements(now, out);
        self.order_gate(now, out);
        // The role ends with the program that has claimed it.
        let main = self.record.containers.last().map(|main| main.stage);
        self.record.is_primary &= matches!(main, Some(ContainerStage::Running { .. }));
    }

    fn prepare(&mut self, now: Timestamp, out: &mut Effects) {
        self.record.phase = Phase::Preparing;
        if self.sandbox_is_ready(now, out) {
            self.record.phase = Phase::Prepared;
        }
    }

    /// Returns whether the sandbox exists. Requests it otherwise.
    pub(super) fn sandbox_is_ready(&mut self, now: Timestamp, out: &mut Effects) -> bool {
        match &mut self.sandbox {
            Sandbox::Ready(_) => true,
            Sandbox::Missing(attempts) => {
                if attempts.begin(now) {
                    let (assignment, address) = (self.record.assignment.clone(), self.record.address);
                    out.actions.push(Action::Prepare { assignment, address });
                }
                false
            }
        }
    }

    pub(super) fn prepared(&mut self, now: Timestamp, result: Result<Prepared, ActionError>) {
        let Sandbox::Missing(attempts) = &mut self.sandbox else { return };
        match result {
            Ok(Prepared { address, image_probes, stop_signal }) => {
                self.stop_signal = stop_signal;
                for (container, check) in self.record.containers.iter_mut().zip(image_probes) {
                    let (probe, timing) = check.unzip();
                    (container.image_probe, container.image_timing) = (probe, timing.unwrap_or_default());
                }
                self.sandbox = Sandbox::Ready(address);
                self.sleeper.forget_gate();
                self.record.address = Some(address);
                self.record.timeline.image_ready.get_or_insert(now);
            }
            Err(ActionError { reason, fault: Fault::Node }) => attempts.failed(now, reason),
            // The replica ran here before, so the missing part may come back, for example a file system that is mounted
            // late.
            Err(ActionError { reason, .. }) if self.record.timeline.started.is_some() => {
                attempts.failed(now, reason);
            }
            Err(ActionError { reason, fault: Fault::Replica }) => {
                *attempts = Attempts::Idle;
                if self.record.phase < Phase::Stopping {
                    self.fail(format!("cannot be prepared: {reason}"));
                }
            }
        }
    }

    pub(super) fn fail(&mut self, reason: String) {
        self.record.phase = Phase::Failed;
        self.record.failure = Some(reason);
    }

    /// Updates readiness, which load balancers and rollouts use: all containers that should run do, and no readiness
    /// probe fails.
    fn settle_readiness(&mut self, now: Timestamp) {
        let is_up = self.record.sleep == Sleep::Awake && self.containers_are_ready();
        let ready =
            self.record.phase == Phase::Running && !self.is_attempt() && (is_up || self.holds_connections());
        if let Some(main) = self.live.last_mut().filter(|_| is_up) {
            main.first_ready.get_or_insert(now);
        }
        if !ready {
            self.record.end_readiness(now);
        } else if self.record.ready_since.is_none() {
            self.drain = Drain::NotRequested;
            self.record.ready_since = Some(now);
            self.record.timeline.ready.get_or_insert(now);
        }
    }

    pub(super) fn containers_are_ready(&self) -> bool {
        self.record.containers.iter().zip(&self.live).all(|(container, live)| match container.stage {
            ContainerStage::Running { ready, .. } => {
                let is_starting = live.awaited.is_some() || matches!(live.hooks, HookState::Running(_));
                ready && !is_starting && live.pending_end.is_none() && live.ending.is_none()
            }
            // Init containers that succeeded, and sidecars that ended successfully under a restart policy that allows
            // it.
            ContainerStage::Ended => true,
            ContainerStage::Waiting | ContainerStage::Starting | ContainerStage::BackingOff { .. } => false,
        })
    }

    /// Returns the next time at which the replica needs a step without an event.
    pub(super) fn wake(&self) -> Option<Timestamp> {
        let sandbox = match &self.sandbox {
            Sandbox::Missing(attempts) if self.record.phase < Phase::Stopping => attempts.wake(),
            Sandbox::Missing(_) | Sandbox::Ready(_) => None,
        };
        // Running containers without a pending end do not wait for the drain.
        let is_awaited = |live: &Live| live.pending_end.is_some();
        let drain = match self.drain {
            _ if self.record.phase == Phase::Running
                && self.record.assignment.desired != Desired::Stopped
                && (self.is_halted() || !self.live.iter().any(is_awaited)) =>
            {
                None
            }
            Drain::Ordered { deadline, .. } => Some(deadline),
            Drain::Settling { until } => Some(until),
            Drain::NotRequested | Drain::Requested | Drain::AwaitsProxy | Drain::Complete => None,
        };
        let containers = (0..self.live.len()).filter_map(|index| self.container_wake(index));
        let freezes = self.record.phase == Phase::Running && self.pending_instruction().is_some();
        let others = [
            self.cleaning.wake(),
            self.freezing.wake().filter(|_| freezes),
            self.permission_changes_at,
            self.attempt_wake(),
            self.sleep_wake(),
            self.measurement_wake(),
        ]
        .into_iter()
        .flatten();
        containers.chain(sandbox).chain(drain).chain(others).min()
    }
}
