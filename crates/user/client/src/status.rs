//! Status answers of servers, decoded into types of `model`.
//!
//! [`ClusterStatus::read`] is the only place that decodes them. It writes reasons and events with the names of nodes,
//! because users do not know their IDs. It replaces the template of a spec that was rolled back by the one that runs, so
//! that no command shows or deploys a failed revision by accident. Reasons and states of newer servers are no error.

use std::collections::BTreeMap;

use model::{
    AllowRule, Bytes, Event, EventKind, LastRelease, MilliCpu, Mode, Node, NodeId, NodeReadiness, Observed,
    Replica, Revision, RevisionNumber, RevisionStatus, Service, ServiceKey, Timestamp, Usage, WaitingOn,
    verdict::Judgement,
};
use proto::{DecodeError, allow_from_from_wire, v1};

use crate::{error::Error, routes::RouteView, text::by_name};

/// The services, nodes and events that a [`StatusQuery`](crate::query::StatusQuery) selected.
#[derive(Clone, Debug)]
pub struct ClusterStatus {
    /// The index of the last entry in the log that the answer includes.
    pub version: u64,
    pub services: Vec<ServiceView>,
    /// Sorted by name.
    pub nodes: Vec<NodeView>,
    /// Oldest first.
    pub events: Vec<EventView>,
    /// Oldest first.
    pub releases: Vec<model::Release>,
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
    /// `None` from a server of the previous release, and if this program does not know its reason.
    pub judgement: Option<Judgement>,
    /// The number of slots that the service should have. For a global service it depends on the nodes.
    pub wanted: u32,
    pub ready: u32,
    pub available: u32,
    pub up_to_date: u32,
    /// The revision to which an abort of the rollout returns, if any.
    pub abort_to: Option<RevisionNumber>,
    /// Whether replicas stop before their successors start.
    pub stops_first: bool,
    /// Whether the service is behind a route, and the leader knows of no response of its current revision.
    pub lacks_responses: bool,
    /// The rules of the namespace, if they apply to the service.
    pub namespace_allow_from: Option<Vec<AllowRule>>,
    /// The networks that the service names and may join.
    pub joined_networks: Vec<String>,
    /// The state of the routes. `None` until [`crate::routes::add_to`] has requested it.
    pub routes: Option<Vec<RouteView>>,
}

#[derive(Clone, Debug)]
pub struct ReplicaView {
    pub replica: Replica,
    pub observed: Option<Observed>,
    pub node: Option<String>,
    /// Whether the node counts as down, so that `observed` says nothing about the present.
    pub is_node_down: bool,
}

/// A condition that a service waits for, as a value and in words.
#[derive(Clone, Debug)]
pub struct Waiting {
    /// A reason that this version or the server has no kind for is a `Decision`, although the rollout is not paused.
    pub on: WaitingOn,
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
    /// DNS records of the cluster lead visitors to it, or resolvers may still have them.
    pub is_in_dns: bool,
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
    /// Whether a service with `failover` mounts a volume.
    pub fn fails_over(&self, volume: &model::VolumeKey) -> bool {
        let near = self.services.iter().filter(|found| found.service.key.namespace == volume.namespace);
        let mut templates = near.map(|found| &found.service.spec.template);
        templates.any(|template| template.failover.is_some() && template.volumes().contains(&volume.name))
    }

    pub fn read(response: v1::StatusResponse) -> Result<ClusterStatus, Error> {
        let mut nodes: Vec<NodeView> = all(response.nodes, NodeView::read)?;
        nodes.sort_by(|one, other| by_name(one.name(), other.name()));
        Ok(ClusterStatus {
            version: response.version,
            services: all(response.services, |found| ServiceView::read(found, &nodes))?,
            events: all(response.events, |event| EventView::read(event, &nodes))?,
            releases: all(response.releases, TryInto::try_into)?,
            nodes,
            now: Timestamp(response.now_unix_ms),
            narrowed_to: response.narrowed_to,
            stale: response.stale,
        })
    }

    pub fn release(&self, number: u64) -> Option<&model::Release> {
        self.releases.iter().find(|release| release.number == number)
    }

    pub fn service(&self, key: &ServiceKey) -> Option<&ServiceView> {
        self.services.iter().find(|found| found.service.key == *key)
    }
}

pub(crate) fn all<T, U>(wire: Vec<T>, read: impl Fn(T) -> Result<U, DecodeError>) -> Result<Vec<U>, Error> {
    decoded(wire.into_iter().map(read).collect())
}

pub fn decoded<T>(result: Result<T, DecodeError>) -> Result<T, Error> {
    let help = "use the same version of client and server: see `wharf version`";
    result.map_err(|error| Error::new("the answer of the server is invalid").caused_by(error).help(help))
}

impl ServiceView {
    /// Returns the number of replicas that sleep. They also count as ready.
    pub fn asleep(&self) -> u32 {
        let states =
            self.replicas.iter().map(|view| crate::display::state(&view.replica, view.observed.as_ref()));
        states.filter(|state| *state == "asleep").count() as u32
    }

