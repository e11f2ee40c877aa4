//! Strategies for the objects of the store, events, and whole states.

use std::{collections::BTreeMap, sync::Arc};

use model::{
    AccessRole, AccessToken, AddressRange, Amount, BoundVolume, ClusterTrust, Event, EventKind, Generation,
    HostRole, HostTrust, Ipv6Subnet, JoinToken, Member, MemberId, MemberPart, Node, NodeId, NodeInfo, Pin,
    RegistryLogin, RemainingUses, Replica, ReplicaRange, Revision, RevisionHash, RevisionStatus, RoleBinding,
    Rollout, RolloutPhase, Scheduling, Scope, ScriptRuns, ScriptState, SecretHash, SecretText, Service,
    Settings, StopReason, Subnet, TokenId, Unplaceable, Version, WaitingOn,
};
use proptest::{
    collection::{btree_map, btree_set, vec},
    option,
    prelude::*,
};
use store::{Objects, State};

use super::{
    address, awaited_run, content, cpu, desired, exit, image_names, key, level, map, name, namespace,
    node_id, number, pushed_image, replica_id, run_number, runs, size, slot, span, spec, stop, template,
    text, time, value_set,
    volumes::{copies, copy, transfer, volume},
};

pub(crate) fn service() -> impl Strategy<Value = Service> {
    let counters = (any::<u64>(), any::<u64>(), number());
    (
        key(),
        map(),
        map(),
        spec(),
        counters,
        time(),
        rollout(),
        option::of(time()),
        option::of(address()),
        (runs(), option::of(text()), option::of(scripts()), instruction()),
    )
        .prop_map(
            |(
                key,
                labels,
                annotations,
                spec,
                counters,
                created_at,
                rollout,
                deleting_since,
                virtual_address,
                (runs, maintenance, scripts, instruction),
            )| Service {
                key,
                labels,
                annotations,
                spec: spec.into(),
                generation: Generation(counters.0),
                version: Version(counters.1),
                created_at,
                revision: counters.2,
                rollout,
                deleting_since,
                virtual_address,
                runs,
                scaled: maintenance.clone().map(|reason| model::Scaled { replicas: 3, reason }),
                maintenance: maintenance.map(Into::into),
                instruction,
                resumes: instruction.halts(),
                scripts,
                last_release: None,
                replaced_exposure: None,
                killed: instruction.grace.map(|after| model::KilledProgram {
                    generation: Generation(counters.0),
                    container: "main".parse().unwrap(),
                    after,
                }),
            },
        )
}

pub(super) fn instruction() -> impl Strategy<Value = model::Instruction> {
    use model::Operation::{Kill, Pause, Restart, Resume, Signal, Start, Stop};
    let operation =
        proptest::sample::select(vec![Resume, Start, Restart, Stop, Kill, Pause, Signal(1), Signal(64)]);
    (any::<u64>(), operation, option::of(super::span()), option::of(super::slot()))
        .prop_map(|(number, operation, grace, slot)| model::Instruction { number, operation, grace, slot })
}

pub(super) fn scripts() -> impl Strategy<Value = ScriptRuns> {
    let state = prop_oneof![Just(ScriptState::Started), Just(ScriptState::Succeeded)];
    (any::<u64>(), number(), proptest::collection::btree_map(slot(), state, 0..3)).prop_map(
        |(generation, revision, slots)| ScriptRuns {
            generation: Generation(generation),
            revision,
            slots,
            succeeded_at: generation.checked_sub(1).map(model::Timestamp),
        },
    )
}

