//! Random services and jobs that a manifest can contain.
//!
//! All model types are built without `..`, so that a new field does not compile until it is added here. The round trips
//! through YAML, JSON and the wire format then fail until the field is supported everywhere.

mod modes;
mod options;
pub(crate) mod routes;

use std::{
    collections::BTreeMap,
    net::{Ipv4Addr, Ipv6Addr},
};

use model::probe::ProbePort;
use model::*;
use proptest::collection::{btree_map, btree_set, vec};
use proptest::option;
use proptest::prelude::{Strategy, *};
use proptest::sample::{select, subsequence};

#[derive(Clone, Debug)]
pub(crate) struct Declaration {
    pub(crate) key: ServiceKey,
    pub(crate) labels: BTreeMap<String, String>,
    pub(crate) annotations: BTreeMap<String, String>,
    pub(crate) spec: ServiceSpec,
}

impl Declaration {
    pub(crate) fn declared(&self) -> manifest::Declared<'_> {
        let Declaration { key, labels, annotations, spec } = self;
        manifest::Declared { key, labels, annotations, spec }
    }
}

pub(crate) fn declaration() -> BoxedStrategy<Declaration> {
    let label_name = "[A-Za-z0-9]([A-Za-z0-9_./-]{0,10}[A-Za-z0-9])?";
    let labels = btree_map(label_name, "[^\\x00-\\x1f\\x7f-\\x9f]{0,12}", 0..3);
    (
        name(),
        name(),
        labels,
        btree_map(label_name, text(), 0..3),
        spec(),
        modes::mode(),
        routes::routes(),
        routes::stages(),
    )
        .prop_map(|(namespace, name, labels, annotations, mut spec, mode, routes, stages)| {
            for others in [&mut spec.depends_on, &mut spec.placement.with, &mut spec.placement.apart_from] {
                others.retain(|other| *other != name);
            }
            spec.depends_on_start.retain(|other| *other != name);
            spec.depends_on_optional.retain(|other| *other != name);
            Declaration {
                key: ServiceKey { namespace, name },
                labels,
                annotations,
                spec: routes::with_routes(modes::with_mode(spec, mode), routes, stages),
            }
        })
        .boxed()
}

fn name() -> BoxedStrategy<Name> {
    prop_oneof![Just("default".to_owned()), "[a-z0-9]([a-z0-9-]{0,8}[a-z0-9])?"]
        .prop_map(|name| Name::new(&name).unwrap())
        .boxed()
}

/// Generates arbitrary texts, and often ones that YAML could read as something else.
fn text() -> BoxedStrategy<String> {
    let traps = [
        "",
        " ",
        "no",
        "null",
        "~",
        "true",
        "1",
        "1.5",
        "0x1f",
        "12:30",
        "-",
        "- a",
        "a: b",
        "a #b",
        "'",
        "\"",
        "|",
        ">-",
        "&a",
        "*a",
        "!a",
        "%a",
        "@a",
        "`a`",
        "{}",
        "[]",
        "a\n",
        "a\nb",
        "\na",
        "a\n\n",
        " a\nb",
        "a \nb",
        "a\r\nb",
        "a\tb",
        "\u{feff}a",
        "\u{85}",
        "\u{2028}",
        "---",
        "...",
        "--- a\n--- b",
        "#",
        "?",
        "? a",
        ":",
        "\\",
        "\u{7}",
        "ü✓🦀",
    ];
    prop_oneof![
        3 => select(traps.to_vec()).prop_map(str::to_owned),
        2 => "[^\\x00]{0,16}",
        2 => "[ -~\n]{0,30}",
        1 => "[a-z /._=-]{0,20}",
    ]
    .boxed()
}

