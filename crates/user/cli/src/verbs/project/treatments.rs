//! Applies [`deploy_planner::services`] to the services of an `up`.

use std::collections::{BTreeMap, BTreeSet};

use client::{status::ServiceView, text::lines};
use deploy_planner::services::{self, Dialect, Existing, Messages, Options, Selection, Treatment};
use model::{Name, ObjectKey, RolloutPhase, ServiceKey, Trigger};

use super::{containers, down};
use crate::{
    args::{
        self,
        compose::{State, Timeout},
    },
    manifests::Input,
    output::{eprint, warn_of},
    verbs::deploy::apply::Deployed,
};

/// The treatment of each selected service that exists already.
pub(super) struct Treatments {
    options: Options,
    all: BTreeMap<ServiceKey, Treatment>,
}

impl Treatments {
    pub(super) fn of(
        input: &Input,
        args: &args::Up,
        dialect: Dialect,
        deployed: &Deployed,
        can_rerun: bool,
    ) -> Treatments {
        let options = Options {
            dialect,
            force_recreate: args.creation.force_recreate,
            always_recreate_deps: args.always_recreate_deps,
            renew_anon_volumes: args.renew_anon_volumes,
            no_recreate: args.creation.no_recreate,
            no_start: args.no_start,
            stop_timeout: args.timeout.and_then(Timeout::of_stop),
        };
        let mut all = BTreeMap::new();
        for found in input.manifests.services().filter_map(|service| deployed.view(&service.key)) {
            let key = &found.service.key;
            let mut existing = Existing {
                selection: match &args.services.named[..] {
                    [] => Selection::WholeProject,
                    named if named.iter().any(|target| target.key(&input.namespace) == *key) => {
                        Selection::Named
                    }
                    _ => Selection::Dependency,
                },
                is_job: found.service.spec.is_job(),
                has_ended: has_run_to_its_end(found),
                is_halted: found.service.halt().is_some(),
                has_anonymous_volumes: !down::renewable_volumes(&found.service).is_empty(),
            };
            if existing.runs_again(&options) && !can_rerun {
                warn_of(&[format!(
                    "the servers are of an earlier version, so {key} runs again only if it has changed"
                )]);
                existing.has_ended = false;
            }
            all.insert(key.clone(), services::treatment(&existing, &options));
        }
        Treatments { options, all }
    }

    pub(super) fn with(&self, wanted: &[Treatment]) -> BTreeSet<ServiceKey> {
        self.all.iter().filter(|(_, own)| wanted.contains(own)).map(|(key, _)| key.clone()).collect()
    }

    /// Adapts the declarations, and leaves out kept services with their values and builds.
    pub(super) fn adapt(&self, input: &mut Input, args: &args::Up, deployed: &Deployed) {
        let selected = BTreeSet::from_iter(input.manifests.services().map(|service| service.key.clone()));
        let kept = self.with(&[Treatment::Keep, Treatment::KeepAndStart]);
        let needed = kept
            .iter()
            .filter_map(|key| deployed.service(key))
            .flat_map(|it| it.spec.required_objects(&it.key.namespace));
        let mut left_out = BTreeSet::from_iter(needed.filter(|key| key.as_service().is_none()));
        let mut messages = Messages::default();
        for (project, service) in input.translated_mut() {
            service.stays_stopped = args.no_start;
            let is_met = |name: &Name| {
                let key = ServiceKey { namespace: project.namespace.clone(), name: name.clone() };
                let phase = deployed.service(&key).map(|found| &found.rollout.phase);
                !args.no_deps
                    || selected.contains(&key)
                    || matches!(phase, Some(RolloutPhase::Completed { .. }))
            };
            services::omit_dependencies(service, is_met, &mut messages);
            if let Some((treatment, before)) = self.all.get(&service.key).zip(deployed.service(&service.key))
                && !treatment.adapt(service, before, &self.options, &mut messages)
            {
                left_out.insert(ObjectKey::Service(service.key.clone()));
            }
        }
        eprint(&lines(messages.notes.iter().map(|note| format!("note: {note}"))));
        warn_of(&messages.warnings);
        input.manifests.objects.retain(|object| !left_out.contains(&object.key()));
        let created = input.manifests.services().filter(|service| !kept.contains(&service.key));
        let used = Vec::from_iter(
            created.flat_map(|it| it.spec.template.images()).map(|image| image.reference.clone()),
        );
        input.retain_builds(|build| kept.is_empty() || used.contains(&build.image));
    }
}

/// Whether a service is a script or a job of deploys, and its program has ended.
fn has_run_to_its_end(found: &ServiceView) -> bool {
    let is_for_deploys = found.service.spec.mode.as_job().is_none_or(|job| job.trigger == Trigger::Change);
    let has_exited = containers::of(found).iter().any(|container| container.state == State::Exited);
    let was_only_stopped = found.service.instruction.stops() && found.service.spent_slots().is_empty();
    is_for_deploys && has_exited && containers::has_ended(found) && !was_only_stopped
}
