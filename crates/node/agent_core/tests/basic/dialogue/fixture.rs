//! Templates that the scripts define.

use std::{collections::BTreeMap, sync::Arc};

use model::{
    Assignment, AttemptRules, Backoff, Bytes, CheckTiming, ContainerSpec, CopyId, Desired, Health, ImageRef,
    Instruction, ListedService, MilliCpu, Millis, Mount, Name, OnPartition, Operation, Port, Probe,
    ProbeAction, ReplicaId, ReplicaTemplate, Resources, RestartWhen, RevisionNumber, ServiceKey, Slot, Split,
    probe::ProbePort,
};

#[derive(Debug, Default)]
pub(super) struct Templates {
    by_name: BTreeMap<String, ReplicaTemplate>,
    attempts: BTreeMap<String, AttemptRules>,
    stop_first: Vec<String>,
    keep_files: Vec<String>,
    with_data: Vec<String>,
    /// The timing of the main container, and whether it initializes.
    timings: BTreeMap<String, (CheckTiming, bool)>,
    /// The templates whose stopped replicas may finish their work.
    finishing: Vec<String>,
    /// The volume that takes the files of a stopped replica.
    next_volumes: BTreeMap<String, (Name, CopyId)>,
}

impl Templates {
    pub(super) fn define(&mut self, command: &str, words: &[&str]) {
        match (command, words) {
            ("template", [name, options @ .., "stop-first"]) => {
                self.by_name.insert(name.to_string(), template(options));
                self.stop_first.push(name.to_string());
            }
            ("template", [name, options @ ..]) => {
                self.by_name.insert(name.to_string(), template(options));
            }
            ("may-finish", names) => self.finishing = names.iter().map(ToString::to_string).collect(),
            ("keeps-files", [name]) => self.keep_files.push(name.to_string()),
            ("next-volume", [template, volume, copy]) => {
                self.next_volumes.insert(template.to_string(), (name(volume), CopyId(copy.parse().unwrap())));
            }
            ("timing", [name, options @ ..]) => {
                let span = |key| {
                    options.iter().find_map(|option| Some(Millis(option.strip_prefix(key)?.parse().ok()?)))
                };
                let timing = CheckTiming {
                    start_period: span("period="),
                    interval: span("interval="),
                    ..CheckTiming::default()
                };
                self.with_data.extend(options.contains(&"until-listening").then(|| name.to_string()));
                self.timings.insert(name.to_string(), (timing, options.contains(&"initializes")));
            }
            ("attempts", [name, options @ ..]) => {
                let timeout = options.iter().find_map(|option| option.strip_prefix("timeout="));
                let rules = AttemptRules {
                    timeout: timeout.map(|ms| Millis(ms.parse().unwrap())),
                    is_attached: options.contains(&"attached"),
                    may_have_started: options.contains(&"may-have-started"),
                };
                self.attempts.insert(name.to_string(), rules);
            }
            ("container", [template, role, name, options @ ..]) => {
                let template = self.by_name.get_mut(*template).expect("defined before");
                let container = container(name, options);
                match *role {
                    "init" => template.init.push(container),
                    "sidecar" => template.sidecars.push(container),
                    "main" => template.main = container,
                    other => panic!("{other}"),
                }
            }
            other => panic!("{other:?}"),
        }
    }

