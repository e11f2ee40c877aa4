//! The status of a small cluster: a rollback, a crash, an OOM kill and a replica that no node can run.

use std::{net::Ipv4Addr, sync::Arc};

use client::{
    deploy::ServiceChange,
    status::{ClusterStatus, EventView, NodeView, ReplicaView, ServiceView, Waiting},
    wait::{Verdict, WaitTarget},
};
use model::{
    Bytes, ContainerObserved, ContainerState, Desired, Exit, ExitCause, Generation, LimitHits, MilliCpu,
    Millis, Name, Node, NodeId, NodeInfo, NodeReadiness, Observed, Phase, Probe, ProbeAction, Replica,
    ReplicaId, Revision, RevisionHash, RevisionNumber, RevisionStatus, Rollout, RolloutPhase, Service,
    ServiceDeclaration, Slot, StopReason, Timeline, Timestamp, Unplaceable, Usage, Version, WaitingOn,
    verdict::{self, Doubt, Judgement, Reason},
};

use crate::output::clock::Clock;

/// The creation time of the cluster, in milliseconds since 1970. [`at`] adds to it.
const START: u64 = 1_795_414_700_000;

pub fn at(ms: u64) -> Timestamp {
    Timestamp(START + ms)
}

pub fn clock() -> Clock {
    Clock::utc(at(95_000))
}

fn name(text: &str) -> Name {
    Name::new(text).expect("a name")
}

/// A service in the namespace `shop`. `changes` is YAML that is appended to `spec`.
pub fn manifest(changes: &str) -> ServiceDeclaration {
    let text = format!(
        "apiVersion: wharf/v1\nkind: Service\nmetadata: {{name: web, namespace: shop}}\nspec:\n  image: app:1\n  \
         ports:\n  - {{name: http, port: 80, publish: 8080}}\n  - {{name: dns, port: 53, protocol: udp, publish: 53}}\n{changes}"
    );
    manifest::parse("web.yaml", &text).expect("a manifest").into_services().remove(0)
}

pub fn service(manifest: &ServiceDeclaration) -> Service {
    Service {
        key: manifest.key.clone(),
        labels: manifest.labels.clone(),
        annotations: manifest.annotations.clone(),
        spec: manifest.spec.clone().into(),
        generation: Generation(2),
        version: Version(41),
        created_at: at(0),
        revision: RevisionNumber(1),
        rollout: Rollout {
            generation: Generation(2),
            from: Some(RevisionNumber(1)),
            to: RevisionNumber(2),
            started_at: at(60_000),
            progressed_at: at(60_000),
            available: 0,
            awaited_run: None,
            stage: None,
            phase: RolloutPhase::RolledBack {
                back_to: RevisionNumber(1),
                reason: "web.1@2 was not ready within 3s of its start".to_owned(),
                at: at(64_000),
            },
        },
        deleting_since: None,
        virtual_address: Some([10, 114, 52, 105].into()),
        runs: Default::default(),
        maintenance: None,
        scaled: None,
        instruction: Default::default(),
        resumes: false,
        scripts: None,
        last_release: None,
        replaced_exposure: None,
        killed: None,
    }
}

fn revision(number: u64, status: RevisionStatus, of: &Service) -> Revision {
    let mut template = of.spec.template.clone();
    template.main.image.reference = format!("app:{number}");
    Revision {
        is_taken_back: false,
        exposure: None,
        number: RevisionNumber(number),
        hash: RevisionHash([number as u8; 32]),
        template: Arc::new(template.into_inner()),
        generation: Generation(number),
        created_at: at(number * 1_000),
        status,
        deploys: Vec::new(),
    }
}

fn replica(id: u64, slot: u32, node: Option<NodeId>) -> Replica {
    Replica {
        id: ReplicaId(id),
        service: manifest("").key,
        slot: Slot::new(slot).expect("a slot"),
        revision: RevisionNumber(1),
        node,
        desired: Desired::Running,
        created_at: at(1_000),
        placed_at: node.map(|_| at(1_002)),
        stop_reason: None,
        reserved: None,
        reported: None,
        volumes: Default::default(),
        run: None,
        target: None,
    }
}

