//! `wharf backup`: sets up, shows, starts and restores off-site backups.

pub mod destination;
mod restore;
mod show;
mod wait;

use std::collections::BTreeSet;

use client::{Client, volumes};
use model::{BackupSubject, Name, VolumeKey};
use proto::v1::{
    self, BackupSubjects,
    change_backups_request::Change,
    restore_backups_request::{Cluster, Scope, Volumes},
};

use super::volume::{
    backed_up_keys,
    files::{self, Files},
};
use crate::{
    args::{
        Global,
        backups::{BackupVerb, Backups, Recovery},
        target::Target,
    },
    connect::connect,
    exit::{Code, Failure},
    output::{report, say},
};

pub async fn run(global: &Global, args: Backups) -> Result<Code, Failure> {
    let (client, namespace) = (&mut connect(global).await?, global.named_namespace());
    match args.verb.unwrap_or(BackupVerb::Status(Default::default())) {
        BackupVerb::Setup { destination, schedule, take_over, detach } => {
            let request = v1::ChangeBackupsRequest { change: None, schedule, takes_over: take_over };
            destination::set_up(client, destination, request).await?;
            let first = if detach { Vec::new() } else { included(client, None).await? };
            wait::for_backups(client, first).await?;
        }
        BackupVerb::Status(options) => show::status(&status(client, namespace).await?, &options)?,
        BackupVerb::Now { names } => {
            let all = if names.is_empty() {
                included(client, namespace).await?
            } else {
                warn_of_unused(client, global, &names).await?;
                subjects(client, global, &names).await?
            };
            start(client, all).await?;
        }
        BackupVerb::Check => start(client, vec![BackupSubject::Check.to_string()]).await?,
        BackupVerb::Prune => start(client, vec![BackupSubject::Prune.to_string()]).await?,
        BackupVerb::Ls { name, list } => {
            let only = subjects(client, global, name.as_slice()).await?;
            show::list(client, namespace.filter(|_| only.is_empty()), &only, &list).await?;
        }
        BackupVerb::Files { name, path, at, list } => {
            let key = backed_up_keys(client, global, &name).await?.remove(0);
            files::list(client, Files(&key, files::Source::Backup(at.at.unwrap_or_default())), &path, &list)
                .await?;
        }
        BackupVerb::Cp { name, path, folder, at } => {
            let key = backed_up_keys(client, global, &name).await?.remove(0);
            files::copy(
                client,
                Files(&key, files::Source::Backup(at.at.unwrap_or_default())),
                &path,
                &folder,
            )
            .await?;
        }
        BackupVerb::Restore { names, target: Some(_), .. } if names.len() > 1 => {
            return Err(
                Failure::new("--as belongs to one volume").help("restore each volume with the same --at")
            );
        }
        BackupVerb::Restore { names, at, target, node, in_place, consent, dry_run } => {
            if target.is_none() {
                warn_of_unused(client, global, &names).await?;
            }
            let sources = subjects(client, global, &names).await?;
            let targets = subjects(client, global, &target.map_or(names, |target| vec![target])).await?;
            if in_place && !dry_run {
                crate::verbs::confirm::confirm_deletion(
                    consent,
                    "volume",
                    targets.iter().map(|target| label(target)),
                )?;
            }
            let scope = Scope::Volumes(Volumes {
                sources: targets.into_iter().zip(sources).collect(),
                node,
                in_place,
            });
            return restore::run(client, scope, Recovery { at, dry_run, yes: true }).await;
        }
        BackupVerb::RecoverHost { node, recovery } => {
            return restore::run(client, Scope::Host(node), recovery).await;
        }
        BackupVerb::RecoverCluster { destination, drill, copy, cluster, recovery } => {
            let access = Some(destination::existing(&destination)?);
            let scope = Scope::Cluster(Cluster { access, is_drill: drill, is_copy: copy, source: cluster });
            return restore::run(client, scope, recovery).await;
        }
        BackupVerb::Cancel { names } => {
            let subjects = subjects(client, global, &names).await?;
            change(client, Change::CancelRestores(BackupSubjects { subjects })).await?;
            say("no restore of these volumes is pending now");
        }
        BackupVerb::Rm { ids, consent } => {
            crate::verbs::confirm::confirm_final_deletion(consent, &format!("backup {}", ids.join(", ")))?;
            change(client, Change::Remove(v1::BackupIds { ids, ..Default::default() })).await?;
            say("deleted; the space is free within two days");
        }
        BackupVerb::Off => {
            change(client, Change::TurnOff(Default::default())).await?;
            say("the cluster makes no further backups; keep the recovery key for those at the destination");
        }
    }
    Ok(Code::Done)
}

