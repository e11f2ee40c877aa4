//! The view of a receiver of notifications. It contains neither the address nor other secrets.

use model::{ReceiverFormat, Timestamp};
use proto::v1::list_receivers_response::Listed;
use serde::Serialize;

use super::Time;
use crate::{error::Error, status::decoded};

#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Receiver {
    pub name: String,
    /// `None` for a receiver of the whole cluster.
    pub namespace: Option<String>,
    pub format: &'static str,
    /// The interval of a periodic request.
    pub every_ms: Option<u64>,
    /// The recipients of e-mail.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub to: Vec<String>,
    /// The least severity of its problems.
    pub severity: &'static str,
    pub deploys: bool,
    pub previews: bool,
    pub dashboard: Option<String>,
    /// The number of messages that it has not accepted yet.
    pub pending: u32,
    pub last_success_at: Option<Time>,
    /// `None` if the latest attempt succeeded.
    pub last_error: Option<String>,
    pub failing_since: Option<Time>,
    pub created_at: Time,
}

pub fn receiver(listed: Listed) -> Result<Receiver, Error> {
    let receiver: model::Receiver = decoded(listed.receiver.unwrap_or_default().try_into())?;
    Ok(Receiver {
        name: receiver.key.name.to_string(),
        namespace: receiver.key.namespace.map(|name| name.to_string()),
        format: receiver.format.as_str(),
        every_ms: if let ReceiverFormat::Ping { every } = receiver.format { Some(every.0) } else { None },
        to: if let ReceiverFormat::Email { to, .. } = receiver.format { to } else { Vec::new() },
        severity: receiver.least_severity.as_str(),
        deploys: receiver.announces_deploys,
        previews: receiver.includes_previews,
        dashboard: receiver.dashboard,
        pending: listed.pending,
        last_success_at: listed.last_success_at_unix_ms.map(Timestamp).map(Time),
        last_error: listed.last_error,
        failing_since: listed.last_error_at_unix_ms.map(Timestamp).map(Time),
        created_at: Time(receiver.declared_at),
    })
}
