//! Commands that request and record backups and restores.

use std::{collections::BTreeMap, sync::Arc};

use model::{
    AwaitedRun, BackupDestination, BackupFailure, BackupSubject, CopyId, CopyRole, FeatureLevel, Millis,
    NodeId, PendingRestore, RestoreCause, RevisionNumber, RolloutPhase, Service, ServiceKey, Timestamp,
    VolumeCopy, VolumeKey,
};

use super::{Changes, Outcome, Rejected};
use crate::{BackupChange, NodeChange, State};

impl State {
    pub(super) fn change_backups(
        &mut self,
        change: BackupChange,
        at: Timestamp,
    ) -> Result<(Outcome, Changes), Rejected> {
        let waiting = self.services().filter(|service| self.awaited_backups(service).next().is_some());
        let mut changes =
            Changes { services: waiting.map(|service| service.key.clone()).collect(), ..Changes::default() };
        let waiting = changes.services.clone();
        let is_failed_restore = matches!(change, BackupChange::Restored { failure: Some(_), .. });
        match change {
            BackupChange::Configure { destination } => self.set_destination(destination),
            BackupChange::Request { subjects } => self.request_backups(subjects),
            BackupChange::Vanished { subjects } => {
                for subject in &subjects {
                    let record = self.backups.record_mut(subject.clone());
                    record.last = None;
                    record.done_at = None;
                }
                self.request_backups(subjects);
            }
            BackupChange::Ended { subjects, began, wall, backup, failure } => {
                for subject in subjects {
                    let limit =
                        subject.volume().and_then(|key| self.failover_of(key)).map(|it| it.max_backup_age);
                    let record = self.backups.record_mut(subject);
                    if let Some(backup) = backup.as_ref().filter(|_| failure.is_none()) {
                        let verified_at = Timestamp(at.0.saturating_sub(wall.since(backup.at).0));
                        record.verified_at = limit.map(|_| verified_at);
                        record.last_contact = limit.map(|limit| at.max(verified_at + limit));
                    }
                    record.requested.take_if(|requested| *requested <= began);
                    record.failure =
                        failure.clone().map(|reason| next_failure(&record.failure, reason, wall));
                    if failure.is_none() {
                        record.done_at = Some(backup.as_ref().map_or(wall, |backup| backup.at));
                        record.last = backup.clone().or(record.last.take());
                        record.awaited_by.retain(|_, _| record.requested.is_some());
                    }
                }
                self.forget_gone_subjects();
            }
            BackupChange::Restore { restores, lost } => {
                changes.merge(self.order_restores(restores, lost, at)?)
            }
            BackupChange::Restored { ids, node, wall, failure } => {
                changes.merge(self.end_restores(ids, node, failure.map(|reason| (reason, wall)), at)?);
            }
            BackupChange::CancelRestores { subjects } => {
                for subject in &subjects {
                    let restore = self.backups.record(subject).and_then(|record| record.restore.clone());
                    changes.merge(self.discard_fetched(subject, restore));
                    self.cancel_restore(subject, "it was cancelled", at);
                }
            }
            BackupChange::Import { part } => changes.merge(self.import(&part, at)?),
        }
        changes.merge(self.use_fetched(at));
        changes.merge(self.fail_over_fetched(is_failed_restore, at));
        for key in &waiting {
            // The time of the backup does not count for the progress deadline.
            self.service_mut(key).into_iter().for_each(|service| service.rollout.progressed_at = at);
            self.touch_service(key);
        }
        changes.services.extend(self.replicas().filter(|it| it.node.is_none()).map(|it| it.service.clone()));
        Ok((Outcome::Done, changes))
    }

    fn set_destination(&mut self, destination: Option<BackupDestination>) {
        if self.backups.destination().map(|old| &old.master_key)
            != destination.as_ref().map(|new| &new.master_key)
        {
            self.backups.records.clear();
        }
        self.backups.destination = destination.map(Arc::new);
        self.request_backups(self.backup_subjects().collect());
    }

