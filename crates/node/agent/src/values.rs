//! Requests the values of configs and secrets from a server, for replicas and for the proxy.

use std::{collections::BTreeSet, time::Duration};

use agent_core::ActionError;
use model::{Assignment, ContentId, Values};
use proto::{
    v1::{GetValuesRequest, agents_client::AgentsClient},
    values_from_wire,
};
use tokio::time::timeout;

use crate::{fault::node_error, host::Host, tasks::blocking};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The limit of a set is 1 MiB with its keys, to which the encoding adds little.
const MAX_MESSAGE_BYTES: usize = 8 << 20;

#[derive(Debug, thiserror::Error)]
pub(crate) enum RequestError {
    #[error("no server answers")]
    NoServer,
    #[error("{0}")]
    Refused(String),
}

/// Stores the values that a replica uses and that this node does not have yet.
pub(crate) async fn fetch_missing(host: &Host, assignment: &Assignment) -> Result<(), ActionError> {
    let used: BTreeSet<ContentId> =
        assignment.template.value_refs().filter_map(|used| used.content).collect();
    if used.is_empty() {
        return Ok(());
    }
    let store = host.values.clone();
    let missing = blocking(move || -> Vec<ContentId> {
        used.into_iter().filter(|content| !store.keep(*content)).collect()
    });
    for content in missing.await.map_err(|panic| node_error(&panic))? {
        let values = request(host, content).await.map_err(|error| match error {
            RequestError::NoServer => {
                ActionError::of_node("waits for a server, to get the values of configs and secrets")
            }
            RequestError::Refused(reason) => {
                ActionError::of_node(format!("cannot get the values of configs and secrets: {reason}"))
            }
        })?;
        let store = host.values.clone();
        let stored = blocking(move || store.put(content, &values)).await;
        let stored = stored.map_err(|panic| node_error(&panic))?;
        stored.map_err(|error| node_error(&error))?;
    }
    Ok(())
}

/// Requests a content from the server of the current session.
pub(crate) async fn request(host: &Host, content: ContentId) -> Result<Values, RequestError> {
    let (node, channel) = host.uplink.borrow().clone().ok_or(RequestError::NoServer)?;
    let mut client = AgentsClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES);
    let request = GetValuesRequest { node: node.0, content: content.0 };
    let answer =
        timeout(REQUEST_TIMEOUT, client.get_values(request)).await.map_err(|_| RequestError::NoServer)?;
    let answer = answer.map_err(|status| RequestError::Refused(status.message().to_owned()))?;
    Ok(values_from_wire(answer.into_inner().values))
}
