//! Converts the declared services of an apply to commands: resolves their images and values, and adds what the cluster
//! contributes to their specs.
//!
//! Start at this file, then `images`. Each other module contributes one part of a spec or of its commands.

pub(crate) mod images;

pub(crate) mod denylists;
pub(crate) mod failover;
pub(crate) mod handovers;
mod image_ports;
pub(crate) mod previews;
pub(crate) mod running;
mod scripts;

use model::{Author, ImageRef, Service, ServiceDeclaration, ServiceKey, ServiceSpec, Timestamp};
use store::{Apply, State};

use crate::{
    Codec, ImageError, Manager, RequestError, ValueError,
    requests::{
        next_nonce,
        value_sets::{DeclaredSets, Scope},
    },
    volumes::add_image_volumes,
};
use images::ImageResolver;

/// The obstacles of all services of one request.
#[derive(Default)]
struct Obstacles {
    invalid_uses: Vec<ValueError>,
    unresolved: Vec<ImageError>,
    /// The images whose `VOLUME` paths are needed.
    unknown: Vec<(ServiceKey, ImageRef)>,
}

impl<C: Codec> Manager<C> {
    pub(crate) fn applies(
        &self,
        now: Timestamp,
        declarations: Vec<ServiceDeclaration>,
        sets: &DeclaredSets,
    ) -> Result<Vec<Apply>, RequestError> {
        let (mut images, mut obstacles) = (self.image_resolver(now), Obstacles::default());
        let applies =
            declarations.into_iter().map(|one| self.resolved(now, one, (sets, &mut images), &mut obstacles));
        let mut applies = applies.collect::<Result<Vec<_>, _>>()?;
        let Obstacles { invalid_uses, unresolved, unknown } = obstacles;
        if !invalid_uses.is_empty() {
            return Err(RequestError::Values(invalid_uses));
        }
        if !unresolved.is_empty() {
            return Err(RequestError::Images(unresolved));
        }
        if !unknown.is_empty() {
            return Err(RequestError::NeedsFacts { images: unknown, folders: Vec::new() });
        }
        let state = self.proposed_state();
        while let Some(index) = scripts::next_due(state, &self.observed, &applies) {
            let Apply { service, spec, hash, .. } = &mut applies[index];
            spec.template.restart_nonce = next_nonce(state, service);
            *hash = self.hash(&spec.template);
        }
        Ok(applies)
    }

