//! Upgrades one host after the other while services run and users send requests.

use std::{net::Ipv4Addr, path::Path, time::Duration};

use tests::{
    ProcessCluster,
    jobs::expect,
    load::Load,
    program,
    registers::{Pace, Registers, Servers},
};

use crate::upgrade::{
    Service, access, before_jobs, jobs, level, load_image, newest, ok, pids, previous, routes, wait_for_level,
};

const SERVERS: [&str; 3] = ["server1", "server2", "server3"];
const PORT: u16 = 18_080;
const REPLICAS: usize = 4;
/// The maximum time that a client may wait for a request, including retries. A stopping server transfers its leadership
/// first.
const MAX_REQUEST_DURATION: Duration = Duration::from_secs(10);

/// Stops a server gracefully and starts it with another program.
fn replace_server(cluster: &mut ProcessCluster, server: &str, program: &Path) {
    cluster.stop(server);
    cluster.install(server, program);
    cluster.start_to_answer(server);
    cluster.wait_for_voters(&SERVERS);
}

/// Replaces the program of an agent. It is killed so that containers continue to run, because these agents stop their
/// containers on SIGTERM.
fn replace_agent(cluster: &mut ProcessCluster, agent: &str, program: &Path, agents: usize) {
    cluster.kill(agent);
    cluster.wait_for_nodes(agents - 1);
    cluster.install(agent, program);
    cluster.start(agent);
    cluster.wait_for_nodes(agents);
}

/// Performs common user operations with both programs, through all servers.
fn check_user_operations(cluster: &ProcessCluster, old: &Path, round: u32) {
    let programs = [old.to_owned(), program()];
    let asks = SERVERS.iter().flat_map(|server| programs.iter().map(move |program| (*server, program)));
    for (number, (server, program)) in (0u32..).zip(asks) {
        let version = round * 10 + number;
        let side = Service { version, home: None, ..Service::at_home("side") };
        let path = side.write(cluster);
        ok(cluster, program, server, &["apply", "--wait", "--timeout", "2m", "-f", &path]);
        let count = (2 + number % 2).to_string();
        ok(cluster, program, server, &["scale", "side", &count, "--wait"]);
        let said = ok(cluster, program, server, &["exec", "side", "--", "/bin/cat", "/tmp/index.html"]);
        assert!(said.contains(&format!("version {version},")), "round {round} at {server}: {said}");
        let said = ok(cluster, program, server, &["logs", "side"]);
        assert!(said.contains("started"), "round {round} at {server}: {said}");
        ok(cluster, program, server, &["rollout", "restart", "side", "--wait"]);
        ok(cluster, program, server, &["get", "nodes"]);
    }
    let (old, new) = (&programs[0], &programs[1]);
    for (program, server) in [(old, "server1"), (new, "server3")] {
        ok(cluster, program, server, &["node", "cordon", "agent3"]);
        ok(cluster, program, server, &["node", "uncordon", "agent3"]);
        ok(cluster, program, server, &["node", "drain", "agent3", "--wait"]);
        ok(cluster, program, server, &["node", "uncordon", "agent3"]);
        ok(cluster, program, server, &["cluster", "token", "create", "--role", "agent"]);
        let name = format!("ci-{round}-{server}");
        ok(cluster, program, server, &["token", "create", &name, "--role", "viewer"]);
        let file = cluster.folder().join(format!("{name}.backup")).display().to_string();
        let key = cluster.folder().join("backup.key").display().to_string();
        ok(cluster, program, server, &["cluster", "backup", &file, "--backup-key", &key]);
    }
}

/// Checks that old servers and agents cause no silently wrong answer to a search, or about the history.
fn check_search_and_history(cluster: &ProcessCluster, of_history: &str) {
    for server in SERVERS {
        let found = ok(cluster, &program(), server, &["logs", "web", "--search", "STARTED", "--tail", "1"]);
        let last_matches = found.lines().filter(|line| line.ends_with("started again")).count();
        assert_eq!([found.lines().count(), last_matches], [REPLICAS; 2], "at {server}: {found}");
        expect(&cluster.ask_by(&program(), server, &["top", "service", "web"]), 1, &[of_history]);
    }
}

