//! Configs and secrets: requests for them, and errors for those that do not exist.

use model::{Name, Timestamp, ValueSet, ValueSetKey, ValueSetKind};
use proto::v1;

use crate::{connect::Client, error::Error, status::decoded};

/// The configs or secrets of a namespace, or of all namespaces.
pub async fn list(
    client: &mut Client,
    kind: ValueSetKind,
    namespace: Option<&Name>,
) -> Result<v1::ListValueSetsResponse, Error> {
    let namespace = namespace.map(ToString::to_string);
    let request =
        v1::ListValueSetsRequest { kind: v1::ValueSetKind::from(kind).into(), namespace, name: None };
    Ok(client.list_value_sets(request).await?.into_inner())
}

/// Returns one config with its values, or one secret without them. `None` if it does not exist.
pub async fn find(client: &mut Client, key: &ValueSetKey) -> Result<Option<Found>, Error> {
    let request = v1::ListValueSetsRequest {
        kind: v1::ValueSetKind::from(key.kind).into(),
        namespace: Some(key.namespace.to_string()),
        name: Some(key.name.to_string()),
    };
    let mut answer = client.list_value_sets(request).await?.into_inner();
    let now = Timestamp(answer.now_unix_ms);
    Ok(answer.sets.pop().map(|status| Found { status, now }))
}

/// One config or secret, with the time of the server.
#[derive(Debug)]
pub struct Found {
    pub status: v1::ValueSetStatus,
    pub now: Timestamp,
}

/// Like [`find`], but returns an error with a suggestion if the config or secret does not exist.
pub async fn get(client: &mut Client, key: &ValueSetKey) -> Result<Found, Error> {
    match find(client, key).await? {
        Some(found) => Ok(found),
        None => Err(unknown(client, key).await),
    }
}

pub async fn unknown(client: &mut Client, key: &ValueSetKey) -> Error {
    let kind = key.kind.as_str();
    let failure = Error::new(format!("there is no {kind} {} in namespace {}", key.name, key.namespace));
    let known =
        list(client, key.kind, Some(&key.namespace)).await.map(|known| known.sets).unwrap_or_default();
    let names: Vec<String> =
        known.iter().filter_map(|found| set(found).ok()).map(|set| set.key.name.to_string()).collect();
    let failure = failure.help(format!("create it with `wharf {kind} set {}`", key.qualified_name()));
    failure.suggest(key.name.as_str(), names.iter().map(String::as_str))
}

/// Replaces the declared values of a config with those that run after a rollback. Returns a note if it does.
pub fn show_running(status: &mut v1::ValueSetStatus) -> Option<&'static str> {
    if status.running_values.is_empty() {
        return None;
    }
    status.values = std::mem::take(&mut status.running_values);
    status.sizes = status.values.iter().map(|(key, value)| (key.clone(), value.len() as u64)).collect();
    Some(
        "these values run; newer ones were rolled back, and return with the next deploy unless it replaces them",
    )
}

pub fn set(status: &v1::ValueSetStatus) -> Result<ValueSet, Error> {
    decoded(status.set.clone().unwrap_or_default().try_into())
}
