//! Hosts behind NAT, with several networks, with changing addresses, and far from each other.

use std::{
    net::SocketAddr,
    process::Command,
    time::{Duration, Instant},
};

use tests::{
    Hosts,
    application::{
        Pace, Payments,
        compose::{self, BASE_IMAGE, PORT, succeed},
    },
    http,
    project::Project,
    rented::{self, LINKS, SERVER},
    wait_for,
};

/// A web server on each node.
pub(crate) const WEB: &str =
    "\n  web: {<<: *idle, command: busybox httpd -f -h /, ports: ['8080:80'], deploy: {mode: global}}";

/// Waits until the published port of each host has led to all replicas, and then downloads a large file from them.
pub(crate) fn all_reach_each_other(hosts: &Hosts) {
    let count = hosts.all().len();
    let each = format!("for try in $(seq {count}); do curl -fsS 127.0.0.1:8080");
    for number in hosts.all() {
        hosts.host(number).sh("mkdir -p /srv/shop");
        let host = Project(hosts.host(number));
        host.wait_for(
            &format!("echo [$({each}/etc/hostname -m 2; done | sort -u | wc -l)]"),
            &format!("[{count}]"),
        );
        host.ok(&format!("{each}/bin/busybox -m 60 -r 0-99999 -o /dev/null; done"));
    }
}

/// Forms a cluster without any option. The first two hosts have servers.
fn sites(count: u8) -> Hosts {
    let hosts = Hosts::unjoined(count);
    rented::wire(&hosts, &LINKS, 30.0, 0.0);
    let first = Project(hosts.host(1));
    first.0.sh("mkdir /srv/shop; wharf cluster init");
    first.0.start("server");
    first.0.start("agent");
    first.wait_for("wharf get nodes", "ready");
    for (number, role) in [(2, "server")].into_iter().chain((2..=count).map(|number| (number, "agent"))) {
        let token = hosts.cluster.ok(&["cluster", "token", "create", "--role", role]);
        hosts.host(number).ok(&["join", "--token", token.trim(), SERVER]);
        hosts.host(number).start(role);
    }
    first.wait_for(
        "echo [$(wharf get nodes | grep -cw ready) $(wharf cluster members | grep -cw voter)]",
        &format!("[{count} 2]"),
    );
    hosts
}

#[test]
fn hosts_behind_nat_form_a_cluster_and_follow_a_new_address_of_their_router() {
    let hosts = sites(4);
    let shop = Project::on(hosts.host(1));
    shop.write(&format!("{WEB}\n  db: {{<<: *idle, volumes: ['data:/data']}}\nvolumes: {{data: }}"));
    shop.ok("wharf node cordon host-3; wharf up -d db; wharf node uncordon host-3; wharf up -d");
    all_reach_each_other(&hosts);
    shop.ok("wharf volume move data host-3 --wait; wharf exec db -- sh -c 'echo row >/data/rows'");
    if !shop.ok("wharf describe node host-1").contains("WireGuard") {
        shop.wait_for("wharf status", "unencrypted between host-1, host-2, host-3");
    }
    rented::on_router(&rented::office_at(33));
    shop.ok("wharf cluster transfer-leader host-2");
    shop.wait_for("wharf describe node host-3", "198.51.100.33");
    all_reach_each_other(&hosts);
    // Unlike those of a host itself, these connections do not change their source port in the tunnel after a loss.
    rented::on_router("for try in $(seq 24); do curl -fsSm 20 198.51.100.2:8080/etc/hostname; done");
    shop.says("wharf volume move data host-1 --wait; wharf exec db -- cat /data/rows", 0, &["\nrow\n"]);
    hosts.end();
}

#[test]
fn private_network_is_preferred_until_it_fails_and_nodes_follow_their_only_server() {
    let hosts = Hosts::unjoined(2);
    for number in hosts.all() {
        hosts.host(number).sh(&format!("ip address add 198.51.100.{number}/24 dev eth0"));
    }
    hosts.host(1).ok(&["cluster", "init", "--advertise", SERVER]);
    hosts.host(1).start("server");
    hosts.host(1).start("agent");
    hosts.wait_until_all_answer();
    let token = hosts.cluster.ok(&["cluster", "token", "create", "--role", "agent"]);
    hosts.host(2).ok(&["join", "--token", token.trim(), SERVER]);
    hosts.host(2).start("agent");
    hosts.wait_until_up();
    let shop = Project::on(hosts.host(1));
    shop.write(WEB);
    shop.ok("wharf up -d; nft 'table ip own { chain own { type filter hook input priority 0; ip saddr 10.77.0.12 udp dport 7480 counter; }; }'");
    shop.wait_for("nft list table ip own | grep -q 'packets [1-9]' && echo counted", "counted");
    all_reach_each_other(&hosts);

    shop.ok("ip address delete 10.77.0.11/24 dev eth0");
    all_reach_each_other(&hosts);
    shop.ok("ip address delete 198.51.100.1/24 dev eth0; ip address add 198.51.100.9/24 dev eth0");
    shop.wait_for("wharf get nodes -o wide | grep ready", "198.51.100.9");
    Project(hosts.host(2)).wait_for("cat /var/lib/wharf/agent/servers", "198.51.100.9:7400");
    hosts.wait_until_up();
    shop.ok("wharf restart web --wait");
    all_reach_each_other(&hosts);
    hosts.end();
}

#[test]
fn server_that_accepts_no_connections_is_a_problem_before_it_leads() {
    let hosts = Hosts::start(3);
    let shop = Project::on(hosts.host(1));
    let closed = if hosts.leader() == 3 { 2 } else { 3 };
    hosts
        .host(closed)
        .sh("nft 'table ip own { chain own { type filter hook input priority 0; tcp dport 7400 drop; }; }'");
    shop.wait_for("wharf status", &format!("cannot connect to it at 10.77.0.1{closed}:7400"));
    hosts.end();
}

