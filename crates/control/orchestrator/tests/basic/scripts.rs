//! Runs `scripts/*.txt`: each script contains commands, and the output that is expected from the reconciler.
//!
//! A script consists of blocks: commands, a line `----`, and their output up to the next empty line.
//! `UPDATE_EXPECT=1` writes the current output into the scripts; review the difference before committing it.
//!
//! ```text
//! apply web template=2 [replicas= surge= unavailable= order= min-ready= healthy-deadline= progress-deadline=
//!       on-failure= loss=30s on-partition= needs=disk:ssd after=db after-start=db restart=2 secret=2 route=a.test
//!       steps=10:5m,50:manual steps=none blue-green=manual:5m after-optional=db await-upgrades=true
//!       fail-fast=true writes=/data volume=/data probe=5s files=keep runs=once timing=main repair=always watch=10s port=80
//!       replication=full primary=probe]
//!                         omitted fields keep their values, except after: a service that this one depends on
//! service db              selects the service of the following lines
//! scale web 5 | undo web 1 | delete web
//! clear                   deletes the namespace with everything in it
//! promote web | abort web | pause web
//! stop web | start web    instructions, like `signal web`; the event `stopped` says that a node has carried out a stop
//! respond 1=0/90 2=5/10   a proxy reports the failed and all responses of revisions
//! respond for 4s 2=5/10   the same after each second
//! trial for 4s 1=200 2=500   plans every 100 ms and answers its trial requests; other revisions give no status
//! observe web.1@2 EVENT   EVENT: preparing, prepared, started, ready, unready, crashed CODE, restarted, failed CODE,
//!                         failing CODE (its sidecar is still being stopped), completed, stopping, removed,
//!                         unchanged (its volume), instructed, listening, closed PORT, primary, standby, saying WORDS (a wait), noting WORDS;
//!                         web.*@1 selects all kept replicas of revision 1
//! advance 30s | set back 10m          set back: the leader sets the time back, and converts its observations
//! node n1 silent | node n1 ready
//! node n1 down | node n1 up | drain n1 [30s] | uncordon n1 | label n1 disk=ssd | label n1 disk-
//! new leader              forgets all observations; a node reports them again once it is ready
//! placement off | on
//! obey                    all agents bring their replicas to the desired states at once
//! settle                  repeats reconcile and obey until nothing changes
//! rest                    the same, but the service may still wait for something
//! reconcile               prints and commits one plan: its steps, its reasons to wait, and when to plan again
//! show                    prints the replicas and the rollout
//! ```

mod print;
mod read;

use std::{fmt::Write, fs, path::Path};

use crate::support::{Cluster, NODES, key};
use model::{
    ContainerState, Desired, Instruction, Millis, NodeId, Observed, Operation, Phase, ReplicaId,
    RevisionNumber, ServiceKey, ServiceSpec, Timestamp,
};
use orchestrator::Plan;
use store::{Command, NodeChange, NodeStatus, Observations, Step};

#[test]
fn scripts_produce_the_expected_output() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/scripts");
    let mut paths: Vec<_> = fs::read_dir(&folder).unwrap().map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    assert!(paths.len() >= 20, "the scripts are in {}", folder.display());
    for path in paths {
        let text = fs::read_to_string(&path).unwrap();
        let name = path.file_name().unwrap().to_string_lossy().into_owned();
        let answered = Script::run(&name, &text);
        expect_test::expect_file![path].assert_eq(&answered);
    }
}

struct Script {
    cluster: Cluster,
    service: ServiceKey,
    spec: Option<ServiceSpec>,
    places: bool,
    /// The observations of the nodes, which they report to a new leader.
    known: Observations,
    out: String,
}

impl Script {
    /// Returns the script with its current output.
    fn run(name: &str, text: &str) -> String {
        let mut script = Script {
            cluster: Cluster::new(1),
            service: key("web"),
            spec: None,
            places: true,
            known: Observations::default(),
            out: String::new(),
        };
        let mut answered = String::new();
        let mut is_answer = false;
        for (number, line) in text.lines().enumerate() {
            match line.trim_end() {
                "----" => {
                    answered.push_str("----\n");
                    answered.push_str(&std::mem::take(&mut script.out));
                    is_answer = true;
                }
                "" => {
                    is_answer = false;
                    answered.push('\n');
                }
                _ if is_answer => {}
                line => {
                    answered.push_str(line);
                    answered.push('\n');
                    if !line.starts_with('#') {
                        script.line(line, &format!("{name}:{}", number + 1));
                    }
                }
            }
        }
        assert_eq!(script.out, "", "{name}: the last block has no answer; end it with ----");
        answered
    }

