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
