//! The actions that the core requests from the rest of the agent.
//!
//! The order of the actions matters. A list returned by [`super::Core::handle`] has at most one [`Action::Save`], in
//! first place. It must be durable before any action of the same list for which [`Action::waits_for_save`] is true, and
//! before the save of any later list. Actions of one replica are executed in the order in which they were returned,
//! across all lists; actions of different replicas may run in parallel.

use std::{
    collections::BTreeMap,
    fmt,
    net::{Ipv4Addr, SocketAddrV4},
    sync::Arc,
};

use model::{
    Assignment, Directory, Exit, Hook, HookKind, ImageRef, Load, Millis, Name, Observed, Phase, ReplicaId,
    ServiceKey, Slot, Stop,
};

use subnet::Policies;

use crate::{
    endpoints::ServiceEndpoints, event::ProbeKind, id::ContainerId, published::Published, record::Record,
};

#[derive(Clone, Debug, PartialEq)]
pub enum Action {
    /// Write the changes to the ledger, durably.
    Save(Vec<Change>),
    /// Store the directory, connect the overlay network with its nodes, enforce the network policies, and replace all
    /// published ports with `ports`, and the names and virtual addresses with those of `services`. Answered by
    /// `Balanced` when all of this is in effect.
    Balance {
        serial: u64,
        ports: Vec<Published>,
        services: Arc<BTreeMap<ServiceKey, ServiceEndpoints>>,
        directory: Arc<Directory>,
        /// `None` keeps the policies in force.
        policies: Option<Arc<Policies>>,
    },
    /// Check the images and create the sandbox, at `address` if the replica had one before. Idempotent. Answered by
    /// `Prepared`.
    Prepare {
        assignment: Assignment,
        address: Option<Ipv4Addr>,
    },
    /// Start a container. Answered by `Started`, and later by `Exited` if the start succeeded.
    StartContainer {
        id: ContainerId,
        assignment: Assignment,
        address: Ipv4Addr,
    },
    /// Apply the changed restriction to the sandbox, if that exists.
    Restrict {
        replica: ReplicaId,
        restriction: Option<Arc<model::Restriction>>,
    },
    /// Run these commands in order, until one fails. Answered by `HooksEnded`. Later actions do not wait for that.
    RunHooks {
        id: ContainerId,
        kind: HookKind,
        hooks: Vec<Hook>,
    },
    /// Send the stop signal. `SignalObserved` may follow.
    Signal {
        id: ContainerId,
        signal: StopSignal,
        grace: model::Millis,
        /// The time for which the entrypoint may go on preparing, so that its commands get no signal.
        preparation: model::Millis,
    },
    /// Send a signal to the program, which does not have to end.
    Notify {
        id: ContainerId,
        signal: u8,
    },
    /// Freeze or thaw all processes of these containers. Idempotent. Answered by `Frozen`.
    Freeze {
        replica: ReplicaId,
        containers: Vec<ContainerId>,
        is_frozen: bool,
    },
    /// Kill all processes of the container.
    Kill {
        id: ContainerId,
    },
    /// Run a probe once. Always answered by `Probed`, at the latest after the timeout.
    Probe {
        id: ContainerId,
        kind: ProbeKind,
        target: ProbeTarget,
        timeout: Millis,
    },
    /// Delete the runtime's exit record of an attempt whose exit is saved. Its writable layer is deleted too, or passes
    /// to the next attempt.
    Discard {
        id: ContainerId,
        keeps_files: bool,
    },
    /// Delete the containers, snapshots, sandbox and directories of a replica. Answered by `Cleaned`. The logs of
    /// an attempt that `has_failed` are kept longer.
    Clean {
        replica: ReplicaId,
        service: Option<ServiceKey>,
        volumes: Volumes,
        has_failed: bool,
    },
    /// Report the observed state of these replicas to the control plane.
    Report(Vec<Observed>),
    /// Report container exits to the control plane, which lists them as events for users.
    Exits(Vec<ContainerExit>),
    /// Tell the control plane that the directory of this version is in effect.
    ConfirmDirectory {
        version: u64,
    },
    /// Open a new session, which starts with all assignments, because an increment is missing.
    ReopenSession,
    /// Waits for a condition for a limited time, and then reports `Awaited`.
    Await {
        id: ContainerId,
        condition: Condition,
    },
    /// Read the counters of these running containers, and with `may_sleep` look for clients. Answered by `Sampled`.
    Sample {
        replica: ReplicaId,
        containers: Vec<ContainerId>,
        may_sleep: bool,
    },
    /// Run the command that measures the load of a service. Answered by `Measured`. The restriction of the role `ci`
    /// has to be in effect first, because the command is not part of the template.
    Measure {
        id: ContainerId,
        command: Vec<String>,
        is_restricted: bool,
    },
    ReportLoad(Load),
    /// Close or open the gate of a sandbox. Idempotent. Answered by `Gated`.
    Gate {
        replica: ReplicaId,
        order: GateOrder,
    },
}

