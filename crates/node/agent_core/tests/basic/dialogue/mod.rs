//! The commands of the scripts: translates commands to events, and actions to lines.

mod fixture;

use std::{
    collections::BTreeMap,
    net::{Ipv6Addr, SocketAddrV4},
    sync::Arc,
};

use agent_core::{
    Action, ActionError, Change, ContainerId, ContainerStatus, Core, Event, FileAccess, Inventory, Prepared,
    ProbeKind, Record, ShutdownReason, Started,
};
use model::{
    Assignment, Bytes, ContainerState, Desired, DirectoryEntry, DirectoryUpdate, Dispatch, Endpoint, Exit,
    ExitCause, ListedReplica, ListedService, ListedServices, Millis, NodeId, Observed, ObservedIpv6,
    Protocol, ReplicaId, ReplicaRole, RevisionNumber, ServiceKey, SessionAffinity, Slot, Timestamp,
};

use fixture::Templates;

#[derive(Debug)]
pub(crate) struct Dialogue {
    core: Core,
    now: Timestamp,
    templates: Templates,
    ledger: BTreeMap<ReplicaId, Record>,
    last_balance: u64,
    leased_until: Option<Timestamp>,
    /// Only a directory with a service that can sleep outlasts a crash.
    stored_directory: Option<model::Directory>,
}

impl Dialogue {
    /// Creates a core with an empty ledger and an empty host, at time 0.
    pub(crate) fn new() -> Dialogue {
        let mut dialogue = Dialogue {
            core: Core::new(),
            now: Timestamp(0),
            templates: Templates::default(),
            ledger: BTreeMap::new(),
            last_balance: 0,
            leased_until: None,
            stored_directory: None,
        };
        dialogue.send(Event::LedgerRestored(vec![]));
        dialogue.send(Event::HostInspected(Inventory::default()));
        dialogue
    }