fn spec() -> BoxedStrategy<ServiceSpec> {
    let image_policy = select(vec![ImagePolicy::Always, ImagePolicy::Keep]);
    (0u32..=10_000, template(), placement(), millis(0, 86_400_000), vec(name(), 0..3), image_policy)
        .prop_flat_map(|(replicas, template, placement, replace_after, depends_on, image_policy)| {
            let node_loss =
                NodeLoss { replace_after, recover_after: (replicas % 2 == 0).then_some(replace_after) };
            let only_stop_first = template.runs_once();
            let on_drain = if replicas % 2 == 0 || template.volumes().is_empty() {
                OnDrain::Wait
            } else {
                OnDrain::Move
            };
            let affinity = select(vec![SessionAffinity::None, SessionAffinity::ClientAddress]);
            let parts =
                (update(replicas, only_stop_first), option::of(allow_from(&template.ports)), affinity);
            parts.prop_map(move |(update, allow_from, session_affinity)| ServiceSpec {
                mode: Mode::Replicated,
                replicas,
                scale: None,
                sleep_after: (template.sleep_obstacle().is_none() && replicas % 6 == 0)
                    .then_some(Millis::from_secs(u64::from(replicas) + 1)),
                logs: model::LogSettings {
                    keep: (replicas % 4 == 0).then_some(Millis::from_secs(30 * 86_400)),
                    size: (replicas % 5 == 0).then_some(model::Bytes(5 << 30)),
                    offsite: (replicas % 3 == 0).then_some(replicas % 2 == 0),
                },
                update,
                placement: placement.clone(),
                node_loss,
                depends_on: depends_on.clone(),
                depends_on_start: depends_on.iter().skip(1).cloned().collect(),
                depends_on_optional: depends_on.iter().take(1).cloned().collect(),
                replication: [model::Replication::Off, model::Replication::Partial, model::Replication::Full]
                    [replicas as usize % 3],
                repairs: model::Repairs {
                    restart: [
                        model::RestartUnhealthy::Auto,
                        model::RestartUnhealthy::Always,
                        model::RestartUnhealthy::Never,
                    ][replicas as usize % 3],
                    avoid: replicas % 2 == 0,
                    spread: replicas % 5 > 0,
                },
                check_timing: check_timing(&template, replicas),
                image_policy,
                allow_from,
                on_drain,
                session_affinity,
                dual_stack: replicas % 3 == 0,
                prefer_local: replicas % 2 == 0,
                serve_unready: replicas % 5 == 0,
                fail_open: replicas % 7 == 0,
                socketcall: replicas % 5 == 0,
                container_files: if replicas % 4 == 0 {
                    model::ContainerFiles::Keep
                } else {
                    Default::default()
                },
                routes: Vec::new(),
                template: template.clone().into(),
                aliases: ["my_db", "db.internal"].map(str::to_owned)[..replicas as usize % 3].to_vec(),
                image_volumes: Default::default(),
                networks: depends_on.iter().take(2).cloned().collect(),
                backup: model::BackupPolicy::default(),
            })
        })
        .boxed()
}

fn check_timing(template: &ReplicaTemplate, pick: u32) -> model::CheckTimings {
    let span = |divisor: u32| pick.is_multiple_of(divisor).then_some(Millis::from_secs(divisor.into()));
    let timing = model::CheckTiming {
        start_period: span(2),
        start_interval: span(3),
        interval: span(4),
        timeout: span(5),
        failures: span(6).map(|_| 6),
    };
    template.containers().skip(pick as usize % 3).map(|container| (container.name.clone(), timing)).collect()
}

/// Generates rules about callers. `ports` are those of the service.
fn allow_from(ports: &[Port]) -> impl Strategy<Value = Vec<AllowRule>> + use<> {
    let from = prop_oneof![
        (option::of(name()), name()).prop_map(|(namespace, name)| Source::Service { namespace, name }),
        name().prop_map(Source::Namespace),
        (any::<Ipv4Addr>(), 0u8..=32).prop_map(|(address, prefix)| {
            Source::Addresses(Subnet::containing(address, prefix).unwrap().into())
        }),
        (any::<Ipv6Addr>(), 0u8..=128).prop_map(|(address, prefix)| {
            Source::Addresses(AddressRange::V6(Ipv6Subnet::containing(address, prefix).unwrap()))
        }),
    ];
    let mut known: Vec<ProbePort> = ports.iter().map(|port| ProbePort::Named(port.name.clone())).collect();
    known.extend([ProbePort::Number(1), ProbePort::Number(u16::MAX)]);
    vec((from, vec(select(known), 0..3)).prop_map(|(from, ports)| AllowRule { from, ports }), 0..3)
}

