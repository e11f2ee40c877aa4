//! Prints the effects of servers as lines of text.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use consensus::{Payload, Persist};
use manager::{
    Applied, AppliedNamespace, AppliedService, AppliedValueSet, Codec, Effect, ReplicaMove, Reply,
    RequestError, SessionId, View,
};
use model::{
    Assignment, Desired, Digest, DirectoryEntry, DirectoryUpdate, Dispatch, Endpoint, HeartbeatReply, Kind,
    ListedRoute, ListedRule, ListedService, ListedSource, NodeEncryption, NodeId, ReplicaId, ServiceKey,
    SessionAffinity, ValueSet,
};
use store::{Command, NodeChange, Outcome, RunStep, Step};

use crate::{agent::Agent, codec::Table};

pub(crate) struct Printer {
    table: Table,
    /// The label of each replica: `web.1@2`, and `web.1@2#2` for the second one in the slot with that revision.
    labels: BTreeMap<ReplicaId, String>,
    created: BTreeMap<String, u32>,
    sessions: BTreeMap<SessionId, NodeId>,
    lines: Vec<String>,
    /// Whether published views are printed.
    pub(crate) shows_views: bool,
    pub(crate) shows_directory: bool,
}

impl Printer {
    pub(crate) fn new(table: Table) -> Printer {
        Printer {
            table,
            labels: BTreeMap::new(),
            created: BTreeMap::new(),
            sessions: BTreeMap::new(),
            lines: Vec::new(),
            shows_views: false,
            shows_directory: false,
        }
    }

    pub(crate) fn say(&mut self, line: String) {
        self.lines.push(line);
    }

    pub(crate) fn take(&mut self) -> String {
        self.lines.drain(..).map(|line| line + "\n").collect()
    }

    pub(crate) fn name_session(&mut self, session: SessionId, node: NodeId) {
        self.sessions.insert(session, node);
    }

    pub(crate) fn label(&self, id: ReplicaId) -> &str {
        self.labels.get(&id).map_or("?", String::as_str)
    }

    /// Returns the replica with a label.
    pub(crate) fn find(&self, label: &str) -> Option<ReplicaId> {
        self.labels.iter().find(|(_, known)| *known == label).map(|(id, _)| *id)
    }

    /// Prints an effect of server `id`. Writes are printed for the leader only; `leader` is the one that `id` knows.
    pub(crate) fn effect(
        &mut self,
        id: u64,
        leader: Option<u64>,
        effect: &Effect,
        agents: &BTreeMap<NodeId, Agent>,
    ) {
        match effect {
            Effect::Persist(persist) if leader == Some(id) => self.persist(id, persist),
            Effect::Persist(Persist { snapshot: Some(snapshot), .. }) => {
                self.say(format!("{id} takes over a snapshot at {}", snapshot.meta.index));
            }
            Effect::Send(_) => {}
            Effect::Reply { id: request, result } => {
                self.say(format!("{id} answers #{}: {}", request.0, answer(result)));
            }
            Effect::ReadReady { id: read, view } => {
                self.say(format!("{id} shows #{}: {}", read.0, shown(view)));
            }
            Effect::Dispatch { session, dispatch } => {
                let is_open = agents.values().any(|agent| agent.session == Some((id, *session)));
                let gone = if is_open { "" } else { " (who is gone)" };
                let node = self.node(*session);
                let said = self.dispatch(dispatch);
                self.say(format!("{id} tells {node}{gone}: {said}"));
            }
            Effect::Directory { session, update } if self.shows_directory => {
                let node = self.node(*session);
                self.say(format!("{id} tells {node}: {}", directory(update)));
            }
            Effect::Directory { .. } | Effect::Trial { .. } => {}
            Effect::VolumeOrders { orders, .. } if orders.is_empty() => {}
            Effect::VolumeOrders { session, orders } => {
                let node = self.node(*session);
                self.say(format!("{id} tells {node}: {orders:?}"));
            }
            // Agents send heartbeats with number 0 every second. Only those that a script sends are printed.
            Effect::HeartbeatReply { reply: HeartbeatReply { number: 0, .. }, .. } => {}
            Effect::HeartbeatReply { session, reply } => {
                let node = self.node(*session);
                let HeartbeatReply { number, lease, next, .. } = reply;
                self.say(format!("{id} answers heartbeat {number} of {node}: lease {lease}, next in {next}"));
            }
            Effect::CloseSession { session, reason } => {
                let node = self.node(*session);
                self.say(format!("{id} closes session {} of {node}: {reason}", session.0));
            }
            Effect::Snapshot { meta, .. } => self.say(format!("{id} writes a snapshot at {}", meta.index)),
            Effect::Publish(view) if self.shows_views => self.say(format!("{id} publishes {}", shown(view))),
            Effect::MembersReply { id: request, result } => self.say(match result {
                Ok(()) => format!("{id} answers #{}: done", request.0),
                Err(error) => format!("{id} answers #{}: refused: {error}", request.0),
            }),
            Effect::Removed { reason } => self.say(format!("{id} stops: {reason}")),
            Effect::Fatal { reason } => self.say(format!("{id} gives up: {reason}")),
            Effect::Persist(_) | Effect::Publish(_) => {}
        }
    }

