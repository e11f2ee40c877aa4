//! The values in the golden files. Together they set every existing field.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::Ipv4Addr,
    sync::Arc,
};

use model::*;
use store::{
    Apply, Command, Objects, PushChange, PutNamespace, PutValueSet, ReplicaPlacement, State, Step,
    TrustChange,
};

use super::templates::{plain_template, spec, template};

pub(crate) const AT: Timestamp = Timestamp(1_790_000_000_000);
const REPLICA: ReplicaId = ReplicaId(0x0123_4567_89ab_cdef);
pub(crate) const NODE: NodeId = NodeId(0xfedc_ba98_7654_3210);
const HASH: RevisionHash = RevisionHash([0xab; 32]);

pub(crate) fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

pub(crate) fn key() -> ServiceKey {
    ServiceKey { namespace: name("shop"), name: name("web") }
}

pub(crate) fn slot(number: u32) -> Slot {
    Slot::new(number).unwrap()
}

pub(crate) fn map(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    pairs.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect()
}

fn exit(cause: ExitCause) -> Exit {
    Exit { cause, at: AT, ran_for: Millis(12_345) }
}

fn node_info() -> NodeInfo {
    NodeInfo {
        id: NODE,
        name: name("node-1"),
        labels: map(&[("zone", "a")]),
        cpu: MilliCpu(3_500),
        memory: Bytes(7 << 30),
        address: Ipv4Addr::new(10, 0, 0, 1),
        subnet: None,
        agent_version: "0.1.0".into(),
        platform: model::Platform::default(),
        facts: Default::default(),
    }
}

fn events() -> Vec<Event> {
    let (to, from, reason) = (RevisionNumber(2), RevisionNumber(1), String::from("slot 1: exit code 1"));
    let unplaceable = Unplaceable {
        nodes: 3,
        not_ready: 1,
        too_little_cpu: 1,
        too_little_memory: 2,
        wants_cpu: MilliCpu(250),
        wants_memory: Bytes(64 << 20),
        most_free_cpu: MilliCpu(100),
        most_free_memory: Bytes(1 << 20),
        ..Unplaceable::default()
    };
    let exited = |cause| EventKind::ContainerExited {
        replica: REPLICA,
        slot: slot(1),
        container: name("main"),
        exit: exit(cause),
        restarts: 2,
        stop: None,
    };
    let kinds = vec![
        EventKind::Applied { change: "created".into(), slot: None },
        EventKind::Deleted,
        EventKind::RolloutStarted { from: Some(from), to },
        EventKind::RolloutStarted { from: None, to: from },
        EventKind::RolloutCompleted { to },
        EventKind::RollbackStarted { from: to, back_to: from, reason: reason.clone() },
        EventKind::RollbackCompleted { back_to: from },
        EventKind::RolloutPaused { to, reason: reason.clone() },
        EventKind::ReplicaPlaced { replica: REPLICA, slot: slot(1), node: NODE },
        EventKind::ReplicaUnplaceable { slot: slot(3), reason: unplaceable },
        EventKind::ReplicaStopping { replica: REPLICA, slot: slot(1), reason: "scaled down".into() },
        EventKind::ReplicaFailed { replica: REPLICA, slot: slot(1), reason },
        exited(ExitCause::Code(137)),
        exited(ExitCause::Signal(9)),
        exited(ExitCause::OutOfMemory { limit: Bytes(64 << 20), peak: Bytes(63 << 20) }),
        exited(ExitCause::ProbeFailed { probe: "liveness".into(), detail: "status 500".into() }),
        exited(ExitCause::NotStarted { reason: "no such file".into() }),
        exited(ExitCause::Unknown),
    ];
    let of_service = kinds.into_iter().map(|kind| Event { at: AT, service: Some(key()), kind });
    let registered = EventKind::NodeRegistered { node: NODE, name: name("node-1") };
    of_service.chain([Event { at: AT, service: None, kind: registered }]).collect()
}

fn stop_reasons() -> [StopReason; 4] {
    [
        StopReason::ScaledDown { by: model::ScaledBy::User },
        StopReason::Replaced { by: RevisionNumber(2) },
        StopReason::Failed { reason: "exit code 1".into() },
        StopReason::Deleted,
    ]
}

