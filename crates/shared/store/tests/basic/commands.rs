//! Results and rejections of commands.

use crate::support::{Speak, apply_of, create, key, service, spec, steps};
use model::{
    Desired, EventKind, FeatureLevel, Generation, ImagePolicy, NodeId, Protocol, ReplicaId, ReplicaRange,
    Revision, RevisionNumber, RevisionStatus, RolloutPhase, ServiceSpec, StopReason, Timestamp, Version,
};
use store::{Command, NodeChange, Outcome, Rejected, State, Step};

fn outcome(answer: crate::support::Answer) -> Outcome {
    answer.unwrap().0
}

fn revision(number: u64) -> RevisionNumber {
    RevisionNumber(number)
}

fn numbers(state: &State, name: &str) -> Vec<u64> {
    state.revisions(&key(name)).map(|kept| kept.number.0).collect()
}

fn status(state: &State, name: &str, number: u64) -> RevisionStatus {
    state.revision(&key(name), revision(number)).unwrap().status.clone()
}

#[test]
fn apply_creates_or_changes_a_service() {
    let mut state = State::default();
    assert_eq!(outcome(state.apply_spec("web", spec(1, 2, &[]))), Outcome::Created { revision: revision(1) });
    let created = service(&state, "web").clone();
    assert_eq!(
        outcome(state.apply_spec("web", spec(1, 2, &[]))),
        Outcome::Unchanged { revision: revision(1) }
    );
    assert_eq!(*service(&state, "web"), created, "the version stays as well");

    let scaled = Outcome::Changed { revision: revision(1), rollout: false };
    assert_eq!(outcome(state.apply_spec("web", spec(1, 3, &[]))), scaled);
    let renewed = Outcome::Changed { revision: revision(2), rollout: true };
    assert_eq!(outcome(state.apply_spec("web", spec(2, 3, &[]))), renewed);
    let web = service(&state, "web");
    assert_eq!((web.generation, web.version), (Generation(3), Version(4)));
    assert_eq!((web.rollout.from, web.rollout.to), (Some(revision(1)), revision(2)));

    // An earlier template restores its revision.
    let back = Outcome::Changed { revision: revision(1), rollout: true };
    assert_eq!(outcome(state.apply_spec("web", spec(1, 3, &[]))), back);
    assert_eq!(numbers(&state, "web"), [1, 2]);
}

#[test]
fn apply_stores_a_new_image_policy_from_its_feature_level_on() {
    let mut state = State::default();
    state.apply_spec("web", spec(1, 1, &[])).unwrap();
    let kept = ServiceSpec { image_policy: ImagePolicy::Keep, ..spec(1, 1, &[]) };
    let unchanged = Outcome::Unchanged { revision: revision(1) };
    assert_eq!(outcome(state.apply_spec("web", kept.clone())), unchanged);
    state.say(Command::Raise { to: FeatureLevel(9) }).unwrap();
    let changed = Outcome::Changed { revision: revision(1), rollout: false };
    assert_eq!(outcome(state.apply_spec("web", kept.clone())), changed);
    assert_eq!(service(&state, "web").spec, kept.into());
}

#[test]
fn apply_rejects_an_unexpected_version() {
    let mut state = State::default();
    let mut apply = apply_of("web", spec(1, 1, &[]));
    apply.expects = Some(Version(0));
    state.say(Command::Apply(apply.clone())).unwrap();
    let conflict = Rejected::Conflict { service: key("web"), is: Version(1), expected: Version(0) };
    assert_eq!(state.say(Command::Apply(apply.clone())), Err(conflict));
    apply.expects = Some(Version(1));
    apply.spec.replicas = 2;
    state.say(Command::Apply(apply)).unwrap();
}

#[test]
fn scaling_continues_rollouts_and_rollbacks() {
    let mut state = State::default();
    state.apply_spec("web", spec(1, 2, &[])).unwrap();
    steps(&mut state, "web", vec![Step::Complete]);
    state.apply_spec("web", spec(2, 2, &[])).unwrap();
    steps(&mut state, "web", vec![Step::Progressed { available: 1 }]);
    state.scale("web", 5).unwrap();
    let rollout = &service(&state, "web").rollout;
    assert_eq!((rollout.from, rollout.to, rollout.available), (Some(revision(1)), revision(2), 0));
    assert_eq!((rollout.generation, &rollout.phase), (Generation(3), &RolloutPhase::Progressing));

    // During a rollback, its target is scaled, and the rollback continues.
    steps(&mut state, "web", vec![Step::RollBack { back_to: revision(1), reason: "crash".to_owned() }]);
    state.scale("web", 4).unwrap();
    let web = service(&state, "web");
    assert_eq!((web.revision, web.rollout.to), (revision(1), revision(2)));
    assert!(matches!(web.rollout.phase, RolloutPhase::RollingBack { .. }));

    // Applying the target of the rollback replaces it with a normal rollout.
    state.apply_spec("web", spec(1, 4, &[])).unwrap();
    let rollout = &service(&state, "web").rollout;
    assert_eq!((rollout.to, &rollout.phase), (revision(1), &RolloutPhase::Progressing));

    assert_eq!(outcome(state.scale("web", 4)), Outcome::Unchanged { revision: revision(1) });
    assert_eq!(state.scale("api", 4), Err(Rejected::NoService(key("api"))));
}