    /// Runs a command. Returns the resulting actions, one per line.
    pub(crate) fn say(&mut self, line: &str) -> Vec<String> {
        let words: Vec<&str> = line.split_whitespace().collect();
        let (command, rest) = words.split_first().unwrap();
        match *command {
            // template NAME key=value..., container NAME ROLE CONTAINER key=value...
            // may-finish NAME...: the stops of only these templates are those of a shrink.
            // timing NAME [initializes] [until-listening] [period=MILLISECONDS] [interval=MILLISECONDS]
            // keeps-files NAME
            // next-volume NAME VOLUME COPY: comes with the stop of its replicas.
            "template" | "container" | "attempts" | "keeps-files" | "may-finish" | "next-volume"
            | "timing" => {
                self.templates.define(command, rest);
                vec![]
            }
            // full SEQUENCE TEMPLATE/NUMBER[@SLOT]=DESIRED...: the slot is the number by default.
            "full" => {
                let assignments = rest[1..].iter().map(|text| self.assignment(text)).collect();
                self.send(Event::Assigned(Dispatch::Full { sequence: number(rest[0]), assignments }))
            }
            // increment FOLLOWS SEQUENCE TEMPLATE/NUMBER=DESIRED... -NUMBER...
            "increment" => {
                let (removed, changed): (Vec<&str>, Vec<&str>) =
                    rest[2..].iter().partition(|text| text.starts_with('-'));
                let removed = removed.iter().map(|text| ReplicaId(number(&text[1..]))).collect();
                let changed = changed.iter().map(|text| self.assignment(text)).collect();
                let (follows, sequence) = (number(rest[0]), number(rest[1]));
                self.send(Event::Assigned(Dispatch::Increment { follows, sequence, changed, removed }))
            }
            // instruct TEMPLATE/NUMBER INSTRUCTION_NUMBER OPERATION [GRACE_MILLISECONDS]: the only, running replica.
            "instruct" => {
                let instruction = fixture::instruction(&rest[1..]);
                let assignments =
                    vec![Assignment { instruction, ..self.assignment(&format!("{}=running", rest[0])) }];
                self.send(Event::Assigned(Dispatch::Full { sequence: 1, assignments }))
            }
            // frozen NUMBER yes|no|REASON...
            "frozen" => {
                let result = if ["yes", "no"].contains(&rest[1]) {
                    Ok(rest[1] == "yes")
                } else {
                    Err(rest[1..].join(" "))
                };
                self.send(Event::Frozen { replica: ReplicaId(number(rest[0])), result })
            }
            // prepared NUMBER ok [with a HEALTHCHECK]|[not-now] REASON...: the stop signal of the image is SIGWINCH.
            "prepared" => {
                let replica = ReplicaId(number(rest[0]));
                let address = [10, 0, 0, replica.0 as u8].into();
                let (result, image_probes) = match rest[1..] {
                    ["ok", "with", "a", "HEALTHCHECK"] => (Ok(()), vec![Some(fixture::healthcheck())]),
                    ref words => (ok_or_error(words), Vec::new()),
                };
                let result = result.map(|()| Prepared { address, image_probes, stop_signal: 28 });
                self.send(Event::Prepared { replica, result })
            }
            // started ID ok|[not-now] REASON...
            "started" => {
                let id = container(rest[0]);
                let result = ok_or_error(&rest[1..]).map(|()| Started { pid: 100 + id.attempt, at: None });
                self.send(Event::Started { id, result })
            }
            // exited ID CAUSE
            "exited" => {
                let (id, exit) = (container(rest[0]), self.exit(rest[1]));
                self.send(Event::Exited { id, exit })
            }
            // probed ID KIND ok|[not-now] REASON...
            "probed" => {
                let kind = ProbeKind::ALL;
                let kind = kind.into_iter().find(|kind| kind.as_str() == rest[1]).unwrap();
                self.send(Event::Probed { id: container(rest[0]), kind, result: probe_result(&rest[2..]) })
            }
            // hooked CONTAINER postStart|preStop ok|REASON
            "hooked" => {
                let kind =
                    if rest[1] == "preStop" { model::HookKind::PreStop } else { model::HookKind::PostStart };
                let result = if rest[2] == "ok" { Ok(()) } else { Err(rest[2..].join(" ")) };
                self.send(Event::HooksEnded { id: container(rest[0]), kind, result })
            }
            // ipv6 ID PORT...: programs accept IPv6 connections at these TCP ports.
            "ipv6" => {
                let ports = rest[1..].iter().map(|port| (Protocol::Tcp, number(port) as u16)).collect();
                let ipv6 = ObservedIpv6 { address: Ipv6Addr::LOCALHOST, ports };
                self.send(Event::Ipv6Observed { id: container(rest[0]), ipv6 })
            }
            // loopback ID ADDRESS...: only these loopback addresses have listeners for their ports.
            "loopback" => {
                let addresses = rest[1..].iter().map(|address| address.parse().unwrap()).collect();
                self.send(Event::PortsObserved {
                    id: container(rest[0]),
                    ports: agent_core::Ports { loopback_only: addresses, ..Default::default() },
                })
            }
            // signal ID handled|ignored|withheld
            "signal" => {
                let effect = match rest[1] {
                    "ignored" => agent_core::SignalEffect::Ignored,
                    "withheld" => agent_core::SignalEffect::Withheld,
                    _ => agent_core::SignalEffect::Handled,
                };
                self.send(Event::SignalObserved { id: container(rest[0]), effect })
            }
            // listens ID
            "listens" => {
                let ports = agent_core::Ports { is_any_open: true, ..Default::default() };
                self.send(Event::PortsObserved { id: container(rest[0]), ports })
            }
            // sampled NUMBER CPU_MILLISECONDS [clients]
            "sampled" => {
                let cpu_us = number(rest[1]) * 1_000;
                let sample = agent_core::Sample { cpu_us, work_us: cpu_us, has_clients: rest.len() > 2 };
                self.send(Event::Sampled { replica: ReplicaId(number(rest[0])), sample: Some(sample) })
            }
            // measured NUMBER THOUSANDTHS
            "measured" => self
                .send(Event::Measured { replica: ReplicaId(number(rest[0])), result: Ok(number(rest[1])) }),
            // gated NUMBER open|closed|REASON...
            "gated" => {
                let result = match rest[1] {
                    "open" => Ok(agent_core::GateState::Open),
                    "closed" => Ok(agent_core::GateState::Closed),
                    _ => Err(rest[1..].join(" ")),
                };
                self.send(Event::Gated { replica: ReplicaId(number(rest[0])), result })
            }
            "knocked" => self.send(Event::Knocked { replica: ReplicaId(number(rest[0])) }),
            "awaited" => self.send(Event::Awaited { id: container(rest[0]) }),
            // written ID MEBIBYTES
            "written" => {
                let written = Bytes(number(rest[1]) << 20);
                self.send(Event::StorageMeasured { id: container(rest[0]), written })
            }
            // files NUMBER CONTAINER
            "files" => vec![short(&self.file_access(ReplicaId(number(rest[0])), rest[1]))],
            // attach NUMBER
            "attach" => {
                let replica = ReplicaId(number(rest[0]));
                match self.core.check_attach(replica) {
                    Ok(()) => self.send(Event::Attached { replica }),
                    Err(reason) => vec![short(&format!("refused: {reason}"))],
                }
            }
            // detach NUMBER [CAUSE]
            "detach" => {
                let cause = rest.get(1).map(|cause| self.exit(cause).cause);
                self.send(Event::Detached { replica: ReplicaId(number(rest[0])), cause })
            }
            "balanced" => self.send(Event::Balanced { serial: self.last_balance }),
            // cleaned NUMBER ok|REASON...
            "cleaned" => {
                let replica = ReplicaId(number(rest[0]));
                self.send(Event::Cleaned { replica, result: ok_or_words(&rest[1..]) })
            }
            // leased MILLISECONDS
            "leased" => {
                let until = self.now + Millis(number(rest[0]));
                self.leased_until = Some(until);
                self.send(Event::LeaseRenewed { until })
            }
            // nodes NODE=PORT[+ipv6][/SERVICE]...: each of these other nodes has a ready replica behind the published
            // port. The named services have session affinity. With `nodes-local`, they prefer local replicas instead.
            kind @ ("nodes" | "nodes-local") => {
                let nodes: BTreeMap<_, _> = rest.iter().map(|text| node(text)).collect();
                let replicas = nodes.values().flat_map(|node| &node.replicas);
                let mut listed = ListedService::default();
                match kind {
                    "nodes" => listed.session_affinity = SessionAffinity::ClientAddress,
                    _ => listed.prefer_local = true,
                }
                let listed = Arc::new(listed);
                let services = replicas.map(|replica| (replica.service.clone(), listed.clone())).collect();
                self.send_directory(nodes, services)
            }
            // web [split=PERCENT] [local] [holds] [serve-unready] NODE=PORT/web[@REVISION][?]...: the service `web`, which
            // publishes 8080. The split is that of revision 2 beside revision 1.
            "web" => {
                let listed = Arc::new(fixture::listed(rest));
                let nodes = rest.iter().filter(|text| text.contains('/')).map(|text| node(text)).collect();
                let key = ServiceKey { namespace: "default".parse().unwrap(), name: "web".parse().unwrap() };
                self.send_directory(nodes, [(key, listed)].into())
            }
            // silent NODE...: exactly these nodes are unreachable.
            "silent" => {
                self.send(Event::NodesUnreachable(rest.iter().map(|text| NodeId(number(text))).collect()))
            }
            "shutdown" => self.send(Event::Shutdown(ShutdownReason::Agent)),
            "shutdown-host" => self.send(Event::Shutdown(ShutdownReason::Host)),
            "closed?" => vec![self.core.is_closed().to_string()],
            // pass MILLISECONDS: lets time pass, and wakes the core when it is due.
            "pass" => self.pass(number(rest[0])),
            // Restarts the core from the ledger, before the host is inspected.
            "recall" => {
                self.core = Core::new();
                self.send(Event::LedgerRestored(self.ledger.values().cloned().collect()))
            }
            // The observed state in the hello of a new session.
            "hello" => self.core.observed().iter().map(report).collect(),
            // crash [running:ID | CAUSE:ID | sandbox:NUMBER]...: restarts the core from the ledger and this inventory.
            "crash" => self.crash(rest),
            // The same after a reboot: with an empty inventory, and without a lease.
            "reboot" => {
                self.leased_until = None;
                self.crash(&[])
            }
            other => panic!("unknown command {other:?}"),
        }
    }

