//! The permissions for receivers of notifications, and their descriptions in the audit log, which lack the address.

use model::{Receiver, ReceiverKey};
use proto::v1;
use tonic::Status;
use trust::permissions::Permission;

use super::{
    AuditResult, AuditedRequest, ReadCall, RequiredPermission, RequiresPermissions, cluster_wide,
    in_namespaces,
};

fn to_manage(key: Option<&v1::ReceiverKey>) -> Result<Vec<RequiredPermission>, Status> {
    match key.and_then(|key| key.namespace.as_deref()) {
        Some(namespace) => in_namespaces(Permission::ManageNamespaces, [namespace]),
        None => cluster_wide(Permission::ManageCluster),
    }
}

/// Empty for an invalid name, which may be an address in the wrong place.
fn named(key: Option<&v1::ReceiverKey>) -> Vec<String> {
    key.and_then(|key| ReceiverKey::try_from(key.clone()).ok()).iter().map(ToString::to_string).collect()
}

impl RequiresPermissions for v1::PutReceiverRequest {
    fn required_permissions(&self) -> Result<Vec<RequiredPermission>, Status> {
        to_manage(self.receiver.as_ref().and_then(|receiver| receiver.key.as_ref()))
    }
}

impl AuditedRequest for v1::PutReceiverRequest {
    const VERB: &'static str = "add receiver";

    fn about(&self) -> Vec<String> {
        let Some(Ok(receiver)) = self.receiver.clone().map(Receiver::try_from) else { return Vec::new() };
        vec![receiver.key.to_string(), receiver.format.as_str().to_owned()]
    }
}

macro_rules! of_one_receiver {
    ($($message:ident = $verb:literal;)*) => {$(
        impl RequiresPermissions for v1::$message {
            fn required_permissions(&self) -> Result<Vec<RequiredPermission>, Status> {
                to_manage(self.key.as_ref())
            }
        }
        impl AuditedRequest for v1::$message {
            const VERB: &'static str = $verb;

            fn about(&self) -> Vec<String> {
                named(self.key.as_ref())
            }
        }
    )*};
}
of_one_receiver! {
    RemoveReceiverRequest = "remove receiver";
    TestReceiverRequest = "test receiver";
}

impl RequiresPermissions for v1::ListReceiversRequest {
    fn required_permissions(&self) -> Result<Vec<RequiredPermission>, Status> {
        match &self.namespace {
            Some(namespace) => in_namespaces(Permission::ManageNamespaces, [namespace.as_str()]),
            // The handler returns only the receivers that the caller may manage.
            None => cluster_wide(Permission::ReadCluster),
        }
    }
}

impl ReadCall for v1::ListReceiversRequest {}
impl AuditResult for v1::PutReceiverResponse {}
impl AuditResult for v1::RemoveReceiverResponse {}
impl AuditResult for v1::TestReceiverResponse {}
