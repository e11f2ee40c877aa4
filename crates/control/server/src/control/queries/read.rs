//! Status queries, and watches that repeat them after changes. The leader answers, unless a stale read is allowed.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use manager::View;
use model::{Millis, Node, NodeId, NodeReadiness, ServiceKey, Timestamp};
use proto::{
    allow_from_to_wire,
    v1::{self, Reason, status_request::Services},
};
use tokio::{sync::mpsc, time::Instant};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use crate::{
    access::Authorized,
    control::{Control, Outbound},
    event_loop::Stopped,
    grpc_errors::{invalid, refuse, stopped},
    tasks::spawn_stream,
};

/// The most events in one answer.
const MAX_EVENTS: usize = 1_000;
/// The shortest time between two answers to a watcher.
///
/// The first change after a quiet period is sent at once, and changes within this time share an answer. People see no
/// difference, and a large rollout causes few answers.
const WATCH_INTERVAL: Duration = Duration::from_millis(10);
/// The time in which agents find a new leader. They pause for at most 5 s between their attempts.
const AGENTS_WAIT: Millis = Millis(6_000);

/// A validated `StatusRequest`.
#[derive(Clone, Debug)]
struct Wanted {
    services: Selection,
    /// The name of the only node whose services and replicas are wanted.
    on_node: Option<String>,
    nodes: bool,
    events: Option<usize>,
    event_filter: v1::status_request::EventFilter,
    only_events: bool,
    releases_from: Option<u64>,
    changes_by_hand: bool,
    /// The namespaces that the caller may read; `None` for all.
    visible: Option<model::NamespaceSet>,
    /// Whether a stale read is allowed: the answer is the state that this server has.
    allows_stale: bool,
}

#[derive(Clone, Debug)]
enum Selection {
    None,
    All,
    Namespace(String),
    /// All services that the caller may read.
    Narrowed(model::NamespaceSet),
    Named(BTreeSet<ServiceKey>),
}

impl Selection {
    fn includes(&self, key: &ServiceKey) -> bool {
        self.has_all_of(&key.namespace) || matches!(self, Selection::Named(keys) if keys.contains(key))
    }

    fn has_all_of(&self, name: &model::Name) -> bool {
        match self {
            Selection::None | Selection::Named(_) => false,
            Selection::All => true,
            Selection::Namespace(namespace) => name.as_str() == namespace,
            Selection::Narrowed(namespaces) => namespaces.contains(name),
        }
    }

    fn visible_namespaces(&self) -> Vec<String> {
        match self {
            Selection::Narrowed(namespaces) => namespaces.texts(),
            Selection::None | Selection::All | Selection::Namespace(_) | Selection::Named(_) => Vec::new(),
        }
    }
}

impl Control {
    pub(crate) async fn do_status(
        &self,
        asked: Authorized<v1::StatusRequest>,
    ) -> Result<v1::StatusResponse, Status> {
        let wanted = read_request(asked)?;
        let view = self.view(&wanted).await?;
        Ok(self.status(&view, &wanted))
    }

    async fn view(&self, wanted: &Wanted) -> Result<View, Status> {
        match wanted.allows_stale {
            true => Ok(self.event_loop.local_view()),
            false => self.leaders_view().await,
        }
    }

    /// Returns a linearizable view from the leader.
    ///
    /// Only the leader knows the observed state of replicas and nodes, so a server that has lost the leadership returns
    /// a retryable error.
    pub(crate) async fn leaders_view(&self) -> Result<View, Status> {
        let view = self.event_loop.view().await?;
        if view.is_leader { Ok(view) } else { Err(leadership_lost()) }
    }

    /// Like [`Self::leaders_view`]. A new leader first gives the agents of the needed nodes time to connect.
    pub(crate) async fn view_with_agents(
        &self,
        is_needed: impl Fn(&View, &Node) -> bool,
    ) -> Result<View, Status> {
        let awaited_since = |view: &View| {
            view.state.nodes().find_map(|node| view.awaited_since(node).filter(|_| is_needed(view, node)))
        };
        let (mut views, view) = (self.event_loop.views(), self.leaders_view().await?);
        let Some(since) = awaited_since(&view) else { return Ok(view) };
        let left = (since + AGENTS_WAIT).since(view.clock.cluster_time(crate::clock::now()));
        // The published view can still be one from before the election.
        let all_connected = views.wait_for(|view| view.is_leader && awaited_since(view).is_none());
        // After that time, the request treats the missing nodes like any others without a session.
        let _in_time = tokio::time::timeout(Duration::from_millis(left.0), all_connected).await.is_ok();
        self.leaders_view().await
    }

    fn status(&self, view: &View, wanted: &Wanted) -> v1::StatusResponse {
        let stale = wanted.allows_stale.then(|| self.staleness(view));
        v1::StatusResponse { stale, ..status(view, wanted) }
    }

