//! Runs the reconciler, and checks its invariants after every plan.

use std::collections::BTreeMap;

use model::{
    Desired, OnPartition, Phase, Replica, RevisionNumber, Scheduling, Service, StopReason, UpdateOrder,
};
use orchestrator::{Plan, RolloutLimits};
use store::Step;

use crate::world::World;

impl World {
    pub(crate) fn reconcile(&mut self) {
        let service = self.service.clone();
        let planned_for = self.cluster.service(&service).clone();
        let tracks = tracks(&planned_for);
        let before: Vec<Count> = tracks.iter().map(|track| Count::of(self, *track)).collect();
        self.note_given_up();
        let plan = self.cluster.plan(&service);
        assert!(plan.wake_at.is_none_or(|at| at > self.cluster.now), "{plan:?}");
        if self.is_traced && !plan.steps.is_empty() {
            println!("{:?}\n    {:?}", planned_for.rollout, plan.steps);
        }
        let stopped_ready = self.stopped_truly_ready(&plan);
        self.cluster.commit_plan(&service, &plan);
        self.note_given_up();
        for step in &plan.steps {
            match step {
                Step::Forget { id } => {
                    self.told.remove(id);
                }
                Step::Complete => self.tally.completed += 1,
                Step::RollBack { .. } => self.tally.failed += 1,
                Step::Pause { .. } => self.tally.paused += 1,
                Step::RolledBack => self.tally.rolled_back += 1,
                _ => {}
            }
        }
        let limits = RolloutLimits::of(&self.cluster.state, self.cluster.service(&service));
        self.check_availability(&planned_for, &stopped_ready, &plan);
        for (track, before) in tracks.into_iter().zip(before) {
            let (after, surge) = (Count::of(self, track), limits.max_surge.max(u32::from(track.is_some())));
            assert!(after.extra <= before.extra.max(surge), "{limits:?} {after:?} after {plan:#?}");
            assert!(
                after.twins <= before.twins,
                "two live replicas of one revision in a slot after {plan:#?}"
            );
        }
        self.check_stages(&planned_for, &plan);
        let again = self.cluster.plan(&service);
        assert_eq!(again.steps, [], "the first plan was not all that could be done: {plan:#?}");
        self.tell_all();
    }

    /// Checks that enough replicas stay if one that serves is stopped. Before the end of the stages, and in a rollback
    /// from them, only those of the baseline count.
    fn check_availability(&self, before: &Service, stopped_ready: &[RevisionNumber], plan: &Plan) {
        let service = self.cluster.service(&self.service);
        let baseline =
            before.rollout.stage.map(|stage| stage.baseline).filter(|one| *one != before.rollout.to);
        let only = baseline.filter(|one| *one == service.revision || store::baseline(service).is_some());
        let serves = |revision: &RevisionNumber| {
            baseline.is_none_or(|baseline| {
                *revision == baseline || only.is_none() && *revision == before.rollout.to
            })
        };
        if stopped_ready.iter().any(serves) {
            let (limits, after) = (RolloutLimits::of(&self.cluster.state, service), Count::of(self, only));
            assert!(after.available >= limits.must_be_available(), "{limits:?} {after:?} after {plan:#?}");
        }
    }

    pub(crate) fn is_available(&self, replica: &Replica) -> bool {
        let (observed, service) = (&self.cluster.observed, self.cluster.service(&self.service));
        let is_heard = replica.node.is_some_and(|node| observed.is_ready(node));
        let since = observed.replica(replica.id).and_then(|seen| seen.ready_since).filter(|_| is_heard);
        since.is_some_and(|since| since + service.spec.update.min_ready <= self.cluster.now)
    }

    /// Returns the revisions of the replicas that the plan replaces and that are in fact ready, whatever the leader knows.
    fn stopped_truly_ready(&self, plan: &Plan) -> Vec<RevisionNumber> {
        let wanted = self.cluster.service(&self.service).wanted();
        plan.steps
            .iter()
            .filter_map(|step| match step {
                Step::Stop {
                    id,
                    reason:
                        StopReason::Replaced { .. }
                        | StopReason::Failed { .. }
                        | StopReason::NodeDrained { .. }
                        | StopReason::Misplaced { .. }
                        | StopReason::Surplus,
                } => {
                    let is_ready = self.truth.get(id).is_some_and(|seen| seen.ready_since.is_some());
                    let replica = self.cluster.state.replica(*id)?;
                    (is_ready && replica.slot.get() <= wanted).then_some(replica.revision)
                }
                _ => None,
            })
            .collect()
    }

