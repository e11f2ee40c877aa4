//! Routes on three hosts. The clients run on the machine, which is outside of the cluster.

mod deploys;

use std::{net::IpAddr, time::Duration};

use tests::{
    Hosts,
    curl::{self, Curl},
    http,
    https_load::{HttpsLoad, Target},
    in_network_of, run_inside,
    shop::{self, Service, Shop},
    wait_for,
};

const SOON: Duration = Duration::from_secs(60);
const URL: &str = "https://shop.test/";
/// The time that a replica needs to start, in the test of waiting requests.
const START: Duration = Duration::from_secs(2);

fn addresses(hosts: &Hosts) -> Vec<IpAddr> {
    hosts.all().map(|host| hosts.address(host)).collect()
}

#[test]
fn requests_and_connections_wait_through_a_stop_first_update_a_volume_move_and_a_backup() {
    let hosts = Hosts::start(3);
    let shop = Shop::prepare(&hosts.cluster.socket());
    let env = format!("START_SECONDS: '{}'", START.as_secs());
    let mounts = "{target: /data, volume: web-data}";
    let web = Service { env: &env, update: "order: stop-first", mounts, ..Service::WEB };
    shop.deploy(&[web, Service { name: "caller", routes: "", ..Service::WEB }]);
    let caller = i64::from(hosts.cluster.pids("caller")[0]);
    let resolved = run_inside(caller, "getent ahostsv4 web");
    let virtual_address: IpAddr =
        resolved.split(' ').next().and_then(|address| address.parse().ok()).expect("an address");
    let (proxies, authority) = (addresses(&hosts), shop.authority());
    let target = Target { proxies: &proxies, host: "shop.test", prefixes: &[""], authority: &authority };
    let load = HttpsLoad::start(target, 50);
    load.check("the start", 50);

    // Runs a command while the caller opens one connection after the other. Returns the longest request.
    let during = |args: &[&str]| {
        let slowest = std::thread::scope(|scope| {
            let command = scope.spawn(|| hosts.cluster.ok(args));
            in_network_of(caller, || {
                let mut slowest = Duration::ZERO;
                while !command.is_finished() {
                    let began = std::time::Instant::now();
                    let answer = http::get_within(SOON, (virtual_address, shop::PORT).into(), "/");
                    assert!(answer.is_ok(), "during {args:?}, after {:?}: {answer:?}", began.elapsed());
                    slowest = slowest.max(began.elapsed());
                    std::thread::sleep(Duration::from_millis(20));
                }
                slowest
            })
        });
        println!("{args:?}: a connection to the virtual address waited for {slowest:.1?}");
        load.check(&args.join(" "), 50);
        slowest
    };
    assert!(during(&["rollout", "restart", "web", "--wait"]) > START);
    assert!(during(&["volume", "move", "web-data", "--wait"]) > START);
    during(&["volume", "backup", "web-data", &hosts.cluster.folder().join("backup").display().to_string()]);

    let tally = load.stop();
    assert_eq!(tally.failed, [""; 0]);
    assert!(tally.slowest > START, "no request has waited: {:?}", tally.slowest);
    assert!(shop.orders() == tally.orders, "the replicas have other orders than the clients");
    hosts.end();
}

#[test]
fn proxies_apply_the_rules_of_a_service_to_the_client_and_run_on_the_chosen_nodes() {
    let hosts = Hosts::start(3);
    let shop = Shop::prepare(&hosts.cluster.socket());
    shop.deploy(&[Service::WEB]);
    let authority = shop.authority();
    let curls: Vec<Curl> = addresses(&hosts).into_iter().map(|proxy| Curl::at(proxy, &authority)).collect();
    let client = curls[0].get(URL).json()["client"].as_str().expect("an address").to_owned();
    assert!(!addresses(&hosts).contains(&client.parse().expect("one address")), "{client} is a host");

    // Two of the three proxies reach the replica through the overlay.
    for (rule, status) in [
        ("{addresses: 198.51.100.0/24}".to_owned(), 403),
        (format!("{{addresses: {client}/32, ports: [http]}}"), 200),
        ("{namespace: default}".to_owned(), 403),
        ("{addresses: 0.0.0.0/0}".to_owned(), 200),
    ] {
        shop.deploy(&[Service { more: &format!("  allowFrom: [{rule}]\n"), ..Service::WEB }]);
        for curl in &curls {
            curl.wait_for(status, &[], URL);
            assert_eq!(curl.request(&["--header", "X-Forwarded-For: 198.51.100.7"], URL).status, status);
        }
    }

    let wait_for_proxies = |expected: [bool; 3]| {
        wait_for(&format!("proxies on the hosts {expected:?}"), SOON, || {
            let seen: Vec<_> = curls.iter().map(|curl| curl.get(URL)).collect();
            let mut pairs = seen.iter().zip(expected);
            let is_done =
                pairs.all(|(seen, runs)| if runs { seen.status == 200 } else { seen.code == curl::REFUSED });
            if is_done { Ok(()) } else { Err(seen) }
        });
    };
    hosts.cluster.ok(&["node", "label", "host-2", "role=edge"]);
    hosts.cluster.ok(&["proxy", "configure", "--nodes", "role=edge"]);
    wait_for_proxies([false, true, false]);
    // Neither a rollout nor `--wait` may wait for the nodes without a proxy.
    shop.deploy(&[Service { env: "RELEASE: '2'", ..Service::WEB }]);
    assert_eq!(curls[1].get(URL).json()["revision"], 2);
    hosts.cluster.ok(&["node", "label", "host-3", "role=edge"]);
    wait_for_proxies([false, true, true]);
    hosts.end();
}