fn rollout() -> impl Strategy<Value = Rollout> {
    let phase = prop_oneof![
        Just(RolloutPhase::Progressing),
        time().prop_map(|at| RolloutPhase::Completed { at }),
        (number(), text()).prop_map(|(back_to, reason)| RolloutPhase::RollingBack { back_to, reason }),
        (number(), text(), time()).prop_map(|(back_to, reason, at)| RolloutPhase::RolledBack {
            back_to,
            reason,
            at
        }),
        (text(), time()).prop_map(|(reason, at)| RolloutPhase::Paused {
            reason,
            at,
            cause: model::PauseCause::ErrorRate
        }),
    ];
    (
        any::<u64>(),
        option::of(number()),
        number(),
        time(),
        time(),
        any::<u32>(),
        phase,
        awaited_run(),
        super::stage(),
    )
        .prop_map(
            |(generation, from, to, started_at, progressed_at, available, phase, awaited_run, stage)| {
                Rollout {
                    generation: Generation(generation),
                    from,
                    to,
                    started_at,
                    progressed_at,
                    available,
                    phase,
                    awaited_run,
                    stage,
                }
            },
        )
}

pub(crate) fn author() -> impl Strategy<Value = model::Author> {
    (text(), option::of(job_identity()), any::<bool>()).prop_map(|(name, job, is_ci)| model::Author {
        name,
        job,
        is_ci,
        commit: None,
    })
}

fn job_identity() -> impl Strategy<Value = model::JobIdentity> {
    (text(), text(), text(), text()).prop_map(|(issuer, repository, commit, job)| model::JobIdentity {
        issuer,
        repository,
        commit,
        job,
    })
}

pub(crate) fn revision() -> impl Strategy<Value = Revision> {
    let status = prop_oneof![
        Just(RevisionStatus::Untried),
        Just(RevisionStatus::Stable),
        text().prop_map(|reason| RevisionStatus::Failed { reason }),
    ];
    let deploy = (author(), time()).prop_map(|(author, at)| model::Deploy { author, at });
    (number(), hash(), template(), any::<u64>(), time(), status, proptest::collection::vec(deploy, 0..3))
        .prop_map(|(number, hash, template, generation, created_at, status, deploys)| Revision {
            is_taken_back: number.0 % 3 == 0,
            exposure: (number.0 % 2 == 0).then(|| model::exposure::Exposure {
                routes: Vec::new(),
                allow_from: Some(Vec::new()),
                release: Some(number.0),
            }),
            deploys,
            number,
            hash,
            template: Arc::new(template),
            generation: Generation(generation),
            created_at,
            status,
        })
}

pub(crate) fn hash() -> impl Strategy<Value = RevisionHash> {
    any::<[u8; 32]>().prop_map(RevisionHash)
}

pub(crate) fn amount() -> impl Strategy<Value = Amount> {
    (cpu(), size()).prop_map(|(cpu, memory)| Amount { cpu, memory })
}

pub(crate) fn reported_spec() -> impl Strategy<Value = Arc<model::ReportedSpec>> {
    revision()
        .prop_map(|Revision { template, exposure, .. }| {
            let containers = template.containers().map(|container| container.name.clone()).collect();
            Arc::new(model::ReportedSpec { containers, ports: template.ports.clone(), exposure })
        })
        .boxed()
}

pub(crate) fn replica() -> impl Strategy<Value = Replica> {
    let placed = (
        option::of(node_id()),
        option::of(time()),
        copies(),
        option::of(run_number()),
        option::of(node_id()),
        option::of(amount()),
        option::of(reported_spec()),
    );
    (replica_id(), key(), slot(), number(), placed, desired(), time(), option::of(stop_reason())).prop_map(
        |(
            id,
            service,
            slot,
            revision,
            (node, placed_at, volumes, run, target, reserved, reported),
            desired,
            created_at,
            stop_reason,
        )| {
            Replica {
                id,
                service,
                slot,
                revision,
                node,
                desired,
                created_at,
                placed_at,
                volumes,
                stop_reason,
                run,
                target,
                reserved,
                reported,
            }
        },
    )
}

pub(crate) fn stop_reason() -> impl Strategy<Value = StopReason> {
    prop_oneof![
        Just(StopReason::ScaledDown { by: model::ScaledBy::User }),
        any::<bool>()
            .prop_map(|may_finish| StopReason::ScaledDown { by: model::ScaledBy::Load { may_finish } }),
        number().prop_map(|by| StopReason::Replaced { by }),
        text().prop_map(|reason| StopReason::Failed { reason }),
        Just(StopReason::Deleted),
        node_id().prop_map(|node| StopReason::NodeDown { node }),
        node_id().prop_map(|node| StopReason::NodeDrained { node }),
        node_id().prop_map(|node| StopReason::Misplaced { node }),
        Just(StopReason::Surplus),
        Just(StopReason::VolumesCopied),
    ]
}

