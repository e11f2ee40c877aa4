//! The state of each subject of backups, and the list of all backups, as far as the caller may see them.

use std::collections::BTreeSet;

use manager::View;
use model::{BackupRecord, BackupSubject, Name, StoredBackup, TransferPhase, TransferPurpose};
use proto::v1::{
    self,
    get_backups_response::{Activity, Item},
};
use tonic::Status;

use super::{Control, destination};
use crate::{
    access::Authorized, control::data::volumes::has_earlier_member, grpc_errors::invalid,
    leader::backups::now,
};

impl Control {
    pub(in crate::control) async fn do_get_backups(
        &self,
        asked: Authorized<v1::GetBackupsRequest>,
    ) -> Result<v1::GetBackupsResponse, Status> {
        let namespace = asked.namespace.as_deref().map(Name::new).transpose().map_err(invalid)?;
        let visible = asked.visible_namespaces();
        let is_meant = |subject: &BackupSubject| match subject.volume().map(|key| &key.namespace) {
            Some(own) => {
                namespace.as_ref().is_none_or(|it| it == own)
                    && visible.as_ref().is_none_or(|it| it.contains(own))
            }
            None => namespace.is_none() && visible.is_none(),
        };
        let view = self.view_with_agents(|_, _| asked.lists).await?;
        let (state, backups) = (&view.state, view.state.backups());
        let (own, foreign) = match asked.lists.then(|| destination(&view)).transpose()? {
            Some(destination) => self
                .remote(&view, destination)?
                .catalog()
                .await?
                .divide(self.backups.cluster, &destination.lineage),
            None => Default::default(),
        };
        let is_shown = |backup: &&StoredBackup| backup.subjects.keys().all(is_meant);
        let shown = |all: &[StoredBackup]| all.iter().filter(is_shown).map(Into::into).collect();
        let expiries = data_planner::expiries(state, &own);
        let expiry = |backup: &StoredBackup| Some((backup.id.clone(), expiries.get(backup.id.as_str())?.0));
        let volumes = state.volumes().iter().map(|it| BackupSubject::Volume(it.key.clone()));
        // The record of an image outlasts its last service for a moment.
        let recorded = backups
            .records()
            .map(|(subject, _)| subject.clone())
            .filter(|subject| !matches!(subject, BackupSubject::Image(_)));
        let mut subjects: BTreeSet<_> =
            state.backup_subjects().chain(volumes).chain(recorded).filter(is_meant).collect();
        subjects.retain(|it| {
            !it.volume().is_some_and(|key| state.is_mirror(key)) || backups.restore(it).is_some()
        });
        Ok(v1::GetBackupsResponse {
            location: backups.destination().map(|it| it.storage.location.clone()),
            is_drill: backups.is_drill(),
            is_copy: backups.destination().is_some_and(|destination| destination.is_copy),
            earlier_location: backups
                .destination()
                .and_then(|destination| destination.earlier_location.clone()),
            foreign_backups: shown(&foreign),
            items: subjects.iter().map(|subject| self.item(&view, subject)).collect(),
            backups: shown(&own),
            expires_at_unix_ms: own.iter().filter(is_shown).filter_map(expiry).collect(),
        })
    }

    fn item(&self, view: &View, subject: &BackupSubject) -> Item {
        let (state, now, none) = (&view.state, now(view), BackupRecord::default());
        let record = state.backups().record(subject).unwrap_or(&none);
        let is_excluded = match subject {
            BackupSubject::Volume(key) => !state.is_backed_up(key),
            // No node has it to back it up.
            BackupSubject::Image(image) => {
                !view.observed.nodes().any(|(id, it)| view.observed.is_ready(*id) && it.can_provide(image))
            }
            BackupSubject::Prune | BackupSubject::State | BackupSubject::Check => false,
        };
        let is_due = state.backups().are_on() && !is_excluded;
        let progress = self.backups.progress.lock().get(subject).copied();
        let is_restored = state.backups().restore(subject).is_some();
        let reason = |failure: &Option<model::BackupFailure>| failure.as_ref().map(|it| it.reason.clone());
        let backup = Activity {
            is_pending: record.requested.is_some(),
            failure: reason(&record.failure),
            progress: progress.filter(|_| !is_restored),
        };
        let copies = store::ReportedCopies { state, observed: &view.observed };
        let lacks_data = subject.volume().is_some_and(|key| copies.is_given_up(key));
        let restore = record
            .restore
            .as_ref()
            .filter(|it| lacks_data || !it.is_past(model::TimeOfDay(now.wall.min(now.cluster))))
            .map(|it| Activity { is_pending: it.is_active(), failure: reason(&it.failure), progress });
        let transfer = subject.volume().and_then(|key| state.volumes().transfer_of(key));
        let switch = transfer.filter(|it| it.purpose == TransferPurpose::Restore).map(|it| match &it.phase {
            TransferPhase::Failed { reason, .. } => {
                Activity { failure: Some(reason.clone()), ..Activity::default() }
            }
            TransferPhase::Copying | TransferPhase::Switching { .. } => {
                Activity { is_pending: true, ..Activity::default() }
            }
        });
        let is_stopping = subject.volume().is_some_and(|key| has_earlier_member(view, key));
        let stopping = is_stopping.then(|| Activity { is_pending: true, ..Activity::default() });
        let last_at =
            if subject.volume().is_some() { record.last.as_ref().map(|it| it.at) } else { record.done_at };
        let changed = record.last.iter().flat_map(|last| &last.details.changed);
        Item {
            subject: subject.to_string(),
            last_at_unix_ms: last_at.map(|at| at.0),
            next_at_unix_ms: data_planner::due_at(state, subject, now)
                .filter(|_| is_due)
                .map(|at| at.max(now.wall).0),
            is_excluded,
            upload_bytes_per_day: record.uploads.per_day().filter(|_| is_due && subject.volume().is_some()),
            backup: Some(backup).filter(|it| is_due && *it != Activity::default()),
            restore: restore.or(switch).or(stopping),
            changed: changed
                .filter_map(|path| Some(path.strip_prefix(&format!("{subject}/"))?.to_owned()))
                .collect(),
        }
    }
}
