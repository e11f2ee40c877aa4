//! Proposals to back up and to restore a volume.

use client::{Client, Error, display::utc, volumes};
use model::{BackupSubject, Timestamp, Volume, VolumeKey};
use proto::v1::{
    self,
    change_backups_request::Change,
    restore_backups_request::{Scope, Volumes},
};

use super::{
    proposal::{Effect, Input, Plan, Proposal, Request, fingerprint},
    verb::VolumeVerb,
};
use crate::{urls, visit::invalid};

pub(super) async fn propose(
    client: &mut Client,
    verb: VolumeVerb,
    key: &VolumeKey,
    input: &Input,
) -> Result<Proposal, Error> {
    let listing = volumes::list(client, Some(&key.namespace)).await?;
    let (label, plan) = match verb {
        VolumeVerb::Backup => ("Back up", Ok(back_up(key))),
        VolumeVerb::Restore => {
            let id = input
                .backup
                .as_deref()
                .filter(|id| !id.is_empty())
                .ok_or_else(|| invalid("it names no backup"))?;
            ("Restore", restore(client, &listing, key, id).await)
        }
    };
    let state = fingerprint(listing.volume(key).map(|found| found.volume.current));
    Ok(Proposal { title: format!("{label} {key}"), page: urls::volume(key), state, controls: None, plan })
}

fn back_up(key: &VolumeKey) -> Plan {
    let change = Some(Change::Start(v1::BackupSubjects { subjects: vec![subject(key)] }));
    let sentence =
        format!("A backup of {key} starts. Its services are frozen for a moment, and then continue.");
    Plan {
        effect: Effect { sentences: vec![sentence], ..Effect::default() },
        arguments: vec!["backup".into(), "now".into(), argument(key)],
        button: "Back up now".into(),
        request: Request::ChangeBackups(v1::ChangeBackupsRequest { change, ..Default::default() }),
    }
}

/// Plans the restore of all existing volumes that the backup has, because their data belongs together.
async fn restore(
    client: &mut Client,
    listing: &volumes::Listing,
    key: &VolumeKey,
    id: &str,
) -> Result<Plan, String> {
    let own = &listing.volume(key).ok_or("The volume does not exist.")?.volume;
    let mut answer = dry_run(client, request(&[own], id)).await?;
    let backup = answer.items.pop().and_then(|item| item.backup).ok_or("The backup does not exist.")?;
    let existing = listing.volumes.iter().map(|found| &found.volume);
    let group = Vec::from_iter(existing.filter(|volume| backup.subjects.contains_key(&subject(&volume.key))));
    if group.len() > 1 {
        answer = dry_run(client, request(&group, id)).await?;
    }
    let sentence = "The node fetches the data, and then restarts the services. The replaced data stays as an earlier copy.";
    let mut effect = Effect { sentences: vec![sentence.into()], warnings: answer.notes, details: None };
    let mut arguments = vec!["backup".into(), "restore".into(), "--at".into(), format!("{:.8}", backup.id)];
    let time = utc(Timestamp(backup.at_unix_ms));
    for Volume { key, created_at, .. } in &group {
        arguments.push(argument(key));
        effect.warnings.push(format!("{key} returns as of {time}, without any later changes."));
        if backup.subjects[&subject(key)] != created_at.0 {
            effect.warnings.push(format!("The backup is of an earlier, deleted volume with the name {key}."));
        }
    }
    Ok(Plan {
        effect,
        arguments,
        button: "Restore".into(),
        request: Request::Restore(request(&group, &backup.id)),
    })
}

fn request(volumes: &[&Volume], id: &str) -> v1::RestoreBackupsRequest {
    let sources = volumes.iter().map(|volume| (subject(&volume.key), subject(&volume.key))).collect();
    v1::RestoreBackupsRequest {
        scope: Some(Scope::Volumes(Volumes { sources, ..Default::default() })),
        choice: Some(v1::BackupChoice { id: id.to_owned(), not_after_unix_ms: None }),
        dry_run: false,
    }
}

async fn dry_run(
    client: &mut Client,
    request: v1::RestoreBackupsRequest,
) -> Result<v1::RestoreBackupsResponse, String> {
    let answer = client.restore_backups(v1::RestoreBackupsRequest { dry_run: true, ..request }).await;
    answer.map(tonic::Response::into_inner).map_err(|refusal| refusal.message().to_owned())
}

fn subject(key: &VolumeKey) -> String {
    BackupSubject::Volume(key.clone()).to_string()
}

/// Returns the name for a command. It includes the namespace, because the user's context may have another one.
fn argument(key: &VolumeKey) -> String {
    format!("{}/{}.{}", key.namespace, key.name, key.slot)
}
