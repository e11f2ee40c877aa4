//! Changes to services, configs, secrets and namespaces: apply, delete, scale, undo and restart.

use std::{collections::BTreeSet, sync::Arc};

use manager::{Applied, AppliedService, Reply, Request, RequestError, UndoOptions, Unfit, ValueWarning};
use model::{
    Declaration, Downgrades, ObjectKey, Revision, RevisionNumber, RoleBinding, Service, ServiceKey,
    ValueSetKind,
};
use proto::{ObjectResult, allow_from_to_wire, v1};
use store::Outcome;
use tonic::Status;
use trust::permissions::{Permission, RequestScope, authorize};

use super::{
    facts::{Intent, images_with_user},
    namespaces, ports, value_sets,
};
use crate::{
    access::Authorized,
    control::{Control, images::pushed},
    grpc_errors::{invalid, request_error, stopped},
};

impl Control {
    pub(crate) async fn do_apply(
        &self,
        asked: Authorized<v1::ApplyRequest>,
    ) -> Result<v1::ApplyResponse, Status> {
        let (may_read, binding) = (asked.visible_namespaces(), asked.binding().clone());
        let with_images = asked.image_namespaces();
        let mut request = asked.into_inner();
        let (dry_run, assumed_images) = (request.dry_run, std::mem::take(&mut request.assumed_images));
        let answer = if request.brief { Answer::Brief } else { Answer::Full };
        let intent = read_intent(&request)?;
        let mut declarations = request.into_declarations().map_err(invalid)?;
        let mut declared = BTreeSet::new();
        for declaration in &declarations {
            // Clients may build declarations themselves, so the rules for manifests are checked again.
            manifest::check_declaration(declaration).map_err(invalid)?;
            if let Some(key) = declared.replace(declaration.key()) {
                return Err(invalid(format!("{key} is declared twice")));
            }
        }
        pushed::check_namespaces(&self.event_loop.local_view().state, &declarations, with_images.as_ref())?;
        if dry_run {
            crate::control::images::registries::assume_images(
                &mut declarations,
                &assumed_images.into_iter().collect(),
            );
        }
        if let Some(refusal) = self.port_in_use(&declarations, may_read.is_some()).await {
            // Other refusals come first, such as that of a port which the caller may not publish at all.
            self.apply_declarations(&mut declarations, Intent::DryRun, may_read.as_ref()).await?;
            return Err(refusal);
        }
        let published = ports::published(&declarations);
        let reply = self.apply_declarations(&mut declarations, intent, may_read.as_ref()).await?;
        let result = |applied: &Applied| match applied {
            Applied::Service(service) if !declared.contains(&ObjectKey::Service(service.service.clone())) => {
                ObjectResult::Affected(apply_result(service, answer, &binding))
            }
            _ => object_result(applied, answer, dry_run, &binding),
        };
        let mut response: v1::ApplyResponse = reply.applied.iter().map(result).collect();
        let services = declarations.iter().filter_map(Declaration::as_service).zip(reply.services());
        for (result, (declared, applied)) in response.results.iter_mut().zip(services) {
            result.images_with_user =
                applied.current.iter().flat_map(|it| images_with_user(declared, &it.spec)).collect();
        }
        response.release = reply.release.filter(|it| it.is_within(may_read.as_ref())).map(|it| (&*it).into());
        if dry_run {
            self.add_port_obstacles(&published, may_read.is_some(), &mut response.results).await;
        }
        Ok(response)
    }

    /// Applies declarations. Images that the cluster does not have are resolved through registries.
    pub(crate) async fn apply_declarations(
        &self,
        declarations: &mut [Declaration],
        intent: Intent,
        may_read: Option<&model::NamespaceSet>,
    ) -> Result<Reply, Status> {
        self.add_platforms(declarations, intent == Intent::DryRun, may_read).await?;
        self.apply_with_facts(declarations, intent, may_read).await
    }

    pub(crate) async fn do_delete(
        &self,
        asked: Authorized<v1::DeleteRequest>,
    ) -> Result<v1::DeleteResponse, Status> {
        let objects = asked.into_inner().into_keys().map_err(invalid)?;
        self.request(Request::Delete { objects }).await?;
        Ok(v1::DeleteResponse {})
    }