fn placement() -> impl Strategy<Value = PlacementRules> {
    let label = || "[A-Za-z0-9]([A-Za-z0-9_./-]{0,8}[A-Za-z0-9])?";
    let one_per = select(vec![Node::NAME_LABEL, "zone", "example.org/rack"]).prop_map(str::to_owned);
    let reserved =
        prop_oneof![Just(PlacementRules::ANY_NODE.to_owned()), name().prop_map(|name| name.to_string())];
    let labels = (btree_map(label(), "[ -~]{0,12}", 0..3), option::of(label()), option::of(one_per));
    (labels, vec(name(), 0..3), vec(name(), 0..3), option::of(reserved), any::<bool>())
        .prop_map(|((nodes, spread, one_per), with, mut apart_from, reserved, rebalance)| {
            apart_from.retain(|name| !with.contains(name));
            PlacementRules { nodes, spread, one_per, with, apart_from, reserved, rebalance }
        })
        .boxed()
}

fn timeout() -> impl Strategy<Value = Millis> {
    millis(1_000, 30 * DAY)
}

fn millis(min: u64, max: u64) -> impl Strategy<Value = Millis> {
    prop_oneof![min..=max, (min.div_ceil(1_000)..=max / 1_000).prop_map(|s| s * 1_000)].prop_map(Millis)
}

const HOUR: u64 = 3_600_000;
const DAY: u64 = 24 * HOUR;

/// Generates update policies without contradictions.
fn update(replicas: u32, only_stop_first: bool) -> BoxedStrategy<UpdatePolicy> {
    let amount = || {
        prop_oneof![
            (0u32..=10_000).prop_map(CountOrPercent::Count),
            (0u8..=100).prop_map(CountOrPercent::Percent)
        ]
    };
    let some =
        || prop_oneof![(1u32..=10_000).prop_map(CountOrPercent::Count), Just(CountOrPercent::Percent(100))];
    let zero = || prop_oneof![Just(CountOrPercent::Count(0)), Just(CountOrPercent::Percent(0))];
    let limits = prop_oneof![
        Just((UpdateOrder::StartFirst, CountOrPercent::Percent(25), CountOrPercent::Count(0))),
        Just((UpdateOrder::StopFirst, CountOrPercent::Count(0), CountOrPercent::Count(1))),
        (some(), amount()).prop_map(|(surge, unavailable)| (UpdateOrder::StartFirst, surge, unavailable)),
        (zero(), some()).prop_map(|(surge, unavailable)| (UpdateOrder::StopFirst, surge, unavailable)),
    ];
    let limits = limits.prop_filter("at most one runs", move |(order, ..)| {
        !only_stop_first || *order == UpdateOrder::StopFirst
    });
    let on_failure = select(vec![OnFailure::Rollback, OnFailure::Pause, OnFailure::Continue]);
    let rest = (millis(0, HOUR), millis(1_000, DAY), millis(1_000, DAY), on_failure);
    let consistent = move |policy: &UpdatePolicy| {
        let missing = policy.max_unavailable.of_rounded_down(replicas);
        policy.progress_deadline > policy.min_ready
            && (policy.order == UpdateOrder::StartFirst || replicas == 0 || missing > 0)
    };
    (limits, rest)
        .prop_map(
            |(
                (order, max_surge, max_unavailable),
                (min_ready, healthy_deadline, progress_deadline, on_failure),
            )| {
                UpdatePolicy {
                    max_surge,
                    max_unavailable,
                    order,
                    runs_alone: order == UpdateOrder::StartFirst && min_ready.0 % 2 == 0,
                    overlaps_with_data: on_failure == OnFailure::Pause,
                    min_ready,
                    healthy_deadline,
                    progress_deadline,
                    on_failure,
                    await_upgrades: min_ready.0 % 3 == 0,
                    fail_fast: min_ready.0 % 7 < 3,
                    allow_downgrade: Vec::from_iter((min_ready.0 % 11 < 3).then(|| "/uploads".to_owned())),
                    forbid_downgrade: Vec::from_iter((min_ready.0 % 13 < 3).then(|| "/state".to_owned())),
                    watch: Millis::from_secs(min_ready.0 % 3 * 10),
                    strategy: model::Strategy::Rolling,
                }
            },
        )
        .prop_filter("contradicts itself", consistent)
        .boxed()
}