    /// Each replica has its own copies of the volumes. Those with the same tens digit share one. The template
    /// `db.old` belongs to the service `db`.
    pub(super) fn assignment(&self, template: &str, number: u64, slot: u64, desired: Desired) -> Assignment {
        let mounted = self.by_name[template].main.mounts.iter().filter_map(|mount| match mount {
            Mount::Volume { name, shared: true, .. } => Some((name.clone(), CopyId(number / 10))),
            Mount::Volume { name, .. } => Some((name.clone(), CopyId(number))),
            _ => None,
        });
        let next_volume = self.next_volumes.get(template).filter(|_| desired == Desired::Stopped).cloned();
        Assignment {
            replica: ReplicaId(number),
            service: ServiceKey { namespace: name("default"), name: name(template.trim_end_matches(".old")) },
            slot: Slot::new(slot as u32).unwrap(),
            revision: RevisionNumber(1),
            desired,
            template: Arc::new(self.by_name[template].clone()),
            volumes: mounted.chain(next_volume).collect(),
            attempt: self.attempts.get(template).copied(),
            is_stop_first: self.stop_first.iter().any(|name| name == template),
            restriction: None,
            skips_scripts: false,
            is_finishing: desired == Desired::Stopped && self.finishing.iter().any(|name| name == template),
            keeps_files: self.keep_files.iter().any(|name| name == template),
            guarded_volumes: Vec::new(),
            allows_socketcall: false,
            instruction: Default::default(),
            check_timing: self
                .timings
                .get(template)
                .map(|(timing, _)| (name("main"), *timing))
                .into_iter()
                .collect(),
            initializes: self.timings.get(template).is_some_and(|(_, initializes)| *initializes),
            initializes_until_listening: self.with_data.iter().any(|name| name == template),
        }
    }
}

/// Parses options such as `partition=stop publish=8080 restart=never grace=3000 base=10000 max=300000 reset=600000
/// volume=data`.
fn template(options: &[&str]) -> ReplicaTemplate {
    let mut template = ReplicaTemplate::new(container("main", &[]));
    for option in options {
        let (key, value) = option.split_once('=').unwrap();
        let ms = || Millis(value.parse().unwrap());
        let Backoff { base, max, reset_after } = &mut template.restart.backoff;
        match key {
            "publish" => template
                .ports
                .push(Port { publish: Some(value.parse().unwrap()), ..Port::new(name("http"), 80) }),
            "restart" => template.restart.when = restart(value),
            "outgoing" if value == "none" => template.outgoing = model::Outgoing::None,
            "limit" => template.restart.limit = value.parse().ok(),
            "grace" => template.stop_grace = ms(),
            "base" => *base = ms(),
            "max" => *max = ms(),
            "partition" if value == "stop" => template.on_partition = OnPartition::Stop,
            "failover" => template.failover = Some(model::Failover { after: ms(), ..Default::default() }),
            "volume" | "shared" => template.main.mounts.push(Mount::Volume {
                name: name(value),
                target: format!("/{value}"),
                read_only: false,
                size: None,
                owner: None,
                sub_path: None,
                shared: key == "shared",
                creation: model::Creation::Immediate,
                checkout: None,
            }),
            "reset" => *reset_after = ms(),
            other => panic!("{other}"),
        }
    }
    template
}

/// Parses the options `split=PERCENT`, `local`, `holds`, `admits-peers`, `serve-unready` and `represents` of a service
/// that publishes port 8080. With `checked` it needs a primary, and `latest=NODE` has claimed that role last.
pub(super) fn listed(options: &[&str]) -> ListedService {
    let percent = options.iter().find_map(|option| option.strip_prefix("split=")?.parse().ok());
    let latest = options.iter().find_map(|option| option.strip_prefix("latest=")?.parse().ok());
    ListedService {
        ports: template(&["publish=8080"]).ports,
        split: percent.map(|percent| Split { new: RevisionNumber(2), old: RevisionNumber(1), percent }),
        prefer_local: options.contains(&"local"),
        holds: options.contains(&"holds"),
        needs_primary: options.contains(&"checked"),
        primary: latest.map(|node| [10, 0, node, 2].into()),
        calls_from_virtual_address: options.contains(&"represents"),
        admits_peers: options.contains(&"admits-peers"),
        serve_unready: options.contains(&"serve-unready"),
        fail_open: options.contains(&"fail-open"),
        sleep_after: options.iter().find_map(|option| Millis::parse(option.strip_prefix("sleep=")?)),
        stays_awake: options.contains(&"stays-awake"),
        signal: options.iter().find_map(|option| match *option {
            "cpu" => Some(model::Signal::Cpu(model::MilliCpu(500))),
            "measure" => Some(model::Signal::Measure { command: vec!["count".to_owned()], per: 10 }),
            _ => None,
        }),
        ..ListedService::default()
    }
}

