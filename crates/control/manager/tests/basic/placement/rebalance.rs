//! Rebalancing, on request and automatic.

use super::{Test, assert_contains};

/// Returns a cluster of three nodes in which n1 has all replicas.
pub(super) fn crowded(services: &str) -> Test {
    let mut test = Test::new(1);
    test.run(&format!("apply # {services}"));
    (2..=3).for_each(|node| test.join(node));
    test
}

#[test]
fn moves_the_fewest_replicas_within_the_surge() {
    let mut test = crowded("web replicas=4");
    let (before, moves) = (test.placed("web"), "web.3 from n1 to n3, web.4 from n1 to n2");
    assert_eq!((test.ask("rebalance # dry").as_str(), test.placed("web")), (moves, before));
    assert_eq!(test.ask("rebalance #"), moves);
    assert_eq!(test.placed("web"), "1@1:n1 2@1:n1 3@1:n1 3@1:n3 4@1:n1");
    assert_eq!(test.ask("rebalance #"), moves);
    test.run("tick");
    assert_eq!(test.placed("web"), "1@1:n1 2@1:n1 3@1:n3 4@1:n2");
    assert_eq!(test.ask("rebalance #"), "nothing to do");
}

#[test]
fn evens_out_zones_before_nodes() {
    let mut test = crowded("web replicas=4 spread=zone");
    test.run("label # n1 zone=a; label # n2 zone=a; label # n3 zone=b; rebalance #");
    assert_eq!(test.placed("web"), "1@1:n1 2@1:n2 3@1:n3 4@1:n3");
}

#[test]
fn moves_single_replicas_only_for_a_clearly_better_load() {
    assert_eq!(crowded("a + b").ask("rebalance #"), "nothing to do");
    assert_eq!(crowded("a memory=800Mi").ask("rebalance #"), "nothing to do");
    assert_eq!(crowded("a memory=300Mi + b memory=400Mi").ask("rebalance #"), "b.1 from n1 to n2");
}

#[test]
fn abandons_a_move_and_keeps_the_replica_if_the_target_fails() {
    let faults = [
        "n2 sees web.2@1#2 failed",
        "n2 sees web.2@1#2 refused",
        "cordon # n2",
        "bye n2; advance 20s",
        "advance 600s",
    ];
    for fault in faults {
        let mut test = crowded("web replicas=2 respread=false");
        let output = test.send(&format!("rebalance #; {fault}; obey"));
        assert!(!output.contains("stop web.2@1 "), "{output}");
        assert_eq!(test.placed("web"), "1@1:n1 2@1:n1", "{fault}");
    }
}

#[test]
fn moves_nothing_during_a_rollout() {
    let mut test = crowded("web replicas=4");
    test.send("apply # web replicas=4 say=2");
    assert_contains(&test.ask("rebalance #"), "(the rollout of web has not ended");
    assert!(test.view().state.replicas().all(|replica| replica.target.is_none()));
}

#[test]
fn moves_volumes_only_on_request() {
    let mut test = crowded("db replicas=2 volume=data rebalance=true");
    assert_contains(&test.run("advance 100s; rebalance #"), "db.2 from n1 to n2 (it has volumes");
    assert_eq!(test.placed("db"), "1@1:n1 2@1:n1");
    test.run("rebalance # volumes");
    assert_eq!(test.placed("db"), "1@1:n1 2@1:n2");
}

#[test]
fn rebalances_by_itself_once_the_nodes_are_stable_and_then_rests() {
    let mut test = crowded("web replicas=3 rebalance=true + other replicas=2 respread=false");
    test.run("advance 20s; label # n3 a=b; advance 20s");
    assert_eq!(test.placed("web"), "1@1:n1 2@1:n1 3@1:n1");
    test.run("advance 10s; advance 60s");
    assert_eq!(
        (test.placed("web").as_str(), test.placed("other").as_str()),
        ("1@1:n1 2@1:n3 3@1:n2", "1@1:n1 2@1:n1")
    );
    // These replicas report no addresses, so the planned gap of their move has to expire.
    test.run("advance 300s");
    assert_eq!(test.script.cluster.members[&1].manager.as_ref().unwrap().next_wake(), None);
}

#[test]
fn a_repeated_request_counts_the_moves_that_have_started() {
    let mut test = Test::new(1);
    test.run("apply # a replicas=4 memory=100Mi + b memory=200Mi");
    test.join(2);
    let moves = "a.3 from n1 to n2, a.4 from n1 to n2";
    assert_eq!(test.ask("rebalance #"), moves);
    assert_eq!(test.ask("rebalance #"), moves);
}

#[test]
fn moves_volumes_whose_node_violates_the_rules() {
    let mut test = crowded("db replicas=3 volume=data");
    test.run("apply # db replicas=3 volume=data one-per=node; rebalance # volumes");
    assert_eq!(test.placed("db"), "1@1:n1 2@1:n3 3@1:n2");

    let mut test = crowded("db volume=data");
    test.run("label # n1 wharf/reserved=other");
    assert_contains(&test.ask("rebalance #"), "db.1 from n1 to n2 (it has volumes");
    test.run("rebalance # volumes");
    assert_eq!(test.placed("db"), "1@1:n2");
}
