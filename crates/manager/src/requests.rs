//! Requests of users: converted to commands, prepared, proposed, and answered once the commands are applied.
//!
//! A request that writes nothing (a refusal, a dry run) is answered from the state once a quorum has confirmed that
//! this server still leads: see `reads`.

use std::cmp::Reverse;

use model::{
    Declaration, ObjectKey, ReplicaTemplate, Revision, RevisionHash, RevisionNumber, RevisionStatus,
    RolloutPhase, Service, ServiceDeclaration, ServiceKey, Timestamp, ValueSetKey,
};
use sha2::{Digest as _, Sha256};
use store::{Apply, Command, Rejected, State, Step};

use crate::{
    Applied, AppliedService, AppliedValueSet, Codec, Effect, Manager, Reply, Request, RequestError,
    RequestId, RunError, VolumeError, applies, dependencies,
    images::platforms,
    namespaces::applied_namespace,
    proposals::{Origin, PreparedCommand},
    reads::LeaderReply,
    routes, running,
    value_sets::exceeded_limit,
    value_warnings,
    volumes::{Located, check_sharing},
};

impl<C: Codec> Manager<C> {
    pub(crate) fn request(&mut self, now: Timestamp, id: RequestId, request: Request) {
        if !self.leader.leads() {
            return self.refuse(id, RequestError::NotLeader { leader: self.consensus.status().leader });
        }
        // A dry run changes nothing, so its answer may rest on proposals that are not committed yet.
        let is_dry_run = matches!(request, Request::Apply { dry_run: true, .. });
        let min_applied = if is_dry_run { 0 } else { self.next_index() - 1 };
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

    /// Returns the author to record in a command. During an upgrade, deploys work without one.
    pub(crate) fn author(&self) -> Option<model::Author> {
        let is_stored = self.proposed_state().level() >= model::FeatureLevel::AUTHORS;
        self.requester().filter(|_| is_stored).map(|requester| requester.author.clone())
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
        match request {
            Request::Node { node, request } => self.node_request(now, id, node, request).map(|()| None),
            Request::Configure { node_lost_after } => {
                self.propose_for_user(id, Command::Configure { node_lost_after, at: now }).map(|()| None)
            }
            Request::SetReplicaRange { range } => {
                self.propose_for_user(id, Command::SetReplicaRange { range, at: now }).map(|()| None)
            }
            Request::ClearNamespace { name, is_expired } => {
                self.check_grants_of_clearing(&name)?;
                self.propose_for_user(id, Command::ClearNamespace { name, is_expired, at: now })
                    .map(|()| None)
            }
            Request::Trust(change) => {
                self.check_grants_of_login(&change)?;
                let mut grows = None;
                if let store::TrustChange::PutRegistryLogin { login } = &change {
                    self.record_time_for_preview(now, &login.namespace)?;
                    grows = Some(login.namespace.clone());
                }
                self.propose_within_limits(id, grows.as_ref(), Command::Trust(change)).map(|()| None)
            }
            Request::PushImage(change) => {
                self.check_grants_of_push(&change)?;
                self.push_request(now, id, change).map(|()| None)
            }
            Request::Volume(request) => self.volume_request(now, id, request).map(|()| None),
            Request::Routing(change) => self.routing_request(now, id, change).map(|()| None),
            Request::PutOutbox(outbox) => {
                self.propose_for_user(id, Command::PutOutbox(outbox)).map(|()| None)
            }
            Request::Rebalance(request) => self.rebalance_request(now, id, request),
            request => self.service_request(now, id, request),
        }
    }

    fn service_request(
        &mut self,
        now: Timestamp,
        id: RequestId,
        request: Request,
    ) -> Result<Option<Reply>, RequestError> {
        let is_dry_run = matches!(request, Request::Apply { dry_run: true, .. });
        let declarations =
            if let Request::Apply { declarations, .. } = &request { &declarations[..] } else { &[] };
        let declared: Vec<ObjectKey> = declarations.iter().map(Declaration::key).collect();
        let services = declarations.iter().filter_map(Declaration::as_service);
        let surveys = services.flat_map(|service| service.facts.folders.clone()).collect();
        let changes = self.changes(now, request)?;
        let of_declared = changes.iter().filter(|(key, _)| declared.contains(key));
        let located = self.locate_data(of_declared.filter_map(|(_, command)| command.as_ref()), &surveys);
        let mut commands =
            self.restrictions_before(changes.iter().filter_map(|(_, command)| command.as_ref()));
        commands.extend(located.iter().flat_map(|located| located.commands(now)));
        let mut objects = Vec::new();
        for (key, command) in changes {
            objects.push((key, command.is_some().then_some(commands.len())));
            commands.extend(command);
        }
        let before = self.proposed_state().clone();
        let prepared = self.prepare(commands)?;
        let after = prepared.last().map_or(&before, |last| &last.after);
        self.check_result((&before, after), &declared, &objects)?;
        if !is_dry_run {
            self.check_protected_settings((&before, after), changed(&objects))?;
        }
        // After the checks, so that nodes are not asked about paths that the user may not mount.
        let located = located?;
        let applied = objects.into_iter().filter_map(|(key, command)| match key {
            ObjectKey::Service(key) => Some(applied_service(key, prepared.get(command?)?, &located)),
            ObjectKey::ValueSet(key) => Some(applied_value_set(key, &before, after)),
            ObjectKey::Namespace(name) => Some(applied_namespace(name, &before, after)),
        });
        let mut reply = Reply { applied: applied.collect(), moves: Vec::new() };
        self.check_size(&prepared)?;
        if is_dry_run {
            self.add_forecast(after, &mut reply);
        }
        if is_dry_run || prepared.is_empty() {
            return Ok(Some(reply));
        }
        self.propose(prepared, Origin::User { id, reply }).map(|()| None)
    }

    /// Checks the state after a request, and returns all its refusals. `objects` have the indexes of their commands.
    fn check_result(
        &self,
        states: (&State, &State),
        declared: &[ObjectKey],
        objects: &[(ObjectKey, Option<usize>)],
    ) -> Result<(), RequestError> {
        let ((before, after), keys) = (states, objects.iter().map(|(key, _)| key));
        let has_sets = declared.iter().any(|key| matches!(key, ObjectKey::ValueSet(_)));
        let too_large = has_sets.then(|| exceeded_limit(before.value_sets(), after.value_sets())).flatten();
        let results = [
            self.check_grants(states, changed(objects)).map_err(RequestError::from),
            // Services that only get new values keep their dependencies, which may have been deleted since.
            dependencies::check(after, declared.iter().filter_map(ObjectKey::as_service))
                .map_err(RequestError::Dependency),
            routes::check(states, keys.clone()),
            check_sharing(states, keys.clone().filter_map(ObjectKey::as_service)),
            crate::limits::check(states, keys.map(ObjectKey::namespace)),
            self.check_enforcement(states, declared),
            platforms::check_global(states, declared),
            too_large.map_or(Ok(()), |error| Err(RequestError::Values(vec![error]))),
        ];
        let mut refusals: Vec<RequestError> = results.into_iter().filter_map(Result::err).collect();
        if refusals.len() > 1 {
            Err(RequestError::Several(refusals))
        } else {
            refusals.pop().map_or(Ok(()), Err)
        }
    }

    /// Converts a request that concerns declared objects to commands.
    fn changes(&mut self, now: Timestamp, request: Request) -> Result<Vec<ObjectChange>, RequestError> {
        let at = now;
        let (service, command) = match request {
            Request::Apply { declarations, .. } => return self.apply_changes(now, declarations),
            Request::Delete { mut objects } => {
                objects.sort_by_key(|key| Reverse(key.kind().stage()));
                let delete = |key| match key {
                    ObjectKey::Service(service) => Command::Delete { service, at },
                    ObjectKey::ValueSet(set) => Command::DeleteValueSet { set, at },
                    ObjectKey::Namespace(name) => Command::DeleteNamespace { name, at },
                };
                return Ok(objects.into_iter().map(|key| (key.clone(), Some(delete(key)))).collect());
            }
            Request::Scale { service, replicas } => {
                (service.clone(), Command::Scale { service, replicas, at })
            }
            Request::Undo { service, to } => {
                let to = to.map_or_else(|| self.newest_other_stable(&service), Ok)?;
                if let Some(revision) = self.proposed_state().revision(&service, to) {
                    self.check_own_ports(&service, &revision.template)?;
                    let state = self.proposed_state();
                    if let Some(path) =
                        state.service(&service).and_then(|it| state.data_hidden_by(it, &revision.template))
                    {
                        return Err(VolumeError::HiddenByUndo { service, path: path.to_owned() }.into());
                    }
                }
                (service.clone(), Command::Undo { service, to, author: self.author(), at })
            }
            Request::Restart { service } => (service.clone(), self.restart_command(now, service)?),
            Request::Pause { service } => (service.clone(), self.pause_command(now, service)?),
            Request::Promote { service, full } => {
                (service.clone(), self.promote_command(now, service, full)?)
            }
            Request::Abort { service } => (service.clone(), self.abort_command(now, service)?),
            Request::Maintenance { service, text } => {
                (service.clone(), self.maintenance_command(now, service, text)?)
            }
            Request::Run { service, request } => (service.clone(), self.run_command(now, service, request)?),
            Request::Node { .. }
            | Request::Configure { .. }
            | Request::SetReplicaRange { .. }
            | Request::ClearNamespace { .. }
            | Request::Rebalance(_)
            | Request::Routing(_)
            | Request::PutOutbox(_)
            | Request::Trust(_)
            | Request::Volume(_)
            | Request::PushImage(_) => {
                unreachable!("requests that concern no service are handled in try_request")
            }
        };
        Ok(vec![(ObjectKey::Service(service), Some(command))])
    }

    /// Returns the changes of an apply, ordered by [`model::Kind::stage`].
    fn apply_changes(
        &mut self,
        now: Timestamp,
        declarations: Vec<Declaration>,
    ) -> Result<Vec<ObjectChange>, RequestError> {
        let (mut changes, mut value_sets, mut services) = (Vec::new(), Vec::new(), Vec::new());
        for declaration in declarations {
            match declaration {
                Declaration::Namespace(namespace) => changes.push(self.namespace_change(now, namespace)),
                Declaration::ValueSet(set) => value_sets.push(set),
                Declaration::Service(service) => services.push(service),
            }
        }
        let (of_value_sets, sets) = self.value_set_changes(now, value_sets)?;
        changes.extend(of_value_sets);
        let declared = services.iter().map(|service| service.key.clone()).collect();
        let applies = self.applies(now, services, &sets)?.into_iter();
        let mut commands: Vec<_> =
            applies.map(|apply| (apply.service.clone(), Command::Apply(apply))).collect();
        commands.extend(self.rollouts_of_sets(now, &sets, &declared)?);
        changes.extend(commands.into_iter().map(|(key, command)| (ObjectKey::Service(key), Some(command))));
        Ok(changes)
    }

    /// Refuses the changed copy of a service from a client that has dropped some of its fields.
    pub(crate) fn check_client_level(&self, declared: &ServiceDeclaration) -> Result<(), RequestError> {
        let state = self.proposed_state();
        let Some(existing) = state.service(&declared.key).filter(|_| declared.is_copy()) else {
            return Ok(());
        };
        let of_revision = state.target_template(existing).map(ReplicaTemplate::needs);
        let needs = existing.spec.needs().max(of_revision.unwrap_or_default());
        match needs > declared.client_level {
            true => Err(RequestError::ClientTooOld { service: declared.key.clone(), needs }),
            false => Ok(()),
        }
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
        Ok(self.template_command(now, service, template))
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
        let based_on = service.version;
        Ok(Command::Progress { service: key, based_on, steps: vec![Step::PauseByUser], at })
    }

    /// Returns the command that changes nothing but the template of a service.
    pub(crate) fn template_command(
        &self,
        now: Timestamp,
        service: &Service,
        template: ReplicaTemplate,
    ) -> Command {
        let hash = self.hash(&template);
        Command::Apply(Apply {
            service: service.key.clone(),
            labels: service.labels.clone(),
            annotations: service.annotations.clone(),
            spec: service.spec.with_template(template),
            hash,
            expects: None,
            schedule_from: None,
            author: self.author(),
            at: now,
        })
    }

    fn newest_other_stable(&self, key: &ServiceKey) -> Result<RevisionNumber, RequestError> {
        let state = self.proposed_state();
        let service = state.service(key).ok_or_else(|| no_service(key))?;
        if service.deleting_since.is_some() {
            return Err(RequestError::Rejected(vec![Rejected::Deleting(key.clone())]));
        }
        let is_stable = |revision: &Revision| revision.status == RevisionStatus::Stable;
        let others = state.revisions(key).filter(|revision| revision.number != service.revision);
        let found = others.rev().find(|revision| is_stable(revision)).map(|revision| revision.number);
        // During the stages of a rollout, the replicas of the baseline still run.
        store::baseline(service).or(found).ok_or_else(|| RequestError::NothingToUndo { service: key.clone() })
    }

    pub(crate) fn hash(&self, template: &ReplicaTemplate) -> RevisionHash {
        RevisionHash(Sha256::digest(self.codec.encode_template(&template.without_platforms())).into())
    }
}

/// An object of a request with the command that changes it. Services always have one; other objects only if they change.
pub(crate) type ObjectChange = (ObjectKey, Option<Command>);

fn changed(objects: &[(ObjectKey, Option<usize>)]) -> impl Iterator<Item = &ObjectKey> + Clone {
    objects.iter().filter(|(_, command)| command.is_some()).map(|(key, _)| key)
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

fn applied_service(service: ServiceKey, command: &PreparedCommand, located: &Located) -> Applied {
    let previous = command.before.service(&service).cloned();
    let current = command.after.service(&service).cloned();
    let generation = current.as_ref().map(|service| service.generation).unwrap_or_default();
    let rules = current.as_ref().and_then(|service| command.after.namespace_rules(service));
    let namespace_rules = rules.map(<[_]>::to_vec);
    let (before, outcome) = (&command.before, command.outcome.clone());
    let running =
        previous.as_ref().map(|known| running::revisions(before, known, &outcome)).unwrap_or_default();
    let is_rolled_out = previous.as_ref().is_some_and(|known| running::replaces_replicas(known, &outcome));
    let target = current.as_ref().and_then(|current| before.revision(&service, current.revision));
    let earlier_failure = target.filter(|_| is_rolled_out).and_then(|known| running::failure(known)).cloned();
    let value_warnings =
        current.iter().flat_map(|current| value_warnings::of(&command.after, current)).collect();
    let of_data = located.warnings.iter().filter(|(key, _)| *key == service).map(|(_, text)| text.clone());
    let warnings = of_data.chain(applies::network_warnings(&command.after, &service)).collect();
    Applied::Service(AppliedService {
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