fn steps() -> Vec<Step> {
    let create = |desired| Step::Create { id: REPLICA, slot: slot(2), revision: RevisionNumber(2), desired };
    let mut steps = vec![
        create(Desired::Prepared),
        create(Desired::Running),
        Step::Start { id: REPLICA },
        Step::Forget { id: REPLICA },
        Step::Progressed { available: 2 },
        Step::Complete,
        Step::RollBack { back_to: RevisionNumber(1), reason: "exit code 1".into() },
        Step::RolledBack,
        Step::Pause { reason: "nothing to go back to".into(), cause: model::PauseCause::Failure },
        Step::Remove,
    ];
    steps.extend(stop_reasons().map(|reason| Step::Stop { id: REPLICA, reason }));
    steps
}

pub(crate) fn commands() -> Vec<(&'static str, Command)> {
    let (service, at) = (key(), AT);
    let apply = Apply {
        service: key(),
        labels: map(&[("team", "shop"), ("app", "web")]),
        annotations: map(&[("note", "grüße")]),
        spec: spec(),
        hash: HASH,
        expects: Some(Version(0)),
        schedule_from: None,
        stays_stopped: false,
        keeps_exposure: false,
        author: None,
        at,
        release: None,
    };
    let apply_with_rules =
        Apply { spec: ServiceSpec { allow_from: Some(rules()), ..spec() }, ..apply.clone() };
    vec![
        ("apply", Command::Apply(apply)),
        ("delete", Command::Delete { service: service.clone(), at }),
        ("scale", Command::Scale { service: service.clone(), replicas: 0, at }),
        ("raise", Command::Raise { to: FeatureLevel(2) }),
        ("name-images", Command::NameImages { names: image_names().into_iter().collect() }),
        ("push-image", Command::PushImage(PushChange::Put(pushed_image()))),
        ("remove-pushed-image", Command::PushImage(remove_pushed_image())),
        (
            "undo",
            Command::Undo {
                service: service.clone(),
                to: RevisionNumber(1),
                author: None,
                at,
                skips_run: false,
                with_secrets: None,
            },
        ),
        ("register", Command::Register { info: node_info(), at }),
        ("place", Command::Place { placements: vec![ReplicaPlacement { replica: REPLICA, node: NODE }], at }),
        ("progress", Command::Progress { service, based_on: Version(41), steps: steps(), at }),
        ("record", Command::Record { events: events() }),
        ("record-refused", Command::Record { events: vec![refused()] }),
        ("put-member", Command::PutMember { member: member() }),
        ("found", Command::Trust(TrustChange::Bootstrap { trust: trust(), tokens: vec![join_token()] })),
        (
            "put-join-token",
            Command::Trust(TrustChange::PutJoinToken { token: join_token(), replaces: Some(join_token()) }),
        ),
        ("put-access-token", Command::Trust(TrustChange::PutAccessToken { token: access_token() })),
        ("remove-access-token", Command::Trust(TrustChange::RemoveAccessToken { id: TokenId(6) })),
        (
            "rotate",
            Command::Trust(TrustChange::Rotate { trust: rotating_trust(), replaces: "a bundle".into() }),
        ),
        ("believe", Command::Trust(TrustChange::ReportHost { host: NodeId(8), trust: host_trust() })),
        ("put-registry-login", Command::Trust(TrustChange::PutRegistryLogin { login: registry_login() })),
        (
            "remove-registry-login",
            Command::Trust(TrustChange::RemoveRegistryLogin {
                namespace: name("shop"),
                registry: "ghcr.io".into(),
            }),
        ),
        ("put-value-set", Command::PutValueSet(put_value_set(Some(content().values)))),
        ("relabel-value-set", Command::PutValueSet(put_value_set(None))),
        ("delete-value-set", Command::DeleteValueSet { set: content().set, at }),
        ("apply-allow-from", Command::Apply(apply_with_rules)),
        ("put-namespace", Command::PutNamespace(put_namespace())),
        ("delete-namespace", Command::DeleteNamespace { name: name("shop"), at }),
        ("remove-join-token", Command::Trust(TrustChange::RemoveJoinToken { id: TokenId(5) })),
    ]
}