pub(crate) fn subnet() -> impl Strategy<Value = Subnet> {
    (address(), 0u8..=32).prop_map(|(address, prefix)| Subnet::containing(address, prefix).unwrap())
}

pub(crate) fn address_range() -> impl Strategy<Value = AddressRange> {
    let ipv6 = (any::<[u8; 16]>(), 0u8..=128).prop_map(|(address, prefix)| {
        AddressRange::V6(Ipv6Subnet::containing(address.into(), prefix).unwrap())
    });
    prop_oneof![subnet().prop_map(AddressRange::V4), ipv6]
}

pub(crate) fn node_info() -> impl Strategy<Value = NodeInfo> {
    (node_id(), name(), map(), cpu(), size(), address(), option::of(subnet()), text(), super::platform())
        .prop_map(|(id, name, labels, cpu, memory, address, subnet, agent_version, platform)| NodeInfo {
            platform,
            id,
            name,
            labels,
            cpu,
            memory,
            address,
            subnet,
            agent_version,
            facts: Default::default(),
        })
}

pub(crate) fn node() -> impl Strategy<Value = Node> {
    let labels = btree_map("[a-z]{1,3}", option::of(text()), 0..3);
    let disk_failure = (disk(), time()).prop_map(|(disk, since)| model::DiskFailure { disk, since });
    let troubles = (option::of(time()), option::of(disk_failure), option::of(reboot()), reboot_record());
    let ssh = option::of(text());
    (node_info(), option::of(subnet()), labels, scheduling(), troubles, ssh, time(), any::<u64>()).prop_map(
        |(info, subnet, labels, scheduling, troubles, ssh_address, registered_at, version)| Node {
            ssh_address,
            info,
            subnet,
            labels,
            scheduling,
            down_since: troubles.0,
            disk_failure: troubles.1,
            reboot: troubles.2,
            reboot_record: troubles.3,
            registered_at,
            version: Version(version),
        },
    )
}

pub(crate) fn disk() -> impl Strategy<Value = model::Disk> {
    prop_oneof![Just(model::Disk::Own), Just(model::Disk::Volumes), Just(model::Disk::Both)]
}

pub(crate) fn reboot() -> impl Strategy<Value = model::Reboot> {
    prop_oneof![time().prop_map(|since| model::Reboot::Due { since }), Just(model::Reboot::Over)]
}

pub(crate) fn reboot_record() -> impl Strategy<Value = model::RebootRecord> {
    let request = (text(), time()).prop_map(|(boot_id, at)| model::RebootRequest { boot_id, at });
    let cordon = option::of(text()).prop_map(|reason| model::ReplacedCordon { reason });
    (option::of(request), option::of(cordon))
        .prop_map(|(request, cordon)| model::RebootRecord { request, cordon })
}

fn scheduling() -> impl Strategy<Value = Scheduling> {
    prop_oneof![
        Just(Scheduling::Open),
        (time(), option::of(text())).prop_map(|(since, reason)| Scheduling::Cordoned { since, reason }),
        (time(), option::of(time()), option::of(text())).prop_map(|(since, deadline, reason)| {
            Scheduling::Draining { moves_volumes: deadline.is_some(), since, deadline, reason }
        }),
    ]
}

pub(crate) fn settings() -> impl Strategy<Value = Settings> {
    let range = (address(), 8..=ReplicaRange::NODE_PREFIX).prop_map(|(address, prefix)| {
        ReplicaRange::new(Subnet::containing(address, prefix).unwrap()).unwrap()
    });
    (span(), span(), range).prop_map(|(node_lost_after, longest_lease, replica_range)| Settings {
        node_lost_after,
        longest_lease,
        replica_range,
    })
}

