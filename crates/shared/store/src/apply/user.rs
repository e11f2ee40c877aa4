//! Commands of users: apply, undo, delete, and instructions.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use model::{
    Author, AwaitedRun, Baseline, Deploy, EventKind, Generation, Instruction, LastRelease, NodeId, Operation,
    ReplacedSettings, ReplicaTemplate, Revision, RevisionHash, RevisionNumber, RevisionStatus, Rollout,
    RolloutPhase, Runs, Service, ServiceKey, ServiceSpec, Timestamp, ValueRef,
};

use super::{
    Changes, Outcome, Rejected,
    scaling::within_range,
    stages::{Stages, baseline},
};
use crate::{Apply, State, earlier::Rule};

impl State {
    pub(super) fn apply_service(&mut self, apply: Apply) -> Result<(Outcome, Changes), Rejected> {
        let (key, at, stays_stopped) = (apply.service.clone(), apply.at, apply.stays_stopped);
        let (outcome, mut changes) = self.put_spec(apply)?;
        let has_new_replicas =
            matches!(outcome, Outcome::Created { .. } | Outcome::Changed { rollout: true, .. });
        let last = self
            .services
            .get(&key)
            .filter(|service| !service.spec.is_job())
            .map(|service| service.instruction);
        if let Some(last) = last.filter(|_| stays_stopped && has_new_replicas) {
            self.instruct(&key, Instruction::of(Operation::Stop).after(last, at), at, &mut changes);
        }
        Ok((outcome, changes))
    }

