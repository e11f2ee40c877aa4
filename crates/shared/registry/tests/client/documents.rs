//! Resolution of image names, and its error messages.

use std::sync::atomic::{AtomicUsize, Ordering};

use image_name::Digest;
use registry::{Client, Config, Document, Error};

use crate::{
    client, client_with_short_timeouts, config, explain,
    server::{Authority, End, ReceivedRequest, Reply, Server},
    set, user,
};

pub(crate) const MANIFEST: &str = r#"{"schemaVersion":2,"config":{},"layers":[]}"#;
const MANIFEST_TYPE: &str = "application/vnd.oci.image.manifest.v1+json";

pub(crate) fn manifest() -> Reply {
    Reply::new(200, MANIFEST).with("content-type", MANIFEST_TYPE)
}

pub(crate) async fn resolve(client: &Client, image: &str) -> Result<Document, Error> {
    client.resolve(&image.parse().unwrap(), None).await
}

#[tokio::test]
async fn resolves_tags_and_digests() {
    let server = Server::start(|_| manifest()).await;
    let digest = Digest::of(MANIFEST.as_bytes());
    for image in [server.image("team/app:1"), server.image(&format!("app@{digest}"))] {
        let document = resolve(&client(), &image).await.unwrap();
        assert_eq!(document.digest, digest);
        assert_eq!(document.media_type, MANIFEST_TYPE);
        assert_eq!(document.bytes, MANIFEST);
    }
    assert_eq!(
        server.seen_uris(),
        ["/v2/team/app/manifests/1".to_owned(), format!("/v2/app/manifests/{digest}")]
    );
    let accept = server.seen()[0].header("accept").unwrap().to_owned();
    for part in [MANIFEST_TYPE, "oci.image.index", "docker.distribution.manifest.list.v2", "manifest.v2+json"]
    {
        assert!(accept.contains(part), "{accept}");
    }
}

/// Checks the error message and the number of requests for a registry that always sends the same response.
async fn check(
    reply: impl Fn(&ReceivedRequest) -> Reply + Send + Sync + 'static,
    requests: usize,
    expected: &str,
) {
    let server = Server::start(reply).await;
    let error = resolve(&client(), &server.image("team/app:1")).await.unwrap_err();
    assert_eq!(
        explain(error),
        format!("cannot pull 127.0.0.1:PORT/team/app:1 from 127.0.0.1:PORT: {expected}")
    );
    assert_eq!(server.seen().len(), requests, "{expected}");
}