#[test]
fn retried_rollouts_can_still_roll_back() {
    let mut state = State::default();
    state.apply_spec("web", spec(1, 2, &[])).unwrap();
    steps(&mut state, "web", vec![Step::Complete]);
    state.apply_spec("web", spec(2, 2, &[])).unwrap();
    steps(
        &mut state,
        "web",
        vec![Step::Pause { reason: "crash".to_owned(), cause: model::PauseCause::Failure }],
    );
    assert_eq!(status(&state, "web", 2), RevisionStatus::Failed { reason: "crash".to_owned() });
    state.apply_spec("web", spec(2, 3, &[])).unwrap();
    let rollout = &service(&state, "web").rollout;
    assert_eq!((rollout.from, rollout.to), (Some(revision(1)), revision(2)));
    assert_eq!(rollout.phase, RolloutPhase::Progressing);
}

#[test]
fn rollbacks_complete_after_a_pause() {
    let mut state = State::default();
    state.apply_spec("web", spec(1, 2, &[])).unwrap();
    steps(&mut state, "web", vec![Step::Complete]);
    assert_eq!(status(&state, "web", 1), RevisionStatus::Stable);
    state.apply_spec("web", spec(2, 2, &[])).unwrap();
    let crash = || "crash".to_owned();
    steps(&mut state, "web", vec![Step::RollBack { back_to: revision(1), reason: crash() }]);
    assert_eq!(service(&state, "web").revision, revision(1));
    steps(
        &mut state,
        "web",
        vec![Step::Pause { reason: "slow".to_owned(), cause: model::PauseCause::Failure }],
    );
    assert_eq!(status(&state, "web", 2), RevisionStatus::Failed { reason: crash() });
    assert_eq!(status(&state, "web", 1), RevisionStatus::Stable);
    steps(&mut state, "web", vec![Step::RolledBack]);
    let ended = RolloutPhase::RolledBack { back_to: revision(1), reason: crash(), at: Timestamp(9) };
    assert_eq!(service(&state, "web").rollout.phase, ended);
}

#[test]
fn rollouts_without_replicas_do_not_make_a_revision_stable() {
    let mut state = State::default();
    state.apply_spec("web", spec(1, 0, &[])).unwrap();
    steps(&mut state, "web", vec![Step::Complete]);
    assert!(matches!(service(&state, "web").rollout.phase, RolloutPhase::Completed { .. }));
    assert_eq!(status(&state, "web", 1), RevisionStatus::Untried);
}

#[test]
fn undo_restores_the_template_of_a_revision() {
    let mut state = State::default();
    state.apply_spec("web", spec(1, 2, &[])).unwrap();
    state.apply_spec("web", spec(2, 3, &[])).unwrap();
    let changed = Outcome::Changed { revision: revision(1), rollout: true };
    assert_eq!(outcome(state.undo("web", 1)), changed);
    assert_eq!(service(&state, "web").spec, spec(1, 3, &[]).into(), "the scale is not undone");
    assert_eq!(outcome(state.undo("web", 1)), Outcome::Unchanged { revision: revision(1) });
    let unknown = Rejected::NoRevision { service: key("web"), revision: revision(9) };
    assert_eq!(state.undo("web", 9), Err(unknown));
    assert_eq!(state.undo("api", 1), Err(Rejected::NoService(key("api"))));
}

