//! Status answers of servers, decoded into types of `model`.
//!
//! [`ClusterStatus::read`] is the only place that decodes them. It replaces node IDs in messages by node names, because
//! users know nodes by their names. It also replaces the template of a spec that was rolled back by the one that runs, so
//! that no command shows or deploys a failed revision by accident.

use std::collections::BTreeMap;

use model::{
    AllowRule, Bytes, Event, EventKind, MilliCpu, Mode, Node, NodeId, NodeReadiness, Observed, Replica,
    Revision, RevisionNumber, Service, ServiceKey, Timestamp, Usage,
};
use proto::{DecodeError, allow_from_from_wire, v1};

use crate::{error::Error, routes::RouteView, text::by_name};

/// The services, nodes and events that a [`StatusQuery`](crate::query::StatusQuery) selected.
#[derive(Clone, Debug)]
pub struct ClusterStatus {
    pub services: Vec<ServiceView>,
    /// Sorted by name.
    pub nodes: Vec<NodeView>,
    /// Oldest first.
    pub events: Vec<EventView>,
    /// The time of the server's clock.
    pub now: Timestamp,
    /// The namespaces that the answer is limited to by the access token; empty without such a limit.
    pub narrowed_to: Vec<String>,
    /// The age of the answer; `None` unless a stale read was requested.
    pub stale: Option<v1::Staleness>,
}

#[derive(Clone, Debug)]
pub struct ServiceView {
    /// The service, with the template of [`Service::revision`] in its spec.
    pub service: Service,
    /// The revision that a user declared last, if it was rolled back.
    pub rolled_back: Option<RevisionNumber>,
    /// Oldest first.
    pub revisions: Vec<Revision>,
    /// Ordered by slot, without attempts of runs.
    pub replicas: Vec<ReplicaView>,
    /// The replicas that are attempts of runs, until their nodes have removed them.
    pub attempts: Vec<ReplicaView>,
    /// The names of the nodes in [`Service::runs`]. Removed nodes are missing.
    pub attempt_nodes: BTreeMap<NodeId, String>,
    pub waiting_on: Vec<Waiting>,
    /// The number of slots that the service should have. For a global service it depends on the nodes.
    pub wanted: u32,
    pub ready: u32,
    pub available: u32,
    pub up_to_date: u32,
    /// The rules of the namespace, if they apply to the service.
    pub namespace_allow_from: Option<Vec<AllowRule>>,
    /// The nodes that do not enforce the rules about callers.
    pub unprotected_nodes: Vec<String>,
    /// The state of the routes. `None` until [`crate::routes::add_to`] has requested it.
    pub routes: Option<Vec<RouteView>>,
}

#[derive(Clone, Debug)]
pub struct ReplicaView {
    pub replica: Replica,
    pub observed: Option<Observed>,
    pub node: Option<String>,
}

/// A condition that a service waits for, as a value and in words.
#[derive(Clone, Debug)]
pub struct Waiting {
    pub on: model::WaitingOn,
    pub text: String,
}

#[derive(Clone, Debug)]
pub struct NodeView {
    pub node: Node,
    pub readiness: NodeReadiness,
    pub since: Option<Timestamp>,
    /// The reason why the node is not ready.
    pub reason: Option<String>,
    /// The labels that scheduling constraints match.
    pub labels: BTreeMap<String, String>,
    pub allocated_cpu: MilliCpu,
    pub allocated_memory: Bytes,
    /// The usage of the whole host, including other programs. `None` before the first report.
    pub used: Option<Usage>,
    pub replicas: u32,
    /// The reason why replicas on this node cannot reach those on other nodes; `None` if they can.
    pub isolated: Option<String>,
    /// The packets of its replicas to nodes that also encrypt are encrypted.
    pub encrypts: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EventView {
    pub at: Timestamp,
    pub service: Option<ServiceKey>,
    /// `None` if this version of the program does not know the kind of event.
    pub kind: Option<EventKind>,
    /// The event in words.
    pub what: String,
}

impl ClusterStatus {
    pub fn read(response: v1::StatusResponse) -> Result<ClusterStatus, Error> {
        let mut nodes: Vec<NodeView> = all(response.nodes, NodeView::read)?;
        nodes.sort_by(|one, other| by_name(one.name(), other.name()));
        let names = NodeNames::of(&nodes);
        Ok(ClusterStatus {
            services: all(response.services, |found| ServiceView::read(found, &names))?,
            events: all(response.events, |event| EventView::read(event, &names))?,
            nodes,
            now: Timestamp(response.now_unix_ms),
            narrowed_to: response.narrowed_to,
            stale: response.stale,
        })
    }

    pub fn service(&self, key: &ServiceKey) -> Option<&ServiceView> {
        self.services.iter().find(|found| found.service.key == *key)
    }
}

fn all<T, U>(wire: Vec<T>, read: impl Fn(T) -> Result<U, DecodeError>) -> Result<Vec<U>, Error> {
    decoded(wire.into_iter().map(read).collect())
}

pub fn decoded<T>(result: Result<T, DecodeError>) -> Result<T, Error> {
    let help = "use the same version of client and server: see `wharf version`";
    result.map_err(|error| Error::new("the answer of the server is invalid").caused_by(error).help(help))
}

impl ServiceView {
    pub fn revision(&self, number: RevisionNumber) -> Option<&Revision> {
        self.revisions.iter().find(|revision| revision.number == number)
    }

