//! The problem of a service whose replicas crash, run out of memory, or are not ready. A service has at most one.
//!
//! A crash loop lasts while the container runs between two crashes, so that it does not end and begin all the time. The
//! new replicas of a rollout are left to it at first: it fails by itself if they do. After a boot, programs may exit
//! until their dependencies have started.

use std::collections::{BTreeMap, BTreeSet};

use manager::View;
use model::{
    ContainerObserved, ContainerState, Desired, Event, EventKind, ExitCause, LimitHits, Millis, Observed,
    OnFailure, Phase, Problem, ProblemKind, ProblemLogs, Replica, RolloutPhase, ScriptState, Service,
    ServiceKey, Timestamp, waiting::roughly,
};

use super::{critical_if, hosts::LostNodes, releases, workloads::Workload};

/// A container that ran for this long before its exit is in no loop.
const LONG_RUN: Millis = Millis::from_secs(600);
/// A crash loop ends after twice the length of the last run without an exit, but not before this time.
const RECOVERY: Millis = Millis::from_secs(60);
/// The longest time for which a new member of a replicated service is unready without a problem.
const MEMBER_START: Millis = Millis::from_secs(180);
/// The time for which a single OOM kill is a problem.
const OOM_NOTICE: Millis = Millis::from_secs(900);
/// A replica that was ready for this long has started, also if its `minReady` is shorter.
const STARTED: Millis = Millis::from_secs(5);
/// The time for which a new replica may exit repeatedly. Its rollout fails earlier, unless other services are starting.
const TOLERATED_EXITS: Millis = Millis::from_secs(30);
/// The time for which a deploy may leave a site down. Routes hold its visitors that long by default.
const DEPLOY_OUTAGE: Millis = Millis::from_secs(60);
/// The time after a boot in which programs may exit repeatedly. A database may have to recover first.
const BOOT: Millis = Millis::from_secs(120);
/// The time for which a node may report obstacles to the start of a replica.
const PREPARATION: Millis = Millis::from_secs(10);

/// The trouble of one replica.
struct Trouble {
    kind: ProblemKind,
    /// Continues the name of the replica.
    words: String,
    since: Option<Timestamp>,
    /// Whether the replica serves at most for moments.
    is_out: bool,
    /// Whether the program has ended by itself, so that its logs say why.
    is_in_logs: bool,
}

/// Returns for each service the last failure of a replica that has crashed and was replaced just now. Such replicas are
/// not restarted in place, so only events show their loop.
pub(super) fn recently_replaced(view: &View, now: Timestamp) -> BTreeMap<&ServiceKey, &Event> {
    let events = view.state.events().rev();
    // Events from before a correction of the clock can be in the future.
    let recent: Vec<_> = events.take_while(|it| now.0.abs_diff(it.at.0) < 2 * RECOVERY.0).collect();
    let (mut exited, mut replaced) = (BTreeSet::new(), BTreeMap::new());
    for event in recent.into_iter().rev() {
        match (&event.service, &event.kind) {
            (_, EventKind::ContainerExited { replica, stop: None, exit, .. })
                if exit.cause != ExitCause::Unknown =>
            {
                exited.insert(replica);
            }
            (Some(key), EventKind::ReplicaFailed { replica, .. })
                if exited.contains(replica) && now.since(event.at) < RECOVERY =>
            {
                replaced.insert(key, &**event);
            }
            _ => {}
        }
    }
    replaced
}