    fn node(&self, session: SessionId) -> String {
        self.sessions.get(&session).map_or_else(|| "?".to_owned(), |node| format!("n{}", node.0))
    }

    fn persist(&mut self, id: u64, persist: &Persist) {
        for entry in &persist.entries {
            let words = match &entry.payload {
                Payload::Command(bytes) => self.command(&self.table.decode_command(bytes).unwrap()),
                Payload::Empty => format!("the beginning of term {}", entry.term),
                Payload::Membership(_) => "other members".to_owned(),
            };
            self.say(format!("{id} writes @{}: {words}", entry.index));
        }
    }

    fn command(&mut self, command: &Command) -> String {
        match command {
            Command::Apply(apply) => format!("apply {}", apply.service),
            Command::PutRelease(release) => crate::releases::described(release),
            Command::PutHandovers { handovers, .. } => format!("{} handovers", handovers.len()),
            Command::PutOutbox(outbox) => format!("outbox of {}", outbox.receiver),
            Command::Backups { .. } => "backups".to_owned(),
            Command::CheckNode { .. } => "check a node".to_owned(),
            Command::Routing { .. } => "proxy settings".to_owned(),
            Command::Delete { service, .. } => format!("delete {service}"),
            Command::Scale { service, replicas, .. } => format!("scale {service} to {replicas}"),
            Command::Undo { service, to, .. } => format!("undo {service} to {to}"),
            Command::Register { info, .. } => format!("register {}", info.name),
            Command::Place { placements, .. } if placements.is_empty() => "what time it is".to_owned(),
            Command::Place { placements, .. } => {
                let place =
                    |p: &store::ReplicaPlacement| format!("{} on n{}", self.label(p.replica), p.node.0);
                format!("place {}", join(placements.iter().map(place)))
            }
            Command::Progress { service, steps, .. } => {
                let steps: Vec<String> = steps.iter().map(|step| self.step(service, step)).collect();
                format!("plan {service}: {}", join(steps))
            }
            Command::Node { node, change, .. } => format!("n{} {}", node.0, node_change(change)),
            Command::Configure { node_lost_after, .. } => format!("nodes are lost after {node_lost_after}"),
            Command::SetReplicaRange { range, .. } => format!("subnets are of {}", range.range()),
            Command::PutMember { member } => format!("member {} {:?}", member.name, member.part),
            Command::Trust(change) => format!("{change:?}"),
            Command::Raise { to } => format!("level {} is in use", to.0),
            Command::NameImages { names } => format!("image names: {}", join(names.iter().map(image_name))),
            Command::PushImage(change) => format!("{change:?}"),
            Command::PutValueSet(put) => format!("put {}", put.key),
            Command::DeleteValueSet { set, .. } => format!("delete {set}"),
            Command::PutNamespace(put) => format!("put namespace {}", put.name),
            Command::ClearNamespace { name, .. } => format!("clear namespace {name}"),
            Command::DeleteNamespace { name, .. } => format!("delete namespace {name}"),
            Command::Volumes { change, .. } => format!("{change:?}"),
            Command::Record { events } => join(
                events.iter().map(|event| format!("record: {}", self.with_labels(&event.kind.to_string()))),
            ),
        }
    }