/// A rule of each kind.
fn rules() -> Vec<AllowRule> {
    let named =
        |namespace: Option<&str>| Source::Service { namespace: namespace.map(name), name: name("web") };
    let range = "10.0.0.0/8".parse().unwrap();
    let sources =
        [named(None), named(Some("front")), Source::Namespace(name("ops")), Source::Addresses(range)];
    let ports = vec![probe::ProbePort::Number(5432), probe::ProbePort::Named(name("http"))];
    let rules = sources.into_iter().map(|from| AllowRule { from, ports: ports.clone() });
    rules.chain([AllowRule { from: named(None), ports: Vec::new() }]).collect()
}

fn put_namespace() -> PutNamespace {
    let (labels, annotations) = (map(&[("team", "shop")]), map(&[("note", "closed by default")]));
    PutNamespace {
        name: name("shop"),
        labels,
        annotations,
        allow_from: Some(Vec::new()),
        domains: None,
        allowance: model::Allowance::default(),
        at: AT,
    }
}

pub(crate) fn state_with_namespaces() -> State {
    let PutNamespace { name, labels, annotations, .. } = put_namespace();
    let version = Version(41);
    let (created_at, changed_at) = (AT, AT);
    let allow_from = Some(rules());
    let closed = Namespace {
        name,
        labels,
        annotations,
        allow_from,
        domains: None,
        allowance: model::Allowance::default(),
        version,
        created_at,
        changed_at,
    };
    let open = Namespace { name: self::name("test"), allow_from: None, ..closed.clone() };
    let objects = Objects { level: FeatureLevel(11), namespaces: vec![closed, open], ..Objects::default() };
    State::restore(Version(42), objects)
}

fn content() -> Content {
    let (kind, namespace) = (ValueSetKind::Secret, name("shop"));
    let values = [("password".to_owned(), "hunter2".into()), ("salt".to_owned(), vec![0, 255].into())].into();
    Content {
        id: ContentId(0x0123_4567_89ab_cdef),
        set: ValueSetKey { kind, namespace, name: name("db") },
        values,
        created_at: AT,
    }
}

fn put_value_set(values: Option<Values>) -> PutValueSet {
    let Content { id, set, .. } = content();
    let (labels, annotations) = (map(&[("app", "shop")]), map(&[("note", "rotate yearly")]));
    PutValueSet { key: set, labels, annotations, content: id, values, at: AT }
}

pub(crate) fn state_with_value_sets() -> State {
    let PutValueSet { key, labels, annotations, content: id, .. } = put_value_set(None);
    let version = Version(41);
    let set = ValueSet { key, labels, annotations, content: id, version, created_at: AT, changed_at: AT };
    let unnamed = ValueSetKey { kind: ValueSetKind::Config, namespace: name("shop"), name: name("banner") };
    let values = [(String::new(), "hello".into())].into();
    let earlier = Content { id: ContentId(7), set: unnamed, values, created_at: AT };
    let (value_sets, contents) = (vec![set], vec![content(), earlier]);
    let objects = Objects { level: FeatureLevel(10), value_sets, contents, ..Objects::default() };
    State::restore(Version(42), objects)
}

/// The reasons for an unschedulable replica that feature level 3 added.
fn refused() -> Event {
    let refused = BTreeMap::from([("no such host path".to_owned(), 2)]);
    let reason = Unplaceable { nodes: 3, no_image: 1, refused, ..Unplaceable::default() };
    Event { at: AT, service: Some(key()), kind: EventKind::ReplicaUnplaceable { slot: slot(3), reason } }
}

fn service(service: &str, phase: RolloutPhase) -> Service {
    Service {
        key: ServiceKey { name: name(service), ..key() },
        labels: map(&[("app", service)]),
        annotations: BTreeMap::new(),
        spec: ServiceSpec { template: plain_template().into(), ..spec() }.into(),
        generation: Generation(3),
        version: Version(41),
        created_at: AT,
        revision: RevisionNumber(2),
        rollout: Rollout {
            generation: Generation(3),
            from: Some(RevisionNumber(1)),
            to: RevisionNumber(2),
            started_at: AT,
            progressed_at: AT + Millis(5_000),
            available: 1,
            phase,
            awaited_run: None,
            stage: None,
        },
        deleting_since: None,
        virtual_address: None,
        runs: Default::default(),
        maintenance: None,
        scaled: None,
        instruction: Default::default(),
        resumes: false,
        scripts: None,
        last_release: None,
        replaced_exposure: None,
        killed: None,
    }
}

