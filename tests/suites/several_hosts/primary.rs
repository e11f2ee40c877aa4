//! A service whose name and port lead only to its primary, while the role moves and a host loses power.

use std::{
    fs::File,
    io::{self, ErrorKind, Read, Write},
    net::{IpAddr, SocketAddr, TcpStream},
    os::fd::AsFd,
    sync::mpsc::{self, Receiver},
    thread,
    time::Duration,
};

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use serde_json::Value;
use tests::{Hosts, project::Project, run_inside, wait_for};

const SOON: Duration = Duration::from_secs(60);
const PORT: u16 = 7000;

/// A member greets with the number of its host, and echoes. The file `/flag` makes a replica of `plain` unready, and one
/// of `db` the primary.
const SERVICES: &str = r#"
  plain:
    <<: *idle
    command: [busybox, nc, -ll, -p, '7000', -e, sh, -c, 'echo -n $${WHARF_NODE#host-}; exec cat']
    healthcheck: {test: 'test ! -e /flag', interval: 500ms}
    deploy: {replicas: 3, placement: {max_replicas_per_node: 1}}
  db:
    extends: plain
    ports: ['7000:7000']
    healthcheck: {test: 'true'}
    x-wharf: {health: {primary: {exec: {command: [cat, /flag]}}}}"#;

/// A connection with the host that has greeted it.
type Greeted = io::Result<(u8, TcpStream)>;

/// Begins a connection from the network of a process.
fn connect(pid: i64, address: IpAddr) -> Receiver<Greeted> {
    let network = File::open(format!("/proc/{pid}/ns/net")).expect("a network namespace");
    let greeted = move || {
        move_into_link_name_space(network.as_fd(), Some(LinkNameSpaceType::Network))?;
        let (mut stream, mut greeting) = (TcpStream::connect(SocketAddr::new(address, PORT))?, [0]);
        stream.set_read_timeout(Some(SOON))?;
        stream.read_exact(&mut greeting)?;
        Ok((greeting[0] - b'0', stream))
    };
    let (sender, receiver) = mpsc::channel();
    thread::spawn(move || drop(sender.send(greeted())));
    receiver
}

#[track_caller]
fn reaches(connection: &Receiver<Greeted>, host: u8) -> TcpStream {
    let (greeter, stream) = connection.recv_timeout(SOON).expect("an end of the wait").expect("a greeting");
    assert_eq!(greeter, host);
    stream
}

#[track_caller]
fn assert_waits(connection: &Receiver<Greeted>) {
    let result = connection.recv_timeout(Duration::from_secs(2));
    assert!(result.is_err(), "{result:?}");
}

#[track_caller]
fn assert_works(stream: &mut TcpStream) {
    stream.write_all(b"x").expect("an open connection");
    stream.read_exact(&mut [0]).expect("an echo");
}

/// The connection sends nothing.
#[track_caller]
fn assert_is_reset(mut stream: TcpStream) {
    assert_eq!(stream.read(&mut [0]).map_err(|error| error.kind()), Err(ErrorKind::ConnectionReset));
}

struct Shop<'a>(Project<'a>);

impl Shop<'_> {
    fn replica(&self, service: &str, host: u8) -> Value {
        wait_for("a running replica", SOON, || {
            let all: Vec<Value> =
                serde_json::from_str(&self.0.ok(&format!("wharf ps {service} -o json"))).expect("JSON");
            let is_meant = |it: &&Value| it["node"] == format!("host-{host}") && it["state"] == "running";
            all.iter().find(is_meant).cloned().ok_or(all)
        })
    }

    fn pid(&self, service: &str, host: u8) -> i64 {
        self.replica(service, host)["containers"][0]["pid"].as_i64().expect("a process")
    }

    fn wait_until_false(&self, service: &str, host: u8, field: &str) {
        wait_for(field, SOON, || {
            let replica = self.replica(service, host);
            if replica[field] == false { Ok(()) } else { Err(replica) }
        });
    }

    /// Runs `touch` or `rm` on the file of a replica.
    fn change(&self, service: &str, host: u8, command: &str) {
        let slot = &self.replica(service, host)["slot"];
        self.0.wait_for(
            &format!("wharf exec {service}.{slot} -- busybox {command} /flag && echo done"),
            "done",
        );
    }
}

