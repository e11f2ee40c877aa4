//! The first connection of a new node, which requests a subnet for its replicas. The cluster assigns the subnets, so
//! that no two nodes use the same addresses.
//!
//! It uses a session of its own, because the hello of a normal session needs the node's network.

use std::net::Ipv4Addr;

use backoff::Backoff;
use dial::dial;
use error_chain::chain;
use model::{NodeInfo, Subnet};
use proto::{PROTOCOL_VERSION, session::AgentMessage, v1::server_message::Message};
use tokio::time::sleep;

use super::{DIAL_TIMEOUTS, RETRY_FIRST, RETRY_MAX, ServerEndpoints, SessionEnd, call};
use crate::state::identity::Identity;

/// Returns the assigned subnet. Retries until the cluster has assigned one.
pub(crate) async fn introduce(
    endpoints: &mut ServerEndpoints,
    identity: &Identity,
    node: &NodeInfo,
) -> Subnet {
    let (mut retry, mut logged_reason) = (Backoff::new(RETRY_FIRST, RETRY_MAX), String::new());
    let mut failed_dials = 0;
    loop {
        endpoints.search(failed_dials, || vec![Ipv4Addr::LOCALHOST]);
        match request_subnet(endpoints, identity, node).await {
            Ok(subnet) => {
                endpoints.repeat();
                return subnet;
            }
            Err(ended) => {
                failed_dials = if matches!(ended, SessionEnd::Dial(_)) { failed_dials + 1 } else { 0 };
                endpoints.exchange_addresses().await;
                let reason = chain(&ended);
                if reason != logged_reason {
                    tracing::warn!(error = reason, "this node has no subnet yet, so no replica can run here");
                    logged_reason = reason;
                }
            }
        }
        sleep(retry.next_pause()).await;
    }
}

async fn request_subnet(
    endpoints: &mut ServerEndpoints,
    identity: &Identity,
    node: &NodeInfo,
) -> Result<Subnet, SessionEnd> {
    let channel = dial(endpoints.next(), DIAL_TIMEOUTS).await.map_err(SessionEnd::Dial)?;
    let introduction = AgentMessage::Introduction { protocol_version: PROTOCOL_VERSION, node: node.clone() };
    let (_outbound, mut inbound) = call(channel, [introduction], endpoints, identity).await?;
    while let Some(message) = inbound.message().await.map_err(SessionEnd::Status)? {
        let Some(Message::Directory(update)) = message.message else { continue };
        let mut update = model::DirectoryUpdate::try_from(update)?;
        if let Some(subnet) = update.take_entry(node.id).and_then(|listing| listing.subnet) {
            return Ok(subnet);
        }
        tracing::warn!("the cluster has no free subnet; remove lost nodes with `wharf node rm`");
    }
    Err(SessionEnd::Closed)
}