    fn with_labels(&self, text: &str) -> String {
        self.labels.iter().fold(text.to_owned(), |text, (id, label)| text.replace(&id.to_string(), label))
    }

    fn step(&mut self, service: &ServiceKey, step: &Step) -> String {
        match step {
            Step::Stage(Some(stage)) => format!("stage {} with {}%", stage.position.number(), stage.traffic),
            Step::Stage(None) => "end of stages".to_owned(),
            Step::Scripts(runs) => format!("scripts {:?}", runs.slots.values()),
            Step::Repair { slot, reason } => format!("repair slot {slot}: {reason}"),
            Step::Instruct(instruction) => instruction.operation.to_string(),
            Step::Scale(scaled) => format!("scale to {} for {}", scaled.replicas, scaled.reason),
            Step::Maintenance(text) => format!("maintenance {}", if text.is_some() { "on" } else { "off" }),
            Step::Create { id, slot, revision, desired } => {
                self.name(*id, format!("{service}.{slot}@{revision}"));
                match desired {
                    Desired::Running => format!("create {}", self.label(*id)),
                    Desired::Prepared | Desired::Stopped => {
                        format!("create {} {}", self.label(*id), desired.as_str())
                    }
                }
            }
            Step::Start { id } => format!("start {}", self.label(*id)),
            Step::Stop { id, reason } => format!("stop {} ({reason})", self.label(*id)),
            Step::Forget { id } => format!("forget {}", self.label(*id)),
            Step::Progressed { available } => format!("{available} available"),
            Step::Complete => "complete".to_owned(),
            Step::RollBack { back_to, reason } => format!("roll back to {back_to} ({reason})"),
            Step::RolledBack => "rolled back".to_owned(),
            Step::Pause { reason, .. } => format!("pause ({reason})"),
            Step::PauseByUser => "pause by a user".to_owned(),
            Step::Remove => "remove".to_owned(),
            Step::Target { id, node: Some(node) } => format!("target {} at n{}", self.label(*id), node.0),
            Step::Target { id, node: None } => format!("clear the target of {}", self.label(*id)),
            Step::Run(step) => self.run_step(service, step),
        }
    }

    /// The label of an attempt is `backup/2.1` for slot 1 of run 2.
    fn run_step(&mut self, service: &ServiceKey, step: &RunStep) -> String {
        match step {
            RunStep::Create { cause, revision } => {
                format!("create a run of revision {revision} for {cause:?}")
            }
            RunStep::Halt { run, halt } => format!("halt run {run} ({halt:?})"),
            RunStep::Attempt { run, id, slot } => {
                self.name(*id, format!("{service}/{run}.{slot}"));
                format!("attempt {}", self.label(*id))
            }
            RunStep::Started { id, .. } => format!("{} has started", self.label(*id)),
            RunStep::Stop { id } => format!("stop {}", self.label(*id)),
            RunStep::EndAttempt { id, end: Some(end), .. } => format!("{} {end}", self.label(*id)),
            RunStep::EndAttempt { id, end: None, .. } => format!("withdraw {}", self.label(*id)),
            RunStep::End { run, end } => format!("run {run} {end}"),
            RunStep::Schedule { skipped: Some(skipped), .. } => format!("advance the schedule ({skipped})"),
            RunStep::Schedule { skipped: None, .. } => "advance the schedule".to_owned(),
        }
    }

    fn name(&mut self, id: ReplicaId, label: String) {
        if !self.labels.contains_key(&id) {
            let nth = self.created.entry(label.clone()).or_default();
            *nth += 1;
            self.labels.insert(id, if *nth == 1 { label } else { format!("{label}#{nth}") });
        }
    }

