//! Sends single requests, with time limits and redirects, and converts error responses to problems.

use std::{
    fmt,
    sync::Arc,
    time::{Duration, SystemTime},
};

use bytes::Bytes;
use http_body_util::Full;
use hyper::{
    HeaderMap, Method, Request, Response, StatusCode, Uri,
    body::Incoming,
    header::{AUTHORIZATION, HeaderValue, LOCATION, PROXY_AUTHORIZATION, RETRY_AFTER, USER_AGENT},
};
use hyper_util::{
    client::legacy::{self, Client},
    rt::{TokioExecutor, TokioTimer},
};
use tokio::time::timeout;

use crate::{
    Config, ConfigError, Proxies, Timeouts,
    authorities::Authorities,
    body,
    connect::{ConnectError, Connector},
    error::Problem,
    origin,
    reason::Reason,
    retry::parse_retry_after,
};

const MAX_REDIRECTS: usize = 5;
const MAX_ERROR_BYTES: usize = 64 << 10;
/// The speed of the slowest supported uplink: a quarter of 1 Mbit/s.
const MIN_UPLOAD_BYTES_PER_SECOND: u64 = 32 << 10;
/// The time after which idle connections are closed. Load balancers close them after a minute.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
const USER_AGENT_VALUE: HeaderValue = HeaderValue::from_static(concat!("wharf/", env!("CARGO_PKG_VERSION")));

pub(crate) struct Transport {
    client: Client<Connector, Full<Bytes>>,
    pub(crate) connector: Connector,
    proxies: Arc<Proxies>,
    pub(crate) timeouts: Timeouts,
}

impl fmt::Debug for Transport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Transport").field("connector", &self.connector).finish_non_exhaustive()
    }
}

/// A response, and the URI that returned it after all redirects.
#[derive(Debug)]
pub(crate) struct Answer {
    pub(crate) uri: Uri,
    pub(crate) response: Response<Incoming>,
}

impl Transport {
    pub(crate) fn new(config: &Config) -> Result<Transport, ConfigError> {
        let proxies = Arc::new(config.proxies.clone());
        let timeouts = config.timeouts.clone();
        let authorities = Arc::new(Authorities::new(&config.extra_authorities)?);
        let connector = Connector::new(authorities, proxies.clone(), config);
        let mut builder = Client::builder(TokioExecutor::new());
        builder.pool_timer(TokioTimer::new()).pool_idle_timeout(IDLE_TIMEOUT);
        let client = builder.build(connector.clone());
        Ok(Transport { client, connector, proxies, timeouts })
    }

    /// Whether a server on this host supports TLS.
    pub(crate) async fn detect_tls(&self, uri: &Uri) -> bool {
        self.connector.detect_tls(uri).await
    }

    /// Requests a URI and follows redirects. An `Authorization` header is only sent to its own server.
    pub(crate) async fn follow(
        &self,
        method: &Method,
        uri: &Uri,
        mut headers: HeaderMap,
    ) -> Result<Answer, Problem> {
        let mut uri = uri.clone();
        for _ in 0..=MAX_REDIRECTS {
            let response = self.send(method.clone(), &uri, headers.clone(), Bytes::new()).await?;
            let Some(target) = redirect(&uri, &response)? else { return Ok(Answer { uri, response }) };
            if !origin::may_share_authorization(&uri, &target) {
                headers.remove(AUTHORIZATION);
            }
            uri = target;
        }
        Err(Problem::Redirects(MAX_REDIRECTS))
    }

    /// Sends one request, and returns when the head of the response has arrived.
    pub(crate) async fn send(
        &self,
        method: Method,
        uri: &Uri,
        headers: HeaderMap,
        body: Bytes,
    ) -> Result<Response<Incoming>, Problem> {
        let server = origin::name(uri);
        let upload = Duration::from_secs(body.len() as u64 / MIN_UPLOAD_BYTES_PER_SECOND);
        let mut request = Request::new(Full::new(body));
        *request.method_mut() = method;
        *request.uri_mut() = uri.clone();
        *request.headers_mut() = headers;
        request.headers_mut().insert(USER_AGENT, USER_AGENT_VALUE);
        // For HTTPS, the tunnel was already authorized.
        if !origin::is_https(uri)
            && let Some(authorization) =
                self.proxies.for_uri(uri).and_then(|proxy| proxy.authorization.clone())
        {
            request.headers_mut().insert(PROXY_AUTHORIZATION, authorization);
        }
        let limit = self.timeouts.connect + upload + self.timeouts.response;
        let repeated = request.method().is_safe().then(|| request.clone());
        let respond = async {
            match (self.client.request(request).await, repeated) {
                // A server may close an idle connection at the moment when it is reused.
                (Err(error), Some(request)) if !error.is_connect() => self.client.request(request).await,
                (result, _) => result,
            }
        };
        match timeout(limit, respond).await {
            Ok(Ok(response)) => Ok(response),
            Ok(Err(error)) => Err(failure(server, error)),
            Err(_) => Err(Problem::Silent { server, waited: limit }),
        }
    }

    /// Converts an error response to a problem.
    pub(crate) async fn refusal(&self, answer: Answer) -> Problem {
        let Answer { uri, response } = answer;
        let status = response.status();
        let retry_after = response.headers().get(RETRY_AFTER).and_then(|value| value.to_str().ok());
        let retry_after = retry_after.and_then(|value| parse_retry_after(value, SystemTime::now()));
        let body = body::collect(response.into_body(), MAX_ERROR_BYTES, self.timeouts.stall).await;
        // The status is more important than a reason that does not arrive.
        let reason = body.map(|body| Reason::of(&body)).unwrap_or_default();
        match status {
            StatusCode::NOT_FOUND => Problem::NotFound(reason),
            _ => Problem::Status { server: origin::name(&uri), status, reason, retry_after },
        }
    }
}

fn failure(server: String, error: legacy::Error) -> Problem {
    let cause = std::error::Error::source(&error).and_then(|cause| cause.downcast_ref::<Arc<ConnectError>>());
    match cause {
        Some(cause) => Problem::Connect { server, source: cause.clone() },
        None => Problem::Request { server, source: error },
    }
}

/// Returns the target if the response is a redirect.
fn redirect(from: &Uri, response: &Response<Incoming>) -> Result<Option<Uri>, Problem> {
    if !matches!(response.status().as_u16(), 301 | 302 | 303 | 307 | 308) {
        return Ok(None);
    }
    let location = response.headers().get(LOCATION).map(|value| String::from_utf8_lossy(value.as_bytes()));
    let location = location.unwrap_or_default();
    let Some(target) = origin::join(from, &location) else {
        let target = location.chars().take(100).collect();
        return Err(Problem::BadRedirect { server: origin::name(from), target });
    };
    if origin::is_https(from) && !origin::is_https(&target) {
        return Err(Problem::Downgrade(origin::name(from)));
    }
    Ok(Some(target))
}
