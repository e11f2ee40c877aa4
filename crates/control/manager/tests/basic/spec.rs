//! Minimal services for tests.

use model::{
    AllowRule, Amendment, Bytes, ContainerSpec, CountOrPercent, EnvValue, ImageRef, JobSpec, Millis, Mode,
    Mount, Name, Node, OnDrain, OnFailure, OnPartition, Port, PreDeploy, Protocol, ReplicaTemplate, Schedule,
    ServiceDeclaration, ServiceKey, ServiceSpec, SessionAffinity, Source, TextPart, TextTemplate, Trigger,
    UpdatePolicy, ValueRef, ValueSetKind, Version,
};

use crate::codec::{BYTES, LEVEL};

pub(crate) fn key(name: &str) -> ServiceKey {
    ServiceKey { namespace: Name::new("default").unwrap(), name: Name::new(name).unwrap() }
}

pub(crate) fn declaration(name: &str) -> ServiceDeclaration {
    let main = ContainerSpec::new(Name::new("main").unwrap(), ImageRef::named("hello"));
    let template = ReplicaTemplate::new(main);
    let update = UpdatePolicy { min_ready: Millis::ZERO, ..UpdatePolicy::default() };
    ServiceDeclaration::new(key(name), ServiceSpec { update, ..ServiceSpec::new(template) })
}

/// Reads `config:app` or `secret:db:password`.
pub(crate) fn value_ref(text: &str) -> ValueRef {
    let mut parts = text.split(':');
    let kind = match parts.next() {
        Some("config") => ValueSetKind::Config,
        Some("secret") => ValueSetKind::Secret,
        _ => panic!("{text:?} is neither a config nor a secret"),
    };
    let name = Name::new(parts.next().unwrap()).unwrap();
    ValueRef { kind, name, key: parts.next().map(str::to_owned), content: None }
}

/// Reads the services that may connect, such as `web,api`, or `nobody`.
pub(crate) fn rules(text: &str) -> Vec<AllowRule> {
    let names = text.split(',').filter(|name| *name != "nobody");
    let from = |name| Source::Service { namespace: None, name: Name::new(name).unwrap() };
    names.map(|name| AllowRule { from: from(name), ports: Vec::new() }).collect()
}

