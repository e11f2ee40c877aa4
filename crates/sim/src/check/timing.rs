//! Minimum durations, measured by the simulation's clock regardless of the hosts' clocks.
//!
//! A replica must not count as available before it was ready for `minReady`, and a rollout must not fail before its
//! deadline. [`super::convergence`] checks that both happen eventually.

use std::collections::{BTreeMap, BTreeSet};

use agent_core::ContainerId;
use model::{ExitCause, Millis, ReplicaId, RestartWhen, RevisionNumber, Service, Slot, Timestamp};
use store::{Command, State, Step};

use crate::{Exemption, world::World};

/// The tolerance for times that are rounded to milliseconds and for the duration of a step.
pub(super) const SLACK: Millis = Millis(100);

/// The times of events by the simulation's clock.
#[derive(Debug, Default)]
pub(crate) struct Timing {
    /// The time at which a command with a given timestamp was first logged.
    decided: BTreeMap<Timestamp, Timestamp>,
    started: BTreeMap<ReplicaId, Timestamp>,
    /// The runs of each replica's main container.
    runs: BTreeMap<ReplicaId, Runs>,
    /// Replicas that may count as available because they completed successfully.
    completed: BTreeSet<ReplicaId>,
}

/// The maximum time for which the main container of a replica can have been observed as ready.
#[derive(Debug, Default)]
struct Runs {
    /// The start of readiness in the current run.
    ready_from: Option<Timestamp>,
    /// The longest readiness in all earlier runs.
    longest: Millis,
    /// The start of readiness and the end of each recent run. A leader continues to count until it learns of the end.
    before: Vec<(Timestamp, Timestamp)>,
}

/// The maximum time for which a leader may believe that an exited replica still runs.
const MAX_REPORT_DELAY: Millis = Millis(4_000);
/// The same for a node that is connected.
const NOTICES_EXIT_WITHIN: Millis = Millis(500);

impl Runs {
    fn end(&mut self, now: Timestamp) {
        let Some(from) = self.ready_from.take().filter(|from| *from <= now) else { return };
        self.longest = self.longest.max(now.since(from));
        self.before.retain(|(_, end)| now < *end + MAX_REPORT_DELAY);
        self.before.push((from, now));
    }

    /// Whether the container was ready for `span` without a break in any run.
    fn was_ready_for(&self, span: Millis, now: Timestamp) -> bool {
        self.longest + SLACK >= span || self.ready_from.is_some_and(|from| from + span <= now + SLACK)
    }
}

impl Timing {
    /// The simulation time at which the first container of a replica started.
    pub(super) fn started_at(&self, replica: ReplicaId) -> Option<Timestamp> {
        self.started.get(&replica).copied()
    }

    /// The simulation time at which a command with this timestamp was first logged.
    pub(super) fn decided_at(&self, at: Timestamp) -> Option<Timestamp> {
        self.decided.get(&at).copied()
    }
}

impl World {
    /// Records the start of a container. The first one counts as the start of its replica.
    pub(crate) fn record_start(&mut self, node: usize, id: &ContainerId) {
        let now = self.cx.now;
        self.timing.started.entry(id.replica).or_insert(now);
        self.check_image_of_database(node, id);
        let process = self.nodes[node].host.processes.get(id);
        let Some(process) = process.filter(|_| id.container.as_str() == "main") else { return };
        let has_probe = process.template.main.health.readiness.is_some();
        let ready = if has_probe { process.lifecycle.ready_from } else { Some(now) };
        let runs = self.timing.runs.entry(id.replica).or_default();
        // The end of the previous run was not recorded if it was caused by a reboot.
        runs.end(now);
        runs.ready_from = ready;
    }

    pub(crate) fn record_end(&mut self, node: usize, id: &ContainerId, cause: &ExitCause) {
        if id.container.as_str() != "main" {
            return;
        }
        let now = self.cx.now;
        if let Some(runs) = self.timing.runs.get_mut(&id.replica) {
            runs.end(now);
        }
        self.note_crash(node, id, cause);
        let process = self.nodes[node].host.processes.get(id);
        let may_complete = process.is_some_and(|one| one.template.restart.when != RestartWhen::Always);
        if may_complete && cause.is_success() {
            self.timing.completed.insert(id.replica);
        }
    }

