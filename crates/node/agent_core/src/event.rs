//! The events that the core handles.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{Ipv4Addr, SocketAddr},
};

use model::{
    Bytes, Directory, DirectoryUpdate, Dispatch, Exit, ExitCause, LimitHits, NodeId, ObservedIpv6, Probe,
    ReplicaId, Timestamp,
};

use crate::{id::ContainerId, record::Record};

#[derive(Clone, Debug)]
pub enum Event {
    /// The records in the ledger. Always the first event, and sent once.
    LedgerRestored(Vec<Record>),
    /// The containers and sandboxes on the host. Sent once, after `LedgerRestored`; the core changes nothing before it.
    HostInspected(Inventory),
    /// New assignments from the control plane.
    Assigned(Dispatch),
    /// The directory that an earlier agent stored. Replicas of this node continue without it.
    DirectoryRestored(Directory),
    /// A change of the directory, from the control plane.
    DirectoryUpdated(DirectoryUpdate),
    /// The complete set of nodes that have endpoints and do not answer this host.
    NodesUnreachable(BTreeSet<NodeId>),
    /// The complete set of replicas of this node whose stops the leader holds back while their requests drain.
    Leaving(BTreeSet<Ipv4Addr>),
    /// A leader extended the lease. Until then this node may run replicas with `onPartition: stop`.
    LeaseRenewed { until: Timestamp },
    /// The result of `Prepare`.
    Prepared { replica: ReplicaId, result: Result<Prepared, ActionError> },
    /// The result of `StartContainer`.
    Started { id: ContainerId, result: Result<Started, ActionError> },
    /// The first process of a container ended, and with it all others inside.
    Exited { id: ContainerId, exit: Exit },
    /// The effect of `Signal` has changed. It is [`SignalEffect::Handled`] before the first such event.
    SignalObserved { id: ContainerId, effect: SignalEffect },
    /// The number of times that a running container has reached its resource limits.
    LimitHits { id: ContainerId, reached: LimitHits },
    /// The amount of data that a running container has written outside its mounts and volumes.
    StorageMeasured { id: ContainerId, written: Bytes },
    /// See [`model::Observed::unchanged_volumes`]. A program such as Redis changes those in `until_stop` when it stops.
    VolumesCompared { replica: ReplicaId, unchanged: Vec<model::Name>, until_stop: Vec<model::Name> },
    /// How others reach the replica of a running container over IPv6, with all ports that are open.
    Ipv6Observed { id: ContainerId, ipv6: ObservedIpv6 },
    /// The listening ports of a running container have changed.
    PortsObserved { id: ContainerId, ports: Ports },
    /// The result of `Await`: the condition holds, or its time is over.
    Awaited { id: ContainerId },
    /// The result of `Sample`; `None` after a failure.
    Sampled { replica: ReplicaId, sample: Option<Sample> },
    /// The result of `Measure`, in thousandths.
    Measured { replica: ReplicaId, result: Result<u64, String> },
    /// The result of `Gate`.
    Gated { replica: ReplicaId, result: Result<GateState, String> },
    /// A closed gate holds a connection, or a user wants to run a command in the replica.
    Knocked { replica: ReplicaId },
    /// The result of `RunHooks`.
    HooksEnded { id: ContainerId, kind: model::HookKind, result: Result<(), String> },
    /// The result of `Probe`.
    Probed { id: ContainerId, kind: ProbeKind, result: Result<(), ProbeFailure> },
    /// The result of `Freeze`: whether the containers are frozen now, or the reason of a failure.
    Frozen { replica: ReplicaId, result: Result<bool, String> },
    /// A client supplies the command of an attached attempt, as [`super::Core::check_attach`] has allowed.
    Attached { replica: ReplicaId },
    /// The command of an attached attempt has ended. `cause` is `None` if its connection ended first.
    Detached { replica: ReplicaId, cause: Option<ExitCause> },
    /// The `Balance` order with this serial number is in effect.
    Balanced { serial: u64 },
    /// The replicas that have left the proxy of this node, and whose stops have to wait for its requests. It precedes
    /// the `Balanced` of the order that removes them.
    ProxyDraining(BTreeSet<Ipv4Addr>),
    /// The result of `Clean`, or the reason why something remains.
    Cleaned { replica: ReplicaId, result: Result<(), String> },
    /// The time of [`super::Core::next_wake`] has come.
    Wake,
    /// Stop all containers and clean up, but keep the desired state, so that the replicas start again with the next
    /// agent.
    Shutdown(ShutdownReason),
}

