//! Requests of users: converted to commands, admitted, proposed, and answered once the commands are applied.
//!
//! A request that writes nothing (a refusal, a dry run) is answered from the state once a quorum has confirmed that
//! this server still leads: see `log::reads`.
//!
//! Start at [`Manager::request`]. `applies` converts declared services; `admission`, `grants` and `limits` check the
//! result; `releases` follows a deploy to its end. Each other module handles one kind of request or object.

pub(crate) mod applies;

pub(crate) mod admission;
pub(crate) mod grants;
pub mod limits;
pub(crate) mod releases;

pub(crate) mod instructions;
mod later_secrets;
mod namespaces;
pub(crate) mod routes;
pub(crate) mod runs;
pub(crate) mod stages;
mod value_sets;
pub(crate) mod value_warnings;

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use model::{
    Declaration, FolderSurvey, Name, ObjectKey, ReplicaTemplate, Revision, RevisionHash, RevisionNumber,
    RolloutPhase, Service, ServiceDeclaration, ServiceKey, Timestamp, ValueSetKey,
};
use sha2::{Digest as _, Sha256};
use store::{Apply, Command, PushChange, Rejected, State, Step, TrustChange};

use crate::{
    Applied, AppliedService, AppliedValueSet, Codec, Effect, Manager, ReplicaMove, Reply, Request,
    RequestError, RequestId, RunError, VolumeError,
    log::{
        proposals::{Origin, PreparedCommand},
        reads::LeaderReply,
    },
    volumes::Located,
};
use applies::{failover, handovers, running};
use namespaces::applied_namespace;
use releases::{Beginning, ByHand};

/// The commands of a request, with the facts that its admission and its answer need.
#[derive(Default)]
pub(crate) struct Change {
    pub(crate) commands: Vec<Command>,
    /// The objects that the answer describes, each with the index of its command.
    pub(crate) objects: Vec<(ObjectKey, Option<usize>)>,
    /// The objects that an apply names. The others only get new values.
    pub(crate) declared: Vec<ObjectKey>,
    pub(crate) surveys: BTreeMap<String, FolderSurvey>,
    /// See [`model::ServiceDeclaration::folder_node`].
    pub(crate) folder_nodes: BTreeMap<ServiceKey, Name>,
    /// A namespace whose use can grow, besides those of the objects.
    pub(crate) grows: Option<Name>,
    /// The moves of tags, which precede `commands`.
    pub(crate) tags: Vec<Command>,
    pub(crate) moves: Vec<ReplicaMove>,
    pub(crate) is_dry_run: bool,
    pub(crate) release: Option<model::ReleaseOptions>,
    /// Whether it takes back a release.
    pub(crate) is_undo: bool,
    pub(crate) downgrades: model::Downgrades,
    /// See [`Reply::kept`].
    pub(crate) kept: Vec<ServiceKey>,
}

impl Change {
    pub(crate) fn of_objects(objects: impl IntoIterator<Item = ObjectChange>) -> Change {
        let mut change = Change::default();
        for (key, command) in objects {
            change.objects.push((key, command.is_some().then_some(change.commands.len())));
            change.commands.extend(command);
        }
        change
    }

    pub(crate) fn precede_with(&mut self, command: Command) {
        self.commands.insert(0, command);
        self.objects.iter_mut().flat_map(|(_, index)| index).for_each(|index| *index += 1);
    }

    pub(crate) fn of_deletions(mut objects: Vec<ObjectKey>, at: Timestamp) -> Change {
        objects.sort_by_key(|key| Reverse(key.kind().stage()));
        let delete = |key| match key {
            ObjectKey::Service(service) => Command::Delete { service, at },
            ObjectKey::ValueSet(set) => Command::DeleteValueSet { set, at },
            ObjectKey::Namespace(name) => Command::DeleteNamespace { name, at },
        };
        Change::of_objects(objects.into_iter().map(|key| (key.clone(), Some(delete(key)))))
    }
}

impl From<Command> for Change {
    fn from(command: Command) -> Change {
        Change {
            grows: limits::growing_namespace(&command).cloned(),
            commands: vec![command],
            ..Change::default()
        }
    }
}