#[test]
fn deleted_services_reject_changes_and_are_removed_completely() {
    let mut state = State::default();
    state.apply_spec("web", spec(1, 1, &[80])).unwrap();
    state.register(1);
    steps(&mut state, "web", vec![create(7, 1, 1)]);
    state.put(7, 1).unwrap();
    assert_eq!(outcome(state.delete("web")), Outcome::Deleted);
    assert_eq!(outcome(state.delete("web")), Outcome::Deleted, "it may be said twice");
    assert_eq!(state.apply_spec("web", spec(2, 1, &[])), Err(Rejected::Deleting(key("web"))));
    assert_eq!(state.undo("web", 1), Err(Rejected::Deleting(key("web"))));
    assert_eq!(state.scale("web", 2), Err(Rejected::Deleting(key("web"))));

    let stop = Step::Stop { id: ReplicaId(7), reason: StopReason::Deleted };
    steps(&mut state, "web", vec![stop]);
    let gone = steps(&mut state, "web", vec![Step::Forget { id: ReplicaId(7) }, Step::Remove]);
    assert!(gone.forgotten.contains(&ReplicaId(7)) && gone.nodes.contains(&NodeId(1)));
    assert_eq!(
        (state.services().count(), state.all_revisions().count(), state.replicas().count()),
        (0, 0, 0)
    );
    assert_eq!(state.replicas_on(NodeId(1)).count(), 0);
    assert_eq!(state.published_by(Protocol::Tcp, 80), None);
    assert_eq!(state.delete("web"), Err(Rejected::NoService(key("web"))));
    // A new service with the same name starts from the beginning.
    assert_eq!(outcome(state.apply_spec("web", spec(9, 1, &[]))), Outcome::Created { revision: revision(1) });
}

#[test]
fn rejects_ports_that_another_service_publishes() {
    let mut state = State::default();
    let taken = |port, by| {
        let (service, protocol) = (key(if by == "web" { "api" } else { "web" }), Protocol::Tcp);
        Err(Rejected::PortTaken { service, protocol, port, by: Some(key(by)) })
    };
    state.apply_spec("web", spec(1, 1, &[80, 443])).unwrap();
    assert_eq!(state.apply_spec("api", spec(1, 1, &[443])), taken(443, "web"));
    assert!(state.service(&key("api")).is_none(), "what is refused leaves nothing behind");
    steps(&mut state, "web", vec![Step::Complete]);

    // Revision 2 does not publish 443, but the port stays reserved while a rollback to revision 1 is possible.
    state.apply_spec("web", spec(2, 1, &[80])).unwrap();
    assert_eq!(state.apply_spec("api", spec(1, 1, &[443])), taken(443, "web"));
    steps(&mut state, "web", vec![Step::Complete]);
    state.apply_spec("api", spec(1, 1, &[443])).unwrap();
    assert_eq!(state.undo("web", 1), taken(443, "api"));
    assert!(!state.may_run(&key("web"), revision(1)));
    assert!(state.may_run(&key("web"), revision(2)));
}

#[test]
fn rejects_ranges_that_overlap_those_of_another_service_on_any_address() {
    let range = |first, count, address: Option<[u8; 4]>| {
        let mut spec = spec(1, 1, &[first]);
        (spec.template.ports[0].count, spec.template.ports[0].address) = (count, address.map(Into::into));
        spec
    };
    for (first, count, taken) in [(90, 10, None), (90, 11, Some(100)), (109, 5, Some(109)), (110, 5, None)] {
        let mut state = State::default();
        state.apply_spec("web", range(100, 10, Some([127, 0, 0, 1]))).unwrap();
        let rejected = |port| Rejected::PortTaken {
            service: key("api"),
            protocol: Protocol::Tcp,
            port,
            by: Some(key("web")),
        };
        assert_eq!(state.apply_spec("api", range(first, count, None)).err(), taken.map(rejected));
    }
}

#[test]
fn reserves_the_ports_of_the_current_revision_after_a_rollback() {
    let mut state = State::default();
    state.apply_spec("web", spec(1, 1, &[80])).unwrap();
    steps(&mut state, "web", vec![Step::Complete]);
    state.apply_spec("web", spec(2, 1, &[81])).unwrap();
    let back = Step::RollBack { back_to: revision(1), reason: String::new() };
    steps(&mut state, "web", vec![back, Step::RolledBack]);
    assert_eq!(state.published_by(Protocol::Tcp, 80), Some(&key("web")));
    assert!(state.apply_spec("api", spec(1, 1, &[80])).is_err());
}

