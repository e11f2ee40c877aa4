//! The resolver on loopback, with upstreams that the tests start themselves.

#![allow(clippy::unwrap_used)] // Clippy exempts tests, but not the functions around them.

mod client;
mod forwarding;
mod upstream;

use std::{
    net::{Ipv4Addr, SocketAddrV4},
    sync::Arc,
    time::Duration,
};

use client::{Client, DEADLINE, Resolver, ask_over_tcp, bind, framed_query, zone};
use dns_resolver::{Sockets, Zone, serve};
use simple_dns::RCODE;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::{Instant, timeout},
};
use upstream::{Behavior, Upstream};

#[tokio::test]
async fn services_are_answered_from_the_current_zone() {
    let upstream = Upstream::start(Behavior::Answer).await;
    let resolver = Resolver::start(&[&upstream]);
    let reply = resolver.udp("web").await;
    assert_eq!((reply.id, reply.code, reply.addresses.len()), (1, RCODE::NoError, 3));
    resolver.zone.send_replace(Arc::new(Zone::default()));
    assert_eq!(resolver.udp("web.wharf.internal").await.code, RCODE::NameError);
    assert_eq!(upstream.queries(), Vec::<String>::new());
    assert_eq!(resolver.udp("web").await.last_bytes(), [1], "the name is that of a host now");
}

#[tokio::test]
async fn long_answers_continue_over_tcp() {
    let resolver = Resolver::start(&[]);
    resolver.zone.send_replace(Arc::new(zone(200)));
    assert!(resolver.udp("web").await.is_truncated);
    let mut stream = resolver.tcp().await;
    for id in 1..4 {
        let reply = ask_over_tcp(&mut stream, id, "web").await;
        assert_eq!((reply.id, reply.is_truncated, reply.addresses.len()), (id, false, 200));
    }
}

#[tokio::test]
async fn forwarded_answers_are_cached_for_all_spellings() {
    let upstream = Upstream::start(Behavior::Answer).await;
    let resolver = Resolver::start(&[&upstream]);
    for name in ["example.com", "EXAMPLE.com", "example.COM"] {
        let reply = resolver.udp(name).await;
        assert_eq!((reply.code, reply.name.as_str(), reply.last_bytes()), (RCODE::NoError, name, vec![1]));
    }
    assert_eq!(upstream.queries(), ["udp example.com"]);
    assert_eq!(resolver.udp("example.org").await.last_bytes(), [1]);
    assert_eq!(upstream.queries().len(), 2);
}

