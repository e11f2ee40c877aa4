//! The services and replicas that use a volume, and the conflicts between them.
//!
//! Only one service can have a volume for itself, and any number can share it. Both kinds of use exist at the same time
//! while a volume becomes shared or ceases to be, because the services change one after the other. Their replicas then
//! take turns: see [`State::conflicting_replica`].

use std::{collections::BTreeSet, sync::Arc};

use model::{
    CopyId, Desired, ImageVolumes, Mount, Name, Replica, ReplicaTemplate, Service, ServiceKey, Slot,
    StopReason, VolumeKey, VolumeUse, image_volumes::is_expendable, volume_names,
};

use crate::State;

impl State {
    /// Iterates over the services that use the volumes with a name, or may use them again by a rollback.
    pub fn volume_users(&self, namespace: &Name, volume: &Name) -> impl Iterator<Item = &Arc<Service>> {
        self.services().filter(move |service| {
            service.key.namespace == *namespace
                && self.templates_in_use(service).any(|template| template.volumes().contains(volume))
        })
    }

    /// Iterates over the services whose replicas use this volume, or will use it. The volume of a slot beyond the number
    /// of replicas, or of the completions of a job, has no user.
    pub fn slot_users(&self, key: &VolumeKey) -> impl Iterator<Item = &ServiceKey> {
        let has_slot = |service: &&Arc<Service>| {
            let slots = service.spec.mode.as_job().map_or(service.wanted(), |job| job.completions);
            let is_wanted = service.deleting_since.is_none() && key.slot.get() <= slots;
            let mut mounting = self.templates_in_use(service).filter(|one| one.volumes().contains(&key.name));
            mounting.any(|template| {
                let is_meant = |slot| template.volume_key(&service.key, slot, &key.name) == *key;
                is_wanted && is_meant(key.slot)
                    || self.replicas_of(&service.key).any(|one| is_meant(one.slot))
            })
        };
        self.volume_users(&key.namespace, &key.name).filter(has_slot).map(|service| &service.key)
    }

    /// Iterates over the services whose target revision mounts a volume, even if they have no replica for it.
    pub fn mounting_services(&self, key: &VolumeKey) -> impl Iterator<Item = &Arc<Service>> {
        let mounts = |service: &Service| {
            self.target_template(service).is_some_and(|template| {
                template.volumes().contains(&key.name)
                    && template.volume_key(&service.key, key.slot, &key.name) == *key
            })
        };
        self.services_in(&key.namespace)
            .filter(move |service| service.deleting_since.is_none() && mounts(service))
    }

    /// Whether any user of a volume shares it.
    pub fn is_shared(&self, key: &VolumeKey) -> bool {
        let shares = |user: &Arc<Service>| self.templates_in_use(user).any(|one| one.shares(&key.name));
        key.slot == Slot::FIRST && self.volume_users(&key.namespace, &key.name).any(shares)
    }

    /// Returns the volumes that a replica mounts, whether or not it has a node.
    pub fn volume_uses(&self, replica: &Replica) -> Vec<VolumeUse> {
        let template = self.template_of(replica);
        template.map(|template| template.volume_uses(&replica.service, replica.slot)).unwrap_or_default()
    }

    /// Returns a replica of another service that has to stop before one with these volumes can start, with its use of the
    /// volume that only one of the two shares.
    pub fn conflicting_replica(
        &self,
        service: &ServiceKey,
        uses: &[VolumeUse],
    ) -> Option<(&Replica, VolumeUse)> {
        uses.iter().find_map(|own| {
            let there = self.replicas_on(self.volumes.get(&own.key)?.current.node);
            let mut others = there.filter(|other| {
                other.volumes.contains_key(&own.key.name)
                    && other.service != *service
                    && other.desired != Desired::Stopped
            });
            others.find_map(|other| {
                Some((&**other, self.volume_uses(other).into_iter().find(|theirs| theirs.excludes(own))?))
            })
        })
    }

    /// Returns another service whose replicas are to have one of these shared volumes for themselves, with its use of it.
    /// It keeps that right between two of its replicas.
    pub fn exclusive_user(
        &self,
        service: &ServiceKey,
        uses: &[VolumeUse],
    ) -> Option<(&ServiceKey, VolumeUse)> {
        uses.iter().filter(|one| one.is_shared).find_map(|shared| {
            let owns = |user: &&Arc<Service>| {
                user.key != *service
                    && user.wanted() > 0
                    && self.target_template(user).is_some_and(|target| !target.shares(&shared.key.name))
            };
            let user = self.mounting_services(&shared.key).find(owns)?;
            Some((&user.key, VolumeUse { key: shared.key.clone(), is_shared: false }))
        })
    }

