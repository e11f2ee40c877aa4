//! Waits until the state of all nodes is known.
//!
//! After the start of a cluster or a change of its leader, a server needs a moment to receive heartbeats from the
//! nodes. Commands that need nodes wait for that, instead of failing.

use std::time::{Duration, Instant};

use model::NodeReadiness;

use crate::{connect::Client, error::Error, query::StatusQuery, watch::StatusWatch};

/// Longer than the default time after which a node without heartbeats is down (`model::Settings::node_lost_after`).
const WAIT_TIMEOUT: Duration = Duration::from_secs(20);
/// Shorter waits are not reported to the user.
const REPORT_WAITS_AFTER: Duration = Duration::from_secs(1);
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Waits until at least one node is ready and each other node is ready or down. Gives up after [`WAIT_TIMEOUT`] without
/// an error: the next request then uses the ready nodes, or the server refuses it because there are none.
pub async fn wait_until_known(client: &Client) -> Result<(), Error> {
    let mut watching = StatusWatch::new(client, &StatusQuery::nodes());
    let began = Instant::now();
    let (mut missing, mut reported) = (None, None);
    while began.elapsed() < WAIT_TIMEOUT {
        if let Ok(answer) = tokio::time::timeout(CHECK_INTERVAL, watching.next()).await {
            let nodes = answer?.nodes;
            missing =
                missing_nodes(&nodes.iter().map(|node| (node.name(), node.readiness)).collect::<Vec<_>>());
            if missing.is_none() {
                return Ok(());
            }
        }
        if began.elapsed() > REPORT_WAITS_AFTER && missing != reported {
            reported.clone_from(&missing);
            let why = missing.as_deref().unwrap_or_default();
            (client.channel.on_wait)(&format!("waiting up to {} s for nodes: {why}", WAIT_TIMEOUT.as_secs()));
        }
    }
    Ok(())
}

/// Describes the nodes that are worth waiting for; `None` if there are none.
fn missing_nodes(nodes: &[(&str, NodeReadiness)]) -> Option<String> {
    let silent = nodes.iter().filter(|(_, readiness)| *readiness == NodeReadiness::Unknown);
    let silent: Vec<&str> = silent.map(|(name, _)| *name).collect();
    match (silent.as_slice(), nodes.iter().any(|(_, readiness)| *readiness == NodeReadiness::Ready)) {
        ([], true) => None,
        ([], false) if nodes.is_empty() => Some("no agent has registered yet".to_owned()),
        ([], false) => Some("all nodes are down".to_owned()),
        (silent, _) => Some(format!("no heartbeat from {} yet", silent.join(", "))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waits_for_a_ready_node_and_for_nodes_in_an_unknown_state() {
        let check = |readiness: &[NodeReadiness], expected: Option<&str>| {
            let nodes: Vec<_> = readiness.iter().map(|readiness| ("vm", *readiness)).collect();
            assert_eq!(missing_nodes(&nodes).as_deref(), expected, "{readiness:?}");
        };
        check(&[], Some("no agent has registered yet"));
        check(&[NodeReadiness::Ready], None);
        check(&[NodeReadiness::Ready, NodeReadiness::Down], None);
        check(&[NodeReadiness::Down], Some("all nodes are down"));
        check(&[NodeReadiness::Ready, NodeReadiness::Unknown], Some("no heartbeat from vm yet"));
    }
}