#[tokio::test]
async fn errors_name_the_reason_and_the_remedy() {
    let body =
        |code: &str, message: &str| format!(r#"{{"errors":[{{"code":"{code}","message":"{message}"}}]}}"#);
    let denied = body("DENIED", "no \\u001b[31maccess");
    check(
        move |_| Reply::new(403, denied.clone()),
        1,
        "access denied, or no such image: DENIED: no [31maccess; log in with `wharf registry login 127.0.0.1:PORT`",
    )
    .await;
    let unknown = body("MANIFEST_UNKNOWN", "manifest unknown");
    check(move |_| Reply::new(404, unknown.clone()), 1, "not found: MANIFEST_UNKNOWN: manifest unknown")
        .await;
    check(|_| Reply::new(400, "bad"), 1, "127.0.0.1:PORT answered 400 Bad Request: bad").await;
    check(|_| Reply::new(502, "<html>"), 4, "127.0.0.1:PORT answered 502 Bad Gateway").await;
    check(
        |_| Reply::new(429, "slow down").with("retry-after", "3600"),
        1,
        "127.0.0.1:PORT answered 429 Too Many Requests: slow down; it accepts the next request in 3600 s; \
         a login (`wharf registry login 127.0.0.1:PORT`) or a mirror may have a higher limit",
    )
    .await;
}

#[tokio::test]
async fn refuses_documents_with_a_wrong_type_or_digest() {
    check(
        |_| Reply::new(200, "<html>").with("content-type", "text/html"),
        1,
        "the content is \"text/html\", not an image of the OCI or Docker v2 format",
    )
    .await;
    let empty = Digest::of(b"");
    let actual = Digest::of(MANIFEST.as_bytes());
    let wrong = format!("the content has the digest {actual} instead of {empty}");
    let announced = empty.clone();
    check(move |_| manifest().with("docker-content-digest", announced.to_string()), 1, &wrong).await;
    check(
        |_| Reply::new(200, vec![b' '; 1 << 20]).chunked(End::Repeat),
        1,
        "the content is longer than 8388608 bytes",
    )
    .await;

    let server = Server::start(|_| manifest()).await;
    let error = resolve(&client(), &server.image(&format!("app@{empty}"))).await.unwrap_err();
    assert!(explain(error).ends_with(&wrong));
    let error = resolve(&client(), empty.as_str()).await.unwrap_err();
    assert!(
        explain(error).ends_with("a digest alone does not tell where the image is; write REPOSITORY@DIGEST")
    );
}

#[tokio::test]
async fn temporary_failures_are_retried() {
    let count = AtomicUsize::new(0);
    let server = Server::start(move |_| match count.fetch_add(1, Ordering::Relaxed) {
        0 => Reply::new(500, ""),
        1 => Reply::new(503, "").with("retry-after", "1"),
        2 => manifest().cut(10, End::Break),
        _ => manifest(),
    })
    .await;
    let start = std::time::Instant::now();
    resolve(&client(), &server.image("app")).await.unwrap();
    assert!(start.elapsed().as_secs_f64() >= 1.0, "Retry-After was ignored");
}

#[tokio::test(start_paused = true)]
async fn gives_up_on_servers_that_are_unreachable_or_do_not_respond() {
    timing::step_clock();
    let server = Server::start(|_| Reply::no_response()).await;
    let image = server.image("app");
    let error = resolve(&client_with_short_timeouts(), &image).await.unwrap_err();
    assert!(error.is_temporary());
    assert!(explain(error).ends_with("127.0.0.1:PORT did not answer within 600ms"));
    assert_eq!(server.seen().len(), 2);

    let server = Server::start(|_| manifest().cut(10, End::Stall)).await;
    let error = resolve(&client_with_short_timeouts(), &server.image("app")).await.unwrap_err();
    assert!(explain(error).ends_with("no data for 300ms"));

    // The port stays reserved, but nothing listens.
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let image = format!("{}/app", socket.local_addr().unwrap());
    let text = explain(resolve(&client(), &image).await.unwrap_err());
    assert!(text.contains("127.0.0.1:PORT cannot be reached: no connection to 127.0.0.1:PORT: "), "{text}");
    assert!(text.contains("refused"), "{text}");
}

#[tokio::test]
async fn follows_five_redirects_but_no_loops() {
    let server = Server::start(|seen| match seen.uri.rsplit_once("/hop") {
        Some((_, "5")) => manifest(),
        Some((_, hop)) => Reply::redirect(format!("/hop{}", hop.parse::<usize>().unwrap() + 1)),
        None => Reply::redirect("/hop1"),
    })
    .await;
    resolve(&client(), &server.image("app")).await.unwrap();
    check(|_| Reply::redirect("/again"), 6, "more than 5 redirects").await;
    check(
        |_| Reply::redirect("file:///etc/passwd"),
        1,
        "127.0.0.1:PORT redirects to \"file:///etc/passwd\", which is not an address of HTTP",
    )
    .await;
}

#[tokio::test]
async fn uses_tls_on_this_host_if_the_server_speaks_it() {
    let authority = Authority::new();
    let plain = Server::start(|_| manifest()).await;
    let target = format!("http://{}/", plain.address);
    let server = Server::start_tls(&authority, move |seen| {
        if seen.uri.contains("insecure") { Reply::redirect(target.clone()) } else { manifest() }
    })
    .await;
    let trusting =
        Client::new(Config { extra_authorities: authority.root.clone().into_bytes(), ..config() }).unwrap();
    resolve(&trusting, &server.image("app")).await.unwrap();

    let error = resolve(&trusting, &server.image("insecure")).await.unwrap_err();
    assert!(explain(error).ends_with("redirects from HTTPS to plain HTTP, which is not safe"));
    assert_eq!(plain.seen().len(), 0);

    // If the certificate is not trusted, credentials must not be sent over plain HTTP instead.
    let image = server.image("app").parse().unwrap();
    let error = client().resolve(&image, Some(&user("me", "secret"))).await.unwrap_err();
    assert!(!error.is_temporary());
    let text = explain(error);
    assert!(text.contains("its certificate is not accepted; if a private authority issued it"), "{text}");
    let plain_client =
        Client::new(Config { plain_http: set(&server.address.to_string()), ..config() }).unwrap();
    assert!(resolve(&plain_client, &server.image("app")).await.is_err());
}
