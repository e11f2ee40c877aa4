//! Random histories of requests, agents, slow disks, crashes and partitions. `checks` holds after every effect. At
//! the end, all faults are repaired, and every request must be answered and every service must converge.

use manager::{Event, ReadId, Report, Request, RequestId};
use model::{Declaration, Millis, NodeId, ObjectKey};
use proptest::prelude::*;

use crate::{
    agent::ReplicaEvent,
    cluster::Cluster,
    script::read_value_set,
    spec::{declaration, key, set},
};

/// Stands for the current leader in place of a server's id.
const LEADER: u64 = 0;
const SERVICES: [&str; 3] = ["db", "proxy", "web"];
const NODES: u64 = 2;
const SNAPSHOT_EVERY: u64 = 8;
/// Leaves time for a few failed elections.
const TICKS_TO_RECOVER: u32 = 200;

#[derive(Clone, Debug)]
enum Action {
    Ask { at: u64, request: UserRequest },
    Read { at: u64 },
    Hello { node: u64, at: u64 },
    Bye { node: u64 },
    Obey { node: u64 },
    Fails { node: u64, nth: usize },
    Sync { id: u64 },
    Slow { id: u64, is_slow: bool },
    SnapshotsSlowly { id: u64, slowly: bool },
    Settle,
    Ticks(u32),
    Advance(u64),
    Crash { id: u64, kept: usize },
    Start { id: u64 },
    Cut { id: u64 },
    Heal,
}

#[derive(Clone, Debug)]
enum UserRequest {
    /// Each service has a number that selects its revision, one of which uses the config. Some publish a port that only
    /// one service can have.
    Apply {
        services: Vec<(usize, u8, bool)>,
        dry_run: bool,
    },
    Scale {
        service: usize,
        replicas: u32,
    },
    Delete {
        services: Vec<usize>,
    },
    Undo {
        service: usize,
    },
    Restart {
        service: usize,
    },
    /// Sets a value of the config, which gives a new revision to its users.
    Configure {
        value: u8,
    },
    DeleteConfig,
}

/// The config that services use.
const CONFIG: &str = "config:app";

fn user_requests() -> impl Strategy<Value = UserRequest> {
    let service = 0..SERVICES.len();
    let declared = (service.clone(), 0..3_u8, prop::bool::weighted(0.2));
    prop_oneof![
        4 => (prop::collection::vec(declared, 1..4), prop::bool::weighted(0.1))
            .prop_map(|(services, dry_run)| UserRequest::Apply { services, dry_run }),
        2 => (service.clone(), 0..4_u32).prop_map(|(service, replicas)| UserRequest::Scale { service, replicas }),
        1 => prop::collection::vec(service.clone(), 1..3).prop_map(|services| UserRequest::Delete { services }),
        1 => service.clone().prop_map(|service| UserRequest::Undo { service }),
        1 => service.prop_map(|service| UserRequest::Restart { service }),
        2 => (0..3_u8).prop_map(|value| UserRequest::Configure { value }),
        1 => Just(UserRequest::DeleteConfig),
    ]
}

fn actions(members: u64) -> impl Strategy<Value = Vec<Action>> {
    let (id, node) = (1..=members, 1..=NODES);
    let asked = prop_oneof![3 => Just(LEADER), 1 => 1..=members];
    let one = prop_oneof![
        6 => (asked.clone(), user_requests()).prop_map(|(at, request)| Action::Ask { at, request }),
        2 => id.clone().prop_map(|at| Action::Read { at }),
        2 => (node.clone(), asked).prop_map(|(node, at)| Action::Hello { node, at }),
        1 => node.clone().prop_map(|node| Action::Bye { node }),
        4 => node.clone().prop_map(|node| Action::Obey { node }),
        1 => (node, 0..4_usize).prop_map(|(node, nth)| Action::Fails { node, nth }),
        4 => id.clone().prop_map(|id| Action::Sync { id }),
        2 => (id.clone(), any::<bool>()).prop_map(|(id, is_slow)| Action::Slow { id, is_slow }),
        1 => (id.clone(), any::<bool>()).prop_map(|(id, slowly)| Action::SnapshotsSlowly { id, slowly }),
        4 => Just(Action::Settle),
        3 => (1..15_u32).prop_map(Action::Ticks),
        1 => (1..40_u64).prop_map(Action::Advance),
        1 => (id.clone(), 0..3_usize).prop_map(|(id, kept)| Action::Crash { id, kept }),
        2 => id.clone().prop_map(|id| Action::Start { id }),
        1 => id.prop_map(|id| Action::Cut { id }),
        1 => Just(Action::Heal),
    ];
    prop::collection::vec(one, 1..60)
}

