//! The requests with which users replace or delete data on purpose, and the data that replicas must find afterwards.

use manager::{View, VolumeRequest};
use model::{CopyId, Volume, VolumeCopy, VolumeKey};
use store::{ReportedCopies, State};

use super::Directory;
use crate::{bug::Bug, plan::VolumeAction, world::World};

impl World {
    /// Returns a request about one of the existing volumes. `None` if there is none, or a needed node is away.
    pub(crate) fn volume_request(&mut self, action: VolumeAction) -> Option<VolumeRequest> {
        let mut all: Vec<_> = self.logs.state_at(self.agreement.newest())?.volumes().iter().collect();
        if matches!(action, VolumeAction::RemoveCopy) && all.iter().any(|volume| !volume.kept.is_empty()) {
            all.retain(|volume| !volume.kept.is_empty());
        }
        if matches!(action, VolumeAction::Restore { .. })
            && all.iter().any(|volume| volume.membership.is_some())
        {
            // The part of the plan with members deploys no other service again, as a restore of its data could require.
            all.retain(|volume| volume.membership.is_some());
        }
        let chosen = (!all.is_empty()).then(|| self.cx.random.pick(&all))?;
        let volume = chosen.key.clone();
        Some(match action {
            VolumeAction::Snapshot => VolumeRequest::Snapshot { volume },
            VolumeAction::Restore { node } => {
                VolumeRequest::Restore { copy: self.upload(&volume, node)?, volume }
            }
            VolumeAction::AbortRestore { node } => {
                VolumeRequest::Discard { copy: self.upload(&volume, node)? }
            }
            VolumeAction::RemoveCopy => {
                // Without a kept copy this is the current one, which servers have to refuse.
                let copy = chosen.copies().last()?.id;
                self.volumes.released.insert(copy);
                VolumeRequest::RemoveCopy { volume, copy }
            }
            VolumeAction::Remove => {
                self.volumes.asked_to_remove.insert(volume.clone());
                VolumeRequest::Remove { volume }
            }
        })
    }

    /// Writes a backup to a new copy. Its content differs from every write of a replica.
    fn upload(&mut self, volume: &VolumeKey, node: usize) -> Option<VolumeCopy> {
        self.nodes[node].agent.as_ref()?.session?;
        let id = CopyId(self.cx.random.seed());
        self.volumes.last += 1;
        self.volumes.uploaded.insert(id, self.volumes.last);
        let content = (!self.cx.has(Bug::EmptyRestore)).then_some(self.volumes.last);
        self.volumes.copies.insert(id, Directory { content, ..Directory::empty(volume, node) });
        Some(VolumeCopy { id, node: self.nodes[node].info.id })
    }

    /// Returns the removal of a copy that a failed restore has left, if it keeps its volume from being created.
    pub(crate) fn removal_of_leftover(&self, view: &View) -> Option<VolumeRequest> {
        let copies = ReportedCopies { state: &view.state, observed: &view.observed };
        let mut uploads =
            self.volumes.uploaded.keys().filter_map(|id| Some((*id, self.volumes.copies.get(id)?)));
        let (copy, directory) = uploads.find(|(id, directory)| {
            copies.replacements(&directory.volume).iter().any(|blocking| blocking.id == *id)
        })?;
        Some(VolumeRequest::RemoveCopy { volume: directory.volume.clone(), copy })
    }

    /// Follows the restores, removals and snapshots in a committed entry.
    pub(crate) fn follow_volumes(&mut self, before: &State, after: &State) {
        let restores_group = after.volumes().iter().any(|volume| {
            volume.membership.is_some() && self.volumes.uploaded.contains_key(&volume.current.id)
        });
        for old in before.volumes().iter() {
            let Some(new) = after.volumes().get(&old.key) else {
                // The recovery of a host gives up its volumes without a backup.
                if after.node(old.current.node).is_none() && !self.volumes.offsite.has_backup(old) {
                    self.volumes.asked_to_remove.insert(old.key.clone());
                }
                // The restore of a group gives a member on a drained node a new volume instead of an empty copy.
                if restores_group && old.membership.is_some() {
                    self.volumes.asked_to_remove.insert(old.key.clone());
                }
                self.volume_is_removed(old);
                continue;
            };
            if let Some(content) = self.volumes.uploaded.remove(&new.current.id) {
                // After an earlier restore of the group, a member can still write to the copy from before that one.
                let written = self.volumes.written.insert(new.key.clone(), (content, new.current.id));
                self.volumes
                    .abandoned
                    .extend(written.map(|(_, copy)| copy).into_iter().chain([old.current.id]));
            }
            for snapshot in new.kept.iter().filter(|kept| old.copies().all(|known| known != kept.copy)) {
                let has = self.volumes.copies.get(&snapshot.copy.id).and_then(|directory| directory.content);
                let last = self.volumes.written.get(&new.key).map(|(write, _)| *write);
                if has != last {
                    self.cx
                        .violate("snapshots have all data", format!("{} has {has:?} of {last:?}", new.key));
                }
            }
        }
    }

    fn volume_is_removed(&mut self, volume: &Volume) {
        if !self.volumes.asked_to_remove.contains(&volume.key) && !self.users.asked_to_clear {
            self.cx.violate("only users remove volumes", volume.key.to_string());
        }
        self.volumes.written.remove(&volume.key);
        self.volumes.abandoned.insert(volume.current.id);
        self.volumes.released.extend(volume.copies().map(|copy| copy.id));
    }
}
