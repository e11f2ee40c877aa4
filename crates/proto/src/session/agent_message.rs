//! Messages from agents to servers. Only the outer layers use these types; the pure state machines have their own.

use model::{
    Bytes, Event, EventKind, Exit, FeatureLevel, HostTrust, MilliCpu, Name, NodeId, NodeImage, NodeInfo,
    Observed, ProxyReport, ReplicaId, ServiceKey, Slot, Stop, Timestamp, TunnelKey, Usage, VolumeInventory,
    VolumeReport,
};

use crate::{
    directory,
    error::{DecodeError, Within},
    field, table, trust,
    v1::{self, agent_message::Message},
};

/// A message from an agent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AgentMessage {
    /// The first message of a session. Occurs only once.
    Hello(Hello),
    Report(Report),
    /// All images on the node.
    Images(Vec<NodeImage>),
    /// A heartbeat. The number grows with each heartbeat of a session.
    Heartbeat {
        number: u64,
        usage: Option<Usage>,
    },
    /// The agent has durably stored all assignments up to this sequence number.
    Acknowledged {
        sequence: u64,
    },
    /// The host's trust bundle and the CA of its certificate, as needed during a CA rotation.
    TrustReport(NodeId, HostTrust),
    /// Replaces `Hello` if the agent has no subnet yet: see [`crate::PROTOCOL_VERSION`].
    Introduction {
        protocol_version: u64,
        node: NodeInfo,
    },
    /// The node uses this version of the directory.
    DirectoryApplied {
        version: u64,
    },
    /// The state of the node's work for volumes.
    Volumes(VolumeReport),
    Proxy(ProxyReport),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hello {
    /// See [`crate::PROTOCOL_VERSION`].
    pub protocol_version: u64,
    pub node: NodeInfo,
    /// All replicas on the node. Replicas that are not listed do not exist there.
    pub observed: Vec<Observed>,
    pub images: Vec<NodeImage>,
    /// The feature level of the agent.
    pub level: FeatureLevel,
    /// The agent's time when it sent the message. All times in the message are from this clock. `None` for older
    /// agents.
    pub sent_at: Option<Timestamp>,
    /// `None` if the node cannot encrypt packets to others.
    pub tunnel_key: Option<TunnelKey>,
    pub volumes: VolumeInventory,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// The replicas that have changed.
    pub observed: Vec<Observed>,
    pub exits: Vec<ContainerExit>,
    /// See [`Hello::sent_at`].
    pub sent_at: Option<Timestamp>,
    /// The new key, if it has changed.
    pub tunnel_key: Option<TunnelKey>,
}

/// The exit of a container, which a later report might not show.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContainerExit {
    pub replica: ReplicaId,
    pub slot: Slot,
    pub service: ServiceKey,
    pub container: Name,
    pub exit: Exit,
    /// The number of restarts before this exit.
    pub restarts: u32,
    /// The requested stop, or `None` if the container exited by itself.
    pub stop: Option<Stop>,
}

/// Converts an exit to an event for the log, at the time of the exit.
impl From<ContainerExit> for Event {
    fn from(exited: ContainerExit) -> Event {
        let ContainerExit { replica, slot, service, container, exit, restarts, stop } = exited;
        let at = exit.at;
        let kind = EventKind::ContainerExited { replica, slot, container, exit, restarts, stop };
        Event { at, service: Some(service), kind }
    }
}

/// Servers convert exits directly to events, because they have no other use for them.
impl TryFrom<v1::ContainerExit> for Event {
    type Error = DecodeError;
    fn try_from(wire: v1::ContainerExit) -> Result<Self, DecodeError> {
        ContainerExit::try_from(wire).map(Event::from)
    }
}

impl From<&AgentMessage> for v1::AgentMessage {
    fn from(says: &AgentMessage) -> Self {
        let message = match says {
            AgentMessage::Hello(hello) => Message::Hello(hello.into()),
            AgentMessage::Report(report) => Message::Report(v1::Report {
                observed: report.observed.iter().map(Into::into).collect(),
                exits: report.exits.iter().map(Into::into).collect(),
                said_at_unix_ms: report.sent_at.map(|at| at.0),
                tunnel_key: report.tunnel_key.map(directory::tunnel_key_to_wire),
            }),
            AgentMessage::Images(all) => {
                Message::Images(v1::Images { images: all.iter().map(Into::into).collect() })
            }
            AgentMessage::Heartbeat { number, usage } => {
                Message::Heartbeat(v1::Heartbeat { number: *number, usage: usage.clone().map(Into::into) })
            }
            AgentMessage::Acknowledged { sequence } => {
                Message::Acknowledged(v1::Acknowledged { sequence: *sequence })
            }
            AgentMessage::TrustReport(host, belief) => Message::Believes(trust::belief_of(*host, *belief)),
            AgentMessage::Introduction { protocol_version, node } => {
                Message::Introduction(v1::Introduction {
                    protocol_version: *protocol_version,
                    node: Some(node.into()),
                })
            }
            AgentMessage::DirectoryApplied { version } => Message::InForce(v1::InForce { version: *version }),
            AgentMessage::Volumes(report) => Message::Volumes(report.into()),
            AgentMessage::Proxy(report) => Message::Proxy(report.into()),
        };
        v1::AgentMessage { message: Some(message) }
    }
}