#[tokio::test]
async fn cached_answers_grow_old() {
    let upstream = Upstream::start(Behavior::Answer).await;
    let resolver = Resolver::start(&[&upstream]);
    let first = resolver.udp("example.com").await.addresses[0].1;
    let started = Instant::now();
    loop {
        let ttl = resolver.udp("example.com").await.addresses[0].1;
        if ttl < first {
            break;
        }
        assert!(started.elapsed() < DEADLINE, "the TTL is still {ttl}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    assert_eq!(upstream.queries().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn truncated_upstream_answers_are_fetched_over_tcp() {
    timing::step_clock();
    let upstream = Upstream::start(Behavior::Truncate).await;
    let resolver = Resolver::start(&[&upstream]);
    let short = resolver.udp("example.com").await;
    assert!(short.is_truncated && !short.addresses.is_empty());
    let whole = ask_over_tcp(&mut resolver.tcp().await, 5, "example.com").await;
    assert_eq!((whole.is_truncated, whole.addresses.len()), (false, 100));
    assert_eq!(upstream.queries(), ["udp example.com", "tcp example.com"]);
    // Clients that use TCP are served over TCP at once.
    ask_over_tcp(&mut resolver.tcp().await, 6, "example.org").await;
    assert_eq!(upstream.queries()[2..], ["tcp example.org"]);
}

#[tokio::test]
async fn a_failure_of_all_upstreams_is_reported_without_a_retry() {
    let upstream = Upstream::start(Behavior::Fail).await;
    let resolver = Resolver::start(&[&upstream]);
    assert_eq!(resolver.udp("example.com").await.code, RCODE::ServerFailure);
    assert_eq!(upstream.queries().len(), 1);
}

#[tokio::test]
async fn clients_get_an_error_without_reachable_upstreams() {
    assert_eq!(Resolver::start(&[]).udp("example.com").await.code, RCODE::ServerFailure);
    let refusing = Upstream::start(Behavior::Refuse).await;
    let resolver = Resolver::start(&[&refusing]);
    assert_eq!(resolver.udp("example.com").await.code, RCODE::ServerFailure);
    assert_eq!(resolver.udp("web").await.code, RCODE::NoError);
}

#[tokio::test(start_paused = true)]
async fn the_resolver_does_not_forward_to_itself() {
    timing::step_clock();
    let resolver = Resolver::start(&[]);
    let started = Instant::now();
    assert_eq!(resolver.udp("example.com").await.code, RCODE::ServerFailure);
    assert!(started.elapsed() < Duration::from_secs(1), "a loop ends only after a timeout");
}

#[tokio::test]
async fn changes_of_the_upstreams_are_noticed() {
    let (old, new) = (Upstream::start(Behavior::Answer).await, Upstream::start(Behavior::Answer).await);
    let resolver = Resolver::start(&[&old]);
    resolver.udp("0.example.com").await;
    std::fs::write(resolver.resolv_conf.path(), format!("# changed\n{}", new.line())).unwrap();
    let started = Instant::now();
    for number in 1.. {
        resolver.udp(&format!("{number}.example.com")).await;
        if !new.queries().is_empty() {
            break;
        }
        assert!(started.elapsed() < DEADLINE, "queries still go to the old upstream");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::test]
async fn the_address_is_free_after_a_stop() {
    // No other test can take this address while it is free: the host is unique to the process, and the port is not
    // ephemeral.
    let own = SocketAddrV4::new(Ipv4Addr::from_bits(0x7f80_0000 | std::process::id()), 7_453);
    let resolver = Resolver::start_on(Sockets::bind(own).unwrap(), &[], "");
    let mut open = resolver.tcp().await;
    ask_over_tcp(&mut open, 1, "web").await;
    let Resolver { server, zone, resolv_conf } = resolver;
    let address = server.address();
    server.stop().await;
    let sockets = Sockets::bind(address).unwrap();
    let server = serve(sockets, zone.subscribe(), resolv_conf.path().into()).unwrap();
    let resolver = Resolver { server, zone, resolv_conf };
    assert_eq!(resolver.udp("web").await.code, RCODE::NoError);
}

#[tokio::test(start_paused = true)]
async fn one_client_has_a_limited_number_of_connections() {
    timing::step_clock();
    let resolver = Resolver::start(&[]);
    let mut streams = Vec::new();
    for id in 0..128 {
        let mut stream = resolver.tcp().await;
        ask_over_tcp(&mut stream, id, "web").await;
        streams.push(stream);
    }
    let is_closed = async |mut stream: TcpStream| {
        let received =
            timeout(DEADLINE, stream.read(&mut [0])).await.expect("the connection is closed in time");
        !matches!(received, Ok(1..))
    };
    let mut surplus = resolver.tcp().await;
    // The resolver may have closed the connection already.
    let _ = surplus.write_all(&framed_query(128, "web")).await;
    assert!(is_closed(surplus).await, "it has got an answer");
    // Idle connections make room after a while.
    assert!(is_closed(streams.remove(0)).await);
    ask_over_tcp(&mut resolver.tcp().await, 129, "web").await;
}

#[tokio::test]
async fn queries_wait_in_kept_sockets_for_the_next_resolver() {
    let sockets = bind();
    let kept = Sockets { udp: sockets.udp.try_clone().unwrap(), tcp: sockets.tcp.try_clone().unwrap() };
    let Resolver { server, zone, resolv_conf } = Resolver::start_on(sockets, &[], "");
    let address = server.address();
    server.stop().await;
    let client = Client::at(address, [127, 0, 0, 1]).await;
    client.send(1, "web").await;
    let mut stream = TcpStream::connect(address).await.unwrap();

    let _server = serve(kept, zone.subscribe(), resolv_conf.path().into()).unwrap();
    assert_eq!(client.receive().await.code, RCODE::NoError);
    assert_eq!(ask_over_tcp(&mut stream, 2, "web").await.code, RCODE::NoError);
}
