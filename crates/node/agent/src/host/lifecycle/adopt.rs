//! The inventory of the containers, sandboxes and files that an earlier agent left.

use std::{collections::BTreeSet, fs, net::Ipv4Addr};

use agent_core::{ContainerId, ContainerStatus, Inventory, Record};
use model::{ReplicaId, Timestamp};
use runtime::Status;

use crate::host::{Host, HostError, KEPT_ATTEMPT, exit_of, unknown_exit};

impl Host {
    /// Returns the inventory, and reserves the addresses that are in use.
    pub(crate) fn inspect(&self, records: &[Record]) -> Result<Inventory, HostError> {
        let now = self.clock.now();
        let mut found = Inventory { containers: self.find_containers(now)?, ..Inventory::default() };
        for (name, address) in self.network.sandboxes().map_err(HostError::Network)? {
            let Ok(id) = name.parse::<ReplicaId>() else { continue };
            found.sandboxes.insert(id);
            found.ipv6.extend(self.ipv6(id).ok().flatten().map(|ipv6| (id, ipv6)));
            self.reserve_address(&name, address);
        }
        for record in records {
            self.state.lock().present.insert(record.id());
            self.volumes.hold_provisional(&record.assignment);
            if let Some(address) = record.address {
                self.reserve_address(&record.id().to_string(), address);
                if found.sandboxes.contains(&record.id()) {
                    self.make_startable(record, address);
                }
            }
        }
        // Unknown replicas also need cleaning if only a snapshot or a directory of them remains.
        let known: BTreeSet<ReplicaId> = records.iter().map(Record::id).collect();
        let snapshots = self.images.snapshots().map_err(HostError::Snapshots)?;
        let ids = snapshots.iter().filter_map(|name| name.parse::<ContainerId>().ok());
        let folders = fs::read_dir(self.config.replicas_dir()).into_iter().flatten().flatten();
        let folders = folders.filter_map(|folder| folder.file_name().to_str()?.parse().ok());
        found.sandboxes.extend(ids.map(|id| id.replica).chain(folders).filter(|id| !known.contains(id)));
        Ok(found)
    }

    /// Reserves an address. If it belongs to an earlier subnet of the node, reserves the address with the same last 16
    /// bits instead, because a replica's user ids derive from these bits.
    pub(super) fn reserve_address(&self, id: &str, address: Ipv4Addr) {
        const LAST_TWO: u32 = 0xffff;
        let (network, host) = (self.subnet.network().to_bits(), address.to_bits());
        let (address, is_former) = match self.subnet.contains(address) {
            true => (address, false),
            false => (Ipv4Addr::from_bits(network & !LAST_TWO | host & LAST_TWO), true),
        };
        if is_former && !self.subnet.is_usable(address) {
            return;
        }
        if let Err(error) = self.state.lock().addresses.reserve(id, address) {
            // The replica gets another address when it is prepared again.
            tracing::warn!(%id, %error, "cannot reserve the address of an existing replica");
        }
    }

    /// Loads the data for probes, stop signals and restarts, and protects the images from garbage collection.
    fn make_startable(&self, record: &Record, address: std::net::Ipv4Addr) {
        if let Err(error) = self.startable(&record.assignment, address) {
            tracing::warn!(
                replica = %record.id(),
                reason = error.reason,
                "cannot load the specs of an existing replica"
            );
        }
    }

    pub(super) fn find_containers(
        &self,
        now: Timestamp,
    ) -> Result<Vec<(ContainerId, ContainerStatus)>, HostError> {
        let mut containers = Vec::new();
        for container in self.runtime.list().map_err(HostError::List)? {
            let Ok(id) = container.id.as_str().parse::<ContainerId>() else {
                tracing::warn!(id = %container.id, "ignoring a container that wharf did not create");
                continue;
            };
            if id.attempt == KEPT_ATTEMPT {
                self.remove_stand_in(&id);
                continue;
            }
            let state = match container.status {
                Status::Running { pid } => {
                    let pid = u32::try_from(pid).unwrap_or_default();
                    ContainerStatus::Running {
                        pid,
                        since: self.clock.at_wall(Timestamp(container.created_ms)),
                    }
                }
                Status::Exited(record) => ContainerStatus::Exited(exit_of(&record, &self.clock)),
                Status::Broken => ContainerStatus::Exited(self.end_of_broken(&container.id, now)),
            };
            containers.push((id, state));
        }
        Ok(containers)
    }

    /// Returns the exit of a container whose keeper died. Reading the exit record also kills its remaining processes.
    fn end_of_broken(&self, id: &runtime::ContainerId, now: Timestamp) -> model::Exit {
        match self.runtime.exit_record(id) {
            Ok(Some(record)) => exit_of(&record, &self.clock),
            Ok(None) | Err(_) => unknown_exit(now),
        }
    }
}
