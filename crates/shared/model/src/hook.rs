//! Hooks: commands that a node runs inside a container after its start, or before its stop.

use std::{collections::BTreeMap, fmt};

use crate::{ContainerSpec, ReplicaTemplate};

/// A command. Its other settings are those of the container's program.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Hook {
    pub command: Vec<String>,
    pub user: Option<String>,
    pub working_dir: Option<String>,
    /// Further variables. Like the command, their values can name [`ContainerSpec::command_values`].
    pub env: BTreeMap<String, String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HookKind {
    PostStart,
    PreStop,
}

/// The hooks of a replica as its node reports them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ObservedHooks {
    pub are_running: bool,
    /// The last failure, until the replica gets another [`crate::Instruction`].
    pub failure: Option<String>,
}

impl ContainerSpec {
    pub fn hooks(&self, kind: HookKind) -> &[Hook] {
        match kind {
            HookKind::PostStart => &self.post_start,
            HookKind::PreStop => &self.pre_stop,
        }
    }
}

impl ReplicaTemplate {
    pub fn has_hooks(&self) -> bool {
        self.containers().any(|container| !container.post_start.is_empty() || !container.pre_stop.is_empty())
    }
}

impl fmt::Display for HookKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            HookKind::PostStart => "postStart",
            HookKind::PreStop => "preStop",
        })
    }
}
