//! The rules that keep a sandbox from link-local addresses. The addresses here are arbitrary ones.

use std::{
    io::ErrorKind,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6},
};

use network::{LinkLocal, Sandbox};

use crate::test_host::{
    INNER, OUTSIDE, OUTSIDE_IPV6, SHORT, UdpClient, ask, enter, ip, is_unreachable, serve, serve_at, until,
    with_test_host,
};

const MOCK: Ipv4Addr = Ipv4Addr::new(169, 254, 77, 77);
const MOCK_IPV6: Ipv6Addr = Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 0x77);

/// Returns the results of a TCP and a UDP request.
fn reach(sandbox: &Sandbox, to: SocketAddr) -> (Result<(), ErrorKind>, bool) {
    enter(&sandbox.netns, || {
        (ask(to).map(drop).map_err(|error| error.kind()), UdpClient::to(to).ask_within(SHORT).is_ok())
    })
}

#[test]
fn only_the_chosen_sandbox_is_refused_in_both_versions_of_ip_and_while_it_is_chosen() {
    with_test_host(|test_host| {
        let network = test_host.open();
        let sandboxes = test_host.sandboxes_with_servers(&network, 2);
        test_host.outside.run(|| {
            ip(&format!("address add {MOCK}/32 dev eth0"));
            serve_at("mock", (MOCK, INNER + 1));
            serve("outside");
        });
        ip(&format!("route add {MOCK}/32 via {OUTSIDE}"));
        // No router forwards packets for such an IPv6 address, so this one belongs to the link of the sandbox itself.
        let ipv6 = enter(&sandboxes[0].netns, || {
            ip(&format!("address add {MOCK_IPV6}/64 dev eth0 nodad"));
            let link = ip("-oneline link show eth0").split(':').next().unwrap().parse().unwrap();
            SocketAddr::V6(SocketAddrV6::new(MOCK_IPV6, INNER, 0, link))
        });
        let mocks = [(MOCK, INNER + 1).into(), (MOCK.to_ipv6_mapped(), INNER + 1).into(), ipv6];
        let await_answer = |sandbox: &Sandbox, to: SocketAddr| {
            until(
                &format!("an answer of {to}"),
                || reach(sandbox, to) == (Ok(()), true),
                |is_answered| *is_answered,
            );
        };
        mocks.into_iter().for_each(|to| await_answer(&sandboxes[0], to));

        for _repeated in 0..2 {
            network.set_link_local("a", LinkLocal::Refused).unwrap();
        }
        drop(network);
        let network = test_host.open();
        for to in &mocks[..2] {
            assert_eq!(reach(&sandboxes[0], *to), (Err(ErrorKind::ConnectionRefused), false), "{to}");
        }
        assert!(enter(&sandboxes[0].netns, || is_unreachable(ipv6)));
        assert!(enter(&sandboxes[0].netns, || UdpClient::to(ipv6).ask_within(SHORT)).is_err());
        await_answer(&sandboxes[0], (OUTSIDE, INNER).into());
        await_answer(&sandboxes[0], (OUTSIDE_IPV6, INNER).into());
        await_answer(&sandboxes[1], mocks[0]);

        network.set_link_local("a", LinkLocal::Reachable).unwrap();
        mocks.into_iter().for_each(|to| await_answer(&sandboxes[0], to));

        // The successor gets the address, but not the rules.
        network.set_link_local("b", LinkLocal::Refused).unwrap();
        network.remove_sandbox("b").unwrap();
        await_answer(&network.create_sandbox("c", sandboxes[1].address).unwrap(), mocks[0]);
    });
}
