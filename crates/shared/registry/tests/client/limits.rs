//! Look-ups of digests, and registries that limit pulls.

use std::time::Duration;

use image_name::Digest;
use registry::{Client, Config, Timeouts};

use crate::{
    client, config,
    documents::{MANIFEST, manifest, resolve},
    explain,
    server::{Reply, Server},
};

const LIMIT: Duration = Duration::from_secs(20);

async fn look_up(client: &Client, server: &Server, limit: Duration) -> Result<Digest, String> {
    client.look_up(&server.image("app:1").parse().unwrap(), None, limit).await.map_err(explain)
}

fn methods(server: &Server) -> Vec<String> {
    server.seen().into_iter().map(|seen| seen.method).collect()
}

fn digest() -> Digest {
    Digest::of(MANIFEST.as_bytes())
}

#[tokio::test]
async fn look_ups_work_at_the_pull_limit_and_pulls_wait_for_its_end() {
    let server = Server::start(|seen| match seen.method.as_str() {
        "HEAD" => manifest().with("docker-content-digest", digest().to_string()),
        _ => Reply::new(429, "pull rate limit").with("retry-after", "60"),
    })
    .await;
    let client = client();
    for _ in 0..2 {
        let error = resolve(&client, &server.image("app:1")).await.unwrap_err();
        assert!(error.is_temporary() && error.to_string().contains("pull rate limit"), "{error}");
        assert_eq!(look_up(&client, &server, LIMIT).await, Ok(digest()));
    }
    assert_eq!(methods(&server), ["GET", "HEAD", "HEAD"]);
}

#[tokio::test]
async fn look_ups_fetch_the_document_if_head_is_not_sufficient() {
    let heads: [fn() -> Reply; 3] = [
        manifest,
        || Reply::new(405, ""),
        || Reply::new(200, "").with("docker-content-digest", Digest::of(b"a page").to_string()),
    ];
    for head in heads {
        let server = Server::start(move |seen| if seen.method == "HEAD" { head() } else { manifest() }).await;
        assert_eq!(look_up(&client(), &server, LIMIT).await, Ok(digest()));
        assert_eq!(methods(&server), ["HEAD", "GET"]);
    }
    let server = Server::start(|_| Reply::new(403, "your token has expired")).await;
    let text = look_up(&client(), &server, LIMIT).await.unwrap_err();
    assert!(text.contains("your token has expired"), "{text}");
}

#[tokio::test]
async fn look_ups_report_the_refusal_instead_of_waiting_beyond_their_limit() {
    let server = Server::start(|_| Reply::new(429, "").with("retry-after", "30")).await;
    let timeouts = Timeouts { max_throttled: Duration::from_secs(100), ..crate::timeouts() };
    let client = Client::new(Config { timeouts, ..config() }).unwrap();
    let text = look_up(&client, &server, LIMIT).await.unwrap_err();
    assert!(text.contains("429 Too Many Requests; it accepts the next request in 30 s"), "{text}");

    let silent = Server::start(|_| Reply::no_response()).await;
    let text = look_up(&client, &silent, Duration::from_secs(1)).await.unwrap_err();
    assert!(text.ends_with("did not answer within 1s"), "{text}");
}