fn services() -> Vec<Service> {
    let (back_to, reason, at) = (RevisionNumber(1), String::from("exit code 1"), AT);
    let deleted = service("gone", RolloutPhase::Completed { at });
    vec![
        Service { deleting_since: Some(AT), ..deleted },
        service("api", RolloutPhase::Progressing),
        service("db", RolloutPhase::RollingBack { back_to, reason: reason.clone() }),
        service("mail", RolloutPhase::RolledBack { back_to, reason: reason.clone(), at }),
        service("web", RolloutPhase::Paused { reason, at, cause: model::PauseCause::Failure }),
    ]
}

fn revision(number: u64, status: RevisionStatus) -> (ServiceKey, Revision) {
    let template = Arc::new(if number == 1 { template() } else { plain_template() });
    let generation = Generation(number);
    let number = RevisionNumber(number);
    (
        key(),
        Revision {
            exposure: None,
            is_taken_back: false,
            number,
            hash: HASH,
            template,
            generation,
            created_at: AT,
            status,
            deploys: Vec::new(),
        },
    )
}

fn replicas() -> Vec<Replica> {
    let waiting = Replica {
        id: ReplicaId(1),
        service: key(),
        slot: slot(1),
        revision: RevisionNumber(2),
        node: None,
        desired: Desired::Prepared,
        created_at: AT,
        placed_at: None,
        stop_reason: None,
        reserved: None,
        reported: None,
        volumes: Default::default(),
        run: None,
        target: None,
    };
    let placed = Replica { node: Some(NODE), placed_at: Some(AT), ..waiting.clone() };
    let running = Replica { id: ReplicaId(2), slot: slot(2), desired: Desired::Running, ..placed.clone() };
    let stopping = stop_reasons().map(Some).into_iter().zip(10..).map(|(stop_reason, id)| Replica {
        id: ReplicaId(id),
        desired: Desired::Stopped,
        stop_reason,
        ..placed.clone()
    });
    [waiting, running].into_iter().chain(stopping).collect()
}

pub(crate) fn state() -> State {
    let revisions = [
        revision(1, RevisionStatus::Stable),
        revision(2, RevisionStatus::Failed { reason: "exit code 1".into() }),
        revision(3, RevisionStatus::Untried),
    ];
    let objects = Objects {
        services: services().into_iter().collect(),
        revisions: revisions.into_iter().collect(),
        replicas: replicas(),
        nodes: vec![Node::new(node_info(), AT, Version(7))],
        events: events(),
        ..Objects::default()
    };
    State::restore(Version(42), objects)
}

fn member() -> Member {
    let (id, part) = (MemberId(77), MemberPart::Learner);
    Member {
        id,
        name: name("server-2"),
        address: "192.0.2.2:7410".into(),
        part,
        since: AT,
        other_addresses: Default::default(),
    }
}

fn trust() -> ClusterTrust {
    ClusterTrust {
        bundle: "a bundle".into(),
        authority: SecretText("an authority".into()),
        next_authority: None,
        hosts: BTreeMap::new(),
    }
}

fn rotating_trust() -> ClusterTrust {
    ClusterTrust {
        bundle: "the next bundle".into(),
        next_authority: Some(SecretText("the next authority".into())),
        hosts: BTreeMap::from([
            (NodeId(8), host_trust()),
            (NodeId(9), HostTrust { signed_by: None, ..host_trust() }),
        ]),
        ..trust()
    }
}

fn host_trust() -> HostTrust {
    HostTrust { generation: 2, signed_by: Some(Pin([7; 32])) }
}

fn join_token() -> JoinToken {
    let (secret, role, uses) = (SecretHash([7; 32]), HostRole::Agent, RemainingUses::Limited(3));
    JoinToken { id: TokenId(5), secret, role, expires_at: Some(AT), uses }
}

fn registry_login() -> RegistryLogin {
    let (registry, username) = ("ghcr.io".to_owned(), "shop-bot".to_owned());
    RegistryLogin { namespace: name("shop"), registry, username, password: SecretText("a password".into()) }
}

