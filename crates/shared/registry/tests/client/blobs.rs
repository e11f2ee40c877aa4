//! Downloads with connections that break or stall, and with wrong content.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use bytes::Bytes;
use image_name::Digest;
use proptest::{prelude::*, test_runner::TestRunner};
use registry::{Client, Error};

use crate::{
    client, client_with_short_timeouts, explain,
    server::{End, ReceivedRequest, Reply, Server},
};

pub(crate) fn content(length: usize) -> Bytes {
    (0..length).map(|at| (at * 7 + at / 251) as u8).collect()
}

/// Downloads a blob of `size` bytes without checking its digest.
pub(crate) async fn download(client: &Client, server: &Server, size: usize) -> Result<Vec<u8>, Error> {
    let mut blob = client.blob(&server.image("app"), &Digest::of(b""), size as u64, None).await?;
    let mut all = Vec::new();
    while let Some(data) = blob.next().await? {
        all.extend_from_slice(&data);
    }
    assert_eq!(blob.next().await?, None, "the end stays the end");
    Ok(all)
}

#[tokio::test]
async fn downloads_blobs_of_any_size() {
    for length in [0, 1, 3 << 20] {
        let content = content(length);
        let served = content.clone();
        let server = Server::start(move |seen| Reply::range(&served, seen.start())).await;
        assert!(download(&client(), &server, length).await.unwrap() == content);
        assert_eq!(server.seen_uris(), [format!("/v2/app/blobs/{}", Digest::of(b""))]);
        let served = content.clone();
        let server = Server::start(move |_| Reply::new(200, served.clone()).chunked(End::Clean)).await;
        assert!(download(&client(), &server, length).await.unwrap() == content);
    }
}

#[tokio::test(start_paused = true)]
async fn resumes_where_the_connection_broke_or_stalled() {
    timing::step_clock();
    let content = content(1000);
    for end in [End::Break, End::Stall] {
        let served = content.clone();
        let server = Server::start(move |seen| {
            let reply = Reply::range(&served, seen.start());
            if seen.start() < 900 { reply.cut(300, end) } else { reply }
        })
        .await;
        assert!(download(&client_with_short_timeouts(), &server, 1000).await.unwrap() == content);
        let starts: Vec<usize> = server.seen().iter().map(ReceivedRequest::start).collect();
        assert_eq!(starts, [0, 300, 600, 900], "{end:?}");
    }
}

#[tokio::test]
async fn skips_the_known_part_if_the_server_ignores_ranges() {
    let content = content(1000);
    let (served, count) = (content.clone(), AtomicUsize::new(0));
    let server = Server::start(move |_| {
        let sent = 300 * (count.fetch_add(1, Ordering::Relaxed) + 1);
        let reply = Reply::new(200, served.clone());
        if sent < 1000 { reply.cut(sent, End::Break) } else { reply }
    })
    .await;
    assert!(download(&client(), &server, 1000).await.unwrap() == content);
    assert_eq!(server.seen().len(), 4);
}

#[tokio::test]
async fn gives_up_after_some_attempts_without_progress() {
    // Without ranges, the same part arrives in each attempt.
    let served = content(1000);
    let server = Server::start(move |_| Reply::new(200, served.clone()).cut(500, End::Break)).await;
    let error = download(&client(), &server, 1000).await.unwrap_err();
    assert!(error.is_temporary());
    assert!(explain(error).contains("the connection broke"));
    assert_eq!(server.seen().len(), 4);
}

#[tokio::test]
async fn refuses_content_of_another_size() {
    async fn check(
        size: usize,
        expected: &str,
        reply: impl Fn(&ReceivedRequest) -> Reply + Send + Sync + 'static,
    ) {
        let server = Server::start(reply).await;
        let error = download(&client(), &server, size).await.unwrap_err();
        assert!(!error.is_temporary());
        let text = explain(error);
        assert!(text.ends_with(expected), "{text}");
    }
    check(999, "the content has 1000 bytes instead of 999", |_| Reply::new(200, content(1000))).await;
    check(1001, "the content has 1000 bytes instead of 1001", |_| Reply::new(200, content(1000))).await;
    check(1001, "the content has 1000 bytes instead of 1001", |_| {
        Reply::new(200, content(1000)).chunked(End::Clean)
    })
    .await;
    check(999, "the content is longer than 999 bytes", |_| {
        Reply::new(200, content(1000)).chunked(End::Clean)
    })
    .await;
    check(5000, "the content is longer than 5000 bytes", |_| {
        Reply::new(200, content(1000)).chunked(End::Repeat)
    })
    .await;
    check(0, "the content is longer than 0 bytes", |_| Reply::new(200, "x").chunked(End::Clean)).await;
    check(1000, "the server sent another part of the content than requested", |seen| match seen.start() {
        0 => Reply::new(200, content(1000)).cut(500, End::Break),
        _ => Reply::range(&content(1000), 501),
    })
    .await;
    check(1000, "the server sent another part of the content than requested", |seen| match seen.start() {
        0 => Reply::new(200, content(1000)).cut(500, End::Break),
        _ => Reply::new(416, ""),
    })
    .await;
}

#[tokio::test]
async fn cancelled_reads_lose_nothing() {
    let content = content(100_000);
    let served = content.clone();
    let server = Server::start(move |seen| Reply::range(&served, seen.start()).cut(10_000, End::Break)).await;
    let mut blob = client().blob(&server.image("app"), &Digest::of(b""), 100_000, None).await.unwrap();
    let mut all = Vec::new();
    loop {
        // Polls the download once and drops it unless it is ready, then lets the servers run.
        tokio::select! {
            biased;
            data = blob.next() => match data.unwrap() {
                Some(data) => all.extend_from_slice(&data),
                None => break,
            },
            () = tokio::task::yield_now() => {}
        }
        if all.len() == 100_000 {
            break;
        }
        if let Some(data) = blob.next().await.unwrap() {
            all.extend_from_slice(&data);
        }
    }
    assert!(all == content);
}

/// For random failures of connections and ranges, the content is correct or the download fails.
#[test]
fn downloads_are_exact_through_random_failures() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let faults = proptest::collection::vec((0..3_usize, 0..400_usize, any::<bool>()), 0..12);
    let config = ProptestConfig { cases: 40, failure_persistence: None, ..ProptestConfig::default() };
    let run = |faults: Vec<(usize, usize, bool)>| {
        runtime.block_on(async {
            let content = content(1000);
            let (served, count, faults) = (content.clone(), AtomicUsize::new(0), Arc::new(faults));
            let server = Server::start(move |seen| {
                let Some(&(fault, length, ranges)) = faults.get(count.fetch_add(1, Ordering::Relaxed)) else {
                    return Reply::range(&served, seen.start());
                };
                let start = if ranges { seen.start() } else { 0 };
                match fault {
                    0 => Reply::new(500, ""),
                    1 => Reply::range(&served, start).cut(length.min(1000 - start), End::Break),
                    _ => Reply::range(&served, start),
                }
            })
            .await;
            match download(&client(), &server, 1000).await {
                Ok(all) => assert!(all == content),
                Err(error) => assert!(error.is_temporary(), "{error}"),
            }
        });
        Ok(())
    };
    TestRunner::new(config).run(&faults, run).unwrap();
}