pub(crate) fn member() -> impl Strategy<Value = Member> {
    let part = prop_oneof![Just(MemberPart::Voter), Just(MemberPart::Learner), Just(MemberPart::Removed)];
    (any::<u64>(), name(), text(), part, time()).prop_map(|(id, name, address, part, since)| Member {
        id: MemberId(id),
        name,
        address,
        part,
        since,
        other_addresses: Default::default(),
    })
}

pub(crate) fn trust() -> impl Strategy<Value = ClusterTrust> {
    let hosts = btree_map(any::<u64>().prop_map(NodeId), host_trust(), 0..3);
    (text(), text(), option::of(text()), hosts).prop_map(|(bundle, authority, next, hosts)| ClusterTrust {
        bundle,
        authority: SecretText(authority),
        next_authority: next.map(SecretText),
        hosts,
    })
}

pub(crate) fn host_trust() -> impl Strategy<Value = HostTrust> {
    let pin = option::of(any::<[u8; 32]>().prop_map(Pin));
    (any::<u64>(), pin).prop_map(|(generation, signed_by)| HostTrust { generation, signed_by })
}

pub(crate) fn join_token() -> impl Strategy<Value = JoinToken> {
    let role = prop_oneof![Just(HostRole::Server), Just(HostRole::Agent)];
    let uses = option::of(any::<u32>())
        .prop_map(|left| left.map_or(RemainingUses::Unlimited, RemainingUses::Limited));
    (any::<u64>(), any::<[u8; 32]>(), role, option::of(time()), uses).prop_map(
        |(id, secret, role, expires_at, uses)| JoinToken {
            id: TokenId(id),
            secret: SecretHash(secret),
            role,
            expires_at,
            uses,
        },
    )
}

pub(crate) fn access_token() -> impl Strategy<Value = AccessToken> {
    let role = proptest::sample::select(&AccessRole::ALL[..]);
    let pattern = prop_oneof![
        name().prop_map(model::NamespacePattern::Exact),
        name().prop_map(model::NamespacePattern::Below)
    ];
    let scope = option::of(btree_set(pattern, 0..3)).prop_map(|names| match names {
        None => Scope::Everywhere,
        Some(names) => Scope::Namespaces(names.into_iter().collect()),
    });
    (
        any::<u64>(),
        any::<[u8; 32]>(),
        name(),
        vec((role, scope).prop_map(|(role, scope)| RoleBinding { role, scope }), 1..4),
        option::of(time()),
        time(),
        option::of(job_identity()),
        option::of(text()),
        option::of((super::oidc::person(), vec(name(), 0..3))).boxed(),
        option::of(super::oidc::person()),
    )
        .prop_map(
            |(id, secret, name, bindings, expires_at, created_at, job, ssh_key, login, created_by)| {
                AccessToken {
                    login: login.map(|(person, rules)| model::PersonLogin { person, rules }),
                    created_by,
                    job,
                    ssh_key,
                    id: TokenId(id),
                    secret: SecretHash(secret),
                    name,
                    roles: model::Roles::sum(bindings).unwrap(),
                    expires_at,
                    created_at,
                }
            },
        )
}

pub(crate) fn registry_login() -> impl Strategy<Value = RegistryLogin> {
    (name(), text(), text(), text()).prop_map(|(namespace, registry, username, password)| RegistryLogin {
        namespace,
        registry,
        username,
        password: SecretText(password),
    })
}

pub(crate) fn event() -> impl Strategy<Value = Event> {
    (time(), option::of(key()), prop_oneof![rollout_event(), replica_event()])
        .prop_map(|(at, service, kind)| Event { at, service, kind })
}