struct World {
    cluster: Cluster,
    last_id: u64,
}

impl World {
    fn new(members: u64) -> World {
        let mut world = World { cluster: Cluster::new(members, SNAPSHOT_EVERY, Millis::ZERO), last_id: 0 };
        world.recover();
        world
    }

    fn perform(&mut self, action: Action) {
        let leader = self.cluster.leader().unwrap_or(1);
        let meant = |at| if at == LEADER { leader } else { at };
        let cluster = &mut self.cluster;
        match action {
            Action::Ask { at, request } => self.ask(meant(at), request),
            Action::Read { at } => self.read(at),
            Action::Hello { node, at } => {
                let at = meant(at);
                let event = cluster.open_session(NodeId(node), at);
                cluster.deliver(at, vec![event]);
            }
            Action::Bye { node } => {
                if let Some((at, session)) =
                    cluster.agents.get_mut(&NodeId(node)).and_then(|a| a.session.take())
                {
                    cluster.deliver(at, vec![Event::SessionClosed { session }]);
                }
            }
            Action::Obey { node } => self.report(node, |agent, now| agent.obey(now)),
            Action::Fails { node, nth } => self.report(node, |agent, now| {
                let id = agent.assigned.keys().nth(nth).copied();
                id.map(|id| agent.apply_event(id, ReplicaEvent::Failed, now)).into_iter().collect()
            }),
            Action::Sync { id } => cluster.sync(id),
            Action::Slow { id, is_slow } => cluster.members.get_mut(&id).unwrap().is_slow = is_slow,
            Action::SnapshotsSlowly { id, slowly } => {
                cluster.members.get_mut(&id).unwrap().snapshots_slowly = slowly;
            }
            Action::Settle => cluster.settle(),
            Action::Ticks(count) => (0..count).for_each(|_| cluster.tick()),
            Action::Advance(seconds) => cluster.advance(Millis::from_secs(seconds)),
            Action::Crash { id, kept } => cluster.crash(id, kept),
            Action::Start { id } => cluster.start(id),
            Action::Cut { id } => drop(cluster.cut.insert(id)),
            Action::Heal => cluster.cut.clear(),
        }
    }

    /// Sends a request, unless the server is down.
    fn ask(&mut self, at: u64, request: UserRequest) {
        if self.cluster.members[&at].manager.is_none() {
            return;
        }
        self.last_id += 1;
        let event = self.cluster.request(at, RequestId(self.last_id), to_request(request));
        self.cluster.deliver(at, vec![event]);
    }

    fn read(&mut self, at: u64) {
        if self.cluster.members[&at].manager.is_none() {
            return;
        }
        self.last_id += 1;
        let event = self.cluster.read(at, ReadId(self.last_id));
        self.cluster.deliver(at, vec![event]);
    }

    fn report(
        &mut self,
        node: u64,
        what: impl FnOnce(&mut crate::agent::Agent, model::Timestamp) -> Vec<model::Observed>,
    ) {
        let now = self.cluster.now;
        let Some(agent) = self.cluster.agents.get_mut(&NodeId(node)) else { return };
        let observed = what(agent, now);
        if let Some((at, session)) = agent.session {
            let sent_at = Some(self.cluster.now);
            let report = Report { observed, sent_at, ..Report::default() };
            self.cluster.deliver(at, vec![Event::SessionReport { session, report }]);
        }
    }