#[test]
fn servers_swap_their_addresses() {
    let hosts = Hosts::start(3);
    let shop = Project::on(hosts.host(1));
    shop.write(WEB);
    shop.ok("wharf up -d");
    for (number, other) in [(2, 3), (3, 2)] {
        hosts
            .host(number)
            .sh(&format!("ip -4 address flush dev eth0; ip address add 10.77.0.1{other}/24 dev eth0"));
    }
    shop.ok("ip neighbour flush dev eth0");
    shop.wait_for("wharf cluster members -o json | grep -c otherAddresses | sed s/2/both/", "both");
    shop.wait_for(
        "wharf cluster transfer-leader host-3; wharf cluster status | grep ^leader | xargs",
        "leader host-3",
    );
    hosts.wait_until_up();
    all_reach_each_other(&hosts);
    hosts.host(2).stop("server");
    hosts.host(2).sh("sed -i /advertise/s/0.12/0.13/ /var/lib/wharf/server/host.json");
    hosts.host(2).start("server");
    shop.wait_for("wharf cluster members | grep host-2", "10.77.0.13:7400");
    hosts.end();
}

/// Writes for ten minutes, and then compares the roles that the servers have logged.
fn keeps_its_leader(hosts: &Hosts) {
    let changes =
        || Vec::from_iter(hosts.all().map(|it| hosts.log(it, "server").matches("role=Leader").count()));
    let (before, began, mut slowest) = (changes(), Instant::now(), Duration::ZERO);
    assert!(before.iter().sum::<usize>() > 0);
    while began.elapsed() < Duration::from_secs(600) {
        let sent = Instant::now();
        hosts.cluster.ok(&["node", "label", "host-1", &format!("second={}", began.elapsed().as_secs())]);
        slowest = slowest.max(sent.elapsed());
        // The length of the time is the subject.
        std::thread::sleep(Duration::from_secs(1));
    }
    println!("the slowest write took {slowest:.1?}");
    assert_eq!(changes(), before, "the numbers of won elections");
}

#[test]
#[ignore = "it takes ten minutes: tests/run long"]
fn servers_keep_their_leader_on_saturated_hosts() {
    let hosts = Hosts::start(3);
    let shop = Project::on(hosts.host(1));
    shop.write(
        "
  spin: {<<: *idle, scale: 6, command: [sh, -c, 'for it in $$(seq 30); do while :; do :; done & done; wait']}
  write: {<<: *idle, scale: 3, command: [sh, -c, 'while :; do dd if=/dev/zero of=/file bs=1M count=300 conv=notrunc,fsync; done']}",
    );
    shop.ok("wharf up -d");
    keeps_its_leader(&hosts);
}

mod needs_applications {
    use super::*;

    #[test]
    #[ignore = "its packages and images take three minutes: tests/run long"]
    fn outside_client_loses_no_payment_on_hosts_at_three_providers() {
        let (hosts, project, entrance) =
            (sites(3), compose::Project::copy(), SocketAddr::from(([198, 51, 100, 2], PORT)));
        let ok = |line: &str| {
            let mut command = hosts.cluster.command(&Vec::from_iter(line.split(' ')));
            succeed(project.isolate_builders(command.current_dir(project.folder())))
        };
        let paid = || {
            wait_for("the application", Duration::from_secs(600), || {
                http::get_within(Pace::FAST.timeout, entrance, "/paid")
            })
        };
        let move_database = |node| drop(ok(&format!("volume move postgres-data {node} -n shop --wait")));
        succeed(
            project
                .isolate_builders(&mut Command::new("podman"))
                .arg("import")
                .arg(project.base_files())
                .arg(BASE_IMAGE),
        );
        ok(&format!("image push -n shop {}", project.images().display()));
        project.edit("compose.yaml", "retries: 30", "retries: 300");
        // So that the database has to move there, away from its clients.
        ok("node cordon host-3");
        ok("up -d");
        ok("node uncordon host-3");

        let payments = Payments::start(entrance, Pace::FAST);
        payments.during("a move of the database to the office", || move_database("host-3"));
        project.edit(".env", "GREETING=hello", "GREETING=welcome");
        let failed = payments.during("a rollout", || drop(ok("up -d")));
        assert!(failed.is_empty(), "{failed:#?}");
        payments.during("a new address of the router", || {
            rented::on_router(&rented::office_at(33));
            wait_for("the node", Duration::from_secs(120), || {
                let node = ok("describe node host-3");
                if node.contains("198.51.100.33") { Ok(paid()) } else { Err(node) }
            });
        });
        payments.during("a power failure of all hosts", || {
            hosts.all().for_each(|number| hosts.host(number).lose_power());
            hosts.all().for_each(|number| hosts.host(number).boot());
            paid();
        });
        assert!(ok("logs postgres -n shop").contains("ready to accept connections"));
        payments.during("a move of the database to the cloud", || move_database("host-1"));
        payments.end().verify(&paid());
    }
}

mod waiting {
    use super::*;

    #[test]
    #[ignore = "it takes ten minutes: tests/run long"]
    fn distant_servers_keep_their_leader_although_packets_are_lost() {
        let hosts = Hosts::unjoined(3);
        rented::wire(
            &hosts,
            &["10.77.0.11", "10.77.0.12", "10.77.0.13"].map(|address| (address, 1500)),
            80.0,
            1.0,
        );
        keeps_its_leader(&hosts.join());
    }
}
