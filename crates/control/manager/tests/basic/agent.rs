//! A simulated agent: remembers its assignments, and reports the events that a test chooses.

use std::{collections::BTreeMap, net::Ipv4Addr};

use manager::{Hello, SessionId};
use model::{
    Assignment, Bytes, ContainerObserved, ContainerState, Desired, Digest, Dispatch, Event, EventKind, Exit,
    ExitCause, FeatureLevel, MilliCpu, Millis, Name, NodeId, NodeImage, NodeInfo, Observed, Phase, ReplicaId,
    Subnet, Timeline, Timestamp, TunnelKey,
};

use crate::node_volumes::NodeVolumes;

#[derive(Debug)]
pub(crate) struct Agent {
    pub(crate) ahead_ms: i64,
    pub(crate) node: NodeId,
    pub(crate) name: Name,
    pub(crate) address: Ipv4Addr,
    /// The server that the agent is connected to, and the session.
    pub(crate) session: Option<(u64, SessionId)>,
    /// The agent sends no heartbeats.
    pub(crate) hangs: bool,
    /// Its replicas do not end when they are told to stop.
    pub(crate) stops_slowly: bool,
    /// Its replicas run without becoming ready.
    pub(crate) never_ready: bool,
    pub(crate) memory: Bytes,
    pub(crate) images: Vec<NodeImage>,
    pub(crate) subnet: Option<Subnet>,
    pub(crate) level: FeatureLevel,
    pub(crate) platform: model::Platform,
    pub(crate) assigned: BTreeMap<ReplicaId, Assignment>,
    /// The first assignment of each replica.
    pub(crate) began: BTreeMap<ReplicaId, Assignment>,
    pub(crate) seen: BTreeMap<ReplicaId, Observed>,
    pub(crate) volumes: NodeVolumes,
    sequence: u64,
    /// The replicas that the agent reports to a restored cluster.
    pub(crate) running: Option<Vec<model::RunningReplica>>,
}

/// An event on a node that concerns one replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReplicaEvent {
    Prepared,
    /// The node cannot prepare the replica.
    Refused,
    Ready,
    Unready,
    /// The program has opened a port, but is not ready.
    Listening,
    /// The program listens, and its check prints an error.
    Unhealthy,
    /// The program has crashed, and runs again in a minute.
    BackingOff,
    Failed,
    Completed,
    Removed,
}

impl Agent {
    pub(crate) fn new(node: NodeId) -> Agent {
        Agent {
            node,
            name: Name::new(&format!("n{}", node.0)).unwrap(),
            address: Ipv4Addr::LOCALHOST,
            ahead_ms: 0,
            session: None,
            hangs: false,
            stops_slowly: false,
            never_ready: false,
            memory: Bytes(8 << 30),
            images: vec![NodeImage::named("hello:latest", digest(1))],
            subnet: None,
            level: FeatureLevel::NEWEST,
            platform: model::Platform::default(),
            assigned: BTreeMap::new(),
            began: BTreeMap::new(),
            seen: BTreeMap::new(),
            volumes: NodeVolumes::default(),
            sequence: 0,
            running: None,
        }
    }

    /// The time of the agent's clock.
    pub(crate) fn clock(&self, now: Timestamp) -> Timestamp {
        Timestamp(now.0.saturating_add_signed(self.ahead_ms))
    }

    pub(crate) fn hello(&self, now: Timestamp) -> Hello {
        Hello {
            info: self.info(),
            sent_at: Some(self.clock(now)),
            observed: self.seen.values().cloned().collect(),
            images: self.images.clone(),
            level: self.level,
            volumes: self.volumes.inventory.clone(),
            tunnel_key: Some(TunnelKey([self.node.0 as u8; 32])),
            running: self.running.clone(),
        }
    }

    pub(crate) fn info(&self) -> NodeInfo {
        NodeInfo {
            id: self.node,
            name: self.name.clone(),
            labels: BTreeMap::new(),
            cpu: MilliCpu(4_000),
            memory: self.memory,
            address: self.address,
            subnet: self.subnet,
            agent_version: "0.1.0".to_owned(),
            platform: self.platform.clone(),
            facts: Default::default(),
        }
    }

    pub(crate) fn hear(&mut self, dispatch: Dispatch) {
        match dispatch {
            Dispatch::Full { sequence, assignments } => {
                self.sequence = sequence;
                self.assigned = assignments.into_iter().map(|one| (one.replica, one)).collect();
            }
            Dispatch::Increment { follows, sequence, changed, removed } => {
                assert_eq!(follows, self.sequence, "an increment of node {} is missing", self.node);
                self.sequence = sequence;
                self.assigned.extend(changed.into_iter().map(|one| (one.replica, one)));
                removed.iter().for_each(|id| drop(self.assigned.remove(id)));
            }
        }
        for (id, one) in &self.assigned {
            self.began.entry(*id).or_insert_with(|| one.clone());
        }
        // Replicas without an assignment are removed.
        let Agent { assigned, seen, .. } = self;
        seen.retain(|id, _| assigned.contains_key(id));
    }

