//! Canary and blue-green rollouts in the random clusters: their strategies, the requests of users, and their invariants.

use std::collections::BTreeSet;

use model::{BlueGreen, CanaryStep, Millis, Replica, RevisionNumber, RolloutPhase, Service, Strategy};
use orchestrator::Plan;
use store::Step;

use crate::world::World;

impl World {
    pub(crate) fn any_strategy(&mut self) -> Strategy {
        match self.below(6) {
            0 => Strategy::Rolling,
            1 | 2 => {
                let (pause, keep) = (self.any_pause(), Millis(self.below(3) * 15_000));
                Strategy::BlueGreen(BlueGreen { preview: None, pause, keep })
            }
            _ => {
                let mut shares: Vec<u8> =
                    (0..=self.below(3)).map(|_| self.below(10) as u8 * 10 + 10).collect();
                shares.sort_unstable();
                let steps = shares.into_iter().map(|traffic| CanaryStep { traffic, pause: self.any_pause() });
                Strategy::Canary(steps.collect())
            }
        }
    }

    fn any_pause(&mut self) -> Option<Millis> {
        (self.below(3) > 0).then(|| Millis(self.below(3) * 15_000))
    }

    pub(crate) fn promote_or_abort(&mut self) {
        let key = self.service.clone();
        let service = self.cluster.service(&key).clone();
        match (&service.rollout.phase, self.below(8)) {
            (RolloutPhase::Progressing | RolloutPhase::Paused { .. }, 0)
                if service.revision == service.rollout.to =>
            {
                self.cluster.abort(&key);
            }
            (RolloutPhase::Progressing, 1) => self.cluster.steps(&key, vec![Step::PauseByUser]),
            (RolloutPhase::Progressing, 2) if service.stage().is_some() => self.cluster.skip_stages(&key),
            _ if service.awaits_promotion() => self.cluster.promote(&key),
            _ => {}
        }
    }

    /// Checks a committed plan. `before` is the service for which it was made.
    pub(crate) fn check_stages(&mut self, before: &Service, plan: &Plan) {
        let (now, wanted) = (self.cluster.now, before.wanted());
        let after = self.cluster.service(&self.service).clone();
        let mut current = before.rollout.stage;
        for (position, step) in plan.steps.iter().enumerate() {
            let Step::Stage(next) = *step else { continue };
            let previous = std::mem::replace(&mut current, next).expect("only users begin stages");
            if next.is_some_and(|next| next.traffic > previous.traffic) {
                let needed = (wanted * u32::from(next.map_or(0, |next| next.traffic))).div_ceil(100);
                let serving = self.slots_with(before.rollout.to, |one| self.is_available(one));
                assert!(serving >= needed, "{serving} of {needed} replicas get more traffic: {plan:#?}");
                self.tally.shares_raised += 1;
            }
            let fails = matches!(plan.steps.get(position + 1), Some(Step::RollBack { .. }));
            let is_left = !fails && next.is_none_or(|next| next.position > previous.position);
            let is_real = wanted > 0 && previous.baseline != before.rollout.to;
            if let Some(stage) =
                before.spec.update.strategy.stage(previous.position).filter(|_| is_left && is_real)
            {
                let end = previous.since.zip(stage.pause).map(|(since, pause)| since + pause);
                assert!(end.is_some_and(|end| end <= now), "the pause is skipped: {previous:?} {plan:#?}");
            }
        }
        if let Some(baseline) = store::baseline(&after) {
            assert_eq!(self.slots_with(baseline, |_| true), wanted, "the baseline is incomplete: {plan:#?}");
        }
        if let Some((stage, progress)) = after.stage() {
            assert!(progress.traffic <= stage.traffic, "{progress:?} exceeds {stage:?}");
        }
        if plan.steps.iter().any(|step| matches!(step, Step::RollBack { .. } | Step::Pause { .. })) {
            let is_staged = after.stage().is_some() || after.revision != after.rollout.to;
            let traffic = after.rollout.stage.filter(|_| is_staged).map_or(0, |stage| stage.traffic);
            assert_eq!(traffic, 0, "a failed revision keeps its traffic: {plan:#?}");
        }
    }

    /// Counts the slots with a kept replica of a revision.
    fn slots_with(&self, revision: RevisionNumber, counts: impl Fn(&Replica) -> bool) -> u32 {
        let replicas = self.cluster.state.replicas_of(&self.service);
        let kept = replicas.filter(|one| one.revision == revision && one.fills_slot() && counts(one));
        kept.map(|one| one.slot).collect::<BTreeSet<_>>().len() as u32
    }
}
