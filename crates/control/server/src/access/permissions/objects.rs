//! The permissions for calls about declared objects: services, configs, secrets and namespaces.

use model::{Kind, ObjectKey, ValueSetKey};
use proto::{NamedObject, v1};
use serde_json::json;
use tonic::Status;
use trust::permissions::Permission::*;

use super::{
    MAX_AUDITED_OBJECTS, RequiredPermission, calls, cluster_wide, in_namespaces, named, names, results,
    to_list,
};

/// Returns the permissions to apply or delete objects.
fn to_change<'a>(
    objects: impl Iterator<Item = NamedObject<'a>>,
    dry_run: bool,
) -> Result<Vec<RequiredPermission>, Status> {
    // A dry run shows the current state and the planned changes, so a review can show the effect of a merge.
    let or_read = |permission| if dry_run { Read } else { permission };
    let mut required = Vec::new();
    for object in objects {
        let permission = match object.kind {
            Kind::Service | Kind::Job | Kind::Config => or_read(WriteServices),
            // Even a dry run tells whether the values would change, which would confirm a guess.
            Kind::Secret if object.has_values => WriteSecrets,
            Kind::Secret => or_read(WriteSecrets),
            // The settings of a namespace protect its services from the users who deploy to it.
            Kind::Namespace => or_read(ManageNamespaces),
        };
        required.extend(in_namespaces(permission, [object.namespace])?);
    }
    if required.is_empty() { cluster_wide(or_read(WriteServices)) } else { Ok(required) }
}

/// Returns the valid names of the objects.
fn audited_names<'a>(objects: impl Iterator<Item = NamedObject<'a>>) -> Vec<String> {
    objects.filter_map(|object| object.key).map(audited_name).take(MAX_AUDITED_OBJECTS).collect()
}

/// Returns a name for the audit log, which also states the namespace `default`.
fn audited_name(key: ObjectKey) -> String {
    match key {
        ObjectKey::Service(key) => format!("{}/{}", key.namespace, key.name),
        ObjectKey::ValueSet(ValueSetKey { kind, namespace, name }) => {
            format!("{} {namespace}/{name}", kind.as_str())
        }
        ObjectKey::Namespace(_) => key.to_string(),
    }
}

fn outcome(outcome: v1::apply_result::Outcome) -> String {
    outcome.as_str_name().trim_start_matches("OUTCOME_").to_ascii_lowercase()
}

calls! { |asked|
    ApplyRequest needs to_change(asked.named_objects(), asked.dry_run),
        logs "apply"
        about audited_names(asked.named_objects()).into_iter().chain(asked.dry_run.then(|| "dry run".to_owned())).collect(),
        if !asked.dry_run;
    DeleteRequest needs to_change(asked.named_objects(), false),
        logs "delete" about audited_names(asked.named_objects());
    ClearNamespaceRequest
        needs {
            let mut required = in_namespaces(WriteServices, [asked.name.as_str()])?;
            required.extend(in_namespaces(WriteSecrets, [asked.name.as_str()])?);
            Ok(required)
        },
        logs "delete all"
        about asked.name.parse().into_iter().map(ObjectKey::Namespace).map(audited_name).collect(),
        if !asked.dry_run;
    ListNamespacesRequest needs to_list(&asked.name);
    ListValueSetsRequest needs to_list(&asked.namespace);
    ReadSecretRequest
        needs in_namespaces(if asked.as_variables { WriteSecrets } else { ReadSecrets }, [asked.namespace.as_str()]),
        logs "read secret" about names(&asked.namespace, &asked.name);
}

results! { |answer|
    ApplyResponse => {
        let v1::ApplyResponse { results, affected, value_sets, namespaces, release: _ } = answer;
        let services = results.iter().chain(affected).map(|result| {
            json!({
                "service": named(&result.service),
                "generation": result.generation,
                "revision": result.revision,
                "change": outcome(result.outcome()),
            })
        });
        let value_sets = value_sets.iter().map(|result| {
            let key = result.set.clone().and_then(|key| key.try_into().ok()).map(ObjectKey::ValueSet);
            json!({ "values": key.map(audited_name), "change": outcome(result.outcome()) })
        });
        let namespaces = namespaces
            .iter()
            .map(|result| json!({ "namespace": result.name, "change": outcome(result.outcome()) }));
        services.chain(value_sets).chain(namespaces).take(MAX_AUDITED_OBJECTS).collect()
    };
    ClearNamespaceResponse;
    // Without the values.
    ReadSecretResponse => answer.inherited.iter().map(|secret| json!({ "inherited": secret })).collect();
}
