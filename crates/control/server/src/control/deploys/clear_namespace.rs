//! Deletes a namespace with everything in it.

use manager::Request;
use model::{Name, ObjectKey, RoleBinding};
use proto::v1::{self, clear_namespace_response::Settings};
use store::{NamespaceContents, State, TrustChange};
use tonic::{Code, Status};
use trust::permissions::{Permission, RequestScope, authorize};

use crate::{access::Authorized, control::Control, grpc_errors::invalid};

impl Control {
    pub(crate) async fn do_clear_namespace(
        &self,
        asked: Authorized<v1::ClearNamespaceRequest>,
    ) -> Result<v1::ClearNamespaceResponse, Status> {
        let name = Name::new(&asked.name).map_err(invalid)?;
        let state = self.leaders_view().await?.state;
        crate::control::grants::check(&state, asked.binding(), |check| check.clearing(&name))?;
        let mut settings = fate_of_settings(&state, &name, asked.binding());
        if !asked.dry_run {
            self.request(Request::ClearNamespace {
                name: name.clone(),
                is_expired: false,
                spares_volumes: asked.spare_volumes,
            })
            .await?;
            self.discard_deleted(&name).await?;
            if settings == Settings::Deleted {
                match self
                    .request(Request::Delete { objects: vec![ObjectKey::Namespace(name.clone())] })
                    .await
                {
                    // For example, the name would get the settings of a parent.
                    Err(refusal) if refusal.code() == Code::PermissionDenied => {
                        settings = Settings::NotPermitted
                    }
                    Err(refusal) if refusal.code() != Code::NotFound => return Err(refusal),
                    Ok(_) | Err(_) => {}
                }
            }
        }
        let receivers = state.receivers_of(Some(&name)).count() as u32;
        let is_admin =
            authorize(asked.binding(), Permission::ManageNamespaces, RequestScope::Namespace(&name)).is_ok();
        if is_admin && !asked.dry_run {
            for receiver in state.receivers_of(Some(&name)) {
                let key = receiver.key.clone();
                self.request(Request::Trust(TrustChange::RemoveReceiver { key })).await?;
            }
        }
        let kept_receivers = if is_admin || state.preview(&name).is_some() { 0 } else { receivers };
        let NamespaceContents { services, value_sets, volumes, images, registry_logins } =
            state.contents_of(&name);
        Ok(v1::ClearNamespaceResponse {
            services: services.iter().map(Into::into).collect(),
            value_sets: value_sets.len() as u32,
            volumes: volumes.len() as u32,
            images: images.len() as u32,
            registry_logins: registry_logins.len() as u32,
            settings: settings.into(),
            receivers: receivers - kept_receivers,
            kept_receivers,
        })
    }
}

fn fate_of_settings(state: &State, name: &Name, caller: &RoleBinding) -> Settings {
    let Some(declared) = state.namespace(name) else { return Settings::Unspecified };
    // These settings protect other namespaces from this one.
    let permission = match declared.domains.is_some() || declared.allowance != model::Allowance::default() {
        true => Permission::ManageCluster,
        false => Permission::ManageNamespaces,
    };
    if authorize(caller, permission, RequestScope::Namespace(name)).is_err() {
        Settings::NotPermitted
    } else if state.previews_of(name).next().is_some() {
        Settings::HasPreviews
    } else {
        Settings::Deleted
    }
}
