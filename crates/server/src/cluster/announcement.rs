//! Reports this server to the leader until the replicated state agrees: its name, its address, and the CAs that it
//! trusts.
//!
//! This is how a server that has joined becomes a member, and how the cluster learns of a changed address.

use std::time::Duration;

use certificates::authority_rotation;
use dial::{ServerEndpoint, dial};
use error_chain::chain;
use manager::View;
use model::{FeatureLevel, HostTrust, Member, MemberId, MemberPart, NodeId};
use proto::{LEADER_HEADER, trust::belief_of, v1};
use store::TrustChange;
use tokio::sync::watch;
use tonic::Status;

use crate::{
    cluster::local_member::MemberConfig, connections::forwarding::DIAL_TIMEOUTS, event_loop::EventLoopHandle,
};

const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// Returns the endpoint of any server that listens at an address.
pub(crate) type FindAnyEndpoint = Box<dyn Fn(String) -> ServerEndpoint + Send + Sync>;

/// Repeats the announcement of this server.
pub(crate) struct Announcer {
    pub(crate) own: MemberId,
    pub(crate) config: MemberConfig,
    pub(crate) belief: watch::Receiver<HostTrust>,
    pub(crate) find_any_endpoint: FindAnyEndpoint,
}

impl Announcer {
    /// Ends with the event loop.
    pub(crate) async fn run(mut self, event_loop: EventLoopHandle) {
        let mut servers = event_loop.server_list();
        let mut last_reason = String::new();
        let mut attempt = 0;
        let mut leader = None;
        loop {
            servers.mark_unchanged();
            self.belief.mark_unchanged();
            let view = event_loop.local_view();
            // The first server of a cluster knows no address until it is in the state itself.
            let address = leader.take().or_else(|| self.address(&view, attempt));
            let Some(address) = address.filter(|_| self.needs_announcement(&view)) else {
                // Wait until the members in the state or the CAs that this server trusts change.
                tokio::select! {
                    Ok(()) = servers.changed() => continue,
                    Ok(()) = self.belief.changed() => continue,
                    else => return,
                }
            };
            attempt += 1;
            if let Err(status) = self.announce(address).await {
                let header = status.metadata().get(LEADER_HEADER);
                leader = header.and_then(|at| Some(at.to_str().ok()?.to_owned()));
                // Log each reason only once in a row.
                if leader.is_none() && status.message() != last_reason {
                    last_reason = status.message().to_owned();
                    tracing::warn!(
                        reason = last_reason,
                        "this server could not be announced to the leader; it tries again"
                    );
                }
            }
            // The result of the announcement arrives here with the log.
            let pause = if leader.is_some() { Duration::ZERO } else { RETRY_PAUSE };
            if tokio::time::timeout(pause, servers.changed()).await.is_ok_and(|changed| changed.is_err()) {
                return;
            }
        }
    }

    /// Returns whether the state that this server has differs from the facts about this server.
    fn needs_announcement(&self, view: &View) -> bool {
        let known = view.state.member(self.own);
        let matches =
            |known: &Member| known.name == self.config.name && known.address == self.config.advertise;
        match known {
            Some(known) if known.part == MemberPart::Removed => false,
            Some(known) => {
                let host = NodeId(self.own.0);
                !matches(known) || authority_rotation::needs_report(&view.state, host, *self.belief.borrow())
            }
            None => true,
        }
    }

    /// Returns the next address to try: the members in the state first, then the contacts from when this server joined.
    /// If all other servers moved while this one was down, an administrator must configure one of the new addresses.
    fn address(&self, view: &View, attempt: usize) -> Option<String> {
        let members = view.state.members().filter(|member| member.part != MemberPart::Removed);
        let mut addresses: Vec<&String> = members.map(|member| &member.address).collect();
        let contacts = self.config.contacts.values();
        addresses
            .extend(contacts.filter(|contact| !view.state.members().any(|known| known.address == **contact)));
        addresses.get(attempt % addresses.len().max(1)).map(|address| (*address).clone())
    }

    async fn announce(&self, address: String) -> Result<(), Status> {
        let channel = dial((self.find_any_endpoint)(address), DIAL_TIMEOUTS).await;
        let channel = channel.map_err(|error| Status::unavailable(chain(&error)))?;
        let request = v1::AnnounceRequest {
            name: self.config.name.to_string(),
            address: self.config.advertise.clone(),
            believes: Some(belief_of(NodeId(self.own.0), *self.belief.borrow())),
            level: FeatureLevel::NEWEST.0,
        };
        v1::join_client::JoinClient::new(channel).announce(request).await?;
        Ok(())
    }
}

/// Records which CAs a host trusts, if a rotation needs it. After an error the host must report again.
pub(crate) async fn record_report(
    event_loop: &EventLoopHandle,
    host: NodeId,
    belief: HostTrust,
) -> Result<(), Status> {
    if !authority_rotation::needs_report(&event_loop.local_view().state, host, belief) {
        return Ok(());
    }
    event_loop.change_trust(TrustChange::ReportHost { host, trust: belief }).await
}
