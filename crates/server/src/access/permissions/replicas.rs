//! The permissions for calls that start or move replicas without changing a declaration: runs and rebalancing.

use model::Name;
use proto::v1;
use serde_json::{Value as Json, json};
use tonic::Status;
use trust::permissions::Permission;

use super::{
    AuditResult, AuditedRequest, MAX_AUDITED_OBJECTS, RequiredPermission, RequiresPermissions, in_namespaces,
    named, names, namespace,
};

/// The client chooses the command of an attached run, as with `exec`.
impl RequiresPermissions for v1::StartRunRequest {
    fn required_permissions(&self) -> Result<Vec<RequiredPermission>, Status> {
        let mut required = in_namespaces(Permission::WriteServices, [namespace(&self.service)])?;
        if self.attached {
            required.extend(in_namespaces(Permission::Exec, [namespace(&self.service)])?);
        }
        Ok(required)
    }
}

impl AuditedRequest for v1::StartRunRequest {
    const VERB: &'static str = "start run";

    fn about(&self) -> Vec<String> {
        named(&self.service).into_iter().chain(self.attached.then(|| "attached".to_owned())).collect()
    }
}

/// Moving a volume requires the same permission as moving a replica.
impl RequiresPermissions for v1::RebalanceRequest {
    fn required_permissions(&self) -> Result<Vec<RequiredPermission>, Status> {
        let permission = if self.dry_run { Permission::Read } else { Permission::WriteServices };
        in_namespaces(permission, [self.namespace.as_str()])
    }
}

impl AuditedRequest for v1::RebalanceRequest {
    const VERB: &'static str = "rebalance";

    fn about(&self) -> Vec<String> {
        let services = self.services.iter().take(MAX_AUDITED_OBJECTS);
        let mut about: Vec<String> = services.flat_map(|name| names(&self.namespace, name)).collect();
        if self.services.is_empty() {
            about.extend(Name::new(&self.namespace).ok().map(|name| format!("namespace {name}")));
        }
        about.extend(self.volumes.then(|| "with volumes".to_owned()));
        about
    }

    fn is_audited(&self) -> bool {
        !self.dry_run
    }
}

impl AuditResult for v1::RebalanceResponse {
    fn audit_result(&self) -> Json {
        json!({ "moves": self.moves.iter().filter(|planned| planned.obstacle.is_none()).count() })
    }
}