    fn put_spec(&mut self, apply: Apply) -> Result<(Outcome, Changes), Rejected> {
        let apply = Apply { spec: self.with_written(&apply.service.namespace, apply.spec), ..apply };
        let existing = self.services.get(&apply.service).cloned();
        self.check_expected(&apply, existing.as_deref())?;
        self.check_ports(&apply.service, &apply.spec)?;
        self.check_volumes(&apply.service, &apply.spec)?;
        let Some(service) = existing else {
            self.record_deployed_images(&apply.service, &apply.spec, &apply.annotations, apply.at);
            return Ok(self.create_service(apply));
        };
        if service.deleting_since.is_some() {
            return Err(Rejected::Deleting(apply.service));
        }
        let (is, wanted) = (service.spec.mode.noun(), apply.spec.mode.noun());
        if is != wanted {
            return Err(Rejected::OtherMode { service: apply.service, is, wanted });
        }
        let learned = self.learn_platforms(&service, &apply);
        let (has_learned, service) = (learned.is_some(), learned.unwrap_or(service));
        let runs = self.revision(&service.key, service.revision).map(|revision| revision.hash);
        let same_template = runs == Some(apply.hash);
        // A user who declares the running template with looser guards means them.
        let drops_guards = !apply.keeps_exposure && self.holds_guards(&service);
        let kept = self.kept_exposure(&service).cloned();
        let same_spec = same_template && !drops_guards && self.is_same_spec(&service.spec, &apply.spec);
        // New values of a config or secret alone start no stopped service.
        let is_deploy = apply.release.is_some()
            || apply.spec.template.restart_nonce > service.spec.template.restart_nonce;
        let resumes = is_deploy && !apply.stays_stopped && service.halt().is_some();
        // After `wharf scale` to 0, only a deploy returns to the range.
        let stays_off = service.is_scaled_to_zero() && (apply.release.is_none() || apply.stays_stopped);
        let scaled = within_range(Some(&service), &apply.spec);
        let off = || {
            service
                .scaled
                .clone()
                .unwrap_or(model::Scaled { replicas: 0, reason: "`wharf scale`".to_owned() })
        };
        let scaled = scaled.map(|new| if stays_off { off() } else { new });
        let restarts = resumes || scaled != service.scaled;
        let is_same = same_spec && service.labels == apply.labels && service.annotations == apply.annotations;
        // Applying the same manifest retries a failed rollout, because the cause may be outside of the manifest.
        let is_paused = matches!(service.rollout.phase, RolloutPhase::Paused { .. });
        let keeps_run = same_template
            && apply.release.is_some()
            && service.awaits_unknown_run()
            && apply.spec.mode == service.spec.mode;
        let is_retried =
            is_same && (restarts || is_paused && !keeps_run && self.follows(Rule::RetryPausedRollouts));
        if is_same && !is_retried && has_learned {
            let changed = Outcome::Changed { revision: service.revision, rollout: false };
            return Ok((changed, Changes::of_service(&service.key)));
        }
        if is_same && !is_retried {
            return Ok((Outcome::Unchanged { revision: service.revision }, Changes::default()));
        }
        let change = match is_retried {
            true if restarts => "deployed again".to_owned(),
            true if self.follows(Rule::CallRetriesContinued) => "the paused rollout continues".to_owned(),
            true => "the failed rollout is tried again".to_owned(),
            false => describe_change(&service.spec, &apply.spec, same_template),
        };
        let key = apply.service.clone();
        self.record_deployed_images(&key, &apply.spec, &apply.annotations, apply.at);
        let generation = service.generation.next();
        let template = apply.spec.template.to_arc();
        let revision = self.find_or_add_revision(&key, apply.hash, template, generation, apply.at);
        let last_release = self.last_release_after(&service, &apply, revision);
        let replaced_exposure = self.replaced_exposure(&service, &apply);
        if revision != service.revision {
            self.record_deploy(&key, revision, apply.author, apply.at);
            self.remember_exposure(&service, apply.release);
        }
        self.set_exposure(&key, revision, kept.filter(|_| apply.keeps_exposure));
        self.record_service_event(apply.at, &key, EventKind::Applied { change, slot: None });
        let mut next = Service { scaled, last_release, replaced_exposure, ..Service::clone(&service) };
        next.labels = apply.labels;
        next.annotations = apply.annotations;
        let schedules = service.spec.schedule().zip(apply.spec.schedule());
        if !schedules.is_some_and(|(old, new)| old.has_same_times(new)) {
            // Never earlier than before, so that no time runs twice if the leader's clock is behind.
            next.runs.scheduled_until =
                next.runs.scheduled_until.max(apply.schedule_from.unwrap_or_default());
        }
        // The leader returns to an older image with newer secrets. That image must not migrate the newer data.
        let is_return = apply.release.is_none() && self.is_being_taken_back(&key);
        // If its own migration has never succeeded, it still needs that.
        let lacks_run = service.rollout.awaited_run.is_some() && self.follows(Rule::MigrateOnReturn);
        let is_migrated = is_return && !lacks_run || baseline(&service) == Some(revision);
        if !keeps_run {
            next.rollout.awaited_run = self.awaited_run(&service, &apply.spec).filter(|_| !is_migrated);
        }
        if apply.release.is_some()
            && !same_template
            && apply.spec.begins_with_run()
            && self.lost_script(&service).is_some()
        {
            next.rollout.awaited_run = Some(AwaitedRun::Due);
        }
        next.spec = apply.spec.into();
        next.advance_generation(revision);
        next.resumes |= resumes;
        let mut changes = self.stop_unreleased(&service, revision, apply.at);
        if next.spec.container_files != service.spec.container_files
            || next.spec.check_timing != service.spec.check_timing
            || next.spec.socketcall != service.spec.socketcall
        {
            changes.nodes.extend(self.nodes_with_replicas(&key));
        }
        let stages = if is_return || service.instruction.halts() { Stages::Skip } else { Stages::Follow };
        next.rollout.stage = self.next_stage(&next, revision, stages);
        self.start_rollout(next, revision, apply.at);
        let rollout = revision != service.revision;
        Ok((Outcome::Changed { revision, rollout }, changes))
    }

    /// A release that absorbs an unfinished one returns to where that one began.
    fn last_release_after(&self, old: &Service, apply: &Apply, to: RevisionNumber) -> Option<LastRelease> {
        let Some(new) = release(old, apply, to) else { return old.last_release.clone() };
        let is_absorbed = |last: &LastRelease| {
            self.release(new.number).is_some_and(|release| release.absorbed.contains(&last.number))
        };
        let (new, earlier) = match old.last_release.as_ref().filter(|last| is_absorbed(last)) {
            Some(last) => {
                let replaced = last.replaced.clone().or(new.replaced);
                (LastRelease { from: last.from, replaced, ..new }, last.earlier.as_deref())
            }
            None => (new, old.last_release.as_ref()),
        };
        if !self.follows(Rule::ChainHistory) {
            return Some(new);
        }
        let is_rotation = self.is_rotation(&old.key, &new);
        Some(LastRelease { replicas: Some(apply.spec.replicas), is_rotation, ..new }.after(earlier))
    }