impl Workload<'_> {
    /// `has_failed_rollout` leaves out the replicas that the problem of the rollout explains.
    pub(super) fn failing(
        &self,
        lost: &LostNodes,
        has_failed_rollout: bool,
        replaced: Option<&Event>,
    ) -> Option<Problem> {
        let (service, rollout) = (self.service, &self.service.rollout);
        let is_explained = |replica: &Replica| {
            replica.node.is_none_or(|node| lost.contains_key(&node))
                || has_failed_rollout && replica.revision == rollout.to && rollout.from != Some(rollout.to)
        };
        let replicas = self.replicas().filter(|it| it.desired != Desired::Stopped && !is_explained(it));
        let troubles: Vec<_> = replicas
            .filter_map(|replica| {
                Some((replica, self.trouble(replica, self.view.observed.replica(replica.id)?)?))
            })
            .collect();
        let Some((replica, worst)) = troubles.iter().min_by_key(|(_, it)| (!it.is_out, it.kind)) else {
            return self.unfinished_script().or_else(|| self.replacement(replaced?));
        };
        let more = match troubles.len() - 1 {
            0 => String::new(),
            1 => "; 1 more replica fails".to_owned(),
            more => format!("; {more} more replicas fail"),
        };
        let node = replica.node.map(|node| self.view.state.node_name(node)).unwrap_or_default();
        let deploy = match worst.kind {
            ProblemKind::CrashLoop | ProblemKind::OutOfMemory => self.after_change(replica.revision),
            _ => String::new(),
        };
        let reason = format!("{}.{} on {node} {}{more}{deploy}", service.key.name, replica.slot, worst.words);
        let is_out =
            |replica: &Replica| troubles.iter().any(|(it, trouble)| it.id == replica.id && trouble.is_out);
        let severity =
            critical_if(worst.is_out && !self.replicas().any(|it| self.may_serve(it) && !is_out(it)));
        let mut problem = Problem { since: worst.since, ..self.problem(worst.kind, severity, reason) };
        if self.view.observed.replica(replica.id).is_some_and(|seen| seen.timeline.started.is_some()) {
            problem.logs = Some(ProblemLogs { replica: Some(replica.id), ..ProblemLogs::default() });
        }
        if worst.kind == ProblemKind::NotReady {
            problem.check_output = self.check_output();
        }
        if worst.is_in_logs {
            problem.command = format!("wharf logs {} --replica {}", service.key, replica.id);
        }
        Some(problem)
    }

    /// Returns the problem of [`Service::killed`]. The next change of the service ends it.
    pub(super) fn killed_program(&self) -> Option<Problem> {
        let killed = self.service.killed.as_ref().filter(|it| it.generation == self.service.generation)?;
        let name = &killed.container;
        let program =
            if name.as_str() == "main" { "its program".to_owned() } else { format!("container {name}") };
        let reason = format!(
            "{program} was killed in a shrink or a sleep, because it still ran {} after its stop signal; \
             `stop_grace_period` (in a manifest, `stopGrace`) gives its work more time",
            roughly(killed.after)
        );
        let problem = self.problem(ProblemKind::StopTimeout, model::Severity::Warning, reason);
        Some(Problem { command: format!("wharf events {}", self.service.key), ..problem })
    }

    fn after_change(&self, revision: model::RevisionNumber) -> String {
        releases::after_change(self.view, self.service, revision, self.now).unwrap_or_default()
    }

    /// Returns the problem of a slot that stays empty, because its script was removed without having succeeded.
    fn unfinished_script(&self) -> Option<Problem> {
        let is_empty = |slot| !self.replicas().any(|it| it.slot == slot && it.fills_slot());
        let (key, mut spent) = (&self.service.key, self.service.spent_slots().iter());
        let (slot, _) = spent.find(|(slot, state)| **state == ScriptState::Started && is_empty(**slot))?;
        let reason =
            format!("{}.{slot} has failed or was stopped, and its restart policy leaves it down", key.name);
        let problem = self.problem(ProblemKind::NotReady, self.severity(), reason);
        Some(Problem { command: format!("wharf restart {key}"), ..problem })
    }

    fn replacement(&self, failure: &Event) -> Option<Problem> {
        let EventKind::ReplicaFailed { replica, reason, .. } = &failure.kind else { return None };
        let ignores_failures = self.service.spec.update.on_failure == model::OnFailure::Continue;
        let at = match self.service.rollout.phase {
            RolloutPhase::Completed { at } | RolloutPhase::RolledBack { at, .. } => at,
            RolloutPhase::Progressing if ignores_failures => self.service.rollout.started_at,
            // The result of the rollout tells of its failures.
            RolloutPhase::Progressing | RolloutPhase::RollingBack { .. } | RolloutPhase::Paused { .. } => {
                return None;
            }
        };
        let reason = format!("{reason}, and was replaced{}", self.after_change(self.service.revision));
        let problem = self.problem(ProblemKind::CrashLoop, self.severity(), reason);
        let logs = Some(ProblemLogs { replica: Some(*replica), ..ProblemLogs::default() });
        let command = format!("wharf logs {} --replica {replica}", self.service.key);
        (failure.at > at && !self.service.spec.is_job()).then_some(Problem { logs, command, ..problem })
    }

    fn trouble(&self, replica: &Replica, seen: &Observed) -> Option<Trouble> {
        let detail = || seen.message.as_ref().map(|message| format!(": {message}")).unwrap_or_default();
        let out = |kind, words, since| Some(Trouble { kind, words, since, is_out: true, is_in_logs: false });
        let boot_ends = self.last_boot(replica).map(|at| at + BOOT);
        if seen.phase <= Phase::Preparing {
            let is_stuck = seen.obstacle().is_some()
                && self.has_lasted(replica.placed_at?, PREPARATION)
                && self.boot_of(replica).is_none_or(|at| self.has_lasted(at, PREPARATION));
            return out(ProblemKind::NotReady, format!("cannot start{}", detail()), replica.placed_at)
                .filter(|_| is_stuck);
        }
        let is_new = self.is_awaited_by_rollout(replica, seen);
        let is_starting =
            seen.timeline.started.is_none_or(|started| self.now.since(started) < TOLERATED_EXITS);
        let keeps_site_down = is_new && self.keeps_site_down(seen);
        if replica.run.is_some() || is_new && is_starting && !keeps_site_down {
            return None;
        }
        let crashes = seen.containers.iter().filter_map(|container| self.crash(seen, container, boot_ends));
        let unready = match seen.phase {
            Phase::Running if keeps_site_down => {
                let words = format!("is not ready{}, and its deploy has stopped the old replica", detail());
                out(ProblemKind::NotReady, words, seen.timeline.started)
            }
            _ if is_new => None,
            Phase::Failed => out(ProblemKind::NotReady, format!("has failed{}", detail()), None),
            // Programs without ports are scripts, which are meant to end.
            Phase::Completed if !self.service.spec.template.ports.is_empty() => {
                let words = format!(
                    "has ended with exit code 0, and its restart policy does not start it again; `wharf restart {}` does",
                    self.service.key
                );
                out(ProblemKind::NotReady, words, None)
            }
            Phase::Running if self.is_overdue(seen) => {
                let since = seen.timeline.started.filter(|_| seen.timeline.ready.is_none());
                let is_spared =
                    self.service.spec.repairs.restart == model::RestartUnhealthy::Never && since.is_none();
                let advice =
                    if is_spared { "; wharf restarts it only with `repairs: {restart: always}`" } else { "" };
                let words = format!("is not ready{}{}{advice}", detail(), self.circumstances(seen));
                out(ProblemKind::NotReady, words, since)
            }
            _ => None,
        };
        crashes.chain(unready).chain(self.killed_process(seen)).min_by_key(|trouble| !trouble.is_out)
    }

    /// Whether the visitors of a site have waited too long for a replica that its rollout awaits.
    fn keeps_site_down(&self, seen: &Observed) -> bool {
        let (state, service) = (&self.view.state, self.service);
        let is_late = seen.timeline.started.is_some_and(|at| self.has_lasted(at, DEPLOY_OUTAGE));
        service.rollout.from.is_some_and(|from| from != service.rollout.to)
            && state.is_site(service)
            && (is_late || state.has_failed(service))
            && !self.replicas().any(|replica| self.may_serve(replica))
    }

    /// Continues the words about a failing check with a dependency that it may test, and the way to keep routes open.
    fn circumstances(&self, seen: &Observed) -> String {
        let (state, spec) = (&self.view.state, &self.service.spec);
        let is_down = |needed: &&Service| {
            !needed.spec.is_job()
                && needed.spent_slots().is_empty()
                && !state.replicas_of(&needed.key).any(|replica| self.may_serve(replica))
        };
        let down = state.all_dependencies(self.service).into_values().find(is_down);
        let mut words =
            down.map(|it| format!("; it depends on {}, which is down", it.key)).unwrap_or_default();
        if !spec.routes.is_empty() && seen.fallback().is_some() && !spec.is_last_resort(seen) {
            words += "; with `failOpen: true` (Compose: in `x-wharf`), routes would keep using it while none is ready";
        }
        words
    }

    /// Returns the last line that a failing check of any replica has printed.
    pub(super) fn check_output(&self) -> Option<String> {
        const MAX_BYTES: usize = 300;
        let seen = self.replicas().filter_map(|replica| self.view.observed.replica(replica.id));
        let line =
            seen.flat_map(|seen| seen.failed_checks()).find_map(|check| check.output.lines().next_back())?;
        Some(line[..line.floor_char_boundary(MAX_BYTES)].to_owned())
    }

    /// Returns the trouble of a container that has survived an OOM kill, as servers with worker processes do.
    fn killed_process(&self, seen: &Observed) -> Option<Trouble> {
        let at =
            self.view.observed.last_oom_kill(seen.replica).filter(|at| self.now.since(*at) < OOM_NOTICE)?;
        let memory = seen.containers.iter().map(|container| container.limits.memory).sum();
        let words =
            format!("still runs, but {}", LimitHits { memory, ..LimitHits::default() }.descriptions().pop()?);
        let since = (memory == 1).then_some(at);
        Some(Trouble { kind: ProblemKind::OutOfMemory, words, since, is_out: false, is_in_logs: false })
    }

    /// Whether a running rollout has created the replica, and still waits for it. A wait without a deadline must not
    /// hide an outage.
    fn is_awaited_by_rollout(&self, replica: &Replica, seen: &Observed) -> bool {
        let (rollout, update) = (&self.service.rollout, &self.service.spec.update);
        !rollout.phase.is_over()
            && update.on_failure != OnFailure::Continue
            && !(update.await_upgrades && self.is_overdue(seen))
            && replica.created_at >= rollout.started_at
            && !seen.was_ever_ready_for(update.min_ready, self.now)
    }

    /// Whether a running replica is not ready, although its containers had the time to start.
    fn is_overdue(&self, seen: &Observed) -> bool {
        let spec = &self.service.spec;
        let limit = match seen.timeline.ready {
            Some(_) => RECOVERY,
            // A deploy may wait for hours for a member that copies data, but its group is at risk meanwhile.
            None if spec.has_members() => spec.update.healthy_deadline.min(MEMBER_START),
            None => spec.update.healthy_deadline,
        };
        let changes = seen.containers.iter().filter_map(|container| match container.state {
            ContainerState::Running { since, .. } => Some(since),
            _ => container.last_exit.as_ref().map(|exit| exit.at),
        });
        seen.ready_since.is_none() && changes.max().is_some_and(|last| self.now.since(last) >= limit)
    }

    fn boot_of(&self, replica: &Replica) -> Option<Timestamp> {
        self.view.observed.node(replica.node?)?.booted_at
    }

    /// Returns the last boot of the node of a replica, or of a node with one of its dependencies.
    fn last_boot(&self, replica: &Replica) -> Option<Timestamp> {
        let of_dependency = |key| self.view.state.replicas_of(&key).filter_map(|it| self.boot_of(it)).max();
        self.service.dependencies().map(of_dependency).chain([self.boot_of(replica)]).max()?
    }

    /// The end of a run that began before `boot_ends` is no sign of a loop. A real one continues with later runs.
    fn crash(
        &self,
        seen: &Observed,
        container: &ContainerObserved,
        boot_ends: Option<Timestamp>,
    ) -> Option<Trouble> {
        // The cause is unknown after a restart of the host.
        let exit = container.last_exit.as_ref().filter(|exit| exit.cause != ExitCause::Unknown)?;
        let (exits, is_out) = match container.state {
            ContainerState::Ended if exit.cause.is_success() => return None,
            ContainerState::Ended => (container.restarts + 1, true),
            ContainerState::Waiting => (container.restarts, container.restarts >= 2),
            ContainerState::BackingOff { .. } => {
                (container.restarts + 1, container.restarts >= 1 && exit.ran_for < LONG_RUN)
            }
            ContainerState::Running { since, .. } => {
                let is_recent = self.now.since(since) < RECOVERY.max(Millis(2 * exit.ran_for.0));
                let is_loop = container.restarts >= 2 && exit.ran_for < LONG_RUN && is_recent;
                (container.restarts, is_loop && !self.has_started_after_all(seen))
            }
        };
        let is_excused = boot_ends.is_some_and(|end| match container.state {
            ContainerState::Ended => false,
            ContainerState::BackingOff { .. } => self.now < end,
            ContainerState::Waiting | ContainerState::Running { .. } => exit.at < end + exit.ran_for,
        });
        let is_out = is_out && !is_excused;
        let kind = match exit.cause {
            ExitCause::OutOfMemory { .. } if is_out || self.now.since(exit.at) < OOM_NOTICE => {
                ProblemKind::OutOfMemory
            }
            _ if is_out => ProblemKind::CrashLoop,
            _ => return None,
        };
        let name = &container.name;
        let part = if name.as_str() == "main" { String::new() } else { format!("(container {name}) ") };
        let times = if exits > 1 { format!("{exits} times, last ") } else { String::new() };
        let words = format!("{part}ended {times}after {}: {}", roughly(exit.ran_for), exit.cause);
        let is_in_logs = matches!(exit.cause, ExitCause::Code(_) | ExitCause::Signal(_));
        // The beginning of a loop is known only if the replica has never worked.
        let looping_since = seen.timeline.started.filter(|_| !seen.was_ever_ready_for(STARTED, self.now));
        let since = if exits <= 1 { Some(exit.at) } else { looping_since };
        Some(Trouble { kind, words, since, is_out, is_in_logs })
    }

    /// Whether all exits were before the replica became available. Programs often exit until their database is there.
    fn has_started_after_all(&self, seen: &Observed) -> bool {
        let span = self.service.spec.update.min_ready.max(STARTED);
        seen.longest_ready.is_some_and(|longest| longest < span)
            && seen.ready_since.is_some_and(|since| since + span <= self.now)
    }
}
