//! Requests of users: converted to commands, prepared, proposed, and answered once the commands are applied.
//!
//! A request that writes nothing (a refusal, a dry run) is answered from the state once a quorum has confirmed that
//! this server still leads: see `reads`.

use model::{
    Name, PushedImage, ReplicaTemplate, Revision, RevisionHash, RevisionNumber, RevisionStatus, RolloutPhase,
    Service, ServiceKey, Timestamp, ValueSetKey,
};
use sha2::{Digest as _, Sha256};
use store::{Apply, Command, PushChange, Rejected, State, Step};

use crate::{
    Applied, AppliedValueSet, Codec, Declaration, Effect, Manager, NamespaceDeclaration, Reply, Request,
    RequestError, RequestId, ValueSetDeclaration, dependencies,
    namespaces::applied_namespace,
    proposals::{Origin, PreparedCommand},
    reads::LeaderReply,
    running,
    value_sets::{DeclaredSets, Scope, exceeded_limit},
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
            Request::Trust(change) => self.propose_for_user(id, Command::Trust(change)).map(|()| None),
            Request::PushImage(change) => {
                let change = match change {
                    PushChange::Put(image) => PushChange::Put(PushedImage { pushed_at: now, ..image }),
                    remove @ PushChange::Remove { .. } => remove,
                };
                self.propose_for_user(id, Command::PushImage(change)).map(|()| None)
            }
            Request::Volume(request) => self.volume_request(now, id, request).map(|()| None),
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
        let declared: Vec<ServiceKey> = match &request {
            Request::Apply { declarations, .. } => {
                declarations.iter().map(|declared| declared.service.clone()).collect()
            }
            _ => Vec::new(),
        };
        let Commands { commands, value_sets, namespaces } = self.commands(now, request)?;
        let (services, commands): (Vec<_>, Vec<_>) = commands.into_iter().unzip();
        let before = self.proposed_state().clone();
        let prepared = self.prepare(commands)?;
        let after = prepared.last().map_or(&before, |last| &last.after);
        // Services that only get new values keep their dependencies, which may have been deleted since.
        dependencies::check(after, declared.iter()).map_err(RequestError::Dependency)?;
        self.check_enforcement((&before, after), &declared, &namespaces)?;
        if !value_sets.is_empty()
            && let Some(error) = exceeded_limit(before.value_sets(), after.value_sets())
        {
            return Err(RequestError::Values(vec![error]));
        }
        let of_services = services.into_iter().zip(&prepared);
        let reply = Reply {
            applied: of_services.filter_map(|(key, command)| Some(applied(key?, command))).collect(),
            value_sets: value_sets.into_iter().map(|key| applied_value_set(key, &before, after)).collect(),
            namespaces: namespaces.into_iter().map(|name| applied_namespace(name, &before, after)).collect(),
        };
        self.check_size(&prepared)?;
        if is_dry_run || prepared.is_empty() {
            return Ok(Some(reply));
        }
        self.propose(prepared, Origin::User { id, reply }).map(|()| None)
    }

    /// Converts a request that concerns services, configs and secrets to commands.
    fn commands(&mut self, now: Timestamp, request: Request) -> Result<Commands, RequestError> {
        let at = now;
        let (service, command) = match request {
            Request::Apply { declarations, value_sets, namespaces, .. } => {
                return self.apply_commands(now, declarations, value_sets, namespaces);
            }
            Request::Delete { services, value_sets, namespaces } => {
                let delete = |service: ServiceKey| (Some(service.clone()), Command::Delete { service, at });
                let delete_set = |set: &ValueSetKey| (None, Command::DeleteValueSet { set: set.clone(), at });
                let of_services = services.into_iter().map(delete);
                let delete_namespace =
                    |name: &Name| (None, Command::DeleteNamespace { name: name.clone(), at });
                let commands = of_services
                    .chain(value_sets.iter().map(delete_set))
                    .chain(namespaces.iter().map(delete_namespace))
                    .collect();
                return Ok(Commands { commands, value_sets, namespaces });
            }
            Request::Scale { service, replicas } => {
                (service.clone(), Command::Scale { service, replicas, at })
            }
            Request::Undo { service, to } => {
                let to = to.map_or_else(|| self.newest_other_stable(&service), Ok)?;
                if let Some(revision) = self.proposed_state().revision(&service, to) {
                    self.check_own_ports(&service, &revision.template)?;
                }
                (service.clone(), Command::Undo { service, to, at })
            }
            Request::Restart { service } => (service.clone(), self.restart_command(now, service)?),
            Request::Pause { service } => (service.clone(), self.pause_command(now, service)?),
            Request::Node { .. }
            | Request::Configure { .. }
            | Request::SetReplicaRange { .. }
            | Request::Trust(_)
            | Request::Volume(_)
            | Request::PushImage(_) => {
                unreachable!("requests that concern no service are handled in try_request")
            }
        };
        let commands = vec![(Some(service), command)];
        Ok(Commands { commands, value_sets: Vec::new(), namespaces: Vec::new() })
    }

    fn apply_commands(
        &mut self,
        now: Timestamp,
        declarations: Vec<Declaration>,
        value_sets: Vec<ValueSetDeclaration>,
        namespaces: Vec<NamespaceDeclaration>,
    ) -> Result<Commands, RequestError> {
        let names = namespaces.iter().map(|namespace| namespace.name.clone()).collect();
        let of_namespaces = self.namespace_commands(now, namespaces);
        let keys = value_sets.iter().map(|set| set.key.clone()).collect();
        let (of_value_sets, sets) = self.value_set_commands(now, value_sets)?;
        let mut services = self.service_commands(now, declarations, &sets)?;
        let declared = services.iter().map(|(key, _)| key.clone()).collect();
        services.extend(self.rollouts_of_sets(now, &sets, &declared)?);
        let of_services = services.into_iter().map(|(key, command)| (Some(key), command));
        let others = of_namespaces.into_iter().chain(of_value_sets).map(|command| (None, command));
        Ok(Commands { commands: others.chain(of_services).collect(), value_sets: keys, namespaces: names })
    }

    fn service_commands(
        &self,
        now: Timestamp,
        declarations: Vec<Declaration>,
        sets: &DeclaredSets,
    ) -> Result<Vec<(ServiceKey, Command)>, RequestError> {
        let mut commands = Vec::with_capacity(declarations.len());
        let mut invalid_uses = Vec::new();
        let mut unresolved = Vec::new();
        let mut images = self.image_resolver(now);
        for declaration in declarations {
            let Declaration {
                service,
                labels,
                annotations,
                mut spec,
                keep_replicas,
                amendment,
                registry,
                expects,
            } = declaration;
            self.check_own_ports(&service, &spec.template)?;
            let state = self.proposed_state();
            let existing = state.service(&service);
            let runs = existing.and_then(|existing| state.revision(&service, existing.revision));
            // The rollout of a failed revision is paused. A newer image or value may be its repair.
            let amended = runs.filter(|runs| amendment.is_some() && running::failure(runs).is_none());
            let scope = amended.map_or(Scope::All, |runs| {
                running::keep_values(runs, &mut spec.template);
                Scope::New
            });
            invalid_uses.extend(sets.resolve(state, &service, &mut spec.template, scope));
            let amendment = amended.and(amendment.as_ref());
            let kept = runs.map(|runs| running::kept_images(runs, spec.image_policy, amendment));
            unresolved.extend(images.resolve(
                &service,
                &mut spec.template,
                &kept.unwrap_or_default(),
                &registry,
            )?);
            // The manifest does not contain the nonce of a requested restart; applying it again must neither undo the
            // restart nor repeat one that was rolled back.
            spec.template.restart_nonce = runs.map_or(0, |runs| runs.template.restart_nonce);
            // Resolved before the log, which always contains a number: servers of all builds apply the same.
            if let (true, Some(existing)) = (keep_replicas, existing) {
                spec.replicas = existing.spec.replicas;
            }
            let hash = self.hash(&spec.template);
            let key = service.clone();
            let apply = Apply { service, labels, annotations, spec, hash, expects, at: now };
            commands.push((key, Command::Apply(apply)));
        }
        match (unresolved.is_empty(), invalid_uses.is_empty()) {
            (_, false) => Err(RequestError::Values(invalid_uses)),
            (false, true) => Err(RequestError::Images(unresolved)),
            (true, true) => Ok(commands),
        }
    }

    fn restart_command(&self, now: Timestamp, key: ServiceKey) -> Result<Command, RequestError> {
        let state = self.proposed_state();
        let service = state.service(&key).ok_or_else(|| no_service(&key))?;
        let running = state.revision(&key, service.revision).map(|revision| &*revision.template);
        // Larger than the nonce of any kept revision, so that the restart is always a new revision.
        let kept = state.revisions(&key).map(|revision| revision.template.restart_nonce);
        let restart_nonce = kept.chain([service.spec.template.restart_nonce]).max().unwrap_or_default() + 1;
        let template = ReplicaTemplate { restart_nonce, ..running.unwrap_or(&service.spec.template).clone() };
        Ok(self.template_command(now, service, template))
    }

    fn pause_command(&self, at: Timestamp, key: ServiceKey) -> Result<Command, RequestError> {
        let service = self.proposed_state().service(&key).ok_or_else(|| no_service(&key))?;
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
        found.ok_or_else(|| RequestError::NothingToUndo { service: key.clone() })
    }

    fn hash(&self, template: &ReplicaTemplate) -> RevisionHash {
        RevisionHash(Sha256::digest(self.codec.encode_template(template)).into())
    }
}

/// The commands of a request, each with its service if it concerns one. New namespaces, configs and secrets come before
/// the services that use them, and deleted ones after.
struct Commands {
    commands: Vec<(Option<ServiceKey>, Command)>,
    /// The configs and secrets that the request names.
    value_sets: Vec<ValueSetKey>,
    /// The namespaces that the request declares or deletes.
    namespaces: Vec<Name>,
}

fn no_service(key: &ServiceKey) -> RequestError {
    RequestError::Rejected(vec![Rejected::NoService(key.clone())])
}

fn applied_value_set(key: ValueSetKey, before: &State, after: &State) -> AppliedValueSet {
    let of = |state: &State| {
        let set = state.value_sets().get(&key)?.clone();
        let content = state.value_sets().content(set.content)?.clone();
        Some((set, content))
    };
    AppliedValueSet { previous: of(before), current: of(after), key }
}

fn applied(service: ServiceKey, command: &PreparedCommand) -> Applied {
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
    Applied { service, outcome, generation, previous, running, earlier_failure, current, namespace_rules }
}
