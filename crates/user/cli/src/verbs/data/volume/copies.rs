//! `wharf volume adopt`, `wharf volume empty` and `wharf volume rm`.

use client::{
    Client,
    volumes::{Listing, VolumeView, list_again},
};
use futures_util::{StreamExt as _, stream};
use model::{CopyId, Name, Volume, VolumeCopy, VolumeKey, listing::first_few};
use proto::v1::{
    self,
    change_volume_request::{Adopt, Change},
};

use super::project::{self, Scope};
use crate::{
    exit::Failure,
    output::{collect_answers, eprint, say, transfer},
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
    let before = list_again(client, Some(&key.namespace)).await?;
    let mut adopted = vec![key];
    let mut commands = Vec::new();
    // All requests precede the waits, so that Ctrl-C does not divide the project.
    let VolumeView { volume, node, .. } = adopt(client, key, copy).await?;
    for (other, left) in left_beside(&before, volume.current) {
        let command = format!("wharf volume adopt {other} --copy {}", left.id);
        // An adoption brings back all volumes of its replicas.
        match (super::get(client, other).await?.volume.current == left, scope) {
            (true, _) => {}
            (false, Scope::Volume) => commands.push(command),
            (false, Scope::Project) => {
                let unfinished = |failure: Failure| {
                    failure.help(format!("{key} is adopted; `{command} --project` adopts the rest"))
                };
                adopt(client, other, Some(left.id)).await.map_err(unfinished)?;
                adopted.push(other);
            }
        }
    }
    for key in adopted {
        report_adoption(client, key, &before).await?;
    }
    let command = if commands.is_empty() {
        format!("wharf volume move {key} {node} --project")
    } else {
        commands.join("; ")
    };
    project::warn_of_separation(client, key, &node, &command).await;
    Ok(())
}

/// Returns the other copies that a failover has left together with one. It restores all volumes from one backup, and
/// copies of an earlier failover can be on the same node.
fn left_beside(listing: &Listing, copy: VolumeCopy) -> Vec<(&VolumeKey, VolumeCopy)> {
    let all =
        || listing.volumes.iter().flat_map(|it| it.volume.kept.iter().map(|kept| (&it.volume.key, kept)));
    let Some(backup_at) = all().find(|(_, kept)| kept.copy == copy).and_then(|(_, kept)| kept.newer_than)
    else {
        return Vec::new();
    };
    let left = all().filter(|(_, kept)| kept.copy.node == copy.node && kept.newer_than == Some(backup_at));
    left.map(|(key, kept)| (key, kept.copy)).filter(|(_, other)| *other != copy).collect()
}

async fn adopt(client: &mut Client, key: &VolumeKey, copy: Option<CopyId>) -> Result<VolumeView, Failure> {
    change(client, key, Change::Adopt(Adopt { copy: copy.map(|id| id.0) })).await?;
    super::get(client, key).await
}

async fn report_adoption(client: &mut Client, key: &VolumeKey, before: &Listing) -> Result<(), Failure> {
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

/// Deletes volumes of one namespace at the same time, with the copies that the cluster knows, and names the others. A
/// failure does not keep the other volumes.
pub async fn remove_volumes(client: &mut Client, volumes: &[&VolumeView], data: Data) -> Result<(), Failure> {
    let [first, ..] = volumes else { return Ok(()) };
    let remove = |found: &&VolumeView| {
        let (mut client, volume) = (client.clone(), Some((&found.volume.key).into()));
        async move {
            client
                .remove_volume(v1::RemoveVolumeRequest { volume, keeps_data: data == Data::KeepForADay })
                .await
        }
    };
    let removing = stream::iter(volumes).map(remove).buffered(client::MAX_PARALLEL_CALLS).collect::<Vec<_>>();
    let names = first_few(volumes.iter().map(|found| &found.volume.key), 3);
    let answers = transfer::show(&names, || "deleting its data".to_owned(), removing).await;
    // Nodes can report copies while a volume is deleted, so the earlier listing is outdated.
    let listing = list_again(client, Some(&first.volume.key.namespace)).await;
    collect_answers(volumes.iter().zip(answers).map(|(found, answer)| {
        report_removal(found, &answer?.get_ref().notes, listing.as_ref().ok());
        Ok(())
    }))?;
    Ok(listing.map(drop)?)
}

fn report_removal(found: &VolumeView, notes: &[String], listing: Option<&Listing>) {
    let key = &found.volume.key;
    say(format_args!("volume {key} deleted"));
    print_notes(notes);
    if found.is_on_removed_node() {
        eprint("note: its node was removed from the cluster, so the data stays on the disk of that host\n");
    }
    for unknown in listing.into_iter().flat_map(|listing| listing.spare_of(key)) {
        let kept = match unknown.expires_at {
            Some(_) if unknown.id == found.volume.current.id => "its data for up to a day",
            Some(_) => "earlier data of it for less than a day",
            None => "an unknown copy of it",
        };
        eprint(&format!("note: node {} keeps {kept}: {}\n", unknown.node, unknown.advice()));
    }
}
