//! Strategies for service specs and replica templates.
//!
//! New fields of these types do not have to be added here: the tests of `manifest` send random specs with all fields
//! through the wire format.
#![allow(clippy::needless_update, reason = "`..` stands for new fields, of which there may be none")]

use std::collections::BTreeMap;

use model::{
    AllowRule, Backoff, Capabilities, CapabilityBase, ContainerSpec, CountOrPercent, EnvValue, Health,
    ImagePolicy, ImageRef, Mount, MountedValues, NfsExport, NodeLoss, OnDrain, OnFailure, OnPartition,
    Outgoing, PlacementRules, Port, Probe, ProbeAction, Protocol, ReplicaTemplate, Resources, RestartPolicy,
    RestartWhen, ServiceKey, ServiceSpec, Source, TextPart, TextTemplate, UpdateOrder, UpdatePolicy,
    ValueRef, probe::ProbePort,
};
use proptest::{
    collection::{btree_map, btree_set, vec},
    option,
    prelude::*,
};

use super::{address_range, content_id, cpu, digest, map, name, size, span, text, value_set_kind};

/// Often returns one of a few keys, so that commands refer to existing objects.
pub(crate) fn key() -> impl Strategy<Value = ServiceKey> {
    let few = proptest::sample::select(&["web", "api", "db"][..]).prop_map(|name| name.parse().unwrap());
    let few = few.prop_map(|name| ServiceKey { namespace: "default".parse().unwrap(), name });
    let any = (name(), name()).prop_map(|(namespace, name)| ServiceKey { namespace, name });
    prop_oneof![3 => few, 1 => any]
}

pub(crate) fn spec() -> impl Strategy<Value = ServiceSpec> {
    let image_policy =
        prop_oneof![Just(ImagePolicy::Always), Just(ImagePolicy::Keep), Just(ImagePolicy::Missing)];
    let rest = (span(), vec(name(), 0..3), image_policy, allow_from());
    (any::<u32>(), update_policy(), placement(), rest, template(), vec(super::route(), 0..2)).prop_map(
        |(
            replicas,
            update,
            placement,
            (replace_after, depends_on, image_policy, allow_from),
            template,
            routes,
        )| {
            ServiceSpec {
                replicas,
                scale: (replicas % 5 > 0).then(|| model::Scale {
                    min: replicas / 2,
                    max: replicas,
                    signal: match replicas % 5 {
                        1 => None,
                        2 => Some(model::Signal::Requests(replicas)),
                        3 => Some(model::Signal::Cpu(model::MilliCpu(replicas.into()))),
                        _ => Some(model::Signal::Measure {
                            command: vec!["./count".to_owned()],
                            per: replicas,
                        }),
                    },
                }),
                sleep_after: (replicas % 3 == 0).then_some(replace_after),
                logs: model::LogSettings {
                    keep: (replicas % 7 == 0).then_some(replace_after),
                    ..Default::default()
                },
                update,
                placement,
                node_loss: NodeLoss {
                    replace_after,
                    recover_after: (replicas % 4 == 0).then_some(replace_after),
                },
                networks: depends_on.iter().take(1).cloned().collect(),
                image_volumes: if replicas % 7 < 3 { model::ImageVolumes::Keep } else { Default::default() },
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
                check_timing: check_timing(replicas.into()),
                depends_on,
                image_policy,
                allow_from,
                on_drain: if replicas % 2 == 0 { OnDrain::Wait } else { OnDrain::Move },
                dual_stack: replicas % 3 == 0,
                prefer_local: replicas % 2 == 0,
                backup: model::BackupPolicy {
                    enabled: replicas % 3 != 0,
                    schedule: (replicas % 2 == 0).then(|| "*/5 * * * *".to_owned()),
                    keep: (replicas % 5 == 0).then(|| model::Retention::from_counts([0, 1, 2, 3, 4])),
                    before_deploy: replicas % 7 == 0,
                    ..Default::default()
                },
                serve_unready: replicas % 5 == 0,
                fail_open: replicas % 7 == 0,
                socketcall: replicas % 5 == 0,
                container_files: if replicas % 4 == 0 {
                    model::ContainerFiles::Keep
                } else {
                    Default::default()
                },
                routes,
                ..ServiceSpec::new(template)
            }
        },
    )
}

