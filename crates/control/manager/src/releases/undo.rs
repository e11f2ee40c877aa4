//! Takes back everything that one apply has changed in a namespace. Start at [`Manager::undo_release`].
//!
//! Services that a later apply has changed no longer belong to the release. Jobs return without a run, and scripts stay,
//! because both have done their work. The records remain, so a repetition changes nothing.

use std::{collections::BTreeMap, sync::Arc};

use model::{
    Desired, LastRelease, ObjectKey, Release, ReleaseState, Replica, ReplicaTemplate, Revision,
    RevisionStatus, Service, ServiceKey, Timestamp, ValueSet, listing::first_few,
};
use store::{Apply, Command, PutValueSet, Rejected, State};

use crate::{
    Codec, Manager, RequestError,
    requests::{Change, ObjectChange},
    value_sets::{DeclaredSets, Scope},
};

/// The effects of an undo that a user has to accept.
#[derive(Clone, Copy)]
pub(super) struct Consent {
    /// Services that the release has created are deleted.
    pub(super) deletes: bool,
    /// Older images start on data that newer ones have written.
    pub(super) downgrades: bool,
}

impl<C: Codec> Manager<C> {
    pub(crate) fn undo_release(
        &self,
        at: Timestamp,
        named: &ServiceKey,
        number: Option<u64>,
        downgrades: bool,
    ) -> Result<Change, RequestError> {
        let state = self.proposed_state();
        let last = self.kept_service(named)?.last_release.as_ref().map(|release| release.number);
        let owner = last.map(|last| {
            let absorbing =
                state.releases().rfind(|it| it.absorbed.contains(&last) && it.service(named).is_some());
            absorbing.map_or(last, |release| release.number)
        });
        let Some(found) = owner.filter(|owner| number.is_none() || number == Some(*owner) || number == last)
        else {
            let why =
                owner.map_or("none is recorded for it".to_owned(), |last| format!("its last one is {last}"));
            return Err(RequestError::Invalid(format!(
                "this release of {named} cannot be taken back, because {why}; `wharf rollout undo {named} --to N` returns one service"
            )));
        };
        let consent = Consent { deletes: number.is_some(), downgrades };
        let mut change = self.return_change(at, state.services_in(&named.namespace), found, consent)?;
        let is_whole = |it: &&Arc<Release>| it.changes().all(|part| part.key.namespace == named.namespace);
        if let Some(stored) =
            state.release(found).filter(is_whole).filter(|it| it.state != ReleaseState::TakenBack)
        {
            let undone = Release { remark: None, ..stored.with_state(ReleaseState::Undone, at) };
            change.commands.push(Command::PutRelease(undone));
        }
        Ok(change)
    }