    fn send_directory(
        &mut self,
        nodes: BTreeMap<NodeId, Arc<DirectoryEntry>>,
        services: ListedServices,
    ) -> Vec<String> {
        let sleeps = services.values().any(|listed| listed.sleep_after.is_some());
        self.stored_directory =
            sleeps.then(|| model::Directory::restored(nodes.clone(), services.clone(), Arc::default()));
        let update = DirectoryUpdate::Full { version: 1, nodes, services, proxies: Arc::default() };
        self.send(Event::DirectoryUpdated(update))
    }

    fn assignment(&self, text: &str) -> Assignment {
        let (name, desired) = text.split_once('=').unwrap();
        let (template, number_text) = name.split_once('/').unwrap();
        let (number_text, slot) = number_text.split_once('@').unwrap_or((number_text, number_text));
        let desired = [Desired::Prepared, Desired::Running, Desired::Stopped]
            .into_iter()
            .find(|known| known.as_str() == desired)
            .unwrap();
        self.templates.assignment(template, number(number_text), number(slot), desired)
    }

    fn exit(&self, cause: &str) -> Exit {
        let (kind, value) = cause.split_once('=').unwrap_or((cause, "0"));
        let cause = match kind {
            "code" => ExitCause::Code(number(value) as u8),
            "signal" => ExitCause::Signal(number(value) as u8),
            "oom" => ExitCause::OutOfMemory { limit: Bytes(64 << 20), peak: Bytes(64 << 20) },
            "unknown" => ExitCause::Unknown,
            other => panic!("{other}"),
        };
        Exit { cause, at: self.now, ran_for: Millis(1) }
    }