fn template() -> BoxedStrategy<ReplicaTemplate> {
    let on_partition = select(vec![OnPartition::Continue, OnPartition::Stop]);
    let dns_search = vec("[a-z0-9]{1,8}(\\.[a-z0-9]{1,8}){0,2}\\.?", 0..4);
    let names = btree_set("[b-l][a-z0-9]{0,4}", 0..4);
    let host = prop_oneof![
        any::<std::net::IpAddr>().prop_map(model::HostAddress::Fixed),
        Just(model::HostAddress::Gateway)
    ];
    let extra_hosts = btree_map("[a-z0-9]{1,8}(\\.[a-z0-9]{1,8}){0,2}", host, 0..3);
    let network = (dns_search, extra_hosts, options::network());
    (ports(), network, names, restart(), millis(0, DAY), on_partition)
        .prop_flat_map(|(mut ports, network, names, restart, stop_grace, on_partition)| {
            let (dns_search, extra_hosts, options::Network { dns_servers, hostname, sysctls, host_network }) =
                network;
            if host_network {
                unpublish(&mut ports);
            }
            let names: Vec<Name> = names.iter().map(|name| Name::new(name).unwrap()).collect();
            let (first, second) = names.split_at(names.len() / 2);
            let main = container(Name::new("main").unwrap(), ports.clone(), true);
            let containers = |names: &[Name], probed: bool| -> Vec<BoxedStrategy<ContainerSpec>> {
                names.iter().map(|name| container(name.clone(), ports.clone(), probed).boxed()).collect()
            };
            let (init, sidecars) = (containers(first, false), containers(second, true));
            let ports = ports.clone();
            let step = (vec(text(), 1..3), any::<bool>(), option::of(timeout())).prop_map(
                |(command, keep_entrypoint, timeout)| PreDeploy { command, keep_entrypoint, timeout },
            );
            let pre_deploy = vec(step, 0..3);
            (main, init, sidecars, pre_deploy).prop_map(move |(main, init, sidecars, pre_deploy)| {
                ReplicaTemplate {
                    main,
                    sidecars,
                    init,
                    pre_deploy,
                    ports: ports.clone(),
                    dns_search: dns_search.clone(),
                    extra_hosts: extra_hosts.clone(),
                    dns_servers: dns_servers.clone(),
                    hostname: hostname.clone(),
                    domain_name: hostname.clone(),
                    sysctls: sysctls.clone(),
                    host_network,
                    outgoing: [
                        Outgoing::All,
                        Outgoing::NamespaceAndOutside,
                        Outgoing::Namespace,
                        Outgoing::None,
                    ][if host_network { 0 } else { dns_servers.len() }],
                    restart,
                    stop_grace,
                    on_partition,
                    failover: hostname.as_ref().map(|name| match name.len() % 2 {
                        0 => model::Failover::default(),
                        _ => model::Failover { after: Millis::from_secs(90), ..Default::default() },
                    }),
                    restart_nonce: 0,
                }
            })
        })
        .boxed()
}

fn ports() -> BoxedStrategy<Vec<Port>> {
    let all = ["http", "dns", "x", "metrics-1"];
    let address = select(vec!["127.0.0.1", "10.0.0.5", "::1"]).prop_map(|text| text.parse().unwrap());
    let published = (1u16.., option::of(address), any::<bool>());
    let port = (1u16.., option::of(published), any::<bool>(), prop_oneof![Just(1), 1..=8_000u16]);
    (subsequence(all.to_vec(), 0..=4), vec(port, 4))
        .prop_map(|(names, values)| {
            let mut ports: Vec<Port> = Vec::new();
            for (name, (port, published, udp, count)) in names.into_iter().zip(values) {
                let protocol = if udp { Protocol::Udp } else { Protocol::Tcp };
                let (publish, address, local) = published
                    .map_or((None, None, false), |(first, address, local)| (Some(first), address, local));
                let count = count.min(u16::MAX - port.max(publish.unwrap_or(1)) + 1);
                let new =
                    Port { name: Name::new(name).unwrap(), port, protocol, publish, count, address, local };
                let overlaps = |known: &Port| {
                    known
                        .published()
                        .zip(new.published())
                        .is_some_and(|(a, b)| a.start() <= b.end() && b.start() <= a.end())
                };
                if !ports.iter().any(|known| known.port == port || overlaps(known)) {
                    ports.push(new);
                }
            }
            ports
        })
        .boxed()
}