    pub(super) fn request_backups(&mut self, subjects: Vec<BackupSubject>) {
        let with_members = |subject: BackupSubject| match subject.volume() {
            Some(key) => self.backed_up_with(key).into_iter().map(BackupSubject::Volume).collect(),
            None => vec![subject],
        };
        if self.backups.are_on() {
            for subject in Vec::from_iter(subjects.into_iter().flat_map(with_members)) {
                self.backups.record_mut(subject).requested = Some(self.version);
            }
        }
    }

    pub(super) fn note_contact(&mut self, node: NodeId, at: Timestamp, wall: Option<Timestamp>) {
        let has_age =
            |key: &&VolumeKey| self.backups.of_volume(key).is_some_and(|it| it.verified_at.is_some());
        let there =
            self.volumes.iter().filter(|volume| volume.current.node == node).map(|volume| &volume.key);
        for key in Vec::from_iter(there.filter(has_age).cloned()) {
            let record = self.backups.record_mut(BackupSubject::Volume(key));
            let unmeasured = wall.map_or(Millis::ZERO, |wall| record.unmeasured_age(at, wall));
            let earlier = |then: Timestamp| Timestamp(then.0.saturating_sub(unmeasured.0));
            record.verified_at = record.verified_at.map(earlier);
            record.last_contact = record.last_contact.map(|noted| earlier(noted).max(at));
        }
    }

    fn forget_gone_subjects(&mut self) {
        let images = self.backed_up_images();
        let is_gone = |subject: &&BackupSubject| match subject {
            BackupSubject::Volume(key) => {
                let is_awaited = self.backups.of_volume(key).is_some_and(|record| record.was_lost)
                    && self.mounting_services(key).next().is_some();
                self.volumes.get(key).is_none() && self.backups.restore(subject).is_none() && !is_awaited
            }
            BackupSubject::Image(digest) => !images.contains(digest),
            BackupSubject::Prune | BackupSubject::State | BackupSubject::Check => false,
        };
        for subject in self.backups.records.keys().filter(is_gone).cloned().collect::<Vec<_>>() {
            self.backups.records.remove(&subject);
        }
    }

    fn order_restores(
        &mut self,
        restores: BTreeMap<BackupSubject, PendingRestore>,
        lost: Option<NodeId>,
        at: Timestamp,
    ) -> Result<Changes, Rejected> {
        let mut changes = match lost {
            Some(node) => self.change_node(node, NodeChange::Remove { force: false }, at)?.1,
            None => Changes::default(),
        };
        let there = self.volumes.iter().filter(|volume| Some(volume.current.node) == lost);
        for key in there.map(|volume| volume.key.clone()).collect::<Vec<_>>() {
            changes.merge(self.drop_transfers_of(&key, "its node was lost", at));
            let subject = BackupSubject::Volume(key.clone());
            // The other members fill an empty volume.
            if !restores.contains_key(&subject) && self.membership(&key).is_none() {
                // Users exclude caches, which need no script.
                let was_included = self.is_backed_up(&key);
                // Earlier copies on other nodes become unknown ones, which a user can adopt.
                self.volumes.all.remove(&key);
                self.backups.records.remove(&subject);
                if was_included && self.level >= FeatureLevel::RECOVERY {
                    self.backups.record_mut(subject).was_lost = true;
                }
            }
        }
        // An earlier failure in a group must not end its new restores.
        let of_groups =
            restores.keys().filter_map(BackupSubject::volume).flat_map(|key| self.restores_of_group(key));
        for (key, earlier) in Vec::from_iter(of_groups) {
            let subject = BackupSubject::Volume(key);
            if !earlier.is_active() && !restores.contains_key(&subject) {
                self.backups.record_mut(subject).restore = None;
            }
        }
        for (subject, restore) in restores {
            let before = self.backups.record_mut(subject.clone()).restore.replace(restore.clone());
            changes.merge(self.discard_fetched(&subject, before.filter(|before| before.id != restore.id)));
        }
        Ok(changes)
    }