    /// Returns the replicas that names such as `web.1` mean: those of a service, or the attempts of a job.
    pub fn in_slots(&self) -> &[ReplicaView] {
        if self.service.spec.is_job() { &self.attempts } else { &self.replicas }
    }

    /// Iterates over the replicas and the attempts.
    pub fn all_replicas(&self) -> impl Iterator<Item = &ReplicaView> {
        self.replicas.iter().chain(&self.attempts)
    }

    fn read(found: v1::ServiceStatus, names: &NodeNames) -> Result<ServiceView, DecodeError> {
        let waiting = |waiting: v1::WaitingOnStatus| {
            let on = model::WaitingOn::try_from(waiting.waiting_on.unwrap_or_default())?;
            Ok(Waiting { on, text: names.put_into(&waiting.text) })
        };
        let mut service: Service = found.service.unwrap_or_default().try_into()?;
        let revisions: Vec<_> =
            found.revisions.into_iter().map(Revision::try_from).collect::<Result<_, _>>()?;
        let mut rolled_back = None;
        if let Some(runs) = revisions.iter().find(|revision| revision.number == service.revision) {
            if *runs.template != service.spec.template {
                let declared = revisions.iter().find(|revision| *revision.template == service.spec.template);
                rolled_back = declared.map(|revision| revision.number);
            }
            service.spec = service.spec.with_template((*runs.template).clone());
        }
        let all: Vec<_> = found.replicas.into_iter().map(ReplicaView::read).collect::<Result<_, _>>()?;
        let (attempts, replicas) = all.into_iter().partition(|found| found.replica.run.is_some());
        let wanted =
            found.wanted.filter(|_| service.spec.mode == Mode::Global || !service.spent_slots().is_empty());
        Ok(ServiceView {
            wanted: wanted.unwrap_or(service.spec.replicas),
            service,
            rolled_back,
            revisions,
            replicas,
            attempts,
            attempt_nodes: found.attempt_nodes.into_iter().map(|(id, name)| (NodeId(id), name)).collect(),
            waiting_on: found.waiting_on.into_iter().map(waiting).collect::<Result<_, DecodeError>>()?,
            ready: found.ready,
            available: found.available,
            up_to_date: found.up_to_date,
            namespace_allow_from: allow_from_from_wire(found.namespace_allow_from)?,
            unprotected_nodes: found.unprotected_nodes,
            routes: None,
        })
    }
}

impl Waiting {
    /// Whether it names a node that a global service leaves out. Nothing waits for such a node.
    pub fn is_skipped_node(&self) -> bool {
        matches!(self.on, model::WaitingOn::SkippedNode { .. })
    }
}

impl ReplicaView {
    fn read(found: v1::ReplicaStatus) -> Result<ReplicaView, DecodeError> {
        Ok(ReplicaView {
            replica: found.replica.unwrap_or_default().try_into()?,
            observed: found.observed.map(Observed::try_from).transpose()?,
            node: found.node_name,
        })
    }
}

impl NodeView {
    fn read(found: v1::NodeStatus) -> Result<NodeView, DecodeError> {
        Ok(NodeView {
            readiness: found.readiness().into(),
            reason: found.reason,
            labels: found.labels,
            node: found.node.unwrap_or_default().try_into()?,
            since: found.since_unix_ms.map(Timestamp),
            allocated_cpu: MilliCpu(found.allocated_cpu_millicores),
            allocated_memory: Bytes(found.allocated_memory_bytes),
            used: found.used.map(Into::into),
            replicas: found.replicas,
            isolated: found.isolated,
            encrypts: found.encrypts,
        })
    }

    pub fn name(&self) -> &str {
        self.node.info.name.as_str()
    }
}

impl EventView {
    /// Events of newer servers may be of an unknown kind. They are kept with a placeholder text.
    fn read(event: v1::Event, names: &NodeNames) -> Result<EventView, DecodeError> {
        let at = Timestamp(event.at_unix_ms);
        let service = event.service.clone().map(ServiceKey::try_from).transpose()?;
        let kind = Event::try_from(event).ok().map(|event| event.kind);
        let what = match &kind {
            Some(kind) => names.put_into(&kind.to_string()),
            None => "unknown event of a newer server version".to_owned(),
        };
        Ok(EventView { at, service, kind, what })
    }
}

/// The names of nodes by their IDs, to replace the IDs in messages of the server.
struct NodeNames(Vec<(String, String)>);

impl NodeNames {
    fn of(nodes: &[NodeView]) -> NodeNames {
        let name = |node: &NodeView| (NodeId::to_string(&node.node.info.id), node.name().to_owned());
        NodeNames(nodes.iter().map(name).collect())
    }

    fn put_into(&self, text: &str) -> String {
        self.0.iter().fold(text.to_owned(), |text, (id, name)| {
            // Messages with both, such as that of a registration, stay as they are.
            if text.contains(&format!("({id})")) { text } else { text.replace(id, name) }
        })
    }
}