pub(crate) fn check_timing(pick: u64) -> model::CheckTimings {
    let span = |divisor: u64| pick.is_multiple_of(divisor).then_some(model::Millis(pick / divisor));
    let timing = model::CheckTiming {
        start_period: span(2),
        start_interval: span(3),
        interval: span(4),
        timeout: span(5),
        failures: span(6).map(|_| 6),
    };
    (pick % 7 < 4).then(|| ("main".parse().unwrap(), timing)).into_iter().collect()
}

pub(crate) fn allow_from() -> impl Strategy<Value = Option<Vec<AllowRule>>> {
    let from = prop_oneof![
        (option::of(name()), name()).prop_map(|(namespace, name)| Source::Service { namespace, name }),
        name().prop_map(Source::Namespace),
        address_range().prop_map(Source::Addresses),
    ];
    let port = prop_oneof![(1_u16..).prop_map(ProbePort::Number), name().prop_map(ProbePort::Named)];
    let rule = (from, vec(port, 0..3)).prop_map(|(from, ports)| AllowRule { from, ports });
    option::of(vec(rule, 0..3))
}

fn placement() -> impl Strategy<Value = PlacementRules> {
    (map(), option::of(text())).prop_map(|(nodes, spread)| PlacementRules {
        nodes,
        spread,
        ..PlacementRules::default()
    })
}

fn update_policy() -> impl Strategy<Value = UpdatePolicy> {
    let order = prop_oneof![Just(UpdateOrder::StartFirst), Just(UpdateOrder::StopFirst)];
    let on_failure =
        prop_oneof![Just(OnFailure::Rollback), Just(OnFailure::Pause), Just(OnFailure::Continue)];
    (amount(), amount(), order, span(), span(), span(), on_failure, super::update_strategy()).prop_map(
        |(
            max_surge,
            max_unavailable,
            order,
            min_ready,
            healthy_deadline,
            progress_deadline,
            on_failure,
            strategy,
        )| {
            UpdatePolicy {
                max_surge,
                max_unavailable,
                order,
                runs_alone: min_ready.0 % 3 == 1,
                overlaps_with_data: min_ready.0 % 2 == 1,
                min_ready,
                healthy_deadline,
                progress_deadline,
                on_failure,
                await_upgrades: min_ready.0 % 2 == 0,
                fail_fast: min_ready.0 % 3 == 0,
                allow_downgrade: Vec::from_iter((min_ready.0 % 5 == 0).then(|| "/uploads".to_owned())),
                forbid_downgrade: Vec::from_iter((min_ready.0 % 7 == 0).then(|| "/state".to_owned())),
                watch: model::Millis(min_ready.0 % 5),
                strategy,
            }
        },
    )
}

fn amount() -> impl Strategy<Value = CountOrPercent> {
    prop_oneof![any::<u32>().prop_map(CountOrPercent::Count), (0_u8..=100).prop_map(CountOrPercent::Percent),]
}

pub(crate) fn template() -> impl Strategy<Value = ReplicaTemplate> {
    let containers = || vec(container(), 0..2);
    let on_partition = prop_oneof![Just(OnPartition::Continue), Just(OnPartition::Stop)];
    let host = prop_oneof![
        any::<std::net::IpAddr>().prop_map(model::HostAddress::Fixed),
        Just(model::HostAddress::Gateway)
    ];
    let extra_hosts = btree_map("[a-z]{1,5}", host, 0..2);
    let rest = (on_partition, any::<u64>(), extra_hosts);
    (container(), containers(), containers(), vec(port(), 0..3), restart(), span(), rest).prop_map(
        |(main, sidecars, init, ports, restart, stop_grace, (on_partition, restart_nonce, extra_hosts))| {
            ReplicaTemplate {
                sidecars,
                init,
                ports,
                restart,
                stop_grace,
                on_partition,
                failover: (restart_nonce % 2 == 0)
                    .then(|| model::Failover { after: stop_grace, ..Default::default() }),
                restart_nonce,
                outgoing: [Outgoing::All, Outgoing::NamespaceAndOutside, Outgoing::Namespace, Outgoing::None]
                    [stop_grace.0 as usize % 4],
                extra_hosts,
                ..ReplicaTemplate::new(main)
            }
        },
    )
}