#[test]
fn rejects_rollbacks_to_a_port_that_another_service_publishes() {
    let mut state = State::default();
    for (nonce, port) in [(1, 80), (2, 81)] {
        state.apply_spec("web", spec(nonce, 1, &[port])).unwrap();
        steps(&mut state, "web", vec![Step::Complete]);
    }
    state.apply_spec("web", spec(3, 1, &[81])).unwrap();
    let seen = service(&state, "web").version;
    state.apply_spec("api", spec(1, 1, &[80])).unwrap();
    let back_to = |number| vec![Step::RollBack { back_to: revision(number), reason: String::new() }];
    assert_eq!(state.based_on("web", seen, back_to(1)), Err(Rejected::Stale { service: key("web") }));
    state.based_on("web", seen, back_to(2)).unwrap();
}

#[test]
fn ignores_steps_after_the_end_of_a_rollout() {
    let mut state = State::default();
    state.apply_spec("web", spec(1, 1, &[])).unwrap();
    steps(&mut state, "web", vec![Step::Complete]);
    let ended = service(&state, "web").rollout.clone();
    let reason = || "late".to_owned();
    let late = vec![
        Step::Pause { reason: reason(), cause: model::PauseCause::Failure },
        Step::RollBack { back_to: revision(1), reason: reason() },
        Step::RolledBack,
        Step::Progressed { available: 7 },
    ];
    steps(&mut state, "web", late);
    assert_eq!(service(&state, "web").rollout, ended);
    assert_eq!(status(&state, "web", 1), RevisionStatus::Stable);
}

#[test]
fn rejects_outdated_plans() {
    let mut state = State::default();
    state.register(1);
    state.apply_spec("web", spec(1, 2, &[])).unwrap();
    let seen = service(&state, "web").version;
    steps(&mut state, "web", vec![create(1, 1, 1), create(2, 2, 1)]);
    let before = state.clone();
    let stale = Err(Rejected::Stale { service: key("web") });
    assert_eq!(state.based_on("web", seen, vec![create(3, 1, 1)]), stale);
    assert_eq!(state.replicas().count(), before.replicas().count());

    // Placements change the version of the service, unless they are skipped.
    let seen = service(&state, "web").version;
    state.put(9, 1).unwrap();
    state.put(1, 9).unwrap();
    assert_eq!(service(&state, "web").version, seen);
    state.put(1, 1).unwrap();
    assert_eq!(state.based_on("web", seen, vec![create(3, 1, 1)]), stale);
    assert_eq!(state.based_on("api", seen, Vec::new()), Err(Rejected::Stale { service: key("api") }));
}

#[test]
fn places_replicas_once_and_never_restarts_stopped_ones() {
    let mut state = State::default();
    state.register(1);
    state.register(2);
    state.apply_spec("web", spec(1, 1, &[])).unwrap();
    steps(&mut state, "web", vec![create(1, 1, 1), create(2, 2, 1)]);
    let changes = state.put(1, 1).unwrap().1;
    assert!(changes.nodes.contains(&NodeId(1)) && changes.services.contains(&key("web")));
    assert_eq!(state.put(1, 2).unwrap().1, store::Changes::default());
    let replica = state.replica(ReplicaId(1)).unwrap();
    assert_eq!((replica.node, replica.placed_at), (Some(NodeId(1)), Some(Timestamp(5))));

    let stop =
        |id| Step::Stop { id: ReplicaId(id), reason: StopReason::ScaledDown { by: model::ScaledBy::User } };
    steps(&mut state, "web", vec![stop(1), stop(2), Step::Start { id: ReplicaId(1) }]);
    let replica = state.replica(ReplicaId(1)).unwrap();
    assert_eq!(
        (replica.desired, &replica.stop_reason),
        (Desired::Stopped, &Some(StopReason::ScaledDown { by: model::ScaledBy::User }))
    );
    assert_eq!(
        state.put(2, 2).unwrap().1,
        store::Changes::default(),
        "what is to stop is not placed any more"
    );
}

#[test]
fn keeps_ten_revisions_including_those_in_use() {
    let mut state = State::default();
    state.apply_spec("web", spec(1, 1, &[])).unwrap();
    steps(&mut state, "web", vec![Step::Complete, create(1, 1, 1)]);
    state.apply_spec("web", spec(2, 1, &[])).unwrap();
    steps(&mut state, "web", vec![Step::Complete]);
    for nonce in 3..=20 {
        state.apply_spec("web", spec(nonce, 1, &[])).unwrap();
    }
    // Revision 1 still has a replica, and 2 is the newest stable one.
    assert_eq!(numbers(&state, "web"), [1, 2, 13, 14, 15, 16, 17, 18, 19, 20]);
    steps(&mut state, "web", vec![Step::Forget { id: ReplicaId(1) }, Step::Complete]);
    state.apply_spec("web", spec(21, 1, &[])).unwrap();
    assert_eq!(numbers(&state, "web"), [2, 13, 14, 15, 16, 17, 18, 19, 20, 21]);
    assert_eq!(numbers(&state, "web").len(), Revision::MAX_PER_SERVICE);
}

