//! Authenticates when a registry answers with 401, and caches the `Authorization` headers that it accepted.
//!
//! This is the token authentication of the distribution project: the registry names a token server in its challenge.
//! That server issues a short-lived token for a repository, in exchange for the credentials if there are any.

use std::{
    collections::HashMap,
    time::{Duration, Instant},
};

use bytes::Bytes;
use hyper::{
    HeaderMap, Method, StatusCode, Uri,
    header::{AUTHORIZATION, CONTENT_TYPE, HeaderValue},
};
use parking_lot::Mutex;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;

use crate::{
    Credentials, body,
    challenge::Challenge,
    error::Problem,
    origin,
    transport::{Answer, Transport},
};

const MAX_TOKEN_RESPONSE_BYTES: usize = 1 << 20;
/// The validity of a token if the token server does not state one.
const DEFAULT_VALIDITY: Duration = Duration::from_secs(60);
/// Everything but the unreserved characters (RFC 3986 section 2.3).
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
/// The time for which Basic credentials are cached.
const BASIC_VALIDITY: Duration = Duration::from_secs(600);

/// Values of the `Authorization` header by repository and user.
#[derive(Debug, Default)]
pub(crate) struct Tokens(Mutex<HashMap<Key, Token>>);

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Key {
    pub(crate) server: String,
    pub(crate) scope: Option<String>,
    pub(crate) credentials: Option<Credentials>,
}

#[derive(Clone, Debug)]
pub(crate) struct Token {
    authorization: HeaderValue,
    expires: Instant,
}

impl Tokens {
    pub(crate) fn get(&self, key: &Key) -> Option<HeaderValue> {
        let tokens = self.0.lock();
        tokens
            .get(key)
            .filter(|token| token.expires > Instant::now())
            .map(|token| token.authorization.clone())
    }

    pub(crate) fn put(&self, key: Key, token: Token) {
        let mut tokens = self.0.lock();
        tokens.retain(|_, token| token.expires > Instant::now());
        tokens.insert(key, token);
    }
}

impl Token {
    pub(crate) fn authorization(&self) -> HeaderValue {
        self.authorization.clone()
    }

    fn new(authorization: HeaderValue, validity: Duration) -> Token {
        // A token must not expire while the request is sent.
        Token { authorization, expires: Instant::now() + validity.mul_f64(0.9) }
    }
}

/// Answers the challenges of the registry at `uri`. Returns `None` if they require credentials and there are none.
pub(crate) async fn answer(
    transport: &Transport,
    uri: &Uri,
    challenges: &[Challenge],
    scope: Option<&str>,
    credentials: Option<&Credentials>,
) -> Result<Option<Token>, Problem> {
    let find = |scheme: &str| challenges.iter().find(|challenge| challenge.scheme == scheme);
    if let Some(bearer) = find("bearer") {
        return request_token(transport, uri, bearer, scope, credentials).await.map(Some);
    }
    if find("basic").is_none() && !challenges.is_empty() {
        let schemes: Vec<&str> = challenges.iter().map(|challenge| challenge.scheme.as_str()).collect();
        return Err(Problem::Authentication(schemes.join(", ").chars().take(100).collect()));
    }
    // Only token servers understand identity tokens.
    let credentials = credentials.filter(|credentials| credentials.identity_token().is_none());
    Ok(credentials.map(|credentials| Token::new(credentials.basic(), BASIC_VALIDITY)))
}

async fn request_token(
    transport: &Transport,
    registry: &Uri,
    challenge: &Challenge,
    scope: Option<&str>,
    credentials: Option<&Credentials>,
) -> Result<Token, Problem> {
    let realm = challenge.parameter("realm").unwrap_or_default();
    let unusable =
        || Problem::Authentication(format!("a token from {:?}", realm.chars().take(100).collect::<String>()));
    let realm = origin::parse(realm).ok_or_else(unusable)?;
    // Without TLS, credentials are only sent to the host of a registry that itself has no TLS, and to this host.
    let is_near = origin::host(&realm) == origin::host(registry) || origin::is_loopback(origin::host(&realm));
    if !origin::is_https(&realm) && (origin::is_https(registry) || !is_near) {
        return Err(unusable());
    }
    let mut query = Vec::from_iter(scope.map(|scope| ("scope", scope)));
    query.extend(challenge.parameter("service").map(|service| ("service", service)));

    let response = match credentials.and_then(Credentials::identity_token) {
        Some(token) => {
            query.extend([("grant_type", "refresh_token"), ("client_id", "wharf"), ("refresh_token", token)]);
            let form = HeaderValue::from_static("application/x-www-form-urlencoded");
            let headers = HeaderMap::from_iter([(CONTENT_TYPE, form)]);
            let response = transport.send(Method::POST, &realm, headers, Bytes::from(encode(&query))).await?;
            Answer { uri: realm.clone(), response }
        }
        None => {
            query.extend(credentials.map(|credentials| ("account", credentials.username.as_str())));
            let separator = if realm.query().is_some() { '&' } else { '?' };
            let uri = format!("{realm}{separator}{}", encode(&query)).parse().map_err(|_| unusable())?;
            let authorization = credentials.map(|credentials| (AUTHORIZATION, credentials.basic()));
            transport.follow(&Method::GET, &uri, HeaderMap::from_iter(authorization)).await?
        }
    };
    read_token(transport, &realm, response).await
}