    /// Gives the images of a service and its revisions the platforms that they have in an apply. This starts neither a
    /// rollout nor a run. Returns the service if its spec has changed.
    fn learn_platforms(&mut self, service: &Service, apply: &Apply) -> Option<Arc<Service>> {
        let (key, newer) = (&service.key, &apply.spec.template);
        let updated = self.revisions(key).filter_map(|revision| {
            let template = Arc::new(revision.template.with_platforms_of(newer)?);
            Some(Revision { template, ..Revision::clone(revision) })
        });
        for revision in updated.collect::<Vec<_>>() {
            self.add_revision(key, revision);
        }
        let template = service.spec.template.with_platforms_of(newer)?;
        let spec = ServiceSpec { template: template.into(), ..service.spec.to_inner() };
        let change = "the platforms of its images were looked up".to_owned();
        self.record_service_event(apply.at, key, EventKind::Applied { change, slot: None });
        self.put_service(Service { spec: spec.into(), version: self.version, ..service.clone() });
        self.services.get(key).cloned()
    }

    fn is_same_spec(&self, old: &ServiceSpec, new: &ServiceSpec) -> bool {
        if !self.follows(Rule::CompareImagePolicies) {
            return *new == ServiceSpec { image_policy: new.image_policy, ..old.clone() };
        }
        old == new
    }

    fn check_expected(&self, apply: &Apply, existing: Option<&Service>) -> Result<(), Rejected> {
        let is = existing.map(|service| service.version).unwrap_or_default();
        match apply.expects {
            Some(expected) if expected != is => {
                Err(Rejected::Conflict { service: apply.service.clone(), is, expected })
            }
            Some(_) | None => Ok(()),
        }
    }

    fn check_ports(&self, key: &ServiceKey, spec: &ServiceSpec) -> Result<(), Rejected> {
        let Some((protocol, port, by)) = self.taken_port(key, &spec.template) else { return Ok(()) };
        Err(Rejected::PortTaken { service: key.clone(), protocol, port, by: Some(by.clone()) })
    }

    fn check_volumes(&self, key: &ServiceKey, spec: &ServiceSpec) -> Result<(), Rejected> {
        match self.taken_volume(key, &spec.template) {
            Some((volume, by)) => Err(Rejected::VolumeTaken { service: key.clone(), volume, by }),
            None => Ok(()),
        }
    }

    fn create_service(&mut self, apply: Apply) -> (Outcome, Changes) {
        let key = apply.service;
        let generation = Generation(1);
        let template = apply.spec.template.to_arc();
        let revision = self.find_or_add_revision(&key, apply.hash, template, generation, apply.at);
        self.record_deploy(&key, revision, apply.author, apply.at);
        self.record_service_event(
            apply.at,
            &key,
            EventKind::Applied { change: "created".to_owned(), slot: None },
        );
        self.record_service_event(apply.at, &key, EventKind::RolloutStarted { from: None, to: revision });
        let virtual_address = match apply.spec.is_job() {
            true => None,
            false => self.take_virtual_address(&self.virtual_range(), &key),
        };
        let runs = Runs { scheduled_until: apply.schedule_from.unwrap_or_default(), ..Runs::default() };
        let mut service = Service {
            key: key.clone(),
            labels: apply.labels,
            annotations: apply.annotations,
            scaled: within_range(None, &apply.spec),
            spec: apply.spec.into(),
            generation,
            version: self.version,
            created_at: apply.at,
            revision,
            rollout: new_rollout(generation, None, revision, apply.at),
            deleting_since: None,
            virtual_address,
            runs,
            maintenance: None,
            instruction: Instruction::default(),
            resumes: false,
            scripts: None,
            replaced_exposure: None,
            killed: None,
            last_release: apply.release.map(|number| LastRelease {
                number,
                from: None,
                to: revision,
                replaced: None,
                replicas: None,
                is_rotation: false,
                earlier: None,
            }),
        };
        service.rollout.awaited_run = service.spec.begins_with_run().then_some(AwaitedRun::Due);
        self.put_service(service);
        (Outcome::Created { revision }, Changes::of_service(&key))
    }

