//! Routes, certificates and the stages of rollouts in tables, descriptions, plans and results of waiting.

use client::{
    routes::Routes,
    status::ServiceView,
    wait::{Verdict, routes::evaluate},
};
use model::{NodeReadiness, RevisionNumber, RolloutPhase, Route, StagePosition, StageProgress};
use proto::v1::{self, apply_result::Outcome, certificate_status::State};

use super::{
    check,
    fixtures::{self, at, clock},
    verdicts::told,
};
use crate::{
    output::{
        describe,
        plan::{self, Detail},
        ports,
        tables::{self, Width},
    },
    wait::WaitTarget,
};

const DAY_MS: u64 = 86_400_000;
const ROUTES: &str = "  routes: [{host: valid.test}, {host: valid.test, path: /api}]\n";
const CANARY: &str = "  update: {steps: [{traffic: 10%, pause: 5m}, {traffic: 50%, pause: manual}]}\n";

/// Routes whose hosts are named after the states of their certificates. The proxy on the node `vm` does not listen.
pub(super) fn routes() -> Routes {
    let route = |host: &str, state: State, source: &str, days: Option<u64>, reason: Option<&str>| {
        let certificate = v1::CertificateStatus {
            state: state.into(),
            source: source.to_owned(),
            not_after_unix_ms: days.map(|days| at(days * DAY_MS).0),
            renew_at_unix_ms: days.filter(|_| source == "acme").map(|days| at(days * DAY_MS / 2).0),
            reason: reason.map(str::to_owned),
            retry_at_unix_ms: reason.map(|_| at(3_600_000).0),
        };
        v1::RouteStatus {
            service: Some((&fixtures::manifest("").key).into()),
            route: Some((&Route::new(host.parse().expect("a host"))).into()),
            certificate: Some(certificate),
            ready_replicas: 2,
            access: "everybody".to_owned(),
            ..Default::default()
        }
    };
    let routes = vec![
        route("valid.test", State::Valid, "acme", Some(6), None),
        route("pending.test", State::Pending, "acme", None, None),
        route("failed.test", State::Failed, "acme", None, Some("the name points to 192.0.2.9")),
        route("renewal.test", State::Valid, "acme", Some(20), Some("the CA does not answer")),
        route("ending.test", State::Valid, "secret own", Some(3), None),
        route(
            "expired.test",
            State::Expired,
            "secret own",
            Some(0),
            Some("secret own: the certificate expired at 2026-11-23T06:18:20Z"),
        ),
    ];
    let proxies = vec![
        v1::NodeProxy { node_name: "edge".to_owned(), is_listening: true, ..Default::default() },
        v1::NodeProxy {
            node_name: "vm".to_owned(),
            problem: Some("no answer".to_owned()),
            ..Default::default()
        },
    ];
    let now_unix_ms = clock().now.0;
    let answer =
        v1::ListRoutesResponse { routes, proxies, https_port: 443, now_unix_ms, ..Default::default() };
    Routes::read(answer).expect("routes")
}

/// A service in the pause of this step of its rollout.
pub(super) fn canary(index: u32) -> ServiceView {
    let mut service = fixtures::service(&fixtures::manifest(&format!("{ROUTES}{CANARY}")));
    (service.revision, service.rollout.phase) = (service.rollout.to, RolloutPhase::Progressing);
    let traffic =
        service.spec.update.strategy.stage(StagePosition::from_index(index)).expect("a stage").traffic;
    service.rollout.stage = Some(StageProgress {
        position: StagePosition::from_index(index),
        baseline: RevisionNumber(1),
        traffic,
        since: Some(at(70_000)),
    });
    ServiceView { waiting_on: Vec::new(), ready: 1, available: 1, ..fixtures::view(service) }
}

#[test]
fn routes_and_stages() {
    let (routes, mut awaiting) = (routes(), canary(1));
    awaiting.routes = Some(routes.routes.clone());
    awaiting.service.maintenance = Some("Back\nsoon".to_owned().into());
    let mut text =
        tables::routes(&routes.routes.iter().collect::<Vec<_>>(), &clock(), Width::Wide).to_string();
    text += &format!("\n{}\n", tables::services(&[&canary(0), &awaiting], &clock(), Width::Normal));
    let page = describe::service(&awaiting, &[], &clock());
    text.extend(
        page.split_inclusive("\n\n").filter(|part| part.contains("Routes") || part.contains("  stage ")),
    );
    let target = WaitTarget::runs(awaiting.service.key.clone(), 2, 2);
    for found in [&canary(0), &awaiting] {
        text += &format!("{}\n", told(&fixtures::evaluate(&target, Some(found), &[])));
    }
    check("routes", &text);
}

#[test]
fn a_plan_announces_no_steps_if_only_a_secret_changes() {
    let with_content = |id| {
        let mut declared = fixtures::manifest(&format!("{ROUTES}{CANARY}  env: {{KEY: {{secret: key}}}}\n"));
        declared
            .spec
            .template
            .main
            .value_refs_mut()
            .for_each(|used| used.content = Some(model::ContentId(id)));
        declared
    };
    let new = with_content(2);
    let result = v1::ApplyResult {
        service: Some((&new.key).into()),
        outcome: Outcome::Changed.into(),
        revision: 2,
        rollout: true,
        previous: Some((&fixtures::service(&with_content(1))).into()),
        resolved: Some((&new.spec).into()),
        ..Default::default()
    };
    let text = plan::service(&fixtures::change(&new, &result), Detail::Summary);
    assert!(text.contains("no steps") && !text.contains("canary"), "{text}");
}

#[test]
fn plans_show_routes_stages_and_conflicts_of_the_proxy() {
    let before = fixtures::service(&fixtures::manifest(ROUTES));
    let mut text = String::new();
    for (update, outcome) in [
        (CANARY, Outcome::Created),
        (CANARY, Outcome::Changed),
        ("  update: {blueGreen: {preview: next.test}}\n", Outcome::Changed),
    ] {
        let new = fixtures::manifest(&format!("{ROUTES}{update}  env: {{MODE: fast}}\n"));
        let result = v1::ApplyResult {
            service: Some((&new.key).into()),
            outcome: outcome.into(),
            revision: 2,
            rollout: true,
            has_stages: outcome == Outcome::Changed,
            previous: (outcome == Outcome::Changed).then(|| (&before).into()),
            resolved: Some((&new.spec).into()),
            ..Default::default()
        };
        text += &plan::service(&fixtures::change(&new, &result), Detail::Summary);
    }
    let conflict = v1::apply_result::PortConflict {
        node_name: "vm".to_owned(),
        port: 443,
        is_for_proxy: true,
        ..Default::default()
    };
    let service = Some((&before.key).into());
    let result = v1::ApplyResult { service, port_conflicts: vec![conflict], ..Default::default() };
    text += &format!("{}\n", ports::node_conflicts(&[result]).expect("conflicts")[0]);
    check("plan-routes", &text);
}

#[test]
fn waiting_leaves_out_unreachable_nodes_unless_no_other_proxy_listens() {
    let (mut found, mut nodes) = (routes(), [fixtures::node()]);
    let silent = evaluate(&found.routes[0], &found, &nodes);
    let Verdict::Open(step, Some(_)) = &silent else { panic!("{silent:?}") };
    assert_eq!(step.detail.as_deref(), Some("proxy on vm: not listening: no answer"));
    nodes[0].readiness = NodeReadiness::Down;
    assert!(told(&evaluate(&found.routes[0], &found, &nodes)).starts_with("exit code 0"));
    found.proxies.remove(0);
    assert_eq!(evaluate(&found.routes[0], &found, &nodes), silent);
}
