//! Volumes with their copies, and the transfers that make new copies.

use std::{collections::BTreeMap, sync::Arc};

use imbl::OrdMap;
use model::{
    CopyId, Desired, FeatureLevel, Name, Node, NodeId, OnDrain, Replica, ReplicaTemplate, Scheduling,
    Service, ServiceKey, Slot, Timestamp, Transfer, TransferKey, TransferPhase, Volume, VolumeCopy,
    VolumeGeneration, VolumeKey,
};

use crate::State;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Volumes {
    pub(crate) all: OrdMap<VolumeKey, Arc<Volume>>,
    /// A failed one stays until the next.
    pub(crate) transfers: OrdMap<TransferKey, Arc<Transfer>>,
    /// Copies that their nodes have to delete.
    pub(crate) unwanted: OrdMap<CopyId, NodeId>,
}

/// A change of volumes by a user or the leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum VolumeChange {
    /// Starts to copy the volumes of a slot.
    Start(Transfer),
    /// Stops the replica of the slot, so that the last changes can be copied.
    Switch(TransferKey),
    /// Ends a transfer whose copies are complete.
    Finish(TransferKey),
    /// Ends a transfer without success. The service continues with its present copies.
    Fail { transfer: TransferKey, reason: String },
    /// Uses a copy that a node has restored from a backup. The volume is created if it does not exist.
    Restore { volume: VolumeKey, copy: VolumeCopy },
    /// Removes a volume that no service uses, with all its copies.
    Remove { volume: VolumeKey },
    /// Has nodes delete copies that no replica uses.
    Discard { copies: Vec<VolumeCopy> },
    /// Forgets copies that their nodes have deleted, or must not delete any more.
    Forget { copies: Vec<CopyId> },
    /// Makes an existing copy the current one, in a generation after `above`. The volume is created if it does not exist.
    Adopt { volume: VolumeKey, copy: VolumeCopy, above: VolumeGeneration },
    /// The cluster's time is set from `from` to the time of this command. Deadlines keep their distance.
    ShiftTime { from: Timestamp },
}

impl VolumeChange {
    pub(crate) fn needs(&self) -> FeatureLevel {
        match self {
            VolumeChange::Start(Transfer { key, .. })
            | VolumeChange::Switch(key)
            | VolumeChange::Finish(key)
            | VolumeChange::Fail { transfer: key, .. } => match key {
                TransferKey::Slot { .. } => FeatureLevel::VOLUMES,
                TransferKey::Unused(_) => FeatureLevel::COPY_REPORTS,
            },
            VolumeChange::Restore { .. }
            | VolumeChange::Remove { .. }
            | VolumeChange::Discard { .. }
            | VolumeChange::Forget { .. } => FeatureLevel::VOLUMES,
            VolumeChange::Adopt { .. } | VolumeChange::ShiftTime { .. } => FeatureLevel::COPY_REPORTS,
        }
    }
}

impl Volumes {
    pub fn get(&self, key: &VolumeKey) -> Option<&Arc<Volume>> {
        self.all.get(key)
    }

    /// Iterates over all volumes, ordered by namespace, name and slot.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<Volume>> {
        self.all.values()
    }

    pub fn transfer(&self, service: &ServiceKey, slot: Slot) -> Option<&Arc<Transfer>> {
        // Most clusters have no transfer, and the planner asks for each replica.
        if self.transfers.is_empty() {
            return None;
        }
        self.transfers.get(&TransferKey::Slot { service: service.clone(), slot })
    }

    /// Returns the transfer that makes a new copy of a volume, or else the last one that failed.
    pub fn transfer_of(&self, volume: &VolumeKey) -> Option<&Arc<Transfer>> {
        let including = self.transfers().filter(|transfer| transfer.includes(volume));
        including.max_by_key(|transfer| (!transfer.has_failed(), transfer.started_at))
    }

    /// Returns the current copy of a volume that a replica mounts. The replica can have another one.
    pub fn current_of(&self, replica: &Replica, name: &Name) -> Option<VolumeCopy> {
        self.get(&VolumeKey::of_slot(&replica.service, replica.slot, name)).map(|volume| volume.current)
    }

    /// Whether a transfer that has not failed makes this copy.
    pub fn is_incoming(&self, copy: CopyId) -> bool {
        self.transfers()
            .any(|transfer| !transfer.has_failed() && transfer.copies.values().any(|id| *id == copy))
    }

    /// Whether a copy is the current or a kept one of its volume, is being made, or is being deleted.
    pub fn knows(&self, volume: &VolumeKey, copy: VolumeCopy) -> bool {
        self.get(volume).is_some_and(|volume| volume.copies().any(|known| known == copy))
            || self.is_incoming(copy.id)
            || self.is_unwanted(copy)
    }

    pub fn is_unwanted(&self, copy: VolumeCopy) -> bool {
        self.unwanted.get(&copy.id) == Some(&copy.node)
    }

    /// Whether there are times that [`VolumeChange::ShiftTime`] changes.
    pub fn have_deadlines(&self) -> bool {
        !self.transfers.is_empty() || self.iter().any(|volume| !volume.kept.is_empty())
    }

    pub fn transfers(&self) -> impl Iterator<Item = &Arc<Transfer>> {
        self.transfers.values()
    }

    /// Iterates over the present state of the volumes in a transfer.
    pub fn sources(&self, transfer: &Transfer) -> impl Iterator<Item = &Arc<Volume>> {
        transfer.copies.keys().filter_map(|name| self.get(&transfer.volume(name)))
    }

    /// Iterates over the copies that their nodes have to delete.
    pub fn unwanted(&self) -> impl Iterator<Item = VolumeCopy> {
        self.unwanted.iter().map(|(id, node)| VolumeCopy { id: *id, node: *node })
    }

    /// Whether the replicas of a slot wait for the last changes of their volumes.
    pub fn is_switching(&self, service: &ServiceKey, slot: Slot) -> bool {
        self.transfer(service, slot).is_some_and(|transfer| transfer.is_switching())
    }

    /// Returns the copy that the next replica of a slot uses. `None` if the volume has no data yet.
    pub fn next_copy(&self, service: &ServiceKey, slot: Slot, name: &Name) -> Option<VolumeCopy> {
        let transfer = self.transfer(service, slot);
        let transfer = transfer.filter(|transfer| transfer.is_switching() && transfer.replaces());
        if let Some((to, id)) = transfer.and_then(|transfer| Some((transfer.to, transfer.copies.get(name)?)))
        {
            return Some(VolumeCopy { id: *id, node: to });
        }
        self.get(&VolumeKey::of_slot(service, slot, name)).map(|volume| volume.current)
    }

    /// Returns the next copies of all volumes in a template that have data.
    pub fn next_copies(
        &self,
        service: &ServiceKey,
        slot: Slot,
        template: &ReplicaTemplate,
    ) -> BTreeMap<Name, VolumeCopy> {
        let names = template.volumes().into_iter();
        names.filter_map(|name| Some((name.clone(), self.next_copy(service, slot, name)?))).collect()
    }
}

