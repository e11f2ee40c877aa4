//! Tests the conversion from the store to the scheduler's inputs.

use std::{collections::BTreeMap, net::Ipv4Addr};

use model::{
    Bytes, ContainerObserved, ContainerSpec, ContainerState, Desired, Digest, ImageRef, MilliCpu, Millis,
    Name, NodeId, NodeInfo, Observed, Phase, ReplicaId, ReplicaTemplate, Resources, RevisionHash,
    RevisionNumber, RunningReplica, ServiceKey, ServiceSpec, Slot, StopReason, Timeline, Timestamp, Version,
};
use scheduler::{
    Amount, Decision, MoveStatus, NodeView, Obstacle, Pending, Volumes, place, rebalance, views,
};
use store::{Apply, Command, NodeStatus, Observations, ReplicaPlacement, State, Step};

const NOW: Timestamp = Timestamp(1_000);
const NODE: NodeId = NodeId(1);

fn image() -> Digest {
    format!("sha256:{}", "0".repeat(64)).parse().unwrap()
}

fn container(name: &str, cpu: Option<u64>, memory_mib: u64) -> ContainerSpec {
    let image = ImageRef { digest: Some(image()), ..ImageRef::named("hello") };
    let memory = Bytes(memory_mib << 20);
    ContainerSpec {
        resources: Resources {
            cpu: cpu.map(MilliCpu),
            memory: Some(memory),
            pids: Some(10),
            ephemeral_storage: None,
            reserve: Default::default(),
        },
        ..ContainerSpec::new(Name::new(name).unwrap(), image)
    }
}

fn template(main: ContainerSpec) -> ReplicaTemplate {
    ReplicaTemplate { stop_grace: Millis::ZERO, ..ReplicaTemplate::new(main) }
}

fn amount(cpu: u64, memory_mib: u64) -> Amount {
    Amount { cpu: MilliCpu(cpu), memory: Bytes(memory_mib << 20) }
}

/// A node with 1,000 MiB, and a service whose revision 1 requests 600 MiB and revision 2 700 MiB.
struct Cluster {
    state: State,
    observed: Observations,
    service: ServiceKey,
}

impl Cluster {
    fn new() -> Cluster {
        let name = |text| Name::new(text).unwrap();
        let service = ServiceKey { namespace: name("default"), name: name("db") };
        let mut cluster = Cluster { state: State::default(), observed: Observations::default(), service };
        cluster.commit(Command::Raise { to: model::FeatureLevel::NEWEST });
        cluster.add_node(NODE, Ipv4Addr::LOCALHOST);
        for (hash, memory_mib) in [(1, 600), (2, 700)] {
            let template = template(container("main", None, memory_mib));
            let spec = ServiceSpec { replicas: 2, ..ServiceSpec::new(template) };
            cluster.commit(Command::Apply(Apply {
                service: cluster.service.clone(),
                labels: BTreeMap::new(),
                annotations: BTreeMap::new(),
                spec,
                hash: RevisionHash([hash; 32]),
                expects: None,
                schedule_from: None,
                stays_stopped: false,
                keeps_exposure: false,
                author: None,
                at: NOW,
                release: None,
            }));
        }
        cluster
    }

    fn add_node(&mut self, id: NodeId, address: Ipv4Addr) {
        let info = NodeInfo {
            id,
            name: Name::new(&format!("n{}", id.0)).unwrap(),
            labels: BTreeMap::new(),
            cpu: MilliCpu(1_000),
            memory: Bytes(1_000 << 20),
            address,
            subnet: None,
            agent_version: String::new(),
            platform: model::Platform::default(),
            facts: Default::default(),
        };
        self.commit(Command::Register { info, at: NOW });
        self.observed.set_node(id, NodeStatus::Ready, NOW);
        self.observed.set_digests(id, [image()].into());
    }

    fn commit(&mut self, command: Command) {
        self.state.apply(Version(self.state.version().0 + 1), command).unwrap();
    }

