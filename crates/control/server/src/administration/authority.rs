//! The cluster's CA, and its rotation.

use certificates::authority_rotation::{self, StepError};
use error_chain::chain;
use model::{ClusterTrust, MemberId, NodeId};
use proto::{
    reason::refuse,
    v1::{self, Reason},
};
use store::{State, TrustChange};
use tonic::Status;
use trust::{
    bundle::{RotationStage, TrustBundle},
    ca::CertificateAuthority,
    certificate::CaCertificate,
    validity::CA_LIFETIME,
};

use crate::{access::Authorized, administration::ClusterService, clock, cluster::join::single_host_error};

impl ClusterService {
    pub(crate) async fn do_get_authority(
        &self,
        _: Authorized<v1::GetAuthorityRequest>,
    ) -> Result<v1::GetAuthorityResponse, Status> {
        let state = self.state().await?;
        let known = state.trust().ok_or_else(single_host_error)?;
        let bundle = TrustBundle::from_pem(&known.bundle).map_err(|error| Status::internal(chain(&error)))?;
        let rotation = |new_one_signs, other: &CaCertificate| v1::AuthorityRotation {
            new_one_signs,
            other_pin: other.pin().to_string(),
            waits_for: authority_rotation::waits_for(&state, known, &bundle)
                .into_iter()
                .map(|id| host(&state, id))
                .collect(),
        };
        Ok(v1::GetAuthorityResponse {
            pin: bundle.signer().pin().to_string(),
            expires_at_unix_ms: bundle.signer().validity().not_after.0,
            generation: bundle.generation(),
            certificates: bundle.cas().into_iter().map(CaCertificate::to_pem).collect(),
            rotation: match bundle.stage() {
                RotationStage::Settled { .. } => None,
                RotationStage::Introduced { next, .. } => Some(rotation(false, next)),
                RotationStage::Switched { old, .. } => Some(rotation(true, old)),
            },
        })
    }

    pub(crate) async fn do_rotate_authority(
        &self,
        _: Authorized<v1::RotateAuthorityRequest>,
    ) -> Result<v1::RotateAuthorityResponse, Status> {
        let next = CertificateAuthority::make(self.cluster, clock::wall(), CA_LIFETIME);
        self.rotate(|known| authority_rotation::begin(known, &next?)).await?;
        Ok(v1::RotateAuthorityResponse {})
    }

    pub(crate) async fn do_abandon_rotation(
        &self,
        _: Authorized<v1::AbandonRotationRequest>,
    ) -> Result<v1::AbandonRotationResponse, Status> {
        self.rotate(authority_rotation::abandon).await?;
        Ok(v1::AbandonRotationResponse {})
    }

    async fn rotate(
        &self,
        step: impl FnOnce(&ClusterTrust) -> Result<TrustChange, StepError>,
    ) -> Result<(), Status> {
        let state = self.state().await?;
        let step = step(state.trust().ok_or_else(single_host_error)?);
        let step = step.map_err(|error| match error {
            StepError::Rotation(error) => refuse(Reason::Conflict, error.to_string()),
            error => Status::internal(chain(&error)),
        })?;
        self.event_loop.change_trust(step).await
    }
}

/// Describes a server or a node for people.
fn host(state: &State, id: NodeId) -> String {
    match (state.member(MemberId(id.0)), state.node(id)) {
        (Some(member), _) => format!("server {}", member.name),
        (None, Some(node)) if node.down_since.is_some() => format!("node {} (down)", node.info.name),
        (None, Some(node)) => format!("node {}", node.info.name),
        (None, None) => id.to_string(),
    }
}
