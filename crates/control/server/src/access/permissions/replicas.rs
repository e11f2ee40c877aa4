//! The permissions for calls that start or move replicas without changing a declaration: runs and rebalancing.

use model::Name;
use proto::v1;
use serde_json::json;
use tonic::Status;
use trust::permissions::Permission::*;

use super::{
    MAX_AUDITED_OBJECTS, RequiredPermission, calls, in_namespaces, named, names, namespace, results,
};

calls! { |asked|
    // The client chooses the command of an attached run, as with `exec`.
    StartRunRequest
        needs {
            let mut required = in_namespaces(WriteServices, [namespace(&asked.service)])?;
            if asked.attached {
                required.extend(in_namespaces(Exec, [namespace(&asked.service)])?);
            }
            Ok(required)
        },
        logs "start run"
        about named(&asked.service).into_iter().chain(asked.attached.then(|| "attached".to_owned())).collect();
    // Moving a volume requires the same permission as moving a replica.
    RebalanceRequest
        needs {
            let permission = if asked.dry_run { Read } else { WriteServices };
            in_namespaces(permission, [asked.namespace.as_str()])
        },
        logs "rebalance" about {
            let services = asked.services.iter().take(MAX_AUDITED_OBJECTS);
            let mut about: Vec<String> = services.flat_map(|name| names(&asked.namespace, name)).collect();
            if asked.services.is_empty() {
                about.extend(Name::new(&asked.namespace).ok().map(|name| format!("namespace {name}")));
            }
            about.extend(asked.volumes.then(|| "with volumes".to_owned()));
            about
        },
        if !asked.dry_run;
}

results! { |answer|
    RebalanceResponse => json!({ "moves": answer.moves.iter().filter(|planned| planned.obstacle.is_none()).count() });
}