async fn status(client: &mut Client, namespace: Option<&Name>) -> Result<v1::GetBackupsResponse, Failure> {
    let request = v1::GetBackupsRequest { namespace: namespace.map(Name::to_string), lists: false };
    Ok(client.get_backups(request).await?.into_inner())
}

async fn change(client: &mut Client, change: Change) -> Result<v1::ChangeBackupsResponse, Failure> {
    Ok(client
        .change_backups(v1::ChangeBackupsRequest { change: Some(change), ..Default::default() })
        .await?
        .into_inner())
}

/// Backs up those of the volumes that are not excluded, and waits for that.
pub async fn of_volumes(client: &mut Client, volumes: &BTreeSet<VolumeKey>) -> Result<(), Failure> {
    let is_meant = |subject: &String| matches!(subject.parse(), Ok(BackupSubject::Volume(key)) if volumes.contains(&key));
    let answer = status(client, None).await?;
    let included = answer.items.into_iter().filter(|item| item.next_at_unix_ms.is_some());
    let subjects = Vec::from_iter(included.map(|item| item.subject).filter(is_meant));
    if subjects.is_empty() { Ok(()) } else { start(client, subjects).await }
}

async fn start(client: &mut Client, subjects: Vec<String>) -> Result<(), Failure> {
    change(client, Change::Start(BackupSubjects { subjects: subjects.clone() })).await?;
    wait::for_backups(client, subjects).await
}

async fn subjects(client: &mut Client, global: &Global, names: &[Target]) -> Result<Vec<String>, Failure> {
    let mut subjects = Vec::new();
    for name in names {
        let keys = backed_up_keys(client, global, name).await?;
        subjects.extend(keys.into_iter().map(|key| BackupSubject::Volume(key).to_string()));
    }
    Ok(subjects)
}

/// A volume stays after its service has got another one, so its old name still works, but no longer means the live data.
async fn warn_of_unused(client: &mut Client, global: &Global, names: &[Target]) -> Result<(), Failure> {
    for name in names {
        let key = backed_up_keys(client, global, name).await?.remove(0);
        let listing = volumes::list(client, Some(&key.namespace)).await?;
        if listing.volume(&key).is_some_and(|it| it.service.is_none() && it.scaled_down.is_none()) {
            report(&format!("warning: no service uses {key}; `wharf volume ls` shows the volumes in use\n"));
        }
    }
    Ok(())
}

/// Returns everything that the caller may back up.
async fn included(client: &mut Client, namespace: Option<&Name>) -> Result<Vec<String>, Failure> {
    let all = status(client, namespace)
        .await?
        .items
        .into_iter()
        .filter(|item| !item.is_excluded)
        .map(|item| item.subject);
    let is_data =
        |subject: &String| !matches!(subject.parse(), Ok(BackupSubject::Check | BackupSubject::Prune));
    Some(Vec::from_iter(all.filter(is_data)))
        .filter(|all| !all.is_empty())
        .ok_or_else(|| Failure::new("there is no volume to back up"))
}

/// Returns the name of a subject for people.
fn label(subject: &str) -> String {
    subject.parse().map_or(subject.to_owned(), |subject: BackupSubject| subject.label())
}
