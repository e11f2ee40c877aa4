//! Services whose new connections wait while there is no backend.

use std::{
    io::ErrorKind,
    net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream},
};

use network::{Protocol, Published, Sandbox, VirtualService, ipv6_address};
use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    io::Errno,
    net::{AddressFamily, SocketFlags, SocketType, connect, socket_with},
};

use crate::test_host::{
    HOST, HOST_IPV6, INNER, OUTER, SHORT, TIMEOUT, TestHost, UdpClient, ask, enter, published, read_line,
    with_and_without_bridge_netfilter,
};

const VIRTUAL: Ipv4Addr = Ipv4Addr::new(10, 96, 0, 5);

/// Sends the first SYN of a connection.
fn begin(to: impl Into<SocketAddr>) -> TcpStream {
    let to = to.into();
    let family = if to.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
    let socket =
        socket_with(family, SocketType::STREAM, SocketFlags::NONBLOCK | SocketFlags::CLOEXEC, None).unwrap();
    assert_eq!(connect(&socket, &to), Err(Errno::INPROGRESS), "{to}");
    socket.into()
}

/// Begins connections from outside, from the host and from a sandbox, and asserts that all of them wait.
fn waiting_connections(test_host: &TestHost, client: &Sandbox) -> Vec<TcpStream> {
    let of_host = [IpAddr::from(HOST), HOST_IPV6.into()];
    let mut all = vec![begin((Ipv4Addr::LOCALHOST, OUTER))];
    all.extend(test_host.outside.run(move || of_host.map(|address| begin((address, OUTER)))));
    all.extend(enter(&client.netns, || {
        [begin((HOST, OUTER)), begin((VIRTUAL, INNER)), begin((ipv6_address(VIRTUAL), INNER))]
    }));
    let mut polled: Vec<_> = all.iter().map(|stream| PollFd::new(stream, PollFlags::OUT)).collect();
    assert_eq!(poll(&mut polled, Some(&Timespec::try_from(SHORT).unwrap())), Ok(0), "{polled:?}");
    all
}

fn answer(mut stream: TcpStream) -> std::io::Result<String> {
    stream.set_nonblocking(false)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    read_line(&mut stream)
}

fn services(backends: &[Sandbox], holds: bool) -> ([Published; 2], [VirtualService; 1]) {
    let addresses: Vec<_> = backends.iter().map(|sandbox| sandbox.address).collect();
    let accepts_ipv6 = !backends.is_empty();
    (
        [Protocol::Tcp, Protocol::Udp].map(|protocol| Published {
            holds,
            accepts_ipv6,
            ..published(protocol, backends)
        }),
        [VirtualService {
            holds,
            ipv6_backends: addresses.clone(),
            ..VirtualService::new(VIRTUAL, addresses)
        }],
    )
}

#[test]
fn waiting_connections_reach_the_next_backend_also_after_a_restart() {
    with_and_without_bridge_netfilter(|test_host| {
        let network = test_host.open();
        let sandboxes = test_host.sandboxes_with_servers(&network, 3);
        for backends in [&sandboxes[1..2], &[]] {
            let (ports, addresses) = services(backends, true);
            network.publish(&ports, &addresses).unwrap();
        }
        let waiting = waiting_connections(test_host, &sandboxes[0]);
        // Nothing would repeat a datagram.
        for to in [(VIRTUAL, INNER), (HOST, OUTER)] {
            let refused = enter(&sandboxes[0].netns, || UdpClient::to(to).ask()).unwrap_err();
            assert_eq!(refused.kind(), ErrorKind::ConnectionRefused);
        }
        drop(network);
        let network = test_host.open();
        let (ports, addresses) = services(&sandboxes[2..], true);
        network.publish(&ports, &addresses).unwrap();
        for stream in waiting {
            assert!(answer(stream).unwrap().starts_with("c "));
        }
    });
}

#[test]
fn waiting_connections_are_refused_when_the_service_stops_holding() {
    with_and_without_bridge_netfilter(|test_host| {
        let network = test_host.open();
        let sandboxes = test_host.sandboxes_with_servers(&network, 1);
        let (ports, addresses) = services(&[], true);
        network.publish(&ports, &addresses).unwrap();
        let waiting = waiting_connections(test_host, &sandboxes[0]);
        let (ports, addresses) = services(&[], false);
        network.publish(&ports, &addresses).unwrap();
        for stream in waiting {
            assert_eq!(answer(stream).unwrap_err().kind(), ErrorKind::ConnectionRefused);
        }
    });
}

#[test]
fn ipv6_clients_do_not_wait_for_a_service_that_has_ipv4_backends() {
    with_and_without_bridge_netfilter(|test_host| {
        let network = test_host.open();
        let sandboxes = test_host.sandboxes_with_servers(&network, 2);
        let service =
            VirtualService { holds: true, ..VirtualService::new(VIRTUAL, vec![sandboxes[1].address]) };
        network.publish(&[], &[service]).unwrap();
        let refused = enter(&sandboxes[0].netns, || ask((ipv6_address(VIRTUAL), INNER))).unwrap_err();
        assert_eq!(refused.kind(), ErrorKind::ConnectionRefused);
    });
}