    /// Returns the change that takes back a release in those of the services that still belong to it.
    pub(super) fn return_change<'a>(
        &self,
        at: Timestamp,
        services: impl Iterator<Item = &'a Arc<Service>>,
        number: u64,
        Consent { deletes, downgrades }: Consent,
    ) -> Result<Change, RequestError> {
        let state = self.proposed_state();
        let stored = state.release(number);
        let first = stored.and_then(|release| release.absorbed.first().copied()).unwrap_or(number);
        let (mut deletions, mut sets, mut returns, mut downgraded) =
            (Vec::new(), BTreeMap::new(), Vec::new(), Vec::new());
        for service in services.filter(|it| it.deleting_since.is_none()) {
            let absorbs = |last| {
                stored.is_some_and(|it| it.absorbed.contains(&last) && it.service(&service.key).is_some())
            };
            let Some(release) =
                service.last_release.as_ref().filter(|it| it.number == number || absorbs(it.number))
            else {
                continue;
            };
            let key = service.key.clone();
            let is_upgrading = |replica: &Arc<Replica>| self.observed.may_be_upgrading(state, replica, at);
            if !downgrades
                && release.from != Some(service.revision)
                && state.replicas_of(&key).any(is_upgrading)
            {
                return Err(RequestError::VolumeInUse(format!(
                    "{key} runs and may be upgrading its data, so nothing was taken back; its rollout continues when it \
                     is ready, or `wharf rollout undo {key} --release={number} --downgrade` ends it"
                )));
            }
            let Some(from) = release.from else {
                deletions.push((ObjectKey::Service(key.clone()), Some(Command::Delete { service: key, at })));
                continue;
            };
            let missing = || {
                RequestError::Rejected(vec![Rejected::NoRevision { service: key.clone(), revision: from }])
            };
            let earlier = state.revision(&key, from).ok_or_else(missing)?;
            sets.extend(earlier_values(state, service, (first, release), earlier, at));
            if from == service.revision || !service.was_script(earlier) && service.spent_slots().is_empty() {
                self.check_undo(key.clone(), from)?;
                downgraded.extend(
                    (!downgrades && has_newer_data(state, service, earlier)).then(|| key.to_string()),
                );
                returns.push((key, self.return_commands(at, service, release, earlier)));
            }
        }
        if !deletes && !deletions.is_empty() {
            let created = first_few(deletions.iter().map(|(key, _)| key), 5);
            return Err(RequestError::Invalid(format!(
                "taking back this release deletes what it has created: {created}; confirm that with --release={number}"
            )));
        }
        if let Some(named) = downgraded.first() {
            return Err(RequestError::VolumeInUse(format!(
                "the older image of {} would start on data that the newer one may have changed, so nothing was taken back; \
                 if it can read that data, run `wharf rollout undo {named} --release={number} --downgrade`",
                downgraded.join(", ")
            )));
        }
        let mut change = Change::of_objects(deletions.into_iter().chain(sets));
        for (key, commands) in returns {
            change.commands.extend(commands);
            change.objects.push((ObjectKey::Service(key), Some(change.commands.len() - 1)));
        }
        Ok(change)
    }

    /// The undo comes first, because an apply of the earlier template would have stages and a migration.
    fn return_commands(
        &self,
        at: Timestamp,
        service: &Service,
        release: &LastRelease,
        earlier: &Revision,
    ) -> Vec<Command> {
        let undo = Command::Undo {
            service: service.key.clone(),
            to: earlier.number,
            skips_run: service.spec.is_job(),
            author: self.author(),
            at,
        };
        let template = with_later_values(self.proposed_state(), service, release, earlier);
        let change = self.template_change(at, service, template.clone());
        let apply = match &release.replaced {
            Some(old) => Some(Apply {
                labels: old.labels.clone(),
                annotations: old.annotations.clone(),
                spec: old.spec.with_template(template),
                schedule_from: old.spec.schedule().map(|_| self.clock.wall()),
                stays_stopped: false,
                keeps_exposure: earlier.exposure.is_some(),
                ..change
            }),
            None => (template != *earlier.template).then_some(change),
        };
        [undo].into_iter().chain(apply.map(Command::Apply)).collect()
    }
}

/// Returns the earlier template with the values that users have set during the release, such as a rotated password.
fn with_later_values(
    state: &State,
    service: &Service,
    release: &LastRelease,
    earlier: &Revision,
) -> ReplicaTemplate {
    let released =
        state.revision(&service.key, release.to).into_iter().flat_map(|it| it.template.value_refs());
    let changed = released.filter_map(|used| {
        let set = state.value_sets().get(&used.set(&service.key.namespace))?;
        (set.version.0 > release.number && used.content != Some(set.content)).then(|| set.key.clone())
    });
    let mut template = (*earlier.template).clone();
    let errors =
        DeclaredSets::current(state, changed).resolve(state, &service.key, &mut template, Scope::Declared);
    if errors.is_empty() { template } else { (*earlier.template).clone() }
}

/// Returns the changes of the configs and secrets that still have the values which the release gave to a service.
/// `first` is the index of its first entry in the log, or of that of a release which it has absorbed.
fn earlier_values(
    state: &State,
    service: &Service,
    (first, release): (u64, &LastRelease),
    earlier: &Revision,
    at: Timestamp,
) -> Vec<ObjectChange> {
    let Some(released) = state.revision(&service.key, release.to) else { return Vec::new() };
    let changes = earlier.template.value_refs().filter_map(|old| {
        let ValueSet { key, labels, annotations, content: current, version, .. } =
            ValueSet::clone(state.value_sets().get(&old.set(&service.key.namespace))?);
        let content = old.content.filter(|old| {
            version.0 >= first
                && *old != current
                && released.template.value_refs().any(|new| new.content == Some(current))
        })?;
        let put = PutValueSet { key: key.clone(), labels, annotations, content, values: None, at };
        Some((ObjectKey::ValueSet(key), Some(Command::PutValueSet(put))))
    });
    changes.collect()
}

/// Whether the present revision has started a container with data that had another image in the earlier one.
fn has_newer_data(state: &State, service: &Service, earlier: &Revision) -> bool {
    let Some(present) = state.revision(&service.key, service.revision).filter(|_| !service.spec.is_job())
    else {
        return false;
    };
    let has_started = present.status != RevisionStatus::Untried
        || state
            .replicas_of(&service.key)
            .any(|it| it.revision == present.number && it.node.is_some() && it.desired != Desired::Prepared);
    has_started && service.spec.update.upgraded_mounts(&present.template, &earlier.template).next().is_some()
}