fn resolve(pid: i64, name: &str) -> IpAddr {
    wait_for(name, SOON, || {
        let answer = run_inside(pid, &format!("getent ahostsv4 {name}"));
        answer.split_whitespace().next().and_then(|address| address.parse().ok()).ok_or(answer)
    })
}

#[test]
fn connections_follow_the_primary_and_never_stick_to_a_lost_host() {
    let hosts = Hosts::start(3);
    let shop = Shop(Project::on(hosts.host(1)));
    shop.0.write(SERVICES);
    shop.0.ok("wharf up -d --wait");
    let (member, outside) = (shop.pid("db", 1), i64::from(std::process::id()));
    let (name, entrance) = (resolve(member, "db"), hosts.address(1));
    let both = || [connect(member, name), connect(outside, entrance)];

    // Ready replicas are no substitute for a primary, but the names of their slots lead to them.
    let slot = resolve(member, &format!("db-{}", shop.replica("db", 2)["slot"]));
    let mut by_slot = reaches(&connect(member, slot), 2);
    let waiting = both();
    waiting.iter().for_each(assert_waits);
    shop.change("db", 2, "touch");
    let mut streams = waiting.map(|connection| reaches(&connection, 2));
    shop.0.says("wharf ps db | grep running,primary; wharf exec db -- cat /flag", 0, &["host-2"]);
    assert_eq!([1, 2, 3].map(|host| shop.replica("db", host)["primary"] == true), [false, true, false]);

    for host in [2, 1] {
        hosts.host(host).stop("agent");
        hosts.host(host).start("agent");
        let slot = &shop.replica("db", host)["slot"];
        shop.0.wait_for(&format!("wharf exec db.{slot} -- echo connected again"), "connected again");
    }
    both().iter().for_each(|connection| drop(reaches(connection, 2)));
    streams.iter_mut().for_each(assert_works);

    // The later of two claims counts.
    shop.change("db", 1, "touch");
    streams.into_iter().for_each(assert_is_reset);
    let streams = both().map(|connection| reaches(&connection, 1));
    assert_works(&mut by_slot);
    // Only the connection by slot remains at the former primary.
    let former = shop.pid("db", 2);
    wait_for("the reset of the server's ends", SOON, || {
        let open = run_inside(former, "ss -Htn state established");
        if open.lines().count() == 1 { Ok(()) } else { Err(open) }
    });

    shop.change("db", 2, "rm");
    shop.wait_until_false("db", 2, "primary");
    shop.change("db", 1, "rm");
    streams.into_iter().for_each(assert_is_reset);
    let waiting = both();
    shop.change("db", 3, "touch");
    let streams = waiting.map(|connection| reaches(&connection, 3));

    let plain = resolve(member, "plain");
    for host in [1, 2] {
        shop.change("plain", host, "touch");
        shop.wait_until_false("plain", host, "ready");
    }
    // Host 1 hears of that after the servers.
    wait_for("connections to host 3 alone", SOON, || {
        let greeter = |_| connect(member, plain).recv_timeout(SOON).ok()?.ok().map(|(host, _)| host);
        let greeters = Vec::from_iter((0..20).map(greeter));
        if greeters == [Some(3); 20] { Ok(()) } else { Err(greeters) }
    });
    hosts.host(3).lose_power();
    streams.into_iter().for_each(assert_is_reset);
    // `plain` still leads to the lost host, which has its only ready replica.
    let (waiting, stuck) = (both(), connect(member, plain));
    waiting.iter().for_each(assert_waits);
    shop.change("plain", 2, "rm");
    shop.change("db", 2, "touch");
    waiting.iter().for_each(|connection| drop(reaches(connection, 2)));
    let (host, _) = stuck.recv_timeout(SOON).expect("an end of the wait").expect("a greeting");
    assert_ne!(host, 3);
    hosts.end();
}