    pub fn is_asleep(&self) -> bool {
        self.asleep() >= self.ready.max(1)
    }

    pub fn revision(&self, number: RevisionNumber) -> Option<&Revision> {
        self.revisions.iter().find(|revision| revision.number == number)
    }

    /// Returns the revision that another one has replaced, in a release or else in its last deploy. Failed revisions count
    /// only if there is no other.
    pub fn predecessor(&self, of: RevisionNumber, release: Option<u64>) -> Option<&Revision> {
        let mut records = self.service.last_release.iter().flat_map(LastRelease::chain);
        let is_meant = |it: &LastRelease| release.map_or(it.from != Some(of), |number| it.number <= number);
        let replaced = records.find(|it| it.to == of && is_meant(it)).and_then(|it| self.revision(it.from?));
        let earlier = || self.revisions.iter().rev().filter(|it| it.number < of);
        let mut candidates = replaced.into_iter().chain(earlier().filter(|it| !it.is_taken_back));
        candidates.find(|it| !matches!(it.status, RevisionStatus::Failed { .. })).or(earlier().next())
    }

    /// Returns the failed revision of the last deploy if the one before it runs again, also after the undo of its release.
    pub fn failed_last(&self) -> Option<RevisionNumber> {
        let last = self.service.last_release.as_ref().filter(|it| it.from == Some(self.service.revision));
        let has_failed =
            |to: &_| self.revision(*to).is_some_and(|it| matches!(it.status, RevisionStatus::Failed { .. }));
        self.rolled_back.or(last.map(|last| last.to).filter(has_failed))
    }

    /// Returns the replicas that names such as `web.1` mean: those of a service, or the attempts of a job.
    pub fn in_slots(&self) -> &[ReplicaView] {
        if self.service.spec.is_job() { &self.attempts } else { &self.replicas }
    }

    /// Returns the conditions that the service waits for and the nodes that it leaves out, each list with its heading.
    pub fn waiting_sections(&self, is_shown: impl Fn(&Waiting) -> bool) -> Vec<(&str, Vec<&Waiting>)> {
        let shown = self.waiting_on.iter().filter(|waiting| is_shown(waiting));
        let (skipped, awaited): (Vec<_>, _) = shown.partition(|waiting| waiting.is_skipped_node());
        let sections = [("Waiting on", awaited), ("Nodes that are left out", skipped)];
        sections.into_iter().filter(|(_, all)| !all.is_empty()).collect()
    }

    /// Returns the failure of a hook in one of the replicas that are to stay.
    pub fn hook_failure(&self) -> Option<&str> {
        let mut kept = self.replicas.iter().filter(|view| view.replica.fills_slot());
        kept.find_map(|view| view.observed.as_ref()?.hooks.failure.as_deref())
    }

    /// Iterates over the replicas and the attempts.
    pub fn all_replicas(&self) -> impl Iterator<Item = &ReplicaView> {
        self.replicas.iter().chain(&self.attempts)
    }

    fn read(mut found: v1::ServiceStatus, nodes: &[NodeView]) -> Result<ServiceView, DecodeError> {
        replace_unknown_states(&mut found);
        let mut service: Service = found.service.unwrap_or_default().try_into()?;
        let revisions: Vec<_> =
            found.revisions.into_iter().map(Revision::try_from).collect::<Result<_, _>>()?;
        let mut rolled_back = None;
        if let Some(runs) = revisions.iter().find(|revision| revision.number == service.revision) {
            if *runs.template != *service.spec.template {
                let declared = revisions.iter().find(|revision| *revision.template == *service.spec.template);
                rolled_back = declared.map(|revision| revision.number);
            }
            service.spec = service.spec.with_template((*runs.template).clone()).into();
        }
        let all: Vec<_> = found
            .replicas
            .into_iter()
            .map(|replica| ReplicaView::read(replica, nodes))
            .collect::<Result<_, _>>()?;
        let (attempts, replicas) = all.into_iter().partition(|found| found.replica.run.is_some());
        let wanted =
            found.wanted.filter(|_| service.spec.mode == Mode::Global || !service.spent_slots().is_empty());
        Ok(ServiceView {
            wanted: wanted.unwrap_or(service.replicas()),
            abort_to: found.abort_to.filter(|number| *number > 0).map(RevisionNumber),
            stops_first: found.stops_first.unwrap_or_default(),
            lacks_responses: found.lacks_responses,
            judgement: found.judgement.and_then(|judgement| judgement.try_into().ok()),
            service,
            rolled_back,
            revisions,
            replicas,
            attempts,
            attempt_nodes: found.attempt_nodes.into_iter().map(|(id, name)| (NodeId(id), name)).collect(),
            waiting_on: found.waiting_on.into_iter().map(|waiting| Waiting::read(waiting, nodes)).collect(),
            ready: found.ready,
            available: found.available,
            up_to_date: found.up_to_date,
            joined_networks: found.joined_networks,
            namespace_allow_from: allow_from_from_wire(found.namespace_allow_from)?,
            routes: None,
        })
    }
}