    pub(super) fn undo(
        &mut self,
        key: ServiceKey,
        mut to: RevisionNumber,
        with_secrets: Option<(RevisionHash, Arc<ReplicaTemplate>)>,
        skips_run: bool,
        author: Option<Author>,
        at: Timestamp,
    ) -> Result<(Outcome, Changes), Rejected> {
        let service = self.services.get(&key).cloned().ok_or_else(|| Rejected::NoService(key.clone()))?;
        if service.deleting_since.is_some() {
            return Err(Rejected::Deleting(key));
        }
        let Some(revision) = self.revision(&key, to).cloned() else {
            return Err(Rejected::NoRevision { service: key, revision: to });
        };
        let mut next = Service::clone(&service);
        let template = with_secrets.as_ref().map_or(&revision.template, |(_, template)| template);
        let mut spec = service.spec.with_template((**template).clone());
        if !self.follows(Rule::AdaptSettingsToUndo) {
            spec = ServiceSpec { routes: spec.routes, template: spec.template, ..service.spec.to_inner() };
        }
        next.spec = spec.into();
        self.check_ports(&key, &next.spec)?;
        self.check_volumes(&key, &next.spec)?;
        if let Some((hash, template)) = with_secrets {
            to = self.find_or_add_revision(&key, hash, template, service.generation.next(), at);
            // It is the same program, which needs the same guards.
            self.set_exposure(&key, to, revision.exposure.clone());
        }
        if service.revision == to && service.spec.template == next.spec.template {
            return Ok((Outcome::Unchanged { revision: to }, Changes::default()));
        }
        if service.spec.predates_members(&revision.template) {
            self.return_to_single(&mut next, at);
        }
        self.record_deployed_images(&key, &next.spec, &next.annotations, at);
        next.advance_generation(to);
        next.resumes = service.instruction.halts();
        self.forget_outdated(&key);
        // The stored text leaves out the routes, as it did before `Rule::AdaptSettingsToUndo`.
        let adapted = ServiceSpec { routes: next.spec.routes.clone(), ..service.spec.to_inner() }
            .changed_settings(&next.spec);
        let change =
            adapted.fold(format!("undone to revision {to}"), |text, name| format!("{text}, {name} changed"));
        self.record_service_event(at, &key, EventKind::Applied { change, slot: None });
        if to != service.revision {
            self.record_deploy(&key, to, author, at);
            self.remember_exposure(&service, None);
        }
        // A revision that was rolled out has had its migration. A job has no effect but its runs.
        let is_migrated =
            revision.status == RevisionStatus::Stable && to != service.revision && !service.spec.is_job();
        next.rollout.awaited_run =
            self.awaited_run(&service, &next.spec).filter(|_| !is_migrated && !skips_run);
        let changes = self.stop_unreleased(&service, to, at);
        next.rollout.stage = self.next_stage(&next, to, Stages::Skip);
        self.start_rollout(next, to, at);
        Ok((Outcome::Changed { revision: to, rollout: service.revision != to }, changes))
    }

    pub(super) fn delete_service(
        &mut self,
        key: ServiceKey,
        at: Timestamp,
    ) -> Result<(Outcome, Changes), Rejected> {
        let service = self.services.get(&key).cloned().ok_or_else(|| Rejected::NoService(key.clone()))?;
        if service.deleting_since.is_none() {
            let version = self.version;
            self.record_service_event(at, &key, EventKind::Deleted);
            self.remember_exclusions(&key);
            self.put_service(Service { deleting_since: Some(at), version, ..Service::clone(&service) });
        }
        Ok((Outcome::Deleted, Changes::of_service(&key)))
    }

    pub(super) fn instruct(
        &mut self,
        key: &ServiceKey,
        instruction: Instruction,
        at: Timestamp,
        changes: &mut Changes,
    ) {
        let Some(service) = self.services.get(key) else { return };
        let was_halted = service.halt().is_some();
        let mut next = Service { instruction, resumes: false, ..Service::clone(service) };
        if let (Operation::Start | Operation::Restart, Some(runs)) =
            (instruction.operation, &mut next.scripts)
        {
            // A script whose replica is gone needs a new one.
            runs.slots
                .retain(|slot, _| self.replicas_of(key).any(|one| one.slot == *slot && one.fills_slot()));
        }
        let change = instruction.operation.to_string();
        self.record_service_event(at, key, EventKind::Applied { change, slot: instruction.slot });
        changes.nodes.extend(self.nodes_with_replicas(key));
        // A rollout that has completed while the service was halted has not shown whether its revision works.
        let is_untried =
            self.revision(key, next.revision).is_some_and(|target| target.status == RevisionStatus::Untried);
        if was_halted
            && !instruction.halts()
            && is_untried
            && matches!(next.rollout.phase, RolloutPhase::Completed { .. })
        {
            next.rollout = new_rollout(next.generation, next.rollout.from, next.revision, at);
        }
        self.put_service(next);
    }