impl State {
    pub fn volumes(&self) -> &Volumes {
        &self.volumes
    }

    /// Returns the service that uses a volume, or may use it again by a rollback. No other service can use it.
    pub fn volume_user(&self, namespace: &Name, volume: &Name) -> Option<&ServiceKey> {
        let services = self.services().filter(|service| service.key.namespace == *namespace);
        services
            .map(|service| &**service)
            .find(|service| self.uses_volume(service, volume))
            .map(|found| &found.key)
    }

    /// Returns the service whose replicas use this volume, or will use it. The volume of a slot beyond the number of
    /// replicas, or of the completions of a job, has no user.
    pub fn slot_user(&self, key: &VolumeKey) -> Option<&ServiceKey> {
        let user = self.volume_user(&key.namespace, &key.name)?;
        let slots =
            |service: &Service| service.spec.mode.as_job().map_or(service.wanted(), |job| job.completions);
        let is_wanted = self
            .service(user)
            .is_some_and(|service| service.deleting_since.is_none() && key.slot.get() <= slots(service));
        let is_there = is_wanted || self.replicas_of(user).any(|replica| replica.slot == key.slot);
        is_there.then_some(user)
    }

    /// Returns the service whose target revision mounts a volume, even if it has no replica in that slot.
    pub fn mounting_service(&self, key: &VolumeKey) -> Option<&Arc<Service>> {
        let service = self.service(self.volume_user(&key.namespace, &key.name)?)?;
        let mounts = self.revision(&service.key, service.revision)?.template.volumes().contains(&key.name);
        Some(service).filter(|service| mounts && service.deleting_since.is_none())
    }

    /// Whether the leader moves a volume by itself, because its node is drained.
    pub fn is_moved_by_drain(&self, volume: &Volume) -> bool {
        let node = self.node(volume.current.node);
        node.is_some_and(|node| matches!(node.scheduling, Scheduling::Draining { .. }))
            && self
                .mounting_service(&volume.key)
                .is_some_and(|service| service.spec.on_drain == OnDrain::Move)
    }

    /// Whether a replica may start on a node with its data although the node is cordoned or drained: its predecessor was
    /// stopped for a transfer that then failed.
    pub fn may_return_to(&self, replica: &Replica, node: &Node, now: Timestamp) -> bool {
        let Some(transfer) = self.volumes.transfer(&replica.service, replica.slot) else { return false };
        let TransferPhase::Failed { at: failed_at, .. } = transfer.phase else { return false };
        let takes_it_back = match node.scheduling {
            Scheduling::Open => false,
            Scheduling::Cordoned { since, .. } => since <= failed_at,
            Scheduling::Draining { deadline, .. } => deadline.is_none_or(|deadline| now < deadline),
        };
        self.level >= FeatureLevel::COPY_REPORTS
            && replica.desired == Desired::Running
            && takes_it_back
            && self.volumes.sources(transfer).any(|volume| volume.current.node == node.info.id)
    }

    fn uses_volume(&self, service: &Service, volume: &Name) -> bool {
        let uses = |template: &ReplicaTemplate| template.volumes().contains(volume);
        let before = service.rollout.previous_in_use();
        // A replica of an earlier revision may still be stopping.
        let running = self.replicas_of(&service.key).map(|replica| replica.revision);
        let running = running.chain(service.runs.active().map(|run| run.revision));
        let revisions = running.chain([service.revision]).chain(before);
        let mut revisions = revisions.filter_map(|number| self.revision(&service.key, number));
        uses(&service.spec.template) || revisions.any(|revision| uses(&revision.template))
    }

    /// Returns a volume of the template that another service uses, with that service.
    pub(crate) fn taken_volume(
        &self,
        key: &ServiceKey,
        template: &ReplicaTemplate,
    ) -> Option<(Name, ServiceKey)> {
        template.volumes().into_iter().find_map(|volume| {
            let others =
                self.services().filter(|other| other.key.namespace == key.namespace && other.key != *key);
            let by = others.map(|other| &**other).find(|other| self.uses_volume(other, volume))?;
            Some((volume.clone(), by.key.clone()))
        })
    }
}
