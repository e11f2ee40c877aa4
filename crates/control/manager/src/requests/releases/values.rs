//! The configs and secrets in the undo of a release: its own changes return, and later ones stay.

use std::collections::BTreeSet;

use model::{
    LastRelease, ObjectKey, Release, ReplicaTemplate, Revision, RevisionNumber, RevisionStatus, Service,
    Timestamp, ValueRef, ValueSet, ValueSetKey, ValueSetKind,
};
use store::{Command, PutValueSet, State};

use crate::{
    RequestError,
    requests::{
        ObjectChange,
        value_sets::{DeclaredSets, Scope},
    },
};

/// One service on its way back to the revision `earlier`.
pub(super) struct Return<'a> {
    pub(super) state: &'a State,
    pub(super) service: &'a Service,
    pub(super) record: &'a LastRelease,
    pub(super) earlier: &'a Revision,
    /// The entries of the history that are taken back. Empty if it has none of them.
    pub(super) entries: &'a [&'a Release],
}

impl Return<'_> {
    /// `false` if the service is back already.
    pub(super) fn changes_service(&self) -> bool {
        self.service.revision != self.earlier.number || self.record.from == Some(self.record.to)
    }

    /// Returns the changes of the sets that still have the values which the release gave to the service.
    pub(super) fn earlier_values(&self, at: Timestamp) -> Vec<ObjectChange> {
        let is_listed = |set: &ValueSet| {
            let mut listed = self.entries.iter().flat_map(|entry| &entry.value_sets);
            self.entries.is_empty() || listed.any(|values| values.set == set.key)
        };
        // The undo of a later change may have passed over this one. A user's new config would have blocked the way.
        let is_from_undo = |set: &ValueSet| {
            let current = self.service.revision;
            set.key.kind == ValueSetKind::Config && current < self.record.to && self.uses(current, set)
        };
        let is_own = |set: &ValueSet| self.was_released(set) || is_from_undo(set);
        let own = self.changed_sets().filter(|(_, set)| self.is_newer(set) && is_listed(set) && is_own(set));
        let changes = own.filter_map(|(old, set)| {
            let ValueSet { key, labels, annotations, .. } = set.clone();
            let put = PutValueSet {
                key: key.clone(),
                labels,
                annotations,
                content: old.content?,
                values: None,
                at,
            };
            Some((ObjectKey::ValueSet(key), Some(Command::PutValueSet(put))))
        });
        changes.collect()
    }

    /// Returns the earlier template with the values that users have set since, such as a rotated password. A secret from
    /// before the release counts too if the release has worked with it, or has interrupted its rollout.
    pub(super) fn template(
        &self,
        restored: &BTreeSet<&ValueSetKey>,
    ) -> Result<ReplicaTemplate, RequestError> {
        let has_worked = self.released().is_some_and(|revision| revision.status == RevisionStatus::Stable);
        let replaced = self.record.from.and_then(|from| self.state.revision(&self.service.key, from));
        let untried = replaced.filter(|revision| revision.status == RevisionStatus::Untried);
        let stays = |set: &ValueSet| {
            let was_in_use =
                has_worked && self.was_released(set) || untried.is_some_and(|it| self.uses(it.number, set));
            self.is_newer(set) || set.key.kind == ValueSetKind::Secret && was_in_use
        };
        let later =
            self.changed_sets().map(|(_, set)| set).filter(|set| stays(set) && !restored.contains(&set.key));
        let sets = DeclaredSets::current(self.state, later.map(|set| set.key.clone()));
        let mut template = (*self.earlier.template).clone();
        let errors = sets.resolve(self.state, &self.service.key, &mut template, Scope::Declared);
        if errors.is_empty() { Ok(template) } else { Err(RequestError::Values(errors)) }
    }

    /// Iterates over the uses in the earlier revision whose sets have other values now.
    fn changed_sets(&self) -> impl Iterator<Item = (&ValueRef, &ValueSet)> {
        self.earlier.template.value_refs().filter_map(|old| {
            let set = self.state.value_sets().get(&old.set(&self.service.key.namespace))?;
            (old.content != Some(set.content)).then_some((old, &**set))
        })
    }

    /// Whether a set was written by the release or later. The number of a release is the index of its first entry.
    fn is_newer(&self, set: &ValueSet) -> bool {
        self.entries
            .iter()
            .map(|entry| entry.number)
            .chain([self.record.number])
            .any(|first| set.version.0 >= first)
    }

    fn was_released(&self, set: &ValueSet) -> bool {
        self.uses(self.record.to, set)
    }

    fn uses(&self, number: RevisionNumber, set: &ValueSet) -> bool {
        let revision = self.state.revision(&self.service.key, number);
        revision.is_some_and(|it| it.template.value_refs().any(|used| used.content == Some(set.content)))
    }

    fn released(&self) -> Option<&Revision> {
        self.state.revision(&self.service.key, self.record.to).map(|revision| &**revision)
    }
}