impl Waiting {
    fn read(wire: v1::WaitingOnStatus, nodes: &[NodeView]) -> Waiting {
        use WaitingOn::{Decision, Lease, Node, NodeReturn, Preparation};
        match wire.waiting_on.unwrap_or_default().try_into() {
            Ok(on @ (Preparation { .. } | Node { .. } | NodeReturn { .. } | Lease { .. })) => {
                Waiting { text: on.describe(|id| node_name(nodes, id)), on }
            }
            Ok(on) => Waiting { on, text: wire.text },
            Err(_) => Waiting { on: Decision { reason: wire.text.clone() }, text: wire.text },
        }
    }

    /// Whether it names a node that a global service leaves out. Nothing waits for such a node.
    pub fn is_skipped_node(&self) -> bool {
        matches!(self.on, WaitingOn::SkippedNode { .. })
    }
}

impl ReplicaView {
    /// Returns how the main program has ended. `None` if it runs, has never run, or is unknown.
    pub fn exit(&self) -> Option<&model::Exit> {
        let main = self.observed.as_ref()?.containers.last()?;
        main.last_exit.as_ref().filter(|_| main.pid().is_none())
    }

    pub fn is_ready(&self) -> bool {
        self.observed.as_ref().is_some_and(|seen| seen.ready_since.is_some())
    }

    /// Whether the replica passes the probe `primary`, as far as its node can tell.
    pub fn is_primary(&self) -> bool {
        !self.is_node_down && self.observed.as_ref().is_some_and(|seen| seen.is_primary)
    }

    fn read(found: v1::ReplicaStatus, nodes: &[NodeView]) -> Result<ReplicaView, DecodeError> {
        let replica: Replica = found.replica.unwrap_or_default().try_into()?;
        let node = nodes.iter().find(|node| Some(node.node.info.id) == replica.node);
        Ok(ReplicaView {
            replica,
            is_node_down: node.is_some_and(|node| node.readiness == NodeReadiness::Down),
            observed: found.observed.and_then(|observed| observed.try_into().ok()),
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
            is_in_dns: found.is_in_dns,
        })
    }

    pub fn name(&self) -> &str {
        self.node.info.name.as_str()
    }
}

impl EventView {
    /// Events of newer servers may be of an unknown kind. They are kept with a placeholder text.
    fn read(event: v1::Event, nodes: &[NodeView]) -> Result<EventView, DecodeError> {
        let at = Timestamp(event.at_unix_ms);
        let service = event.service.clone().map(ServiceKey::try_from).transpose()?;
        let kind = Event::try_from(event).ok().map(|event| event.kind);
        let what = match &kind {
            Some(kind) => kind.describe(|id| node_name(nodes, id)),
            None => "unknown event of a newer server version".to_owned(),
        };
        Ok(EventView { at, service, kind, what })
    }
}

/// Returns the name of a node, or its id if it was removed.
fn node_name(nodes: &[NodeView], id: NodeId) -> String {
    nodes.iter().find(|node| node.node.info.id == id).map_or(id.to_string(), |node| node.name().to_owned())
}

/// Replaces states of newer servers, which have no text, by those that promise least.
fn replace_unknown_states(found: &mut v1::ServiceStatus) {
    let rollout = found.service.as_mut().and_then(|service| service.rollout.as_mut());
    if let Some(rollout) = rollout.filter(|rollout| rollout.phase.is_none()) {
        rollout.phase = Some(v1::rollout::Phase::Progressing(Default::default()));
        let text = "the rollout is in a phase that only a newer version of wharf knows".to_owned();
        found.waiting_on.push(v1::WaitingOnStatus { waiting_on: None, text });
    }
    for run in found.service.iter_mut().flat_map(|service| &mut service.runs).flat_map(|runs| &mut runs.kept)
    {
        run.cause
            .get_or_insert_default()
            .kind
            .get_or_insert(v1::run_cause::Kind::Request(Default::default()));
        for end in run.attempts.iter_mut().flat_map(|attempt| &mut attempt.end).chain(&mut run.end) {
            if end.result() == v1::RunResult::Unspecified {
                end.set_result(v1::RunResult::Unknown);
            }
            end.exit.take_if(|exit| exit.cause.is_none());
        }
    }
    for revision in &mut found.revisions {
        revision.status.get_or_insert(v1::revision::Status::Untried(Default::default()));
    }
    for v1::ReplicaStatus { replica, observed, .. } in &mut found.replicas {
        if let Some(replica) = replica {
            replica.stop_reason.take_if(|stop| stop.reason.is_none());
        }
        let containers = observed.iter_mut().flat_map(|observed| &mut observed.containers);
        for exit in containers.flat_map(|container| &mut container.last_exit) {
            exit.cause.get_or_insert(v1::exit::Cause::Unknown(Default::default()));
        }
    }
}