    fn line(&mut self, line: &str, place: &str) {
        let words: Vec<&str> = line.split_whitespace().collect();
        match words.as_slice() {
            ["apply", service, fields @ ..] => self.apply(service, fields, place),
            ["scale", service, replicas] => {
                let (service, replicas, at) = (key(service), replicas.parse().unwrap(), self.cluster.now);
                if let Some(spec) = &mut self.spec {
                    spec.replicas = replicas;
                }
                self.user(Command::Scale { service, replicas, at });
            }
            ["answered", route] => {
                let Cluster { state, observed, now, .. } = &mut self.cluster;
                let (service, route) = (self.service.clone(), (*route).to_owned());
                let sample = model::RouteSample {
                    service,
                    route,
                    failed_percent: 90,
                    outliers: Vec::new(),
                    rise: None,
                };
                observed.route_errors.record(state, *now, NodeId(1), vec![sample]);
            }
            ["service", service] => self.service = key(service),
            ["undo", service, to] => {
                let (service, to, at) = (key(service), RevisionNumber(to.parse().unwrap()), self.cluster.now);
                self.user(Command::Undo {
                    service,
                    to,
                    author: None,
                    at,
                    skips_run: false,
                    with_secrets: None,
                });
            }
            ["delete", service] => {
                let (service, at) = (key(service), self.cluster.now);
                self.user(Command::Delete { service, at });
            }
            ["clear"] => {
                let (name, at) = (self.service.namespace.clone(), self.cluster.now);
                self.user(Command::ClearNamespace { name, is_expired: false, at });
            }
            ["promote", service] => self.cluster.promote(&key(service)),
            ["restart", service] => {
                let restart = model::Instruction::of(model::Operation::Restart);
                let restart =
                    restart.after(self.cluster.service(&key(service)).instruction, self.cluster.now);
                self.cluster.steps(&key(service), vec![Step::Instruct(restart)]);
            }
            ["abort", service] => self.cluster.abort(&key(service)),
            ["pause", service] => self.cluster.steps(&key(service), vec![Step::PauseByUser]),
            [verb @ ("stop" | "start" | "signal"), service] => {
                let operation = match *verb {
                    "stop" => Operation::Stop,
                    "start" => Operation::Start,
                    _ => Operation::Signal(1),
                };
                let last = self.cluster.state.service(&key(service)).unwrap().instruction;
                let instruction = Instruction::of(operation).after(last, self.cluster.now);
                self.cluster.steps(&key(service), vec![Step::Instruct(instruction)]);
            }
            ["respond", "for", span, counts @ ..] => {
                for _ in 0..read::millis(span).0 / 1_000 {
                    self.cluster.now = self.cluster.now + Millis::from_secs(1);
                    self.cluster.respond(&self.service, counts.iter().map(|one| read::responses(one)));
                }
            }
            ["respond", counts @ ..] => {
                self.cluster.respond(&self.service, counts.iter().map(|one| read::responses(one)))
            }
            ["trial", "for", span, statuses @ ..] => self.trial(read::millis(span), statuses),
            ["observe", which, what @ ..] => self.observe(which, what, place),
            ["advance", span] => self.cluster.now = self.cluster.now + read::millis(span),
            ["set", "back", span] => {
                let span = read::millis(span);
                self.cluster.observed.translate(|at| Timestamp(at.0 - span.0));
                self.cluster.now = Timestamp(self.cluster.now.0 - span.0);
            }
            ["node", node, status] => self.node(node, status, place),
            ["drain", node] => {
                self.decide(node, NodeChange::Drain { deadline: None, reason: None, moves_volumes: false })
            }
            ["drain", node, deadline] => {
                let deadline = Some(self.cluster.now + read::millis(deadline));
                self.decide(node, NodeChange::Drain { deadline, reason: None, moves_volumes: false });
            }
            ["uncordon", node] => self.decide(node, NodeChange::Uncordon),
            ["label", node, label] => {
                let set = label.split_once('=').map(|(k, v)| (k.to_owned(), v.to_owned()));
                let unset = label.strip_suffix('-').map(ToOwned::to_owned);
                let (set, unset) = (set.into_iter().collect(), unset.into_iter().collect());
                self.decide(node, NodeChange::Label { set, unset });
            }
            ["new", "leader"] => {
                self.known = std::mem::take(&mut self.cluster.observed);
            }
            ["placement", switch] => self.places = *switch == "on",
            ["obey"] => self.obey(),
            ["settle"] => self.settle(place, |plan| plan.waiting_on.is_empty()),
            ["rest"] => {
                self.obey();
                self.settle(place, |_| true);
            }
            ["reconcile"] => self.reconcile(),
            ["show"] => self.show(),
            _ => panic!("{place}: {line:?} is not a command"),
        }
    }

