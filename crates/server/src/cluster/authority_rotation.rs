//! Replaces the cluster's CA while the cluster serves. The leader takes each step after all hosts have followed the
//! previous one.
//!
//! `trust::bundle` defines the steps. The state contains the current step and the progress of each host, so a new
//! leader continues where the last one stopped. If two leaders take the same step, only one succeeds, because a step
//! names the trust bundle that it replaces.
//!
//! Start reading at [`run`].

use std::{collections::BTreeMap, time::Duration};

use error_chain::chain;
use manager::{Request, RequestError, View};
use model::{ClusterId, ClusterTrust, HostTrust, MemberId, MemberPart, NodeId, SecretText, Timestamp};
use store::{State, TrustChange};
use tonic::Status;
use trust::{
    bundle::{HostReports, RotationError, Stage, TrustBundle, TrustTextError},
    ca::{CaError, CertificateAuthority},
    validity,
};

use crate::event_loop::EventLoopHandle;

/// The pause after a failed write. There may be no leader, or no free space on its disk.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

#[derive(Debug, thiserror::Error)]
pub(crate) enum StepError {
    #[error("the trust bundle in the state cannot be read")]
    Bundle(#[from] TrustTextError),
    #[error("the next CA cannot be created")]
    Authority(#[from] CaError),
    #[error(transparent)]
    Rotation(#[from] RotationError),
    #[error("the key of the next CA is not in the state")]
    NoNext,
    #[error(transparent)]
    Write(#[from] RequestError),
}

/// Takes all steps after the first, while this server leads. Ends with the event loop.
pub(crate) async fn run(own: MemberId, event_loop: EventLoopHandle) {
    let (mut views, mut servers) = (event_loop.views(), event_loop.server_list());
    let mut last_reason = String::new();
    loop {
        servers.mark_unchanged();
        let view = views.borrow_and_update().clone();
        let is_under_way = view.state.trust().is_some_and(|known| !TrustBundle::is_settled(&known.bundle));
        if let Err(error) = advance(own, &event_loop, &view).await
            && chain(&error) != last_reason
        {
            last_reason = chain(&error);
            tracing::warn!(
                reason = last_reason,
                "the rotation of the CA cannot continue; the server tries again"
            );
        }
        let changed = match is_under_way {
            // Progress of hosts changes the state. The timeout repeats failed writes.
            true => tokio::time::timeout(RETRY_PAUSE, views.changed()).await.unwrap_or(Ok(())),
            // Only the start of a rotation changes the trust bundle.
            false => servers.changed().await,
        };
        if changed.is_err() {
            return;
        }
    }
}

/// Takes the next step if this server leads and the hosts are ready.
async fn advance(own: MemberId, event_loop: &EventLoopHandle, view: &View) -> Result<(), StepError> {
    if view.leader != Some(own.0) {
        return Ok(());
    }
    let Some(step) = next_step(&view.state)? else { return Ok(()) };
    match event_loop.request(Request::Trust(step)).await {
        Ok(Err(error)) => Err(error.into()),
        Ok(Ok(_)) | Err(_) => Ok(()),
    }
}

/// Returns the first step: hosts trust the next CA as well.
pub(crate) fn begin(
    known: &ClusterTrust,
    cluster: ClusterId,
    now: Timestamp,
) -> Result<TrustChange, StepError> {
    let next = CertificateAuthority::make(cluster, now, validity::CA_LIFETIME)?;
    let bundle = TrustBundle::from_pem(&known.bundle)?.introduce(next.certificate().clone())?;
    let next_authority = Some(SecretText(next.encode().to_string()));
    Ok(rotate(known, &bundle, known.authority.clone(), next_authority))
}

/// Returns the step that cancels a rotation.
pub(crate) fn abandon(known: &ClusterTrust) -> Result<TrustChange, StepError> {
    let bundle = TrustBundle::from_pem(&known.bundle)?.abandon()?;
    Ok(rotate(known, &bundle, known.authority.clone(), None))
}

/// Returns the next step, or `None` without a rotation and while it waits for hosts.
fn next_step(state: &State) -> Result<Option<TrustChange>, StepError> {
    let Some(known) = state.trust() else { return Ok(None) };
    let bundle = TrustBundle::from_pem(&known.bundle)?;
    let next = match next_bundle(state, known, &bundle) {
        Ok(Some(next)) => next,
        Ok(None) | Err(RotationError::NotYet(..)) => return Ok(None),
        Err(error) => return Err(error.into()),
    };
    // The CA that signs changes only in the step after `Introduced`.
    let authority = match bundle.stage() {
        Stage::Introduced { .. } => known.next_authority.clone().ok_or(StepError::NoNext)?,
        Stage::Settled { .. } | Stage::Switched { .. } => known.authority.clone(),
    };
    Ok(Some(rotate(known, &next, authority, None)))
}

/// Returns the hosts for which the next step waits.
pub(crate) fn waits_for(state: &State, known: &ClusterTrust, bundle: &TrustBundle) -> Vec<NodeId> {
    match next_bundle(state, known, bundle) {
        Err(RotationError::NotYet(hosts, _)) => hosts,
        Ok(_) | Err(_) => Vec::new(),
    }
}

/// Returns the trust bundle of the next step, or `None` without a rotation.
fn next_bundle(
    state: &State,
    known: &ClusterTrust,
    bundle: &TrustBundle,
) -> Result<Option<TrustBundle>, RotationError> {
    match bundle.stage() {
        Stage::Settled { .. } => Ok(None),
        Stage::Introduced { .. } => bundle.switch(&hosts(state, known)).map(Some),
        Stage::Switched { .. } => bundle.retire(&hosts(state, known)).map(Some),
    }
}

fn rotate(
    known: &ClusterTrust,
    next: &TrustBundle,
    authority: SecretText,
    next_authority: Option<SecretText>,
) -> TrustChange {
    let trust = ClusterTrust { bundle: next.to_pem(), authority, next_authority, hosts: BTreeMap::new() };
    TrustChange::Rotate { trust, replaces: known.bundle.clone() }
}

/// Returns all hosts with their progress: servers by member id, which is the node id in their certificates, and nodes.
fn hosts(state: &State, known: &ClusterTrust) -> HostReports {
    let members = state.members().filter(|member| member.part != MemberPart::Removed);
    let servers = members.map(|member| NodeId(member.id.0));
    let all = servers.chain(state.nodes().map(|node| node.info.id));
    all.map(|host| (host, known.hosts.get(&host).copied())).collect()
}

/// Returns whether the state needs this report of a host. Without a rotation it needs none.
pub(crate) fn needs_report(state: &State, host: NodeId, belief: HostTrust) -> bool {
    let Some(known) = state.trust() else { return false };
    !TrustBundle::is_settled(&known.bundle) && known.hosts.get(&host) != Some(&belief)
}

/// Records which CAs a host trusts, if a rotation needs it. After an error the host must report again.
pub(crate) async fn record_report(
    event_loop: &EventLoopHandle,
    host: NodeId,
    belief: HostTrust,
) -> Result<(), Status> {
    if !needs_report(&event_loop.local_view().state, host, belief) {
        return Ok(());
    }
    event_loop.change_trust(TrustChange::ReportHost { host, trust: belief }).await
}