fn rollout_event() -> impl Strategy<Value = EventKind> {
    prop_oneof![
        (text(), proptest::option::of(slot())).prop_map(|(change, slot)| EventKind::Applied { change, slot }),
        Just(EventKind::Deleted),
        (option::of(number()), number()).prop_map(|(from, to)| EventKind::RolloutStarted { from, to }),
        number().prop_map(|to| EventKind::RolloutCompleted { to }),
        (number(), number(), text()).prop_map(|(from, back_to, reason)| EventKind::RollbackStarted {
            from,
            back_to,
            reason
        }),
        number().prop_map(|back_to| EventKind::RollbackCompleted { back_to }),
        (number(), text()).prop_map(|(to, reason)| EventKind::RolloutPaused { to, reason }),
    ]
}

fn replica_event() -> impl Strategy<Value = EventKind> {
    prop_oneof![
        (replica_id(), slot(), node_id()).prop_map(|(replica, slot, node)| EventKind::ReplicaPlaced {
            replica,
            slot,
            node
        }),
        (slot(), unplaceable()).prop_map(|(slot, reason)| EventKind::ReplicaUnplaceable { slot, reason }),
        (replica_id(), slot(), text()).prop_map(|(replica, slot, reason)| EventKind::ReplicaStopping {
            replica,
            slot,
            reason
        }),
        (replica_id(), slot(), text()).prop_map(|(replica, slot, reason)| EventKind::ReplicaFailed {
            replica,
            slot,
            reason
        }),
        (replica_id(), slot(), name(), exit(), any::<u32>(), option::of(stop())).prop_map(
            |(replica, slot, container, exit, restarts, stop)| EventKind::ContainerExited {
                replica,
                slot,
                container,
                exit,
                restarts,
                stop,
            }
        ),
        (node_id(), name()).prop_map(|(node, name)| EventKind::NodeRegistered { node, name }),
        (node_id(), name(), text()).prop_map(|(node, name, change)| EventKind::NodeChanged {
            node,
            name,
            change
        }),
        text().prop_map(|change| EventKind::SettingsChanged { change }),
        (text(), text(), text(), any::<bool>()).prop_map(|(id, title, detail, lasts)| {
            EventKind::Problem { id, severity: lasts.then_some(model::Severity::Warning), title, detail }
        }),
        (slot(), text()).prop_map(|(slot, reason)| EventKind::Repaired { slot, reason }),
        (slot(), text()).prop_map(|(slot, text)| EventKind::ReplicaWarning { slot, text }),
    ]
}

fn unplaceable() -> impl Strategy<Value = Unplaceable> {
    let lacking = btree_map("[a-z]{1,3}=[a-z]{1,3}", any::<u32>(), 0..3);
    let refused = btree_map(text(), any::<u32>(), 0..3);
    let volumes = vec((text(), text()).prop_map(|(volume, node)| BoundVolume { volume, node }), 0..3);
    (any::<[u32; 8]>(), lacking, (refused, volumes, option::of(text())), cpu(), size(), cpu(), size())
        .prop_map(
            |(
                [
                    nodes,
                    not_ready,
                    cordoned,
                    too_old,
                    too_little_cpu,
                    too_little_memory,
                    no_image,
                    no_address,
                ],
                lacking,
                (refused, volumes, volume_conflict),
                wants_cpu,
                wants_memory,
                free,
                most_free,
            )| {
                Unplaceable {
                    volumes,
                    volume_conflict,
                    other_platform: refused.keys().map(|text| (text.clone(), too_old)).collect(),
                    excluded: refused.keys().map(|rule| (rule.clone(), nodes)).collect(),
                    nodes,
                    not_ready,
                    cordoned,
                    lacking,
                    too_old,
                    too_little_cpu,
                    too_little_memory,
                    wants_cpu,
                    wants_memory,
                    most_free_cpu: free,
                    most_free_memory: most_free,
                    no_image,
                    no_address,
                    refused,
                }
            },
        )
}

