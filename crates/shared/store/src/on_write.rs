//! The state of volumes that are created by the first write, and their provisional copies. See [`model::Creation`].

use std::sync::Arc;

use model::{
    CopyId, CopyRole, Mount, Name, NodeId, Replica, ReplicaTemplate, Revision, Service, ServiceSpec,
    VolumeCopy, VolumeKey,
};

use crate::{ReportedCopies, State};

impl State {
    /// Returns the spec in which the volumes with `onWrite` are written if they exist.
    pub(crate) fn with_written(&self, namespace: &Name, spec: ServiceSpec) -> ServiceSpec {
        if spec.template.on_write_volumes().next().is_none() {
            return spec;
        }
        spec.with_template(spec.template.to_inner().with_written(|name| self.has_volume(namespace, name)))
    }

    fn has_volume(&self, namespace: &Name, name: &Name) -> bool {
        self.volumes.of_namespace(namespace).any(|volume| volume.key.name == *name)
    }

    /// Updates the specs and revisions that mount a volume with `onWrite`, after it was created or deleted.
    pub(crate) fn update_written(&mut self, VolumeKey { namespace, name, .. }: &VolumeKey) {
        let mounts = |template: &ReplicaTemplate| template.on_write_volumes().any(|mounted| mounted == name);
        for service in self.services_in(namespace).cloned().collect::<Vec<_>>() {
            let revisions = self.revisions(&service.key).filter(|revision| mounts(&revision.template));
            for revision in revisions.map(|revision| Revision::clone(revision)).collect::<Vec<_>>() {
                let template = ReplicaTemplate::clone(&revision.template);
                let template = Arc::new(template.with_written(|name| self.has_volume(namespace, name)));
                self.add_revision(&service.key, Revision { template, ..revision });
            }
            if mounts(&service.spec.template) {
                let spec = self.with_written(namespace, service.spec.to_inner());
                self.put_service(Service {
                    spec: spec.into(),
                    version: self.version,
                    ..Service::clone(&service)
                });
            }
        }
    }

    /// Iterates over the services whose target revision mounts a volume with `onWrite`.
    pub fn on_write_users(&self, volume: &VolumeKey) -> impl Iterator<Item = &Arc<Service>> {
        self.services_in(&volume.namespace).filter(|service| {
            let mut names =
                self.target_template(service).into_iter().flat_map(ReplicaTemplate::on_write_volumes);
            names.any(|name| *name == volume.name)
        })
    }

    /// Whether the copy that a replica has of a volume with `onWrite` is not, and never was, that of the volume.
    pub fn is_provisional(&self, replica: &Replica, name: &Name) -> bool {
        let Some(revision) = self.revision(&replica.service, replica.revision) else { return false };
        let copy = replica.volumes.get(name).zip(replica.node).map(|(id, node)| VolumeCopy { id: *id, node });
        let volume = || revision.template.volume_key(&replica.service, replica.slot, name);
        revision.template.on_write_volumes().any(|mounted| mounted == name)
            && copy.is_some_and(|copy| self.role_of(&volume(), copy) == CopyRole::Unknown)
    }

    /// Whether a replica still has a provisional copy of a volume that exists.
    pub fn misses_written_files(&self, replica: &Replica) -> bool {
        let has_other_data = |name: &Name| {
            let mut uses = self.volume_uses(replica).into_iter();
            uses.any(|used| used.key.name == *name && self.volumes.get(&used.key).is_some())
        };
        replica.volumes.keys().any(|name| self.is_provisional(replica, name) && has_other_data(name))
    }

    /// Returns a provisional copy of a shared volume that replicas on a node have, unless a replica with `template` would
    /// copy other files into it. Programs on one node then see each other's first writes at once.
    pub(crate) fn joinable_copy(
        &self,
        namespace: &Name,
        template: &ReplicaTemplate,
        name: &Name,
        node: NodeId,
    ) -> Option<CopyId> {
        let own = project_files(template, name);
        let may_join = |other: &Replica| {
            self.template_of(other).is_some_and(|theirs| {
                let files = project_files(&theirs, name);
                let differs =
                    files.iter().any(|(path, one)| own.iter().any(|(at, other)| at == path && other != one));
                theirs.shares(name) && !differs
            })
        };
        let users = self.replicas_on(node).filter(|other| other.service.namespace == *namespace);
        let users = users.filter(|other| template.shares(name) && self.is_provisional(other, name));
        let copies: Vec<(CopyId, bool)> = users.map(|other| (other.volumes[name], may_join(other))).collect();
        copies.iter().map(|(id, _)| *id).find(|id| !copies.contains(&(*id, false)))
    }
}

/// Returns the files that a replica copies into a volume, without their targets, and each with its place in the volume.
fn project_files<'a>(template: &'a ReplicaTemplate, volume: &Name) -> Vec<(Option<&'a str>, Mount)> {
    let mut all = Vec::new();
    for container in template.containers() {
        for mount in container.mounts.iter().filter(|mount| mount.on_write_volume() == Some(volume)) {
            let mut files = container.project_files_for(mount).cloned();
            if let Some(Mount::Values { target, .. } | Mount::Image { target, .. }) = &mut files {
                target.clear();
            }
            if let Mount::Volume { sub_path, .. } = mount {
                all.extend(files.map(|files| (sub_path.as_deref(), files)));
            }
        }
    }
    all
}

impl ReportedCopies<'_> {
    /// Returns the changed copy that becomes a volume with `onWrite`, if that does not exist yet.
    pub fn first_written(self, volume: &VolumeKey) -> Option<VolumeCopy> {
        let state = self.state;
        if state.volumes.get(volume).is_some() {
            return None;
        }
        // The replica is forgotten if its node was lost meanwhile, or if the cluster was restored.
        let last = state.on_write_users(volume).next().and_then(|_| self.to_adopt(volume));
        let is_used = |copy: &VolumeCopy| {
            state.replicas_on(copy.node).any(|replica| {
                replica.volumes.get(&volume.name) == Some(&copy.id)
                    && state.is_provisional(replica, &volume.name)
            })
        };
        let mut copies = self.replacements(volume);
        copies.retain(|copy| state.node(copy.node).is_some());
        copies.iter().copied().find(|copy| Some(copy.id) == last).or_else(|| copies.into_iter().find(is_used))
    }
}
