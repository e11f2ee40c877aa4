//! The first connection of a new node, which requests a subnet for its replicas. The cluster assigns the subnets, so
//! that no two nodes use the same addresses.
//!
//! It uses a session of its own, because the hello of a normal session needs the node's network.

use backoff::Backoff;
use dial::dial;
use error_chain::chain;
use model::{NodeInfo, Subnet};
use proto::{
    CLUSTER_HEADER, PROTOCOL_VERSION,
    session::AgentMessage,
    v1::{agents_client::AgentsClient, server_message::Message},
};
use tokio::{sync::mpsc, time::sleep};
use tokio_stream::wrappers::ReceiverStream;

use super::{DIAL_TIMEOUTS, RETRY_FIRST, RETRY_MAX, ServerEndpoints, SessionEnd};
use crate::state::identity::Identity;

/// Returns the assigned subnet. Retries until the cluster has assigned one.
pub(crate) async fn introduce(
    endpoints: &mut ServerEndpoints,
    identity: &Identity,
    node: &NodeInfo,
) -> Subnet {
    let (mut retry, mut logged_reason) = (Backoff::new(RETRY_FIRST, RETRY_MAX), String::new());
    loop {
        match request_subnet(endpoints, identity, node).await {
            Ok(subnet) => return subnet,
            Err(ended) => {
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
    let (outbound, messages) = mpsc::channel(1);
    let introduction = AgentMessage::Introduction { protocol_version: PROTOCOL_VERSION, node: node.clone() };
    // The queue is empty, so this cannot fail.
    let _ = outbound.try_send((&introduction).into());
    let answer = AgentsClient::new(channel).session(ReceiverStream::new(messages)).await;
    let answer = answer.map_err(|refused| endpoints.refused(refused))?;
    let cluster = answer.metadata().get(CLUSTER_HEADER).and_then(|id| id.to_str().ok()?.parse().ok());
    identity.accept_cluster(cluster.ok_or(SessionEnd::NoCluster)?)?;
    let mut inbound = answer.into_inner();
    loop {
        match inbound.message().await {
            Ok(Some(message)) => {
                let Some(Message::Directory(update)) = message.message else { continue };
                let mut update = model::DirectoryUpdate::try_from(update)?;
                if let Some(subnet) = update.take_entry(node.id).and_then(|listing| listing.subnet) {
                    return Ok(subnet);
                }
                tracing::warn!("the cluster has no free subnet; remove lost nodes with `wharf node rm`");
            }
            Ok(None) => return Err(SessionEnd::Closed),
            Err(status) => return Err(SessionEnd::Status(status)),
        }
    }
}
