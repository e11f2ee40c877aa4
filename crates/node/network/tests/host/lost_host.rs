//! Connections to replicas on a host that is lost.

use std::{
    io::{ErrorKind, Read},
    net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream},
    time::Instant,
};

use network::{Abandon, Echo, Protocol, Sandbox, VirtualService};

use crate::{
    hosts::{Pair, theirs},
    test_host::{
        HOST, HOST_IPV6, INNER, OUTER, SHORT, TIMEOUT, ask, connect, enter, ip, published, read_line, run,
        until, with_and_without_bridge_netfilter, with_test_host,
    },
};

#[test]
fn hosts_answer_echo_requests_while_they_are_reachable() {
    with_test_host(|test_host| {
        let pair = Pair::connected(test_host);
        let echo = Echo::open().unwrap();
        let other = theirs().subnet.gateway();
        let answers_in_time = || {
            // There is no route to a host whose link is down.
            let _ = echo.ask(other);
            let asked = Instant::now();
            while asked.elapsed() < SHORT {
                if echo.answers().unwrap().contains(&(other, false)) {
                    return true;
                }
                std::thread::yield_now();
            }
            false
        };
        until("an answer", answers_in_time, |answers| *answers);
        test_host.outside.run(|| ip("link set eth0 down"));
        until("silence", answers_in_time, |answers| !answers);
        drop(pair);
    });
}

#[test]
fn clients_of_a_lost_host_connect_again_from_the_same_port() {
    with_test_host(|test_host| {
        let pair = Pair::connected(test_host);
        let (a, z) = pair.sandboxes_with_servers(test_host);
        pair.here.publish(&[published(Protocol::Tcp, std::slice::from_ref(&z))], &[]).unwrap();
        // All connections use the same source port.
        std::fs::write("/proc/sys/net/ipv4/ip_local_port_range", "45000 45000").unwrap();
        let (mut held, answer) = connect((HOST, OUTER)).unwrap();
        assert_eq!(answer.name, "z");
        test_host.outside.run(|| ip("link set eth0 down"));
        pair.here.publish(&[published(Protocol::Tcp, std::slice::from_ref(&a))], &[]).unwrap();
        let lost = theirs().subnet;
        assert_eq!(
            pair.here.abandon(&[(lost, Abandon::Unestablished)].into()).unwrap(),
            0,
            "it is established"
        );
        assert_eq!(pair.here.abandon(&[(lost, Abandon::All)].into()).unwrap(), 1);
        let error = read_line(&mut held).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::ConnectionReset, "{error}");
        drop(held);
        assert_eq!(ask((HOST, OUTER)).unwrap().name, "a");
    });
}

/// The clients have sent their requests, and would otherwise wait for the answers forever.
#[test]
fn clients_that_only_wait_for_a_lost_host_are_disconnected() {
    with_and_without_bridge_netfilter(|test_host| {
        let pair = Pair::connected(test_host);
        let (a, z) = pair.sandboxes_with_servers(test_host);
        let virtual_address = Ipv4Addr::new(10, 96, 0, 5);
        let publish = |sandboxes: &[Sandbox]| {
            let backends = sandboxes.iter().map(|sandbox| sandbox.address).collect();
            let service = VirtualService::new(virtual_address, backends);
            pair.here.publish(&[published(Protocol::Tcp, sandboxes)], &[service]).unwrap();
        };
        // The agent continues to use the replicas on a lost host if a service has no others.
        for remaining in [vec![a.clone()], vec![z.clone()], vec![]] {
            publish(std::slice::from_ref(&z));
            let open = |to: SocketAddr| connect(to).unwrap_or_else(|error| panic!("{to}: {error}"));
            let port = |address: &str| SocketAddr::new(address.parse().unwrap(), OUTER);
            let host = SocketAddr::from((HOST, OUTER));
            let mut clients = vec![
                ("the host, to itself", open(port("127.0.0.1"))),
                ("the host", open(host)),
                ("a sandbox", enter(&a.netns, || open(host))),
                ("a sandbox, to a service", enter(&a.netns, || open((virtual_address, INNER).into()))),
                ("a sandbox, to a sandbox", enter(&a.netns, || open((z.address, INNER).into()))),
                ("outside", test_host.outside.run(move || connect(host).unwrap())),
                ("outside, IPv6", test_host.outside.run(move || connect((HOST_IPV6, OUTER)).unwrap())),
            ];
            publish(&remaining);
            assert_eq!(pair.here.abandon(&[(theirs().subnet, Abandon::All)].into()).unwrap(), clients.len());
            for (client, (stream, answer)) in &mut clients {
                assert_eq!(answer.name, "z", "{client}");
                let error = read_line(stream).expect_err(client);
                assert_eq!(error.kind(), ErrorKind::ConnectionReset, "{client}, {remaining:?}: {error}");
            }
        }
    });
}