/// A closed gate holds new connections, and reports them as `Knocked`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GateOrder {
    /// Leave it open if the replica has a client, or has had one since the last sample.
    CloseIfUnused,
    Close,
    /// Also deliver the held connections.
    Open,
}

/// A state of the sockets of a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    /// A TCP port is open to callers.
    Listening,
    /// The requests that are pending now have been answered.
    Answered,
    /// The ports for which the gate holds connections are open again.
    Reopened,
    /// The same, and the processes have finished their start. Some programs listen before they serve.
    Settled,
}

/// The default stop signal.
pub const SIGTERM: u8 = 15;

/// Whether cleaning a replica also removes the data in volumes that its images declare.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Volumes {
    Removed,
    /// The replica will start again and needs its data.
    Kept,
    /// The data is copied to the [`Assignment::inheriting_volumes`] first.
    HandedOver(Box<Assignment>),
}

impl Action {
    /// Whether the action must wait until the save of its list is durable.
    ///
    /// True for actions that must not run twice, or whose effect a restarted agent could not detect. An agent that
    /// restarts simply repeats the others.
    pub fn waits_for_save(&self) -> bool {
        match self {
            Action::Probe { .. } | Action::ConfirmDirectory { .. } | Action::ReopenSession => false,
            Action::Sample { .. } | Action::Measure { .. } | Action::ReportLoad(_) => false,
            // Clients wait for an opening, and the next agent closes the gate again if its ledger says so.
            Action::Gate { order, .. } => *order != GateOrder::Open,
            // The control plane replaces a replica that has failed, so the next agent must not start it.
            Action::Report(all) => all.iter().any(|observed| observed.phase == Phase::Failed),
            // The saved record keeps a registered endpoint in the load balancer when the agent restarts.
            Action::Balance { .. }
            | Action::Save(_)
            | Action::Prepare { .. }
            | Action::StartContainer { .. }
            | Action::Restrict { .. }
            | Action::Await { .. }
            | Action::RunHooks { .. }
            | Action::Signal { .. }
            | Action::Notify { .. }
            | Action::Freeze { .. }
            | Action::Kill { .. }
            | Action::Discard { .. }
            | Action::Clean { .. }
            | Action::Exits(_) => true,
        }
    }
}

