//! Strategies for observed state, and for the messages of sessions.

use std::{
    collections::BTreeSet,
    net::{Ipv6Addr, SocketAddrV4},
    sync::Arc,
};

use model::{
    AddressRange, Assignment, Bytes, ContainerObserved, ContainerState, Desired, DirectoryEntry,
    DirectoryUpdate, Dispatch, Endpoint, Exit, ExitCause, LimitHits, ListedCaller, ListedReplica, ListedRule,
    ListedService, ListedSource, MilliCpu, NodeEncryption, NodeImage, Observed, ObservedIpv6, Phase,
    Protocol, RunningReplica, SessionAffinity, Stop, Timeline, Timestamp, TunnelKey, Usage,
};
use proptest::{
    bool,
    collection::{btree_map, btree_set, vec},
    option,
    prelude::*,
};
use proto::session::{AgentMessage, ContainerExit, Hello, Report};

use super::{
    address, address_range, digest, key, level, name, node_id, node_info, number, replica_id, size, slot,
    span, spec::port, subnet, template, text, time, volumes::copies,
};

pub(crate) fn observed() -> impl Strategy<Value = Observed> {
    let containers = vec(container(), 0..3);
    let addresses = (option::of(address()), option::of(ipv6()));
    let ready = (option::of(time()), option::of(span()));
    (replica_id(), phase(), ready, timeline(), addresses, containers, option::of(message())).prop_map(
        |(replica, phase, (ready_since, longest_ready), timeline, (address, ipv6), containers, message)| {
            Observed {
                replica,
                phase,
                is_primary: longest_ready.is_some(),
                ready_since,
                longest_ready,
                timeline,
                address,
                ipv6,
                containers,
                message,
                unchanged_volumes: Vec::new(),
                sleep: model::Sleep::Awake,
                closed_ports: Vec::new(),
                instruction: Default::default(),
                listens: false,
                hooks: Default::default(),
            }
        },
    )
}

fn message() -> impl Strategy<Value = model::ReplicaMessage> {
    use model::MessageKind::{Failed, Note, Waiting, WaitingWithNote};
    let kind = proptest::sample::select(vec![Waiting, WaitingWithNote, Failed, Note]);
    (kind, text()).prop_map(|(kind, text)| model::ReplicaMessage { kind, text })
}

fn ipv6() -> impl Strategy<Value = ObservedIpv6> {
    let address = any::<[u8; 16]>().prop_map(Ipv6Addr::from);
    (address, btree_set(protocol_and_port(), 0..3))
        .prop_map(|(address, ports)| ObservedIpv6 { address, ports })
}

fn protocol_and_port() -> impl Strategy<Value = (Protocol, u16)> {
    (prop_oneof![Just(Protocol::Tcp), Just(Protocol::Udp)], 1_u16..)
}

fn phase() -> impl Strategy<Value = Phase> {
    prop_oneof![
        Just(Phase::Assigned),
        Just(Phase::Preparing),
        Just(Phase::Prepared),
        Just(Phase::Running),
        Just(Phase::Stopping),
        Just(Phase::Completed),
        Just(Phase::Failed),
        Just(Phase::Removed),
    ]
}

fn timeline() -> impl Strategy<Value = Timeline> {
    let step = || option::of(time());
    (step(), step(), step(), step()).prop_map(|(received, image_ready, started, ready)| Timeline {
        received,
        image_ready,
        started,
        ready,
        promoted: started,
    })
}

