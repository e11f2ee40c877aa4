//! The place of a volume among those of a service with `replication`, and the variables that tell its member about it.
//!
//! `store/src/apply/members.rs` makes all changes.

use std::sync::Arc;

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
    /// For the member, the same as `Join`. It is the last one that was known to have all the data.
    Leading,
    /// An empty volume has to be filled by the other members.
    Join,
}

impl MemberStart {
    pub const VARIABLE: &str = "WHARF_START";

    pub fn is_founder(self) -> bool {
        matches!(self, MemberStart::First | MemberStart::Restored)
    }

    /// Takes over the only change that the template of an existing replica can have: a founder has become an ordinary
    /// member.
    pub fn follow(template: &mut Arc<ReplicaTemplate>, later: &ReplicaTemplate) {
        let was_founder = MemberStart::First.is_in(template) || MemberStart::Restored.is_in(template);
        if was_founder && MemberStart::Join.is_in(later) {
            set_variable(Arc::make_mut(template), MemberStart::VARIABLE, MemberStart::Join.as_str());
        }
    }

    fn is_in(self, template: &ReplicaTemplate) -> bool {
        matches!(template.main.env.get(MemberStart::VARIABLE), Some(EnvValue::Text(text)) if text == self.as_str())
    }

    fn as_str(self) -> &'static str {
        match self {
            MemberStart::First => "first",
            MemberStart::Restored => "restored",
            MemberStart::Leading | MemberStart::Join => "join",
        }
    }
}

impl GroupMembership {
    pub fn with_start(self, start: MemberStart) -> GroupMembership {
        GroupMembership { start, ..self }
    }

    /// Sets `WHARF_START` and `WHARF_GROUP` in all containers.
    pub fn set_variables(self, template: &mut ReplicaTemplate) {
        set_variable(template, MemberStart::VARIABLE, self.start.as_str());
        set_variable(template, "WHARF_GROUP", &self.group.to_string());
    }
}

fn set_variable(template: &mut ReplicaTemplate, name: &str, value: &str) {
    for container in template.containers_mut() {
        container.env.insert(name.to_owned(), EnvValue::Text(value.to_owned()));
    }
}
