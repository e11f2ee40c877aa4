//! The error of all requests, with texts for users.

use std::error::Error as StdError;

use model::ServiceKey;
use proto::{reason::holders, v1::Reason};

use crate::text::nearest;

/// A message, its causes and a suggestion.
#[derive(Debug, Default, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    pub message: String,
    /// Outermost first.
    pub causes: Vec<String>,
    pub help: Option<String>,
    /// The reason of the server, if it refused the request.
    pub reason: Option<Reason>,
    /// Whether the token of the caller is not valid, or its role lacks a permission.
    pub is_denied: bool,
    /// The services that stand in the way of the refused request.
    pub holders: Vec<ServiceKey>,
}

impl Error {
    pub fn new(message: impl Into<String>) -> Error {
        Error { message: message.into(), ..Error::default() }
    }

    /// Adds an error and its sources as causes. A cause that repeats the previous one is omitted.
    pub fn caused_by(mut self, cause: impl Into<Box<dyn StdError + Send + Sync>>) -> Error {
        let cause = cause.into();
        let mut next: Option<&(dyn StdError + 'static)> = Some(cause.as_ref());
        while let Some(error) = next {
            self = self.because(error.to_string());
            next = error.source();
        }
        self
    }

    /// Adds a cause that is a text.
    pub fn because(mut self, cause: impl Into<String>) -> Error {
        let cause = cause.into();
        if self.causes.last() != Some(&cause) {
            self.causes.push(cause);
        }
        self
    }

    /// Sets the suggestion for the user.
    pub fn help(self, help: impl Into<String>) -> Error {
        Error { help: Some(help.into()), ..self }
    }

    /// Suggests the name in `known` that is most similar to `wanted`. Keeps the suggestion so far if none is similar.
    pub fn suggest<'a>(self, wanted: &str, known: impl IntoIterator<Item = &'a str>) -> Error {
        match nearest(wanted, known) {
            Some(near) => self.help(format!("did you mean {near}?")),
            None => self,
        }
    }
}

impl From<tonic::Status> for Error {
    /// Refusals of a server are complete messages. A status without a [`Reason`] was created by the client, for example
    /// when the connection broke.
    fn from(status: tonic::Status) -> Error {
        match proto::reason::reason(&status) {
            reason @ Some(_) => Error { reason, holders: holders(&status), ..Error::new(status.message()) },
            None if is_connection_lost(&status) => {
                let help =
                    "the request may or may not have been executed; check the server with `wharf version`";
                Error::new("the connection to the server was lost").because(status.message()).help(help)
            }
            // Servers answer unknown calls without a message.
            None if status.code() == tonic::Code::Unimplemented && status.message().is_empty() => {
                Error::new("the server is too old for this command")
                    .help("run `wharf cluster upgrade`; `wharf version` shows both versions")
            }
            None => {
                let is_denied =
                    matches!(status.code(), tonic::Code::PermissionDenied | tonic::Code::Unauthenticated);
                Error { is_denied, ..Error::new(status.message()) }
            }
        }
    }
}

/// Whether the client created the status because the connection broke.
pub(crate) fn is_connection_lost(status: &tonic::Status) -> bool {
    StdError::source(status).is_some() || status.message().contains("h2 protocol")
}