fn container() -> impl Strategy<Value = ContainerObserved> {
    let state = prop_oneof![
        Just(ContainerState::Waiting),
        (any::<u32>(), time(), any::<bool>()).prop_map(|(pid, since, ready)| ContainerState::Running {
            pid,
            since,
            ready
        }),
        time().prop_map(|until| ContainerState::BackingOff { until }),
        Just(ContainerState::Ended),
    ];
    let limits = (any::<u64>(), any::<u64>(), any::<u64>()).prop_map(|(memory, pids, cpu)| LimitHits {
        memory,
        pids,
        cpu,
    });
    let image_probe = option::of(super::spec::probe());
    let check = option::of((".{0,9}", bool::ANY, bool::ANY).prop_map(|(output, is_slow, is_answering)| {
        model::FailedCheck {
            output,
            is_slow,
            is_answering,
            cannot_run: is_slow != is_answering,
            is_busy: !is_slow,
        }
    }));
    (name(), state, any::<u32>(), option::of(exit()), image_probe, limits, option::of(size()), check)
        .prop_map(|(name, state, restarts, last_exit, image_probe, limits, written, failed_check)| {
            let first_exit_code = last_exit.as_ref().map(|exit| exit.cause.code());
            ContainerObserved {
                first_exit_code,
                failed_check,
                name,
                state,
                restarts,
                last_exit,
                image_probe,
                limits,
                written,
            }
        })
}

pub(crate) fn stop() -> impl Strategy<Value = Stop> {
    (span(), any::<[bool; 3]>()).prop_map(|(took, [killed, ignored_signal, is_unattended])| Stop {
        took,
        killed,
        ignored_signal,
        is_unattended,
    })
}

pub(crate) fn exit() -> impl Strategy<Value = Exit> {
    let cause = prop_oneof![
        any::<u8>().prop_map(ExitCause::Code),
        any::<u8>().prop_map(ExitCause::Signal),
        (size(), size()).prop_map(|(limit, peak)| ExitCause::OutOfMemory { limit, peak }),
        (size(), size()).prop_map(|(limit, written)| ExitCause::StorageExceeded { limit, written }),
        (text(), text()).prop_map(|(probe, detail)| ExitCause::ProbeFailed { probe, detail }),
        text().prop_map(|reason| ExitCause::NotStarted { reason }),
        Just(ExitCause::Unknown),
    ];
    (cause, time(), span()).prop_map(|(cause, at, ran_for)| Exit { cause, at, ran_for })
}

pub(crate) fn desired() -> impl Strategy<Value = Desired> {
    prop_oneof![Just(Desired::Prepared), Just(Desired::Running), Just(Desired::Stopped)]
}

/// Generates replicas of few revisions, so that some share a template.
pub(crate) fn assignments() -> impl Strategy<Value = Vec<Assignment>> {
    let templates = vec(template().prop_map(Arc::new), 1..3);
    let replicas = vec(
        (
            replica_id(),
            key(),
            slot(),
            number(),
            desired(),
            any::<usize>(),
            copies(),
            option::of(super::attempt_rules()),
        ),
        0..5,
    );
    (templates, replicas).prop_map(|(templates, replicas)| {
        let assignment = |(replica, service, slot, revision, desired, pick, volumes, attempt)| Assignment {
            replica,
            service,
            slot,
            revision,
            desired,
            template: Arc::clone(&templates[pick % templates.len()]),
            volumes,
            attempt,
            is_stop_first: pick % 3 == 0,
            restriction: (pick % 2 == 0).then(|| {
                let folder =
                    |number| model::FolderGrant { path: format!("/srv/{number}"), read_only: number == 1 };
                let (folders, is_of_ci) = ((0..pick % 3).map(folder).collect(), pick % 4 == 0);
                let (allows_link_local, allows_host_users) = (pick % 5 < 2, pick % 7 < 3);
                Arc::new(model::Restriction {
                    allows_link_local,
                    allows_host_users,
                    folders,
                    is_of_ci,
                    only_reaches: None,
                })
            }),
            skips_scripts: pick % 5 == 0,
            is_finishing: pick % 3 == 0,
            keeps_files: pick % 7 == 0,
            guarded_volumes: Vec::from_iter((pick % 5 == 0).then(|| model::Name::new("data").unwrap())),
            allows_socketcall: pick % 11 == 0,
            instruction: if pick % 2 == 0 {
                Default::default()
            } else {
                model::Instruction { number: 3, ..model::Instruction::of(model::Operation::Stop) }
            },
            check_timing: super::spec::check_timing(pick as u64),
            initializes: pick % 7 == 0,
            initializes_until_listening: pick % 14 == 0,
        };
        replicas.into_iter().map(assignment).collect()
    })
}

