//! `wharf volume adopt`, `wharf volume empty` and `wharf volume rm`.

use client::{
    Client,
    volumes::{VolumeView, list_again},
};
use model::{CopyId, KeptCopy, Name, Volume, VolumeKey};
use proto::v1::{
    self,
    change_volume_request::{Adopt, Change},
};

use super::project::{self, Scope};
use crate::{
    exit::Failure,
    output::{eprint, say, transfer},
};

/// Returns the notes of the server.
pub(super) async fn change(
    client: &mut Client,
    key: &VolumeKey,
    change: Change,
) -> Result<Vec<String>, Failure> {
    let request = v1::ChangeVolumeRequest { volume: Some(key.into()), change: Some(change) };
    Ok(client.change_volume(request).await?.into_inner().notes)
}

fn print_notes(notes: &[String]) {
    notes.iter().for_each(|note| eprint(&format!("note: {}\n", client::text::one_line(note))));
}

/// Adopts a copy, and those that a failover has left beside it if the user has asked for that.
pub(super) async fn adopt_with_project(
    client: &mut Client,
    key: &VolumeKey,
    copy: Option<CopyId>,
    scope: Scope,
) -> Result<(), Failure> {
    let before = list_again(client, Some(&key.namespace)).await?.volumes;
    adopt(client, key, copy).await?;
    let VolumeView { volume, node, .. } = super::get(client, key).await?;
    let kept =
        || before.iter().flat_map(|found| found.volume.kept.iter().map(|kept| (&found.volume.key, kept)));
    // A failover restores all volumes from one backup. Copies of an earlier one can be on the same node.
    let backup_at =
        kept().find(|(_, kept)| kept.copy == volume.current).and_then(|(_, kept)| kept.newer_than);
    let is_left = |kept: &KeptCopy| {
        kept.copy.node == volume.current.node && backup_at.is_some() && kept.newer_than == backup_at
    };
    let mut commands = Vec::new();
    for (other, left) in kept().filter(|(_, kept)| is_left(kept)) {
        // An adoption brings back all volumes of its replicas.
        match (super::get(client, other).await?.volume.current == left.copy, scope) {
            (true, _) => {}
            (false, Scope::Project) => adopt(client, other, Some(left.copy.id)).await?,
            (false, Scope::Volume) => {
                commands.push(format!("wharf volume adopt {other} --copy {}", left.copy.id))
            }
        }
    }
    let command = if commands.is_empty() {
        format!("wharf volume move {key} {node} --project")
    } else {
        commands.join("; ")
    };
    project::warn_of_separation(client, key, &node, &command).await
}

async fn adopt(client: &mut Client, key: &VolumeKey, copy: Option<CopyId>) -> Result<(), Failure> {
    let before = list_again(client, Some(&key.namespace)).await?;
    change(client, key, Change::Adopt(Adopt { copy: copy.map(|id| id.0) })).await?;
    super::await_folder(client, key).await?;
    let listing = list_again(client, Some(&key.namespace)).await?;
    let shown =
        listing.volume(key).ok_or_else(|| Failure::new(format!("volume {key} does not exist any more")))?;
    say(format_args!("volume {key} is copy {} on node {} now", shown.volume.current.id, shown.node));
    for Volume { key: other, current, .. } in listing.volumes.iter().map(|other| &other.volume) {
        if other != key && before.spare_of(other).any(|spare| spare.id == current.id) {
            say(format_args!("volume {other} was deleted with it, and is back too"));
        }
    }
    let of_replica = listing.volumes.iter().filter(|other| {
        let is_shared = !shown.shared_by.is_empty() || !other.shared_by.is_empty();
        !other.users().is_disjoint(&shown.users()) && (is_shared || other.volume.key.slot == key.slot)
    });
    for other in of_replica.filter(|other| other.node != shown.node || other.conflict.is_some()) {
        eprint(&format!(
            "note: the replica also needs volume {0} on node {1}; `wharf volume describe {0}` lists the copies to adopt\n",
            other.volume.key, shown.node
        ));
    }
    Ok(())
}

pub(super) async fn empty(client: &mut Client, key: &VolumeKey) -> Result<(), Failure> {
    client::levels::require_level(client, model::FeatureLevel::FAILOVER, "`wharf volume empty`").await?;
    change(client, key, Change::Empty(Default::default())).await?;
    let node = super::get(client, key).await?.node;
    say(format_args!("volume {key} begins empty on node {node}; its earlier data is kept for a day"));
    Ok(())
}

pub(super) async fn remove_copy(client: &mut Client, key: &VolumeKey, copy: CopyId) -> Result<(), Failure> {
    let removing = change(client, key, Change::RemoveCopy(copy.0));
    let notes = transfer::show(&key.to_string(), || "deleting the copy".to_owned(), removing).await?;
    say(format_args!("copy {copy} of volume {key} deleted"));
    print_notes(&notes);
    Ok(())
}

/// Deletes the data that is left of some deleted volumes.
pub async fn remove_deleted(
    client: &mut Client,
    namespace: &Name,
    is_meant: impl Fn(&VolumeKey) -> bool,
) -> Result<(), Failure> {
    let listing = list_again(client, Some(namespace)).await?;
    for deleted in listing.deleted.iter().filter(|deleted| is_meant(&deleted.volume)) {
        remove_copy(client, &deleted.volume, deleted.id).await?;
    }
    Ok(())
}

/// The fate of the data of a deleted volume.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Data {
    Delete,
    KeepForADay,
}

/// Deletes a volume with the copies that the cluster knows, and names the others.
pub async fn remove_volume(client: &mut Client, found: &VolumeView, data: Data) -> Result<(), Failure> {
    let key = &found.volume.key;
    let removing = client.remove_volume(v1::RemoveVolumeRequest {
        volume: Some(key.into()),
        keeps_data: data == Data::KeepForADay,
    });
    let removed = transfer::show(&key.to_string(), || "deleting its data".to_owned(), removing).await?;
    say(format_args!("volume {key} deleted"));
    print_notes(&removed.get_ref().notes);
    if found.is_on_removed_node() {
        eprint("note: its node was removed from the cluster, so the data stays on the disk of that host\n");
    }
    // Nodes can report copies while the volume is deleted, so the earlier listing is outdated.
    for unknown in list_again(client, Some(&key.namespace)).await?.spare_of(key) {
        let kept = match unknown.expires_at {
            Some(_) if unknown.id == found.volume.current.id => "its data for up to a day",
            Some(_) => "earlier data of it for less than a day",
            None => "an unknown copy of it",
        };
        eprint(&format!("note: node {} keeps {kept}: {}\n", unknown.node, unknown.advice()));
    }
    Ok(())
}
