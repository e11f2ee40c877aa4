//! The recipients of credentials, and the requests for tokens.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use registry::{Client, Config, Credentials, Problem};

use crate::{
    client, config,
    documents::{manifest, resolve},
    explain,
    server::{Authority, ReceivedRequest, Reply, Server},
    user,
};

/// `me:secret` in base64.
const BASIC: &str = "Basic bWU6c2VjcmV0";

fn unauthorized(challenge: impl Into<String>) -> Reply {
    let body = r#"{"errors":[{"code":"UNAUTHORIZED","message":"authentication required"}]}"#;
    Reply::new(401, body).with("www-authenticate", challenge)
}

/// A registry that accepts the tokens of `token_server`.
async fn registry_with(token_server: &Server) -> Server {
    let challenge =
        format!("Bearer realm=\"http://{}/token\",service=\"The Registry\"", token_server.address);
    Server::start(move |seen| match seen.header("authorization") {
        Some("Bearer good") => manifest(),
        _ => unauthorized(challenge.clone()),
    })
    .await
}

async fn token_server(reply: impl Fn(&ReceivedRequest) -> Reply + Send + Sync + 'static) -> Server {
    Server::start(reply).await
}

#[tokio::test]
async fn basic_authentication_is_remembered() {
    let server = Server::start(|seen| match seen.header("authorization") {
        Some(BASIC) => manifest(),
        _ => unauthorized("Basic realm=\"x\""),
    })
    .await;
    let (client, image) = (client(), server.image("app").parse().unwrap());
    for _ in 0..2 {
        client.resolve(&image, Some(&user("me", "secret"))).await.unwrap();
    }
    assert_eq!(server.seen().len(), 3, "only the first request is refused");
    for credentials in [None, Some(user("me", "wrong")), Some(user(Credentials::IDENTITY_TOKEN, "token"))] {
        let text = explain(client.resolve(&image, credentials.as_ref()).await.unwrap_err());
        let expected = "access denied, or no such image: UNAUTHORIZED: authentication required; \
                        log in with `wharf registry login 127.0.0.1:PORT`";
        assert!(text.ends_with(expected), "{text}");
    }
}