pub(crate) fn dispatch() -> impl Strategy<Value = Dispatch> {
    let removed = vec(replica_id(), 0..3);
    prop_oneof![
        (any::<u64>(), assignments())
            .prop_map(|(sequence, assignments)| Dispatch::Full { sequence, assignments }),
        (any::<u64>(), any::<u64>(), assignments(), removed).prop_map(
            |(follows, sequence, changed, removed)| Dispatch::Increment {
                follows,
                sequence,
                changed,
                removed
            }
        ),
    ]
}

pub(crate) fn agent_says() -> impl Strategy<Value = AgentMessage> {
    let observed = || vec(observed(), 0..3);
    let image = || {
        (text(), digest(), any::<[bool; 2]>(), vec(digest(), 0..2)).prop_map(
            |(name, digest, [unpacked_only, all_platforms], indexes)| NodeImage {
                all_platforms,
                indexes,
                name,
                digest,
                unpacked_only,
            },
        )
    };
    let images = || vec(image(), 0..3);
    let sent_at = || option::of(any::<u64>().prop_map(Timestamp));
    let running =
        (
            replica_id(),
            key(),
            slot(),
            number(),
            super::volumes::copies(),
            option::of(super::state::amount()),
            option::of(super::state::reported_spec()),
            proptest::collection::btree_set(super::digest(), 0..3),
        )
            .prop_map(|(id, service, slot, revision, volumes, reserved, reported, images)| {
                RunningReplica { id, service, slot, revision, volumes, reserved, reported, images }
            });
    let hello = (
        any::<u64>(),
        node_info(),
        observed(),
        images(),
        level(),
        sent_at(),
        tunnel_key(),
        super::volumes::inventory(),
        option::of(vec(running, 0..3)),
    )
        .prop_map(
            |(protocol_version, node, observed, images, level, sent_at, tunnel_key, volumes, running)| {
                Hello {
                    volumes,
                    protocol_version,
                    node,
                    observed,
                    images,
                    level,
                    sent_at,
                    tunnel_key,
                    running,
                }
            },
        );
    let report = (observed(), vec(container_exit(), 0..3), sent_at(), tunnel_key())
        .prop_map(|(observed, exits, sent_at, tunnel_key)| Report { observed, exits, sent_at, tunnel_key });
    prop_oneof![
        hello.prop_map(AgentMessage::Hello),
        report.prop_map(AgentMessage::Report),
        images().prop_map(AgentMessage::Images),
        (any::<u64>(), option::of((any::<u64>(), any::<u64>()))).prop_map(|(number, usage)| {
            let usage = usage.map(|(cpu, memory)| Usage {
                cpu: MilliCpu(cpu),
                memory: Bytes(memory),
                free_disk: (cpu > memory).then_some(Bytes(cpu)),
                health: model::NodeHealth {
                    free_volume_disk: (cpu % 2 == 0).then_some(Bytes(memory)),
                    full_volumes: (cpu % 3 == 0).then_some(model::CopyId(memory)).into_iter().collect(),
                    overdue_certificate: (memory % 2 == 0).then_some(model::Timestamp(cpu)),
                    symptoms: model::Symptoms {
                        unreachable: vec![model::NodeId(cpu)],
                        failing_ports: vec![cpu as u16],
                        neighbour: Some(model::NodeId(memory)),
                        neighbour_ports: vec![memory as u16],
                        contested_ports: vec![22],
                        is_disk_filling: cpu > memory,
                        is_volume_disk_filling: cpu < memory,
                        free_inodes: Some(memory),
                        are_disks_probed: cpu > memory,
                        folder_disks: vec![model::FolderDisk {
                            mount_point: cpu.to_string(),
                            services: Vec::new(),
                            has_failed: cpu < memory,
                            free: Some(Bytes(memory)),
                            free_inodes: Some(cpu),
                        }],
                        failed_disk: [None, Some(model::Disk::Own), Some(model::Disk::Volumes)]
                            [cpu as usize % 3],
                        disk_use: Some(model::DiskUse {
                            counts_files: cpu > memory,
                            images: cpu,
                            containers: 1,
                            logs: 2,
                            volumes: 3,
                            other: memory,
                        }),
                        changes: vec![cpu.to_string()],
                        cpu_pressure: Some(model::Pressure { used_percent: 97, services: Vec::new() }),
                        memory_pressure: None,
                        volume_sizes: [(model::CopyId(cpu), Bytes(memory))].into(),
                        clock: Some(model::Timestamp(memory)),
                        leaderless_for: Some(model::Millis(cpu)),
                        booted_ago: Some(model::Millis(memory)),
                        off_for: Some(model::Millis(cpu / 2)),
                        facts: Default::default(),
                        unencrypted: Vec::new(),
                    },
                },
                obstacle: (cpu < memory).then(|| cpu.to_string()),
            });
            AgentMessage::Heartbeat { number, usage }
        }),
        any::<u64>().prop_map(|sequence| AgentMessage::Acknowledged { sequence }),
        (any::<u64>(), node_info())
            .prop_map(|(protocol_version, node)| AgentMessage::Introduction { protocol_version, node }),
        any::<u64>().prop_map(|version| AgentMessage::DirectoryApplied { version }),
        super::volumes::report().prop_map(AgentMessage::Volumes),
        super::proxy_report().prop_map(AgentMessage::Proxy),
        (any::<u64>(), proptest::option::of(100..600_u16)).prop_map(|(id, status)| {
            AgentMessage::Trial(model::TrialAnswer { replica: model::ReplicaId(id), status })
        }),
    ]
}

