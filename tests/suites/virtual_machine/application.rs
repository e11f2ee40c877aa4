//! The test application on three hosts that reboot under load: each in turn, and then all after a power failure.
//! `tests/suites/several_hosts/applications.rs` causes the other disturbances.

use std::{
    net::SocketAddr,
    time::{Duration, Instant},
};

use tests::{
    application::{self, Application, Edition, Pace, Payments},
    cli::Cli,
    curl::Curl,
    http,
    vm::Packaged,
    wait_for,
};

const HOSTS: u8 = 3;
const MEMORY_MIB: u32 = 1536;
/// The port of the servers.
const SERVER: u16 = 7400;
const HTTPS: u16 = 443;
/// The time limit for everything that includes a boot.
const SOON: Duration = Duration::from_secs(600);
const TIMEOUT: Duration = Pace::SLOW.timeout;
/// The time in which all hosts learn that the database is ready.
const PROPAGATION: Duration = Duration::from_secs(5);

#[test]
#[ignore = "three emulated machines need an optimized program: tests/run long"]
fn application_loses_no_acknowledged_payment_when_its_hosts_reboot() {
    let began = Instant::now();
    let hosts = Packaged::start_with(HOSTS, |_, machine| {
        machine.memory_mib(MEMORY_MIB).forward(SERVER).forward(application::PORT).forward(HTTPS)
    });
    hosts.form_cluster();
    println!("three hosts are a cluster after {:.0?}", began.elapsed());
    let application = Application::deploy(cli(&hosts), Edition::Small);
    let address = |number: u8| hosts.machine(number).forwarded(application::PORT);
    let is = |address: SocketAddr, expected: &str| match http::get_within(TIMEOUT, address, "/") {
        Ok(seen) if seen == expected => Ok(()),
        seen => Err(seen),
    };
    wait_for("the application", SOON, || is(address(1), "0 orders"));
    println!("the application runs after {:.0?}", began.elapsed());
    let authority = application.authority();
    hosts.add_servers();

    let payments = Payments::start(address(1), Pace::SLOW);
    let mut unexplained = 0;
    for number in 1..=HOSTS {
        payments.move_to(address(number % HOSTS + 1));
        let has_database = application.node_of("postgres") == format!("vm-{number}");
        let role = if has_database { ", which has the database" } else { "" };
        let mut recovered = None;
        let failed = payments.during(&format!("reboot of host {number}{role}"), || {
            let began = Instant::now();
            hosts.machine(number).reboot(SOON);
            println!("host {number} has stopped and booted after {:.0?}", began.elapsed());
            wait_for("the database", SOON, || application.check("postgres"));
            recovered = has_database.then(Instant::now);
            wait_for("all services", SOON, || application.check_all());
        });
        let is_explained =
            |began: Instant| recovered.is_some_and(|recovered| began < recovered + PROPAGATION);
        let others = failed.iter().filter(|failure| !is_explained(failure.began)).count();
        if others > 0 {
            println!("{others} failures without a reason:\n{}", application.logs());
        }
        unexplained += others;
    }

    payments.during("power failure of all hosts", || {
        hosts.machines().iter().for_each(|machine| machine.kill());
        let began = Instant::now();
        std::thread::scope(|scope| {
            for machine in hosts.machines() {
                scope.spawn(|| machine.boot());
            }
        });
        println!("all hosts have booted after {:.0?}", began.elapsed());
        wait_for("the application", SOON, || http::get_within(TIMEOUT, address(1), "/"));
        println!("the application answers after {:.0?}", began.elapsed());
        wait_for("all services", SOON, || application.check_all());
    });
    let acknowledged = payments.end();
    acknowledged.verify(&http::get_within(TIMEOUT, address(1), "/paid").expect("the list of payments"));

    // Redis, the worker and the certificate have returned, too.
    for number in 1..=HOSTS {
        let curl = Curl::at_port(hosts.machine(number).forwarded(HTTPS), &authority);
        assert_eq!(curl.get(&format!("{}/order", application::URL)).expect(200), "ordered");
    }
    wait_for("the worker", SOON, || is(address(1), "3 orders"));
    assert_eq!(unexplained, 0, "requests fail only while the host of the database is down");
}

/// Returns the CLI on this host, with an access token for all servers.
fn cli(hosts: &Packaged) -> Cli {
    let addresses =
        hosts.machines().iter().map(|machine| format!(" --address {}", machine.forwarded(SERVER)));
    let create = format!("wharf token create tests --role admin{}", addresses.collect::<String>());
    let created = hosts.machine(1).ok(&create);
    let token = created.lines().find(|line| line.starts_with("wharf_access_"));
    Cli::with_token(token.unwrap_or_else(|| panic!("no token: {created}")))
}