    fn dispatch(&self, dispatch: &Dispatch) -> String {
        let one = |a: &Assignment| {
            let instruction = (a.instruction.number > 0).then(|| format!("+{}", a.instruction.operation));
            let periods = a.check_timing.values().filter_map(|timing| timing.start_period);
            let periods: String = periods.map(|period| format!(" with start period {period}")).collect();
            let finishing = if a.is_finishing { " finishing" } else { "" };
            let initializes = match (a.initializes, a.initializes_until_listening) {
                (true, true) => " initializes until it listens",
                (true, false) => " initializes",
                (false, _) => "",
            };
            format!(
                "{}={}{}{initializes}{periods}{finishing}",
                self.label(a.replica),
                a.desired.as_str(),
                instruction.unwrap_or_default()
            )
        };
        // Sorted by label, because ids are random.
        let sorted = |assignments: &[Assignment]| {
            let mut words: Vec<String> = assignments.iter().map(one).collect();
            words.sort();
            words
        };
        match dispatch {
            Dispatch::Full { sequence, assignments } if assignments.is_empty() => {
                format!("all of it ({sequence}): nothing")
            }
            Dispatch::Full { sequence, assignments } => {
                format!("all of it ({sequence}): {}", join(sorted(assignments)))
            }
            Dispatch::Increment { follows, sequence, changed, removed } => {
                let removed = removed.iter().map(|id| format!("without {}", self.label(*id)));
                format!("({follows} to {sequence}) {}", join(sorted(changed).into_iter().chain(removed)))
            }
        }
    }
}

fn node_change(change: &NodeChange) -> String {
    let because = |reason: &Option<String>| reason.as_ref().map(|r| format!(" ({r})")).unwrap_or_default();
    match change {
        NodeChange::Down { silent_for } => format!("is down (silent for {}s)", silent_for.0 / 1_000),
        NodeChange::Up => "is up".to_owned(),
        NodeChange::Cordon { reason } => format!("cordoned{}", because(reason)),
        NodeChange::Uncordon => "uncordoned".to_owned(),
        NodeChange::Drain { deadline, reason, .. } => {
            let by = deadline.map(|at| format!(" by {}", at.0)).unwrap_or_default();
            format!("drained{by}{}", because(reason))
        }
        NodeChange::Label { set, unset } => {
            let set = set.iter().map(|(key, value)| format!("{key}={value}"));
            format!("labelled {}", join(set.chain(unset.iter().map(|key| format!("{key}-")))))
        }
        NodeChange::Disk { failed } => format!("has the failed disk {failed:?}"),
        NodeChange::Reboot(reboot) => format!("has the reboot {reboot:?}"),
        NodeChange::RebootRecord(record) => format!("has the {record:?}"),
        NodeChange::Ssh { address } => format!("is at {address}"),
        NodeChange::Remove { force } => format!("removed{}", if *force { " by force" } else { "" }),
    }
}

fn image_name((name, digests): (&String, &BTreeSet<Digest>)) -> String {
    let digests = digests.iter().map(|digest| digest.hex().trim_start_matches('0').to_owned());
    format!("{name} = {}", digests.collect::<Vec<_>>().join(" or "))
}

fn join(words: impl IntoIterator<Item = String>) -> String {
    words.into_iter().collect::<Vec<_>>().join(", ")
}

fn answer(result: &Result<Reply, RequestError>) -> String {
    match result {
        Ok(reply) if !reply.moves.is_empty() => join(reply.moves.iter().map(moved)),
        Ok(reply) if reply.applied.is_empty() => "nothing to do".to_owned(),
        Ok(reply) => {
            let line = |object: &Applied| match object {
                Applied::Namespace(namespace) => (Kind::Namespace, applied_namespace(namespace)),
                Applied::ValueSet(set) => (Kind::Config, applied_set(set)),
                Applied::Service(service) => (Kind::Service, applied(service)),
            };
            let mut lines: Vec<_> = reply.applied.iter().map(line).collect();
            lines.sort_by_key(|(kind, _)| kind.stage());
            join(lines.into_iter().map(|(_, line)| line))
        }
        Err(error) => format!("refused: {}", error.to_string().replace('\n', "; ")),
    }
}