#[test]
fn removes_the_oldest_events_first() {
    let mut state = State::default();
    let event = |at| model::Event { at: Timestamp(at), service: None, kind: EventKind::Deleted };
    let many = (0..State::MAX_EVENTS as u64 + 5).map(event).collect();
    state.say(Command::Record { events: many }).unwrap();
    assert_eq!(state.events().count(), State::MAX_EVENTS);
    assert_eq!(state.events().next().unwrap().at, Timestamp(5));
}

#[test]
fn the_timeline_outlasts_other_events_up_to_its_own_limit() {
    let mut state = State::default();
    state.say(Command::Raise { to: model::FeatureLevel::NEWEST }).unwrap();
    let kinds = [EventKind::Deleted, EventKind::Applied { change: String::new(), slot: None }];
    let event =
        |at: usize| model::Event { at: Timestamp(at as u64), service: None, kind: kinds[at % 2].clone() };
    let events = (0..2 * State::MAX_OLDER_EVENTS + State::MAX_EVENTS + 4).map(event).collect();
    state.say(Command::Record { events }).unwrap();
    assert_eq!(Vec::from_iter(state.all_events().take(2).map(|event| event.at.0)), [4, 6]);
    assert_eq!(state.events().count(), State::MAX_EVENTS);
}

#[test]
fn a_new_address_range_applies_only_to_new_nodes() {
    let mut state = State::default();
    let subnet = |state: &State, node| state.node(NodeId(node)).unwrap().subnet.unwrap().to_string();
    state.register(1);
    let range = ReplicaRange::new("172.24.0.0/14".parse().unwrap()).unwrap();
    state.say(Command::SetReplicaRange { range, at: Timestamp(0) }).unwrap();
    state.register(2);
    assert_eq!([1, 2].map(|node| subnet(&state, node)), ["10.64.0.0/23", "172.24.0.0/23"]);
    let told: Vec<String> = state.events().map(|event| event.kind.to_string()).collect();
    let change = "cluster: new nodes get their subnet of 172.24.0.0/14 instead of 10.64.0.0/10";
    assert!(told.iter().any(|event| event == change), "{told:?}");
}

#[test]
fn revisions_keep_their_first_and_their_latest_deploys() {
    let mut state = State::default();
    let by =
        |name: &str| Some(model::Author { name: name.to_owned(), job: None, is_ci: false, commit: None });
    let apply = |name, replicas, nonce| {
        Command::Apply(store::Apply { author: by(name), ..apply_of("web", spec(nonce, replicas, &[])) })
    };
    let undo = |name| Command::Undo {
        service: key("web"),
        to: revision(1),
        author: by(name),
        at: Timestamp(0),
        skips_run: false,
        with_secrets: None,
    };
    let authors = |state: &State| -> Vec<String> {
        let deploys = &state.revision(&key("web"), revision(1)).unwrap().deploys;
        deploys.iter().map(|deploy| deploy.author.name.clone()).collect()
    };
    for command in [apply("first", 1, 0), apply("unchanged", 1, 0), apply("scales", 2, 0), undo("unchanged")]
    {
        state.say(command).unwrap();
    }
    assert_eq!(authors(&state), ["first"]);
    for command in [undo("a"), apply("b", 1, 0), undo("c"), apply("d", 1, 0)] {
        state.say(apply("other", 1, 1)).unwrap();
        state.say(command).unwrap();
    }
    assert_eq!(authors(&state), ["first", "b", "c", "d"]);
}

#[test]
fn the_record_of_a_reboot_outlasts_the_drain_and_the_return_of_the_node() {
    let mut state = State::default();
    state.say(Command::Raise { to: FeatureLevel::NEWEST }).unwrap();
    state.register(1);
    let request = model::RebootRequest { boot_id: "first".to_owned(), at: Timestamp(5) };
    let record =
        model::RebootRecord { request: Some(request), cordon: Some(model::ReplacedCordon { reason: None }) };
    let drain = NodeChange::Drain { deadline: None, reason: None, moves_volumes: false };
    for change in [NodeChange::RebootRecord(record.clone()), drain, NodeChange::Uncordon] {
        state.say(Command::Node { node: NodeId(1), change, at: Timestamp(5) }).unwrap();
    }
    state.register(1);
    assert_eq!(state.node(NodeId(1)).unwrap().reboot_record, record);
}
