//! Groups: the volumes that have to be on one node, because replicas need them together.
//!
//! Without shared volumes, a group is the volumes of one slot. A shared volume connects all slots of all services that
//! mount it, and through them their other volumes. So do pinned host paths that overlap. Groups are not stored:
//! they follow from the target revisions.

use std::collections::BTreeSet;

use model::{HostFolder, Mode, OnDrain, Scheduling, Service, Slot, TransferKey, Volume, VolumeKey};

use crate::State;

#[derive(Clone, Debug, Default)]
pub struct VolumeGroup<'a> {
    /// Includes volumes that have no data yet.
    pub volumes: BTreeSet<VolumeKey>,
    /// Ordered by name.
    pub users: Vec<GroupUser<'a>>,
}

/// A service or job that mounts volumes of a group.
#[derive(Clone, Copy, Debug)]
pub struct GroupUser<'a> {
    pub service: &'a Service,
    /// The only slot that belongs to the group. `None`: all do, because the service has a shared volume.
    pub slot: Option<Slot>,
}

impl GroupUser<'_> {
    pub fn has_slot(&self, slot: Slot) -> bool {
        self.slot.is_none_or(|only| only == slot)
    }
}

impl VolumeGroup<'_> {
    /// Whether a user asks that a drain moves the volumes.
    pub fn leaves_on_drain(&self) -> bool {
        self.users.iter().any(|user| user.service.spec.on_drain == OnDrain::Move)
    }

    /// Returns the key for a transfer of all volumes. `None` if the group is empty.
    pub fn transfer_key(&self) -> Option<TransferKey> {
        let first = self.volumes.first()?.clone();
        Some(match self.users[..] {
            [] => TransferKey::Unused(first),
            [GroupUser { service, slot: Some(slot) }] => {
                TransferKey::Slot { service: service.key.clone(), slot }
            }
            _ => TransferKey::Group(first),
        })
    }
}

impl State {
    /// Returns the volumes that have to be on one node with these, and their users.
    pub fn volume_group<'k>(&self, volumes: impl IntoIterator<Item = &'k VolumeKey>) -> VolumeGroup<'_> {
        let mut group = VolumeGroup::default();
        let mut next: Vec<VolumeKey> = volumes.into_iter().cloned().collect();
        while let Some(volume) = next.pop() {
            if !group.volumes.insert(volume.clone()) {
                continue;
            }
            for service in self.mounting_services(&volume) {
                let is_known =
                    |user: &GroupUser<'_>| user.service.key == service.key && user.has_slot(volume.slot);
                let Some(template) =
                    self.target_template(service).filter(|_| !group.users.iter().any(is_known))
                else {
                    continue;
                };
                let slot = template.shared_volumes().next().is_none().then_some(volume.slot);
                if slot.is_none() && !self.uses_slot(service, volume.slot) {
                    continue;
                }
                group.users.push(GroupUser { service, slot });
                let neighbours = template.host_folders().flat_map(|folder| self.overlapping_folders(folder));
                next.extend(neighbours.filter(|other| other.namespace == volume.namespace));
                next.extend(
                    template
                        .volume_uses(&service.key, slot.unwrap_or(Slot::FIRST))
                        .into_iter()
                        .map(|one| one.key),
                );
                let own: Vec<_> = template.own_volumes().filter(|_| slot.is_none()).collect();
                if !own.is_empty() {
                    let all = self.volumes.iter().map(|one| &one.key);
                    next.extend(
                        all.filter(|key| key.namespace == volume.namespace && own.contains(&&key.name))
                            .filter(|key| self.uses_slot(service, key.slot))
                            .cloned(),
                    );
                }
            }
        }
        group.users.sort_by_key(|user| (&user.service.key, user.slot));
        group
    }

    /// Iterates over the volumes of the pinned host paths that overlap with one, in all namespaces, except converted
    /// ones.
    pub fn overlapping_folders<'a>(&'a self, folder: HostFolder<'a>) -> impl Iterator<Item = VolumeKey> {
        let all = self.services().flat_map(move |service| {
            let others = self.target_template(service).into_iter().flat_map(|it| it.host_folders());
            others
                .filter(move |other| other.overlaps(folder))
                .map(|other| VolumeKey::of_slot(&service.key, Slot::FIRST, other.volume))
        });
        all.filter(|key| self.volumes.get(key).is_none_or(|volume| volume.is_host_folder()))
    }

    /// Whether services mount a host folder, and also another one on its node that has some of the same files.
    pub fn has_overlapping_folder(&self, volume: &VolumeKey) -> bool {
        let templates = self.mounting_services(volume).filter_map(|service| self.target_template(service));
        let own = templates.flat_map(|it| it.host_folders()).filter(|it| *it.volume == volume.name);
        let node = |key: &VolumeKey| self.volumes.get(key).map(|it| it.current.node);
        let mut others = own.flat_map(|folder| self.overlapping_folders(folder));
        others.any(|other| other != *volume && node(&other) == node(volume))
    }

    /// Whether the own volumes of a slot belong to the group of a service. Those of removed slots stay where they are.
    fn uses_slot(&self, service: &Service, slot: Slot) -> bool {
        let slots = service.spec.mode.as_job().map_or(service.wanted(), |job| job.completions);
        slot.get() <= slots.max(1) || self.replicas_of(&service.key).any(|one| one.slot == slot)
    }

    /// Returns the group of a service's shared volumes. `None` if its target revision has none.
    pub fn shared_group(&self, service: &Service) -> Option<VolumeGroup<'_>> {
        let name = self.target_template(service)?.shared_volumes().next()?;
        Some(self.volume_group([&VolumeKey::of_slot(&service.key, Slot::FIRST, name)]))
    }

    /// Whether the leader moves a volume by itself, because its node is drained, and the drain or a user of its group
    /// asks for that.
    pub fn is_moved_by_drain(&self, volume: &Volume) -> bool {
        let scheduling = self.node(volume.current.node).map(|node| &node.scheduling);
        let Some(Scheduling::Draining { moves_volumes, .. }) = scheduling else { return false };
        let group = self.volume_group([&volume.key]);
        group.leaves_on_drain() || *moves_volumes && !self.belongs_to_node(&group)
    }

    /// Whether a group has a global service, which cannot move, or a folder of the host, which a move would leave stale.
    fn belongs_to_node(&self, group: &VolumeGroup<'_>) -> bool {
        let mut volumes = group.volumes.iter().filter_map(|key| self.volumes().get(key));
        volumes.any(|volume| volume.current.id.is_host_folder())
            || group.users.iter().any(|user| user.service.spec.mode == Mode::Global)
    }
}