/// The reason to stop everything on the host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShutdownReason {
    /// Only the agent ends, and must leave nothing behind.
    Agent,
    /// The host shuts down. The control plane is informed, so that other nodes send no more connections here.
    Host,
    /// Wharf is removed from the host. The control plane is informed as well.
    Program,
}

impl ShutdownReason {
    /// Whether the control plane is informed.
    pub(super) fn is_reported(self) -> bool {
        match self {
            ShutdownReason::Agent => false,
            ShutdownReason::Host | ShutdownReason::Program => true,
        }
    }
}

/// The counters of a replica's containers, in microseconds of processor time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Sample {
    pub cpu_us: u64,
    /// Without the times in which a command of wharf ran there.
    pub work_us: u64,
    /// Whether it has had a connection or a user's command since the previous sample.
    pub has_clients: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GateState {
    Open,
    Closed,
}

/// How the programs of a container have taken the stop signal so far.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SignalEffect {
    Handled,
    /// No program shows a sign of handling it.
    Ignored,
    /// They have not got it yet, because a shell may be preparing their start.
    Withheld,
}

/// The listening ports of a replica.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Ports {
    /// Whether callers can reach any TCP port.
    pub is_any_open: bool,
    /// The expected TCP ports that they cannot reach.
    pub closed: Vec<u16>,
    /// The expected ports that are open on the loopback interface only.
    pub loopback_only: Vec<SocketAddr>,
}

impl Event {
    /// Whether the event can change the wake time of replicas that it does not name.
    pub(super) fn concerns_all(&self) -> bool {
        match self {
            Event::LedgerRestored(_)
            | Event::HostInspected(_)
            | Event::Assigned(_)
            | Event::DirectoryRestored(_)
            | Event::DirectoryUpdated(_)
            | Event::NodesUnreachable(_)
            | Event::Leaving(_)
            | Event::LeaseRenewed { .. }
            | Event::Balanced { .. }
            | Event::ProxyDraining(_)
            | Event::Shutdown(_) => true,
            Event::Prepared { .. }
            | Event::Started { .. }
            | Event::Exited { .. }
            | Event::SignalObserved { .. }
            | Event::LimitHits { .. }
            | Event::StorageMeasured { .. }
            | Event::VolumesCompared { .. }
            | Event::Ipv6Observed { .. }
            | Event::PortsObserved { .. }
            | Event::Awaited { .. }
            | Event::Sampled { .. }
            | Event::Measured { .. }
            | Event::Gated { .. }
            | Event::Knocked { .. }
            | Event::HooksEnded { .. }
            | Event::Probed { .. }
            | Event::Frozen { .. }
            | Event::Attached { .. }
            | Event::Detached { .. }
            | Event::Cleaned { .. }
            | Event::Wake => false,
        }
    }

    /// Returns a name for logs. The event itself must not be logged, because assignments contain secrets in environment
    /// variables.
    pub fn name(&self) -> &'static str {
        match self {
            Event::LedgerRestored(_) => "ledger restored",
            Event::HostInspected(_) => "host inspected",
            Event::Assigned(_) => "assigned",
            Event::DirectoryRestored(_) => "directory restored",
            Event::DirectoryUpdated(_) => "directory updated",
            Event::NodesUnreachable(_) => "nodes unreachable",
            Event::Leaving(_) => "leaving",
            Event::LeaseRenewed { .. } => "lease renewed",
            Event::Prepared { .. } => "prepared",
            Event::Started { .. } => "started",
            Event::Exited { .. } => "exited",
            Event::SignalObserved { .. } => "signal observed",
            Event::LimitHits { .. } => "limits reached",
            Event::StorageMeasured { .. } => "storage measured",
            Event::VolumesCompared { .. } => "volumes compared",
            Event::Ipv6Observed { .. } => "IPv6 observed",
            Event::PortsObserved { .. } => "ports observed",
            Event::Awaited { .. } => "awaited",
            Event::Sampled { .. } => "sampled",
            Event::Measured { .. } => "measured",
            Event::Gated { .. } => "gated",
            Event::Knocked { .. } => "knocked",
            Event::HooksEnded { .. } => "hooks ended",
            Event::Probed { .. } => "probed",
            Event::Frozen { .. } => "frozen",
            Event::Attached { .. } => "attached",
            Event::Detached { .. } => "detached",
            Event::Balanced { .. } => "balanced",
            Event::ProxyDraining(_) => "proxy draining",
            Event::Cleaned { .. } => "cleaned",
            Event::Wake => "wake",
            Event::Shutdown(_) => "shutdown",
        }
    }
}

