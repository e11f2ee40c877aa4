//! Global services.

use super::{Test, assert_contains};
use crate::spec::key;

#[test]
fn follows_nodes_that_join_get_labels_or_are_removed() {
    let mut test = Test::new(3);
    test.run("label # n1 log=yes; label # n3 log=yes; apply # log mode=global needs=log:yes");
    assert_eq!((test.placed("log").as_str(), test.phase("log")), ("1@1:n1 2@1:n3", "completed"));
    test.run("label # n2 log=yes; label # n1 log-");
    assert_eq!(test.placed("log"), "2@1:n3 3@1:n2");
    test.join(4);
    test.run("cordon # n4; label # n4 log=yes");
    assert_eq!(test.waiting_on("log"), "node n4 is left out: it is cordoned");
    test.run("uncordon # n4; rm # n3 by force");
    assert_eq!(test.placed("log"), "1@1:n4 3@1:n2");
    assert_eq!(test.view().counts(&key("log"), test.script.cluster.now).wanted, 2);
}

#[test]
fn updates_one_node_at_a_time_and_rolls_back() {
    let mut test = Test::new(3);
    test.run("apply # log mode=global");
    test.send("apply # log mode=global say=2; n1 sees log.1@2 ready");
    assert_eq!(test.placed("log"), "1@2:n1 2@1:n2 2@2:n2 3@1:n3");
    test.run("n2 sees log.2@2 failed");
    assert_eq!((test.placed("log").as_str(), test.phase("log")), ("1@1:n1 2@1:n2 3@1:n3", "rolled-back"));
}

#[test]
fn keeps_the_slot_and_the_volume_of_a_node_across_a_drain() {
    let mut test = Test::new(2);
    test.run("apply # log mode=global volume=data; drain # n1");
    test.join(3);
    assert_eq!(test.placed("log"), "2@1:n2 3@1:n3");
    test.run("uncordon # n1; apply # log mode=global volume=data say=2");
    assert_eq!(test.placed("log"), "1@2:n1 2@2:n2 3@2:n3");
}

#[test]
fn leaves_out_down_and_cordoned_nodes_until_they_can_be_updated() {
    let mut test = Test::new(3);
    test.run("apply # log mode=global; cordon # n2; bye n3; apply # log mode=global say=2");
    assert_eq!(test.phase("log"), "progressing");
    test.run("advance 20s");
    assert_eq!((test.placed("log").as_str(), test.phase("log")), ("1@2:n1 2@1:n2 3@1:n3", "completed"));
    assert_eq!(
        test.waiting_on("log"),
        "node n2 is left out: it is cordoned; node n3 is left out: it is down"
    );
    test.run("uncordon # n2; hello n3");
    assert_eq!((test.placed("log").as_str(), test.waiting_on("log").as_str()), ("1@2:n1 2@2:n2 3@2:n3", ""));
}

#[test]
fn leaves_out_a_full_node_until_it_has_room() {
    let mut test = Test::new(2);
    test.run("apply # big memory=900Mi; apply # log mode=global memory=200Mi; apply # log mode=global memory=300Mi");
    assert_eq!((test.placed("log").as_str(), test.phase("log")), ("2@2:n2", "completed"));
    assert_contains(&test.waiting_on("log"), "node n1 is left out: it has too little memory");
    test.run("delete # big");
    assert_eq!(test.placed("log"), "1@2:n1 2@2:n2");
}

#[test]
fn updates_in_place_only_if_the_policy_allows_unavailability() {
    let mut test = Test::new(2);
    test.run("apply # big memory=500Mi; apply # log mode=global memory=400Mi; apply # log mode=global memory=450Mi");
    assert_eq!((test.placed("log").as_str(), test.phase("log")), ("1@1:n1 2@2:n2", "completed"));
    assert_contains(&test.waiting_on("log"), "`update.maxUnavailable: 1` lets that one stop first");
    test.run("apply # log mode=global memory=450Mi unavailable=1");
    assert_eq!(test.placed("log"), "1@2:n1 2@2:n2");
}

