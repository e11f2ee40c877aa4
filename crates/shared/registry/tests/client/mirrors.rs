//! Mirrors are tried first, and their failures do not affect the result.

use std::time::Duration;

use image_name::Digest;
use registry::{Client, Config, Timeouts};

use crate::{
    blobs::{content, download},
    client,
    documents::{manifest, resolve},
    explain,
    server::{End, ReceivedRequest, Reply, Server},
    timeouts, user,
};

/// Returns a client that uses `mirrors` for the images of `registry`.
fn client_with(registry: &Server, mirrors: &[&Server]) -> Client {
    client_of(registry, mirrors, timeouts())
}

fn client_of(registry: &Server, mirrors: &[&Server], timeouts: Timeouts) -> Client {
    let urls = mirrors.iter().map(|mirror| format!("http://{}/cache", mirror.address)).collect();
    let mirrors = [(registry.address.to_string(), urls)].into();
    Client::new(Config { mirrors, timeouts, ..Config::default() }).unwrap()
}

#[tokio::test]
async fn asks_mirrors_in_order_and_without_credentials() {
    let absent = Server::start(|_| Reply::new(404, "")).await;
    let private = Server::start(|_| Reply::new(401, "").with("www-authenticate", "Basic realm=x")).await;
    let good = Server::start(|_| manifest()).await;
    let registry = Server::start(|_| manifest()).await;
    let client = client_with(&registry, &[&absent, &private, &good]);
    client
        .resolve(&registry.image("team/app:1").parse().unwrap(), Some(&user("me", "secret")))
        .await
        .unwrap();
    assert_eq!(registry.seen().len(), 0);
    for mirror in [&absent, &private, &good] {
        assert_eq!(mirror.seen_uris(), ["/v2/cache/team/app/manifests/1"]);
        assert_eq!(mirror.seen()[0].header("authorization"), None);
    }
}

#[tokio::test]
async fn errors_contain_the_failures_of_all_mirrors() {
    let mirror = Server::start(|_| Reply::new(500, "out of order")).await;
    let registry = Server::start(|_| Reply::new(404, "")).await;
    let text =
        explain(resolve(&client_with(&registry, &[&mirror]), &registry.image("app")).await.unwrap_err());
    let expected = ": not found (mirrors: 127.0.0.1:PORT: 127.0.0.1:PORT answered 500 Internal Server Error: out of order)";
    assert!(text.ends_with(expected), "{text}");
}

#[tokio::test(start_paused = true)]
async fn mirrors_that_time_out_are_skipped_for_a_while() {
    timing::step_clock();
    let mirror = Server::start(|_| Reply::no_response()).await;
    let registry = Server::start(|_| manifest()).await;
    let no_response = Duration::from_millis(500);
    let timeouts = Timeouts { connect: no_response, response: no_response, ..timeouts() };
    let client = client_of(&registry, &[&mirror], timeouts);
    for _ in 0..3 {
        resolve(&client, &registry.image("app")).await.unwrap();
    }
    assert_eq!((mirror.seen().len(), registry.seen().len()), (1, 3));
}

#[tokio::test]
async fn continues_a_download_at_the_mirror_while_it_progresses_and_then_at_the_registry() {
    let content = content(1000);
    let (first, second) = (content.clone(), content.clone());
    let mirror = Server::start(move |seen| match seen.start() {
        start @ ..600 => Reply::range(&first, start).cut(300, End::Break),
        _ => Reply::new(404, ""),
    })
    .await;
    let registry = Server::start(move |seen| Reply::range(&second, seen.start())).await;
    assert!(download(&client_with(&registry, &[&mirror]), &registry, 1000).await.unwrap() == content);
    assert_eq!(mirror.seen().iter().map(ReceivedRequest::start).collect::<Vec<_>>(), [0, 300, 600]);
    assert_eq!(registry.seen().iter().map(ReceivedRequest::start).collect::<Vec<_>>(), [600]);
}

#[tokio::test]
async fn ignores_data_of_a_mirror_after_the_end_of_the_blob() {
    let mirror = Server::start(|_| Reply::new(200, content(1000)).chunked(End::Repeat)).await;
    let registry = Server::start(|_| Reply::new(500, "")).await;
    assert!(download(&client_with(&registry, &[&mirror]), &registry, 1000).await.unwrap() == content(1000));
}

#[tokio::test]
async fn avoids_mirrors_after_wrong_content() {
    let mirror = Server::start(|_| Reply::new(200, "wrong")).await;
    let registry = Server::start(|_| Reply::new(200, "right")).await;
    let (client, digest) = (client_with(&registry, &[&mirror]), Digest::of(b"right"));
    let mut blob = client.blob(&registry.image("app"), &digest, 5, None).await.unwrap();
    let data = blob.next().await.unwrap().unwrap();
    assert_eq!(data, "wrong");
    let text = explain(blob.mismatch(Digest::of(&data)));
    assert!(
        text.ends_with(&format!("the content has the digest {} instead of {digest}", Digest::of(b"wrong"))),
        "{text}"
    );
    assert_eq!(download(&client, &registry, 5).await.unwrap(), b"right");
}

#[tokio::test]
async fn registries_without_mirrors_are_asked_directly() {
    let registry = Server::start(|_| manifest()).await;
    resolve(&client(), &registry.image("app")).await.unwrap();
    assert_eq!(registry.seen().len(), 1);
}