    fn step(&mut self, step: Step) {
        let based_on = self.state.service(&self.service).unwrap().version;
        let service = self.service.clone();
        self.commit(Command::Progress { service, based_on, steps: vec![step], at: NOW });
    }

    fn create(&mut self, id: u64, slot: u32, revision: u64, desired: Desired) {
        let (id, slot) = (ReplicaId(id), Slot::new(slot).unwrap());
        self.step(Step::Create { id, slot, revision: RevisionNumber(revision), desired });
    }

    fn put_on_node(&mut self, id: u64) {
        let placements = vec![ReplicaPlacement { replica: ReplicaId(id), node: NODE }];
        self.commit(Command::Place { placements, at: NOW });
    }

    fn restore_with_newer_replicas(&mut self, count: u32, reserved: Amount) {
        self.state.mark_restored();
        let newer = (1..=count).map(|slot| RunningReplica {
            id: ReplicaId(slot.into()),
            service: self.service.clone(),
            slot: Slot::new(slot).unwrap(),
            revision: RevisionNumber(3),
            volumes: BTreeMap::new(),
            reserved: Some(reserved),
            reported: None,
            images: Default::default(),
        });
        self.commit(Command::CheckNode { node: NODE, running: Some(newer.collect()), at: NOW });
    }

    fn see(&mut self, id: u64, phase: Phase) {
        self.see_with(id, phase, Vec::new());
    }

    fn see_with(&mut self, id: u64, phase: Phase, containers: Vec<ContainerObserved>) {
        self.observed.observe(Observed {
            ipv6: None,
            replica: ReplicaId(id),
            phase,
            ready_since: None,
            longest_ready: Some(Millis::ZERO),
            is_primary: false,
            timeline: Timeline::default(),
            address: None,
            containers,
            message: None,
            unchanged_volumes: Vec::new(),
            sleep: model::Sleep::Awake,
            closed_ports: Vec::new(),
            instruction: Default::default(),
            listens: false,
            hooks: Default::default(),
        });
    }

    fn views(&self) -> (Vec<Pending>, NodeView) {
        let (pending, mut nodes) = views(&self.state, &self.observed);
        assert_eq!(nodes.len(), 1);
        (pending, nodes.remove(0))
    }
}

#[test]
fn demand_is_the_sum_of_containers_or_the_largest_init_container() {
    let mut whole = template(container("main", Some(500), 100));
    assert_eq!(whole.reserved(), amount(500, 100));
    whole.sidecars = vec![container("proxy", None, 50), container("log", Some(100), 20)];
    assert_eq!(whole.reserved(), amount(600, 170));
    whole.init = vec![container("migrate", None, 400), container("warm", Some(900), 10)];
    assert_eq!(whole.reserved(), amount(900, 400));
}

#[test]
fn a_restored_state_counts_the_resources_of_replicas_that_are_newer_than_its_backup() {
    let mut cluster = Cluster::new();
    cluster.restore_with_newer_replicas(1, amount(200, 900));
    cluster.see(1, Phase::Running);
    assert_eq!(cluster.views().1.allocated, amount(200, 900));

    cluster.create(2, 1, 2, Desired::Prepared);
    let successor = cluster.views().0.remove(0);
    assert_eq!((successor.wants, successor.frees), (amount(0, 700), vec![(NODE, amount(200, 900))]));
}

#[test]
fn replicas_that_are_newer_than_a_restored_state_are_not_rebalanced() {
    let mut cluster = Cluster::new();
    cluster.restore_with_newer_replicas(2, amount(0, 400));
    cluster.add_node(NodeId(2), Ipv4Addr::new(192, 0, 2, 2));
    let service = cluster.state.service(&cluster.service).unwrap();
    let moves = rebalance(&cluster.state, &cluster.observed, &[service], Volumes::Stay);
    let statuses: Vec<_> = moves.iter().map(|it| it.status).collect();
    assert_eq!(statuses, [MoveStatus::Blocked(Obstacle::Outdated)]);
}