fn unpublish(ports: &mut [Port]) {
    for port in ports {
        (port.publish, port.address, port.local) = (None, None, false);
    }
}

fn restart() -> BoxedStrategy<RestartPolicy> {
    let when = select(vec![RestartWhen::Always, RestartWhen::OnFailure, RestartWhen::Never]);
    let spans = (millis(100, DAY), millis(100, DAY), millis(100, DAY));
    prop_oneof![
        Just(RestartPolicy::default()),
        (when, spans).prop_map(|(when, (a, b, reset_after))| {
            let backoff = Backoff { base: a.min(b), max: a.max(b), reset_after };
            RestartPolicy { when, limit: None, backoff }
        }),
    ]
    .boxed()
}

fn container(name: Name, ports: Vec<Port>, probed: bool) -> BoxedStrategy<ContainerSpec> {
    let image = "([a-z]{1,5}\\.example(:[0-9]{1,5})?/)?[a-z0-9]{1,8}(/[a-z0-9]{1,5}([._-][a-z0-9]{1,3})?)?(:[A-Za-z0-9_][A-Za-z0-9_.-]{0,8})?";
    let words = || option::of(vec(text(), 1..4));
    let path = || {
        "/[^\\x00/]{0,9}(/[a-z]{0,4})?"
            .prop_filter("leads up", |path| !path.split('/').any(|part| part == ".."))
    };
    let user = "([a-z_][a-z0-9_-]{0,8}|0|[1-9][0-9]{0,8})(:([a-z]{1,8}|0|[1-9][0-9]{0,8}))?";
    let program = (image, words(), option::of(vec(text(), 0..3)), option::of(path()), option::of(user));
    let value =
        prop_oneof![3 => text().prop_map(EnvValue::Text), 1 => text_template().prop_map(EnvValue::Template)]
            .boxed();
    let env = (
        btree_map("[!-;>-~][!-<>-~]{0,7}", value.clone(), 0..4),
        btree_map("[A-Z_][a-z0-9]{0,3}", value, 0..2),
    );
    let health = if probed { health(ports).boxed() } else { Just(Health::default()).boxed() };
    let switches = (any::<bool>(), any::<bool>(), any::<bool>());
    let rights = (option::of(1u8..=64), mounts(), capabilities(), switches, options::process());
    let hook =
        (vec(text(), 1..3), option::of(user), option::of(path()), btree_map("[A-Z]{1,4}", text(), 0..2))
            .prop_map(|(command, user, working_dir, env)| model::Hook { command, user, working_dir, env });
    let hooks = vec(hook.boxed(), 0..=usize::from(probed));
    let more = (hooks.clone(), hooks, vec("[A-Z]{1,4}", 0..2), any::<bool>()).boxed();
    (program, env, resources(), health, rights, more)
        .prop_map(move |((image, command, args, working_dir, user), env, resources, health, rights, more)| {
            let (post_start, pre_stop, unset_env, open_input) = more;
            let (stop_signal, mounts, capabilities, switches, process) = rights;
            let options::Process { ulimits, groups, shm_size, terminal, host } = process;
            let (env, command_values) = env;
            let (read_only_rootfs, init, no_new_privileges) = switches;
            ContainerSpec {
                name: name.clone(),
                image: ImageRef::named(image),
                command,
                args,
                working_dir,
                user,
                env,
                resources,
                health,
                stop_signal,
                mounts,
                read_only_rootfs,
                capabilities,
                init,
                no_new_privileges,
                command_values,
                ulimits,
                groups,
                shm_size,
                terminal,
                post_start,
                pre_stop,
                open_input,
                discards_logs: open_input,
                unset_env: unset_env.into_iter().collect(),
                env_from: Vec::new(),
                host,
                restart: None,
            }
        })
        .boxed()
}

