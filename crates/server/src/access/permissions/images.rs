//! The permissions for calls about images. Pushed images belong to a namespace, loaded images to the whole cluster.

use model::{CLUSTER_REGISTRY, PushedReference};
use proto::v1::{self, load_image_request, push_part_request};
use serde_json::{Value as Json, json};
use tonic::Status;
use trust::permissions::Permission;

use super::{
    AuditResult, AuditedRequest, MAX_AUDITED_OBJECTS, RequiredPermission, RequiresPermissions, cluster_wide,
    in_namespaces, user_text,
};
use crate::{grpc_errors::invalid, images::push::namespace_of};

impl RequiresPermissions for v1::LoadImageRequest {
    fn required_permissions(&self) -> Result<Vec<RequiredPermission>, Status> {
        match &self.part {
            Some(load_image_request::Part::Start(_)) => cluster_wide(Permission::ManageImages),
            _ => Err(invalid("the first message of an image must be `start`")),
        }
    }
}

impl AuditedRequest for v1::LoadImageRequest {
    const VERB: &'static str = "load image";

    fn about(&self) -> Vec<String> {
        let Some(load_image_request::Part::Start(start)) = &self.part else { return Vec::new() };
        start.name.as_deref().map(user_text).unwrap_or_default()
    }
}

/// Pushing and removing an image requires the permission to deploy in its namespace.
fn in_repository(repository: &str) -> Result<Vec<RequiredPermission>, Status> {
    if repository.is_empty() {
        return cluster_wide(Permission::WriteServices);
    }
    Ok(vec![RequiredPermission {
        permission: Permission::WriteServices,
        namespace: Some(namespace_of(repository)?),
    }])
}

impl RequiresPermissions for v1::FindPartRequest {
    fn required_permissions(&self) -> Result<Vec<RequiredPermission>, Status> {
        in_repository(&self.repository)
    }
}

/// The first step of most pushes.
impl AuditedRequest for v1::FindPartRequest {
    const VERB: &'static str = "push image";

    fn about(&self) -> Vec<String> {
        user_text(&self.repository)
    }

    fn is_audited(&self) -> bool {
        false
    }
}

impl RequiresPermissions for v1::PushPartRequest {
    fn required_permissions(&self) -> Result<Vec<RequiredPermission>, Status> {
        match &self.part {
            Some(push_part_request::Part::Start(start)) => in_repository(&start.repository),
            _ => cluster_wide(Permission::WriteServices),
        }
    }
}

impl AuditedRequest for v1::PushPartRequest {
    const VERB: &'static str = "push image";

    fn about(&self) -> Vec<String> {
        let Some(push_part_request::Part::Start(start)) = &self.part else { return Vec::new() };
        user_text(&start.repository)
    }

    fn is_audited(&self) -> bool {
        false
    }
}

impl RequiresPermissions for v1::PushImageRequest {
    fn required_permissions(&self) -> Result<Vec<RequiredPermission>, Status> {
        in_repository(&self.repository)
    }
}

impl AuditedRequest for v1::PushImageRequest {
    const VERB: &'static str = "push image";

    fn about(&self) -> Vec<String> {
        user_text(&format!("{}:{}", self.repository, self.tag.as_deref().unwrap_or_default()))
    }

    fn is_audited(&self) -> bool {
        self.tag.is_some()
    }
}

impl RequiresPermissions for v1::RemoveImageRequest {
    fn required_permissions(&self) -> Result<Vec<RequiredPermission>, Status> {
        match self.reference.strip_prefix(CLUSTER_REGISTRY).and_then(|path| path.strip_prefix('/')) {
            Some(path) => {
                let reference = PushedReference::parse(path).map_err(invalid)?;
                Ok(vec![RequiredPermission {
                    permission: Permission::WriteServices,
                    namespace: Some(reference.namespace().clone()),
                }])
            }
            None => cluster_wide(Permission::ManageImages),
        }
    }
}

impl AuditedRequest for v1::RemoveImageRequest {
    const VERB: &'static str = "remove image";

    fn about(&self) -> Vec<String> {
        user_text(&self.reference)
    }
}

impl RequiresPermissions for v1::PullImageRequest {
    fn required_permissions(&self) -> Result<Vec<RequiredPermission>, Status> {
        in_namespaces(Permission::WriteServices, [self.namespace.as_str()])
    }
}

impl AuditedRequest for v1::PullImageRequest {
    const VERB: &'static str = "pull image";

    fn about(&self) -> Vec<String> {
        user_text(&self.reference)
    }
}

impl AuditResult for v1::PullImageResponse {
    fn audit_result(&self) -> Json {
        images(&self.images)
    }
}

impl AuditResult for v1::FindPartResponse {}
impl AuditResult for v1::PushPartResponse {}

impl AuditResult for v1::PushImageResponse {
    fn audit_result(&self) -> Json {
        json!({ "digest": self.digest })
    }
}

fn images(images: &[v1::Image]) -> Json {
    images
        .iter()
        .take(MAX_AUDITED_OBJECTS)
        .map(|image| json!({ "image": image.reference, "digest": image.digest }))
        .collect()
}

impl AuditResult for v1::LoadImageResponse {
    fn audit_result(&self) -> Json {
        images(&self.images)
    }
}

impl AuditResult for v1::RemoveImageResponse {
    fn audit_result(&self) -> Json {
        images(&self.images)
    }
}