fn observed(replica: &Replica, state: ContainerState, last_exit: Option<ExitCause>) -> Observed {
    let is_ready = matches!(state, ContainerState::Running { ready: true, .. });
    let exit = last_exit.map(|cause| Exit { cause, at: at(80_000), ran_for: Millis(1_500) });
    Observed {
        ipv6: None,
        replica: replica.id,
        phase: Phase::Running,
        ready_since: is_ready.then(|| at(1_450)),
        longest_ready: Some(Millis::ZERO),
        is_primary: false,
        timeline: Timeline {
            promoted: None,
            received: Some(at(1_004)),
            image_ready: Some(at(1_316)),
            started: Some(at(1_355)),
            ready: is_ready.then(|| at(1_450)),
        },
        address: Some(Ipv4Addr::new(10, 201, 0, replica.slot.get() as u8 + 1)),
        message: exit.as_ref().map(|_| model::ReplicaMessage::waiting("waits before it is started again")),
        containers: vec![ContainerObserved {
            name: name("main"),
            state,
            restarts: u32::from(exit.is_some()) * 3,
            last_exit: exit,
            first_exit_code: None,
            image_probe: is_ready.then(|| Probe {
                action: ProbeAction::Exec { command: vec!["app".to_owned(), "--check".to_owned()] },
                interval: Millis(30_000),
                timeout: Millis(30_000),
                successes: 1,
                failures: 3,
            }),
            limits: LimitHits { memory: u64::from(!is_ready), pids: 0, cpu: 0 },
            written: is_ready.then_some(Bytes(1_300_000)),
            failed_check: None,
        }],
        unchanged_volumes: Vec::new(),
        sleep: model::Sleep::Awake,
        closed_ports: Vec::new(),
        instruction: Default::default(),
        listens: false,
        hooks: Default::default(),
    }
}

pub fn node() -> NodeView {
    let info = NodeInfo {
        id: NodeId(7),
        name: name("vm"),
        labels: [("disk".to_owned(), "ssd".to_owned())].into(),
        cpu: MilliCpu(1_900),
        memory: Bytes(24 << 30),
        address: Ipv4Addr::new(192, 0, 2, 2),
        subnet: "10.64.2.0/23".parse().ok(),
        agent_version: "0.1.0".to_owned(),
        platform: model::Platform::default(),
        facts: Default::default(),
    };
    NodeView {
        labels: info.labels.clone(),
        node: Node::new(info, at(0), Version(3)),
        readiness: NodeReadiness::Ready,
        since: Some(at(0)),
        reason: None,
        allocated_cpu: MilliCpu(600),
        used: Some(Usage {
            cpu: MilliCpu(250),
            memory: Bytes(700 << 20),
            free_disk: Some(Bytes(1 << 30)),
            health: model::NodeHealth::default(),
            obstacle: None,
        }),
        allocated_memory: Bytes(192 << 20),
        replicas: 3,
        isolated: None,
        is_in_dns: false,
        encrypts: true,
    }
}

fn replicas() -> Vec<ReplicaView> {
    let on_node = |id, slot| replica(id, slot, Some(NodeId(7)));
    let seen = |replica: Replica, state, exit| ReplicaView {
        is_node_down: false,
        observed: Some(observed(&replica, state, exit)),
        replica,
        node: Some("vm".to_owned()),
    };
    let runs = ContainerState::Running { pid: 4_242, since: at(1_355), ready: true };
    let oom = ExitCause::OutOfMemory { limit: Bytes(64 << 20), peak: Bytes(64 << 20) };
    let mut old = on_node(11, 2);
    old.desired = Desired::Stopped;
    old.stop_reason = Some(StopReason::Replaced { by: RevisionNumber(1) });
    vec![
        seen(on_node(10, 1), runs, None),
        seen(old, runs, None),
        seen(on_node(12, 2), ContainerState::BackingOff { until: at(100_000) }, Some(oom)),
        ReplicaView { is_node_down: false, replica: replica(13, 3, None), observed: None, node: None },
        ReplicaView {
            is_node_down: false,
            replica: on_node(14, 4),
            observed: None,
            node: Some("vm".to_owned()),
        },
    ]
}

pub fn view(service: Service) -> ServiceView {
    let failed = RevisionStatus::Failed { reason: "web.1@2 was not ready within 3s of its start".to_owned() };
    let reason = Unplaceable {
        nodes: 1,
        too_little_memory: 1,
        wants_memory: Bytes(4 << 30),
        most_free_memory: Bytes(1 << 30),
        ..Unplaceable::default()
    };
    let on = WaitingOn::Placement { slot: Slot::new(3).expect("a slot"), reason };
    let replicas = replicas();
    ServiceView {
        revisions: vec![revision(1, RevisionStatus::Stable, &service), revision(2, failed, &service)],
        waiting_on: vec![Waiting { text: on.to_string(), on }],
        ready: count_slots(&service, &replicas, is_ready),
        available: count_slots(&service, &replicas, is_ready),
        up_to_date: count_slots(&service, &replicas, |view| view.replica.revision == service.revision),
        wanted: service.spec.replicas,
        replicas,
        attempts: Vec::new(),
        attempt_nodes: [(NodeId(7), "vm".to_owned())].into(),
        rolled_back: Some(service.rollout.to).filter(|declared| *declared != service.revision),
        service,
        namespace_allow_from: None,
        joined_networks: Vec::new(),
        routes: None,
        abort_to: None,
        stops_first: false,
        lacks_responses: false,
        judgement: None,
    }
}

