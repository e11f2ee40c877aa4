//! The problems that users see agree with the processes on the hosts. Problems begin and end with a delay, so this is a
//! condition of convergence.

use manager::View;
use model::{Problem, ProblemKind, RolloutPhase, Service, Severity, Subject, VolumeKey};
use problems::Facts;

use super::global::required_slots;
use crate::{Exemption, behaviour::Behaviour, bug::Bug, world::World};

impl World {
    /// Returns the rule that the problems of a cluster at rest violate, with the reason.
    pub(super) fn wrong_problems(&self, leader: usize, view: &View) -> Option<(&'static str, String)> {
        let wall = self.servers[leader].wall.shows(self.cx.now);
        let now = view.clock.cluster_time(self.servers[leader].own_time(self.cx.now)?);
        let shown = self.convergence.stale.as_ref().unwrap_or(view);
        let mut found = problems::find(shown, Facts { now, wall, ..Facts::default() }).problems;
        found.retain(|problem| problem.severity != Severity::Critical || !self.cx.has(Bug::HideProblems));
        let critical = || found.iter().filter(|problem| problem.severity == Severity::Critical);
        let mut unnamed =
            view.state.services().filter(|service| !critical().any(|it| it.is_about(&service.key)));
        if let Some(service) = unnamed.find(|service| self.is_out(view, service)) {
            let Service { key, rollout, .. } = &**service;
            let detail =
                format!("{key}: {:?}, waiting on {:?}; found {found:?}", rollout.phase, view.waiting_on(key));
            return Some(("a lasting outage has a problem", detail));
        }
        let is_named = |key: &&VolumeKey| {
            let subjects = [Subject::Volume((*key).clone()), Subject::Project(key.namespace.clone())];
            let names_them =
                |it: &Problem| it.kind == ProblemKind::FailoverStuck || it.reason.contains("later writes");
            found.iter().any(|it| it.subject == subjects[0] || it.subject == subjects[1] && names_them(it))
        };
        if let Some(key) = self.volumes_with_left_writes(&view.state).find(|key| !is_named(key)) {
            return Some(("the writes that a recovery has left are a problem", key.to_string()));
        }
        let baseless = found.iter().find(|problem| !self.has_cause(view, problem))?;
        Some(("a healthy cluster has no problem", format!("{baseless:?}")))
    }

    /// Whether a service or a worker is meant to run, but none of its replicas works. Scripts end.
    fn is_out(&self, view: &View, service: &Service) -> bool {
        !service.spec.is_job()
            && service.spec.template.restart.when != model::RestartWhen::Once
            && !required_slots(&view.state, service).is_empty()
            && !view.state.replicas_of(&service.key).any(|replica| self.serves(replica))
            && !self.cx.exempts(Exemption::HaltedService, service.halt().is_some())
            && !self.cx.exempts(Exemption::NoProbe, self.runs_without_probe(view, service))
    }

    fn runs_without_probe(&self, view: &View, service: &Service) -> bool {
        let replicas = view.state.replicas_of(&service.key);
        let mut programs =
            replicas.filter_map(|replica| self.nodes.iter().find_map(|node| node.host.main_of(replica.id)));
        programs.any(|program| program.template.main.health.readiness.is_none())
    }

    fn has_cause(&self, view: &View, problem: &Problem) -> bool {
        let was_recovered = view.state.backups().destination().is_some_and(|it| it.recovered_at.is_some());
        match (problem.kind, &problem.subject) {
            (ProblemKind::StateOutdated, _) => self.backups.was_restored(),
            // These two last until a user deploys again, or confirms the zone.
            (ProblemKind::ScriptLost, Subject::Service(key) | Subject::Job(key)) => {
                let volume = view.state.service(key).and_then(|service| view.state.lost_script(service));
                let is_replaced = volume.is_some_and(|volume| self.volumes.has_replaced_data(volume));
                self.cx.exempts(Exemption::ScriptBeforeRestore, is_replaced)
            }
            (ProblemKind::DnsRecords, Subject::Cluster) if self.backups.was_restored() || was_recovered => {
                let is_paused = view.state.routing().kept_zones().any(|zone| zone.settings.is_paused);
                self.cx.exempts(Exemption::ZonePausedAfterRestore, is_paused)
            }
            (ProblemKind::VolumeData, Subject::Volume(key))
                if self.volumes_with_left_writes(&view.state).any(|recovered| recovered == key) =>
            {
                true
            }
            (ProblemKind::FailoverRecovered, Subject::Project(name)) => {
                self.volumes_with_left_writes(&view.state).any(|key| key.namespace == *name)
            }
            (ProblemKind::FailoverStuck, Subject::Project(name)) => {
                let mut restored =
                    view.state.backups().restores().filter_map(|(subject, _)| subject.volume());
                restored.any(|key| key.namespace == *name)
            }
            (ProblemKind::FailoverUnprotected, _) => {
                self.backups.was_restored() || self.nodes.iter().any(|node| node.removed_from.is_some())
            }
            // `unsettled_backups` checks that no node can make such a restore.
            (ProblemKind::VolumeData, Subject::Volume(key))
                if view.state.backups().restore(&model::BackupSubject::Volume(key.clone())).is_some() =>
            {
                true
            }
            (ProblemKind::VolumeData, _) => {
                self.backups.was_restored() || self.nodes.iter().any(|node| node.removed_from.is_some())
            }
            // The simulated destination fails at random, and a failed check is repeated only much later.
            (ProblemKind::BackupFailed, _) if problem.reason.ends_with("503") => true,
            // Some simulated programs ignore their stop signal, and the problem lasts until the next change.
            (ProblemKind::StopTimeout, Subject::Service(key)) => {
                view.state.service(key).is_some_and(|service| service.killed.is_some())
            }
            // All hosts of a cluster at rest are connected.
            (ProblemKind::NodeLost | ProblemKind::ServerLost, _) => false,
            (_, Subject::Service(key) | Subject::Job(key)) => {
                view.state.service(key).is_some_and(|service| !self.is_healthy(view, service))
            }
            (_, Subject::Route { service, .. }) => view.state.service(service).is_some_and(|service| {
                service.wanted() == 0 || service.halt().is_some() || !self.is_healthy(view, service)
            }),
            _ => view.state.services().any(|service| !self.is_healthy(view, service)),
        }
    }

    fn is_healthy(&self, view: &View, service: &Service) -> bool {
        let has_failed_run = service.runs.iter().any(|run| run.result() != Some(model::RunResult::Succeeded));
        matches!(service.rollout.phase, RolloutPhase::Completed { .. })
            && Behaviour::SOUND.contains(&Behaviour::of(&service.spec.template.main))
            && service.maintenance.is_none()
            && !service.spent_slots().values().any(|script| *script != model::ScriptState::Succeeded)
            && !has_failed_run
            && view
                .state
                .replicas_of(&service.key)
                .all(|replica| self.converges(view, replica) && self.serves(replica))
    }
}