    pub(super) fn staleness(&self, view: &View) -> v1::Staleness {
        let own = self.own.and_then(|own| view.state.member(own));
        v1::Staleness {
            server: own.map(|member| member.name.to_string()),
            leads: view.is_leader,
            leader_heard_ms_ago: self
                .event_loop
                .last_leader_contact()
                .map(|at| at.elapsed().as_millis() as u64),
        }
    }

    pub(crate) async fn do_watch(
        &self,
        asked: Authorized<v1::StatusRequest>,
    ) -> Result<Outbound<v1::StatusResponse>, Status> {
        let wanted = read_request(asked)?;
        // Subscribed first, so that every later view is at least as new as the first answer.
        let mut views = self.event_loop.views();
        let mut view = self.view(&wanted).await?;
        let control = self.clone();
        let (to_user, outbound) = mpsc::channel(1);
        spawn_stream(to_user.clone(), async move {
            let mut last = None;
            loop {
                let again = Instant::now() + WATCH_INTERVAL;
                let next = control.status(&view, &wanted);
                if last.as_ref().is_none_or(|last| differs(last, &next)) {
                    // Fails if the client has disconnected, which ends this task.
                    let _ = to_user.send(Ok(next.clone())).await;
                    last = Some(next);
                }
                views.changed().await.map_err(|_| stopped(Stopped))?;
                tokio::time::sleep_until(again).await;
                view = views.borrow_and_update().clone();
                if !view.is_leader && !wanted.allows_stale {
                    return Err(leadership_lost());
                }
            }
        });
        Ok(Box::pin(ReceiverStream::new(outbound)))
    }
}

/// The error of a server that has lost the leadership. The client retries with the new leader.
pub(crate) fn leadership_lost() -> Status {
    refuse(Reason::NoLeader, "this server is no longer the leader; try again")
}

fn read_request(asked: Authorized<v1::StatusRequest>) -> Result<Wanted, Status> {
    let (visible, allows_stale) = (asked.visible_namespaces(), asked.allows_stale());
    let request = asked.into_inner();
    let services = match request.services {
        None => Selection::None,
        Some(Services::All(_)) => visible.clone().map_or(Selection::All, Selection::Narrowed),
        Some(Services::Namespace(namespace)) => Selection::Namespace(namespace),
        Some(Services::Named(named)) => {
            let keys = named.keys.into_iter().map(TryInto::try_into).collect::<Result<_, _>>();
            Selection::Named(keys.map_err(invalid)?)
        }
    };
    let limit = match request.event_limit {
        0 => MAX_EVENTS,
        limit => MAX_EVENTS.min(limit as usize),
    };
    let events = request.events.then_some(limit);
    let v1::StatusRequest {
        on_node, nodes, only_events, event_filter, releases_from, changes_by_hand, ..
    } = request;
    Ok(Wanted {
        services,
        on_node,
        nodes,
        events,
        event_filter: event_filter.unwrap_or_default(),
        only_events,
        releases_from,
        changes_by_hand,
        visible,
        allows_stale,
    })
}

/// Returns whether a watcher needs the next answer. A change of the time alone is ignored.
fn differs(last: &v1::StatusResponse, next: &v1::StatusResponse) -> bool {
    last.services != next.services
        || last.nodes != next.nodes
        || last.events != next.events
        || last.releases != next.releases
}

fn status(view: &View, wanted: &Wanted) -> v1::StatusResponse {
    let now = view.clock.cluster_time(crate::clock::now());
    let has_name = |node: &&Arc<Node>| wanted.on_node.as_deref() == Some(node.info.name.as_str());
    let nodes: Vec<NodeId> = view.state.nodes().filter(has_name).map(|node| node.info.id).collect();
    let is_wanted = |replica: &model::Replica| {
        wanted.on_node.is_none() || replica.node.is_some_and(|node| nodes.contains(&node))
    };
    let services = view.state.services().filter(|service| {
        !wanted.only_events
            && wanted.services.includes(&service.key)
            && (wanted.on_node.is_none() || view.state.replicas_of(&service.key).any(|it| is_wanted(it)))
    });
    v1::StatusResponse {
        version: view.state.version().0,
        services: services.map(|service| service_status(view, service, is_wanted, now)).collect(),
        nodes: if wanted.nodes { node_statuses(view) } else { Vec::new() },
        events: wanted.events.map(|limit| events(view, wanted, limit)).unwrap_or_default(),
        releases: wanted.releases_from.map(|first| releases(view, wanted, first)).unwrap_or_default(),
        server_version: version::get().to_owned(),
        now_unix_ms: now.0,
        narrowed_to: wanted.services.visible_namespaces(),
        stale: None,
    }
}

fn releases(view: &View, wanted: &Wanted, first: u64) -> Vec<v1::StoredRelease> {
    let selected = view.state.history().filter(|release| {
        // A secret can be set before any service uses it.
        let is_in_namespace = || {
            release.services.is_empty() && release.named_namespaces().any(|it| wanted.services.has_all_of(it))
        };
        release.number >= first
            && (release.by_hand.is_none() || wanted.changes_by_hand)
            && (release.services.iter().any(|part| wanted.services.includes(&part.key)) || is_in_namespace())
            && release.is_within(wanted.visible.as_ref())
    });
    selected.map(|release| (&**release).into()).collect()
}