impl TryFrom<v1::AgentMessage> for AgentMessage {
    type Error = DecodeError;
    fn try_from(wire: v1::AgentMessage) -> Result<Self, DecodeError> {
        Ok(match field::kind(wire.message, "message")? {
            Message::Hello(hello) => AgentMessage::Hello(hello.try_into().within("hello")?),
            Message::Report(report) => AgentMessage::Report(Report {
                observed: field::list(report.observed, "report.observed")?,
                exits: field::list(report.exits, "report.exits")?,
                sent_at: report.said_at_unix_ms.map(Timestamp),
                tunnel_key: report.tunnel_key.map(directory::tunnel_key).transpose()?,
            }),
            Message::Images(all) => AgentMessage::Images(field::list(all.images, "images.images")?),
            Message::Heartbeat(heartbeat) => {
                let usage = heartbeat.usage.map(Into::into);
                AgentMessage::Heartbeat { number: heartbeat.number, usage }
            }
            Message::Acknowledged(acknowledged) => {
                AgentMessage::Acknowledged { sequence: acknowledged.sequence }
            }
            Message::Believes(belief) => {
                let (host, belief) = trust::read_belief(belief).within("believes")?;
                AgentMessage::TrustReport(host, belief)
            }
            Message::Introduction(introduction) => AgentMessage::Introduction {
                protocol_version: introduction.protocol_version,
                node: field::required(introduction.node, "introduction.node")?,
            },
            Message::InForce(in_force) => AgentMessage::DirectoryApplied { version: in_force.version },
            Message::Volumes(report) => AgentMessage::Volumes(report.try_into().within("volumes")?),
            Message::Proxy(report) => AgentMessage::Proxy(report.try_into().within("proxy")?),
        })
    }
}

impl From<Usage> for v1::Usage {
    fn from(usage: Usage) -> Self {
        let free_disk_bytes = usage.free_disk.map(|free| free.0);
        v1::Usage {
            cpu_millicores: usage.cpu.0,
            memory_bytes: usage.memory.0,
            free_disk_bytes,
            obstacle: usage.obstacle,
            free_volume_disk_bytes: usage.health.free_volume_disk.map(|free| free.0),
            full_volumes: usage.health.full_volumes.iter().map(|copy| copy.0).collect(),
            overdue_certificate_unix_ms: usage.health.overdue_certificate.map(|end| end.0),
        }
    }
}

impl From<v1::Usage> for Usage {
    fn from(wire: v1::Usage) -> Usage {
        let free_disk = wire.free_disk_bytes.map(Bytes);
        let full_volumes = wire.full_volumes.into_iter().take(model::NodeHealth::MAX_FULL_VOLUMES);
        Usage {
            cpu: MilliCpu(wire.cpu_millicores),
            memory: Bytes(wire.memory_bytes),
            free_disk,
            obstacle: wire.obstacle,
            health: model::NodeHealth {
                free_volume_disk: wire.free_volume_disk_bytes.map(Bytes),
                full_volumes: full_volumes.map(model::CopyId).collect(),
                overdue_certificate: wire.overdue_certificate_unix_ms.map(model::Timestamp),
            },
        }
    }
}

table::conversions! {
    Hello as v1::Hello {
        protocol_version: same,
        node: required,
        observed: list,
        images: list,
        level: with(|level| level.0, |wire| FeatureLevel::from_wire(wire)),
        volumes: with(
            |volumes| Some(volumes).filter(|volumes| **volumes != VolumeInventory::default()).map(Into::into),
            |wire| wire.unwrap_or_default().try_into().within("volumes")?,
        ),
        sent_at as said_at_unix_ms: optional_newtype(Timestamp),
        tunnel_key: with(
            |key| key.map(directory::tunnel_key_to_wire),
            |wire| wire.map(directory::tunnel_key).transpose()?,
        ),
    }

    ContainerExit as v1::ContainerExit {
        replica: newtype(ReplicaId),
        slot: with(|slot| slot.get(), |wire| field::slot(wire)?),
        service: required,
        container: parsed,
        exit: required,
        restarts: same,
        stop: with(|stop| stop.map(Into::into), |wire| wire.map(Into::into)),
    }
}
