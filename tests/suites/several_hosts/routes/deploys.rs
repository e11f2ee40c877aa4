//! Rollouts of gunicorn under load through the proxies of three hosts, with a drain, a killed server, a killed agent and
//! an upgrade of the proxies. No request fails, and each POST arrives exactly once.

use std::{
    fs::{self, OpenOptions},
    io::Write as _,
    os::unix::fs::MetadataExt as _,
    path::Path,
    time::Instant,
};

use tests::{
    Cluster, Hosts,
    cluster::kill_9,
    https_load::{HttpsLoad, Target},
    leftovers, program,
    shop::{Program, Service, Shop},
    wait_for,
};

use super::{SOON, addresses};

fn check(per_second: u32, rollouts: u32) {
    let mut cluster = Cluster::prepare(&[]);
    let installed = cluster.folder().join("wharf");
    fs::copy(program(), &installed).expect("the program is installed");
    cluster.program.clone_from(&installed);
    let hosts = Hosts::start_prepared(cluster, 3);
    let shop = Shop::prepare(&hosts.cluster.socket());
    deploy(&shop, 0);
    let (proxies, authority) = (addresses(&hosts), shop.authority());
    let prefixes = &["", "", "", "/sync"];
    let load = HttpsLoad::start(
        Target { proxies: &proxies, host: "shop.test", prefixes, authority: &authority },
        per_second,
    );
    let check = |after: &str| load.check(after, per_second as usize);
    check("the start");
    let (connections, processes) = (load.connections(), proxy_processes());
    assert_eq!(processes.len(), 3, "{processes:?}");

    // Each fault happens during a rollout.
    let faults: [(&str, &(dyn Fn() + Sync)); 4] = [
        ("the kill of the leader", &|| kill_9(hosts.server(hosts.leader()))),
        ("the kill of an agent", &|| kill_9(hosts.agent(2))),
        ("a drain", &|| {
            hosts.cluster.ok(&["node", "drain", "host-3", "--wait"]);
            hosts.cluster.ok(&["node", "uncordon", "host-3"]);
        }),
        ("the upgrade", &|| {
            assert_eq!(proxy_processes(), processes, "only an upgrade replaces a proxy");
            assert_eq!(load.connections(), connections, "only an upgrade closes a connection");
            upgrade(&hosts, &installed);
        }),
    ];
    let mut faults = faults.iter().copied();
    for number in 1..=rollouts {
        let began = Instant::now();
        let fault = if number % (rollouts / 4) == 0 { faults.next() } else { None };
        std::thread::scope(|scope| {
            let rollout = scope.spawn(|| deploy(&shop, number));
            if let Some((_, cause)) = fault {
                wait_for("the rollout to begin", SOON, || {
                    let service = hosts.cluster.service("web");
                    if service["status"]["revision"] == number + 1 { Ok(()) } else { Err(service) }
                });
                cause();
            }
            rollout.join().expect("the rollout succeeds");
        });
        let what = format!("rollout {number} with {}", fault.map_or("no fault", |(name, _)| name));
        println!("{what}: {:.1?}", began.elapsed());
        check(&what);
        hosts.wait_until_all_answer();
    }

    let reconnected = load.connections() - connections;
    let tally = load.stop();
    let rate = tally.answered as f64 / tally.lasted.as_secs_f64();
    println!(
        "{} requests in {:.0?}: {rate:.0} per second, the slowest took {:.2?}; {connections} connections, and \
         {reconnected} after the upgrade",
        tally.answered, tally.lasted, tally.slowest
    );
    assert_eq!(tally.failed, [""; 0]);
    let arrived = shop.orders();
    assert_eq!(arrived.symmetric_difference(&tally.orders).collect::<Vec<_>>(), [""; 0]);
    if timing::checks_promises() {
        assert!(rate > 0.97 * f64::from(per_second), "{rate:.0} requests per second");
    }
    hosts.end();
}

/// Deploys a release of gunicorn with threads, and of gunicorn's default worker under `/sync`.
fn deploy(shop: &Shop, release: u32) {
    let env = format!("RELEASE: '{release}'");
    let web = Service { replicas: 3, env: &env, update: "order: start-first, maxSurge: 2", ..Service::WEB };
    let routes = "{host: shop.test, path: /sync, stripPrefix: true}";
    shop.deploy(&[web, Service { name: "sync", program: Program::Sync, replicas: 2, routes, ..web }]);
}

fn proxy_processes() -> Vec<i32> {
    let proxies =
        leftovers::processes().into_iter().filter(|process| process.command.contains(" proxy serve"));
    proxies.map(|process| process.pid).collect()
}

/// Replaces the program like a package manager, restarts the agents, and waits until only new proxies run.
fn upgrade(hosts: &Hosts, installed: &Path) {
    let new = installed.with_extension("new");
    fs::copy(installed, &new).expect("a copy");
    OpenOptions::new().append(true).open(&new).and_then(|mut file| file.write_all(b"2")).expect("a change");
    fs::rename(&new, installed).expect("the program is replaced");
    hosts.all().for_each(|host| kill_9(hosts.agent(host)));
    let size = |path: &Path| fs::metadata(path).map(|file| file.size()).ok();
    wait_for("three proxies of the new program, and no others", 2 * SOON, || {
        let running: Vec<_> =
            proxy_processes().iter().map(|pid| size(format!("/proc/{pid}/exe").as_ref())).collect();
        if running == [size(installed); 3] { Ok(()) } else { Err(running) }
    });
}

mod full {
    use super::*;

    mod timed {
        use super::*;

        #[test]
        fn four_rollouts_with_faults_lose_no_request() {
            check(100, 4);
        }
    }
}

mod needs_optimized {
    use super::*;

    #[test]
    #[ignore = "needs both processors and an optimized program: tests/run long"]
    fn twenty_rollouts_with_faults_lose_none_of_a_thousand_requests_per_second() {
        check(1_000, 20);
    }
}