/// Stands in for the judge of the leader, whose own words are in the scripts of `manager`.
fn leaders_verdict(service: &Service) -> verdict::Verdict {
    let to = service.rollout.to;
    let is_job = service.spec.is_job();
    verdict::Verdict::Failed(match &service.rollout.phase {
        _ if is_job && service.spec.rollout_cause().is_none() => return verdict::Verdict::Done,
        RolloutPhase::Completed { .. } => return verdict::Verdict::Done,
        RolloutPhase::Progressing if service.awaits_promotion() => return verdict::Verdict::AwaitsPromotion,
        RolloutPhase::Progressing if service.only_keeps_old_replicas() => return verdict::Verdict::Done,
        RolloutPhase::Progressing | RolloutPhase::RollingBack { .. } => return verdict::Verdict::Open,
        RolloutPhase::RolledBack { back_to, reason, .. } => Reason::RolledBack
            .with(format!("revision {to} failed: {reason}; rolled back to revision {back_to}")),
        RolloutPhase::Paused { reason, .. } if is_job => {
            Reason::Run.with(format!("did not succeed: {reason}"))
        }
        RolloutPhase::Paused { cause: model::PauseCause::User, .. } => {
            Reason::Paused.with(format!("was paused by a user on its way to revision {to}"))
        }
        RolloutPhase::Paused { reason, .. } => Reason::Paused.with(format!("revision {to} failed: {reason}")),
    })
}

/// Evaluates a service with the verdict of a leader.
pub fn evaluate(target: &WaitTarget, found: Option<&ServiceView>, nodes: &[NodeView]) -> Verdict {
    let judged = found.map(|found| {
        let doubt = found.waiting_on.iter().find_map(|waiting| {
            let WaitingOn::Placement { reason, .. } = &waiting.on else { return None };
            let failure = Reason::NoNode.with(format!("cannot be scheduled: {reason}"));
            Some(Doubt { failure, patience: model::Millis::from_secs(10), arose_at: None })
        });
        let verdict = leaders_verdict(&found.service);
        ServiceView { judgement: Some(Judgement { verdict, doubt, serves: true }), ..found.clone() }
    });
    client::wait::rollouts::evaluate(target, judged.as_ref(), nodes)
}

fn is_ready(view: &ReplicaView) -> bool {
    view.observed.as_ref().is_some_and(|observed| observed.ready_since.is_some())
}

/// Counts the slots with a matching replica that is not stopping. As in answers of servers, slots beyond
/// `spec.replicas` do not count.
fn count_slots(service: &Service, replicas: &[ReplicaView], matches: impl Fn(&ReplicaView) -> bool) -> u32 {
    let is_counted = |slot: &u32| {
        let in_slot = replicas.iter().filter(|view| view.replica.slot.get() == *slot);
        in_slot.filter(|view| view.replica.desired != Desired::Stopped).any(&matches)
    };
    (1..=service.spec.replicas).filter(is_counted).count() as u32
}

pub fn answer() -> ClusterStatus {
    let key = manifest("").key;
    let event = |ms, what: &str| EventView {
        at: at(ms),
        service: Some(key.clone()),
        kind: None,
        what: what.to_owned(),
    };
    let slot = Slot::new(2).expect("a slot");
    let placed = model::EventKind::ReplicaPlaced { replica: ReplicaId(11), slot, node: NodeId(7) };
    ClusterStatus {
        version: 1,
        releases: Vec::new(),
        narrowed_to: Vec::new(),
        stale: None,
        services: vec![view(service(&manifest("  replicas: 4\n")))],
        nodes: vec![node()],
        events: vec![
            EventView {
                at: at(0),
                service: None,
                kind: None,
                what: "node vm (0000000000007) registered".to_owned(),
            },
            event(1_000, "created"),
            EventView { kind: Some(placed.clone()), ..event(1_002, &placed.describe(|_| "vm".to_owned())) },
            event(64_000, "gone back to revision 1"),
        ],
        now: at(95_000),
    }
}

pub fn change(manifest: &ServiceDeclaration, result: &proto::v1::ApplyResult) -> ServiceChange {
    ServiceChange::read(result.clone(), Some(manifest.clone())).expect("a change")
}