/// A moment of the upgrade. Each one names a server that has the new program.
#[derive(Clone, Copy)]
enum Stage<'a> {
    /// `agent1` is new too.
    OneServer(&'a str),
    /// `agent2` is the only old agent from here on.
    TwoServers(&'a str),
    AllServers(&'a str),
    AllAgents(&'a str),
}

/// The service that answers requests during the upgrade.
const WEB: Service =
    Service { name: "web", home: Some("web"), replicas: REPLICAS as u32, version: 1, publish: Some(PORT) };

#[test]
fn hosts_are_upgraded_one_by_one_without_downtime() {
    let mut cluster = ProcessCluster::of_program(previous(), 3, 3);
    upgrade(&mut cluster, &previous(), |_, _| {});
    cluster.end();
}

#[test]
fn hosts_of_a_release_without_jobs_are_upgraded_and_then_accept_the_new_features() {
    let (old, new) = (before_jobs(), program());
    let mut cluster = ProcessCluster::of_program(old.clone(), 3, 3);
    let deployer = access::create_deployer(&cluster);
    let check_refusals = |cluster: &ProcessCluster| {
        jobs::check_refusals(cluster, &SERVERS);
        routes::check_refusals(cluster, &SERVERS, &WEB);
        access::check_refusals(cluster, &SERVERS);
    };
    upgrade(&mut cluster, &old, |cluster, stage| match stage {
        Stage::OneServer(server) => {
            check_search_and_history(cluster, "upgrade");
            expect(&cluster.ask_by(&new, server, &["audit"]), 1, &["incomplete", "too old"]);
            check_refusals(cluster);
        }
        Stage::TwoServers(server) => {
            assert!(level(cluster, server).starts_with("14"), "{}", level(cluster, server));
            check_refusals(cluster);
        }
        Stage::AllServers(server) => {
            jobs::check_after_servers(cluster, server, "agent2");
            check_search_and_history(cluster, "to keep a history: agent2");
        }
        Stage::AllAgents(server) => {
            routes::check_after_upgrade(cluster, server, &WEB);
            access::check_after_upgrade(cluster, server, &deployer);
        }
    });
    check_older_build_is_refused(&mut cluster, &old, &new);
    cluster.end();
}

/// Upgrades three servers and three agents under load. `check` has the checks that depend on the old release.
fn upgrade(cluster: &mut ProcessCluster, old: &Path, check: impl Fn(&ProcessCluster, Stage<'_>)) {
    let new = program();
    load_image(cluster);
    // Keeps the replicas that answer requests away from the third node.
    for agent in ["agent1", "agent2"] {
        cluster.ok(&["node", "label", agent, "home=web"]);
    }
    cluster.ok(&["apply", "--wait", "-f", &WEB.write(cluster)]);
    let before = pids(cluster, "web", REPLICAS);
    let load = Load::start_at(Ipv4Addr::LOCALHOST.into(), PORT, 50);
    let sockets = SERVERS.iter().map(|server| cluster.socket(server)).collect();
    let registers = Registers::start(Servers::at_sockets(sockets), Pace::LIGHT, "agent2");

    // Upgrades a follower, downgrades it and upgrades it again.
    let leader = cluster.leader();
    let followers: Vec<&str> = SERVERS.into_iter().filter(|server| *server != leader).collect();
    for program in [&new, old, &new] {
        replace_server(cluster, followers[0], program);
    }
    replace_agent(cluster, "agent1", &new, 3);
    check_user_operations(cluster, old, 1);
    check(cluster, Stage::OneServer(followers[0]));
    // Upgrades the leader. An upgraded server may become the next one.
    let leader = cluster.leader();
    let second = if leader == followers[0] { followers[1] } else { leader.as_str() };
    replace_server(cluster, second, &new);
    replace_agent(cluster, "agent3", &new, 3);
    cluster.ok(&["cluster", "transfer-leader", followers[0]]);
    check_user_operations(cluster, old, 2);
    check(cluster, Stage::TwoServers(followers[0]));
    // Upgrades the last server, after which the cluster raises its feature level.
    let last =
        SERVERS.into_iter().find(|server| *server != second && *server != followers[0]).expect("one is left");
    replace_server(cluster, last, &new);
    for server in SERVERS {
        wait_for_level(cluster, server);
    }
    check(cluster, Stage::AllServers(last));
    replace_agent(cluster, "agent2", &new, 3);
    check_user_operations(cluster, old, 3);
    check(cluster, Stage::AllAgents(last));

    let writes = registers.stop();
    println!("{writes:?}");
    assert!(writes.longest < timing::promised(MAX_REQUEST_DURATION), "{writes:?}");
    let requests = load.stop();
    println!("{} requests in {:?}", requests.answered, requests.lasted);
    assert!(requests.answered > 0 && requests.failed.is_empty(), "{:?}", requests.failed);
    assert_eq!(pids(cluster, "web", REPLICAS), before, "nothing was started again");
}

/// Checks that an older server can no longer take part, neither as a new member nor with its existing data.
fn check_older_build_is_refused(cluster: &mut ProcessCluster, old: &Path, new: &Path) {
    cluster.install_everywhere(new);
    let token = cluster.token("server", &[]);
    cluster.install("server4", old);
    let refused = cluster.try_join("server4", &token);
    assert!(refused.code != 0 && refused.stderr.contains("install their build here"), "{refused:#?}");

    cluster.stop("server3");
    cluster.install("server3", old);
    cluster.start("server3");
    assert_ne!(cluster.exit_code("server3"), 0);
    let log = cluster.log("server3");
    // In the words of the older build.
    assert!(log.contains("install the build of the other servers"), "{log}");
    cluster.install("server3", new);
    cluster.start_to_answer("server3");
    cluster.wait_for_voters(&SERVERS);
    assert_eq!(level(cluster, "server3"), newest());
}
