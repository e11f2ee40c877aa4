//! Takes back everything that one entry of the history has changed in a namespace. Start at [`Manager::undo_release`].
//!
//! A service no longer belongs to a release if a later change is in effect ([`Service::way_back`]). Jobs return without a
//! run, and scripts stay, because both have done their work. The records remain, so a repetition changes nothing.
//!
//! A service whose older image must not get its database keeps its revision and its configs, and the others return. A
//! user's undo is refused instead if it would miss its purpose.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use model::{
    ChangeInHistory, Downgrades, FailureKind, LastRelease, ObjectKey, Release, ReleaseFailure, ReleaseState,
    ReleasedService, ReplicaTemplate, Revision, RevisionStatus, Service, ServiceKey, ServiceSpec, Timestamp,
    UpdatePolicy, listing::first_few,
};
use store::{Apply, Command, Rejected};

use super::values::Return;
use crate::{Codec, DataError, Manager, RequestError, UndoOptions, requests::Change};

/// The services that return, and the terms of that.
struct Undo<'a> {
    /// The number that messages name.
    number: u64,
    services: Vec<(&'a Service, &'a LastRelease)>,
    /// The release that the leader takes back. `None` if a user does.
    failed: Option<&'a Release>,
    /// Whether services that the release has created may be deleted.
    deletes: bool,
    downgrades: Downgrades,
}

