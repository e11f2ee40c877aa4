//! Assignments: the replicas that a node has to run, and the messages that carry them from the leader to its agent.

use std::{collections::BTreeMap, sync::Arc};

use crate::{
    AttemptRules, CheckTimings, CopyId, Desired, Instruction, Name, ReplicaId, ReplicaTemplate,
    RevisionNumber, ServiceKey, Slot,
};

/// A replica that is assigned to a node, with everything that the agent needs to run it on its own.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Assignment {
    pub replica: ReplicaId,
    pub service: ServiceKey,
    pub slot: Slot,
    pub revision: RevisionNumber,
    pub desired: Desired,
    pub template: Arc<ReplicaTemplate>,
    /// The copies of its volumes on this node, by their names. See also [`Assignment::inheriting_volumes`].
    pub volumes: BTreeMap<Name, CopyId>,
    /// Set if the replica is an attempt of a run.
    pub attempt: Option<AttemptRules>,
    /// Whether the replica starts only after all others of its slot with the same shared volume have ended.
    pub is_stop_first: bool,
    /// Whether the deploy of the revision is over, so that sidecars with [`crate::RestartWhen::Once`] do not start.
    pub skips_scripts: bool,
    /// See [`crate::Replica::is_finishing`].
    pub is_finishing: bool,
    /// Whether the service has [`crate::ContainerFiles::Keep`].
    pub keeps_files: bool,
    /// The volumes in [`crate::UpdatePolicy::forbid_downgrade`].
    pub guarded_volumes: Vec<Name>,
    /// Whether [`crate::ServiceSpec::socketcall`] is set, and the namespace may use it.
    pub allows_socketcall: bool,
    pub instruction: Instruction,
    /// See [`crate::ServiceSpec::check_timing`].
    pub check_timing: CheckTimings,
    /// Whether the program starts for the first time: its service was never stable, or one of its volumes is new.
    pub initializes: bool,
    /// Set if it has an earlier volume or none, as after `down`. The temporary servers of databases accept only local
    /// connections.
    pub initializes_until_listening: bool,
    /// Set if the namespace is restricted.
    pub restriction: Option<Arc<crate::Restriction>>,
}

impl Assignment {
    /// Returns the host name inside the replica, by default that of its slot, such as `web-3`.
    pub fn hostname(&self) -> String {
        self.template.hostname.clone().unwrap_or_else(|| host_name(&self.service.name, self.slot))
    }
}

/// Truncates long service names, so that the result is a DNS label. Linux would allow one character more.
fn host_name(service: &Name, slot: Slot) -> String {
    let slot = slot.to_string();
    let room = Name::MAX_LEN - slot.len() - 1;
    // Names are ASCII, so every byte index is a character boundary.
    let name = service.as_str().get(..room).unwrap_or(service.as_str());
    format!("{name}-{slot}")
}

/// A message from the leader that sets or changes the assignments of a node.
///
/// The first one of a session is `Full`. Each `Increment` contains the sequence number that it is based on. An agent
/// with another sequence number closes the session, and gets a `Full` one in the next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Dispatch {
    Full { sequence: u64, assignments: Vec<Assignment> },
    Increment { follows: u64, sequence: u64, changed: Vec<Assignment>, removed: Vec<ReplicaId> },
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn truncates_host_names_to_dns_labels() {
        let hostname = |name: &str, slot| host_name(&Name::new(name).unwrap(), Slot::new(slot).unwrap());
        assert_eq!(hostname("web", 3), "web-3");
        let longest = "n".repeat(Name::MAX_LEN);
        assert_eq!(hostname(&longest, 7), format!("{}-7", "n".repeat(61)));
        assert_eq!(hostname(&longest, 1_000).len(), Name::MAX_LEN);
    }
}
