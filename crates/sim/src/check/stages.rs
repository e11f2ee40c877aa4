//! Canary and blue-green rollouts: pauses last until their end or a promotion, the baseline keeps a replica in every
//! slot, no node exceeds the share of a stage, and exactly the bad releases fail because of their errors.

use std::collections::{BTreeMap, BTreeSet};

use model::{
    Millis, OnFailure, Responses, RevisionNumber, RolloutPhase, Service, ServiceKey, Stage, StageProgress,
    Timestamp,
};
use store::{State, Step};

use super::timing::SLACK;
use crate::{traffic::is_bad, world::World};

/// The errors of a bad release, at a share of at most two thirds, after which a leader has to know that it is bad.
const CONVINCING_ERRORS: u64 = 150;
/// The time in which a leader handles reports, and in which it may ignore those of a new attempt.
const REACTION: Millis = Millis(3_000);

#[derive(Debug, Default)]
pub(crate) struct Stages {
    /// The promotions that users have sent, and that no log entry has used yet.
    pub(crate) promotions: BTreeMap<ServiceKey, u32>,
    /// The simulation time at which each pause was first logged.
    pauses: BTreeMap<(ServiceKey, Timestamp), Timestamp>,
    /// The highest share that any log entry has given to a revision.
    released: BTreeMap<(ServiceKey, RevisionNumber), u8>,
    /// The errors of bad releases that were reported, by service, start of the rollout, and term.
    errors: BTreeMap<(ServiceKey, Timestamp, u64), Errors>,
}

#[derive(Debug)]
struct Errors {
    first_at: Timestamp,
    count: u64,
    convincing_at: Option<Timestamp>,
}

impl Stages {
    pub(super) fn note_released(&mut self, state: &State) {
        state.services().for_each(|service| self.release(service, service.rollout.stage));
    }

    fn release(&mut self, service: &Service, stage: Option<StageProgress>) {
        let known = self.released.entry((service.key.clone(), service.rollout.to)).or_default();
        *known = stage.map_or(100, |stage| stage.traffic).max(*known);
    }
}

impl World {
    /// Checks a plan that is logged for the first time.
    pub(super) fn check_stages(&mut self, term: u64, before: &State, service: &Service, steps: &[Step]) {
        let mut current = service.rollout.stage;
        for (position, step) in steps.iter().enumerate() {
            match step {
                Step::Stage(next) => {
                    let fails = matches!(steps.get(position + 1), Some(Step::RollBack { .. }));
                    if let Some(previous) = std::mem::replace(&mut current, *next).filter(|_| !fails) {
                        self.check_step(before, service, previous, *next);
                    }
                    self.stages.release(service, *next);
                }
                Step::Complete => self.check_not_bad(term, service),
                Step::RollBack { reason, .. } | Step::Pause { reason, .. } => {
                    self.check_bad(before, service, reason)
                }
                _ => {}
            }
        }
        let after = Service {
            rollout: model::Rollout { stage: current, ..service.rollout.clone() },
            ..service.clone()
        };
        if let Some(baseline) = store::baseline(&after).filter(|_| service.deleting_since.is_none()) {
            self.check_baseline(before, service, baseline, steps);
        }
    }

    fn check_step(
        &mut self,
        before: &State,
        service: &Service,
        previous: StageProgress,
        next: Option<StageProgress>,
    ) {
        if let Some(next) = next.filter(|next| next.traffic > previous.traffic) {
            let needed = (service.wanted() * u32::from(next.traffic)).div_ceil(100);
            self.check_available(before, service, service.rollout.to, needed);
        }
        if let Some(since) = next.and_then(|next| next.since) {
            self.stages.pauses.entry((service.key.clone(), since)).or_insert(self.cx.now);
        }
        let is_left = next.is_none_or(|next| next.position > previous.position);
        let is_real = service.wanted() > 0 && previous.baseline != service.rollout.to;
        if let Some(stage) =
            service.spec.update.strategy.stage(previous.position).filter(|_| is_left && is_real)
        {
            self.check_pause(&service.key, stage, previous);
        }
    }

    fn check_pause(&mut self, key: &ServiceKey, stage: Stage, progress: StageProgress) {
        let began = progress.since.and_then(|since| self.stages.pauses.get(&(key.clone(), since)));
        if began.zip(stage.pause).is_some_and(|(began, pause)| *began + pause <= self.cx.now + SLACK) {
            return;
        }
        match (self.stages.promotions.get_mut(key).filter(|left| **left > 0), stage.pause) {
            (Some(left), _) => *left -= 1,
            (None, Some(_)) => self.cx.violate("pauses are not shortened", format!("{key}: {progress:?}")),
            (None, None) => self.cx.violate("only users end manual pauses", format!("{key}: {progress:?}")),
        }
    }