    /// Gives each shared volume of a template the smallest size that any of its services states. A node sets the limit
    /// whenever it prepares a replica, so a service without a size would remove it.
    pub fn with_common_sizes(
        &self,
        service: &ServiceKey,
        mut template: Arc<ReplicaTemplate>,
    ) -> Arc<ReplicaTemplate> {
        let shared: BTreeSet<Name> = template.shared_volumes().cloned().collect();
        for volume in shared {
            let key = VolumeKey::of_slot(service, Slot::FIRST, &volume);
            let sizes = self
                .mounting_services(&key)
                .filter_map(|user| self.target_template(user)?.volume_size(&volume));
            let Some(smallest) = sizes.chain(template.volume_size(&volume)).min() else { continue };
            for mount in Arc::make_mut(&mut template).containers_mut().flat_map(|one| &mut one.mounts) {
                if let Mount::Volume { name, size, .. } = mount
                    && *name == volume
                {
                    *size = Some(smallest);
                }
            }
        }
        template
    }

    /// Returns a path with data that the replicas of an earlier revision would not see, because it was no volume then.
    pub fn data_hidden_by(&self, service: &Service, earlier: &ReplicaTemplate) -> Option<&str> {
        // An apply creates the volumes that inherit files, together with its revision. Placements create the others.
        let inherits_files = |name: &Name| {
            let volume = self.volumes.get(&VolumeKey::of_slot(&service.key, Slot::FIRST, name));
            volume.is_some_and(|it| {
                self.revisions(&service.key).any(|revision| revision.created_at == it.created_at)
            })
        };
        let is_hidden = |mount: &&Mount| match earlier.mounts().find(|old| old.target() == mount.target()) {
            None => {
                !is_expendable(mount.target())
                    && mount
                        .volume()
                        .is_some_and(|name| volume_names::is_anonymous(name) && inherits_files(name))
            }
            Some(old) => {
                let Mount::HostPath { pin: Some(name), .. } = mount else { return false };
                let volume = self.volumes.get(&VolumeKey::of_slot(&service.key, Slot::FIRST, name));
                let can_leave = earlier.volumes().is_empty() && self.nodes().nth(1).is_some();
                old.volume().is_none() && volume.is_some_and(|it| can_leave || !it.is_host_folder())
            }
        };
        self.target_template(service)?.mounts().find(is_hidden).map(Mount::target)
    }

    /// Iterates over the copies that inherit files when a replica stops. See [`model::Assignment::inheriting_volumes`].
    pub fn inheriting_volumes_of(&self, replica: &Replica) -> impl Iterator<Item = (Name, CopyId)> {
        let service = self.service(&replica.service).filter(|_| replica.run.is_none());
        let keeping = service.filter(|service| service.spec.image_volumes == ImageVolumes::Keep);
        let own = keeping.into_iter().flat_map(|service| service.spec.template.own_volumes());
        let new = own.filter(|name| volume_names::is_anonymous(name) && !replica.volumes.contains_key(*name));
        // A replica that had lost its slot before the volume was declared must not forestall the one that has it.
        let has_lost_slot = move |name: &Name| match &replica.stop_reason {
            Some(StopReason::Replaced { by }) => {
                self.revision(&replica.service, *by).is_some_and(|next| !next.template.mounts_volume(name))
            }
            reason => matches!(reason, Some(StopReason::Failed { .. } | StopReason::Surplus)),
        };
        new.filter(move |name| !has_lost_slot(name)).filter_map(|name| {
            let copy = self.volumes.get(&VolumeKey::of_slot(&replica.service, replica.slot, name))?.current;
            (Some(copy.node) == replica.node).then(|| (name.clone(), copy.id))
        })
    }

    /// Returns the template of the revision that every slot of a service is to run.
    pub fn target_template(&self, service: &Service) -> Option<&ReplicaTemplate> {
        Some(&self.revision(&service.key, service.revision)?.template)
    }

    /// Iterates over the templates that replicas of a service have, or can get without another request.
    pub fn templates_in_use<'a>(&'a self, service: &'a Service) -> impl Iterator<Item = &'a ReplicaTemplate> {
        // A replica of an earlier revision may still be stopping.
        let running = self.replicas_of(&service.key).map(|replica| replica.revision);
        let running = running.chain(service.runs.active().map(|run| run.revision));
        let numbers: BTreeSet<_> =
            running.chain([service.revision]).chain(service.rollout.previous_in_use()).collect();
        let revisions = numbers.into_iter().filter_map(|number| self.revision(&service.key, number));
        revisions.map(|revision| &*revision.template).chain([&*service.spec.template])
    }

    /// Returns a volume that a template does not share although another service uses it, with that service. A service
    /// that shares a volume may take it for itself: the change of the others, or their deletion, can follow.
    pub(crate) fn taken_volume(
        &self,
        key: &ServiceKey,
        template: &ReplicaTemplate,
    ) -> Option<(Name, ServiceKey)> {
        template.own_volumes().find_map(|volume| {
            let (own, others): (Vec<_>, Vec<_>) =
                self.volume_users(&key.namespace, volume).partition(|user| user.key == *key);
            let owns = |user: &Service| {
                self.templates_in_use(user).any(|one| one.own_volumes().any(|name| name == volume))
            };
            let by = others.into_iter().find(|other| own.is_empty() || owns(other))?;
            Some((volume.clone(), by.key.clone()))
        })
    }
}