impl<C: Codec> Manager<C> {
    pub(crate) fn undo_release(
        &self,
        at: Timestamp,
        named: &ServiceKey,
        options: UndoOptions,
    ) -> Result<Change, RequestError> {
        let state = self.proposed_state();
        let history = Vec::from_iter(state.history().map(Arc::as_ref));
        let way = self.kept_service(named)?.way_back(&history);
        let found =
            way.iter().find(|it| options.number.map_or(it.is_default(), |number| it.has_number(number)));
        let Some(&found) = found else {
            let last = way.iter().find(|it| it.is_default());
            let why = last.map_or("no other is recorded for it".to_owned(), |it| {
                format!("its last one is {}", it.number())
            });
            return Err(RequestError::Invalid(format!(
                "this release of {named} cannot be taken back, because {why}; `wharf rollout undo {named} --to N` returns one service"
            )));
        };
        let has_result = |it: &&Release| {
            matches!(it.state, ReleaseState::Succeeded | ReleaseState::Failed | ReleaseState::Stuck)
        };
        if let Some(ended) = found.entry.filter(has_result).filter(|_| options.aborts) {
            return Err(RequestError::Invalid(format!(
                "release {} has ended; `wharf rollout undo --release` takes it back",
                ended.number
            )));
        }
        let belongs = |service: &Service, change: &ChangeInHistory<'_>| {
            let was_left = change.is_back()
                && ![change.record.from, Some(change.record.to)].contains(&Some(service.revision));
            !was_left && (change.has_number(found.number()) || change.has_number(found.record.number))
        };
        let services = state.services_in(&named.namespace).filter_map(|service| {
            Some((&**service, service.way_back(&history).into_iter().find(|it| belongs(service, it))?.record))
        });
        let (deletes, downgrades) = (options.number.is_some(), options.downgrades.clone());
        let undo =
            Undo { number: found.number(), services: services.collect(), failed: None, deletes, downgrades };
        let mut change = Change { is_dry_run: options.is_dry_run, ..self.return_change(at, undo)? };
        let Some(mut entry) = found.entry.filter(|it| !it.state.is_back()).cloned() else {
            return Ok(change);
        };
        // A release in several namespaces is back with the last of them.
        entry.undone_in.insert(named.namespace.clone());
        let remains = |part: &ReleasedService| {
            !entry.is_back_in(&part.key.namespace) && self.kept_service(&part.key).is_ok()
        };
        if entry.changes().any(remains) {
            change.commands.push(Command::PutRelease(entry));
        } else {
            entry.undone_in.clear();
            // A user's undo keeps all data.
            entry.services.iter_mut().for_each(|part| part.new_volumes.clear());
            // This state holds the rollouts until all commands are in the log, and lets a new leader finish the undo.
            change.precede_with(Command::PutRelease(entry.with_state(ReleaseState::Failing, at)));
            change.commands.push(Command::PutRelease(after_undo(&entry, named, &options, at)));
        }
        Ok(change)
    }

    /// Returns the change that takes back a failed release in those of its services that still belong to it.
    pub(super) fn take_back_change(&self, at: Timestamp, release: &Release) -> Result<Change, RequestError> {
        let services = self.own_changes(release);
        self.return_change(
            at,
            Undo {
                number: release.number,
                services,
                failed: Some(release),
                deletes: true,
                downgrades: Downgrades::default(),
            },
        )
    }

    /// Returns the services that an open release has changed itself. A retry belongs to the first attempt.
    pub(super) fn own_changes<'a>(&'a self, release: &Release) -> Vec<(&'a Service, &'a LastRelease)> {
        let state = self.proposed_state();
        let history = Vec::from_iter(state.history().map(Arc::as_ref));
        let is_own = |record: &&LastRelease| {
            record.number == release.number || release.absorbed.contains(&record.number)
        };
        let services = release.changes().filter_map(|part| state.service(&part.key));
        let own = |service: &'a Arc<Service>| {
            Some((&**service, service.way_back(&history).into_iter().map(|it| it.record).find(is_own)?))
        };
        services.filter_map(own).collect()
    }

    fn return_change(&self, at: Timestamp, mut undo: Undo<'_>) -> Result<Change, RequestError> {
        let state = self.proposed_state();
        undo.services.retain(|(service, _)| service.deleting_since.is_none());
        let stored = undo
            .services
            .iter()
            .map(|(_, record)| record.number)
            .chain([undo.number])
            .filter_map(|it| state.release(it));
        let numbers =
            BTreeSet::from_iter(stored.flat_map(|entry| entry.absorbed.iter().chain([&entry.number])));
        let entries =
            Vec::from_iter(numbers.into_iter().filter_map(|number| state.release(*number)).map(Arc::as_ref));
        let (mut created, mut returns, mut kept) = (Vec::new(), Vec::new(), Vec::new());
        for &(service, record) in &undo.services {
            match self.revision_to_return_to(&undo, service, record)? {
                earlier if self.has_to_stay(at, &undo, (service, record), earlier) => kept.push(service),
                Some(earlier) => returns.push(Return { state, service, record, earlier, entries: &entries }),
                None => created.extend(record.from.is_none().then(|| service.key.clone())),
            }
        }
        let needed = BTreeSet::from_iter(kept.iter().flat_map(|it| state.all_dependencies(it).into_keys()));
        let needed = Vec::from_iter(created.extract_if(.., |key| needed.contains(key)));
        if undo.failed.is_none() {
            let has_effect = !created.is_empty() || returns.iter().any(Return::changes_service);
            self.check_purpose(&undo, &kept, has_effect)?;
        }
        if !undo.deletes && !created.is_empty() {
            return Err(RequestError::Invalid(format!(
                "taking back this release deletes what it has created: {}; confirm that with --release={}",
                first_few(created.into_iter().map(ObjectKey::Service), 5),
                undo.number
            )));
        }
        let sets = BTreeMap::from_iter(returns.iter().flat_map(|it| it.earlier_values(at)));
        let restored = BTreeSet::from_iter(
            sets.keys().filter_map(|key| if let ObjectKey::ValueSet(set) = key { Some(set) } else { None }),
        );
        returns.retain(|it| !it.service.stays_as_script(it.earlier));
        let delete =
            |key: ServiceKey| (ObjectKey::Service(key.clone()), Some(Command::Delete { service: key, at }));
        let mut change = Change {
            is_undo: true,
            kept: kept.iter().map(|service| service.key.clone()).chain(needed).collect(),
            ..Change::of_objects(created.into_iter().map(delete).chain(sets.clone()))
        };
        for one in &returns {
            self.check_undo(one.service.key.clone(), one.earlier.number)?;
            change.commands.extend(self.return_commands(at, one, one.template(&restored)?));
            change
                .objects
                .push((ObjectKey::Service(one.service.key.clone()), Some(change.commands.len() - 1)));
        }
        Ok(change)
    }

    /// Returns the revision before the release, or the last stable one before that if it had failed. `None` for a new
    /// service, and for one that the leader has to leave as it is.
    fn revision_to_return_to(
        &self,
        undo: &Undo<'_>,
        service: &Service,
        record: &LastRelease,
    ) -> Result<Option<&Revision>, RequestError> {
        let (state, key) = (self.proposed_state(), &service.key);
        let Some(from) = record.from else { return Ok(None) };
        let missing =
            || RequestError::Rejected(vec![Rejected::NoRevision { service: key.clone(), revision: from }]);
        let before = state.revision(key, from).ok_or_else(missing)?;
        let is_unfit = match before.status {
            RevisionStatus::Stable => false,
            // An undo runs no migration, and that of this revision may never have succeeded.
            RevisionStatus::Untried => !before.template.pre_deploy.is_empty(),
            RevisionStatus::Failed { .. } => true,
        };
        if from == service.revision || service.spec.is_job() || !is_unfit {
            return Ok(Some(before));
        }
        match Revision::last_stable(state.revisions(key).filter(|it| it.number < from).map(Arc::as_ref)) {
            None if undo.failed.is_none() => Err(RequestError::Invalid(format!(
                "neither revision {from} of {key} nor an earlier one has worked, so nothing was taken back; \
                 `wharf rollout undo {key} --to {from}` starts it all the same"
            ))),
            stable => Ok(stable.and_then(|number| state.revision(key, number)).map(Arc::as_ref)),
        }
    }

    /// Whether the newer image may have changed a database, or may be upgrading it. The leader interrupts the start of an
    /// unchanged image, unless that start is the failure.
    fn has_to_stay(
        &self,
        at: Timestamp,
        undo: &Undo<'_>,
        (service, record): (&Service, &LastRelease),
        earlier: Option<&Revision>,
    ) -> bool {
        let is_bystander =
            undo.failed.is_some_and(|it| it.failures().all(|(part, _)| part.key != service.key));
        let may_interrupt = is_bystander && !self.has_started_on_data(service, record, at);
        let has_newer_data = earlier.is_some_and(|earlier| {
            !service.stays_as_script(earlier) && self.proposed_copies().newer_data(service, earlier).is_some()
        });
        (has_newer_data || !may_interrupt && self.may_be_upgrading(service, record, at))
            && !self.may_downgrade(&undo.downgrades, service)
    }

    /// Refuses an undo that would leave a failed service as it is, or everything. Without any consent to downgrades, a
    /// site must not stay either.
    fn check_purpose(
        &self,
        undo: &Undo<'_>,
        kept: &[&Service],
        has_effect: bool,
    ) -> Result<(), RequestError> {
        let has_consent = undo.downgrades != Downgrades::default();
        let state = self.proposed_state();
        let mut meant = kept.to_vec();
        meant.retain(|service| state.has_failed(service) || !has_consent && state.is_site(service));
        let meant = if meant.is_empty() && !has_effect { kept } else { &meant };
        let meant = Vec::from_iter(meant.iter().map(|service| service.key.clone()));
        if meant.is_empty() { Ok(()) } else { Err(DataError::NeedsDowngrade(meant).into()) }
    }

    /// The undo comes first, because an apply of the earlier template would have stages and a migration.
    fn return_commands(&self, at: Timestamp, one: &Return<'_>, template: ReplicaTemplate) -> Vec<Command> {
        let Return { service, record, earlier, .. } = one;
        let undo = Command::Undo {
            service: service.key.clone(),
            to: earlier.number,
            with_secrets: None,
            skips_run: service.spec.is_job(),
            author: self.author(),
            at,
        };
        let change = Apply {
            keeps_exposure: earlier.exposure.is_some(),
            ..self.template_change(at, service, template.clone())
        };
        let was_scaled = record.replicas.is_some_and(|released| released != service.spec.replicas)
            || service.scaled.as_ref().is_some_and(|scaled| scaled.replicas == 0);
        let keeps_number = |old: &ServiceSpec| was_scaled && old.scale.is_none();
        let apply = match &record.replaced {
            Some(old) => Some(Apply {
                labels: old.labels.clone(),
                annotations: old.annotations.clone(),
                spec: ServiceSpec {
                    replicas: if keeps_number(&old.spec) { service.replicas() } else { old.spec.replicas },
                    update: update_policy(&old.spec.update, service, record),
                    ..old.spec.with_template(template)
                },
                schedule_from: old.spec.schedule().map(|_| self.clock.wall()),
                ..change
            }),
            None => (template != *earlier.template).then_some(change),
        };
        [undo].into_iter().chain(apply.map(Command::Apply)).collect()
    }
}

/// Returns the earlier policy, with the downgrades on which the return from a new revision relies.
fn update_policy(earlier: &UpdatePolicy, service: &Service, record: &LastRelease) -> UpdatePolicy {
    let mut policy = earlier.clone();
    if record.from != Some(record.to) {
        let allowed = service.spec.update.allow_downgrade.iter();
        policy.allow_downgrade.extend(allowed.filter(|it| !earlier.allow_downgrade.contains(it)).cloned());
    }
    policy
}

/// Returns the entry of the history after a user has taken it back.
fn after_undo(entry: &Release, named: &ServiceKey, options: &UndoOptions, at: Timestamp) -> Release {
    let state = if options.aborts { ReleaseState::TakingBack } else { ReleaseState::Undone };
    let mut next = Release { remark: None, ..entry.with_state(state, at) };
    if let Some(part) = next.services.iter_mut().find(|part| part.key == *named).filter(|_| options.aborts) {
        let reason = "was aborted by a user".to_owned();
        part.failure.get_or_insert(ReleaseFailure { kind: FailureKind::RolledBack, reason });
    }
    next
}