    fn end_restores(
        &mut self,
        ids: BTreeMap<BackupSubject, u64>,
        node: Option<NodeId>,
        failure: Option<(String, Timestamp)>,
        at: Timestamp,
    ) -> Result<Changes, Rejected> {
        let mut copies = BTreeMap::new();
        for (subject, id) in &ids {
            let restore =
                self.backups.restore(subject).filter(|it| it.id == *id).ok_or(Rejected::RestoreEnded)?;
            copies.extend(subject.volume().zip(node).map(|(key, node)| (key.clone(), restore.copy_on(node))));
        }
        let Some((reason, wall)) = failure else {
            let node = node.ok_or(Rejected::RestoreEnded)?;
            return self.complete_restores(ids.into_keys().collect(), copies, node, at);
        };
        // The cause may be damage, which other backups can share.
        let is_first =
            |subject| self.backups.restore(subject).is_some_and(|restore| restore.failure.is_none());
        if self.level >= FeatureLevel::RECOVERY && ids.keys().any(is_first) {
            self.request_backups(vec![BackupSubject::Check]);
        }
        for subject in ids.into_keys() {
            if let Some(restore) = &mut self.backups.record_mut(subject).restore {
                restore.failure = Some(next_failure(&restore.failure, reason.clone(), wall));
            }
        }
        let Some(node) = node else { return Ok(Changes::default()) };
        if self.level >= FeatureLevel::RECOVERY {
            // The next attempt continues with them.
            copies.into_values().for_each(|id| self.let_expire(VolumeCopy { id, node }, at));
            return Ok(Changes::default());
        }
        copies.retain(|key, id| self.role_of(key, VolumeCopy { id: *id, node }) != CopyRole::Restoring);
        Ok(self.discard_copies(copies.into_values().map(|id| VolumeCopy { id, node })))
    }

    /// Changes to the copies that a node has restored. Those of members wait for [`State::use_fetched`], and those of a
    /// failover for [`State::fail_over_fetched`].
    fn complete_restores(
        &mut self,
        subjects: Vec<BackupSubject>,
        copies: BTreeMap<VolumeKey, CopyId>,
        node: NodeId,
        at: Timestamp,
    ) -> Result<Changes, Rejected> {
        let mut changes = Changes::default();
        let filled =
            BTreeMap::from_iter(copies.iter().map(|(key, id)| (key.clone(), VolumeCopy { id: *id, node })));
        let fails_over =
            subjects.iter().filter_map(|it| self.backups.restore(it)).all(|it| self.fails_over(it));
        if fails_over || filled.keys().any(|key| self.group_of(key).is_some()) {
            filled.into_values().for_each(|copy| self.let_expire(copy, at));
            for subject in subjects {
                self.backups.record_mut(subject).restore.iter_mut().for_each(|it| it.fetched_on = Some(node));
            }
            return Ok(changes);
        }
        if subjects
            .iter()
            .filter_map(|it| self.backups.restore(it))
            .all(|it| it.cause == RestoreCause::Unattended)
        {
            changes = self.use_recovered(&filled, at);
        } else {
            let (in_place, beside): (BTreeMap<_, _>, _) =
                copies.into_iter().partition(|(key, _)| self.backups.restores_in_place(key));
            changes.merge(self.restore_volumes(beside, node, at)?);
            for (key, id) in in_place {
                let given_up = self.volumes.get(&key).map(|volume| volume.current);
                changes.merge(self.use_restored(&key, VolumeCopy { id, node }, at));
                changes.merge(self.discard_unused(given_up.as_slice()));
            }
        }
        subjects.into_iter().for_each(|subject| self.close_restore(subject, node, at));
        Ok(changes)
    }