    fn pass(&mut self, ms: u64) -> Vec<String> {
        let end = self.now + Millis(ms);
        let mut lines = Vec::new();
        while let Some(at) = self.core.next_wake().filter(|at| *at <= end) {
            self.now = self.now.max(at);
            let answer = self.send(Event::Wake);
            lines.push(format!("at {}ms:", self.now.0));
            lines.extend(answer.into_iter().map(|line| format!("  {line}")));
            assert!(
                self.core.next_wake().is_none_or(|next| next > self.now),
                "a wake must be followed by progress"
            );
        }
        self.now = end;
        lines
    }

    fn crash(&mut self, found: &[&str]) -> Vec<String> {
        self.core = Core::new();
        let mut there = Inventory::default();
        for text in found {
            let (state, what) = text.split_once(':').unwrap();
            match state {
                "sandbox" => {
                    there.sandboxes.insert(ReplicaId(number(what)));
                }
                "running" => {
                    let id = container(what);
                    let state = ContainerStatus::Running { pid: 100 + id.attempt, since: self.now };
                    there.containers.push((id, state));
                }
                cause => there.containers.push((container(what), ContainerStatus::Exited(self.exit(cause)))),
            }
        }
        if let Some(until) = self.leased_until {
            self.send(Event::LeaseRenewed { until });
        }
        if let Some(directory) = self.stored_directory.clone() {
            self.send(Event::DirectoryRestored(directory));
        }
        let mut answer = self.send(Event::LedgerRestored(self.ledger.values().cloned().collect()));
        answer.extend(self.send(Event::HostInspected(there)));
        answer
    }