    fn nodes_with_replicas(&self, key: &ServiceKey) -> Vec<NodeId> {
        self.replicas_of(key).filter_map(|replica| replica.node).collect()
    }

    /// Stores the changed service `next` with a rollout from its current revision to `to`. A rollout with the same
    /// target continues.
    pub(super) fn start_rollout(&mut self, mut next: Service, to: RevisionNumber, at: Timestamp) {
        let from = next.revision;
        if from == to && next.rollout.to == to && !next.rollout.phase.is_over() {
            return self.continue_rollout(next, at);
        }
        if from != to {
            self.record_service_event(at, &next.key, EventKind::RolloutStarted { from: Some(from), to });
        }
        // A retried rollout keeps the revision to which it can roll back.
        let is_paused = matches!(next.rollout.phase, RolloutPhase::Paused { .. });
        let from =
            if from == to && next.rollout.to == to && is_paused { next.rollout.from } else { Some(from) };
        next.revision = to;
        let (awaited_run, stage) = (next.rollout.awaited_run, next.rollout.stage);
        // A superseded canary is not the revision that was in use.
        let baseline = stage.filter(|stage| stage.traffic == 0 && stage.baseline_of(to) != Baseline::Mixed);
        let from = baseline.map(|stage| stage.baseline).or(from);
        next.rollout = Rollout { awaited_run, stage, ..new_rollout(next.generation, from, to, at) };
        next.version = self.version;
        self.put_service(next);
    }

    /// Stores the changed service `next`, whose rollout continues under the new generation. Available slots are counted
    /// again, because there may be fewer of them now.
    pub(super) fn continue_rollout(&mut self, mut next: Service, at: Timestamp) {
        next.rollout.generation = next.generation;
        next.rollout.progressed_at = at;
        next.rollout.available = 0;
        next.version = self.version;
        self.put_service(next);
    }

    fn find_or_add_revision(
        &mut self,
        key: &ServiceKey,
        hash: RevisionHash,
        template: Arc<ReplicaTemplate>,
        generation: Generation,
        at: Timestamp,
    ) -> RevisionNumber {
        if let Some(known) = self.revisions(key).find(|revision| revision.hash == hash) {
            return known.number;
        }
        let number = RevisionNumber(self.revisions(key).next_back().map_or(1, |last| last.number.0 + 1));
        let (status, deploys) = (RevisionStatus::Untried, Vec::new());
        self.add_revision(
            key,
            Revision {
                number,
                hash,
                template,
                generation,
                created_at: at,
                status,
                deploys,
                exposure: None,
                is_taken_back: false,
            },
        );
        self.prune_revisions(key, number);
        number
    }

    /// Adds a deploy to a revision. The first one always remains, because it tells where the template came from.
    fn record_deploy(
        &mut self,
        key: &ServiceKey,
        number: RevisionNumber,
        author: Option<Author>,
        at: Timestamp,
    ) {
        let (Some(author), Some(revision)) = (author, self.revision(key, number)) else { return };
        let mut revision = Revision::clone(revision);
        if revision.deploys.len() >= Revision::MAX_DEPLOYS {
            revision.deploys.remove(1);
        }
        revision.deploys.push(Deploy { author, at });
        self.add_revision(key, revision);
    }

