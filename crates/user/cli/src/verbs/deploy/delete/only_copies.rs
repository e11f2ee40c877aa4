//! The configs and secrets that `wharf delete -f` keeps, because the cluster has the only copy of their values.
//!
//! Volumes outlive their services, and their data may be useless without a password or a key.

use client::{Client, value_sets, volumes};
use model::{Declaration, ValueSetDeclaration, ValueSetKey};
use proto::{
    reason::reason,
    v1::{self, Reason},
};

use crate::exit::Failure;

/// A config or secret of the manifests that is not deleted.
pub(super) struct Kept {
    key: ValueSetKey,
    why: &'static str,
}

impl std::fmt::Display for Kept {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Kept { key, why } = self;
        let (kind, name) = (key.kind.as_str(), key.qualified_name());
        write!(f, "{key} is kept, because {why}; delete it with `wharf {kind} rm {name}`")
    }
}

/// Returns `None` if the set can be deleted with its manifest, or does not exist.
pub(super) async fn kept(
    client: &mut Client,
    manifest: &ValueSetDeclaration,
) -> Result<Option<Kept>, Failure> {
    let key = manifest.key.clone();
    if value_sets::find(client, &key).await?.is_none() {
        return Ok(None);
    }
    if manifest.values.is_none() {
        return Ok(Some(Kept { key, why: "its values are not in the manifest" }));
    }
    let has_volumes = !volumes::list_again(client, Some(&key.namespace)).await?.volumes.is_empty();
    // Without volumes, other values are most likely those of an earlier version of the manifest.
    let is_kept = has_volumes && has_other_values(client, manifest).await?;
    let why = "it has other values than the manifest, which the data in volumes may need";
    Ok(is_kept.then_some(Kept { key, why }))
}

/// Whether applying the manifest would replace or remove a value. A dry run tells this without reading a secret.
async fn has_other_values(client: &mut Client, manifest: &ValueSetDeclaration) -> Result<bool, Failure> {
    let declared = Declaration::ValueSet(manifest.clone());
    let request = v1::ApplyRequest { dry_run: true, brief: true, ..[&declared].into_iter().collect() };
    match client.apply(request).await {
        Ok(answer) => {
            let mut changes = answer.get_ref().value_sets.iter().flat_map(|result| &result.changes);
            Ok(changes.any(|change| change.was_present))
        }
        // A service uses a value that the manifest lacks.
        Err(status) if reason(&status) == Some(Reason::Invalid) => Ok(true),
        Err(status) => Err(status.into()),
    }
}
