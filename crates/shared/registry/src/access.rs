//! Sends one request for a resource of a repository, and logs in if the server requires it.

use hyper::{
    HeaderMap, Method, Response, StatusCode, Uri,
    body::Incoming,
    header::{AUTHORIZATION, HeaderValue, WWW_AUTHENTICATE},
};

use crate::{
    Config, ConfigError, Credentials,
    attempts::Outages,
    challenge::{self, Challenge},
    endpoint::{Directory, Endpoint, Role, Scheme},
    error::Problem,
    origin,
    retry::Embargoes,
    tokens::{self, Key, Tokens},
    transport::{Answer, Transport},
};

/// The state that the clones of a client share.
#[derive(Debug)]
pub(crate) struct Access {
    pub(crate) directory: Directory,
    pub(crate) transport: Transport,
    pub(crate) outages: Outages,
    embargoes: Embargoes,
    tokens: Tokens,
}

/// A request, and the identity with which it is repeated after a 401.
#[derive(Clone, Copy)]
struct Request<'a> {
    method: &'a Method,
    uri: &'a Uri,
    headers: &'a HeaderMap,
    /// The access to request from a token server, such as `repository:library/nginx:pull`.
    scope: Option<&'a str>,
    credentials: Option<&'a Credentials>,
}

impl Access {
    pub(crate) fn new(config: &Config) -> Result<Access, ConfigError> {
        Ok(Access {
            directory: Directory::new(config)?,
            transport: Transport::new(config)?,
            outages: Outages::default(),
            embargoes: Embargoes::default(),
            tokens: Tokens::default(),
        })
    }

    /// Requests a resource such as `manifests/latest` with `GET` or `HEAD`. Mirrors do not get the credentials.
    pub(crate) async fn fetch(
        &self,
        method: &Method,
        endpoint: &Endpoint,
        resource: &str,
        headers: &HeaderMap,
        credentials: Option<&Credentials>,
    ) -> Result<Response<Incoming>, Problem> {
        let credentials = credentials.filter(|_| endpoint.role == Role::Registry);
        let uri = self.detect_scheme(endpoint).await.uri(resource)?;
        let scope = pull_scope(&endpoint.repository);
        let request = Request { method, uri: &uri, headers, scope: Some(&scope), credentials };
        let identity = (method.clone(), request.key());
        self.embargoes.check(&identity)?;

        let mut answer = self.send_authorized(request).await?;
        if answer.response.status() == StatusCode::UNAUTHORIZED && !is_from(&uri, &answer) {
            answer = self.continue_anonymously(request, answer).await?;
        }
        let response = self.outcome(&uri, answer).await;
        response.inspect_err(|problem| self.embargoes.record(identity, problem))
    }

    /// Requests the root of the API, which requires a valid login but no access to any repository.
    pub(crate) async fn try_login(&self, registry: &str, credentials: &Credentials) -> Result<(), Problem> {
        let uri = self.detect_scheme(&self.directory.registry(registry, String::new())).await.root()?;
        let (method, headers) = (&Method::GET, &HeaderMap::new());
        let request = Request { method, uri: &uri, headers, scope: None, credentials: Some(credentials) };
        let answer = self.send(request, None).await?;
        self.outcome(&uri, self.log_in_if_asked(request, answer).await?).await.map(drop)
    }

    async fn send_authorized(&self, request: Request<'_>) -> Result<Answer, Problem> {
        let answer = self.send(request, self.tokens.get(&request.key())).await?;
        self.log_in_if_asked(request, answer).await
    }

    /// Repeats a request with a login if the server itself asks for one, as opposed to a server that it redirects to.
    async fn log_in_if_asked(&self, request: Request<'_>, answer: Answer) -> Result<Answer, Problem> {
        if answer.response.status() != StatusCode::UNAUTHORIZED || !is_from(request.uri, &answer) {
            return Ok(answer);
        }
        let (Request { uri, scope, credentials, .. }, challenges) = (request, challenges(&answer));
        let Some(token) = tokens::answer(&self.transport, uri, &challenges, scope, credentials).await? else {
            return Ok(answer);
        };
        let answer = self.send(request, Some(token.authorization())).await?;
        if answer.response.status() != StatusCode::UNAUTHORIZED || !is_from(uri, &answer) {
            self.tokens.put(request.key(), token);
        }
        Ok(answer)
    }

    /// Repeats a request with an anonymous token, at the registry to which a domain has redirected it.
    async fn continue_anonymously(&self, first: Request<'_>, answer: Answer) -> Result<Answer, Problem> {
        let Some(bearer) = challenges(&answer).into_iter().find(|challenge| challenge.scheme == "bearer")
        else {
            return Ok(answer);
        };
        // The repository may have another name there.
        let in_path = repository_in(answer.uri.path()).map(pull_scope);
        let scope = bearer.parameter("scope").or(in_path.as_deref());
        let request = Request { uri: &answer.uri, scope, credentials: None, ..first };
        let private = || Problem::PrivateTarget(origin::name(request.uri));
        match self.send_authorized(request).await {
            Ok(answer) if is_denial(request.uri, &answer) => Err(private()),
            Err(Problem::Denied(_)) => Err(private()),
            other => other,
        }
    }

    async fn send(&self, request: Request<'_>, token: Option<HeaderValue>) -> Result<Answer, Problem> {
        let mut headers = request.headers.clone();
        headers.extend(token.map(|token| (AUTHORIZATION, token)));
        self.transport.follow(request.method, request.uri, headers).await
    }

    async fn outcome(&self, uri: &Uri, answer: Answer) -> Result<Response<Incoming>, Problem> {
        if matches!(answer.response.status(), StatusCode::OK | StatusCode::PARTIAL_CONTENT) {
            return Ok(answer.response);
        }
        let is_denied = is_denial(uri, &answer);
        match self.transport.refusal(answer).await {
            Problem::Status { reason, .. } if is_denied => Err(Problem::Denied(reason)),
            problem => Err(problem),
        }
    }

    /// Detects whether a server on this host supports TLS. The result is not cached: detection is cheap there, and a
    /// server may restart with another configuration.
    async fn detect_scheme(&self, endpoint: &Endpoint) -> Endpoint {
        let mut endpoint = endpoint.clone();
        if endpoint.scheme == Scheme::Detect
            && let Ok(uri) = endpoint.uri("")
        {
            endpoint.scheme =
                if self.transport.detect_tls(&uri).await { Scheme::Https } else { Scheme::Http };
        }
        endpoint
    }
}

impl Request<'_> {
    fn key(&self) -> Key {
        let (scope, credentials) = (self.scope.map(str::to_owned), self.credentials.cloned());
        Key { server: origin::name(self.uri), scope, credentials }
    }
}

fn pull_scope(repository: &str) -> String {
    format!("repository:{repository}:pull")
}

/// Returns the repository in a path such as `/v2/team/app/manifests/1`.
fn repository_in(path: &str) -> Option<&str> {
    path.strip_prefix("/v2/")?.rsplitn(3, '/').nth(2)
}

fn is_denial(uri: &Uri, answer: &Answer) -> bool {
    matches!(answer.response.status(), StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN)
        && is_from(uri, answer)
}

fn is_from(uri: &Uri, answer: &Answer) -> bool {
    origin::may_share_authorization(uri, &answer.uri)
}

fn challenges(answer: &Answer) -> Vec<Challenge> {
    let values = answer.response.headers().get_all(WWW_AUTHENTICATE);
    values.iter().flat_map(|value| challenge::parse(&String::from_utf8_lossy(value.as_bytes()))).collect()
}