#[test]
fn resources_are_allocated_from_placement_until_the_replica_ends() {
    let mut cluster = Cluster::new();
    cluster.create(1, 1, 1, Desired::Running);
    let (pending, node) = cluster.views();
    assert_eq!(
        pending.iter().map(|one| (one.replica, one.wants)).collect::<Vec<_>>(),
        [(ReplicaId(1), amount(0, 600))]
    );
    assert_eq!((node.allocated, node.replicas), (Amount::NOTHING, 0));

    cluster.put_on_node(1);
    let (pending, node) = cluster.views();
    assert_eq!(pending, []);
    assert_eq!((node.allocated, node.replicas), (amount(0, 600), 1));
    assert_eq!(node.replicas_of[&cluster.service], BTreeMap::from([(RevisionNumber(1), 1)]));

    // A stopping replica still needs its memory, but does not count for the spread of its service.
    cluster
        .step(Step::Stop { id: ReplicaId(1), reason: StopReason::ScaledDown { by: model::ScaledBy::User } });
    cluster.see(1, Phase::Stopping);
    let (_, node) = cluster.views();
    assert_eq!((node.allocated, node.replicas), (amount(0, 600), 0));

    cluster.see(1, Phase::Removed);
    assert_eq!(cluster.views().1.allocated, Amount::NOTHING);
}

#[test]
fn failed_replica_keeps_its_resources_while_a_sidecar_runs() {
    let mut cluster = Cluster::new();
    cluster.create(1, 1, 1, Desired::Running);
    cluster.put_on_node(1);
    let beside = |state| {
        let name = Name::new("proxy").unwrap();
        vec![ContainerObserved {
            name,
            state,
            restarts: 0,
            last_exit: None,
            first_exit_code: None,
            image_probe: None,
            limits: Default::default(),
            written: None,
            failed_check: None,
        }]
    };
    cluster.see_with(1, Phase::Failed, beside(ContainerState::Running { pid: 5, since: NOW, ready: true }));
    assert_eq!(cluster.views().1.allocated, amount(0, 600));
    cluster.see_with(1, Phase::Failed, beside(ContainerState::Ended));
    assert_eq!(cluster.views().1.allocated, Amount::NOTHING);
}

#[test]
fn prepared_replica_takes_over_the_resources_of_its_predecessor() {
    let mut cluster = Cluster::new();
    cluster.create(1, 1, 1, Desired::Running);
    cluster.put_on_node(1);
    cluster.create(2, 1, 2, Desired::Prepared);
    // The first replica has no report: it may have ended, and then it frees nothing.
    let (pending, node) = cluster.views();
    assert_eq!((&pending[0].frees[..], node.allocated), (&[][..], amount(0, 600)));
    cluster.see(1, Phase::Running);
    let (pending, node) = cluster.views();
    assert_eq!(pending[0].frees, [(NODE, amount(0, 600))]);
    let placed = Decision::Placed { replica: ReplicaId(2), node: NODE };
    assert_eq!(place(&pending, &[node]), [placed], "700 MiB would not fit beside 600");

    // Both are on the node now: the larger request counts.
    cluster.put_on_node(2);
    assert_eq!(cluster.views().1.allocated, amount(0, 700));

    // A replica in another slot has no predecessor.
    cluster.create(3, 2, 1, Desired::Prepared);
    assert_eq!(cluster.views().0[0].frees, []);

    cluster
        .step(Step::Stop { id: ReplicaId(1), reason: StopReason::ScaledDown { by: model::ScaledBy::User } });
    cluster.see(1, Phase::Completed);
    cluster.step(Step::Start { id: ReplicaId(2) });
    assert_eq!(cluster.views().1.allocated, amount(0, 700));
}

#[test]
fn replica_stopped_before_its_start_frees_nothing_for_its_successor() {
    let mut cluster = Cluster::new();
    cluster.create(1, 1, 1, Desired::Running);
    cluster.put_on_node(1);
    cluster.see(1, Phase::Running);
    cluster.create(2, 1, 2, Desired::Prepared);
    cluster.put_on_node(2);
    // The replica is superseded itself: the 700 MiB that were reserved for it are those of the first one.
    cluster.step(Step::Stop { id: ReplicaId(2), reason: StopReason::Replaced { by: RevisionNumber(3) } });
    cluster.see(2, Phase::Stopping);
    cluster.create(3, 1, 2, Desired::Prepared);
    assert_eq!(cluster.views().0[0].frees, [(NODE, amount(0, 600))]);
}