pub(crate) fn waiting_on() -> impl Strategy<Value = WaitingOn> {
    prop_oneof![
        (slot(), unplaceable()).prop_map(|(slot, reason)| WaitingOn::Placement { slot, reason }),
        (slot(), node_id(), option::of(text())).prop_map(|(slot, node, message)| WaitingOn::Preparation {
            slot,
            node,
            message
        }),
        (slot(), time(), time(), option::of(text())).prop_map(|(slot, since, deadline, message)| {
            WaitingOn::Readiness { slot, since, deadline, message }
        }),
        (slot(), time()).prop_map(|(slot, until)| WaitingOn::MinReady { slot, until }),
        (slot(), number()).prop_map(|(slot, revision)| WaitingOn::Stop { slot, revision }),
        any::<(u32, u32)>().prop_map(|(ready, must_be)| WaitingOn::Availability { ready, must_be }),
        (slot(), node_id()).prop_map(|(slot, node)| WaitingOn::Node { slot, node }),
        text().prop_map(|reason| WaitingOn::Decision { reason }),
        text().prop_map(|state| WaitingOn::Run { state }),
        name().prop_map(|service| WaitingOn::Dependency { service }),
        (slot(), text()).prop_map(|(slot, state)| WaitingOn::Transfer { slot, state }),
        text().prop_map(|state| WaitingOn::Stage { state }),
        (text(), text()).prop_map(|(node, reason)| WaitingOn::SkippedNode { node, reason }),
        (slot(), node_id(), time()).prop_map(|(slot, node, until)| WaitingOn::NodeReturn {
            slot,
            node,
            until
        }),
        (slot(), node_id(), time()).prop_map(|(slot, node, until)| WaitingOn::Lease { slot, node, until }),
    ]
}

/// Lists objects in the order of their keys, because the last of two services with the same published port wins.
pub(crate) fn state() -> impl Strategy<Value = State> {
    let revisions = vec((key(), revision()), 0..3);
    (
        any::<u64>(),
        vec(service(), 0..3),
        revisions,
        vec(replica(), 0..4),
        vec(node(), 0..3),
        vec((node_id(), time()), 0..3),
        settings(),
        vec(event(), 0..4),
        (
            vec(member(), 0..3),
            option::of(trust()),
            vec(join_token(), 0..3),
            (
                vec(access_token(), 0..3),
                vec(registry_login(), 0..3),
                vec(super::oidc::rule(), 0..3).boxed(),
                vec(super::oidc::issuer(), 0..3).boxed(),
                vec(super::receiver::receiver(), 0..3).boxed(),
            ),
            level(),
            option::of(time()),
            (
                image_names(),
                vec(pushed_image(), 0..3),
                vec(value_set(), 0..3),
                vec(content(), 0..3),
                vec(namespace(), 0..3),
            ),
            (vec(volume(), 0..3), vec(transfer(), 0..3), vec(copy(), 0..3)),
        ),
    )
        .prop_map(
            |(version, services, revisions, replicas, nodes, removed_nodes, settings, events, hosts)| {
                let (members, trust, join_tokens, users, level, decided_at, images, volumes) = hosts;
                let (volumes, transfers, unwanted_copies) = volumes;
                let (image_names, pushed_images, value_sets, contents, namespaces) = images;
                let (access_tokens, registry_logins, oidc_rules, oidc_issuers, receivers) = users;
                let image_names = image_names.into_iter().collect();
                let services: BTreeMap<_, _> = services.into_iter().map(|s| (s.key.clone(), s)).collect();
                let replicas: BTreeMap<_, _> = replicas.into_iter().map(|r| (r.id, r)).collect();
                let (services, replicas) =
                    (services.into_values().collect(), replicas.into_values().collect());
                let objects = Objects {
                    services,
                    revisions,
                    replicas,
                    nodes,
                    removed_nodes,
                    settings,
                    events,
                    members,
                    trust,
                    join_tokens,
                    access_tokens,
                    registry_logins,
                    oidc_rules,
                    oidc_issuers,
                    receivers,
                    level,
                    image_names,
                    pushed_images,
                    value_sets,
                    contents,
                    namespaces,
                    volumes,
                    transfers,
                    unwanted_copies,
                    decided_at,
                    // States that commands have reached cover the settings of proxies and the certificates.
                    ..Objects::default()
                };
                State::restore(Version(version), objects)
            },
        )
}
