//! Incidents of a small site: what wharf repairs, what it reports, and what it can tell afterwards.

use tests::{Hosts, project::Project};

#[test]
fn an_undo_returns_to_what_ran_before() {
    let hosts = Hosts::start(1);
    let shop = Project::on(hosts.host(1));
    shop.write("\n  web: {<<: *idle, environment: [V], x-wharf: {update: {minReady: 0s}}}");
    shop.ok("V=good wharf up -d");
    for bad in ["first", "second"] {
        shop.ok(&format!("V={bad} wharf up -d; wharf rollout undo web --wait"));
        assert_eq!(shop.ok("wharf exec web -- sh -c 'echo $V'"), "good\n", "after the {bad} undo");
    }
    hosts.end();
}

#[test]
fn a_search_in_logs_includes_replaced_replicas_and_names_silent_nodes() {
    let hosts = Hosts::start(2);
    let shop = Project::on(hosts.host(1));
    shop.write("\n  web: {<<: *idle, command: sh -c 'echo $V one; echo $V two; exec sleep 9999'}");
    shop.ok("wharf node cordon host-2; V=old wharf up -d; date -u +%FT%TZ >/srv/between; V=new wharf up -d");
    let lines =
        |options: &str| shop.ok(&format!("wharf logs shop/web {options} | grep -oE '(old|new) ...' | xargs"));
    assert_eq!(lines("--search one"), "old one new one\n");
    assert_eq!(lines("--since 1h"), "old one old two new one new two\n");
    assert_eq!(lines("--until $(cat /srv/between) --tail 1"), "old two\n");
    hosts.host(2).stop("agent");
    shop.wait_for("wharf logs shop/web --search one", "no answer from node host-2");
    hosts.host(2).start("agent");
    hosts.end();
}