    fn apply(&mut self, service: &str, fields: &[&str], place: &str) {
        self.service = key(service);
        let mut spec = self.spec.take().unwrap_or_else(|| crate::support::spec(1));
        spec.depends_on.clear();
        spec.depends_on_start.clear();
        spec.depends_on_optional.clear();
        for field in fields {
            read::field(&mut spec, field).unwrap_or_else(|| panic!("{place}: {field:?} is no field"));
        }
        self.spec = Some(spec.clone());
        if let Err(rejected) = self.cluster.apply(&self.service.clone(), spec) {
            writeln!(self.out, "rejected: {rejected}").unwrap();
        }
    }

    /// Prints the number of requests to each revision, and all steps.
    fn trial(&mut self, span: Millis, statuses: &[&str]) {
        let mut asked = std::collections::BTreeMap::new();
        for _ in 0..span.0 / 100 {
            self.cluster.now = self.cluster.now + Millis(100);
            let plan = self.step();
            plan.steps.iter().for_each(|step| self.print_step(step));
            let Some(model::TrialRequest { replica, .. }) = plan.trial else { continue };
            let Cluster { state, observed, now, .. } = &mut self.cluster;
            let revision = state.replica(replica).unwrap().revision;
            let status =
                statuses.iter().find_map(|it| it.strip_prefix(&format!("{revision}="))?.parse().ok());
            observed.trials.ask(state, replica, *now);
            observed.trials.answer(state, model::TrialAnswer { replica, status }, *now).unwrap();
            *asked.entry(revision.0).or_insert(0) += 1;
        }
        writeln!(self.out, "asked: {asked:?}").unwrap();
    }

    fn user(&mut self, command: Command) {
        if let Err(rejected) = self.cluster.commit(command) {
            writeln!(self.out, "rejected: {rejected}").unwrap();
        }
    }

    fn observe(&mut self, which: &str, what: &[&str], place: &str) {
        let ids = self.select(which);
        assert!(!ids.is_empty(), "{place}: there is no {which}");
        for id in ids {
            let state = &self.cluster.state;
            let last =
                state.replica(id).and_then(|replica| state.service(&replica.service)).unwrap().instruction;
            self.cluster.observe(id, |seen, now| match what {
                ["preparing"] => seen.phase = Phase::Preparing,
                ["prepared"] => crate::support::prepared(seen, now),
                ["started"] => crate::support::started(seen, now),
                ["ready"] => crate::support::ready(seen, now),
                ["stopped"] => {
                    crate::support::stopped(seen, now);
                    seen.instruction.number = last.number;
                }
                ["instructed"] => seen.instruction = last,
                ["primary"] => seen.is_primary = true,
                ["standby"] => seen.is_primary = false,
                ["listening"] => (seen.listens, seen.closed_ports) = (true, Vec::new()),
                ["closed", port] => seen.closed_ports = vec![port.parse().unwrap()],
                ["unready"] => crate::support::unready(seen, now),
                [kind @ ("slow" | "overloaded" | "busy")] => {
                    crate::support::unready(seen, now);
                    seen.containers[0].failed_check = Some(model::FailedCheck {
                        is_slow: true,
                        is_answering: *kind == "overloaded",
                        is_busy: *kind == "busy",
                        ..Default::default()
                    });
                }
                ["unchecked"] => {
                    seen.containers[0].failed_check =
                        Some(model::FailedCheck { cannot_run: true, ..Default::default() });
                }
                ["crashed", code] => crate::support::crashed(seen, now, code.parse().unwrap()),
                ["unchanged"] => seen.unchanged_volumes = vec![model::Name::new("data").unwrap()],
                ["restarted"] => crate::support::restarted(seen, now),
                ["failed", code] => crate::support::failed(seen, now, code.parse().unwrap()),
                ["failing", code] => crate::support::failing(seen, now, code.parse().unwrap()),
                ["completed"] => crate::support::completed(seen, now),
                ["stopping"] => crate::support::stopping(seen, now),
                ["removed"] => crate::support::removed(seen, now),
                ["saying", words @ ..] => {
                    seen.message = Some(model::ReplicaMessage::waiting(words.join(" ")))
                }
                ["noting", words @ ..] => seen.add_note(words.join(" ")),
                _ => panic!("{place}: {what:?} cannot be observed"),
            });
        }
    }