    /// Forgets a restore that has succeeded.
    pub(super) fn close_restore(&mut self, subject: BackupSubject, node: NodeId, at: Timestamp) {
        let restore = self.backups.record_mut(subject.clone()).restore.take();
        let Some((key, restore)) = subject.volume().zip(restore) else { return };
        if let Some(time) = restore.data_time {
            self.set_data_time(key, restore.copy_on(node), time, at);
        }
        // The last backup of the volume has other data now.
        self.request_backups(vec![subject]);
    }

    /// Has nodes delete what they have fetched for a restore that is given up.
    pub(super) fn discard_fetched(
        &mut self,
        subject: &BackupSubject,
        restore: Option<PendingRestore>,
    ) -> Changes {
        let Some(restore) =
            restore.filter(|_| subject.volume().is_some() && self.level >= FeatureLevel::RECOVERY)
        else {
            return Changes::default();
        };
        let up = self.nodes().filter(|node| node.down_since.is_none()).map(|node| node.info.id);
        // A restore that a restored state has cancelled may have succeeded.
        let copies: Vec<_> = up
            .map(|node| VolumeCopy { id: restore.copy_on(node), node })
            .filter(|copy| restore.is_active() || self.volumes.expiry_of(copy.id).is_some())
            .collect();
        self.discard_unused(&copies)
    }

    pub(super) fn cancel_restore(&mut self, subject: &BackupSubject, reason: &str, at: Timestamp) {
        let Some(restore) = self.backups.restore(subject).cloned() else { return };
        let failure = Some(next_failure(&None, reason.to_owned(), at));
        self.backups.record_mut(subject.clone()).restore =
            Some(PendingRestore { cause: RestoreCause::Request, failure, ..restore });
    }

    /// Lets the rollout that an apply has begun wait for a backup of its namespace, if a service asks for that.
    pub(super) fn await_backups(&mut self, key: &ServiceKey, before: Option<RevisionNumber>) {
        let Some(service) = self
            .service(key)
            .filter(|it| self.backups.are_on() && it.rollout.phase == RolloutPhase::Progressing)
        else {
            return;
        };
        let images =
            |number| Some(Vec::from_iter(self.revision(key, number)?.template.images().map(|it| &it.digest)));
        let has_new_image = before.is_some_and(|before| images(before) != images(service.revision));
        let is_retry = self.backups.awaited_by(service).next().is_some();
        let asks = |service: &Arc<Service>| service.spec.backup.before_deploy;
        let migrates = service.rollout.awaited_run == Some(AwaitedRun::Due)
            && !matches!(service.spec.rollout_cause(), Some(model::RunCause::Attached { .. }));
        let waits = asks(service) && (has_new_image || is_retry)
            || migrates && self.services_in(&key.namespace).any(asks);
        let revision = service.revision;
        let volumes = self.volumes.of_namespace(&key.namespace).map(|volume| volume.key.clone());
        for volume in volumes.filter(|volume| self.is_backed_up(volume)).collect::<Vec<VolumeKey>>() {
            let record = self.backups.record_mut(BackupSubject::Volume(volume));
            record.awaited_by.remove(&key.name);
            if waits {
                record.requested = Some(self.version);
                record.awaited_by.insert(key.name.clone(), revision);
            }
        }
    }

    /// Keeps the volumes of a service out of backups after its deletion, if they are excluded now.
    pub(super) fn remember_exclusions(&mut self, service: &ServiceKey) {
        let volumes = self.volumes.of_namespace(&service.namespace).filter(|_| self.backups.are_on());
        for key in volumes.map(|volume| volume.key.clone()).collect::<Vec<_>>() {
            // A reader may be the last user to be deleted.
            let is_excluded = !self.is_backed_up(&key);
            let record = self.backups.record_mut(BackupSubject::Volume(key));
            record.was_excluded = is_excluded && record.last.is_none();
        }
    }
}

fn next_failure(last: &Option<BackupFailure>, reason: String, at: Timestamp) -> BackupFailure {
    BackupFailure { reason, at, count: last.as_ref().map_or(1, |last| last.count.saturating_add(1)) }
}