    /// Checks a command that is logged for the first time.
    pub(crate) fn check_timing(&mut self, decider: usize, before: &State, command: &Command) {
        let now = self.cx.now;
        if let Some(at) = command.at() {
            self.timing.decided.entry(at).or_insert(now);
        }
        let Command::Progress { service, steps, .. } = command else { return };
        let Some(service) = before.service(service) else { return };
        let mut target = service.revision;
        for step in steps {
            match step {
                Step::Progressed { available } => {
                    self.check_available(before, service, target, *available);
                }
                Step::Complete => {
                    let wanted = self.slots_known_to(decider, before, service).len() as u32;
                    self.check_available(before, service, target, wanted);
                }
                Step::RollBack { reason, back_to } => {
                    self.check_deadline(before, service, reason);
                    target = *back_to;
                }
                Step::Pause { reason, .. } => self.check_deadline(before, service, reason),
                Step::Create { .. } | Step::Start { .. } | Step::Stop { .. } | Step::Forget { .. } => {}
                Step::Stage(_)
                | Step::Repair { .. }
                | Step::Instruct(_)
                | Step::Maintenance(_)
                | Step::Scale(_)
                | Step::Scripts(_) => {}
                Step::RolledBack | Step::PauseByUser | Step::Remove | Step::Target { .. } | Step::Run(_) => {}
            }
        }
    }

    pub(super) fn check_available(
        &mut self,
        before: &State,
        service: &Service,
        target: RevisionNumber,
        claimed: u32,
    ) {
        let now = self.cx.now;
        let min_ready = service.spec.update.min_ready;
        let may_be = |id: ReplicaId| {
            let runs = self.timing.runs.get(&id);
            runs.is_some_and(|runs| runs.was_ready_for(min_ready, now))
                || self.timing.completed.contains(&id)
                || self.may_be_unreported(before, id, min_ready)
                // The rollout of a halted service needs only replicas, and does not make its revision stable.
                || self.cx.exempts(Exemption::HaltedService, service.halt().is_some())
        };
        let at_target =
            before.replicas_of(&service.key).filter(|one| one.revision == target && one.run.is_none());
        let slots: BTreeSet<Slot> = at_target.filter(|one| may_be(one.id)).map(|one| one.slot).collect();
        if (slots.len() as u32) < claimed {
            let detail = format!("{}: {claimed} count as available, but only {slots:?} can be", service.key);
            self.cx.violate("replicas do not count as available before minReady", detail);
        }
    }

    /// Whether the replica would have been ready for long enough without its exit, of which no leader can know yet.
    fn may_be_unreported(&self, before: &State, id: ReplicaId, min_ready: Millis) -> bool {
        let now = self.cx.now;
        let node = before.replica(id).and_then(|replica| replica.node);
        let node = self.nodes.iter().position(|known| Some(known.info.id) == node);
        let reports = |node: usize| self.nodes[node].agent.as_ref().is_some_and(|agent| !agent.is_closing);
        let was_told = |end: Timestamp| {
            let is_connected = |node| self.connected_server(node, now.since(end)).is_some();
            end + NOTICES_EXIT_WITHIN <= now && node.is_some_and(|node| reports(node) && is_connected(node))
        };
        let is_held_back = |end: Timestamp| {
            node.map(|node| &self.nodes[node]).is_some_and(|node| {
                let is_closing = node.agent.as_ref().is_some_and(|agent| agent.is_closing);
                node.closing.0 <= end && (is_closing || now < node.closing.1 + MAX_REPORT_DELAY)
            })
        };
        let runs = self.timing.runs.get(&id).into_iter().flat_map(|runs| &runs.before);
        runs.filter(|&&(from, end)| from + min_ready <= now + SLACK && !was_told(end)).any(|&(_, end)| {
            now < end + MAX_REPORT_DELAY || self.cx.exempts(Exemption::UnreportedStop, is_held_back(end))
        })
    }

    fn check_deadline(&mut self, before: &State, service: &Service, reason: &str) {
        let now = self.cx.now;
        let policy = &service.spec.update;
        let has_passed = |from: Timestamp, span: Millis| from + span <= now + SLACK;
        if reason.contains("which it depends on") {
            // The reason quotes the deadline of another service, which is checked there.
            return;
        }
        let in_time = if reason.contains("no replica became available for") {
            let began = self.timing.decided_at(service.rollout.progressed_at);
            began.is_none_or(|began| has_passed(began, policy.progress_deadline))
        } else if reason.contains("was not ready within") {
            let mut started = before
                .replicas_of(&service.key)
                .filter(|one| one.run.is_none())
                .filter_map(|one| self.timing.started.get(&one.id));
            started.any(|started| has_passed(*started, policy.healthy_deadline))
        } else {
            return;
        };
        if !in_time {
            self.cx.violate("deadlines do not expire too early", format!("{}: {reason}", service.key));
        }
    }
}
