//! Errors of pulling an image, phrased for users.

use std::{fmt, sync::Arc, time::Duration};

use hyper::StatusCode;
use image_name::Digest;

use crate::{connect::ConnectError, reason::Reason, retry::Retry};

/// A failed operation: the problem at the registry itself, and those at its mirrors before.
#[derive(Debug)]
pub struct Error {
    /// The image with its tag or digest, or one of its blobs.
    pub subject: String,
    /// The registry's domain as users write it, such as `docker.io`.
    pub registry: String,
    pub problem: Box<Problem>,
    /// The problem at each mirror that failed.
    pub mirrors: Vec<String>,
}

/// A problem with one server.
#[derive(Debug, thiserror::Error)]
pub enum Problem {
    #[error("a digest alone does not tell where the image is; write REPOSITORY@DIGEST")]
    NoRepository,
    #[error("{0:?} is not the name of a repository")]
    BadRepository(String),
    /// Status 401 or 403. Registries hide whether an image exists from users without access.
    #[error("access denied, or no such image{0}")]
    Denied(Reason),
    #[error(
        "it redirects to {0}, which denies anonymous access or has no such image; logins are not passed on, so name a private image by that registry"
    )]
    PrivateTarget(String),
    #[error("not found{0}")]
    NotFound(Reason),
    #[error("{server} answered {status}{reason}{}", wait(.retry_after))]
    Status { server: String, status: StatusCode, reason: Reason, retry_after: Option<Duration> },
    #[error("{server} cannot be reached")]
    Connect { server: String, source: Arc<ConnectError> },
    #[error("the request to {server} failed")]
    Request { server: String, source: hyper_util::client::legacy::Error },
    #[error("{server} did not answer within {waited:?}")]
    Silent { server: String, waited: Duration },
    #[error("no data for {0:?}")]
    Stalled(Duration),
    #[error("the connection broke")]
    Interrupted(#[source] hyper::Error),
    #[error("the connection closed after {0} bytes")]
    Closed(u64),
    #[error("more than {0} redirects")]
    Redirects(usize),
    #[error("{server} redirects to {target:?}, which is not an address of HTTP")]
    BadRedirect { server: String, target: String },
    #[error("{0} redirects from HTTPS to plain HTTP, which is not safe")]
    Downgrade(String),
    #[error("the registry requires an unsupported authentication scheme: {0}")]
    Authentication(String),
    #[error("the token server {0} did not send a token")]
    NoToken(String),
    #[error("the content has the digest {actual} instead of {expected}")]
    Digest { expected: Digest, actual: Digest },
    #[error("the content has {actual} bytes instead of {expected}")]
    Size { expected: u64, actual: u64 },
    #[error("the content is longer than {0} bytes")]
    TooLong(u64),
    #[error("the server sent another part of the content than requested")]
    Range,
    #[error("the content is {0:?}, not an image of the OCI or Docker v2 format")]
    MediaType(String),
}

impl Problem {
    pub(crate) fn retry(&self) -> Retry {
        match self {
            Problem::Status { status, retry_after, .. } => match retry_after {
                Some(wait) if is_temporary(*status) => Retry::After(*wait),
                None if is_temporary(*status) => Retry::BackOff,
                _ => Retry::Never,
            },
            Problem::Connect { source, .. } if source.is_final() => Retry::Never,
            Problem::Connect { .. }
            | Problem::Request { .. }
            | Problem::Silent { .. }
            | Problem::Stalled(_)
            | Problem::Interrupted(_)
            | Problem::Closed(_) => Retry::BackOff,
            Problem::NoRepository
            | Problem::BadRepository(_)
            | Problem::Denied(_)
            | Problem::PrivateTarget(_)
            | Problem::NotFound(_)
            | Problem::Redirects(_)
            | Problem::BadRedirect { .. }
            | Problem::Downgrade(_)
            | Problem::Authentication(_)
            | Problem::NoToken(_)
            | Problem::Digest { .. }
            | Problem::Size { .. }
            | Problem::TooLong(_)
            | Problem::Range
            | Problem::MediaType(_) => Retry::Never,
        }
    }

    /// Whether the server did not respond in time, as opposed to an immediate failure.
    pub(crate) fn is_timeout(&self) -> bool {
        match self {
            Problem::Silent { .. } | Problem::Stalled(_) => true,
            Problem::Connect { source, .. } => matches!(**source, ConnectError::Timeout(_)),
            _ => false,
        }
    }
}

fn is_temporary(status: StatusCode) -> bool {
    status.is_server_error() || matches!(status, StatusCode::TOO_MANY_REQUESTS | StatusCode::REQUEST_TIMEOUT)
}

fn wait(retry_after: &Option<Duration>) -> String {
    retry_after
        .map(|wait| format!("; it accepts the next request in {} s", wait.as_secs()))
        .unwrap_or_default()
}

impl Error {
    /// Whether the same request may succeed later without a change by a person.
    pub fn is_temporary(&self) -> bool {
        self.problem.retry() != Retry::Never
    }

    /// Whether other credentials may succeed.
    pub fn is_denied(&self) -> bool {
        matches!(*self.problem, Problem::Denied(_))
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Error { subject, registry, problem, mirrors } = self;
        write!(f, "cannot pull {subject} from {registry}: {problem}")?;
        if self.is_denied() {
            write!(f, "; log in with `wharf registry login {registry}`")?;
        }
        if let Problem::Status { status: StatusCode::TOO_MANY_REQUESTS, .. } = **problem {
            write!(f, "; a login (`wharf registry login {registry}`) or a mirror may have a higher limit")?;
        }
        if !mirrors.is_empty() {
            write!(f, " (mirrors: {})", mirrors.join("; "))?;
        }
        Ok(())
    }
}

impl std::error::Error for Error {
    /// Returns the cause of the problem; the message already contains the problem itself.
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        std::error::Error::source(&*self.problem)
    }
}