fn value_ref() -> impl Strategy<Value = ValueRef> {
    let kind = select(vec![ValueSetKind::Config, ValueSetKind::Secret]);
    let key = option::of("[a-z][A-Za-z0-9._-]{0,5}");
    (kind, name(), key).prop_map(|(kind, name, key)| ValueRef { kind, name, key, content: None })
}

/// Generates templates as the parser creates them: without empty texts, and without two texts in a row.
fn text_template() -> impl Strategy<Value = TextTemplate> {
    let literal = || option::of("[^\\x00]{1,6}|[$a{}]{1,5}");
    let value =
        prop_oneof![value_ref().prop_map(TextPart::Value), value_ref().prop_map(TextPart::UrlEncoded)];
    (vec((literal(), value), 0..3), literal()).prop_map(|(pairs, last)| {
        let pair =
            |(text, value): (Option<String>, TextPart)| text.map(TextPart::Text).into_iter().chain([value]);
        TextTemplate(pairs.into_iter().flat_map(pair).chain(last.map(TextPart::Text)).collect())
    })
}

fn resources() -> BoxedStrategy<Resources> {
    let memory = prop_oneof![(4u64 << 20)..=(64 << 40), (4u64..10_000).prop_map(|mi| mi << 20)];
    let cpu = option::of((1u64..=1_024_000).prop_map(MilliCpu));
    let storage = option::of(((1u64 << 20)..=(64 << 40)).prop_map(Bytes));
    let shares = || option::of(0u64..=4);
    (cpu, option::of(memory.prop_map(Bytes)), option::of(1u32..=4_194_304), storage, shares(), shares())
        .prop_map(|(cpu, memory, pids, ephemeral_storage, of_cpu, of_memory)| {
            let reserve = Reservation {
                cpu: of_cpu.map(|quarters| MilliCpu(cpu.map_or(1_000, |limit| limit.0) * quarters / 4)),
                memory: of_memory
                    .map(|quarters| Bytes(memory.map_or(1 << 30, |limit| limit.0) * quarters / 4)),
            };
            Resources { cpu, memory, pids, ephemeral_storage, reserve }
        })
        .boxed()
}

fn health(ports: Vec<Port>) -> BoxedStrategy<Health> {
    let probe = || option::weighted(0.4, probe(&ports));
    let probes = (probe(), probe(), probe()).prop_map(|(startup, readiness, liveness)| Health {
        startup,
        readiness,
        liveness,
        primary: None,
        ignore_image: false,
    });
    let none = Just(Health { ignore_image: true, ..Health::default() });
    prop_oneof![5 => probes, 1 => none].boxed()
}

fn probe(ports: &[Port]) -> BoxedStrategy<Probe> {
    let tcp = ports.iter().filter(|port| port.protocol == Protocol::Tcp);
    let mut named: Vec<ProbePort> = tcp.map(|port| ProbePort::Named(port.name.clone())).collect();
    named.extend([ProbePort::Number(1), ProbePort::Number(u16::MAX)]);
    let port = || select(named.clone());
    let action = prop_oneof![
        (port(), "/[!-~]{0,12}").prop_map(|(port, path)| ProbeAction::Http { port, path }),
        port().prop_map(|port| ProbeAction::Tcp { port }),
        vec(text(), 1..3).prop_map(|command| ProbeAction::Exec { command }),
    ];
    let times = || prop_oneof![Just(1u32), Just(3), Just(30), 1u32..=1_000];
    let span = || prop_oneof![Just(Millis(1_000)), Just(Millis(10_000)), millis(10, HOUR)];
    (action, span(), span(), times(), times())
        .prop_map(|(action, interval, timeout, successes, failures)| Probe {
            action,
            interval,
            timeout,
            successes,
            failures,
        })
        .boxed()
}