    fn file_access(&self, replica: ReplicaId, container: &str) -> String {
        match self.core.file_access(self.now, replica, &container.parse().unwrap()) {
            Ok(FileAccess::Running(id)) => format!("files in {id}"),
            Ok(FileAccess::StandIn { .. }) => "files in a stand-in".to_owned(),
            Ok(FileAccess::Unsettled) => "files later".to_owned(),
            Err(reason) => format!("refused: {reason}"),
        }
    }

    fn send(&mut self, event: Event) -> Vec<String> {
        let actions = self.core.handle(self.now, event);
        let saves = actions.iter().filter(|action| matches!(action, Action::Save(_))).count();
        assert!(saves <= 1 && (saves == 0 || matches!(actions[0], Action::Save(_))), "{actions:?}");
        let mut lines = Vec::new();
        for action in actions {
            match &action {
                Action::Save(changes) => self.save(changes),
                Action::Report(all) => lines.extend(all.iter().map(report)),
                Action::Balance { serial, services, policies, .. } => {
                    self.last_balance = *serial;
                    lines.push(short(&action.to_string()));
                    for confinement in policies.iter().flat_map(|it| it.confined.values()) {
                        lines.push(format!("  confines {:?}", confinement.addresses));
                    }
                    for (key, service) in services.iter().filter(|(_, of)| !of.represented.is_empty()) {
                        lines.push(format!("  {} represents {:?}", key.name, service.represented));
                    }
                    for (key, service) in services.iter().filter(|(_, service)| service.listed.prefer_local) {
                        lines.push(format!("  {} leads to {:?}", key.name, service.backends(|_| true)));
                        if !service.demoted.is_empty() {
                            lines.push(format!("  it has demoted {:?}", service.demoted));
                        }
                        if service.listed.split.is_some() || !service.last_resorts.is_empty() {
                            lines.push(format!("  its proxy has {:?}", service.proxied().keys()));
                        }
                    }
                }
                _ => lines.push(short(&action.to_string())),
            }
        }
        lines
    }

    fn save(&mut self, changes: &[Change]) {
        for change in changes {
            match change {
                Change::Put(record) => self.ledger.insert(record.id(), (**record).clone()),
                Change::Forget(id) => self.ledger.remove(id),
            };
        }
    }
}

fn report(observed: &Observed) -> String {
    let mut line = format!("report {} {}", observed.replica, observed.phase.as_str());
    if observed.instruction.number > 0 {
        line += &format!(" [{} {}]", observed.instruction.number, observed.instruction.operation);
    }
    if observed.sleep != model::Sleep::Awake {
        line += &format!(" {:?}", observed.sleep);
    }
    if let Some(since) = observed.primary_since() {
        line += &format!(" primary since {}", since.0);
    }
    if let Some(since) = observed.ready_since {
        line += &format!(" ready since {}", since.0);
    }
    for container in &observed.containers {
        let state = match container.state {
            ContainerState::Waiting => "waiting".to_owned(),
            ContainerState::Running { pid, ready, .. } => {
                format!("running as {pid}{}", if ready { ", ready" } else { "" })
            }
            ContainerState::BackingOff { until } => format!("backing off until {}", until.0),
            ContainerState::Ended => "ended".to_owned(),
        };
        let restarts =
            if container.restarts > 0 { format!(", restarts {}", container.restarts) } else { String::new() };
        let exit =
            container.last_exit.as_ref().map(|exit| format!(", last {}", exit.cause)).unwrap_or_default();
        let written = container.written.map(|written| format!(", written {written}")).unwrap_or_default();
        line += &format!("; {}: {state}{written}{restarts}{exit}", container.name);
        let last = container.last_exit.as_ref().map(|exit| exit.cause.code());
        line.extend(
            container
                .first_exit_code
                .filter(|code| Some(*code) != last)
                .map(|code| format!(", first {code}")),
        );
    }
    if let Some(ipv6) = &observed.ipv6 {
        line += &format!("; IPv6 at {} ports", ipv6.ports.len());
    }
    if let Some(message) = &observed.message {
        line += &format!(" ({message})");
    }
    short(&line)
}

/// Shortens small ids to numbers.
fn short(line: &str) -> String {
    line.replace("000000000000", "")
}