#[test]
fn silent_node_is_not_ready() {
    let mut cluster = Cluster::new();
    assert!(cluster.views().1.ready);
    cluster.observed.set_node(NODE, NodeStatus::Unknown, NOW);
    assert!(!cluster.views().1.ready);
    cluster.observed = Observations::default();
    assert!(!cluster.views().1.ready);
}

#[test]
fn node_without_the_image_is_eligible_while_it_can_copy_it() {
    let mut cluster = Cluster::new();
    let (has_it, lacks_it) = (NodeId(2), NodeId(3));
    for (node, images) in [(has_it, vec![image()]), (lacks_it, Vec::new())] {
        cluster.add_node(node, [10, 0, 0, node.0 as u8].into());
        cluster.observed.set_digests(node, images.into_iter().collect());
    }
    cluster.create(1, 1, 1, Desired::Running);
    let ineligible = |cluster: &Cluster| {
        let (pending, _) = views(&cluster.state, &cluster.observed);
        pending[0].ineligible.keys().copied().collect::<Vec<_>>()
    };
    assert_eq!(ineligible(&cluster), []);
    cluster.observed.set_node(has_it, NodeStatus::Unknown, NOW);
    assert_eq!(ineligible(&cluster), [lacks_it]);
    // Other nodes cannot reach a loopback address.
    cluster.observed.set_node(has_it, NodeStatus::Ready, NOW);
    cluster.add_node(has_it, Ipv4Addr::LOCALHOST);
    assert_eq!(ineligible(&cluster), [lacks_it]);
}

#[test]
fn host_port_is_free_only_for_the_next_replica_of_its_slot_until_the_holder_ends() {
    let mut cluster = Cluster::new();
    for (hash, first) in [(3, 9_100), (4, 9_101)] {
        let ports = vec![model::Port { count: 2, ..model::Port::new(Name::new("p").unwrap(), first) }];
        let template = ReplicaTemplate { host_network: true, ports, ..template(container("main", None, 10)) };
        cluster.commit(Command::Apply(Apply {
            service: cluster.service.clone(),
            labels: BTreeMap::new(),
            annotations: BTreeMap::new(),
            spec: ServiceSpec { replicas: 2, ..ServiceSpec::new(template) },
            hash: RevisionHash([hash; 32]),
            expects: None,
            schedule_from: None,
            stays_stopped: false,
            keeps_exposure: false,
            author: None,
            at: NOW,
            release: None,
        }));
    }
    let taken = |cluster: &Cluster| -> Vec<String> {
        let (pending, node) = cluster.views();
        let rule = |decision| match decision {
            Decision::Placed { .. } => String::new(),
            Decision::Unplaceable { reason, .. } => reason.excluded.into_keys().next().unwrap(),
        };
        place(&pending, &[node]).into_iter().map(rule).collect()
    };
    let excluded = "hostNetwork: another replica has port 9101/tcp";
    cluster.create(1, 1, 3, Desired::Running);
    cluster.create(2, 2, 4, Desired::Running);
    assert_eq!(taken(&cluster), ["", excluded]);
    cluster.put_on_node(1);
    cluster
        .step(Step::Stop { id: ReplicaId(1), reason: StopReason::ScaledDown { by: model::ScaledBy::User } });
    cluster.see(1, Phase::Stopping);
    cluster.create(3, 1, 4, Desired::Prepared);
    assert_eq!(taken(&cluster), ["", excluded], "slot 1 comes first");
    cluster
        .step(Step::Stop { id: ReplicaId(3), reason: StopReason::ScaledDown { by: model::ScaledBy::User } });
    assert_eq!(taken(&cluster), [excluded]);
    cluster.see(1, Phase::Removed);
    assert_eq!(taken(&cluster), [""]);
}