    /// Applies an event to a replica, and returns the report of it.
    pub(crate) fn apply_event(&mut self, id: ReplicaId, event: ReplicaEvent, now: Timestamp) -> Observed {
        let last = self.seen.len() as u32 + 2;
        let address = self.subnet.map(|subnet| Ipv4Addr::from_bits(subnet.network().to_bits() + last));
        let seen = self.seen.entry(id).or_insert_with(|| Observed { address, ..unseen(id) });
        let main = &mut seen.containers[0];
        seen.ready_since = seen.ready_since.filter(|_| event == ReplicaEvent::Ready);
        seen.phase = match event {
            ReplicaEvent::Prepared => Phase::Prepared,
            ReplicaEvent::Ready
            | ReplicaEvent::Unready
            | ReplicaEvent::Listening
            | ReplicaEvent::Unhealthy
            | ReplicaEvent::BackingOff => Phase::Running,
            ReplicaEvent::Failed | ReplicaEvent::Refused => Phase::Failed,
            ReplicaEvent::Completed => Phase::Completed,
            ReplicaEvent::Removed => Phase::Removed,
        };
        if !matches!(event, ReplicaEvent::Ready | ReplicaEvent::Unready) {
            main.written = None;
        }
        match event {
            ReplicaEvent::Ready => {
                seen.ready_since.get_or_insert(now);
                seen.timeline.started.get_or_insert(now);
                seen.timeline.ready.get_or_insert(now);
                main.state = ContainerState::Running { pid: 1, since: now, ready: true };
            }
            ReplicaEvent::Failed | ReplicaEvent::Completed => {
                main.state = ContainerState::Ended;
                main.last_exit = Some(exit(u8::from(event == ReplicaEvent::Failed), now));
            }
            ReplicaEvent::Refused => {
                main.state = ContainerState::Ended;
                let reason = format!("cannot be prepared: no /data on n{}", self.node.0);
                seen.message = Some(model::ReplicaMessage::failed(reason));
            }
            ReplicaEvent::Unready => {
                let since = *seen.timeline.started.get_or_insert(now);
                if main.state == ContainerState::Waiting {
                    main.state = ContainerState::Running { pid: 1, since, ready: false };
                }
            }
            ReplicaEvent::Listening => seen.listens = true,
            ReplicaEvent::Unhealthy => {
                seen.listens = true;
                let output = "GET /health\nno cache".to_owned();
                main.failed_check = Some(model::FailedCheck { output, ..Default::default() });
                if let ContainerState::Running { ready, .. } = &mut main.state {
                    *ready = false;
                }
            }
            ReplicaEvent::BackingOff => {
                main.state = ContainerState::BackingOff { until: now + model::Millis::from_secs(60) };
                (main.restarts, main.last_exit) = (main.restarts + 2, Some(exit(1, now)));
            }
            ReplicaEvent::Prepared | ReplicaEvent::Removed => {}
        }
        seen.clone()
    }

    /// Ends the container of a ready replica and starts it again, and returns the report.
    pub(crate) fn restarts(&mut self, id: ReplicaId, cause: ExitCause, now: Timestamp) -> Observed {
        let seen = self.seen.get_mut(&id).unwrap();
        let ran_for = now.since(seen.ready_since.replace(now).unwrap());
        seen.longest_ready = seen.longest_ready.max(Some(ran_for));
        let main = &mut seen.containers[0];
        main.state = ContainerState::Running { pid: 1, since: now, ready: true };
        (main.restarts, main.last_exit) = (main.restarts + 1, Some(Exit { cause, at: now, ran_for }));
        seen.clone()
    }

    /// Counts an OOM kill that the container of a replica has survived, and returns the report.
    pub(crate) fn loses_process(&mut self, id: ReplicaId) -> Observed {
        let seen = self.seen.get_mut(&id).unwrap();
        seen.containers[0].limits.memory += 1;
        seen.clone()
    }