pub(crate) fn port() -> impl Strategy<Value = Port> {
    let protocol = prop_oneof![Just(Protocol::Tcp), Just(Protocol::Udp)];
    let options = (1_u16.., any::<Option<std::net::IpAddr>>(), any::<bool>());
    (name(), 1_u16.., protocol, option::of(1_u16..), options).prop_map(
        |(name, port, protocol, publish, (count, address, local))| Port {
            name,
            port,
            protocol,
            publish,
            count,
            address,
            local,
        },
    )
}

fn restart() -> impl Strategy<Value = RestartPolicy> {
    let when = prop_oneof![
        Just(RestartWhen::Always),
        Just(RestartWhen::OnFailure),
        Just(RestartWhen::IfListening),
        Just(RestartWhen::Never),
        Just(RestartWhen::Once)
    ];
    (when, span(), span(), span()).prop_map(|(when, base, max, reset_after)| RestartPolicy {
        when,
        limit: (base < max).then_some(base.0 as u32 % 3),
        backoff: Backoff { base, max, reset_after },
    })
}

fn container() -> BoxedStrategy<ContainerSpec> {
    let command = || option::of(vec(text(), 0..3));
    let process = (command(), command(), option::of(text()), option::of(text()), env());
    let switches = (any::<bool>(), any::<bool>(), any::<bool>());
    let rights = (option::of(1_u8..=64), vec(mount(), 0..3), capabilities(), switches);
    let parts = (name(), image(), process, resources(), health(), rights);
    parts
        .prop_map(|(name, image, (command, args, working_dir, user, env), resources, health, rights)| {
            let (stop_signal, mounts, capabilities, switches) = rights;
            let (read_only_rootfs, init, no_new_privileges) = switches;
            ContainerSpec {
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
                restart: init.then_some(RestartWhen::Once),
                ..ContainerSpec::new(name, image)
            }
        })
        // Without the box, the value would overflow the stack of a test.
        .boxed()
}

fn env() -> impl Strategy<Value = BTreeMap<String, EnvValue>> {
    let value = prop_oneof![text().prop_map(EnvValue::Text), text_template().prop_map(EnvValue::Template)];
    btree_map(text(), value, 0..3)
}

fn text_template() -> impl Strategy<Value = TextTemplate> {
    let part = prop_oneof![
        text().prop_map(TextPart::Text),
        value_ref().prop_map(TextPart::Value),
        value_ref().prop_map(TextPart::UrlEncoded)
    ];
    vec(part, 0..3).prop_map(TextTemplate)
}

fn value_ref() -> impl Strategy<Value = ValueRef> {
    (value_set_kind(), name(), option::of(text()), option::of(content_id()))
        .prop_map(|(kind, name, key, content)| ValueRef { kind, name, key, content })
}

fn image() -> impl Strategy<Value = ImageRef> {
    (text(), option::of(digest()), any::<bool>(), super::platforms()).prop_map(
        |(reference, digest, from_registry, platforms)| ImageRef {
            platforms,
            reference,
            digest,
            from_registry,
        },
    )
}

