//! The prediction of what the loss of a host would cost.

use manager::{
    View,
    host_loss::{self, Cost, Facts},
};
use model::{MemberId, NodeId};

use super::{Test, assert_contains};

const ON_N1: &str = "cordon # n2; cordon # n3";

/// Returns a cluster of three nodes, whose services were applied while only n1 was open.
fn on_n1(services: &str) -> Test {
    let mut test = Test::new(3);
    test.run(&format!("{ON_N1}; apply # {services}; tick; uncordon # n2; uncordon # n3"));
    test
}

/// Returns the costs of n1 with three servers on other hosts, without the note about DNS.
fn costs_in(view: &View, silent: &[u64]) -> Vec<Cost> {
    let mut view = view.clone();
    view.membership.voters = vec![11, 12, 13];
    let facts = Facts { silent: silent.iter().copied().map(MemberId).collect(), ..Facts::default() };
    let host = host_loss::hosts(&view.state).into_iter().find(|host| host.name.as_str() == "n1").unwrap();
    host_loss::costs(&view, &facts, &host).into_iter().filter(|cost| cost.kind != "dns-not-kept").collect()
}

#[track_caller]
fn check(costs: &[Cost], expected: &[&str]) {
    let found =
        Vec::from_iter(costs.iter().map(|it| format!("{} {} {}", it.weight.as_str(), it.kind, it.name)));
    assert_eq!(found.iter().map(|it| it.trim()).collect::<Vec<_>>(), expected, "{costs:#?}");
}

#[test]
fn a_spread_service_costs_nothing_and_a_single_replica_a_pause() {
    let mut test = on_n1("one listen=80 route=one.test");
    test.run("apply # web replicas=3 listen=80 route=web.test");
    check(&costs_in(test.view(), &[]), &["warning route-paused one.test", "warning service-paused one"]);
}

#[test]
fn a_volume_takes_down_all_that_depend_on_it_unless_they_do_so_optionally() {
    let mut test = on_n1("db volume=data");
    test.run("apply # migrate job=change after=db; tick");
    test.run("apply # api replicas=3 after=db + other replicas=3 after-optional=db; tick");
    test.run("apply # web replicas=3 after=api listen=80 route=web.test; tick");
    let costs = costs_in(test.view(), &[]);
    let down = [
        "route-down web.test",
        "service-down api",
        "service-down db",
        "service-down web",
        "data-lost data.1",
    ];
    check(&costs, &down.map(|it| format!("critical {it}")).each_ref().map(String::as_str));
    assert_contains(&costs[0].text, "it depends on db, which runs only here, where its data is");
}

#[test]
fn lost_replicas_share_the_room_that_is_left() {
    let mut test = on_n1("a memory=400Mi + b memory=400Mi");
    test.run("apply # c memory=500Mi; cordon # n3");
    assert_eq!(test.placed("c"), "1@1:n2");
    check(&costs_in(test.view(), &[]), &["critical service-down b", "warning service-paused a"]);

    let mut test = Test::new(3);
    test.run("apply # big replicas=3 memory=600Mi + each replicas=3 one-per=node");
    check(&costs_in(test.view(), &[]), &["warning no-room big", "note no-room each"]);
}

#[test]
fn without_a_quorum_nothing_is_replaced_and_leases_end() {
    let mut test = on_n1("one");
    test.run("cordon # n1; apply # leased partition=stop + web replicas=2");
    check(&costs_in(test.view(), &[11]), &["warning service-paused one"]);
    let expected = ["critical service-down leased", "critical service-down one", "critical quorum-lost"];
    check(&costs_in(test.view(), &[11, 12]), &expected);
}

#[test]
fn members_survive_with_a_majority_and_pause_for_a_new_primary() {
    let group = |replicas: u32| {
        let mut test = Test::new(3);
        test.run(&format!(
            "apply # db replicas={replicas} volume=data one-per=node replication=full; tick; tick"
        ));
        test.view().clone()
    };
    check(&costs_in(&group(2), &[]), &["critical service-down db"]);
    let mut view = group(3);
    check(&costs_in(&view, &[]), &[]);
    let member = view.state.replicas_on(NodeId(1)).next().unwrap().id;
    let seen = model::Observed::clone(view.observed.replica(member).unwrap());
    view.observed.observe(model::Observed { is_primary: true, ..seen });
    check(&costs_in(&view, &[]), &["note service-paused db"]);
}

#[test]
fn the_only_proxy_takes_all_routes_with_it() {
    let mut test = Test::new(3);
    test.run("label # n1 role=edge; proxy # 8080 role=edge; apply # web replicas=3 listen=80 route=web.test");
    check(&costs_in(test.view(), &[]), &["critical route-down web.test"]);
}