fn number(text: &str) -> u64 {
    text.parse().unwrap_or_else(|_| panic!("{text:?} is not a number"))
}

/// Parses an id such as `1.main.2`.
fn container(text: &str) -> ContainerId {
    let parts: Vec<&str> = text.split('.').collect();
    ContainerId {
        replica: ReplicaId(number(parts[0])),
        container: parts[1].parse().unwrap(),
        attempt: number(parts[2]) as u32,
    }
}

/// Parses a node such as `7=8080`, `7=8080+ipv6` or `7=8080/web@2`. After a final `?`, its replica is not ready.
/// A further `*` makes it a primary, and `~` a standby.
fn node(text: &str) -> (NodeId, Arc<DirectoryEntry>) {
    let (text, role) = match (text.strip_suffix('*'), text.strip_suffix('~')) {
        (Some(text), _) => (text, ReplicaRole::Primary),
        (None, Some(text)) => (text, ReplicaRole::Standby),
        (None, None) => (text, ReplicaRole::Unchecked),
    };
    let (text, is_slow) = text.strip_suffix("slow").map_or((text, false), |text| (text, true));
    let (text, is_ready) =
        text.strip_suffix('?').map_or((text, role != ReplicaRole::Standby), |text| (text, false));
    let (text, revision) = text.split_once('@').unwrap_or((text, "1"));
    let (id, port) = text.split_once('=').unwrap();
    let (port, service) = port.split_once('/').map_or((port, None), |(port, service)| (port, Some(service)));
    let host = number(id) as u8;
    let backend = SocketAddrV4::new([10, 0, host, 2].into(), 80);
    let (port, accepts_ipv6) = port.strip_suffix("+ipv6").map_or((port, false), |port| (port, true));
    let published = number(port) as u16;
    let endpoint =
        Endpoint { protocol: Protocol::Tcp, published, backend, accepts_ipv6, count: 1, address: None };
    let replica = |service: &str| ListedReplica {
        service: ServiceKey { namespace: "default".parse().unwrap(), name: service.parse().unwrap() },
        slot: Slot::new(1).unwrap(),
        address: *backend.ip(),
        is_ready,
        is_last_resort: is_slow,
        role,
        has_ipv6: accepts_ipv6,
        revision: RevisionNumber(number(revision)),
    };
    let listing = DirectoryEntry {
        name: format!("n{host}").parse().unwrap(),
        address: [192, 0, 2, host].into(),
        subnet: Some(format!("10.0.{host}.0/24").parse().unwrap()),
        endpoints: Some(is_ready.then_some(endpoint).into_iter().collect()),
        replicas: service.map(replica).into_iter().collect(),
        callers: None,
        encryption: Default::default(),
        kept: Default::default(),
        other_addresses: Default::default(),
    };
    (NodeId(number(id)), Arc::new(listing))
}

fn ok_or_words(words: &[&str]) -> Result<(), String> {
    if words == ["ok"] { Ok(()) } else { Err(words.join(" ")) }
}

/// Parses a result: `ok`, a failure of the replica, or after `not-now` a failure of the node.
/// `late` is a timeout, `missing` a command that does not exist, and the words after `prints` are the output.
fn probe_result(words: &[&str]) -> Result<(), agent_core::ProbeFailure> {
    let mut parts = words.splitn(2, |word| *word == "prints");
    let (reason, output) = (parts.next().unwrap(), parts.next().unwrap_or_default().join(" "));
    ok_or_error(reason).map_err(|error| agent_core::ProbeFailure {
        error,
        is_late: reason == ["late"],
        is_missing: reason == ["missing"],
        connections: None,
        waiting: Default::default(),
        computes: false,
        output,
    })
}

fn ok_or_error(words: &[&str]) -> Result<(), ActionError> {
    match words {
        ["ok"] => Ok(()),
        ["not-now", reason @ ..] => Err(ActionError::of_node(reason.join(" "))),
        reason => Err(ActionError::of_replica(reason.join(" "))),
    }
}