#[test]
fn servers_and_half_closed_connections_are_reset_on_both_hosts() {
    with_test_host(|test_host| {
        let pair = Pair::connected(test_host);
        let (a, z) = pair.sandboxes_with_servers(test_host);
        // Connects two sandboxes. Returns the end of the client and that of the server.
        let connect = |client: &Sandbox, server: &Sandbox| {
            let listener = enter(&server.netns, || TcpListener::bind((server.address, 0)).unwrap());
            let to = listener.local_addr().unwrap();
            let ends =
                [enter(&client.netns, || TcpStream::connect(to).unwrap()), listener.accept().unwrap().0];
            ends.iter().for_each(|end| end.set_read_timeout(Some(TIMEOUT)).unwrap());
            ends
        };
        let [mut lost_client, mut server] = connect(&z, &a);
        let [mut client, mut lost_server] = connect(&a, &z);
        client.shutdown(Shutdown::Write).unwrap();
        assert_eq!(lost_server.read(&mut [0]).unwrap(), 0, "the lost host has the end of the request");

        let lost = theirs().subnet;
        assert_eq!(pair.here.abandon(&[(lost, Abandon::Unestablished)].into()).unwrap(), 0);
        assert_eq!(pair.here.abandon(&[(lost, Abandon::All)].into()).unwrap(), 2);
        let is_reset = |name: &str, end: &mut TcpStream| {
            let error = end.read(&mut [0]).expect_err(name);
            assert_eq!(error.kind(), ErrorKind::ConnectionReset, "{name}: {error}");
        };
        is_reset("server", &mut server);
        is_reset("client", &mut client);

        // The other host was only paused. Like many, its firewall drops invalid packets.
        test_host.outside.run(|| {
            run("nft", "add table inet strict; add chain inet strict forward { type filter hook forward priority 0; }; \
                 add rule inet strict forward ct state invalid drop");
        });
        assert_eq!(pair.here.reset_returned(&[lost].into()).unwrap(), 2);
        is_reset("client of the other host", &mut lost_client);
        // It had already received the end of the request, so only writing fails.
        let error = || lost_server.take_error().unwrap().map(|error| error.kind());
        assert_eq!(
            until("the end of the other server's connection", error, Option::is_some),
            Some(ErrorKind::BrokenPipe)
        );
        pair.here.forget_dropped(&[lost].into());
        assert_eq!(pair.here.reset_returned(&[lost].into()).unwrap(), 0);
    });
}

/// This host has lost its network, so neither the client nor the other host receives its resets.
#[test]
fn clients_from_outside_are_disconnected_when_the_network_returns() {
    with_test_host(|test_host| {
        let pair = Pair::connected(test_host);
        let (_, z) = pair.sandboxes_with_servers(test_host);
        pair.here.publish(&[published(Protocol::Tcp, std::slice::from_ref(&z))], &[]).unwrap();
        let (client, answer) = test_host.outside.run(|| connect((HOST, OUTER)).unwrap());
        assert_eq!(answer.name, "z");
        test_host.outside.run(|| ip("link set eth0 down"));
        let lost = theirs().subnet;
        assert_eq!(pair.here.abandon(&[(lost, Abandon::All)].into()).unwrap(), 1);
        test_host.outside.run(|| ip("link set eth0 up"));
        let reset = || {
            assert_eq!(pair.here.reset_returned(&[lost].into()).unwrap(), 1);
            client.set_read_timeout(Some(SHORT)).unwrap();
            (&client).read(&mut [0]).err().map(|error| error.kind())
        };
        until("a reset", reset, |error| *error == Some(ErrorKind::ConnectionReset));
    });
}
