//! Changes of the volumes of members. All of them give a slot another copy and keep the earlier one.
//!
//! - All volumes of a service have one group. A restore or an adoption that brings another one restarts all members.
//! - Only slot 1 of a new group is `First`, until another member works with it. An empty copy never inherits that.
//! - The volumes of slot 1 are never dropped here, because they name the backups of the group.
//!
//! Start at [`State::enrol_volumes`] and [`State::restart_group`].

use std::{collections::BTreeMap, sync::Arc};

use model::{
    CopyId, EventKind, GroupId, GroupMembership, IdSource, MemberStart, NodeId, Replication, Service,
    ServiceKey, Slot, StopReason, Timestamp, Volume, VolumeCopy, VolumeKey,
};

use super::Changes;
use crate::State;

impl State {
    /// Gives each volume of a service its membership, or ends the memberships if the service has no members any more.
    pub(super) fn enrol_volumes(&mut self, key: &ServiceKey, at: Timestamp) -> Changes {
        let mut changes = Changes::default();
        let Some(service) = self.service(key).cloned() else { return changes };
        let volumes = self.own_volumes(&service);
        let Some(any) = volumes.first().filter(|_| service.spec.has_members()) else {
            self.leave_group(&service);
            return changes;
        };
        // Data in slot 1 decides about the group. Without it, the other slots do.
        let is_new = |volume: &Volume| volume.generation.0 == self.version.0 && volume.kept.is_empty();
        let leading = Vec::from_iter(volumes.iter().filter(|it| it.key.slot == Slot::FIRST && !is_new(it)));
        let known = match leading.is_empty() {
            true => volumes.iter().find_map(|volume| volume.membership),
            false => leading.iter().find_map(|volume| volume.membership),
        };
        let founds =
            known.is_none() && (!leading.is_empty() || volumes.iter().all(|it| it.key.slot == Slot::FIRST));
        let group = known.map_or(GroupId(self.derive_id(!any.current.id.0)), |known| known.group);
        let joining =
            GroupMembership { group, start: MemberStart::Join, replication: service.spec.replication };
        let start_of = |volume: &Arc<Volume>| Some(volume.membership.filter(|it| it.group == group)?.start);

        for volume in &volumes {
            let is_outdated = volume.membership.is_some_and(|own| own.group != group);
            if is_outdated && joining.replication == Replication::Full && volume.key.slot != Slot::FIRST {
                let taken = leading.first().map(|first| first.current.node);
                let node = Some(volume.current.node).filter(|node| Some(*node) != taken);
                changes.merge(self.empty_or_retire(volume, node, joining, at));
                continue;
            }
            let of_slot = volumes.iter().filter(|it| it.key.slot == volume.key.slot).find_map(start_of);
            let of_founder = (founds && volume.key.slot == Slot::FIRST).then_some(MemberStart::First);
            let start = start_of(volume).or(of_slot).or(of_founder).unwrap_or(MemberStart::Join);
            self.set_membership(&volume.key, Some(joining.with_start(start)));
        }
        changes
    }

    /// Notes that the member with a volume has all the data. No member founds the group after this: one whose node loses
    /// its directories copies the data of the others.
    pub(super) fn lead_group(&mut self, key: &VolumeKey) -> Changes {
        let mut changes = Changes::default();
        for volume in self.member_volumes(key) {
            let start = if volume.key.slot == key.slot { MemberStart::Leading } else { MemberStart::Join };
            self.set_membership(&volume.key, volume.membership.map(|own| own.with_start(start)));
            changes.nodes.insert(volume.current.node);
        }
        changes
    }

    /// Ends the memberships in the slots that a service without members uses. If it gets members again, it founds a new
    /// group, and the volumes of the other slots are recognized as outdated.
    fn leave_group(&mut self, service: &Service) {
        // Compose shares the volumes of a single replica.
        let names = self.target_template(service).into_iter().flat_map(|template| template.volumes());
        let keys = names.map(|name| VolumeKey::of_slot(&service.key, Slot::FIRST, name));
        let former = Vec::from_iter(keys.filter(|key| self.membership(key).is_none()));
        let Some(left) = former.iter().find_map(|key| self.volumes.get(key)?.membership) else { return };
        let all = self.volumes.of_namespace(&service.key.namespace);
        let leaving = all.filter(|volume| {
            volume.key.slot.get() <= service.wanted().max(1)
                && volume.membership.is_some_and(|it| it.group == left.group)
        });
        for volume in Vec::from_iter(leaving.cloned()) {
            self.set_membership(&volume.key, None);
        }
    }

    /// Leaves one replica to a service that returns to a revision from before its members. See [`State::is_outgrown`].
    pub(super) fn return_to_single(&mut self, next: &mut Service, at: Timestamp) {
        next.spec = next.spec.without_members().into();
        let change = "returns to one replica without `replication`".to_owned();
        self.record_service_event(at, &next.key, EventKind::Applied { change, slot: None });
    }