fn resources() -> impl Strategy<Value = Resources> {
    // The wire format has 0 for no limit.
    let limits = (option::of(cpu()), option::of((1_u64..).prop_map(model::Bytes)), option::of(1_u32..));
    let reserve =
        (option::of(cpu()), option::of(size())).prop_map(|(cpu, memory)| model::Reservation { cpu, memory });
    (limits, option::of(size()), reserve).prop_map(|((cpu, memory, pids), ephemeral_storage, reserve)| {
        Resources { cpu, memory, pids, ephemeral_storage, reserve }
    })
}

fn mount() -> impl Strategy<Value = Mount> {
    prop_oneof![
        (text(), size()).prop_map(|(target, size)| Mount::Tmpfs { target, size }),
        (name(), text(), any::<[bool; 2]>(), option::of(size()), option::of(text()), option::of(text()))
            .prop_map(|(name, target, [read_only, shared], size, owner, sub_path)| Mount::Volume {
                creation: [model::Creation::Immediate, model::Creation::Unwritten, model::Creation::Written]
                    [target.len() % 3],
                checkout: owner
                    .clone()
                    .map(|path| model::Checkout { id: shared.then(|| name.clone()), untracked: vec![path] }),
                name,
                target,
                read_only,
                size,
                owner,
                sub_path,
                shared
            }),
        (text(), text(), any::<[bool; 3]>()).prop_map(|(source, target, [read_only, create, pin])| {
            let pin = pin.then(|| model::volume_names::of_host_path(&source));
            Mount::HostPath { source, target, read_only, create, exclusive: pin.is_some() && create, pin }
        }),
        (text(), option::of(text()), text()).prop_map(|(image, sub_path, target)| Mount::Image {
            image: ImageRef::named(image),
            sub_path,
            target
        }),
        (text(), text(), text(), any::<bool>(), any::<bool>()).prop_map(
            |(server, path, target, read_only, create)| Mount::Nfs {
                export: NfsExport { server, path, read_only, create },
                target
            }
        ),
        (text(), mounted_values(), option::of(text()), option::of(0..=0o777_u16), btree_set(text(), 0..2))
            .prop_map(|(target, source, owner, mode, executable)| {
                let own = model::FileAccess { owner: owner.clone(), mode: 0o640 };
                let access = executable.iter().map(|key| (key.clone(), own.clone())).collect();
                Mount::Values { target, source, owner, mode, executable, access }
            }),
    ]
}

fn mounted_values() -> impl Strategy<Value = MountedValues> {
    prop_oneof![value_ref().prop_map(MountedValues::Set), text_template().prop_map(MountedValues::Template)]
}

fn capabilities() -> impl Strategy<Value = Capabilities> {
    let some = || btree_set(proptest::sample::select(&Capabilities::ALL[..]).prop_map(str::to_owned), 0..3);
    let base = proptest::sample::select(&[CapabilityBase::Wharf, CapabilityBase::Docker][..]);
    (base, some(), some()).prop_map(|(base, add, drop)| Capabilities { base, add, drop })
}

fn health() -> impl Strategy<Value = Health> {
    (option::of(probe()), option::of(probe()), option::of(probe()), any::<bool>()).prop_map(
        |(startup, readiness, liveness, ignore_image)| {
            let primary = liveness.clone().filter(|_| ignore_image);
            Health { startup, readiness, liveness, primary, ignore_image }
        },
    )
}

pub(crate) fn probe() -> impl Strategy<Value = Probe> {
    let action = prop_oneof![
        (probe_port(), text()).prop_map(|(port, path)| ProbeAction::Http { port, path }),
        probe_port().prop_map(|port| ProbeAction::Tcp { port }),
        vec(text(), 0..3).prop_map(|command| ProbeAction::Exec { command }),
    ];
    (action, span(), span(), any::<u32>(), any::<u32>()).prop_map(
        |(action, interval, timeout, successes, failures)| Probe {
            action,
            interval,
            timeout,
            successes,
            failures,
        },
    )
}

fn probe_port() -> impl Strategy<Value = ProbePort> {
    prop_oneof![(1_u16..).prop_map(ProbePort::Number), name().prop_map(ProbePort::Named)]
}
