//! Every spec that is stored or runs is a valid manifest. The judge is the parser, as in `wharf get -o yaml | wharf apply`.

use manifest::{Declared, Form};
use model::{Service, ServiceDeclaration, ServiceSpec};
use store::State;

use crate::{Exemption, world::World};

impl World {
    /// Checks a service in a committed state, if its generation or its revision is new.
    pub(super) fn check_manifests(&mut self, state: &State, old: Option<&Service>, service: &Service) {
        if old.is_some_and(|old| (old.generation, old.revision) == (service.generation, service.revision)) {
            return;
        }
        if old.is_none_or(|old| old.spec != service.spec) {
            self.check_manifest(state, "stored specs are valid manifests", service, &service.spec);
        }
        // A rollback keeps the spec, and runs its settings with an earlier template.
        if let Some(earlier) = state.target_template(service).filter(|it| **it != *service.spec.template) {
            let mut running = service.spec.with_template(earlier.clone());
            running.placement.one_per = scheduler::one_per(state, service).cloned();
            self.check_manifest(state, "rollbacks run valid manifests", service, &running);
        }
    }

    fn check_manifest(&mut self, state: &State, rule: &'static str, service: &Service, spec: &ServiceSpec) {
        // The annotations of plans are long, and only cost time.
        let declared = Declared { spec, annotations: &Default::default(), ..service.into() };
        let is_undoing = state.open_releases().any(|release| release.state == model::ReleaseState::Failing);
        if let Err(errors) = manifest::parse("manifest", &manifest::to_yaml(declared, Form::Short))
            && !self.cx.exempts(Exemption::HalfOfUndo, is_undoing)
        {
            let Service { key, generation, revision, .. } = service;
            self.cx.violate(rule, format!("{key}, generation {generation}, revision {revision}: {errors}"));
        }
    }

    /// Checks the plan itself. A declaration that servers refuse would test nothing.
    pub(crate) fn check_declared(&mut self, declaration: &ServiceDeclaration) {
        if let Err(errors) = manifest::check(declaration) {
            self.cx.violate("plans declare valid manifests", errors.to_string());
        }
    }
}