impl<C: Codec> Manager<C> {
    pub(crate) fn request(&mut self, now: Timestamp, id: RequestId, request: Request) {
        if !self.leader.leads() {
            return self.refuse(id, RequestError::NotLeader { leader: self.consensus.leader() });
        }
        // A dry run changes nothing, so its answer may rest on proposals that are not committed yet.
        let min_applied = if request.is_dry_run() { 0 } else { self.next_index() - 1 };
        let result = match self.try_request(now, id, request) {
            Ok(None) => return,
            Ok(Some(reply)) => Ok(reply),
            Err(error) if !error.depends_on_state() => return self.refuse(id, error),
            Err(error) => Err(error),
        };
        self.reply_once_confirmed(LeaderReply::Request { id, result }, min_applied);
    }

    /// Returns the user whose request is being handled. `None` for the server's own requests.
    pub(crate) fn requester(&self) -> Option<&model::Requester> {
        self.requester.as_deref()
    }

    /// Returns the author to record in a command.
    pub(crate) fn author(&self) -> Option<model::Author> {
        self.requester().map(|requester| requester.author.clone())
    }

    pub(crate) fn refuse(&mut self, id: RequestId, error: RequestError) {
        self.effects.push(Effect::Reply { id, result: Err(error) });
    }

    /// Returns the answer, or `None` if the request was proposed and is answered once it is applied.
    fn try_request(
        &mut self,
        now: Timestamp,
        id: RequestId,
        request: Request,
    ) -> Result<Option<Reply>, RequestError> {
        self.check_request(&request)?;
        let by_hand = ByHand::of(&request);
        let mut change = self.change(now, request)?;
        let of_declared = change.objects.iter().filter(|(key, _)| change.declared.contains(key));
        let located =
            self.locate_data(of_declared.filter_map(|(_, index)| change.commands.get((*index)?)), &change);
        let mut commands = self.restrictions_before(&change.commands);
        commands.extend(located.iter().flat_map(|located| located.commands(now)));
        commands.extend(routes::keep_own_certificates(
            self.proposed_state(),
            &change.commands,
            self.clock.wall(),
        ));
        commands.append(&mut change.tags);
        let first = commands.len();
        commands.append(&mut change.commands);
        let (before, mut prepared) = (self.proposed_state(), self.prepare(commands.clone())?);
        let after = prepared.last().map_or(before, |last| &last.after);
        self.check_result(&change, after)?;
        // After the checks, so that nodes are not asked about paths that the user may not mount.
        let located = located?;
        self.check_size(&prepared)?;
        let mut preceding = handovers::commands(&change, before, after);
        let applied = change.objects.into_iter().filter_map(|(key, index)| match key {
            ObjectKey::Service(key) => {
                Some(applied_service(key, before, prepared.get(first + index?)?, &located))
            }
            ObjectKey::ValueSet(key) => Some(applied_value_set(key, before, after)),
            ObjectKey::Namespace(name) => Some(applied_namespace(name, before, after)),
        });
        let mut reply =
            Reply { applied: applied.collect(), moves: change.moves, release: None, kept: change.kept };
        if change.is_dry_run {
            self.add_forecast(after, &mut reply);
        }
        let beginning = match (change.release, by_hand) {
            (Some(options), _) => self.begin_release(now, options, after, &mut reply),
            (None, Some(by_hand)) => self.record_by_hand(now, by_hand, &reply),
            (None, None) => Beginning::Nothing,
        };
        match beginning {
            // Its number is the index of the first entry.
            Beginning::New(release) => preceding.insert(0, Command::PutRelease(release)),
            Beginning::Joined(record) => {
                prepared = self.prepare(Vec::from_iter(record.map(Command::PutRelease)))?;
                preceding.clear();
            }
            Beginning::Nothing => {}
        }
        if !preceding.is_empty() {
            prepared = self.prepare([preceding, commands].concat())?;
            self.check_size(&prepared)?;
        }
        if change.is_dry_run {
            return Ok(Some(reply));
        }
        let answer = match prepared.is_empty() {
            true => Some(reply),
            false => self.propose(prepared, Origin::User { id, reply }).map(|()| None)?,
        };
        self.end_backoffs(now, &change.declared);
        Ok(answer)
    }

