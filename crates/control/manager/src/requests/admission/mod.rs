//! Admission: the checks of every request, at the moment of its write.
//!
//! [`Manager::check_request`] judges a request in the state after all earlier proposals, and [`Manager::check_result`]
//! judges the state that its commands produce. Both run in the same step as the proposal, so nothing comes between.
//!
//! New rules belong here and not in `store`, which has to replay old logs as before. They refuse only what a request
//! makes worse, so that a stored fault never blocks its own repair.

mod specs;

mod data;
mod dependencies;
mod downgrades;
mod logs;
mod own_ports;
mod restrictions;
mod route_secrets;
mod sharing;

use model::{Declaration, ObjectKey};
use store::State;

pub use self::{
    data::{check_lost, check_restore, others_in_group},
    dependencies::DependencyError,
};
use crate::{
    Codec, Manager, NodeRequest, Request, RequestError, VolumeRequest,
    requests::{
        Change,
        applies::{failover, images::platforms, previews},
        limits, routes,
        value_sets::exceeded_limit,
    },
    volumes::check_remaining,
};

impl<C: Codec> Manager<C> {
    pub(crate) fn check_request(&self, request: &Request) -> Result<(), RequestError> {
        match request {
            Request::Apply { declarations, .. } | Request::Release { declarations, .. } => {
                for declared in declarations.iter().filter_map(Declaration::as_service) {
                    specs::check_client_level(self.proposed_state(), declared)?;
                    self.check_own_ports(&declared.key, &declared.spec.template)?;
                }
            }
            Request::Scale { service, replicas } => {
                specs::check_replicas(self.proposed_state(), service, *replicas)?
            }
            Request::ClearNamespace { name, spares_volumes, .. } => {
                self.check_grants_of_clearing(name)?;
                if *spares_volumes {
                    data::check_clearing(self.proposed_state(), name)?;
                }
            }
            Request::Trust(change) => self.check_grants_of_login(change)?,
            Request::PushImage(change) => self.check_grants_of_push(change)?,
            Request::Backup(change) => {
                self.check_grants_of_backup(change)?;
                data::check_backup_change(self.proposed_copies(), change)?;
            }
            Request::Volume(request) => {
                self.check_grants_of_volume(request)?;
                if let VolumeRequest::Restore { volume, copy } = request {
                    check_restore(self.proposed_copies(), volume, copy.node)?;
                }
            }
            Request::Node { node, request: NodeRequest::Remove { force: false } } => {
                data::check_removal(self.proposed_copies(), *node)?;
            }
            // Only their results are checked.
            Request::Delete { .. }
            | Request::Undo { .. }
            | Request::UndoRelease { .. }
            | Request::Restart { .. }
            | Request::Pause { .. }
            | Request::Promote { .. }
            | Request::Abort { .. }
            | Request::Maintenance { .. }
            | Request::Instruct { .. }
            | Request::Routing(_)
            | Request::PutOutbox(_)
            | Request::Record(_)
            | Request::Run { .. }
            | Request::Rebalance(_)
            | Request::Node { .. }
            | Request::Configure { .. }
            | Request::SetReplicaRange { .. } => {}
        }
        Ok(())
    }

    /// Returns all refusals of a change that leads to the state `after`.
    pub(crate) fn check_result(&self, change: &Change, after: &State) -> Result<(), RequestError> {
        let (before, declared) = (self.proposed_state(), &change.declared);
        let states = (before, after);
        let keys = change.objects.iter().map(|(key, _)| key);
        let services = keys.clone().filter_map(ObjectKey::as_service);
        let changed = change.objects.iter().filter(|(_, command)| command.is_some()).map(|(key, _)| key);
        let has_sets = declared.iter().any(|key| matches!(key, ObjectKey::ValueSet(_)));
        let too_large = has_sets.then(|| exceeded_limit(before.value_sets(), after.value_sets())).flatten();
        // The leader deletes these later, on behalf of the user.
        let atomic = change.release.iter().flat_map(|options| &options.atomic);
        let pruned = Vec::from_iter(atomic.flat_map(model::Atomic::pruned));
        let voters = self.consensus.status().membership.voters.len();
        let results = [
            self.check_grants_of_deletion(&pruned).map_err(RequestError::from),
            self.check_grants(states, changed.clone()).map_err(RequestError::from),
            services.clone().try_for_each(|service| specs::check(states, service)),
            // Services that only get new values keep their dependencies, which may have been deleted since.
            dependencies::check(after, declared.iter().filter_map(ObjectKey::as_service))
                .map_err(RequestError::Dependency),
            declared
                .iter()
                .filter_map(ObjectKey::as_service)
                .try_for_each(|service| failover::check(states, service, voters)),
            routes::check(states, keys.clone()),
            declared
                .iter()
                .filter_map(ObjectKey::as_service)
                .try_for_each(|key| previews::check_logins(after, key)),
            self.check_route_secrets(states, change),
            declared.iter().try_for_each(|key| self.check_logs(states, key)),
            services.clone().try_for_each(|service| check_remaining(self.proposed_copies(), after, service)),
            self.check_downgrades(change, after),
            sharing::check_sharing(states, services),
            limits::check(states, keys.map(ObjectKey::namespace).chain(&change.grows)),
            platforms::check_global(states, declared),
            too_large.map_or(Ok(()), |error| Err(RequestError::Values(vec![error]))),
        ];
        let mut refusals: Vec<RequestError> = results.into_iter().filter_map(Result::err).collect();
        match refusals.len() {
            0 if change.is_dry_run => Ok(()),
            0 => Ok(self.check_protected_settings(states, changed)?),
            1 => Err(refusals.remove(0)),
            _ => Err(RequestError::Several(refusals)),
        }
    }
}
