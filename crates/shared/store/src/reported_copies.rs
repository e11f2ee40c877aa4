//! Compares the copies of volumes that nodes report with the replicated state, which can be older than the data.
//!
//! A reported copy is *unknown* if the state does not mention it. The *newer* copy of a volume is one that replaced the
//! current one in a part of the cluster's history that was lost (`model::volume_inventory`). No replica runs with a volume
//! that has a newer copy, and no volume is created beside an unknown one. Only users adopt or delete such copies.

use model::{
    CopyId, CopyRole, CurrentCopy, Desired, HeldCopy, NodeId, Replica, Timestamp, VolumeCopy, VolumeKey,
};

use crate::{Observations, State};

/// The state and the reports of nodes at one moment.
#[derive(Clone, Copy, Debug)]
pub struct ReportedCopies<'a> {
    pub state: &'a State,
    pub observed: &'a Observations,
}

/// A copy that a node has, and that belongs to no volume, transfer or running restore.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnknownCopy {
    pub volume: VolumeKey,
    pub copy: VolumeCopy,
    pub role: CopyRole,
    /// See [`HeldCopy::is_partial`].
    pub is_partial: bool,
}

impl<'a> ReportedCopies<'a> {
    /// Iterates over the copies of a volume that nodes have reported.
    pub fn held(self, volume: &VolumeKey) -> impl Iterator<Item = (VolumeCopy, &'a HeldCopy)> {
        self.observed.inventories().flat_map(move |(node, inventory)| {
            let held = inventory.copies.get(volume).into_iter().flatten();
            held.map(move |held| (VolumeCopy { id: held.id, node }, held))
        })
    }

    /// Returns the unknown copies of a volume, which need not exist.
    pub fn unknown(self, volume: &VolumeKey) -> Vec<UnknownCopy> {
        let current = self.state.volumes().get(volume).map(|known| known.current.id);
        // A host that has joined again is in the reports under its former id as well.
        let is_former = |copy: &VolumeCopy| Some(copy.id) == current && self.is_lost(copy.node);
        let unknown = self.held(volume).filter(|(copy, _)| !is_former(copy)).filter_map(|(copy, held)| {
            match self.state.role_of(volume, copy) {
                role @ (CopyRole::Unknown | CopyRole::Abandoned | CopyRole::Deleted) => {
                    Some(UnknownCopy { volume: volume.clone(), copy, role, is_partial: held.is_partial })
                }
                CopyRole::Incoming
                | CopyRole::Restoring
                | CopyRole::Current
                | CopyRole::Kept
                | CopyRole::Unwanted => None,
            }
        });
        unknown.collect()
    }

    /// Returns the complete unknown copies that stay until a user decides.
    pub fn undecided(self, volume: &VolumeKey) -> impl Iterator<Item = VolumeCopy> {
        let complete = self.unknown(volume).into_iter().filter(|unknown| !unknown.is_partial);
        complete
            .map(|unknown| unknown.copy)
            .filter(move |copy| self.state.volumes.expiry_of(copy.id).is_none())
    }

    /// Returns the unknown copies of all volumes, ordered by volume.
    pub fn all_unknown(self) -> Vec<UnknownCopy> {
        let volumes = self.observed.inventories().flat_map(|(_, inventory)| inventory.copies.keys());
        let volumes: std::collections::BTreeSet<&VolumeKey> = volumes.collect();
        volumes.into_iter().flat_map(|volume| self.unknown(volume)).collect()
    }

    /// Returns the copy with the highest generation that any node has heard of.
    pub fn latest(self, volume: &VolumeKey) -> Option<CurrentCopy> {
        self.remembered(volume).max()
    }

    fn remembered(self, volume: &VolumeKey) -> impl Iterator<Item = CurrentCopy> {
        self.observed.inventories().filter_map(move |(_, inventory)| inventory.history.0.get(volume).copied())
    }

    /// Returns the newer copy of an existing volume. Its node may not have reported it.
    pub fn newer(self, volume: &VolumeKey) -> Option<CopyId> {
        let known = self.state.volumes().get(volume)?;
        let latest = self.latest(volume)?;
        if latest.generation > known.generation {
            return Some(latest.id).filter(|id| *id != known.current.id);
        }
        // Moves from before generations left the generation at 0.
        let others = self.remembered(volume).filter(|copy| copy.generation == known.generation);
        let mut others = others.map(|copy| copy.id).filter(|id| *id != known.current.id);
        others.find(|id| self.unknown(volume).iter().any(|unknown| unknown.copy.id == *id))
    }