    pub(crate) async fn do_scale(
        &self,
        asked: Authorized<v1::ScaleRequest>,
    ) -> Result<v1::ScaleResponse, Status> {
        let may_read = asked.visible_namespaces();
        let request = asked.into_inner();
        let service = read_key(request.service)?;
        let replicas = request.replicas;
        let applied = self.request_one(Request::Scale { service, replicas }, may_read).await?;
        Ok(v1::ScaleResponse {
            generation: applied.generation.0,
            revision: revision(&applied),
            paused_revision: paused_revision(&applied),
            previous_replicas: applied.previous.map_or(0, |service| service.replicas()),
        })
    }

    pub(crate) async fn do_undo(
        &self,
        asked: Authorized<v1::UndoRequest>,
    ) -> Result<v1::UndoResponse, Status> {
        let (may_read, binding) = (asked.visible_namespaces(), asked.binding().clone());
        let request = asked.into_inner();
        let service = read_key(request.service)?;
        let downgrades = match request.downgrade || request.release.is_some_and(|it| it.downgrade) {
            true => Downgrades { failed: true, ..Downgrades::of(&service) },
            false => request.downgrades.unwrap_or_default().try_into()?,
        };
        if let Some(v1::UndoRelease { number, downgrade: _, abort, dry_run }) = request.release {
            let options = UndoOptions { number, downgrades, aborts: abort, is_dry_run: dry_run };
            let answer = if dry_run { Answer::Full } else { Answer::Brief };
            let reply = self.request_as(Request::UndoRelease { service, options }, may_read.as_ref()).await?;
            let release =
                reply.applied.iter().map(|applied| object_result(applied, answer, false, &binding)).collect();
            let kept = reply.kept.iter().map(Into::into).collect();
            return Ok(v1::UndoResponse { release: Some(release), kept, ..Default::default() });
        }
        let to = request.to_revision.map(RevisionNumber);
        let applied = self.request_one(Request::Undo { service, to, downgrades }, may_read).await?;
        Ok(v1::UndoResponse {
            generation: applied.generation.0,
            revision: revision(&applied),
            ..Default::default()
        })
    }

    pub(crate) async fn do_restart(
        &self,
        asked: Authorized<v1::RestartRequest>,
    ) -> Result<v1::RestartResponse, Status> {
        let may_read = asked.visible_namespaces();
        let service = read_key(asked.into_inner().service)?;
        let applied = self.request_one(Request::Restart { service }, may_read).await?;
        Ok(v1::RestartResponse {
            generation: applied.generation.0,
            revision: revision(&applied),
            paused_revision: paused_revision(&applied),
        })
    }

    pub(crate) async fn do_pause(
        &self,
        asked: Authorized<v1::PauseRequest>,
    ) -> Result<v1::PauseResponse, Status> {
        let may_read = asked.visible_namespaces();
        let service = read_key(asked.into_inner().service)?;
        let applied = self.request_one(Request::Pause { service }, may_read).await?;
        Ok(v1::PauseResponse { revision: revision(&applied) })
    }

    pub(crate) async fn request(&self, request: Request) -> Result<Reply, Status> {
        self.request_as(request, None).await
    }

    /// Sends a request whose refusal can concern other namespaces. `may_read` are those that the refusal may name;
    /// `None` for all.
    async fn request_as(
        &self,
        request: Request,
        may_read: Option<&model::NamespaceSet>,
    ) -> Result<Reply, Status> {
        self.event_loop.request(request).await.map_err(stopped)?.map_err(|error| refusal(error, may_read))
    }

    async fn request_one(
        &self,
        request: Request,
        may_read: Option<model::NamespaceSet>,
    ) -> Result<AppliedService, Status> {
        let reply = self.request_as(request, may_read.as_ref()).await?;
        reply.services().next().cloned().ok_or_else(|| Status::internal("the answer to the request is empty"))
    }
}

fn read_intent(request: &v1::ApplyRequest) -> Result<Intent, Status> {
    let options = match request.release.clone() {
        _ if request.dry_run => return Ok(Intent::DryRun),
        None => return Ok(Intent::Apply),
        Some(options) => model::ReleaseOptions::try_from(options).map_err(invalid)?,
    };
    if options.commit.as_ref().is_some_and(|commit| !model::Commit::is_id(&commit.id)) {
        return Err(invalid("the id of a commit has at most 80 letters, digits and hyphens"));
    }
    Ok(Intent::Release { options, newest_known: request.newest_known_release })
}

