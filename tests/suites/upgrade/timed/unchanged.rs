//! After an upgrade, the next deploy of an unchanged Compose project is accepted, keeps its data, and is no less available.

use std::{collections::BTreeSet, fs, path::Path};

use tests::{Cluster, Hosts, load::Load, program, project::Project};

use crate::upgrade::{newest, previous};

/// `spread` and `single` mount a file without `:ro`, and never write it. With data, `slow` starts in 30 s, which is longer
/// than three of its checks take.
const SERVICES: &str = "
  spread: &web
    <<: *idle
    command: busybox httpd -f -h /www
    stop_grace_period: 1s
    environment: [VERSION]
    volumes: ['./index.html:/www/index.html:ro']
    ports: ['8080:80']
    deploy: {replicas: 3}
  single: {<<: *web, ports: ['8081:80'], deploy: {}}
  folder: {<<: *idle, environment: [VERSION], volumes: ['./data:/data']}
  named: {<<: *idle, environment: [VERSION], volumes: ['named:/data']}
  image: {<<: *idle, environment: [VERSION], image: 'db:1'}
  slow:
    <<: *idle
    command: sh -c '[ ! -e /data/rows ] || sleep 30; echo >/started; exec sleep 9999'
    environment: [VERSION]
    volumes: ['slow:/data']
    healthcheck: {test: cat /started, interval: 2s}
volumes: {named: , slow: }
x-wharf: {folders: cluster}";
const WITH_DATA: [&str; 4] = ["folder", "named", "image", "slow"];
const PORTS: [u16; 2] = [8080, 8081];

#[test]
fn project_restarts_nothing_and_the_previous_command_line_still_deploys() {
    let mut cluster = Cluster::prepare(&[]);
    cluster.program = previous();
    let mut hosts = Hosts::start_prepared(cluster, 1);
    let shop = Project::on(hosts.host(1));
    shop.write(
        "
  web: {<<: *brief, environment: [VERSION], user: '70', volumes: ['./site:/www', './large:/large:ro'],
    x-wharf: {routes: [{host: www.shop.test, redirect: 'https://shop.test', tls: none}]}}
  db: {<<: *brief, image: 'db:1', volumes: ['./site/index.html:/page:ro']}
x-wharf: {folders: cluster}",
    );
    shop.ok(
        "mkdir site large; echo 1 | tee site/index.html site/.DS_Store; head -c 2M /dev/zero >large/video
        chown -R 501:20 .; VERSION=1 wharf up -d",
    );
    let replicas = "wharf ps -o 'jsonpath={[*].id}'";
    let before = shop.ok(replicas);
    assert_eq!(before.split(' ').count(), 2, "{before}");

    upgrade(&mut hosts);
    let shop = Project(hosts.host(1));
    fs::copy(previous(), hosts.host(1).path("/srv/earlier")).expect("a copy");
    shop.ok("export VERSION=1; wharf up -d --atomic; /srv/earlier up -d --atomic");
    assert_eq!(shop.ok(replicas), before);
    shop.ok("VERSION=2 wharf up -d --atomic; VERSION=3 /srv/earlier up -d --atomic");
    shop.says("wharf exec web -- sh -c set", 0, &["VERSION='3'"]);
    shop.ok("/srv/earlier rollout history; /srv/earlier rollout undo --release --downgrade --wait");
    shop.ok("echo 'services: {worker: {image: \"box:1\", command: sleep 9999}}' | wharf up -d -p other -f -
        /srv/earlier get services -n other");
    shop.says("wharf exec web -- sh -c set", 0, &["VERSION='2'"]);
    hosts.end();
}

#[test]
fn project_keeps_its_data_and_its_availability() {
    let mut cluster = Cluster::prepare(&[]);
    cluster.program = previous();
    let mut hosts = Hosts::start_prepared(cluster, 3);
    let shop = Project::on(hosts.host(1));
    shop.write(SERVICES);
    shop.ok("echo 'version 1,' >index.html; VERSION=1 wharf up -d");
    for service in WITH_DATA {
        shop.ok(&format!("wharf exec shop/{service} -- sh -c 'echo row >/data/rows'"));
    }
    let spread_before = count_nodes(&shop);

    upgrade(&mut hosts);
    let shop = Project(hosts.host(1));
    // The first deploy changes nothing in the project. The last one replaces all containers.
    for deploy in [
        "VERSION=1 wharf up -d",
        "VERSION=1 wharf compose up -d --wait",
        "echo 'version 2,' >index.html; VERSION=2 wharf compose up -d --wait",
    ] {
        deploy_without_failed_requests(&shop, deploy);
        assert!(count_nodes(&shop) >= spread_before, "after `{deploy}`: {}", shop.nodes("spread"));
        for service in WITH_DATA {
            let rows = shop.ok(&format!("wharf exec shop/{service} -- cat /data/rows"));
            assert_eq!(rows, "row\n", "{service} after `{deploy}`");
        }
    }
    for port in PORTS {
        shop.wait_for(&format!("curl -sS http://10.77.0.12:{port}/"), "version 2,");
    }
    shop.ok("VERSION=2 wharf diff --exit-code -f .");
    // Other machines of the team still have the earlier program.
    fs::copy(previous(), hosts.host(1).path("/srv/earlier")).expect("a copy");
    shop.says("/srv/earlier get services -A; /srv/earlier ps -A", 0, &["spread", "slow"]);
    hosts.end();
}

/// Returns the number of nodes with replicas of `spread`.
fn count_nodes(shop: &Project<'_>) -> usize {
    shop.nodes("spread").split(' ').collect::<BTreeSet<_>>().len()
}

fn upgrade(hosts: &mut Hosts) {
    for number in hosts.all() {
        fs::copy(program(), hosts.host(number).path("/srv/wharf")).expect("a copy");
        hosts.host_mut(number).set_program(Path::new("/srv/wharf"));
        for daemon in ["server", "agent"] {
            hosts.host(number).stop(daemon);
            hosts.host(number).start(daemon);
            hosts.wait_until_up();
        }
    }
    Project(hosts.host(1)).wait_for("wharf cluster status", &format!("level    {}\n", newest()));
}

#[track_caller]
fn deploy_without_failed_requests(shop: &Project<'_>, deploy: &str) {
    let loads = PORTS.map(|port| Load::start_at([10, 77, 0, 12].into(), port, 20));
    let output = shop.ok(&format!("({deploy}) 2>&1"));
    for (port, load) in PORTS.into_iter().zip(loads) {
        load.wait_for_requests(20);
        let failed = load.stop().failed;
        assert!(failed.is_empty(), "port {port} during `{deploy}`: {failed:#?}\n{output}");
    }
}