fn moved(one: &ReplicaMove) -> String {
    let ReplicaMove { service, slot, from_node_name, to_node_name, obstacle } = one;
    let obstacle = obstacle.as_ref().map(|text| format!(" ({text})")).unwrap_or_default();
    format!("{service}.{slot} from {from_node_name} to {to_node_name}{obstacle}")
}

fn applied_namespace(applied: &AppliedNamespace) -> String {
    let services: Vec<String> = applied.services.iter().map(ServiceKey::to_string).collect();
    let change = match (&applied.previous, &applied.current) {
        (None, _) => "declared",
        (Some(_), None) => "deleted",
        (before, after) if before == after => "unchanged",
        _ => "changed",
    };
    let warnings: String = applied.warnings.iter().map(|text| format!("\n  warning: {text}")).collect();
    format!("namespace {} {change} for [{}]{warnings}", applied.name, services.join(" "))
}

fn applied_set(applied: &AppliedValueSet) -> String {
    let content = |set: &Option<(Arc<ValueSet>, _)>| set.as_ref().map(|(set, _)| set.content);
    let outcome = match (content(&applied.previous), content(&applied.current)) {
        (None, _) => "created",
        (_, None) => "deleted",
        (before, after) if before == after => "keeps its values",
        _ => "has new values",
    };
    format!("{} {outcome}", applied.key)
}

fn applied(applied: &AppliedService) -> String {
    let outcome = match &applied.outcome {
        Outcome::Created { revision } => format!("created at revision {revision}"),
        Outcome::Changed { revision, rollout: true } => format!("goes to revision {revision}"),
        Outcome::Changed { revision, rollout: false } => format!("changed, stays at revision {revision}"),
        Outcome::Unchanged { revision } => format!("unchanged at revision {revision}"),
        Outcome::Deleted => "deleted".to_owned(),
        Outcome::Done => "done".to_owned(),
    };
    let before = applied.previous.as_ref().map_or(0, |before| before.generation.0);
    let unfit = applied.unfit.iter().map(|unfit| format!(", {} unfit: {}", unfit.count, unfit.reason));
    let remarks: String = unfit.chain(applied.notes.iter().map(|note| format!(", {note}"))).collect();
    format!("{} {outcome} (generation {before} to {}){remarks}", applied.service, applied.generation)
}

/// Returns a view as one line: its version, and each service with the reasons for its waiting.
pub(crate) fn shown(view: &View) -> String {
    let mut words = vec![format!("version {}", view.state.version())];
    for service in view.state.services() {
        let replicas = view.state.replicas_of(&service.key).count();
        let wanted = service.spec.replicas;
        let phase = service.rollout.phase.as_str();
        let revision = service.revision;
        words.push(format!("{}@{revision} {phase} with {replicas} of {wanted}", service.key));
        words.extend(view.waiting_on(&service.key).iter().map(|waiting| format!("waiting: {waiting}")));
    }
    join(words)
}

