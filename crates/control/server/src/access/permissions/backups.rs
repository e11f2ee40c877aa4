//! The permissions for off-site backups. Only administrators of the cluster see the destination's keys or delete backups.

use model::BackupSubject;
use proto::v1::{self, change_backups_request::Change, restore_backups_request::Scope};
use tonic::Status;
use trust::permissions::Permission::{self, *};

use super::{RequiredPermission, calls, cluster_wide, results, to_list};

/// Requires the permission in the namespace of each volume. Other subjects belong to the cluster.
fn of_subjects<'a>(
    permission: Permission,
    subjects: impl Iterator<Item = &'a String>,
) -> Vec<RequiredPermission> {
    let required = |text: &String| match text.parse() {
        Ok(BackupSubject::Volume(key)) => {
            Some(RequiredPermission { permission, namespace: Some(key.namespace) })
        }
        _ => None,
    };
    let all: Option<Vec<_>> = subjects.map(required).collect();
    all.filter(|all| !all.is_empty())
        .unwrap_or(vec![RequiredPermission { permission: ManageCluster, namespace: None }])
}

fn each(verb: &str, names: &[String]) -> Vec<String> {
    names.iter().map(|name| format!("{verb} {name}")).collect()
}

calls! { |asked|
    GetBackupsRequest needs to_list(&asked.namespace);
    ChangeBackupsRequest
        needs match &asked.change {
            Some(Change::Start(it) | Change::CancelRestores(it)) => Ok(of_subjects(WriteServices, it.subjects.iter())),
            Some(Change::SetUp(_) | Change::TurnOff(_) | Change::Remove(_)) | None => cluster_wide(ManageCluster),
        },
        logs "change backups" about match &asked.change {
            Some(Change::SetUp(it)) => it.storage.iter().map(|it| format!("set up {}", it.location)).collect(),
            Some(Change::TurnOff(_)) => vec!["turn off".to_owned()],
            Some(Change::Start(it)) => each("start", &it.subjects),
            Some(Change::CancelRestores(it)) => each("cancel restore of", &it.subjects),
            Some(Change::Remove(it)) => each("remove", &it.ids),
            None => Vec::new(),
        };
    RestoreBackupsRequest
        needs match &asked.scope {
            Some(Scope::Volumes(it)) => {
                Ok([of_subjects(Exec, it.sources.values()), of_subjects(WriteServices, it.sources.keys())].concat())
            }
            Some(Scope::Host(_) | Scope::Cluster(_)) | None => cluster_wide(ManageCluster),
        },
        logs "restore backups" about match &asked.scope {
            Some(Scope::Volumes(it)) => it.sources.iter().map(|(to, from)| format!("{from} as {to}")).collect(),
            Some(Scope::Host(name)) => vec![format!("node {name}")],
            Some(Scope::Cluster(_)) | None => vec!["cluster".to_owned()],
        },
        if !asked.dry_run;
}

results! { |answer|
    ChangeBackupsResponse;
    RestoreBackupsResponse;
}