    /// Stops all members, and continues from these copies. With full replication, all other slots begin empty.
    ///
    /// `earlier` is the membership of a copy that returns. The other slots then return to their copies of that time.
    pub(super) fn restart_group(
        &mut self,
        filled: &BTreeMap<VolumeKey, VolumeCopy>,
        earlier: Option<GroupMembership>,
        at: Timestamp,
    ) -> Changes {
        let mut changes = Changes::default();
        let Some((key, source)) = filled.first_key_value() else { return changes };
        let (present, before) = (self.group_of(key), self.member_volumes(key));
        let vacated = self.volumes.get(key).map(|volume| volume.current.node);
        let group = GroupId(self.derive_id(!source.id.0));
        let next =
            earlier.or(present.map(|it| GroupMembership { group, start: MemberStart::Restored, ..it }));
        for (key, copy) in filled {
            changes.merge(self.use_restored(key, *copy, at));
            self.set_membership(key, next);
        }
        let Some(next) = next else { return changes };

        for volume in before.iter().filter(|volume| !filled.contains_key(&volume.key)) {
            let returning = volume.kept.iter().rfind(|kept| {
                kept.membership.is_some_and(|it| it.group == next.group)
                    && self.nodes.contains_key(&kept.copy.node)
            });
            if let Some(kept) = returning {
                changes.merge(self.use_restored(&volume.key, kept.copy, at));
                self.set_membership(&volume.key, kept.membership);
            } else if filled.keys().any(|key| key.slot == volume.key.slot) {
                self.set_membership(&volume.key, Some(next));
            } else if next.replication == Replication::Full {
                // A member on the node of the source takes the node that the source has left.
                let node = [volume.current.node].into_iter().chain(vacated).find(|node| *node != source.node);
                changes.merge(self.empty_or_retire(volume, node, next.with_start(MemberStart::Join), at));
            } else {
                self.set_membership(&volume.key, volume.membership.map(|own| next.with_start(own.start)));
            }
        }
        changes.merge(self.empty_excluded(filled, at));

        let change = format!("all members restart from the data of volume {}.{}", key.name, key.slot);
        changes.merge(self.tell_users(key, &change, at));
        let users = self.volume_users(&key.namespace, &key.name);
        let members = users.flat_map(|user| self.replicas_of(&user.key));
        for member in Vec::from_iter(members.filter(|it| it.fills_slot() && it.node.is_some()).cloned()) {
            self.stop(&member.service, member.id, StopReason::VolumesCopied, at, &mut changes);
        }
        changes
    }

    /// Lets the member with a volume begin again without data.
    pub(super) fn empty_member(&mut self, key: &VolumeKey, node: NodeId, at: Timestamp) -> Changes {
        let Some(membership) = self.membership(key) else { return Changes::default() };
        let change =
            format!("member {} begins with empty volumes on node {}", key.slot, self.node_name(node));
        let mut changes = self.tell_users(key, &change, at);
        for volume in self.member_volumes(key).iter().filter(|volume| volume.key.slot == key.slot) {
            changes.merge(self.use_empty(volume, node, at));
            self.set_membership(&volume.key, Some(membership.with_start(MemberStart::Join)));
        }
        changes
    }

    /// Keeps a slot from founding its group again with a new volume in place of this one, which is about to be removed.
    pub(super) fn demote_slot(&mut self, key: &VolumeKey) {
        let (own, others): (Vec<_>, Vec<_>) =
            self.member_volumes(key).into_iter().partition(|it| it.key.slot == key.slot);
        for volume in own.iter().filter(|_| !others.is_empty()) {
            self.set_membership(&volume.key, volume.membership.map(|own| own.with_start(MemberStart::Join)));
        }
    }

    /// Empties the volume of a member on a node. If that node takes no replica, the scheduler creates the volume anew.
    fn empty_or_retire(
        &mut self,
        volume: &Volume,
        node: Option<NodeId>,
        joining: GroupMembership,
        at: Timestamp,
    ) -> Changes {
        let is_usable =
            |id: &NodeId| self.node(*id).is_some_and(|it| it.down_since.is_none() && it.scheduling.is_open());
        let node = match volume.key.slot == Slot::FIRST {
            true => node.or(Some(volume.current.node)),
            false => node.filter(is_usable),
        };
        let Some(node) = node else { return self.retire_volume(&volume.key, at) };
        let changes = self.use_empty(volume, node, at);
        self.set_membership(&volume.key, Some(joining));
        changes
    }

    /// Gives a volume a new copy, whose directory its next replica creates.
    pub(super) fn use_empty(&mut self, volume: &Volume, node: NodeId, at: Timestamp) -> Changes {
        let id = CopyId(self.derive_id(volume.current.id.0));
        self.use_restored(&volume.key, VolumeCopy { id, node }, at)
    }

    pub(super) fn set_membership(&mut self, key: &VolumeKey, membership: Option<GroupMembership>) {
        if self.volumes.get(key).is_some_and(|volume| volume.membership != membership)
            && let Some(volume) = self.volume_mut(key)
        {
            volume.membership = membership;
        }
    }

    /// Returns the existing volumes that the slots of a service have for themselves.
    pub fn own_volumes(&self, service: &Service) -> Vec<Arc<Volume>> {
        let names = Vec::from_iter(self.target_template(service).into_iter().flat_map(|it| it.own_volumes()));
        let all = self.volumes.of_namespace(&service.key.namespace).take_while(|_| !names.is_empty());
        all.filter(|volume| names.contains(&&volume.key.name)).cloned().collect()
    }

    /// Records an event for the users of a volume, and invalidates their plans.
    pub(super) fn tell_users(&mut self, key: &VolumeKey, change: &str, at: Timestamp) -> Changes {
        let users = self.volume_users(&key.namespace, &key.name).map(|user| user.key.clone());
        let changes = Changes { services: users.collect(), ..Changes::default() };
        for service in &changes.services {
            self.record_service_event(
                at,
                service,
                EventKind::Applied { change: change.to_owned(), slot: None },
            );
            self.touch_service(service);
        }
        changes
    }

    /// Returns a new id on which all servers agree.
    fn derive_id(&self, from: u64) -> u64 {
        IdSource::new(from ^ self.version.0).next_u64()
    }
}