    fn check_baseline(
        &mut self,
        before: &State,
        service: &Service,
        baseline: RevisionNumber,
        steps: &[Step],
    ) {
        // Requests of users are plans as well, but fill no slots.
        if steps.iter().all(|step| {
            matches!(
                step,
                Step::Stage(_)
                    | Step::RollBack { .. }
                    | Step::Run(_)
                    | Step::Maintenance(_)
                    | Step::Instruct(_)
                    | Step::PauseByUser
            )
        }) {
            return;
        }
        // All users of a shared volume stop for its last pass.
        let mut switching = before
            .volumes()
            .switching()
            .filter(|one| one.key.is_group() || one.copies.keys().any(|key| before.is_shared(key)));
        if switching.any(|transfer| before.services_of(transfer).contains(&service.key)) {
            return;
        }
        let is_stopped = |one| steps.iter().any(|step| matches!(step, Step::Stop { id, .. } if *id == one));
        let kept = before.replicas_of(&service.key).filter(|one| one.fills_slot() && !is_stopped(one.id));
        let created = steps.iter().filter_map(|step| match step {
            Step::Create { slot, revision, .. } => Some((*slot, *revision)),
            _ => None,
        });
        let all = kept.map(|one| (one.slot, one.revision)).chain(created);
        let slots: BTreeSet<_> = all.filter(|(_, revision)| *revision == baseline).collect();
        if slots.len() < service.wanted() as usize {
            self.cx
                .violate("the baseline keeps a replica in every slot", format!("{}: {slots:?}", service.key));
        }
    }

    /// Checks the load balancer of a node. A revision that has a share may take over if the node knows no other.
    pub(crate) fn check_shares(&mut self, node: usize) {
        let Some(state) = self.logs.state_at(self.agreement.newest()) else { return };
        // After a restore, nodes have replicas whose revision numbers are used again.
        if self.backups.was_restored() || state.services().all(|service| service.stage().is_none()) {
            return;
        }
        self.stages.note_released(state);
        let mut excess = None;
        for served in self.nodes[node].host.in_force.iter().map(|port| self.served(port)) {
            for (revision, one) in &served {
                let key = &one.assignment.service;
                let is_staged =
                    state.service(key).is_some_and(|of| of.stage().is_some() && of.revision == *revision);
                let allowed = self.stages.released.get(&(key.clone(), *revision)).copied().unwrap_or(100);
                let takes_over = allowed > 0 && one.percent > 99.9;
                if is_staged && !takes_over && one.percent > f64::from(allowed) + 0.1 {
                    excess =
                        Some(format!("node {node} gives {key}@{revision} {}% of {allowed}%", one.percent));
                }
            }
        }
        if let Some(detail) = excess {
            self.cx.violate("no revision gets more than the share of its stage", detail);
        }
    }

    /// Counts the errors of bad releases that reach the leader together with responses of a good baseline.
    pub(crate) fn note_responses(&mut self, server: usize, report: &[Responses]) {
        let Some(view) = self.servers[server].published.as_ref().filter(|view| view.is_leader) else {
            return;
        };
        let (state, now, term) = (&view.state, self.cx.now, self.logs.tip(server).term);
        for new in report.iter().filter(|_| self.plan.outage.is_none()) {
            let Some(service) = state.service(&new.service).filter(|of| of.revision == new.revision) else {
                continue;
            };
            let Some(baseline) = store::baseline(service) else { continue };
            let is_comparable = |old: &Responses| {
                old.service == new.service && old.revision == baseline && 2 * old.total >= new.total
            };
            let is_bad =
                |number| state.revision(&new.service, number).is_some_and(|one| is_bad(&one.template));
            if is_bad(new.revision) && !is_bad(baseline) && report.iter().any(is_comparable) {
                let first = Errors { first_at: now, count: 0, convincing_at: None };
                let attempt = (new.service.clone(), service.rollout.started_at, term);
                let errors = self.stages.errors.entry(attempt).or_insert(first);
                errors.count += if errors.first_at + REACTION <= now { new.failed } else { 0 };
                errors.convincing_at =
                    errors.convincing_at.or((errors.count >= CONVINCING_ERRORS).then_some(now));
            }
        }
    }

    fn check_not_bad(&mut self, term: u64, service: &Service) {
        let errors = self.stages.errors.get(&(service.key.clone(), service.rollout.started_at, term));
        let is_known =
            errors.and_then(|errors| errors.convincing_at).is_some_and(|at| at + REACTION <= self.cx.now);
        let is_judged = service.spec.update.on_failure != OnFailure::Continue;
        if is_known && is_judged && service.rollout.phase == RolloutPhase::Progressing {
            self.cx.violate("bad releases fail", format!("{} completes after {errors:?}", service.key));
        }
    }

    fn check_bad(&mut self, before: &State, service: &Service, reason: &str) {
        let is_good =
            before.revision(&service.key, service.revision).is_some_and(|one| !is_bad(&one.template));
        let rival = store::compared_revision(service).and_then(|old| before.revision(&service.key, old));
        let is_untried = rival.is_some_and(|one| one.status != model::RevisionStatus::Stable);
        let is_wrong = reason.starts_with("too many 5xx") && is_good && !self.backups.was_restored();
        if is_wrong && !self.cx.exempts(crate::Exemption::UntriedRival, is_untried) {
            self.cx.violate("good releases do not fail for errors", format!("{}: {reason}", service.key));
        }
    }
}