    fn change(&mut self, at: Timestamp, request: Request) -> Result<Change, RequestError> {
        let of = |service, command| Change::of_objects([(ObjectKey::Service(service), Some(command))]);
        Ok(match request {
            Request::Apply { declarations, dry_run } => {
                let declared = declarations.iter().map(Declaration::key).collect();
                let services = declarations.iter().filter_map(Declaration::as_service);
                let tags = self.tag_built(services.clone())?;
                let folder_nodes = services
                    .clone()
                    .filter_map(|it| Some((it.key.clone(), it.folder_node.clone()?)))
                    .collect();
                let downgrades = services.clone().next().map(|it| it.downgrades.clone()).unwrap_or_default();
                let surveys = services.flat_map(|service| service.facts.folders.clone()).collect();
                let objects = self.apply_changes(at, declarations)?;
                Change {
                    declared,
                    surveys,
                    folder_nodes,
                    tags,
                    downgrades,
                    is_dry_run: dry_run,
                    ..Change::of_objects(objects)
                }
            }
            Request::Release { declarations, options, newest_known } => {
                let change = self.change(at, Request::Apply { declarations, dry_run: false })?;
                newest_known.map_or(Ok(()), |known| self.check_newest(&change, known))?;
                Change { release: Some(releases::with_short_subject(options)), ..change }
            }
            Request::Delete { objects } => Change::of_deletions(objects, at),
            Request::Scale { service, replicas } => {
                self.check_scaling(&service, replicas)?;
                of(service.clone(), Command::Scale { service, replicas, at })
            }
            Request::Undo { service, to, downgrades } => {
                Change { downgrades, ..of(service.clone(), self.undo_command(at, service, to)?) }
            }
            Request::UndoRelease { service, options } => self.undo_release(at, &service, options)?,
            Request::Restart { service } => of(service.clone(), self.restart_command(at, service)?),
            Request::Pause { service } => of(service.clone(), self.pause_command(at, service)?),
            Request::Promote { service, full } => {
                of(service.clone(), self.promote_command(at, service, full)?)
            }
            Request::Abort { service, downgrades } => {
                Change { downgrades, ..of(service.clone(), self.abort_command(at, service)?) }
            }
            Request::Maintenance { service, wanted } => {
                let command = progress(self.kept_service(&service)?, vec![Step::Maintenance(wanted)], at);
                of(service, command)
            }
            Request::Instruct { service, instruction } => {
                of(service.clone(), self.instruct_command(at, service, instruction)?)
            }
            Request::Run { service, request } => of(service.clone(), self.run_command(at, service, request)?),
            Request::Node { node, request } => Command::Node { node, change: request.change(at), at }.into(),
            Request::Configure { node_lost_after } => Command::Configure { node_lost_after, at }.into(),
            Request::SetReplicaRange { range } => Command::SetReplicaRange { range, at }.into(),
            Request::ClearNamespace { name, is_expired, .. } => {
                Command::ClearNamespace { name, is_expired, at }.into()
            }
            Request::Trust(change) => {
                if let TrustChange::PutRegistryLogin { login } = &change {
                    self.record_time_for_preview(at, &login.namespace)?;
                }
                Command::Trust(change).into()
            }
            Request::PushImage(mut change) => {
                if let PushChange::Put(image) = &mut change {
                    image.pushed_at = at;
                } else if let PushChange::Pull(image) = &mut change {
                    image.pulled_at = at;
                }
                Command::PushImage(change).into()
            }
            Request::Volume(request) => {
                let changes = self.volume_changes(at, request)?.into_iter();
                let commands = Vec::from_iter(changes.map(|change| Command::Volumes { change, at }));
                let grows = commands.iter().find_map(limits::growing_namespace).cloned();
                Change { commands, grows, ..Change::default() }
            }
            Request::Backup(change) => Command::Backups { change, at }.into(),
            Request::Routing(change) => Command::Routing { change, at }.into(),
            Request::PutOutbox(outbox) => Command::PutOutbox(outbox).into(),
            Request::Record(events) => Command::Record { events }.into(),
            Request::Rebalance(request) => self.rebalancing(at, request)?,
        })
    }

    /// Returns a service that exists and is not being deleted.
    pub(crate) fn kept_service(&self, key: &ServiceKey) -> Result<&Service, RequestError> {
        let service = self.proposed_state().service(key).ok_or_else(|| no_service(key))?;
        match service.deleting_since {
            Some(_) => Err(RequestError::Rejected(vec![Rejected::Deleting(key.clone())])),
            None => Ok(service),
        }
    }

    fn undo_command(
        &self,
        at: Timestamp,
        service: ServiceKey,
        to: Option<RevisionNumber>,
    ) -> Result<Command, RequestError> {
        let to = to.map_or_else(|| self.undo_target(&service), Ok)?;
        self.check_undo(service.clone(), to)?;
        let template = later_secrets::template(self.proposed_state(), &service, to);
        let with_secrets = template.map(|template| (self.hash(&template), template.into()));
        Ok(Command::Undo { service, to, with_secrets, skips_run: false, author: self.author(), at })
    }

