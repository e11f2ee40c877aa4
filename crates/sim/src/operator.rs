//! The requests that users make because of what they see: they remove lost hosts, promote
//! rollouts, suspend schedules and cancel backlogs of runs so that the cluster can come to rest.

use manager::{Request, View};
use model::{Millis, Mode, RolloutPhase, Service, ServiceKey, Timestamp, Trigger};

use crate::{
    bug::Bug,
    check::schedules,
    plan::{NodeAction, UserRequest},
    world::World,
};

/// The number of active runs that a job can finish one after the other within the time limit for convergence.
const MAX_BACKLOG: usize = 3;
/// Users promote rollouts once in this many seconds.
const PROMOTION_INTERVAL: u64 = 10;
/// The time after the last fault for which some users leave a restored state as it is.
const HESITATION: Millis = Millis(30_000);

impl World {
    /// Switches a host off for good.
    pub(crate) fn lose_host(&mut self, node: usize, removed_after: Millis) {
        self.note_lost_host();
        self.reboot(node);
        self.nodes[node].removed_from = Some(self.cx.now + removed_after);
        // Servers count the replicas of the host as available until they know better.
        self.plan.gentle = false;
    }

    pub(crate) fn user_looks_at_cluster(&mut self) {
        let Some(leader) = self.leading().filter(|_| !self.users.are_waiting()) else { return };
        let Some(view) = &self.servers[leader].published else { return };
        let wall = self.servers[leader].wall.shows(self.cx.now);
        // A schedule that is behind stays active, and keeps the cluster from converging.
        let job = view.state.services().find(|job| self.cx.calm && schedules::is_current(job, wall));
        let suspension = job.and_then(|job| self.suspension(job));
        // The cluster can then come to rest with replicas that are newer than its state.
        let hesitates = self.plan.seed.is_multiple_of(2) && self.cx.now < self.plan.calm_at + HESITATION;
        let request = self
            .removal(view)
            .or_else(|| decision_after_restore(view).filter(|_| !hesitates))
            .or(suspension)
            .or_else(|| self.cancellation(view));
        if let Some(request) = request.or_else(|| self.due_promotion(view)) {
            self.user_asks_now(request);
        }
    }

    fn removal(&self, view: &View) -> Option<UserRequest> {
        let node = self.nodes.iter().position(|node| {
            node.removed_from.is_some_and(|from| from <= self.cx.now)
                && view.state.node(node.info.id).is_some()
        })?;
        if self.awaited_node == Some(node) {
            return None;
        }
        if view.state.backups().are_on() {
            return Some(self.host_recovery(view, self.nodes[node].info.id));
        }
        Some(UserRequest::Node(node, NodeAction::Remove))
    }

    /// Promotes a rollout that awaits it, or whose errors cannot be compared.
    fn due_promotion(&self, view: &View) -> Option<UserRequest> {
        let Timestamp(now_ms) = self.cx.now;
        let is_held = |service: &Service| {
            let says = |waiting: &model::WaitingOn| waiting.to_string().contains("cannot be compared");
            service.rollout.phase == RolloutPhase::Progressing
                && view.waiting_on(&service.key).iter().any(says)
        };
        let service = view.state.services().find(|service| service.awaits_promotion() || is_held(service))?;
        let is_due = (now_ms / 1_000).is_multiple_of(PROMOTION_INTERVAL);
        is_due.then(|| UserRequest::Promote { service: service.key.clone(), full: false })
    }

    pub(crate) fn promotion(&mut self, service: ServiceKey, full: bool) -> Request {
        if !self.cx.has(Bug::PromoteUnasked) {
            *self.stages.promotions.entry(service.clone()).or_default() += 1;
        }
        Request::Promote { service, full }
    }

    fn cancellation(&self, view: &View) -> Option<UserRequest> {
        let backlog = |job: &Service| job.runs.active().filter(|run| run.halt.is_none()).count();
        let job = view.state.services().find(|job| self.cx.calm && backlog(job) > MAX_BACKLOG)?;
        Some(UserRequest::CancelRuns(job.key.clone()))
    }

    /// Returns the last declaration of a job with a schedule, changed to suspend it.
    fn suspension(&self, job: &Service) -> Option<UserRequest> {
        let declared = self.plan.requests.iter().flat_map(|(_, request)| request.drafts());
        let mut of_job = declared.filter(|(key, draft)| **key == job.key && draft.spec.schedule().is_some());
        let mut draft = of_job.next_back()?.1.clone();
        // Other settings for runs could exceed the limits of the namespace.
        draft.spec.mode = job.spec.mode.clone();
        if let Mode::Job(spec) = &mut draft.spec.mode
            && let Trigger::Schedule(schedule) = &mut spec.trigger
        {
            schedule.is_suspended = true;
        }
        // Its dependencies may have been deleted.
        draft.spec.depends_on.clear();
        draft.spec.depends_on_start.clear();
        Some(UserRequest::Apply(vec![(job.key.clone(), draft)]))
    }
}

/// Accepts the older version of a service that was deployed after the restored backup, unless that has failed.
fn decision_after_restore(view: &View) -> Option<UserRequest> {
    let mut possible = view.state.services().filter(|it| {
        let is_changed = view.state.after_restore().generations.get(&it.key) != Some(&it.generation);
        let has_failed = is_changed
            && matches!(
                it.rollout.phase,
                RolloutPhase::RollingBack { .. }
                    | RolloutPhase::RolledBack { .. }
                    | RolloutPhase::Paused { .. }
            );
        it.rollout.awaited_run.is_none() && !has_failed
    });
    let outdated = possible.find(|it| view.state.explain_outdated(&it.key, it.revision).is_some())?;
    Some(UserRequest::Restart(outdated.key.clone()))
}
