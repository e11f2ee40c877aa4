//! A Compose project of b0025df5 keeps its files and its clients through the upgrade to feature level 22.

use std::{fs, path::Path};

use tests::{Cluster, Hosts, program, project::Project};

const SERVICES: &str = "
  db: {<<: *idle, image: 'db:1', command: '${RUN:-sleep 9999}'}
  files: {<<: *idle, volumes: ['/srv/files:/data']}
  named: {<<: *idle, volumes: ['named:/data']}
  web: {<<: *idle, volumes: ['./data:/data', './conf:/etc/web']}
volumes: {named: }";
const EACH: &str = "for it in db files named web; do wharf exec shop/$it -- sh -c";

#[test]
fn project_keeps_its_files_even_if_its_first_deploy_fails() {
    let mut cluster = Cluster::prepare(&[]);
    cluster.program = super::release("b0025df5");
    let mut hosts = Hosts::start_prepared(cluster, 3);
    let shop = Project::on(hosts.host(1));
    shop.write(SERVICES);
    // Until its first deploy, the project is not tied to its files: a slow restart of an agent would move it.
    shop.ok("wharf cluster settings --node-lost-after 10m");
    shop.ok(&format!("mkdir conf; echo old >conf/a; wharf up -d; {EACH} 'echo row >/data/rows'; done"));

    for number in hosts.all() {
        fs::copy(program(), hosts.host(number).path("/srv/wharf")).expect("a copy");
        hosts.host_mut(number).set_program(Path::new("/srv/wharf"));
    }
    let shop = Project(hosts.host(1));
    shop.says("wharf up -d web", 0, &["the servers are of an earlier version"]);
    for daemon in ["server", "agent"] {
        for number in hosts.all() {
            hosts.host(number).stop(daemon);
            hosts.host(number).start(daemon);
            hosts.wait_until_up();
        }
    }
    shop.wait_for("wharf diff -f .", "anon--db--data");
    shop.says("RUN='sh -c \"exit 1\"' wharf up -d db", 4, &[]);
    shop.says("wharf rollout undo db", 1, &["without the data in /data"]);
    shop.ok("echo new >conf/a; wharf up -d; wharf restart db files named web --wait");
    assert_eq!(shop.ok(&format!("{EACH} 'cat /data/rows'; done")), "row\n".repeat(4));
    assert_eq!(shop.ok("wharf exec web -- sh -c 'cat /etc/web/a && echo >/etc/web/b'"), "new\n");
    shop.ok("wharf diff --exit-code -f .");
    hosts.end();
}

#[test]
fn no_request_fails_while_hosts_are_upgraded_one_by_one() {
    let mut cluster = Cluster::prepare(&[]);
    cluster.program = super::release("b0025df5");
    let mut hosts = Hosts::start_prepared(cluster, 3);
    let shop = Project::on(hosts.host(1));
    shop.write("\n  web: {<<: *idle, command: busybox httpd -f -h /etc, ports: ['8080:80'], scale: 3, x-wharf: {dualStack: true}}");
    shop.ok("wharf up -d; cp $(which wharf) /srv/old");
    shop.wait_for("nft list map ip6 wharf services", "8080");
    let urls = "'http://{10.77.0.11,10.77.0.12,10.77.0.13,\\[fd77::12\\]}:8080/hostname'";
    shop.ok(&format!("while sleep 0.02; do curl -fsSm 5 {urls} || true; done >../answers 2>../errors &"));
    // The first host also returns to the release once.
    for (number, path) in
        [(1, "/srv/wharf"), (1, "/srv/old"), (2, "/srv/wharf"), (3, "/srv/wharf"), (1, "/srv/wharf")]
    {
        if !hosts.host(number).path(path).exists() {
            fs::copy(program(), hosts.host(number).path(path)).expect("a copy");
        }
        hosts.host_mut(number).set_program(Path::new(path));
        for daemon in ["server", "agent"] {
            hosts.host(number).stop(daemon);
            hosts.host(number).start(daemon);
            hosts.wait_until_up();
            // Older followers then forward the calls that they do not know to a leader that does.
            let transfer = format!("wharf cluster transfer-leader host-{number} && echo TRANSFERRED");
            Project(hosts.host(1)).wait_for(&transfer, "TRANSFERRED");
        }
        let shop = Project(hosts.host(1));
        let next = shop.ok("echo $(($(wc -l <../answers) + 300))");
        shop.wait_for(&format!("sed -n {}p ../answers", next.trim()), "web");
        assert_eq!(shop.ok("cat ../errors"), "", "host {number} with {path}");
    }
    for number in 1..=3 {
        let log = fs::read_to_string(hosts.folder(number).join("agent.log")).expect("a log");
        assert!(!log.contains("the addresses of this host have changed"), "{log}");
    }
    let shop = Project(hosts.host(1));
    shop.wait_for("nft list ruleset | unshare --net nft -f - && echo loaded", "loaded");
    shop.ok("wharf restart web --wait");
    hosts.end();
}
