//! The requests of users about stages, as the manager commits them, and the reports of proxies.

use model::{Desired, Responses, RevisionNumber, ServiceKey, StagePosition, StageProgress};
use orchestrator::Plan;
use store::Step;

use super::Cluster;

impl Cluster {
    pub(crate) fn steps(&mut self, key: &ServiceKey, steps: Vec<Step>) {
        self.commit_plan(key, &Plan { steps, ..Plan::default() });
    }

    pub(crate) fn promote(&mut self, key: &ServiceKey) {
        self.go_to_stage(key, self.service(key).rollout.stage.unwrap().position.next().index());
    }

    pub(crate) fn skip_stages(&mut self, key: &ServiceKey) {
        self.go_to_stage(key, StagePosition::AfterStages.index());
    }

    fn go_to_stage(&mut self, key: &ServiceKey, index: u32) {
        let (_, progress) = self.service(key).stage().unwrap();
        self.steps(
            key,
            vec![Step::Stage(Some(StageProgress {
                position: StagePosition::from_index(index),
                since: None,
                ..progress
            }))],
        );
    }

    pub(crate) fn abort(&mut self, key: &ServiceKey) {
        self.steps(key, orchestrator::abort(&self.state, self.service(key)).unwrap_or_default());
    }

    /// Reports the numbers of all responses and of the failed ones.
    pub(crate) fn respond(
        &mut self,
        key: &ServiceKey,
        counts: impl IntoIterator<Item = (RevisionNumber, u64, u64)>,
    ) {
        let responses =
            |(revision, total, failed)| Responses { service: key.clone(), revision, total, failed };
        let report = counts.into_iter().map(responses).filter(|one| one.total > 0).collect();
        self.observed.responses_mut().record(&self.state, self.now, report);
    }

    /// Starts the replicas that the service needs now, and commits the plan that follows.
    pub(crate) fn make_ready(&mut self, key: &ServiceKey) {
        for _ in 0..2 {
            let plan = self.plan(key);
            self.commit_plan(key, &plan);
            self.place_all();
            let running = self.state.replicas_of(key).filter(|replica| replica.desired == Desired::Running);
            for id in running.map(|replica| replica.id).collect::<Vec<_>>() {
                self.observe(id, super::ready);
            }
        }
    }
}
