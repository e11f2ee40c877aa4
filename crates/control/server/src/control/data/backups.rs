//! Off-site backups: the requests for the loop of the leader.

mod restore;
mod setup;
mod status;

use data_planner::{Choice, Planner};
use futures_util::future::join_all;
use manager::{Request, View};
use model::{
    BackupDestination, BackupStorage, BackupSubject, NodeId, SecretText, StoredBackup, Timestamp, VolumeKey,
    listing::first_few,
};
use proto::v1::{
    self, Reason,
    backup_job::{Folder, Nothing, Work},
    change_backups_request::Change,
};
use store::BackupChange;
use tonic::Status;

use super::volumes::reported;
use crate::{
    access::Authorized,
    agents::relay::Relay,
    clock,
    control::Control,
    grpc_errors::{invalid, refuse},
    leader::backups::{Remote, refused_deletion},
};

const MAX_STORAGE_BYTES: usize = 1 << 20;

impl Control {
    pub(crate) async fn do_change_backups(
        &self,
        asked: Authorized<v1::ChangeBackupsRequest>,
    ) -> Result<v1::ChangeBackupsResponse, Status> {
        let view = self.view_with_agents(|_, _| true).await?;
        let parse = |wire: v1::BackupSubjects| {
            wire.subjects.iter().map(|it| subject(it)).collect::<Result<Vec<_>, _>>()
        };
        let v1::ChangeBackupsRequest { change, schedule, takes_over } = asked.into_inner();
        let change = match change
            .ok_or_else(|| invalid("the request has no change that this server knows"))?
        {
            Change::SetUp(access) => {
                return self.set_up(&view, setup::Setup { access, schedule, takes_over }).await;
            }
            Change::Remove(wire) => {
                return self.remove_backups(&view, &wire.ids).await.map(|()| Default::default());
            }
            Change::TurnOff(_) => BackupChange::Configure { destination: None },
            Change::CancelRestores(wire) => BackupChange::CancelRestores { subjects: parse(wire)? },
            Change::Start(wire) => {
                let subjects = writable(&view).and_then(|_| parse(wire))?;
                if let Some(key) = subjects
                    .iter()
                    .filter_map(BackupSubject::volume)
                    .find(|key| !view.state.is_backed_up(key))
                {
                    return Err(invalid(format!(
                        "volume {key} does not exist, or is excluded from backups; see `wharf backup status`"
                    )));
                }
                BackupChange::Request { subjects }
            }
        };
        self.request(Request::Backup(change)).await?;
        Ok(Default::default())
    }

    /// Tests the destination from all nodes that can use it, and returns them with a warning.
    async fn probe(
        &self,
        view: &View,
        destination: &BackupDestination,
    ) -> Result<(Vec<NodeId>, Option<String>), Status> {
        let nodes = Planner::workers(reported(view));
        let remotes = nodes.iter().map(|node| Remote {
            relays: &self.relays,
            cluster: self.backups.cluster,
            node: *node,
            destination,
        });
        let results = join_all(remotes.map(|remote| remote.run(Work::Probe(Nothing {})))).await;
        let failures: Vec<&str> =
            results.iter().filter_map(|it| Some(it.as_ref().err()?.message())).collect();
        match failures.is_empty() {
            true => Ok((nodes, results.iter().flatten().flatten().find_map(refused_deletion))),
            false => Err(Status::failed_precondition(format!(
                "all nodes must reach the same destination: {}",
                first_few(failures, 3)
            ))),
        }
    }

    async fn remove_backups(&self, view: &View, named: &[String]) -> Result<(), Status> {
        let remote = self.remote(view, writable(view)?)?;
        let (catalog, in_use) = (remote.owned_catalog().await?, view.state.backups().in_use());
        let find = |id: &String| match catalog
            .all()
            .iter()
            .filter(|it| id.len() >= 8 && it.id.starts_with(id))
            .collect::<Vec<_>>()[..]
        {
            [one] if in_use.contains(one.id.as_str()) => Err(invalid(format!(
                "backup {id} is the last one of an existing object, or is being restored"
            ))),
            [one] => Ok(one.id.clone()),
            _ => Err(refuse(
                Reason::NotFound,
                format!("{id:?} is not the id of one backup; `wharf backup ls` lists them"),
            )),
        };
        remote
            .run(Work::Forget(v1::BackupIds {
                ids: named.iter().map(find).collect::<Result<_, _>>()?,
                ..Default::default()
            }))
            .await
            .map(drop)
    }