    /// Checks that replicas with `onPartition: stop` never run twice. If two replicas run in a slot, the older one
    /// must continue during partitions. The younger one may use `onPartition: stop` only if the older one was given
    /// up with its node.
    fn check_at_most_one(&self) {
        let mut running: BTreeMap<_, &Replica> = BTreeMap::new();
        let mut replicas: Vec<&Replica> = self.cluster.state.replicas().map(|replica| &**replica).collect();
        replicas.sort_by_key(|replica| (replica.created_at, replica.revision));
        for replica in replicas {
            let seen = self.truth.get(&replica.id);
            if !seen.is_some_and(|seen| matches!(seen.phase, Phase::Running | Phase::Stopping)) {
                continue;
            }
            let Some(older) = running.insert(replica.slot, replica) else { continue };
            let (first, second) = (self.on_partition(older), self.on_partition(replica));
            assert_eq!(first, OnPartition::Continue, "{} and {} run at once", older.id, replica.id);
            let is_given_up = second == OnPartition::Continue || self.given_up.contains(&older.id);
            assert!(is_given_up, "{} and {} run at once", older.id, replica.id);
        }
    }

    fn note_given_up(&mut self) {
        for replica in self.cluster.state.replicas().filter(|replica| replica.desired == Desired::Stopped) {
            let node = replica.node.and_then(|node| self.cluster.state.node(node));
            let is_down = node.is_some_and(|node| node.down_since.is_some());
            if is_down && !replica.node.is_some_and(|node| self.cluster.observed.is_ready(node)) {
                self.given_up.insert(replica.id);
            }
        }
    }

    /// Checks that, with stop-first, no two replicas of a slot have processes at the same time, except ones that were
    /// given up with their node.
    pub(crate) fn check_exclusive(&self) {
        self.check_at_most_one();
        if self.order == UpdateOrder::StartFirst {
            return;
        }
        let mut running = BTreeMap::new();
        for replica in self.cluster.state.replicas() {
            let seen = self.truth.get(&replica.id);
            if self.given_up.contains(&replica.id) {
                continue;
            }
            if seen.is_some_and(|seen| matches!(seen.phase, Phase::Running | Phase::Stopping)) {
                let other = running.insert(replica.slot, replica.id);
                assert_eq!(other, None, "two replicas run in slot {}", replica.slot);
            }
        }
    }
}

/// Returns the revisions that have a surge of their own, or `None` for all replicas together.
fn tracks(service: &Service) -> Vec<Option<RevisionNumber>> {
    service.rollout.stage.map_or(vec![None], |stage| vec![Some(stage.baseline), Some(service.rollout.to)])
}

/// Counts of the slots as the leader knows them, calculated independently of the reconciler.
#[derive(Debug)]
struct Count {
    /// Replicas of wanted slots that are available and not told to stop.
    available: u32,
    /// Live replicas beyond one per wanted slot.
    extra: u32,
    /// Live replicas beyond one per slot and revision, without evicted ones.
    twins: u32,
}

impl Count {
    fn of(world: &World, only: Option<RevisionNumber>) -> Count {
        let (cluster, observed) = (&world.cluster, &world.cluster.observed);
        let service = cluster.service(&world.service);
        let mut count = Count { available: 0, extra: 0, twins: 0 };
        let mut live: BTreeMap<u32, Vec<_>> = BTreeMap::new();
        for replica in cluster.state.replicas_of(&world.service) {
            let is_wanted = replica.slot.get() <= service.wanted();
            if !is_wanted
                || replica.desired != Desired::Running
                || only.is_some_and(|only| only != replica.revision)
            {
                continue;
            }
            let seen = observed.replica(replica.id);
            let is_heard = replica.node.is_some_and(|node| observed.is_ready(node));
            count.available += u32::from(world.is_available(replica));
            if seen.is_none_or(|seen| seen.phase < Phase::Completed) {
                let node = replica.node.and_then(|node| cluster.state.node(node));
                if !is_heard && node.is_some_and(|node| node.down_since.is_some()) {
                    continue;
                }
                let leaves = node.is_some_and(|node| {
                    let is_drained = matches!(node.scheduling, Scheduling::Draining { .. });
                    is_drained || service.spec.placement.lacking(&node.effective_labels()).is_some()
                });
                live.entry(replica.slot.get()).or_default().push((replica.revision, leaves));
            }
        }
        for revisions in live.values_mut() {
            count.extra += revisions.len() as u32 - 1;
            revisions.retain(|(_, leaves)| !leaves);
            let all = revisions.len();
            revisions.sort_unstable();
            revisions.dedup();
            count.twins += (all - revisions.len()) as u32;
        }
        count
    }
}