/// A change of one ledger entry.
#[derive(Clone, Debug, PartialEq)]
pub enum Change {
    Put(Box<Record>),
    Forget(ReplicaId),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StopSignal {
    Number(u8),
    /// The stop signal from the image's config, or SIGTERM if it has none.
    OfImage(ImageRef),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProbeTarget {
    /// `host` is that of a route of the service.
    Http {
        address: SocketAddrV4,
        path: String,
        host: Option<model::HostName>,
    },
    Tcp {
        address: SocketAddrV4,
    },
    Exec {
        command: Vec<String>,
    },
}

/// The exit of a container, whether or not it was told to stop.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContainerExit {
    pub replica: ReplicaId,
    pub service: ServiceKey,
    pub slot: Slot,
    pub container: Name,
    pub exit: Exit,
    /// The number of restarts before this exit.
    pub restarts: u32,
    /// `None` if the container ended by itself.
    pub stop: Option<Stop>,
}

impl fmt::Display for Action {
    /// Formats the action as one line for logs and tests. Reports show only the replica and its phase.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Action::Save(changes) => {
                f.write_str("save")?;
                changes.iter().try_for_each(|change| match change {
                    Change::Put(record) => write!(f, " {}", record.id()),
                    Change::Forget(replica) => write!(f, " -{replica}"),
                })
            }
            Action::Balance { serial, ports, services: _, directory: _, policies: _ } => {
                write!(f, "balance #{serial}")?;
                ports.iter().try_for_each(|port| write!(f, " {port}"))
            }
            Action::Prepare { assignment, address } => {
                write!(f, "prepare {}", assignment.replica)?;
                address.map_or(Ok(()), |address| write!(f, " at {address}"))
            }
            Action::StartContainer { id, .. } => write!(f, "start {id}"),
            Action::Signal { id, signal, .. } => write!(f, "signal {id} {signal}"),
            Action::RunHooks { id, kind, .. } => write!(f, "run {kind} of {id}"),
            Action::Kill { id } => write!(f, "kill {id}"),
            Action::Probe { id, kind, target, timeout } => {
                write!(f, "probe {id} {} {target} within {timeout}", kind.as_str())
            }
            Action::Restrict { replica, restriction: Some(_) } => write!(f, "restrict {replica}"),
            Action::Await { id, condition } => write!(f, "await {condition:?} of {id}"),
            Action::Restrict { replica, restriction: None } => write!(f, "lift the restriction of {replica}"),
            Action::Notify { id, signal } => write!(f, "notify {id} {signal}"),
            Action::Freeze { replica, is_frozen: true, .. } => write!(f, "freeze {replica}"),
            Action::Freeze { replica, is_frozen: false, .. } => write!(f, "thaw {replica}"),
            Action::Discard { id, keeps_files: false } => write!(f, "discard {id}"),
            Action::Discard { id, keeps_files: true } => write!(f, "discard {id} except files"),
            Action::Clean { replica, volumes: Volumes::Removed, .. } => write!(f, "clean {replica}"),
            Action::Clean { replica, volumes: Volumes::HandedOver(_), .. } => {
                write!(f, "clean {replica}, and hand over its volumes")
            }
            Action::Clean { replica, volumes: Volumes::Kept, .. } => {
                write!(f, "clean {replica} except volumes")
            }
            Action::Report(all) => {
                f.write_str("report")?;
                all.iter().try_for_each(|one| write!(f, " {} {}", one.replica, one.phase.as_str()))
            }
            Action::Exits(exits) => {
                f.write_str("exits")?;
                exits.iter().try_for_each(|e| {
                    write!(f, " {}.{}: {}", e.replica, e.container, e.exit.cause)?;
                    match e.stop {
                        None => write!(f, " (restarts {})", e.restarts),
                        Some(Stop { took, killed: false, .. }) => write!(f, " (stopped within {took})"),
                        Some(Stop { took, ignored_signal: true, .. }) => {
                            write!(f, " (ignored its signal, killed after {took})")
                        }
                        Some(Stop { took, killed: true, .. }) => write!(f, " (killed after {took})"),
                    }
                })
            }
            Action::Sample { replica, .. } => write!(f, "sample {replica}"),
            Action::Measure { id, .. } => write!(f, "measure in {id}"),
            Action::ReportLoad(Load { service, thousandths, .. }) => {
                write!(f, "load of {service}: {thousandths:?}")
            }
            Action::Gate { replica, order } => write!(f, "gate {replica}: {order:?}"),
            Action::ConfirmDirectory { version } => write!(f, "confirm directory {version}"),
            Action::ReopenSession => f.write_str("reopen session"),
        }
    }
}

impl fmt::Display for StopSignal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            StopSignal::Number(number) => write!(f, "{number}"),
            StopSignal::OfImage(_) => f.write_str("of image"),
        }
    }
}

impl fmt::Display for ProbeTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ProbeTarget::Http { address, path, .. } => write!(f, "http://{address}{path}"),
            ProbeTarget::Tcp { address } => write!(f, "tcp {address}"),
            ProbeTarget::Exec { command } => write!(f, "exec {command:?}"),
        }
    }
}