fn listed_rule() -> impl Strategy<Value = ListedRule> {
    let from = prop_oneof![
        key().prop_map(ListedSource::Service),
        name().prop_map(ListedSource::Namespace),
        address_range().prop_map(ListedSource::Addresses),
    ];
    (from, option::of(btree_set(protocol_and_port(), 0..3)))
        .prop_map(|(from, ports)| ListedRule { from, ports })
}

/// Rules with IPv6 addresses come last, as after a conversion.
fn listed_rules() -> impl Strategy<Value = Vec<ListedRule>> {
    vec(listed_rule(), 0..4).prop_map(|mut rules| {
        rules.sort_by_key(|rule| matches!(rule.from, ListedSource::Addresses(AddressRange::V6(_))));
        rules
    })
}

fn tunnel_key() -> impl Strategy<Value = Option<TunnelKey>> {
    option::of(any::<[u8; 32]>().prop_map(TunnelKey))
}

pub(crate) fn directory_news() -> impl Strategy<Value = DirectoryUpdate> {
    let version = any::<u64>;
    let options = (prop_oneof![Just(1), 1u16..], option::of(any::<std::net::IpAddr>()));
    let endpoint = (protocol_and_port(), address(), 1u16.., bool::ANY, options).prop_map(
        |(of, address, port, accepts_ipv6, options)| Endpoint {
            protocol: of.0,
            published: of.1,
            backend: SocketAddrV4::new(address, port),
            accepts_ipv6,
            count: options.0,
            address: options.1,
        },
    );
    let endpoints = option::of(btree_set(endpoint, 0..4));
    let replica = (key(), slot(), address(), bool::ANY, bool::ANY, super::number()).prop_map(
        |(service, slot, address, is_ready, has_ipv6, revision)| ListedReplica {
            revision,
            service,
            slot,
            address,
            is_ready,
            is_last_resort: is_ready != has_ipv6,
            has_ipv6,
            role: [model::ReplicaRole::Unchecked, model::ReplicaRole::Standby, model::ReplicaRole::Primary]
                [slot.get() as usize % 3],
        },
    );
    let caller = (key(), address()).prop_map(|(service, address)| ListedCaller { service, address });
    let encryption = prop_oneof![
        Just(NodeEncryption::Unchanged),
        Just(NodeEncryption::None),
        any::<[u8; 32]>().prop_map(|key| NodeEncryption::With(TunnelKey(key))),
    ];
    let replicas = (btree_set(replica, 0..3), option::of(btree_set(caller, 0..3)), encryption);
    let listing = (name(), address(), option::of(subnet()), endpoints, replicas).prop_map(
        |(name, address, subnet, endpoints, (replicas, callers, encryption))| {
            let kept = replicas
                .iter()
                .map(|it| model::KeptReplica {
                    service: it.service.clone(),
                    slot: it.slot,
                    revision: it.revision,
                })
                .collect();
            let replicas = if endpoints.is_some() { replicas } else { BTreeSet::new() };
            Arc::new(DirectoryEntry {
                name,
                address,
                subnet,
                endpoints,
                replicas,
                kept,
                callers,
                encryption,
                other_addresses: Default::default(),
            })
        },
    );
    let affinity = prop_oneof![Just(SessionAffinity::None), Just(SessionAffinity::ClientAddress)];
    let listed = (
        option::of(address()),
        // Ports with options come last, as after a conversion.
        vec(port(), 0..3).prop_map(|mut ports| {
            ports.sort_by_key(model::Port::has_options);
            ports
        }),
        option::of(listed_rules()),
        affinity,
        [bool::ANY; 3],
        (super::listed_routing(), vec("[a-z_.]{1,9}", 0..3)),
    )
        .prop_map(
            |(
                virtual_address,
                ports,
                allow_from,
                session_affinity,
                [dual_stack, prefer_local, serve_unready],
                (routing, aliases),
            )| {
                Arc::new(ListedService {
                    virtual_address,
                    ports,
                    allow_from,
                    session_affinity,
                    dual_stack,
                    prefer_local,
                    networks: aliases.iter().filter_map(|alias: &String| alias.parse().ok()).collect(),
                    aliases,
                    serve_unready,
                    fail_open: serve_unready != prefer_local,
                    calls_from_virtual_address: serve_unready != dual_stack,
                    is_restricted: dual_stack != prefer_local,
                    admits_peers: dual_stack != serve_unready,
                    keeps_outliers: dual_stack,
                    signal: prefer_local.then_some(model::Signal::Requests(20)),
                    sleep_after: serve_unready.then_some(model::Millis(900)),
                    stays_awake: dual_stack,
                    is_watched: prefer_local,
                    logs: model::LogSettings { offsite: prefer_local.then_some(true), ..Default::default() },
                    withheld: dual_stack.then_some(model::RevisionNumber(2)),
                    revision: model::RevisionNumber(dual_stack.into()),
                    needs_primary: prefer_local,
                    primary: virtual_address.filter(|_| dual_stack),
                    ..routing
                })
            },
        )
        .boxed();
    let services = btree_map(key(), listed.clone(), 0..3);
    let changed_services = btree_map(key(), option::of(listed), 0..3);
    let nodes = btree_map(node_id(), listing, 0..4).boxed();
    prop_oneof![
        (version(), nodes.clone(), services, super::listed_proxies()).prop_map(
            |(version, nodes, services, proxies)| DirectoryUpdate::Full { proxies, version, nodes, services }
        ),
        (
            version(),
            version(),
            nodes,
            btree_set(node_id(), 0..3),
            changed_services,
            option::of(super::listed_proxies())
        )
            .prop_map(|(follows, version, changed, removed, services, proxies)| {
                DirectoryUpdate::Change { proxies, follows, version, changed, removed, services }
            }),
    ]
}

fn container_exit() -> impl Strategy<Value = ContainerExit> {
    (replica_id(), slot(), key(), name(), exit(), any::<u32>(), option::of(stop())).prop_map(
        |(replica, slot, service, container, exit, restarts, stop)| ContainerExit {
            replica,
            slot,
            service,
            container,
            exit,
            restarts,
            stop,
        },
    )
}