pub(crate) fn refusal(mut error: RequestError, may_read: Option<&model::NamespaceSet>) -> Status {
    error.hide_names(|namespace| may_read.is_none_or(|names| names.contains(namespace)));
    request_error(error)
}

pub(super) fn read_key(key: Option<v1::ServiceKey>) -> Result<ServiceKey, Status> {
    key.ok_or_else(|| invalid("no service is named"))?.try_into().map_err(invalid)
}

/// The amount of detail in the answer to an apply.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Answer {
    Full,
    /// Leaves out the previous and the new service.
    Brief,
}

fn object_result(applied: &Applied, answer: Answer, dry_run: bool, binding: &RoleBinding) -> ObjectResult {
    match applied {
        Applied::Service(service) => ObjectResult::Service(apply_result(service, answer, binding)),
        Applied::ValueSet(set) => {
            ObjectResult::ValueSet(value_sets::result(set, dry_run && answer == Answer::Full))
        }
        Applied::Namespace(namespace) => ObjectResult::Namespace(namespaces::result(namespace)),
    }
}

fn apply_result(applied: &AppliedService, answer: Answer, binding: &RoleBinding) -> v1::ApplyResult {
    use v1::apply_result::Outcome as Wire;
    let (outcome, rollout) = match applied.outcome {
        Outcome::Created { .. } => (Wire::Created, true),
        Outcome::Changed { rollout, .. } => (Wire::Changed, rollout),
        Outcome::Unchanged { .. } => (Wire::Unchanged, false),
        Outcome::Deleted | Outcome::Done => (Wire::Unspecified, false),
    };
    let full = |service: &Option<Arc<Service>>| service.clone().filter(|_| answer == Answer::Full);
    let is_declared = |runs: &Arc<Revision>| {
        runs.exposure.is_none()
            && applied.previous.as_ref().is_some_and(|known| *known.spec.template == *runs.template)
    };
    let is_omitted = answer == Answer::Brief || applied.running.iter().all(is_declared);
    let running = if is_omitted { &[] } else { applied.running.as_slice() };
    // A viewer's dry run must tell nothing about the characters of a secret.
    let may_know = |ValueWarning { set, .. }: &&ValueWarning| {
        set.kind == ValueSetKind::Config
            || authorize(binding, Permission::WriteSecrets, RequestScope::Namespace(&set.namespace)).is_ok()
    };
    v1::ApplyResult {
        value_warnings: applied.value_warnings.iter().filter(may_know).map(ToString::to_string).collect(),
        running: running.iter().map(|runs| v1::Revision::from(&**runs)).collect(),
        warnings: applied.warnings.clone(),
        notes: applied.notes.clone(),
        release: applied.current.as_ref().and_then(|service| Some(service.last_release.as_ref()?.number)),
        has_stages: applied.current.as_ref().is_some_and(|service| service.stage().is_some()),
        earlier_failure: applied.earlier_failure.clone(),
        paused_revision: paused_revision(applied),
        service: Some(v1::ServiceKey::from(&applied.service)),
        outcome: outcome.into(),
        generation: applied.generation.0,
        revision: revision(applied),
        rollout,
        previous: full(&applied.previous).as_deref().map(v1::Service::from),
        resolved: full(&applied.current).map(|service| v1::ServiceSpec::from(&*service.spec)),
        unfit: applied.unfit.iter().map(unfit).collect(),
        port_conflicts: Vec::new(),
        blocking_firewalls: Vec::new(),
        images_with_user: Vec::new(),
        unchecked_nodes: Vec::new(),
        namespace_allow_from: allow_from_to_wire(applied.namespace_rules.as_deref()),
    }
}

fn unfit(unfit: &Unfit) -> v1::UnfitReplicas {
    v1::UnfitReplicas { count: unfit.count, reason: Some(v1::Unplaceable::from(&unfit.reason)) }
}

fn revision(applied: &AppliedService) -> u64 {
    match applied.outcome {
        Outcome::Created { revision }
        | Outcome::Changed { revision, .. }
        | Outcome::Unchanged { revision } => revision.0,
        Outcome::Deleted | Outcome::Done => 0,
    }
}

/// Returns the target of a paused rollout that the change sets going again. A paused rollback has none.
fn paused_revision(applied: &AppliedService) -> Option<u64> {
    let before = applied.previous.as_ref().filter(|_| matches!(applied.outcome, Outcome::Changed { .. }))?;
    before.paused_target().map(|revision| revision.0)
}