    /// Returns a heartbeat with the facts of the command `uses`.
    pub(crate) fn uses(&self, facts: &[&str]) -> manager::Event {
        let free = |key: &str| {
            facts.iter().find_map(|fact| Some(Bytes(fact.strip_prefix(key)?.parse::<u64>().ok()? << 20)))
        };
        let number = |key: &str| facts.iter().find_map(|fact| fact.strip_prefix(key)?.parse::<u16>().ok());
        let seconds = |key| number(key).map(|seconds| model::Millis::from_secs(seconds.into()));
        let copies = self.volumes.inventory.copies.values().flatten().map(|held| held.id);
        let usage = model::Usage {
            free_disk: free("disk="),
            obstacle: facts.contains(&"obstacle").then(|| "a firewall drops packets".to_owned()),
            health: model::NodeHealth {
                free_volume_disk: free("volumes="),
                full_volumes: copies.filter(|_| facts.contains(&"full")).collect(),
                overdue_certificate: facts.contains(&"overdue").then_some(Timestamp(0)),
                symptoms: model::Symptoms {
                    booted_ago: seconds("booted="),
                    off_for: seconds("off="),
                    are_disks_probed: !facts.contains(&"unprobed"),
                    failed_disk: [
                        ("broken", model::Disk::Both),
                        ("broken-own", model::Disk::Own),
                        ("broken-volumes", model::Disk::Volumes),
                    ]
                    .into_iter()
                    .find_map(|(fact, disk)| facts.contains(&fact).then_some(disk)),
                    contested_ports: Vec::from_iter(number("contested=")),
                    unreachable: Vec::from_iter(number("unreachable=n").map(|id| model::NodeId(id.into()))),
                    ..Default::default()
                },
            },
            cpu: model::MilliCpu(0),
            memory: Bytes(0),
        };
        manager::Event::SessionHeartbeat { session: self.session.unwrap().1, number: 0, usage: Some(usage) }
    }

    /// Sets the amount of data that a container has written, and returns the report of its replica.
    pub(crate) fn measures(&mut self, id: ReplicaId, mebibytes: u64) -> Observed {
        let seen = self.seen.get_mut(&id).unwrap();
        seen.containers[0].written = Some(Bytes(mebibytes << 20));
        seen.clone()
    }

    /// Brings all replicas to their desired states at once, and returns the reports.
    pub(crate) fn obey(&mut self, now: Timestamp) -> Vec<Observed> {
        let mut reports = Vec::new();
        for (id, desired) in self.assigned.iter().map(|(id, one)| (*id, one.desired)).collect::<Vec<_>>() {
            if desired != Desired::Stopped {
                self.volumes.prepare(&self.assigned[&id]);
            }
            let before = self.seen.get(&id).cloned();
            let is_over = before.as_ref().is_some_and(|seen| seen.phase >= Phase::Completed);
            let report = match desired {
                Desired::Prepared => self.apply_event(id, ReplicaEvent::Prepared, now),
                Desired::Running if is_over => continue,
                Desired::Running if self.never_ready => self.apply_event(id, ReplicaEvent::Unready, now),
                Desired::Running => self.apply_event(id, ReplicaEvent::Ready, now),
                Desired::Stopped if self.stops_slowly => continue,
                Desired::Stopped => self.apply_event(id, ReplicaEvent::Removed, now),
            };
            if before.as_ref() != Some(&report) {
                reports.push(report);
            }
        }
        reports
    }

    /// Returns the event that the main container of a replica ended and is restarted.
    pub(crate) fn exits(
        &self,
        id: ReplicaId,
        code: u8,
        stop: Option<model::Stop>,
        now: Timestamp,
    ) -> Option<Event> {
        let one = self.assigned.get(&id)?;
        let container = Name::new("main").unwrap();
        let exit = exit(code, now);
        let (replica, slot) = (id, one.slot);
        let kind = EventKind::ContainerExited { replica, slot, container, exit, restarts: 0, stop };
        Some(Event { at: now, service: Some(one.service.clone()), kind })
    }
}

pub(crate) fn digest(number: u64) -> Digest {
    format!("sha256:{number:064x}").parse().unwrap()
}

fn exit(code: u8, at: Timestamp) -> Exit {
    Exit { cause: ExitCause::Code(code), at, ran_for: Millis::from_secs(1) }
}

fn unseen(replica: ReplicaId) -> Observed {
    let main = ContainerObserved {
        name: Name::new("main").unwrap(),
        state: ContainerState::Waiting,
        restarts: 0,
        last_exit: None,
        first_exit_code: None,
        image_probe: None,
        limits: Default::default(),
        written: None,
        failed_check: None,
    };
    Observed {
        ipv6: None,
        replica,
        phase: Phase::Assigned,
        ready_since: None,
        longest_ready: Some(Millis::ZERO),
        is_primary: false,
        timeline: Timeline::default(),
        address: None,
        containers: vec![main],
        message: None,
        unchanged_volumes: Vec::new(),
        sleep: model::Sleep::Awake,
        closed_ports: Vec::new(),
        instruction: Default::default(),
        listens: false,
        hooks: Default::default(),
    }
}