async fn read_token(transport: &Transport, realm: &Uri, answer: Answer) -> Result<Token, Problem> {
    match answer.response.status() {
        StatusCode::OK => {}
        // OAuth2 servers return 400 for a revoked refresh token (RFC 6749 section 5.2).
        StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN | StatusCode::BAD_REQUEST => {
            return Err(match transport.refusal(answer).await {
                Problem::Status { reason, .. } => Problem::Denied(reason),
                other => other,
            });
        }
        StatusCode::NOT_FOUND => return Err(Problem::NoToken(origin::name(realm))),
        _ => return Err(transport.refusal(answer).await),
    }
    let body = body::collect(answer.response.into_body(), MAX_TOKEN_RESPONSE_BYTES, transport.timeouts.stall)
        .await?;
    parse_token(&body).ok_or_else(|| Problem::NoToken(origin::name(realm)))
}

/// Encodes parameters for a query or a form.
fn encode(parameters: &[(&str, &str)]) -> String {
    let encoded =
        parameters.iter().map(|(name, value)| format!("{name}={}", utf8_percent_encode(value, RESERVED)));
    encoded.collect::<Vec<_>>().join("&")
}

/// Reads the response of a token server: `token` in Docker's own protocol, `access_token` in OAuth2.
fn parse_token(body: &[u8]) -> Option<Token> {
    #[derive(Deserialize)]
    struct Response {
        token: Option<String>,
        access_token: Option<String>,
        /// In seconds.
        expires_in: Option<f64>,
    }
    let response: Response = serde_json::from_slice(body).ok()?;
    let token = response.token.or(response.access_token).filter(|token| !token.is_empty())?;
    let mut authorization = HeaderValue::try_from(format!("Bearer {token}")).ok()?;
    authorization.set_sensitive(true);
    let validity = response
        .expires_in
        .map_or(DEFAULT_VALIDITY, |seconds| Duration::from_secs_f64(seconds.clamp(0.0, 86_400.0)));
    Some(Token::new(authorization, validity))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn reads_tokens_of_both_protocols() {
        for (body, expected, seconds) in [
            (r#"{"token":"a","access_token":"b","expires_in":300}"#, Some("Bearer a"), 270),
            (r#"{"access_token":"b","issued_at":"x"}"#, Some("Bearer b"), 54),
            (r#"{"token":"a","expires_in":-5}"#, Some("Bearer a"), 0),
            (r#"{"token":"a","expires_in":1e300}"#, Some("Bearer a"), 77_760),
            (r#"{"token":""}"#, None, 0),
            (r#"{"token":"a\nb"}"#, None, 0),
            ("[]", None, 0),
            ("", None, 0),
        ] {
            let before = Instant::now();
            let token = parse_token(body.as_bytes());
            let seen = token.as_ref().map(|token| token.authorization.to_str().unwrap());
            assert_eq!(seen, expected, "{body}");
            if let Some(token) = token {
                let issued = token.expires - Duration::from_secs(seconds);
                assert!((before..=Instant::now()).contains(&issued), "{body}");
            }
        }
    }

    #[test]
    fn encodes_parameters() {
        let query = [("scope", "repository:a/b:pull"), ("service", "x & y=z")];
        assert_eq!(encode(&query), "scope=repository%3Aa%2Fb%3Apull&service=x%20%26%20y%3Dz");
    }

    proptest! {
        #[test]
        fn reading_tokens_never_panics(body in any::<Vec<u8>>(), seconds in any::<f64>()) {
            parse_token(&body);
            parse_token(format!("{{\"token\":\"a\",\"expires_in\":{seconds}}}").as_bytes());
        }
    }
}
