//! The health check by which load balancers choose among the hosts.

use tests::{Hosts, hosts::Cut, project::Project};

const CHECK: &str = "curl -s -m 3 -o /dev/null -w '[%{http_code}]' 127.0.0.1/.well-known/wharf/health";

#[test]
fn only_a_host_that_is_cut_off_from_a_service_fails_its_health_check() {
    let hosts = Hosts::start(3);
    let shop = Project::on(hosts.host(1));
    shop.write(
        "
  web:
    <<: *idle
    command: busybox httpd -f -h /
    deploy: {mode: global}
    x-wharf: {routes: [{host: shop.test, port: 80, tls: none}]}
  db:
    <<: *idle
    deploy: {placement: {constraints: [node.hostname == host-2]}}",
    );
    shop.ok("wharf up -d");
    let expect = |host: u8, status: &str| {
        hosts.host(host).sh("mkdir -p /srv/shop");
        Project(hosts.host(host)).wait_for(CHECK, status);
    };
    hosts.all().for_each(|host| expect(host, "[200]"));

    hosts.cut(3, Cut::Both);
    expect(3, "[503]");
    assert_eq!([1, 2].map(|host| hosts.host(host).sh(CHECK)), ["[200]"; 2]);
    hosts.reconnect(3);
    expect(3, "[200]");
    shop.wait_for("wharf events -A --timeline", "passes the health check of load balancers again");
    hosts.wait_until_up();

    // To the others, the host of the only replica is lost. It misses nothing itself.
    hosts.cut(2, Cut::Both);
    shop.wait_for("wharf status -o wide", "node-lost");
    assert_eq!([1, 2, 3].map(|host| hosts.host(host).sh(CHECK)), ["[200]"; 3]);
    hosts.reconnect(2);
    hosts.wait_until_up();
    hosts.end();
}
