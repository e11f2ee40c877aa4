//! An action on the present state, as data: its effect in words, the equivalent command, and the request for it.

use std::{fmt::Debug, ops::RangeInclusive};

use client::{
    Client, Error,
    amend::{self, Expected},
    text::shell_word,
};
use maud::Html;
use model::{Declaration, Service};
use proto::v1;
use serde::{Deserialize, Serialize};

/// The parameters of an action, in the query or in the submitted form. They stay texts, so that invalid ones can be
/// shown again.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub(super) struct Input {
    pub(super) namespace: Option<String>,
    pub(super) name: Option<String>,
    /// The name or the id.
    pub(super) node: Option<String>,
    pub(super) replicas: Option<String>,
    pub(super) to: Option<String>,
    pub(super) release: Option<String>,
    pub(super) full: Option<String>,
    pub(super) downgrade: Option<String>,
    pub(super) run: Option<String>,
    pub(super) backup: Option<String>,
    /// In minutes.
    pub(super) deadline: Option<String>,
    pub(super) reason: Option<String>,
}

#[derive(Debug)]
pub(super) struct Proposal {
    pub(super) title: String,
    /// The page of the object, which shows the progress.
    pub(super) page: String,
    /// The [`fingerprint`] of the state on which the effect depends.
    pub(super) state: String,
    /// The controls for the parameters, if the action has any.
    pub(super) controls: Option<Html>,
    /// An error says why the state or the parameters do not admit the action.
    pub(super) plan: Result<Plan, String>,
}

#[derive(Debug)]
pub(super) struct Plan {
    pub(super) effect: Effect,
    /// The arguments of `wharf`.
    pub(super) arguments: Vec<String>,
    /// The text of the button that executes the action.
    pub(super) button: String,
    pub(super) request: Request,
}

#[derive(Debug, Default)]
pub(super) struct Effect {
    pub(super) sentences: Vec<String>,
    /// Consequences that the user may not want.
    pub(super) warnings: Vec<String>,
    pub(super) details: Option<Html>,
}

#[derive(Clone, Debug)]
pub(super) enum Request {
    Scale(Service, u32),
    Restart(v1::RestartRequest),
    Undo(v1::UndoRequest),
    Pause(v1::PauseRequest),
    Apply(Declaration, Expected),
    Promote(v1::PromoteRequest),
    Abort(v1::AbortRequest),
    StartRun(v1::ServiceKey),
    CancelRun(v1::CancelRunRequest),
    ChangeNode(v1::ChangeNodeRequest),
    ChangeBackups(v1::ChangeBackupsRequest),
    Restore(v1::RestoreBackupsRequest),
}

impl Request {
    /// `key` is the idempotency key for the start of a run.
    pub(super) async fn send(self, client: &mut Client, key: u64) -> Result<(), Error> {
        match self {
            Request::Scale(service, replicas) => {
                client
                    .scale(v1::ScaleRequest { service: Some((&service.key).into()), replicas })
                    .await
                    .map(drop)?;
            }
            Request::Restart(request) => client.restart(request).await.map(drop)?,
            Request::Undo(request) => client.undo(request).await.map(drop)?,
            Request::Pause(request) => client.pause(request).await.map(drop)?,
            Request::Apply(declaration, mut expected) => {
                let options = v1::ApplyRequest { brief: true, ..Default::default() };
                amend::apply(client, &mut [declaration], &options, Some(&mut expected)).await.map(drop)?;
            }
            Request::Promote(request) => client.promote(request).await.map(drop)?,
            Request::Abort(request) => client.abort(request).await.map(drop)?,
            Request::StartRun(job) => {
                let request = v1::StartRunRequest { service: Some(job), key, attached: false };
                client.start_run(request).await.map(drop)?;
            }
            Request::CancelRun(request) => client.cancel_run(request).await.map(drop)?,
            Request::ChangeNode(request) => client.change_node(request).await.map(drop)?,
            Request::ChangeBackups(request) => client.change_backups(request).await.map(drop)?,
            Request::Restore(request) => client.restore_backups(request).await.map(drop)?,
        }
        Ok(())
    }
}

impl Plan {
    /// Returns the equivalent command for a POSIX shell.
    pub(super) fn command(&self) -> String {
        self.arguments.iter().fold("wharf".to_owned(), |line, word| format!("{line} {}", shell_word(word)))
    }
}

/// Returns a short text that changes with the value.
pub(super) fn fingerprint(value: impl Debug) -> String {
    crate::assets::hash(&format!("{value:?}"))
}

/// Reads a whole number. `what` names it in the error.
pub(super) fn number(text: &str, what: &str, range: RangeInclusive<u32>) -> Result<u32, String> {
    let found = text.trim().parse().ok().filter(|number| range.contains(number));
    found.ok_or_else(|| format!("Enter {what} as a whole number from {} to {}.", range.start(), range.end()))
}