    pub(crate) fn check_undo(&self, service: ServiceKey, to: RevisionNumber) -> Result<(), RequestError> {
        let state = self.proposed_state();
        if let Some(revision) = state.revision(&service, to) {
            self.check_own_ports(&service, &revision.template)?;
            if state.is_outgrown(self.kept_service(&service)?, &revision.template) {
                return Err(RequestError::Invalid(format!(
                    "revision {to} of {service} has no check for the primary, so each of its replicas would accept \
                     writes to its own data; to return to it, deploy its file with one replica"
                )));
            }
            if let Some(path) = state.data_hidden_by(self.kept_service(&service)?, &revision.template) {
                return Err(VolumeError::HiddenByUndo { service, path: path.to_owned() }.into());
            }
        }
        Ok(())
    }

    /// Returns the changes of an apply, ordered by [`model::Kind::stage`].
    fn apply_changes(
        &mut self,
        now: Timestamp,
        mut declarations: Vec<Declaration>,
    ) -> Result<Vec<ObjectChange>, RequestError> {
        applies::previews::confine(self.proposed_state(), &mut declarations);
        let (mut changes, mut value_sets, mut services) = (Vec::new(), Vec::new(), Vec::new());
        for declaration in failover::with_defaults(self.proposed_state(), declarations) {
            match declaration {
                Declaration::Namespace(namespace) => changes.push(self.namespace_change(now, namespace)),
                Declaration::ValueSet(set) => value_sets.push(set),
                Declaration::Service(service) => services.push(service),
            }
        }
        let (of_value_sets, sets) = self.value_set_changes(now, value_sets)?;
        changes.extend(of_value_sets);
        let declared: BTreeSet<ServiceKey> = services.iter().map(|service| service.key.clone()).collect();
        let mut successors = Vec::from_iter(services.iter().filter(|it| !it.succeeds.is_empty()).cloned());
        for ServiceDeclaration { key, succeeds, .. } in &mut successors {
            succeeds.retain(|name| !declared.contains(&ServiceKey { name: name.clone(), ..key.clone() }));
        }
        let applies = self.applies(now, services, &sets)?.into_iter();
        let mut commands: Vec<_> =
            applies.map(|apply| (apply.service.clone(), Command::Apply(apply))).collect();
        commands.extend(self.rollouts_of_sets(now, &sets, &declared)?);
        self.give_up_routes(now, &successors, &mut commands);
        changes.extend(commands.into_iter().map(|(key, command)| (ObjectKey::Service(key), Some(command))));
        Ok(changes)
    }

    fn restart_command(&self, now: Timestamp, key: ServiceKey) -> Result<Command, RequestError> {
        let state = self.proposed_state();
        let service = state.service(&key).ok_or_else(|| no_service(&key))?;
        if service.spec.is_job() {
            return Err(RunError::NoRollouts(key).into());
        }
        if service.rollout.awaited_run.is_some() && service.rollout.phase.is_over() {
            return Err(RunError::NotMigrated(key).into());
        }
        let running = state.revision(&key, service.revision).map(|revision| &*revision.template);
        let restart_nonce = next_nonce(state, &key);
        let template = ReplicaTemplate { restart_nonce, ..running.unwrap_or(&service.spec.template).clone() };
        Ok(Command::Apply(self.template_change(now, service, template)))
    }

    fn pause_command(&self, at: Timestamp, key: ServiceKey) -> Result<Command, RequestError> {
        let service = self.proposed_state().service(&key).ok_or_else(|| no_service(&key))?;
        if service.spec.is_job() {
            return Err(RunError::NoRollouts(key).into());
        }
        if !matches!(service.rollout.phase, RolloutPhase::Progressing) {
            let phase = service.rollout.phase.as_str();
            return Err(RequestError::NothingToPause { service: key, phase });
        }
        Ok(progress(service, vec![Step::PauseByUser], at))
    }

    /// Returns the command that changes nothing but the template of a service.
    pub(crate) fn template_change(
        &self,
        now: Timestamp,
        service: &Service,
        template: ReplicaTemplate,
    ) -> Apply {
        let hash = self.hash(&template);
        let mut spec = service.spec.with_template(template);
        // A failed deploy may have added the rule, which would keep these replicas from their volume.
        if spec.needs_one_node(&spec.template) {
            spec.placement.one_per = None;
        }
        Apply {
            service: service.key.clone(),
            labels: service.labels.clone(),
            annotations: service.annotations.clone(),
            spec,
            hash,
            expects: None,
            schedule_from: None,
            stays_stopped: false,
            author: self.author(),
            at: now,
            release: None,
            keeps_exposure: self.proposed_state().kept_exposure(service).is_some(),
        }
    }