/// The result of preparing a replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Prepared {
    pub address: Ipv4Addr,
    /// The health checks that the images declare, in the order of [`model::ReplicaTemplate::containers`].
    pub image_probes: Vec<Option<(Probe, model::CheckTiming)>>,
    /// The stop signal of the main container, which its image may have chosen.
    pub stop_signal: u8,
}

/// The first process of a container.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Started {
    /// The process id on the host.
    pub pid: u32,
    /// `None` if it is unknown. The time of the event would be later than the first log lines.
    pub at: Option<Timestamp>,
}

/// The failure of an action.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct ActionError {
    /// A description for users.
    pub reason: String,
    pub fault: Fault,
}

/// The cause of a failure. Only failures of the replica count against it, and can roll back its service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The node, for example a full disk or too few file descriptors. The action is retried after a pause.
    Node,
    /// The replica, for example a missing image, a missing program or a refused probe.
    Replica,
}

impl ActionError {
    pub fn of_node(reason: impl Into<String>) -> ActionError {
        ActionError { reason: reason.into(), fault: Fault::Node }
    }

    pub fn of_replica(reason: impl Into<String>) -> ActionError {
        ActionError { reason: reason.into(), fault: Fault::Replica }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProbeFailure {
    pub error: ActionError,
    /// Whether the probe had no result within its timeout.
    pub is_late: bool,
    /// Whether its command, or one that this calls, does not exist or cannot be executed.
    pub is_missing: bool,
    /// Set after a timeout, unless the replica shares the network of its host.
    pub connections: Option<Connections>,
    /// The sockets among them whose request has no answer yet.
    pub waiting: BTreeSet<u32>,
    /// Whether the container has used a processor while the probe waited.
    pub computes: bool,
    /// See [`model::FailedCheck::output`].
    pub output: String,
}

/// The TCP connections of a replica's callers, by socket: the number of segments that the program has sent, or `None` if
/// it has closed the connection.
pub(crate) type Connections = BTreeMap<u32, Option<u32>>;

impl From<ActionError> for ProbeFailure {
    fn from(error: ActionError) -> ProbeFailure {
        ProbeFailure {
            error,
            is_late: false,
            is_missing: false,
            connections: None,
            waiting: BTreeSet::new(),
            computes: false,
            output: String::new(),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ProbeKind {
    Startup,
    Readiness,
    Liveness,
    Primary,
}

impl ProbeKind {
    pub const ALL: [ProbeKind; 4] =
        [ProbeKind::Startup, ProbeKind::Readiness, ProbeKind::Liveness, ProbeKind::Primary];

    pub fn as_str(self) -> &'static str {
        match self {
            ProbeKind::Startup => "startup",
            ProbeKind::Readiness => "readiness",
            ProbeKind::Liveness => "liveness",
            ProbeKind::Primary => "primary",
        }
    }
}

/// The remains of an earlier agent on this host.
#[derive(Clone, Debug, Default)]
pub struct Inventory {
    pub containers: Vec<(ContainerId, ContainerStatus)>,
    /// Replicas that have a network namespace, files or snapshots.
    pub sandboxes: BTreeSet<ReplicaId>,
    /// How others reach replicas over IPv6.
    pub ipv6: BTreeMap<ReplicaId, ObservedIpv6>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ContainerStatus {
    Running { pid: u32, since: Timestamp },
    Exited(Exit),
}