#[tokio::test]
async fn tokens_are_requested_once_per_repository_and_user() {
    let tokens = token_server(|_| Reply::new(200, r#"{"token":"good","expires_in":300}"#)).await;
    let server = registry_with(&tokens).await;
    let client = client();
    for image in ["team/app:1", "team/app:2", "other:1"] {
        resolve(&client.clone(), &server.image(image)).await.unwrap();
    }
    let credentials = user("me", "secret");
    client.resolve(&server.image("other").parse().unwrap(), Some(&credentials)).await.unwrap();
    assert_eq!(
        tokens.seen_uris(),
        [
            "/token?scope=repository%3Ateam%2Fapp%3Apull&service=The%20Registry",
            "/token?scope=repository%3Aother%3Apull&service=The%20Registry",
            "/token?scope=repository%3Aother%3Apull&service=The%20Registry&account=me",
        ]
    );
    let authorizations: Vec<_> =
        tokens.seen().iter().map(|seen| seen.header("authorization").map(str::to_owned)).collect();
    assert_eq!(authorizations, [None, None, Some(BASIC.to_owned())]);
}

#[tokio::test]
async fn revoked_and_expired_tokens_are_replaced() {
    let valid = Arc::new(AtomicUsize::new(1));
    let (current, accepted) = (valid.clone(), valid.clone());
    let tokens = token_server(move |_| {
        let token = current.load(Ordering::Relaxed);
        Reply::new(200, format!(r#"{{"token":"{token}","expires_in":300}}"#))
    })
    .await;
    let challenge = format!("Bearer realm=\"http://{}/\"", tokens.address);
    let server = Server::start(move |seen| {
        let expected = format!("Bearer {}", accepted.load(Ordering::Relaxed));
        if seen.header("authorization") == Some(&expected) {
            manifest()
        } else {
            unauthorized(challenge.clone())
        }
    })
    .await;
    let client = client();
    resolve(&client, &server.image("app")).await.unwrap();
    valid.store(2, Ordering::Relaxed);
    resolve(&client, &server.image("app")).await.unwrap();
    assert_eq!(tokens.seen().len(), 2);
}

#[tokio::test]
async fn identity_tokens_are_exchanged_at_the_token_server() {
    let tokens = token_server(|seen| match seen.body.contains("refresh_token=my-token") {
        true => Reply::new(200, r#"{"access_token":"good"}"#),
        false => Reply::new(400, r#"{"error":"invalid_grant"}"#),
    })
    .await;
    let server = registry_with(&tokens).await;
    let image = server.image("app").parse().unwrap();
    client().resolve(&image, Some(&user(Credentials::IDENTITY_TOKEN, "my-token"))).await.unwrap();
    let request = tokens.seen().remove(0);
    assert_eq!((request.method.as_str(), request.uri.as_str()), ("POST", "/token"));
    assert_eq!(request.header("content-type"), Some("application/x-www-form-urlencoded"));
    assert!(
        request
            .body
            .starts_with("scope=repository%3Aapp%3Apull&service=The%20Registry&grant_type=refresh_token")
    );
    assert_eq!(request.header("authorization"), None);

    let error =
        client().resolve(&image, Some(&user(Credentials::IDENTITY_TOKEN, "revoked"))).await.unwrap_err();
    assert!(explain(error).contains("access denied, or no such image: invalid_grant; log in with"));
}

#[tokio::test]
async fn errors_name_the_failure_of_the_token_server() {
    for (reply, expected) in [
        (
            (401, r#"{"details":"incorrect password"}"#),
            "access denied, or no such image: incorrect password; log in",
        ),
        ((200, "{}"), "the token server 127.0.0.1:PORT did not send a token"),
        ((404, ""), "the token server 127.0.0.1:PORT did not send a token"),
        ((500, "broken"), "127.0.0.1:PORT answered 500 Internal Server Error: broken"),
    ] {
        let tokens = token_server(move |_| Reply::new(reply.0, reply.1)).await;
        let server = registry_with(&tokens).await;
        let text = explain(resolve(&client(), &server.image("app")).await.unwrap_err());
        assert!(text.contains(expected), "{text}");
    }
    let server = Server::start(|_| unauthorized("Negotiate, Digest realm=x")).await;
    let text = explain(resolve(&client(), &server.image("app")).await.unwrap_err());
    assert!(text.ends_with("requires an unsupported authentication scheme: negotiate, digest"), "{text}");
}

#[tokio::test]
async fn redirects_to_another_port_get_no_credentials() {
    let storage = Server::start(|seen| match seen.uri.as_str() {
        // A storage server that requests a login gets no credentials either.
        "/login" => unauthorized("Basic realm=x"),
        _ => manifest(),
    })
    .await;
    let address = storage.address;
    let server = Server::start(move |seen| match seen.header("authorization") {
        Some(BASIC) if seen.uri.contains("/login/") => Reply::redirect(format!("http://{address}/login")),
        Some(BASIC) if seen.uri.contains("/v2/") => Reply::redirect("/moved"),
        Some(BASIC) => Reply::redirect(format!("http://{address}/blob")),
        _ => unauthorized("Basic realm=x"),
    })
    .await;
    let credentials = user("me", "secret");
    client().resolve(&server.image("app").parse().unwrap(), Some(&credentials)).await.unwrap();
    let error =
        client().resolve(&server.image("login").parse().unwrap(), Some(&credentials)).await.unwrap_err();
    assert!(explain(error).contains("127.0.0.1:PORT answered 401 Unauthorized"));
    assert_eq!(storage.seen_uris(), ["/blob", "/login"]);
    assert!(storage.seen().iter().all(|seen| seen.header("authorization").is_none()));
}

#[tokio::test]
async fn registries_with_tls_cannot_name_a_token_server_without() {
    let authority = Authority::new();
    let tokens = token_server(|_| Reply::new(200, r#"{"token":"good"}"#)).await;
    let challenge = format!("Bearer realm=\"http://{}/token\"", tokens.address);
    let server = Server::start_tls(&authority, move |_| unauthorized(challenge.clone())).await;
    let client = Client::new(Config { extra_authorities: authority.root.into_bytes(), ..config() }).unwrap();
    let error =
        client.resolve(&server.image("app").parse().unwrap(), Some(&user("me", "secret"))).await.unwrap_err();
    assert!(
        explain(error)
            .ends_with("unsupported authentication scheme: a token from \"http://127.0.0.1:PORT/token\"")
    );
    assert_eq!(tokens.seen().len(), 0);
}

#[tokio::test]
async fn registries_behind_a_redirecting_domain_are_used_anonymously() {
    let tokens = token_server(|seen| match seen.uri.contains("scope=repository%3Aacme%2Fpublic%3Apull") {
        true => Reply::new(200, r#"{"token":"good"}"#),
        false => Reply::new(200, r#"{"token":"without access"}"#),
    })
    .await;
    let target = registry_with(&tokens).await;
    let address = target.address;
    let domain =
        Server::start(move |seen| Reply::redirect(format!("http://{address}/v2/acme/{}", &seen.uri[4..])))
            .await;
    let (client, me) = (client(), user("me", "secret"));
    for _ in 0..2 {
        client.resolve(&domain.image("public").parse().unwrap(), Some(&me)).await.unwrap();
    }
    assert_eq!(tokens.seen().len(), 1);
    let text =
        explain(client.resolve(&domain.image("private").parse().unwrap(), Some(&me)).await.unwrap_err());
    assert!(text.contains("it redirects to 127.0.0.1:PORT, which denies anonymous access"), "{text}");
    assert!(tokens.seen().iter().chain(&domain.seen()).all(|seen| seen.header("authorization").is_none()));
}

#[tokio::test]
async fn logins_are_tried_without_a_repository() {
    let tokens = token_server(|seen| match seen.header("authorization") {
        Some(BASIC) => Reply::new(200, r#"{"token":"good"}"#),
        _ => Reply::new(401, r#"{"details":"incorrect password"}"#),
    })
    .await;
    let basic = Server::start(|seen| match seen.header("authorization") {
        Some(BASIC) => Reply::new(200, "{}"),
        _ => unauthorized("Basic realm=x"),
    })
    .await;
    for server in [registry_with(&tokens).await, basic] {
        let registry = server.address.to_string();
        client().try_login(&registry, &user("me", "secret")).await.unwrap();
        let wrong = client().try_login(&registry, &user("me", "wrong")).await;
        assert!(matches!(wrong, Err(Problem::Denied(_))), "{wrong:?}");
        assert!(server.seen_uris().iter().all(|uri| uri == "/v2/"));
    }
    assert_eq!(tokens.seen_uris()[0], "/token?service=The%20Registry&account=me");
}