/// Sets a field from `name=value`; `None` if the field is unknown.
pub(crate) fn set(declaration: &mut ServiceDeclaration, field: &str) -> Option<()> {
    let (name, value) = field.split_once('=')?;
    let template = &mut declaration.spec.template;
    match name {
        "needs" => {
            let (label, value) = value.split_once(':')?;
            declaration.spec.placement.nodes.insert(label.to_owned(), value.to_owned());
        }
        "sleep" => declaration.spec.sleep_after = Millis::parse(value),
        "scale" => {
            let (range, signal) = value.split_once(':').unwrap_or((value, ""));
            let (min, max) = range.split_once('-')?;
            let signal = match signal {
                "requests" => Some(model::Signal::Requests(10)),
                "cpu" => Some(model::Signal::Cpu(model::MilliCpu(10_000))),
                "measure" => Some(model::Signal::Measure { command: vec!["count".to_owned()], per: 10 }),
                _ => None,
            };
            declaration.spec.scale =
                Some(model::Scale { min: min.parse().ok()?, max: max.parse().ok()?, signal });
        }
        "replicas" if value == "kept" => declaration.keep_replicas = true,
        "replicas" => declaration.spec.replicas = value.parse().ok()?,
        // The value is an image that is resolved again, if any.
        "amends" => declaration.amendment = Some(Amendment { new_images: [value.to_owned()].into() }),
        "ready" => {
            let seconds = value.strip_suffix('s')?.parse().ok()?;
            declaration.spec.update.min_ready = Millis::from_secs(seconds);
        }
        "watch" => declaration.spec.update.watch = Millis::parse(value)?,
        "canary" => {
            let step = model::CanaryStep { traffic: value.parse().ok()?, pause: None };
            declaration.spec.update.strategy = model::Strategy::Canary(vec![step]);
        }
        "failure" => {
            declaration.spec.update.on_failure = match value {
                "continue" => OnFailure::Continue,
                "rollback" => OnFailure::Rollback,
                "pause" => OnFailure::Pause,
                _ => return None,
            }
        }
        "primary" => {
            let (action, second) =
                (model::ProbeAction::Exec { command: vec![value.to_owned()] }, Millis(1_000));
            template.main.health.primary =
                Some(model::Probe { action, interval: second, timeout: second, successes: 1, failures: 1 });
        }
        "partition" if value == "stop" => template.on_partition = OnPartition::Stop,
        "image" => template.main.image.reference = value.to_owned(),
        // A changed environment creates a new revision.
        "on-failure" if value == "pause" => declaration.spec.update.on_failure = model::OnFailure::Pause,
        "say" => drop(template.main.env.insert("SAY".to_owned(), value.into())),
        "use" => {
            let text = TextTemplate(vec![TextPart::Value(value_ref(value))]);
            template.main.env.insert(value.to_owned(), EnvValue::Template(text));
        }
        "memory" => {
            template.main.resources.memory = Some(Bytes(value.strip_suffix("Mi")?.parse::<u64>().ok()? << 20))
        }
        "port" => template.ports.push(Port {
            name: Name::new("http").unwrap(),
            port: 80,
            protocol: Protocol::Tcp,
            publish: Some(value.parse().ok()?),
            address: None,
            count: 1,
            local: false,
        }),
        "volume" | "shared" => template.main.mounts.push(Mount::Volume {
            name: Name::new(value).unwrap(),
            target: format!("/{value}"),
            size: None,
            read_only: false,
            owner: None,
            shared: name == "shared",
            sub_path: None,
            creation: model::Creation::Immediate,
            checkout: None,
        }),
        // An exclusive folder with content on n1, unless the options after the path differ: `ro`, `plain` or `unpinned`.
        "folder" => {
            let (path, options) = value.split_once(':').unwrap_or((value, ""));
            let is_pinned = !options.contains("unpinned");
            template.main.mounts.push(Mount::HostPath {
                source: path.to_owned(),
                target: path.to_owned(),
                read_only: options.contains("ro"),
                create: false,
                pin: is_pinned.then(|| model::volume_names::of_host_path(path)),
                exclusive: is_pinned && !options.contains("plain"),
            });
            let node = Name::new("n1").unwrap();
            let with_content = [(node.clone(), "files".to_owned())].into();
            let survey = model::FolderSurvey { with_content, answered: [node].into(), ..Default::default() };
            declaration.facts.folders.insert(path.to_owned(), survey);
        }
        "image-volume" => {
            let facts = model::ImageFacts { volumes: vec![value.to_owned()], port: None, has_user: false };
            declaration.facts.images.insert(crate::agent::digest(1), Some(facts));
            declaration.spec.image_volumes = model::ImageVolumes::Keep;
        }
        "create" if value == "on-write" => {
            let Mount::Volume { creation, .. } = template.main.mounts.last_mut()? else { return None };
            *creation = model::Creation::Unwritten;
        }
        "size" => {
            let Mount::Volume { size, .. } = template.main.mounts.last_mut()? else { return None };
            *size = Some(Bytes(value.parse().ok()?));
        }
        "owner" => {
            let Mount::Volume { owner, .. } = template.main.mounts.last_mut()? else { return None };
            *owner = Some(value.to_owned());
        }
        "client" => declaration.client_level = crate::codec::level(value),
        "alias" => declaration.spec.aliases.extend([value.to_owned()]),
        "domain" => template.domain_name = Some(value.to_owned()),
        "failover" => template.failover = Some(failover(value)?),
        "backup" if value == "off" => declaration.spec.backup.enabled = false,
        "hostname" => template.hostname = Some(value.to_owned()),
        "drain" if value == "move" => declaration.spec.on_drain = OnDrain::Move,
        "from" => declaration.spec.allow_from = Some(rules(value)),
        "prefer-local" => declaration.spec.prefer_local = value.parse().ok()?,
        "fail-open" => declaration.spec.fail_open = value.parse().ok()?,
        "serve-unready" => declaration.spec.serve_unready = value.parse().ok()?,
        "await-upgrades" => declaration.spec.update.await_upgrades = value.parse().ok()?,
        "start-period" => {
            let start_period = Some(Millis::from_secs(value.strip_suffix('s')?.parse().ok()?));
            let timing = model::CheckTiming { start_period, ..Default::default() };
            declaration.spec.check_timing = [(template.main.name.clone(), timing)].into();
        }
        "dual-stack" => declaration.spec.dual_stack = value.parse().ok()?,
        "affinity" => {
            declaration.spec.session_affinity = match value {
                "none" => SessionAffinity::None,
                "client" => SessionAffinity::ClientAddress,
                _ => return None,
            }
        }
        "expects" => declaration.expects = Some(Version(value.parse().ok()?)),
        "level" => drop(declaration.annotations.insert(LEVEL.to_owned(), value.to_owned())),
        "bytes" => drop(declaration.annotations.insert(BYTES.to_owned(), value.to_owned())),
        "in" => declaration.key.namespace = value.parse().ok()?,
        _ => {
            return crate::routes::set(&mut declaration.spec, name, value)
                .or_else(|| crate::stages::set(&mut declaration.spec, name, value))
                .or_else(|| set_scheduling(&mut declaration.spec, name, value));
        }
    }
    if ["volume", "partition"].contains(&name) {
        // As in a manifest, these make stop-first the default.
        declaration.spec.update = declaration.spec.with_template(declaration.spec.template.to_inner()).update;
    }
    Some(())
}