/// A relative path.
const KEY: &str = "[a-zü][a-z .=@-]{0,4}(/[a-z]{1,3})?";

fn mounts() -> BoxedStrategy<Vec<Mount>> {
    let targets = subsequence(vec!["/a", "/a/b", "/dev/shm", "/with space", "/var.lib"], 0..=3);
    let path = "/[a-z ]{0,6}";
    let source = prop_oneof![
        value_ref().prop_map(MountedValues::Set),
        text_template().prop_map(MountedValues::Template)
    ];
    let owner = option::of(select(vec!["nginx", "0", "101:adm"]).prop_map(str::to_owned));
    let kind = prop_oneof![
        prop_oneof![(4_096u64..(64 << 40)).prop_map(Bytes), Just(Mount::UNLIMITED_TMPFS)]
            .prop_map(|size| Mount::Tmpfs { target: String::new(), size }),
        (path, any::<bool>(), any::<bool>()).prop_map(|(source, read_only, create)| Mount::HostPath {
            exclusive: false,
            source,
            target: String::new(),
            read_only,
            create,
            pin: None
        }),
        (name(), any::<bool>(), option::of((1u64 << 20)..(1 << 60)), any::<bool>(), option::of(KEY))
            .prop_map(|(name, read_only, size, is_owned, sub_path)| {
                // All mounts of a volume have to agree on its owner, and on whether it is shared.
                let (owner, shared) = (is_owned.then(|| "101:adm".to_owned()), name.as_str().len() % 2 == 0);
                Mount::Volume {
                    name,
                    target: String::new(),
                    read_only,
                    size: size.map(Bytes),
                    owner,
                    creation: if size.is_some() {
                        model::Creation::Unwritten
                    } else {
                        model::Creation::Immediate
                    },
                    checkout: sub_path.clone().map(|path| model::Checkout {
                        id: is_owned.then(|| Name::new("a1").unwrap()),
                        untracked: vec![".".to_owned(), path],
                    }),
                    sub_path,
                    shared,
                }
            }),
        (select(vec!["nas.lan", "10.0.0.5", "fd00::5"]), path, any::<bool>(), any::<bool>()).prop_map(
            |(server, path, read_only, create)| Mount::Nfs {
                export: NfsExport { server: server.to_owned(), path, read_only, create },
                target: String::new()
            }
        ),
        (source, owner, option::of(0u16..=0o777), btree_set(KEY, 0..3)).prop_map(
            |(source, owner, mode, mut executable)| {
                executable.retain(|_| matches!(source, MountedValues::Set(ValueRef { key: None, .. })));
                let own = model::FileAccess { owner: owner.clone(), mode: 0o640 };
                let access = executable.iter().map(|key| (key.clone(), own.clone())).collect();
                Mount::Values { target: String::new(), source, owner, mode, executable, access }
            }
        ),
        option::of(KEY).prop_map(|sub_path| Mount::Image {
            image: ImageRef::named("files:1"),
            sub_path,
            target: String::new()
        }),
    ];
    (targets, vec(kind, 3))
        .prop_map(|(targets, mut mounts)| {
            mounts.truncate(targets.len());
            for (wanted, mount) in targets.into_iter().zip(&mut mounts) {
                let (Mount::Tmpfs { target, .. }
                | Mount::HostPath { target, .. }
                | Mount::Volume { target, .. }
                | Mount::Nfs { target, .. }
                | Mount::Image { target, .. }
                | Mount::Values { target, .. }) = mount;
                wanted.clone_into(target);
            }
            mounts
        })
        .boxed()
}

fn capabilities() -> BoxedStrategy<Capabilities> {
    let some = || subsequence(Capabilities::ALL.to_vec(), 0..4);
    (select(vec![CapabilityBase::Wharf, CapabilityBase::Docker]), some(), some(), any::<bool>())
        .prop_map(|(base, add, drop, all)| {
            let drop = drop.iter().filter(|name| !add.contains(name)).map(|name| (*name).to_owned());
            let drop = drop.chain(all.then(|| "ALL".to_owned())).collect();
            Capabilities { base, add: add.iter().map(|name| (*name).to_owned()).collect(), drop }
        })
        .boxed()
}