    /// Removes the oldest revisions beyond [`Revision::MAX_PER_SERVICE`]. Revisions that have replicas or active runs,
    /// belong to the current rollout or are the newest stable one always remain. New secrets do not displace the two
    /// revisions that the undo of the last release needs.
    fn prune_revisions(&mut self, key: &ServiceKey, newest: RevisionNumber) {
        let in_use = |state: &State, number| {
            state.replicas_of(key).any(|replica| replica.revision == number)
                || state.service(key).is_some_and(|service| {
                    service.revision == number
                        || service.rollout.from == Some(number)
                        || service.rollout.stage.is_some_and(|stage| stage.baseline == number)
                        || service
                            .last_release
                            .as_ref()
                            .and_then(released_before_rotation)
                            .is_some_and(|it| [it.from, Some(it.to)].contains(&Some(number)))
                        || service.runs.active().any(|run| run.revision == number)
                })
        };
        let is_stable = |revision: &Revision| revision.status == RevisionStatus::Stable;
        let last_stable =
            self.revisions(key).rfind(|revision| is_stable(revision)).map(|revision| revision.number);
        let mut excess = self.revisions(key).count().saturating_sub(Revision::MAX_PER_SERVICE);
        let numbers: Vec<RevisionNumber> = self.revisions(key).map(|revision| revision.number).collect();
        for number in numbers {
            if excess == 0 {
                return;
            }
            if number != newest && Some(number) != last_stable && !in_use(self, number) {
                self.drop_revision(key, number);
                excess -= 1;
            }
        }
    }
}

/// Returns the record of an apply. The retry of a failed rollout has none, because it belongs to the first attempt.
fn release(old: &Service, apply: &Apply, to: RevisionNumber) -> Option<LastRelease> {
    let has_failed = old.revision != to || matches!(old.rollout.phase, RolloutPhase::Paused { .. });
    let is_retry =
        has_failed && *old.spec == apply.spec && old.last_release.as_ref().is_some_and(|it| it.to == to);
    let number = apply.release.filter(|_| !is_retry)?;
    let Service { labels, annotations, spec, .. } = old;
    let has_other_settings = (labels, annotations, spec.replicas)
        != (&apply.labels, &apply.annotations, apply.spec.replicas)
        || spec.changed_settings(&apply.spec).next().is_some();
    let replaced = has_other_settings.then(|| {
        Arc::new(ReplacedSettings {
            labels: labels.clone(),
            annotations: annotations.clone(),
            spec: spec.to_inner(),
        })
    });
    // A canary that this apply supersedes was never released.
    let from = baseline(old).filter(|_| to != old.revision).unwrap_or(old.revision);
    Some(LastRelease {
        number,
        from: Some(from),
        to,
        replaced,
        replicas: None,
        is_rotation: false,
        earlier: None,
    })
}

fn released_before_rotation(last: &LastRelease) -> Option<&LastRelease> {
    last.earlier.as_deref().filter(|_| last.is_rotation)
}

fn new_rollout(
    generation: Generation,
    from: Option<RevisionNumber>,
    to: RevisionNumber,
    at: Timestamp,
) -> Rollout {
    Rollout {
        generation,
        from,
        to,
        started_at: at,
        progressed_at: at,
        available: 0,
        phase: RolloutPhase::Progressing,
        awaited_run: None,
        stage: None,
    }
}

fn describe_change(old: &ServiceSpec, new: &ServiceSpec, same_template: bool) -> String {
    let mut words = Vec::new();
    if old.replicas != new.replicas && old.scale.is_none() && new.scale.is_none() {
        words.push(format!("scaled from {} to {}", old.replicas, new.replicas));
    }
    if !same_template {
        words.push("new revision".to_owned());
    }
    let changed = old.changed_settings(new).map(str::to_owned);
    let changed = changed.chain(changed_value_sets(&old.template, &new.template));
    words.extend(changed.map(|name| format!("{name} changed")));
    if words.is_empty() { "metadata changed".to_owned() } else { words.join(", ") }
}

/// Iterates over the configs and secrets that both templates use, with different contents.
fn changed_value_sets<'a>(
    old: &'a ReplicaTemplate,
    new: &'a ReplicaTemplate,
) -> impl Iterator<Item = String> + use<'a> {
    let set = |used: &ValueRef| (used.kind, used.name.clone());
    let before: BTreeMap<_, _> = old.value_refs().map(|used| (set(used), used.content)).collect();
    let changed = move |used: &&ValueRef| before.get(&set(used)).is_some_and(|was| *was != used.content);
    let names: BTreeSet<_> = new.value_refs().filter(changed).map(set).collect();
    names.into_iter().map(|(kind, name)| format!("{} {name}", kind.as_str()))
}