    /// Opens a stream with a part of a volume from a backup.
    pub(super) async fn read_backup(
        &self,
        view: &View,
        key: VolumeKey,
        wanted: &v1::BackupChoice,
        part: v1::VolumePart,
    ) -> Result<Relay, Status> {
        let (remote, source) = (self.remote(view, destination(view)?)?, BackupSubject::Volume(key));
        let backup = newest(choice(&remote.list().await?, wanted), &source)?.id.clone();
        remote
            .open(Work::Read(Folder {
                backup,
                source: source.to_string(),
                part: Some(part),
                ..Folder::default()
            }))
            .await
    }

    fn remote<'a>(&'a self, view: &View, destination: &'a BackupDestination) -> Result<Remote<'a>, Status> {
        let none = || {
            refuse(
                Reason::NodeSilent,
                "backups need a ready node with an agent of this version; see `wharf get nodes`",
            )
        };
        // A node that has lost its way to the destination fails only some attempts.
        let nodes = Planner::workers(reported(view));
        let node = *nodes.get(clock::wall().0 as usize % nodes.len().max(1)).ok_or_else(none)?;
        Ok(Remote { relays: &self.relays, cluster: self.backups.cluster, node, destination })
    }
}

fn subject(text: &str) -> Result<BackupSubject, Status> {
    text.parse().map_err(|error| invalid(format!("{text:?} {error}")))
}

fn destination(view: &View) -> Result<&BackupDestination, Status> {
    let none = || {
        Status::failed_precondition(
            "the cluster has no destination for backups; `wharf backup setup` adds one",
        )
    };
    view.state.backups().destination().ok_or_else(none)
}

fn writable(view: &View) -> Result<&BackupDestination, Status> {
    match destination(view)? {
        BackupDestination { is_drill: true, .. } => {
            Err(Status::failed_precondition("this cluster is a drill, which writes no backups"))
        }
        BackupDestination { is_copy: true, .. } => Err(Status::failed_precondition(
            "this cluster is a copy, which only reads its destination; `wharf backup setup` gives it its own",
        )),
        own => Ok(own),
    }
}

/// Returns a destination that lacks its master key.
fn new_destination(access: v1::BackupAccess) -> Result<BackupDestination, Status> {
    if prost::Message::encoded_len(&access) > MAX_STORAGE_BYTES {
        return Err(invalid("the address, credentials and CA of a destination can have at most 1 MiB"));
    }
    let storage = BackupStorage::try_from(access.storage.unwrap_or_default()).map_err(invalid)?;
    Ok(BackupDestination::new(storage, SecretText(access.recovery_key), clock::wall()))
}

fn choice<'a>(all: &'a [StoredBackup], wanted: &'a v1::BackupChoice) -> Choice<'a> {
    Choice { all, id: &wanted.id, not_after: wanted.not_after_unix_ms.map(Timestamp) }
}

fn newest<'a>(choice: Choice<'a>, subject: &BackupSubject) -> Result<&'a StoredBackup, Status> {
    choice.of(subject).next().ok_or_else(|| {
        let message = match choice.all.iter().find(|it| it.subjects.contains_key(subject)) {
            Some(_) if !choice.id.is_empty() => format!(
                "no backup with that id has {}; for volumes of several services, give --at a time",
                subject.label()
            ),
            Some(oldest) => format!(
                "no backup of {} matches --at; the oldest is from {}",
                subject.label(),
                model::schedule::utc(oldest.at)
            ),
            None => format!("there is no backup of {}; `wharf backup ls` lists all", subject.label()),
        };
        refuse(Reason::NotFound, message)
    })
}