    /// Returns the replicas for `web.1@2`, or for `web.*@2` all kept ones of revision 2.
    fn select(&self, which: &str) -> Vec<ReplicaId> {
        let replicas = self.cluster.state.replicas_of(&self.service);
        let named = |id| self.cluster.label(id) == which;
        let Some((_, revision)) = which.split_once("*@") else {
            return replicas.map(|replica| replica.id).filter(|&id| named(id)).collect();
        };
        replicas
            .filter(|replica| replica.revision.to_string() == revision && replica.desired != Desired::Stopped)
            .map(|replica| replica.id)
            .collect()
    }

    fn decide(&mut self, node: &str, change: NodeChange) {
        self.cluster.decide(NodeId(node[1..].parse().unwrap()), change);
    }

    fn node(&mut self, node: &str, status: &str, place: &str) {
        let id = NodeId(node[1..].parse().unwrap());
        match status {
            "down" => return self.cluster.decide(id, NodeChange::Down { silent_for: Millis::from_secs(15) }),
            "up" => return self.cluster.decide(id, NodeChange::Up),
            _ => {}
        }
        let status = match status {
            "silent" => NodeStatus::Unknown,
            "ready" => NodeStatus::Ready,
            _ => panic!("{place}: a node is silent or ready"),
        };
        let on_node: Vec<ReplicaId> = self.cluster.state.replicas_on(id).map(|replica| replica.id).collect();
        self.cluster.observed.set_node(id, status, self.cluster.now);
        for replica in on_node.into_iter().filter(|_| status == NodeStatus::Ready) {
            if let (None, Some(seen)) = (self.cluster.observed.replica(replica), self.known.replica(replica))
            {
                self.cluster.observed.observe((**seen).clone());
            }
        }
    }

    fn obey(&mut self) {
        for node in (1..=NODES).map(NodeId) {
            if !self.cluster.observed.is_ready(node) {
                continue;
            }
            let replicas: Vec<_> = self.cluster.state.replicas_on(node).cloned().collect();
            for replica in replicas {
                self.cluster.observe(replica.id, |seen, now| match replica.desired {
                    Desired::Prepared => crate::support::prepared(seen, now),
                    Desired::Running if can_be_ready(seen) => crate::support::ready(seen, now),
                    Desired::Running => {}
                    Desired::Stopped => crate::support::removed(seen, now),
                });
            }
        }
    }

    fn settle(&mut self, place: &str, is_done: impl Fn(&Plan) -> bool) {
        for _ in 0..100 {
            let plan = self.step();
            if plan.steps.is_empty() && is_done(&plan) {
                return;
            }
            self.obey();
        }
        panic!("{place}: does not settle");
    }

    fn step(&mut self) -> Plan {
        let service = self.service.clone();
        let plan = self.cluster.plan(&service);
        self.cluster.commit_plan(&service, &plan);
        if self.places {
            self.cluster.place_all();
        }
        plan
    }
}

/// Whether the replica has not ended and does not wait for a restart.
fn can_be_ready(seen: &Observed) -> bool {
    let waits = matches!(seen.containers[0].state, ContainerState::BackingOff { .. });
    seen.phase <= Phase::Running && !waits
}