fn access_token() -> AccessToken {
    let scope = Scope::Namespaces([name("shop"), name("warehouse")].into());
    AccessToken {
        id: TokenId(6),
        secret: SecretHash([8; 32]),
        name: name("ci"),
        roles: RoleBinding { role: AccessRole::Deployer, scope }.into(),
        expires_at: Some(AT),
        created_at: AT,
        job: None,
        ssh_key: None,
        login: None,
        created_by: None,
    }
}

/// Access tokens have a golden file of their own, because snapshots from before they existed must stay readable.
pub(crate) fn state_with_access() -> State {
    let everywhere = RoleBinding { role: AccessRole::Admin, scope: Scope::Everywhere };
    let admin = AccessToken {
        id: TokenId(7),
        name: name("alice"),
        roles: everywhere.into(),
        expires_at: None,
        ..access_token()
    };
    let objects = Objects { access_tokens: vec![access_token(), admin], ..Objects::default() };
    State::restore(Version(42), objects)
}

/// The CA and join tokens have a golden file of their own, because snapshots from before they existed must stay
/// readable.
pub(crate) fn state_with_trust() -> State {
    let objects = Objects { trust: Some(trust()), join_tokens: vec![join_token()], ..Objects::default() };
    State::restore(Version(42), objects)
}

/// A state with a feature level other than the first.
pub(crate) fn state_with_level() -> State {
    State::restore(Version(42), Objects { level: FeatureLevel(2), ..Objects::default() })
}

/// Two image names: one with the same image on all nodes, and one with different images.
fn image_names() -> Vec<(String, BTreeSet<Digest>)> {
    let digest = |byte| Digest::of_hash([byte; 32]);
    let same = ("busybox:latest".to_owned(), BTreeSet::from([digest(1)]));
    vec![same, ("registry.example/shop/web:7".to_owned(), BTreeSet::from([digest(2), digest(3)]))]
}

fn remove_pushed_image() -> PushChange {
    let PushedImage { name, digest, .. } = pushed_image();
    PushChange::Remove { name, digest }
}

fn pushed_image() -> PushedImage {
    PushedImage {
        inputs: None,
        name: PushedName::parse("shop/backend/web:v2").unwrap(),
        digest: Digest::of_hash([4; 32]),
        pushed_digest: Digest::of_hash([5; 32]),
        manifests: std::collections::BTreeMap::new(),
        size_bytes: 31_415_926,
        platforms: model::Platforms::default(),
        layers: std::collections::BTreeMap::new(),
        pushed_at: AT,
    }
}

pub(crate) fn state_with_pushed_images() -> State {
    let objects =
        Objects { level: FeatureLevel(6), pushed_images: vec![pushed_image()], ..Objects::default() };
    State::restore(Version(42), objects)
}

pub(crate) fn state_with_image_names() -> State {
    let objects = Objects { level: FeatureLevel(3), image_names: image_names(), ..Objects::default() };
    State::restore(Version(42), objects)
}

/// A state with the time of its last command.
pub(crate) fn state_with_time() -> State {
    State::restore(Version(42), Objects { decided_at: Some(AT), ..Objects::default() })
}

/// Members have a golden file of their own, because snapshots from before they existed must stay readable.
pub(crate) fn state_with_members() -> State {
    let removed = Member { id: MemberId(78), part: MemberPart::Removed, ..member() };
    let voter = Member { id: MemberId(79), part: MemberPart::Voter, ..member() };
    let members = vec![member(), removed, voter];
    State::restore(Version(42), Objects { members, ..Objects::default() })
}

pub(crate) fn assignments() -> Vec<Assignment> {
    let first = Assignment {
        replica: REPLICA,
        service: key(),
        slot: slot(1),
        revision: RevisionNumber(1),
        desired: Desired::Running,
        template: Arc::new(template()),
        volumes: Default::default(),
        is_stop_first: false,
        restriction: None,
        attempt: None,
        skips_scripts: false,
        is_finishing: false,
        keeps_files: false,
        guarded_volumes: Vec::new(),
        allows_socketcall: false,
        instruction: Default::default(),
        check_timing: Default::default(),
        initializes: false,
        initializes_until_listening: false,
    };
    let second = Assignment { replica: ReplicaId(2), slot: slot(2), ..first.clone() };
    let other =
        Assignment { template: Arc::new(plain_template()), revision: RevisionNumber(2), ..first.clone() };
    vec![first, second, other]
}
