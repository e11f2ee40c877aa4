//! Looks at the folders of this host that stand for volumes: for absent, full and failed disks, and for second writers.
//!
//! The results take the ways of those about volumes: the inventory, and the heartbeat.

use std::{
    collections::BTreeMap,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use model::{CopyId, FolderDisk, HostFolder, Mount, ServiceKey, VolumeKey};
use volumes::{Error, FolderCopy};

use super::HostVolumes;
use crate::host::{Host, Sandbox, usage::folder_disk};

const PAUSE: Duration = Duration::from_secs(10);

impl Host {
    /// Runs until the agent ends. A folder on a silent NFS server blocks only this loop.
    pub(crate) async fn watch_folders(self) {
        let mut seen_before = BTreeMap::new();
        loop {
            let looked = self.blocking(|host| {
                let current = host.volumes.orders.borrow().current.clone();
                let ids = BTreeMap::from_iter(current.into_iter().map(|(key, copy)| (key, copy.id)));
                (host.volumes.absent_disks(&ids), host.second_writers(&ids), host.troubled_disks())
            });
            let (mut problems, writers, disks) = looked.await.unwrap_or_default();
            // A container of wharf that is just starting can look foreign.
            problems.extend(writers.clone().into_iter().filter(|(id, _)| seen_before.contains_key(id)));
            seen_before = writers;
            if self.volumes.inventory.set_folder_problems(problems) {
                self.volumes.provisional.reporter.notify_one();
            }
            self.symptoms.lock().folder_disks = disks;
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Finds the containers of other engines whose mounts would refuse the start of a running replica.
    fn second_writers(&self, ids: &BTreeMap<VolumeKey, CopyId>) -> BTreeMap<CopyId, String> {
        let sandboxes = self.sandboxes();
        let mounts =
            sandboxes.iter().flat_map(|sandbox| sandbox.template.mounts().map(move |mount| (sandbox, mount)));
        let owned = mounts.filter_map(|(sandbox, mount)| {
            let Mount::HostPath {
                source, target, read_only: false, exclusive: true, pin: Some(name), ..
            } = mount
            else {
                return None;
            };
            Some((
                *ids.get(&sandbox.template.volume_key(&sandbox.service, sandbox.slot, name))?,
                source,
                target,
            ))
        });
        let owned = Vec::from_iter(owned);
        let Some(foreign) = owned.first().and_then(|_| self.foreign_mounts().ok()) else {
            return BTreeMap::new();
        };
        let shared = owned.into_iter().filter_map(|(id, source, target)| {
            let process = foreign.writer(source.as_ref(), Some(target.as_ref()))?;
            let reason = format!(
                "a container of Docker or another engine also writes to {source} ({process}), which damages the data; \
                 run `docker compose down` now"
            );
            self.runs_with_copy(id).then_some((id, reason))
        });
        shared.collect()
    }

    fn sandboxes(&self) -> Vec<Arc<Sandbox>> {
        self.state.lock().sandboxes.values().cloned().collect()
    }

    /// Tests each disk to which replicas write, except those of wharf's own data, which have their own tests. Replicas
    /// count also while they do not run, because a full disk ends many programs.
    fn troubled_disks(&self) -> Vec<FolderDisk> {
        let device = |path: &Path| path.metadata().ok().map(|found| found.dev());
        let own = [&self.config.images_dir(), &self.config.volumes_dir()].map(|path| device(path));
        let mut users: BTreeMap<PathBuf, Vec<ServiceKey>> = BTreeMap::new();
        for sandbox in self.sandboxes() {
            // A read-only share is often mounted without `:ro`, but not as the folder of a project.
            let is_written = |it: &HostFolder<'_>| {
                !it.read_only && (it.exclusive || self.is_mounted_writable(it.path.as_ref()))
            };
            let written = sandbox.template.host_folders().filter(is_written);
            for path in
                written.map(|folder| Path::new(folder.path)).filter(|path| !own.contains(&device(path)))
            {
                // A failed disk may not resolve the whole path.
                let mount_point = path.ancestors().find_map(volumes::mount_point_of).unwrap_or_default();
                users.entry(mount_point).or_default().push(sandbox.service.clone());
            }
        }
        // The test writes to the top of the disk, because programs watch their folders for new files.
        let troubled = users.into_iter().filter_map(|(top, services)| {
            let disk = (!own.contains(&device(&top))).then(|| folder_disk(&top))??;
            Some(FolderDisk { mount_point: top.to_string_lossy().into_owned(), services, ..disk })
        });
        troubled.collect()
    }
}

impl HostVolumes {
    fn absent_disks(&self, ids: &BTreeMap<VolumeKey, CopyId>) -> BTreeMap<CopyId, String> {
        let absent = ids.iter().filter(|(_, id)| id.is_host_folder()).filter_map(|(key, id)| {
            let copy = FolderCopy(self.store.path(&super::copy_name(key, *id).ok()?));
            let folder = copy.folder().ok()?;
            // Replicas that an earlier version has started run until the boot that this record is for.
            let checked = copy.disk().and_then(|known| {
                if known.is_some() { copy.check_disk(&folder) } else { copy.note_disk(&folder) }
            });
            checked
                .err()
                .filter(|error| matches!(error, Error::DiskAbsent { .. }))
                .map(|it| (*id, it.to_string()))
        });
        absent.collect()
    }
}