    fn resolved(
        &self,
        now: Timestamp,
        declaration: ServiceDeclaration,
        (sets, images): (&DeclaredSets, &mut ImageResolver<'_>),
        Obstacles { invalid_uses, unresolved, unknown }: &mut Obstacles,
    ) -> Result<Apply, RequestError> {
        let built = images.built(&declaration)?;
        let ServiceDeclaration {
            downgrades: _,
            key: service,
            labels,
            annotations,
            mut spec,
            keep_replicas,
            commit,
            amendment,
            registry,
            facts,
            expects,
            replaces,
            stays_stopped,
            client_level: _,
            built: _,
            folder_node: _,
            succeeds: _,
        } = declaration;
        let state = self.proposed_state();
        let existing = state.service(&service);
        let runs = existing.and_then(|existing| state.revision(&service, existing.revision));
        let keeps_exposure =
            amendment.is_some() && existing.is_some_and(|service| keeps_exposure(state, service, &spec));
        // The rollout of a failed revision is paused. A newer image or value may be its repair.
        let amended = runs.filter(|runs| amendment.is_some() && running::failure(runs).is_none());
        let scope = amended.map_or(Scope::All, |runs| {
            running::keep_values(runs, &mut spec.template);
            Scope::New
        });
        invalid_uses.extend(sets.resolve(state, &service, &mut spec.template, scope));
        let amendment = amended.and(amendment.as_ref());
        let kept = runs.map(|runs| running::kept_images(runs, spec.image_policy, amendment));
        let kept = Vec::from_iter(kept.into_iter().flatten().chain(&built));
        unresolved.extend(images.resolve(
            &service,
            &mut spec.template,
            spec.image_policy,
            &kept,
            &registry,
        )?);
        // The manifest does not contain the nonce of a requested restart; applying it again must neither undo the
        // restart nor repeat one that was rolled back.
        spec.template.restart_nonce = match runs {
            Some(runs) if replaces == Some(runs.number) => next_nonce(state, &service),
            Some(runs) => runs.template.restart_nonce,
            None => 0,
        };
        // Resolved before the log, which always contains a number: servers of all builds apply the same.
        let kept = existing.filter(|existing| keep_replicas && !spec.ends_group_of(&existing.spec));
        let highest = spec.scale.as_ref().map(|scale| scale.max);
        spec.replicas = highest.or(kept.map(|existing| existing.replicas())).unwrap_or(spec.replicas);
        let running = runs.map(|runs| &*runs.template);
        let mut missing = add_image_volumes(&service.name, &mut spec, running, &facts);
        missing.extend(self.follow_image_port(&mut spec, existing.map(|service| &**service), &facts));
        missing.dedup();
        unknown.extend(missing.into_iter().map(|image| (service.clone(), image)));
        if let Some(settings) = state.settings_of(&service.namespace) {
            settings.allowance.defaults.apply_to(&mut spec.template);
        }
        // The setting of a project must neither replace nor fence its other services.
        if spec.template.failover.is_some() && !spec.can_fail_over() {
            spec.template.failover = None;
        }
        spec.routes = denylists::ranked(&spec.routes);
        let hash = self.hash(&spec.template);
        // The same files from another checkout are no change.
        if let Some(same) = state.revisions(&service).find(|revision| revision.hash == hash) {
            spec.template = spec.template.to_inner().with_checkouts_of(Some(&same.template)).into();
        }
        let author = self
            .author()
            .map(|author| Author { commit: commit.filter(|id| model::Commit::is_id(id)), ..author });
        let schedule_from = spec.schedule().map(|_| self.clock.wall());
        Ok(Apply {
            service,
            labels,
            annotations,
            spec,
            hash,
            expects,
            release: Some(self.next_release()),
            schedule_from,
            stays_stopped,
            keeps_exposure,
            author,
            at: now,
        })
    }
}

/// Whether a spec that was made from a rolled back service leaves its routes and rules as they are.
fn keeps_exposure(state: &State, service: &Service, spec: &ServiceSpec) -> bool {
    state.kept_exposure(service).is_some() && {
        let shown = service.spec.with_template(spec.template.to_inner());
        denylists::ranked(&shown.routes) == denylists::ranked(&spec.routes)
            && shown.allow_from == spec.allow_from
    }
}

/// Returns a warning for each network of a service that it may not join.
pub(crate) fn network_warnings(state: &State, key: &ServiceKey) -> Vec<String> {
    let Some(service) = state.service(key) else { return Vec::new() };
    let denied =
        service.spec.networks.iter().filter(|name| state.networks_of(service).all(|own| own != *name));
    let warning = |name| {
        format!(
            "the network {name} connects no other namespace, until an administrator adds it to \
             `grants.networks` of namespace {}",
            key.namespace
        )
    };
    denied.map(warning).collect()
}

/// Returns a warning if `socketcall` of a service has no effect, or none on its running containers.
pub(crate) fn socketcall_warning((before, after): (&State, &State), key: &ServiceKey) -> Option<String> {
    let service = after.service(key)?;
    let is_allowed = after.allows_socketcall(key);
    if service.spec.socketcall && !is_allowed {
        return Some(format!(
            "`socketcall` (`seccomp:unconfined`) is ignored, because namespace {} is restricted and lacks the grant \
             `privileged`",
            key.namespace
        ));
    }
    let keeps_running = !service.spec.is_job() && before.service(key)?.revision == service.revision;
    (keeps_running && is_allowed != before.allows_socketcall(key)).then(|| {
        format!(
            "running containers keep their rule for `socketcall` (`seccomp:unconfined`); `wharf restart {key}` applies \
             the new one"
        )
    })
}

/// Returns sentences about the backup settings of a service that have no effect.
pub(crate) fn backup_warnings(state: &State, key: &ServiceKey) -> Vec<String> {
    let Some(spec) = state.service(key).filter(|it| it.deleting_since.is_none()).map(|it| &it.spec) else {
        return Vec::new();
    };
    if spec.backup.enabled && spec.backup != Default::default() && state.backups().destination().is_none() {
        return vec![
            "`backup` has no effect until `wharf backup setup` gives the cluster a destination".to_owned(),
        ];
    }
    let unknown =
        spec.backup.exclude.iter().filter(|text| !spec.template.mounts().any(|it| it.is_volume_called(text)));
    unknown
        .map(|text| {
            format!("`backup.exclude` has {text:?}, which is neither the name nor the path of a whole volume")
        })
        .collect()
}
