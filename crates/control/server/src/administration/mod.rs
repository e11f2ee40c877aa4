//! The gRPC service `Cluster`: administration of the cluster by its users.
//!
//! - `members`: the servers, their votes and the leader.
//! - `settings`: the settings of the cluster.
//! - `proxy`: the settings of the proxies. `kept_zones`: the DNS records of routes.
//! - `authority`: the rotation of the CA.
//! - `tokens`: join tokens and access tokens.
//! - `registry_logins`: credentials for image registries.
//! - `audit`: the audit logs of all servers.
//! - `backup`: a stream of the replicated state.

mod acme_options;
pub(crate) mod audit;
mod authority;
mod backup;
mod kept_zones;
pub(crate) mod members;
mod proxy;
mod proxy_ports;
mod registry_logins;
mod settings;
pub(crate) mod tokens;

use std::sync::Arc;

use error_chain::chain;
use manager::MemberRequest;
use model::{ClusterId, MemberId};
use parking_lot::Mutex;
use proto::v1;
use raft_log::data_keys::DataKeys;
use tonic::{Request, Response, Status};

use self::{audit::AuditReader, backup::Parts};
use crate::{
    access::{Authorized, Authorizer, authorized_calls},
    agents::relay::Relays,
    event_loop::EventLoopHandle,
    tasks::blocking,
};

#[derive(Clone, Debug)]
pub(crate) struct ClusterService {
    pub(crate) event_loop: EventLoopHandle,
    pub(crate) relays: Relays,
    pub(crate) cluster: ClusterId,
    /// `None` in a cluster of one host.
    pub(crate) own: Option<MemberId>,
    pub(crate) keys: Arc<Mutex<DataKeys>>,
    pub(crate) authorizer: Authorizer,
    pub(crate) audit: AuditReader,
}

type Answer<T> = Result<Response<T>, Status>;

authorized_calls! {
    impl v1::cluster_server::Cluster => ClusterService;
    reads {
        get_settings(v1::GetSettingsRequest) -> v1::GetSettingsResponse = do_get_settings;
        get_proxy(v1::GetProxyRequest) -> v1::GetProxyResponse = do_get_proxy;
        get_authority(v1::GetAuthorityRequest) -> v1::GetAuthorityResponse = do_get_authority;
        list_join_tokens(v1::ListJoinTokensRequest) -> v1::ListJoinTokensResponse = do_list_join_tokens;
        list_access_tokens(v1::ListAccessTokensRequest) -> v1::ListAccessTokensResponse = do_list_access_tokens;
        list_registry_logins(v1::ListRegistryLoginsRequest) -> v1::ListRegistryLoginsResponse = do_list_registry_logins;
    }
    writes {
        add_member(v1::AddMemberRequest) -> v1::AddMemberResponse = do_add_member;
        set_member_part(v1::SetMemberPartRequest) -> v1::SetMemberPartResponse = do_set_member_part;
        change_settings(v1::ChangeSettingsRequest) -> v1::ChangeSettingsResponse = do_change_settings;
        configure_proxy(v1::ConfigureProxyRequest) -> v1::ConfigureProxyResponse = do_configure_proxy;
        keep_zone(v1::KeepZoneRequest) -> v1::KeepZoneResponse = do_keep_zone;
        create_join_token(v1::CreateJoinTokenRequest) -> v1::CreateJoinTokenResponse = do_create_join_token;
        revoke_join_token(v1::RevokeJoinTokenRequest) -> v1::RevokeJoinTokenResponse = do_revoke_join_token;
        create_access_token(v1::CreateAccessTokenRequest) -> v1::CreateAccessTokenResponse = do_create_access_token;
        revoke_access_token(v1::RevokeAccessTokenRequest) -> v1::RevokeAccessTokenResponse = do_revoke_access_token;
        put_registry_login(v1::PutRegistryLoginRequest) -> v1::PutRegistryLoginResponse = do_put_registry_login;
        remove_registry_login(v1::RemoveRegistryLoginRequest) -> v1::RemoveRegistryLoginResponse = do_remove_registry_login;
        rotate_data_key(v1::RotateDataKeyRequest) -> v1::RotateDataKeyResponse = do_rotate_data_key;
        rotate_authority(v1::RotateAuthorityRequest) -> v1::RotateAuthorityResponse = do_rotate_authority;
        abandon_rotation(v1::AbandonRotationRequest) -> v1::AbandonRotationResponse = do_abandon_rotation;
    }
    others {
        type BackupStream = Parts;

        async fn backup(&self, request: Request<v1::BackupRequest>) -> Answer<Parts> {
            let (_, write) = self.authorizer.write(request)?;
            write.finish_start(backup::backup(&self.event_loop, self.cluster).await)
        }

        async fn get_cluster(&self, request: Request<v1::GetClusterRequest>) -> Answer<v1::GetClusterResponse> {
            self.authorizer.read(request)?;
            Ok(Response::new(self.do_get_cluster()))
        }

        async fn list_audit(&self, request: Request<v1::ListAuditRequest>) -> Answer<v1::ListAuditResponse> {
            self.do_list_audit(request).await.map(Response::new)
        }

        async fn transfer_leader(
            &self,
            request: Request<v1::TransferLeaderRequest>,
        ) -> Answer<v1::TransferLeaderResponse> {
            let (asked, write) = self.authorizer.write(request)?;
            let to = asked.to.map(MemberId);
            let changed = self.change(MemberRequest::Transfer { to }).await;
            write.finish(changed.map(|()| v1::TransferLeaderResponse {}))
        }
    }
}

impl ClusterService {
    async fn do_rotate_data_key(
        &self,
        _: Authorized<v1::RotateDataKeyRequest>,
    ) -> Result<v1::RotateDataKeyResponse, Status> {
        let keys = self.keys.clone();
        // Writes a file, and may derive a key from a passphrase.
        let rotated = blocking(move || keys.lock().rotate()).await?;
        let key = rotated.map_err(|error| Status::internal(chain(&error)))?;
        Ok(v1::RotateDataKeyResponse { key: key.0 })
    }
}