/// Formats what agents know about a service: the rules about its callers, such as ` db<-[web]`, and its other
/// settings. Defaults are omitted.
fn service(key: &ServiceKey, listed: &ListedService) -> String {
    let source = |rule: &ListedRule| match &rule.from {
        ListedSource::Service(key) => key.to_string(),
        ListedSource::Namespace(name) => format!("{name}/*"),
        ListedSource::Addresses(range) => range.to_string(),
    };
    let rules =
        listed.allow_from.as_ref().map(|rules| rules.iter().map(source).collect::<Vec<_>>().join(" "));
    let mut rules = rules.map(|rules| format!(" {key}<-[{rules}]")).unwrap_or_default();
    if let Some(address) = listed.virtual_address.filter(|_| listed.dual_stack) {
        rules += &format!(" {key} dual-stack at {address}");
    }
    for ListedRoute { route, ports, users, .. } in &listed.routes {
        let ports: Vec<String> = ports.iter().map(|(revision, port)| format!("@{revision}:{port}")).collect();
        let users = if users.is_some() { " with users" } else { "" };
        rules += &format!(" {}{}->{key}{}{users}", route.host, route.path, ports.join(""));
    }
    if listed.sleep_after.is_some() {
        let duty =
            [(listed.stays_awake, "stays awake"), (listed.is_watched, "is watched"), (true, "may sleep")];
        rules += &format!(" {key} {}", duty.iter().find(|(applies, _)| *applies).unwrap().1);
    }
    if listed.holds && (listed.serve_unready || !listed.routes.is_empty()) {
        rules += &format!(" {key} holds");
    }
    if let Some(revision) = listed.withheld {
        rules += &format!(" {key} withholds @{revision}");
    }
    if listed.needs_primary {
        rules += &format!(" {key} has the primary {:?}", listed.primary);
    }
    if listed.admits_peers {
        rules += &format!(" {key} admits peers");
    }
    if listed.maintenance.is_some() {
        rules += &format!(" {key} in maintenance");
    }
    if listed.serve_unready {
        rules += &format!(" {key} serves unready");
    }
    if listed.calls_from_virtual_address {
        rules += &format!(" {key} calls from its address");
    }
    if listed.prefer_local {
        rules += &format!(" {key} prefers local");
    }
    match listed.session_affinity {
        SessionAffinity::None => rules,
        SessionAffinity::ClientAddress => format!("{rules} {key} by client"),
    }
}

/// Formats a directory update, such as `n1=10.1.0.0/24[80->10.1.0.2:80]`. Unknown endpoints have no brackets.
/// `+key` is a node to which others encrypt, `-key` one that cannot, and neither means no change.
fn directory(news: &DirectoryUpdate) -> String {
    let listing = |(node, listing): (&NodeId, &Arc<DirectoryEntry>)| {
        let subnet = listing.subnet.map_or_else(|| "none".to_owned(), |subnet| subnet.to_string());
        let endpoint = |endpoint: &Endpoint| format!("{}->{}", endpoint.published, endpoint.backend);
        let endpoints = listing.endpoints.as_ref();
        let endpoints = endpoints.map(|all| all.iter().map(endpoint).collect::<Vec<_>>().join(" "));
        let endpoints = endpoints.map(|all| format!("[{all}]")).unwrap_or_default();
        let key = match listing.encryption {
            NodeEncryption::Unchanged => String::new(),
            NodeEncryption::None => "-key".to_owned(),
            NodeEncryption::With(key) => format!("+key{}", key.0[0]),
        };
        let kept: String =
            listing.kept.iter().map(|it| format!(" keeps {}.{}", it.service, it.slot)).collect();
        format!(" n{}={subnet}{endpoints}{key}{kept}", node.0)
    };
    // The high bits of a version are the leader's term.
    const LOW: u64 = 0xffff_ffff;
    match news {
        DirectoryUpdate::Full { version, nodes, services, .. } => {
            let services: String = services.iter().map(|(key, listed)| service(key, listed)).collect();
            format!("directory {}:{}{services}", version & LOW, nodes.iter().map(listing).collect::<String>())
        }
        DirectoryUpdate::Change { follows, version, changed, removed, services, proxies } => {
            let changed: String = changed.iter().map(listing).collect();
            let removed: String = removed.iter().map(|node| format!(" -n{}", node.0)).collect();
            let known = services.iter().filter_map(|(key, listed)| Some((key, listed.as_ref()?)));
            let services: String = known.map(|(key, listed)| service(key, listed)).collect();
            let except = proxies.iter().flat_map(|proxies| &proxies.except);
            let except: String = except.map(|node| format!(" no proxy on n{}", node.0)).collect();
            format!(
                "directory {} after {}:{changed}{removed}{services}{except}",
                version & LOW,
                follows & LOW
            )
        }
    }
}