#[test]
fn fails_a_rollout_only_if_every_node_refuses() {
    let mut test = Test::new(2);
    test.run("apply # log mode=global");
    test.send("apply # log mode=global say=2; n1 sees log.1@2 refused; obey");
    assert_eq!((test.placed("log").as_str(), test.phase("log")), ("1@1:n1 2@2:n2", "completed"));
    assert_contains(&test.waiting_on("log"), "node n1 is left out: it cannot prepare it (no /data on n1)");
    test.run("advance 31s");
    assert_eq!(test.placed("log"), "1@2:n1 2@2:n2");
    test.send("apply # log mode=global say=3; n1 sees log.1@3 refused; n2 sees log.2@3 refused; obey");
    assert_eq!((test.placed("log").as_str(), test.phase("log")), ("1@2:n1 2@2:n2", "rolled-back"));
}

#[test]
fn waits_for_a_placement_if_no_node_has_room() {
    let mut test = Test::new(2);
    test.run("apply # log mode=global memory=2000Mi");
    assert_eq!(test.phase("log"), "progressing");
    assert_contains(&test.waiting_on("log"), "no node can take it: 2 of 2 nodes have too little memory");
}

#[test]
fn stops_last_in_a_drain() {
    let mut test = Test::new(2);
    test.run("apply # web; apply # log mode=global");
    test.send("drain # n1; n2 sees web.1@1#2 ready");
    assert_eq!((test.placed("web").as_str(), test.placed("log").as_str()), ("1@1:n2", "1@1:n1 2@1:n2"));
    test.send("n1 sees web.1@1 removed");
    assert_eq!(test.placed("log"), "2@1:n2");
    test.run("drain # n2 60s; advance 59s");
    assert_eq!(test.placed("log"), "2@1:n2");
    test.run("advance 1s");
    assert_eq!(test.placed("log"), "");
}

#[test]
fn starts_after_its_pre_deploy_command() {
    let mut test = Test::new(2);
    test.run("apply # log mode=global volume=data; apply # log mode=global volume=data pre-deploy=migrate");
    assert_eq!(test.placed("log"), "1@1:n1 2@1:n2");
    test.run("n1 sees log/1.1 completed");
    assert_eq!((test.placed("log").as_str(), test.phase("log")), ("1@2:n1 2@2:n2", "completed"));
}

#[test]
fn starts_after_the_service_that_it_depends_on() {
    let mut test = Test::new(2);
    test.run("apply # db needs=disk:ssd + log mode=global after=db");
    assert_eq!((test.placed("log").as_str(), test.phase("log")), ("", "progressing"));
    assert_contains(&test.waiting_on("log"), "db has to run first");
    test.run("label # n1 disk=ssd");
    assert_eq!((test.placed("log").as_str(), test.phase("log")), ("1@1:n1 2@1:n2", "completed"));
}

#[test]
fn leaves_the_node_of_a_service_that_it_avoids() {
    let mut test = Test::new(2);
    test.run("apply # log mode=global apart=db; apply # db");
    assert_eq!((test.placed("db").as_str(), test.placed("log").as_str()), ("1@1:n1", "2@1:n2"));
}

#[test]
fn does_not_complete_a_rollout_that_can_update_no_node() {
    for (before, memory) in
        [("tick", "600Mi"), ("cordon # n1", "600Mi"), ("cordon # n1; cordon # n2", "10Mi")]
    {
        let mut test = Test::new(2);
        test.run(&format!("apply # log mode=global memory=600Mi; {before}"));
        test.run(&format!("apply # log mode=global memory={memory} say=2"));
        assert_eq!(test.phase("log"), "progressing", "{before}");
        test.run("advance 601s");
        assert_ne!(test.phase("log"), "completed", "{before}");
        assert_eq!(test.placed("log"), "1@1:n1 2@1:n2", "{before}");
    }
}