/// Sets a field that says where and when the template runs.
fn set_scheduling(spec: &mut ServiceSpec, name: &str, value: &str) -> Option<()> {
    match (name, value) {
        ("mode", "global") => (spec.mode, spec.replicas) = (Mode::Global, 0),
        ("job", _) => {
            let trigger = match value {
                "change" => Trigger::Change,
                "request" => Trigger::Request,
                "minutely" => Trigger::Schedule(Schedule {
                    cron: "* * * * *".to_owned(),
                    time_zone: Schedule::DEFAULT_TIME_ZONE.to_owned(),
                    deadline: Millis::from_secs(3_600),
                    is_suspended: false,
                }),
                _ => return None,
            };
            (spec.mode, spec.replicas) = (Mode::Job(JobSpec { trigger, ..JobSpec::default() }), 0);
        }
        ("pre-deploy", _) => {
            spec.template
                .pre_deploy
                .push(PreDeploy { command: vec![value.to_owned()], ..PreDeploy::default() });
        }
        ("unavailable", _) => spec.update.max_unavailable = CountOrPercent::Count(value.parse().ok()?),
        ("one-per", "node") => spec.placement.one_per = Some(Node::NAME_LABEL.to_owned()),
        ("one-per", _) => spec.placement.one_per = Some(value.to_owned()),
        ("replication", "full") => spec.replication = model::Replication::Full,
        ("replication", "partial") => spec.replication = model::Replication::Partial,
        ("recover", _) => {
            spec.node_loss.recover_after = Some(Millis::from_secs(value.strip_suffix('s')?.parse().ok()?))
        }
        ("spread", _) => spec.placement.spread = Some(value.to_owned()),
        ("after", _) => spec.depends_on.extend([value.parse::<model::Name>().ok()?]),
        ("after-start", _) => {
            spec.depends_on.push(value.parse().ok()?);
            spec.depends_on_start.push(value.parse().ok()?);
        }
        ("probe", _) => {
            let interval = Millis::from_secs(value.strip_suffix('s')?.parse().ok()?);
            let action = model::ProbeAction::Exec { command: vec!["check".to_owned()] };
            spec.template.main.health.readiness =
                Some(model::Probe { action, interval, timeout: interval, successes: 1, failures: 3 });
        }
        ("with", _) => spec.placement.with.push(value.parse().ok()?),
        ("apart", _) => spec.placement.apart_from.push(value.parse().ok()?),
        ("reserved", _) => spec.placement.reserved = Some(value.to_owned()),
        ("respread", _) => spec.repairs.spread = value.parse().ok()?,
        ("after-optional", _) => {
            spec.depends_on.push(value.parse().ok()?);
            spec.depends_on_optional.push(value.parse().ok()?);
        }
        ("rebalance", _) => spec.placement.rebalance = value.parse().ok()?,
        _ => return None,
    }
    Some(())
}

/// Reads the waiting time in seconds, which is also the limit for the age of backups.
pub(crate) fn failover(seconds: &str) -> Option<model::Failover> {
    let after = Millis::from_secs(seconds.strip_suffix('s')?.parse().ok()?);
    Some(model::Failover { after, max_backup_age: after })
}
