//! The place of a volume among those of a service with `replication`, and the variables that tell its member about it.
//!
//! `store/src/apply/members.rs` makes all changes.

use crate::{EnvValue, GroupId, ReplicaTemplate, Replication};

/// The facts about one copy of a member's volume. They outlive the service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupMembership {
    pub group: GroupId,
    pub start: MemberStart,
    /// That of the last service that has used the volume.
    pub replication: Replication,
}

/// The source of a member's data. A member with several volumes has the greatest of their values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MemberStart {
    /// The member founds the group, with the data in its volume or without any.
    First,
    /// The volume has restored data, from which the group continues.
    Restored,
    /// An empty volume has to be filled by the other members.
    Join,
}

impl GroupMembership {
    pub fn with_start(self, start: MemberStart) -> GroupMembership {
        GroupMembership { start, ..self }
    }

    /// Sets `WHARF_START` and `WHARF_GROUP` in all containers.
    pub fn set_variables(self, template: &mut ReplicaTemplate) {
        let start = match self.start {
            MemberStart::First => "first",
            MemberStart::Restored => "restored",
            MemberStart::Join => "join",
        };
        for container in template.containers_mut() {
            container.env.insert("WHARF_START".to_owned(), EnvValue::Text(start.to_owned()));
            container.env.insert("WHARF_GROUP".to_owned(), EnvValue::Text(self.group.to_string()));
        }
    }
}