fn service_status(
    view: &View,
    service: &Arc<model::Service>,
    is_wanted: impl Fn(&model::Replica) -> bool,
    now: Timestamp,
) -> v1::ServiceStatus {
    let replicas = || view.state.replicas_of(&service.key).filter(|replica| is_wanted(replica));
    let counts = view.counts(&service.key, now);
    v1::ServiceStatus {
        service: Some(v1::Service::from(&**service)),
        revisions: view
            .state
            .revisions(&service.key)
            .map(|revision| v1::Revision::from(&**revision))
            .collect(),
        replicas: replicas().map(|replica| replica_status(view, replica)).collect(),
        waiting_on: view.waiting_on(&service.key).iter().map(waiting_on).collect(),
        ready: counts.ready,
        available: counts.available,
        up_to_date: counts.up_to_date,
        joined_networks: view.state.networks_of(service).map(ToString::to_string).collect(),
        namespace_allow_from: allow_from_to_wire(view.state.namespace_rules(service)),
        wanted: Some(counts.wanted),
        abort_to: Some(view.abort_target(service).map_or(0, |revision| revision.0)),
        stops_first: Some(view.stops_first(service)),
        lacks_responses: service.spec.routes.iter().any(|route| route.redirect.is_none())
            && !view.observed.responses().has_responses(service),
        judgement: Some((&view.judge(now).service(service, counts)).into()),
        attempt_nodes: attempt_nodes(view, service).collect(),
    }
}

/// Iterates over the ids and names of the nodes that ran the kept attempts of a job or service.
fn attempt_nodes(view: &View, service: &model::Service) -> impl Iterator<Item = (u64, String)> {
    let attempts = service.runs.iter().flat_map(|run| &run.attempts);
    let ids: BTreeSet<NodeId> = attempts.filter_map(|attempt| attempt.node).collect();
    ids.into_iter().filter_map(|id| Some((id.0, view.state.node(id)?.info.name.to_string())))
}

fn waiting_on(waiting: &model::WaitingOn) -> v1::WaitingOnStatus {
    v1::WaitingOnStatus { waiting_on: Some(v1::WaitingOn::from(waiting)), text: waiting.to_string() }
}

fn replica_status(view: &View, replica: &model::Replica) -> v1::ReplicaStatus {
    let node = replica.node.and_then(|id| view.state.node(id));
    v1::ReplicaStatus {
        replica: Some(v1::Replica::from(replica)),
        observed: view.observed.replica(replica.id).map(|observed| v1::Observed::from(&**observed)),
        node_name: node.map(|node| node.info.name.to_string()),
    }
}

fn node_statuses(view: &View) -> Vec<v1::NodeStatus> {
    let loads: BTreeMap<NodeId, _> =
        view.node_loads().into_iter().map(|load| (load.id, load.allocated)).collect();
    let one = |node: &Arc<Node>| {
        let id = node.info.id;
        let report = view.observed.node(id);
        let (readiness, allocated) = (view.readiness(node), loads.get(&id));
        let since = match (readiness, node.down_since) {
            (NodeReadiness::Down, Some(down_since)) => Some(down_since),
            (NodeReadiness::Ready | NodeReadiness::Unknown | NodeReadiness::Down, _) => {
                report.map(|report| report.since)
            }
        };
        let usage = report.and_then(|report| report.usage.clone());
        v1::NodeStatus {
            node: Some(v1::Node::from(&**node)),
            readiness: v1::node_status::Readiness::from(readiness).into(),
            since_unix_ms: since.map(|since| since.0),
            allocated_cpu_millicores: allocated.map_or(0, |allocated| allocated.cpu.0),
            allocated_memory_bytes: allocated.map_or(0, |allocated| allocated.memory.0),
            replicas: view.state.replicas_on(id).count() as u32,
            reason: report.and_then(|report| report.unreachable_reason).map(|silence| silence.to_string()),
            labels: node.effective_labels(),
            used: usage.map(|usage| v1::Usage { symptoms: None, ..usage.into() }),
            isolated: problems::network_obstacle(view, node),
            is_in_dns: view.state.routing().is_in_dns(id),
            encrypts: report.is_some_and(|report| report.tunnel_key.is_some()),
        }
    };
    view.state.nodes().map(one).collect()
}

/// The newest `limit` events, oldest first.
fn events(view: &View, wanted: &Wanted, limit: usize) -> Vec<v1::Event> {
    let Wanted { services, event_filter, .. } = wanted;
    let takes = |event: &&Arc<model::Event>| match &event.service {
        Some(key) => services.includes(key),
        None => matches!(services, Selection::All),
    };
    let is_included = |event: &&Arc<model::Event>| event_filter.includes(event.at, Some(&event.kind));
    let selected = view
        .state
        .all_events()
        .rev()
        .filter(takes)
        .filter(is_included)
        .map(|event| v1::Event::from(&**event));
    let mut newest = Vec::from_iter(selected.take(limit));
    newest.reverse();
    newest
}