    /// Returns the complete unknown copies of a volume that has no data on a node of the cluster. If its node is only
    /// down, the same directory on another node counts: the host has joined again.
    pub fn replacements(self, volume: &VolumeKey) -> Vec<VolumeCopy> {
        let current = self.state.volumes().get(volume).map(|known| known.current);
        let current = current.filter(|current| self.state.node(current.node).is_some());
        if current.is_some_and(|current| !self.is_lost(current.node)) {
            return Vec::new();
        }
        self.undecided(volume).filter(|copy| current.is_none_or(|current| current.id == copy.id)).collect()
    }

    fn is_lost(self, node: NodeId) -> bool {
        self.state.node(node).is_none_or(|node| node.down_since.is_some())
    }

    /// Returns the copy that has the last data of a volume, if that is not the current one and there is no doubt.
    pub fn to_adopt(self, volume: &VolumeKey) -> Option<CopyId> {
        let newer = self.newer(volume);
        // A restored state has resumed the move to that copy. Only an unused copy allows that, so the source has all data.
        if self.held(volume).any(|(copy, held)| Some(copy.id) == newer && held.is_partial) {
            return self.state.volumes().get(volume).map(|known| known.current.id);
        }
        newer.or_else(|| {
            let ids: Vec<CopyId> = self.replacements(volume).into_iter().map(|copy| copy.id).collect();
            let last = self.state.volumes().get(volume).map(|known| known.current.id);
            match last.or_else(|| Some(self.latest(volume)?.id)) {
                Some(last) => Some(last).filter(|last| ids.contains(last)),
                None => ids.first().copied().filter(|_| ids.len() == 1),
            }
        })
    }

    /// Iterates over the complete copies of the deleted volumes of a name, each with the time of its last use.
    pub fn deleted(self, volume: &VolumeKey) -> impl Iterator<Item = (Timestamp, CopyId)> {
        let deleted = self
            .unknown(volume)
            .into_iter()
            .filter(|unknown| unknown.role == CopyRole::Deleted && !unknown.is_partial);
        deleted.filter_map(move |deleted| {
            Some((self.state.volumes.unused_since(deleted.copy.id)?, deleted.copy.id))
        })
    }

    /// Returns the data of the last deletion, unless a user has already returned to later data.
    pub fn last_deleted(self, volume: &VolumeKey) -> Option<CopyId> {
        let chosen =
            self.state.volumes.get(volume).and_then(|known| known.data_times.copies.get(&known.current.id));
        self.deleted(volume).max().filter(|(time, _)| Some(time) > chosen).map(|(_, id)| id)
    }

    /// Whether the node of a volume has deleted its data for a restore in place, which has not succeeded.
    pub fn is_given_up(self, volume: &VolumeKey) -> bool {
        let has_restore = self.state.backups.of_volume(volume).is_some_and(|record| record.restore.is_some());
        has_restore
            && self
                .held(volume)
                .any(|(copy, held)| held.is_partial && self.state.role_of(volume, copy) == CopyRole::Current)
    }

    /// Whether a replica has a copy that a newer one has replaced.
    pub fn is_outdated(self, replica: &Replica) -> bool {
        self.state.has_other_copy(replica, |volume| self.newer(volume))
    }

    /// Returns the replicas that may write to the current copies of these volumes, now or once their nodes start them.
    /// Replicas with other copies can stay in the state for long, such as those on the lost target of an earlier transfer.
    pub fn writers<'k>(self, volumes: impl IntoIterator<Item = &'k VolumeKey>) -> Vec<&'a Replica> {
        let mut users = self.users(volumes);
        users.retain(|replica| replica.desired != Desired::Prepared);
        users
    }

    /// Like [`ReportedCopies::writers`], with the replicas that are only prepared.
    pub fn users<'k>(self, volumes: impl IntoIterator<Item = &'k VolumeKey>) -> Vec<&'a Replica> {
        let volumes = volumes.into_iter().filter_map(|key| self.state.volumes().get(key));
        let users = volumes.flat_map(|volume| {
            let there = self.state.replicas_on(volume.current.node);
            there.filter(|replica| replica.volumes.get(&volume.key.name) == Some(&volume.current.id))
        });
        let has_ended =
            |replica: &Replica| self.observed.replica(replica.id).is_some_and(|seen| seen.has_ended());
        users.map(|replica| &**replica).filter(|one| !has_ended(one)).collect()
    }

    /// Names a run that has to end before one of these volumes can change to another copy, such as "run 3 of job work".
    /// Attempts on nodes that are down do not count.
    pub fn active_run<'k>(self, volumes: impl IntoIterator<Item = &'k VolumeKey>) -> Option<String> {
        self.writers(volumes).into_iter().filter(|one| self.state.is_on_live_node(one)).find_map(|attempt| {
            let (run, service) = (self.state.run_of(attempt)?, self.state.service(&attempt.service)?);
            Some(format!("{} of {} {}", run.label(), service.spec.mode.noun(), service.key))
        })
    }
}
