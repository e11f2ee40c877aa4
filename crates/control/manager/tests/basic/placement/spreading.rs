//! Crowded replicas spread again by themselves.

use super::{Test, rebalance::crowded};

/// Lets time pass in steps of ten seconds, and returns the placements of `web` that followed each other.
fn watch(test: &mut Test, seconds: u32) -> Vec<String> {
    let mut seen = vec![test.placed("web")];
    for _ in 0..seconds / 10 {
        test.run("advance 10s");
        seen.push(test.placed("web"));
    }
    seen.dedup();
    seen
}

#[test]
fn moves_one_replica_at_a_time_after_five_minutes_without_a_change_of_a_node() {
    let mut test = crowded("web replicas=3");
    assert_eq!(watch(&mut test, 200).len(), 1);
    test.run("bye n3");
    test.join(3);
    assert_eq!(watch(&mut test, 280).len(), 1);
    assert_eq!(
        watch(&mut test, 200),
        ["1@1:n1 2@1:n1 3@1:n1", "1@1:n1 2@1:n3 3@1:n1", "1@1:n1 2@1:n3 3@1:n2"]
    );
}

#[test]
fn leaves_services_whose_replicas_are_not_interchangeable_or_not_crowded() {
    let fields = ["respread=false", "volume=data", "affinity=client", "order=stop-first"];
    let services = fields.map(|field| format!("web replicas=3 {field}"));
    for services in services.iter().map(String::as_str).chain(["other memory=300Mi + web memory=400Mi"]) {
        assert_eq!(watch(&mut crowded(services), 340).len(), 1, "{services}");
    }
}

#[test]
fn waits_for_the_rollouts_of_the_namespace() {
    let mut test = crowded("web replicas=2");
    test.run("advance 280s; apply # db ready=100s");
    assert_eq!((watch(&mut test, 80).len(), test.phase("db")), (1, "progressing"));
    assert_eq!(watch(&mut test, 80).len(), 2);
}

#[test]
fn does_not_repeat_a_move_that_has_failed() {
    let mut test = crowded("web replicas=2");
    test.send("advance 301s; tick");
    assert_eq!(test.placed("web"), "1@1:n1 2@1:n1 2@1:n2");
    test.send("n2 sees web.2@1#2 failed; obey");
    assert_eq!(watch(&mut test, 400), ["1@1:n1 2@1:n1"]);
}
