//! The ends of restores that concern more than their own volume: those of members, and those after `recoverAfter`.

use std::collections::BTreeMap;

use model::{
    BackupSubject, NodeId, PendingRestore, RestoreCause, Timestamp, VolumeCopy, VolumeKey, schedule::utc,
};

use super::Changes;
use crate::State;

impl State {
    /// Restarts each group whose restores have all fetched their data. If one of them has failed, the others end too.
    pub(super) fn use_fetched(&mut self, at: Timestamp) -> Changes {
        let mut changes = Changes::default();
        let fetched = self.backups.restores().filter(|(_, restore)| restore.fetched_on.is_some());
        for key in Vec::from_iter(fetched.filter_map(|(subject, _)| subject.volume().cloned())) {
            let all = self.restores_of_group(&key);
            if all.values().any(|restore| !restore.is_active()) {
                let reason = "the restore of another member has not succeeded";
                self.cancel_restore(&BackupSubject::Volume(key), reason, at);
                continue;
            }
            let copy = |(key, restore): (&VolumeKey, &PendingRestore)| {
                let node = restore.fetched_on?;
                Some((key.clone(), VolumeCopy { id: restore.copy_on(node), node }))
            };
            let Some(filled) = all.iter().map(copy).collect::<Option<BTreeMap<_, _>>>() else { continue };
            let in_place = filled.keys().filter(|key| self.backups.restores_in_place(key));
            let given_up = Vec::from_iter(in_place.filter_map(|key| Some(self.volumes.get(key)?.current)));
            changes.merge(self.restart_group(&filled, None, at));
            changes.merge(self.discard_unused(&given_up));
            for (key, copy) in filled {
                self.close_restore(BackupSubject::Volume(key), copy.node, at);
            }
        }
        changes
    }

    /// Returns the running and failed restores of a volume and of the others in its group.
    pub(super) fn restores_of_group(&self, key: &VolumeKey) -> BTreeMap<VolumeKey, PendingRestore> {
        let group = |key: &VolumeKey| Some(self.group_of(key)?.group);
        let all = self
            .backups
            .records()
            .filter_map(|(subject, record)| subject.volume().zip(record.restore.as_ref()));
        all.filter(|(other, _)| *other == key || group(key).is_some() && group(other) == group(key))
            .map(|(key, restore)| (key.clone(), restore.clone()))
            .collect()
    }

    /// Replaces the volumes on a lost node by their last backups. The copies there stay until a user removes them.
    pub(super) fn use_recovered(
        &mut self,
        filled: &BTreeMap<VolumeKey, VolumeCopy>,
        at: Timestamp,
    ) -> Changes {
        let mut changes = Changes::default();
        for (key, copy) in filled {
            let backup_at = self.backups.of_volume(key).and_then(|record| Some(record.last.as_ref()?.at));
            changes.merge(self.use_restored(key, *copy, at));
            let Some(left) = self.volume_mut(key).and_then(|volume| volume.kept.last_mut()) else { continue };
            left.newer_than = backup_at;
            let lost = left.copy.node;
            let change = format!(
                "volume {}.{}: node {} is lost, so it continues on node {} with the backup of {}",
                key.name,
                key.slot,
                self.node_name(lost),
                self.node_name(copy.node),
                utc(backup_at.unwrap_or_default())
            );
            changes.merge(self.tell_users(key, &change, at));
        }
        changes.merge(self.empty_excluded(filled, at));
        changes
    }

    /// Completes the adoption of a copy that a recovery has replaced: the other volumes of its replicas return with it.
    pub(super) fn undo_recovery(&mut self, key: &VolumeKey, copy: VolumeCopy, at: Timestamp) -> Changes {
        let mut changes = Changes::default();
        let group = self.volume_group([key]).volumes;
        for other in group {
            let left = self.volumes.get(&other).filter(|volume| volume.current.node != copy.node);
            let kept = left.and_then(|volume| volume.kept.iter().rfind(|kept| kept.copy.node == copy.node));
            if let Some(earlier) = kept.map(|kept| kept.copy) {
                changes.merge(self.use_restored(&other, earlier, at));
            }
        }
        changes.merge(self.empty_excluded(&[(key.clone(), copy)].into(), at));
        changes
    }

    /// Lets the volumes that are excluded from backups begin empty beside restored ones that have changed their node.
    pub(super) fn empty_excluded(
        &mut self,
        filled: &BTreeMap<VolumeKey, VolumeCopy>,
        at: Timestamp,
    ) -> Changes {
        let mut changes = Changes::default();
        for (key, copy) in filled {
            changes.merge(self.empty_excluded_of(key, copy.node, at));
        }
        changes
    }

    /// Lets a group of volumes of which none is backed up begin empty on another node.
    pub(super) fn empty_cache(&mut self, key: &VolumeKey, node: NodeId, at: Timestamp) -> Changes {
        let change = format!(
            "volume {}.{}: its node is lost, and it is excluded from backups, so it begins empty on node {}",
            key.name,
            key.slot,
            self.node_name(node)
        );
        let mut changes = self.tell_users(key, &change, at);
        changes.merge(self.empty_excluded_of(key, node, at));
        changes
    }

    fn empty_excluded_of(&mut self, key: &VolumeKey, node: NodeId, at: Timestamp) -> Changes {
        let mut changes = Changes::default();
        let group = self.volume_group([key]).volumes;
        let excluded = group.iter().filter(|other| self.backup_users(other).next().is_none());
        let left = excluded.filter_map(|other| self.volumes.get(other)).filter(|it| it.current.node != node);
        for volume in Vec::from_iter(left.cloned()) {
            changes.merge(self.use_empty(&volume, node, at));
        }
        changes
    }

    /// Takes back the restores that the cluster has ordered for the volumes of a node that has returned.
    pub(super) fn cancel_unattended(&mut self, node: NodeId) -> Changes {
        let mut changes = Changes::default();
        let is_there = |subject: &BackupSubject| {
            subject.volume().and_then(|key| self.volumes.get(key)).is_some_and(|it| it.current.node == node)
        };
        let all = self
            .backups
            .restores()
            .filter(|(subject, it)| it.cause == RestoreCause::Unattended && is_there(subject));
        for (subject, restore) in Vec::from_iter(all.map(|(subject, it)| (subject.clone(), it.clone()))) {
            changes.merge(self.discard_fetched(&subject, Some(restore)));
            self.backups.record_mut(subject).restore = None;
        }
        changes
    }
}
