//! Bursts of queries, slow upstreams, and the options of `resolv.conf`.

use std::{collections::BTreeSet, time::Duration};

use simple_dns::RCODE;
use tokio::time::Instant;

use crate::{
    client::{Client, Resolver, receive_over_tcp, send_over_tcp},
    upstream::{Behavior, Upstream},
};

/// Sends all queries before it reads a reply.
async fn send_burst(client: &Client, count: u16, name: impl Fn(u16) -> String) {
    for id in 0..count {
        client.send(id, &name(id)).await;
        // The resolver runs on the same thread.
        tokio::task::yield_now().await;
    }
}

async fn assert_all_resolved(client: &Client, count: u16) {
    let mut ids = BTreeSet::new();
    for _ in 0..count {
        let reply = client.receive().await;
        assert_eq!((reply.code, reply.last_bytes()), (RCODE::NoError, vec![1]), "{reply:?}");
        ids.insert(reply.id);
    }
    assert_eq!(ids, (0..count).collect());
}

#[tokio::test(start_paused = true)]
async fn equal_queries_share_one_request() {
    timing::step_clock();
    let upstream = Upstream::start(Behavior::Hold).await;
    let resolver = Resolver::with_options(&[&upstream], "timeout:30");
    let client = Client::new(&resolver).await;
    send_burst(&client, 300, |_| "held.example.com".into()).await;
    assert_eq!(resolver.udp("example.org").await.last_bytes(), [1], "waiting queries take no turns");
    upstream.release();
    assert_all_resolved(&client, 300).await;
    assert_eq!(upstream.queries(), ["udp held.example.com", "udp example.org"]);
}

#[tokio::test(start_paused = true)]
async fn a_burst_waits_in_a_queue_that_delays_no_other_client() {
    timing::step_clock();
    let upstream = Upstream::start(Behavior::Hold).await;
    let resolver = Resolver::with_options(&[&upstream], "timeout:30");
    let busy = Client::at(resolver.server.address(), [127, 0, 0, 2]).await;
    send_burst(&busy, 300, |id| {
        format!("{}.example.com", if id < 299 { format!("held{id}") } else { "last".into() })
    })
    .await;
    // The same name is at the end of the other client's queue.
    assert_eq!(resolver.udp("last.example.com").await.last_bytes(), [1]);
    assert_eq!(upstream.queries().len(), 128 + 1);
    upstream.release();
    assert_all_resolved(&busy, 300).await;
    assert_eq!(upstream.queries().len(), 300);
}

#[tokio::test(start_paused = true)]
async fn a_slow_answer_of_the_first_upstream_is_awaited() {
    timing::step_clock();
    let (first, second) = (Upstream::start(Behavior::Answer).await, Upstream::start(Behavior::Answer).await);
    let resolver = Resolver::start(&[&first, &second]);
    assert_eq!(resolver.udp("slow1500.example.com").await.last_bytes(), [1]);
    assert_eq!((first.queries().len(), second.queries().len()), (1, 0));
}

#[tokio::test(start_paused = true)]
async fn lost_queries_are_repeated_and_late_answers_count() {
    timing::step_clock();
    let losing = Upstream::start(Behavior::LoseFirst).await;
    assert_eq!(Resolver::with_options(&[&losing], "timeout:1").udp("example.com").await.last_bytes(), [1]);
    let slow = Upstream::start(Behavior::Answer).await;
    let resolver = Resolver::with_options(&[&slow], "timeout:1 attempts:5");
    assert_eq!(resolver.udp("slow1200.example.com").await.last_bytes(), [1]);
}

#[tokio::test(start_paused = true)]
async fn silent_upstreams_are_asked_as_often_and_as_long_as_the_options_say() {
    timing::step_clock();
    let silent = Upstream::start(Behavior::Silent).await;
    let resolver = Resolver::with_options(&[&silent], "timeout:1 attempts:3");
    let started = Instant::now();
    assert_eq!(resolver.udp("example.com").await.code, RCODE::ServerFailure);
    assert!(started.elapsed() > Duration::from_millis(2700), "{:?}", started.elapsed());
    assert_eq!(silent.queries().len(), 3);
}

#[tokio::test(start_paused = true)]
async fn the_next_upstream_replaces_a_faulty_one_which_keeps_its_position() {
    timing::step_clock();
    for fault in
        [Behavior::Silent, Behavior::Fail, Behavior::WrongId, Behavior::WrongQuestion, Behavior::OtherPort]
    {
        let (bad, good) = (Upstream::start(fault).await, Upstream::start(Behavior::Answer).await);
        let resolver = Resolver::with_options(&[&bad, &good], "timeout:1");
        for name in ["example.com", "example.org"] {
            let reply = resolver.udp(name).await;
            assert_eq!((reply.code, reply.last_bytes()), (RCODE::NoError, vec![1]), "{fault:?}");
        }
        assert_eq!(bad.queries(), ["udp example.com", "udp example.org"], "{fault:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_upstream_that_timed_out_has_only_a_head_start_until_it_answers() {
    timing::step_clock();
    let (first, second) = (Upstream::start(Behavior::Hold).await, Upstream::start(Behavior::Answer).await);
    let resolver = Resolver::with_options(&[&first, &second], "timeout:3");
    resolver.udp("held1.example.com").await;
    let started = Instant::now();
    assert_eq!(resolver.udp("held2.example.com").await.last_bytes(), [1]);
    assert!(started.elapsed() < Duration::from_millis(2700), "{:?}", started.elapsed());
    for name in ["example.com", "slow800.example.com"] {
        assert_eq!(resolver.udp(name).await.last_bytes(), [1]);
    }
    assert_eq!(second.queries(), ["udp held1.example.com", "udp held2.example.com"]);
}

#[tokio::test(start_paused = true)]
async fn options_rotate_the_upstreams_and_select_tcp() {
    timing::step_clock();
    let (first, second) = (Upstream::start(Behavior::Answer).await, Upstream::start(Behavior::Answer).await);
    let resolver = Resolver::with_options(&[&first, &second], "rotate use-vc");
    for name in ["a.example", "b.example", "c.example"] {
        resolver.udp(name).await;
    }
    assert_eq!(first.queries(), ["tcp a.example", "tcp c.example"]);
    assert_eq!(second.queries(), ["tcp b.example"]);
}

#[tokio::test(start_paused = true)]
async fn a_slow_answer_does_not_delay_later_ones_on_its_connection() {
    timing::step_clock();
    let upstream = Upstream::start(Behavior::Answer).await;
    let resolver = Resolver::start(&[&upstream]);
    let mut stream = resolver.tcp().await;
    send_over_tcp(&mut stream, 1, "slow1500.example.com").await;
    send_over_tcp(&mut stream, 2, "web").await;
    for id in [2, 1] {
        let reply = receive_over_tcp(&mut stream).await;
        assert_eq!((reply.id, reply.code), (id, RCODE::NoError));
    }
}
