//! The permissions for receivers of notifications, and their descriptions in the audit log, which lack the address.

use model::{Receiver, ReceiverKey};
use proto::v1;
use tonic::Status;
use trust::permissions::Permission::*;

use super::{RequiredPermission, calls, cluster_wide, in_namespaces, results};

fn to_manage(key: Option<&v1::ReceiverKey>) -> Result<Vec<RequiredPermission>, Status> {
    match key.and_then(|key| key.namespace.as_deref()) {
        Some(namespace) => in_namespaces(ManageNamespaces, [namespace]),
        None => cluster_wide(ManageCluster),
    }
}

/// Empty for an invalid name, which may be an address in the wrong place.
fn named(key: Option<&v1::ReceiverKey>) -> Vec<String> {
    key.and_then(|key| ReceiverKey::try_from(key.clone()).ok()).iter().map(ToString::to_string).collect()
}

calls! { |asked|
    RemoveReceiverRequest needs to_manage(asked.key.as_ref()),
        logs "remove receiver" about named(asked.key.as_ref());
    TestReceiverRequest needs to_manage(asked.key.as_ref()),
        logs "test receiver" about named(asked.key.as_ref());
    PutReceiverRequest needs to_manage(asked.receiver.as_ref().and_then(|receiver| receiver.key.as_ref())),
        logs "add receiver" about {
            let Some(Ok(receiver)) = asked.receiver.clone().map(Receiver::try_from) else { return Vec::new() };
            vec![receiver.key.to_string(), receiver.format.as_str().to_owned()]
        };
    ListReceiversRequest needs match &asked.namespace {
        Some(namespace) => in_namespaces(ManageNamespaces, [namespace.as_str()]),
        // The handler returns only the receivers that the caller may manage.
        None => cluster_wide(ReadCluster),
    };
}

results! { |answer|
    PutReceiverResponse;
    RemoveReceiverResponse;
    TestReceiverResponse;
}