/// Parses a number, an operation or a signal, and optionally a grace period.
pub(super) fn instruction(words: &[&str]) -> Instruction {
    let operation = match words[1] {
        "resume" => Operation::Resume,
        "start" => Operation::Start,
        "restart" => Operation::Restart,
        "stop" => Operation::Stop,
        "kill" => Operation::Kill,
        "pause" => Operation::Pause,
        signal => Operation::Signal(signal.parse().unwrap()),
    };
    let grace = words.get(2).map(|ms| Millis(ms.parse().unwrap()));
    Instruction { number: words[0].parse().unwrap(), operation, grace, slot: None }
}

fn restart(text: &str) -> RestartWhen {
    match text {
        "always" => RestartWhen::Always,
        "on-failure" => RestartWhen::OnFailure,
        "if-listening" => RestartWhen::IfListening,
        "never" => RestartWhen::Never,
        "once" => RestartWhen::Once,
        other => panic!("{other}"),
    }
}

/// Parses options such as `startup=INTERVAL/SUCCESSES/FAILURES readiness=... liveness=... health=none signal=3
/// storage=MEBIBYTES`.
fn container(container_name: &str, options: &[&str]) -> ContainerSpec {
    let mut health = Health::default();
    let mut stop_signal = Some(15);
    let mut ephemeral_storage = None;
    let mut hooks = Vec::new();
    for option in options {
        let (key, value) = option.split_once('=').unwrap();
        match key {
            "startup" => {
                health.startup = Some(probe(value, ProbeAction::Exec { command: vec!["true".into()] }))
            }
            "readiness" => {
                let http = ProbeAction::Http { port: ProbePort::Named(name("http")), path: "/ready".into() };
                health.readiness = Some(probe(value, http));
            }
            "liveness" => {
                health.liveness = Some(probe(value, ProbeAction::Tcp { port: ProbePort::Number(80) }))
            }
            "primary" => {
                health.primary = Some(probe(value, ProbeAction::Tcp { port: ProbePort::Number(81) }))
            }
            "storage" => ephemeral_storage = Some(Bytes(value.parse::<u64>().unwrap() << 20)),
            "health" if value == "none" => health.ignore_image = true,
            "hooks" => hooks.push(model::Hook { command: vec![value.to_owned()], ..Default::default() }),
            "signal" if value == "image" => stop_signal = None,
            "signal" => stop_signal = Some(value.parse().unwrap()),
            other => panic!("{other}"),
        }
    }
    ContainerSpec {
        post_start: hooks.clone(),
        pre_stop: hooks,
        resources: Resources {
            cpu: Some(MilliCpu(100)),
            memory: Some(Bytes(64 << 20)),
            pids: Some(10),
            reserve: Default::default(),
            ephemeral_storage,
        },
        health,
        stop_signal,
        ..ContainerSpec::new(name(container_name), ImageRef::named("x"))
    }
}

/// Returns a health check that an image declares.
pub(super) fn healthcheck() -> (Probe, CheckTiming) {
    let timing = CheckTiming { start_interval: Some(Millis(2_000)), ..CheckTiming::default() };
    (probe("30000/1/3", ProbeAction::Exec { command: vec!["check".into()] }), timing)
}

fn probe(text: &str, action: ProbeAction) -> Probe {
    let numbers: Vec<u64> = text.split('/').map(|part| part.parse().unwrap()).collect();
    let (successes, failures) = (numbers[1] as u32, numbers[2] as u32);
    Probe { action, interval: Millis(numbers[0]), timeout: Millis(1_000), successes, failures }
}

fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}