    fn undo_target(&self, key: &ServiceKey) -> Result<RevisionNumber, RequestError> {
        let state = self.proposed_state();
        let service = state.service(key).ok_or_else(|| no_service(key))?;
        if service.deleting_since.is_some() {
            return Err(RequestError::Rejected(vec![Rejected::Deleting(key.clone())]));
        }
        let others = state.revisions(key).filter(|revision| revision.number != service.revision);
        let found = Revision::last_stable(others.map(|revision| &**revision));
        // During the stages of a rollout, the replicas of the baseline still run.
        store::baseline(service).or(found).ok_or_else(|| RequestError::NothingToUndo { service: key.clone() })
    }

    pub(crate) fn hash(&self, template: &ReplicaTemplate) -> RevisionHash {
        let template = template.without_platforms().with_written(|_| false).with_checkouts_of(None);
        RevisionHash(Sha256::digest(self.codec.encode_template(&template)).into())
    }
}

/// An object of a request with the command that changes it. Services always have one; other objects only if they change.
pub(crate) type ObjectChange = (ObjectKey, Option<Command>);

pub(crate) fn progress(service: &Service, steps: Vec<Step>, at: Timestamp) -> Command {
    Command::Progress { service: service.key.clone(), based_on: service.version, steps, at }
}

/// Returns a nonce above that of every kept revision, which therefore makes a new one.
pub(crate) fn next_nonce(state: &State, key: &ServiceKey) -> u64 {
    let kept = state.revisions(key).map(|revision| revision.template.restart_nonce);
    kept.chain(state.service(key).map(|it| it.spec.template.restart_nonce)).max().unwrap_or_default() + 1
}

pub(crate) fn no_service(key: &ServiceKey) -> RequestError {
    RequestError::Rejected(vec![Rejected::NoService(key.clone())])
}

fn applied_value_set(key: ValueSetKey, before: &State, after: &State) -> Applied {
    let of = |state: &State| {
        let set = state.value_sets().get(&key)?.clone();
        let content = state.value_sets().content(set.content)?.clone();
        Some((set, content))
    };
    Applied::ValueSet(AppliedValueSet { previous: of(before), current: of(after), key })
}

fn applied_service(
    service: ServiceKey,
    before: &State,
    command: &PreparedCommand,
    located: &Located,
) -> Applied {
    let previous = before.service(&service).cloned();
    let current = command.after.service(&service).cloned();
    let generation = current.as_ref().map(|service| service.generation).unwrap_or_default();
    let rules = current.as_ref().and_then(|service| command.after.namespace_rules(service));
    let namespace_rules = rules.map(<[_]>::to_vec);
    let outcome = command.outcome.clone();
    let running =
        previous.as_ref().map(|known| running::revisions(before, known, &outcome)).unwrap_or_default();
    let is_rolled_out = previous.as_ref().is_some_and(|known| running::replaces_replicas(known, &outcome));
    let target = current.as_ref().and_then(|current| before.revision(&service, current.revision));
    let earlier_failure = target.filter(|_| is_rolled_out).and_then(|known| running::failure(known)).cloned();
    let value_warnings =
        current.iter().flat_map(|current| value_warnings::of(&command.after, current)).collect();
    let of_data = located.warnings.iter().filter(|(key, _)| *key == service).map(|(_, text)| text.clone());
    let warnings = of_data
        .chain(applies::network_warnings(&command.after, &service))
        .chain(applies::backup_warnings(&command.after, &service))
        .chain(applies::socketcall_warning((before, &command.after), &service))
        .collect();
    let notes = located.notes.iter().filter(|(key, _)| *key == service).map(|(_, text)| text.clone());
    let notes = notes.chain(applies::denylists::note((before, &command.after), &service));
    Applied::Service(AppliedService {
        notes: notes.chain(failover::note(previous.as_deref(), current.as_deref())).collect(),
        service,
        outcome,
        generation,
        previous,
        running,
        earlier_failure,
        current,
        namespace_rules,
        value_warnings,
        warnings,
        unfit: Vec::new(),
    })
}
