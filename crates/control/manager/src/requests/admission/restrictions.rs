//! Restricts a namespace before the role `ci` changes something in it, and a service before the role deploys it.
//!
//! The command for that precedes those of the request in the log. So no leader knows the change without the
//! restriction, and no node gets a replica without it.

use std::collections::BTreeSet;

use model::{AccessRole, Name};
use store::{Apply, Command, PushChange, TrustChange, VolumeChange};

use crate::{Codec, Manager};

impl<C: Codec> Manager<C> {
    /// Returns the commands that have to precede those of the current request.
    pub(crate) fn restrictions_before<'a>(
        &self,
        commands: impl IntoIterator<Item = &'a Command>,
    ) -> Vec<Command> {
        if self.requester().is_none_or(|requester| requester.binding.role != AccessRole::Ci) {
            return Vec::new();
        }
        let state = self.proposed_state();
        let unrecorded = |command: &'a Command| match command {
            // Also the result of a restart, and of a changed config or secret.
            Command::Apply(Apply { service, .. }) => state
                .first_revision_of_ci(service)
                .is_none()
                .then_some((&service.namespace, Some(&service.name))),
            _ => written_namespace(command).filter(|name| !state.is_used_by_ci(name)).zip(Some(None)),
        };
        let new: BTreeSet<(&Name, Option<&Name>)> = commands.into_iter().filter_map(unrecorded).collect();
        let restrict = |(namespace, service): (&Name, Option<&Name>)| {
            Command::Trust(TrustChange::Restrict { namespace: namespace.clone(), service: service.cloned() })
        };
        new.into_iter().map(restrict).collect()
    }
}

/// Returns the namespace in which another command than an apply can start a process, or change the data that one gets.
fn written_namespace(command: &Command) -> Option<&Name> {
    match command {
        Command::Scale { service, .. }
        | Command::Undo { service, .. }
        | Command::Progress { service, .. } => Some(&service.namespace),
        Command::PutValueSet(put) => Some(&put.key.namespace),
        Command::PushImage(PushChange::Put(image)) => Some(&image.name.namespace),
        Command::Volumes {
            change: VolumeChange::Restore { volume, .. } | VolumeChange::Adopt { volume, .. },
            ..
        } => Some(&volume.namespace),
        // Removals, and commands that the role cannot cause.
        _ => None,
    }
}
