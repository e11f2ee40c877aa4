//! Dry runs name the replicas that will find no node.

use super::Test;

/// Checks the forecast for a change on two nodes, and that the real apply agrees with it.
#[track_caller]
fn check(before: &str, change: &str, expected: Option<&str>) {
    let mut test = Test::new(2);
    test.run(&format!("apply # {before}"));
    let answer = test.ask(&format!("dry-run # {change}"));
    assert!(expected.map_or(!answer.contains("unfit"), |part| answer.contains(part)), "{answer}");
    test.run(&format!("apply # {change}"));
    assert_eq!(test.view().state.replicas().any(|replica| replica.node.is_none()), expected.is_some());
}

#[test]
fn reports_replicas_without_room() {
    let memory = "2 of 2 nodes have too little memory";
    check("web memory=400Mi", "web memory=400Mi replicas=6", Some(&format!("2 unfit: {memory}")));
    check(
        "web replicas=2 memory=600Mi",
        "web replicas=2 memory=600Mi say=2",
        Some(&format!("2 unfit: {memory}")),
    );
    check("web memory=600Mi", "a memory=600Mi + b memory=600Mi", Some(&format!("1 unfit: {memory}")));
    check("web memory=600Mi", "log mode=global memory=600Mi", Some("1 unfit: 1 of 2 nodes has too little"));
    check("web", "backup job=change memory=2000Mi", Some(&format!("1 unfit: {memory}")));
    check(
        "web replicas=2 memory=600Mi partition=stop",
        "web replicas=2 memory=600Mi partition=stop pre-deploy=x",
        Some(memory),
    );
    check("web", "db replicas=3 one-per=node", Some("1 unfit: 2 of 2 nodes are excluded by onePer: node"));
}

#[test]
fn raises_no_false_alarms() {
    check("web replicas=5 memory=300Mi", "web replicas=5 memory=300Mi say=2", None);
    check("web replicas=2 memory=900Mi partition=stop", "web replicas=2 memory=950Mi partition=stop", None);
    check("web replicas=2 memory=900Mi", "api memory=900Mi + web replicas=1 memory=900Mi", None);
    check("web", "app with=db + db", None);
    check("web replicas=2 one-per=node", "web replicas=2 one-per=node say=2", None);
    check("log mode=global memory=900Mi", "log mode=global memory=950Mi unavailable=1", None);
}

#[test]
fn says_nothing_about_unchanged_services() {
    let mut test = Test::new(1);
    test.run("apply # web memory=2000Mi");
    assert_eq!(test.ask("dry-run # web memory=2000Mi"), "web unchanged at revision 1 (generation 1 to 1)");
}

#[test]
fn stages_need_room_beside_all_previous_replicas() {
    let mut test = Test::new(2);
    test.run("apply # web replicas=4 memory=300Mi");
    let mut forecast =
        |strategy| test.ask(&format!("dry-run # web replicas=4 memory=300Mi say=2 {strategy}"));
    assert!(!forecast("steps=10,50").contains("unfit"));
    assert!(forecast("steps=10,75").contains("1 unfit: 2 of 2 nodes have too little memory"));
    assert!(forecast("keep=60").contains("2 unfit"));
}
