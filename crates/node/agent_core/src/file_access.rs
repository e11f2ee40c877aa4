//! Decides how a copy reaches the files of a container: through its process, or through a stand-in.
//!
//! A stand-in is a container with the same files and mounts, but without the program. It can write to volumes, so it is
//! refused while another replica has them.

use std::net::Ipv4Addr;

use model::{Assignment, Desired, Millis, Name, Phase, ReplicaId, Timestamp};

use crate::{ContainerId, ContainerStage, Core};

/// The time after a restart in which a crashing program is likely to end again, and the copy with it.
const CRASH_WINDOW: Millis = Millis::from_secs(2);

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FileAccess {
    Running(ContainerId),
    StandIn {
        assignment: Box<Assignment>,
        address: Ipv4Addr,
    },
    /// The container is about to start or to end. The caller asks again.
    Unsettled,
}

impl Core {
    /// Returns the way to the files of a container, or the reason of a refusal for users.
    pub fn file_access(&self, now: Timestamp, id: ReplicaId, name: &Name) -> Result<FileAccess, String> {
        let replica =
            self.replicas.get(&id).ok_or_else(|| format!("replica {id} is not on this node (any more)"))?;
        let assignment = &replica.record.assignment;
        let label = format!("{}.{}", assignment.service, assignment.slot);
        let names = Vec::from_iter(assignment.template.containers().map(|spec| spec.name.as_str()));
        let Some(index) = names.iter().position(|known| *known == name.as_str()) else {
            return Err(format!("{label} has no container {name}, only {}", names.join(", ")));
        };
        let container = &replica.record.containers[index];
        match container.stage {
            ContainerStage::Starting => return Ok(FileAccess::Unsettled),
            ContainerStage::Running { since, .. } if container.streak > 0 && now < since + CRASH_WINDOW => {
                return Ok(FileAccess::Unsettled);
            }
            ContainerStage::Running { .. } => return Ok(FileAccess::Running(replica.container_id(index))),
            ContainerStage::Waiting | ContainerStage::BackingOff { .. } | ContainerStage::Ended => {}
        }
        if assignment.desired != Desired::Running || replica.permission.requires_stop() {
            return Err(format!("{label} is being replaced or removed"));
        }
        if let Some((other, volume)) = self.volume_in_use(replica) {
            return Err(format!("replica {other} uses the volume {volume} of {label}"));
        }
        match replica.address() {
            Some(address) => Ok(FileAccess::StandIn { assignment: Box::new(assignment.clone()), address }),
            None if replica.record.phase <= Phase::Running => Ok(FileAccess::Unsettled),
            None => Err(format!("{label} has no container; `wharf volume cp` reads its volumes")),
        }
    }
}