    /// Repairs all faults, and runs until there is a leader and all reads are answered.
    fn recover(&mut self) {
        self.cluster.cut.clear();
        for id in self.cluster.members.keys().copied().collect::<Vec<_>>() {
            let member = self.cluster.members.get_mut(&id).unwrap();
            (member.is_slow, member.snapshots_slowly) = (false, false);
            self.cluster.start(id);
        }
        for _ in 0..TICKS_TO_RECOVER {
            self.cluster.tick();
            if self.cluster.leader().is_some() && self.cluster.checks.unread() == 0 {
                return;
            }
        }
        panic!("there is no leader, or a read is not answered");
    }

    /// Repairs all faults, connects the agents, and checks that all requests are answered and all services converge.
    fn converge(&mut self) {
        self.recover();
        let unanswered = self.cluster.checks.unanswered();
        assert!(unanswered.is_empty(), "requests without an answer: {unanswered:?}");
        let leader = self.cluster.leader().unwrap();
        for node in 1..=NODES {
            let event = self.cluster.open_session(NodeId(node), leader);
            self.cluster.deliver(leader, vec![event]);
            self.cluster.settle();
        }
        // Longer than any deadline, and than the delay before a failed replica is replaced.
        for _ in 0..40 {
            self.cluster.obey();
            self.cluster.advance(Millis::from_secs(35));
        }
        let state = self.cluster.checks.state();
        for service in state.services() {
            let (key, phase) = (&service.key, service.rollout.phase.as_str());
            assert!(service.deleting_since.is_none(), "{key} is not removed after its deletion");
            assert!(service.rollout.phase.is_over(), "the rollout of {key} does not end: it is {phase}");
            let replicas = state.replicas_of(key).count();
            // A paused rollout keeps its replicas for inspection.
            let is_as_wanted = phase == "paused" || replicas as u32 == service.spec.replicas;
            assert!(is_as_wanted, "{key} keeps {replicas} instead of {} replicas", service.spec.replicas);
        }
    }
}

fn to_request(request: UserRequest) -> Request {
    match request {
        UserRequest::Apply { services, dry_run } => {
            let declare = |(service, say, takes_port): (usize, u8, bool)| {
                let mut declared = declaration(SERVICES[service]);
                set(&mut declared, &format!("say={say}")).unwrap();
                if say == 2 {
                    set(&mut declared, &format!("use={CONFIG}:mode")).unwrap();
                }
                if takes_port {
                    set(&mut declared, "port=80").unwrap();
                }
                Declaration::Service(declared)
            };
            let declarations = services.into_iter().map(declare).collect();
            Request::Apply { declarations, dry_run }
        }
        UserRequest::Scale { service, replicas } => {
            Request::Scale { service: key(SERVICES[service]), replicas }
        }
        UserRequest::Delete { services } => {
            let objects = services.into_iter().map(|service| ObjectKey::Service(key(SERVICES[service])));
            Request::Delete { objects: objects.collect() }
        }
        UserRequest::Undo { service } => Request::Undo {
            service: key(SERVICES[service]),
            to: None,
            downgrades: model::Downgrades::of(&key(SERVICES[service])),
        },
        UserRequest::Restart { service } => Request::Restart { service: key(SERVICES[service]) },
        UserRequest::Configure { value } => {
            let set = read_value_set(&[CONFIG, &format!("mode={value}")]);
            Request::Apply { declarations: vec![Declaration::ValueSet(set)], dry_run: false }
        }
        UserRequest::DeleteConfig => {
            Request::Delete { objects: vec![ObjectKey::ValueSet(read_value_set(&[CONFIG]).key)] }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        max_shrink_iters: 4_000,
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn random_histories_of_one_server_pass_all_checks(history in actions(1)) {
        let mut world = World::new(1);
        history.into_iter().for_each(|action| world.perform(action));
        world.converge();
    }

    #[test]
    fn random_histories_of_three_servers_pass_all_checks(history in actions(3)) {
        let mut world = World::new(3);
        history.into_iter().for_each(|action| world.perform(action));
        world.converge();
    }
}
