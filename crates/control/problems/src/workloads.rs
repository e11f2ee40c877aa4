//! The problems of each service and job, without those that are consequences of others. Start at [`problems`].

use std::{collections::BTreeMap, sync::Arc};

use manager::View;
use model::{
    Desired, Millis, Mode, PauseCause, Problem, ProblemKind, ProblemLogs, Replica, RolloutPhase, Service,
    ServiceKey, Severity, Subject, Timestamp, Trigger, Unplaceable, WaitingOn,
};
use store::ReportedCopies;

use super::{critical_if, hosts::LostNodes, replicas, runs};

/// The time for which a new replica may be without a node. Replicas that stop free their resources meanwhile.
const UNPLACED_AFTER: Millis = Millis::from_secs(5);

/// The time by which the pause of a stage may be late. A new leader prolongs it by as much.
const OVERDUE_PAUSE: Millis = Millis::from_secs(300);

/// One service or job at one moment.
#[derive(Clone, Copy)]
pub(super) struct Workload<'a> {
    pub(super) view: &'a View,
    pub(super) service: &'a Service,
    pub(super) now: Timestamp,
}

/// Returns the problems of all services and jobs, and adds those that suffer from lost nodes to the problems of these.
pub(super) fn problems(
    view: &View,
    lost: &mut LostNodes,
    of_volumes: &[Problem],
    now: Timestamp,
) -> Vec<Problem> {
    let replaced = replicas::recently_replaced(view, now);
    let (mut problems, mut failed) = (Vec::new(), BTreeMap::new());
    for service in view.state.services().filter(|service| is_lasting(service) && service.halt().is_none()) {
        let (workload, key) = (Workload { view, service, now }, &service.key);
        let lacks_node = workload.add_to_lost_nodes(lost);
        let lacks_data = of_volumes.iter().any(|it| it.kind == ProblemKind::VolumeData && it.is_about(key));
        let unplaced = workload.unplaced(lost, lacks_node).filter(|_| !lacks_data);
        let rollout = workload.rollout().map(|problem| workload.with_way_back(problem));
        let has_failed = rollout.as_ref().is_some_and(|it| it.kind == ProblemKind::RolloutFailed);
        let is_paused = matches!(service.rollout.phase, RolloutPhase::Paused { .. });
        let run = service.spec.is_job().then(|| runs::failed(service)).flatten();
        match run.or(rollout) {
            // The rollout completes by itself once its replicas have nodes.
            Some(_) if has_failed && is_paused && unplaced.is_some() => {}
            Some(problem) if problem.kind == ProblemKind::RolloutWaiting => problems.push(problem),
            Some(problem) => drop(failed.insert(key, problem)),
            None => {}
        }
        let failing = (!lacks_data).then(|| workload.failing(lost, has_failed, replaced.get(key).copied()));
        problems.extend(
            [
                unplaced,
                failing.flatten().map(|problem| workload.with_way_back(problem)),
                workload.missing_primary(),
                runs::missed(service),
                workload.maintenance(),
                workload.killed_program(),
            ]
            .into_iter()
            .flatten(),
        );
    }
    problems.extend(fold_dependents(view, failed));
    add_dependents(view, &mut problems);
    problems
}

/// Lists services as affected by the problems of the dependencies for which they wait, also if no rollout has failed.
fn add_dependents(view: &View, problems: &mut [Problem]) {
    let causes = problems.iter_mut().filter(|problem| problem.kind != ProblemKind::RolloutWaiting);
    for problem in causes {
        let Some(cause) = problem.subject.service().cloned() else { continue };
        let waits = |service: &&Arc<Service>| {
            let mut waiting = view.waiting_on(&service.key).iter();
            is_lasting(service)
                && waiting.any(|waiting| matches!(waiting, WaitingOn::Dependency { .. }))
                && view.state.all_dependencies(service).contains_key(&cause)
        };
        let dependents = view.state.services_in(&cause.namespace).filter(waits);
        problem.affected.extend(dependents.map(|service| service.key.clone()));
    }
}

/// Whether a workload is neither being deleted, nor the job of one `wharf run`.
fn is_lasting(service: &Service) -> bool {
    service.deleting_since.is_none()
        && service.spec.mode.as_job().is_none_or(|job| job.trigger != Trigger::Attach)
}

/// Lists services that wait for a failed dependency as affected by its problem, in place of a failure of their own.
fn fold_dependents(view: &View, mut failed: BTreeMap<&ServiceKey, Problem>) -> Vec<Problem> {
    if failed.is_empty() {
        return Vec::new();
    }
    let awaited = |key: &ServiceKey| {
        let dependencies = view.waiting_on(key).iter().filter_map(|waiting| {
            let WaitingOn::Dependency { service: name } = waiting else { return None };
            Some(ServiceKey { namespace: key.namespace.clone(), name: name.clone() })
        });
        dependencies.max_by_key(|dependency| failed.contains_key(dependency))
    };
    // Dependencies have no cycles. The limit keeps a damaged state from blocking the server.
    let longest_chain = view.state.services().count();
    let cause = |key| {
        let chain = std::iter::successors(awaited(key), awaited).take(longest_chain);
        chain.filter(|dependency| failed.contains_key(dependency)).last()
    };
    let lasting = view.state.services().filter(|service| is_lasting(service));
    let dependents: Vec<_> =
        lasting.filter_map(|service| Some((&service.key, cause(&service.key)?))).collect();
    for (dependent, cause) in dependents {
        if let Some(problem) = failed.get_mut(&cause) {
            problem.affected.push(dependent.clone());
            failed.remove(dependent);
        }
    }
    failed.into_values().collect()
}

impl Workload<'_> {
    pub(super) fn replicas(&self) -> impl Iterator<Item = &Arc<Replica>> {
        self.view.state.replicas_of(&self.service.key)
    }

    /// Whether a span has passed since a stored time. That time is in the future after the cluster's clock was set back.
    pub(super) fn has_lasted(&self, since: Timestamp, span: Millis) -> bool {
        self.now.since(since).max(since.since(self.now)) >= span
    }

    /// Whether no successor of a replica has become ready yet. One without a report may have.
    fn awaits_successor(&self, lost: &Replica) -> bool {
        let is_missing = |new: &Arc<Replica>| {
            new.node.is_none()
                || self.view.observed.replica(new.id).is_some_and(|it| it.timeline.ready.is_none())
        };
        let in_slot =
            || self.replicas().filter(|new| new.fills_slot() && new.slot == lost.slot && new.id != lost.id);
        in_slot().any(|new| new.revision == lost.revision) && in_slot().all(is_missing)
    }

    /// Whether a replica is ready, or has not been reported to this leader by a node that may still do so.
    pub(super) fn may_serve(&self, replica: &Replica) -> bool {
        let Some(node) = replica.node.and_then(|node| self.view.state.node(node)) else { return false };
        let is_ready = match self.view.observed.replica(replica.id) {
            // Other last resorts have checks that speak against them.
            Some(seen) => {
                seen.ready_since.is_some() || seen.lacks_check() && self.service.spec.is_last_resort(seen)
            }
            None => !self.view.observed.is_ready(node.info.id),
        };
        is_ready && replica.fills_slot() && node.down_since.is_none()
    }

    /// Critical if nothing serves, or if a job cannot run.
    pub(super) fn severity(&self) -> Severity {
        let is_wanted =
            self.service.spec.is_job() || self.view.counts(&self.service.key, self.now).wanted > 0;
        critical_if(is_wanted && !self.replicas().any(|replica| self.may_serve(replica)))
    }

    pub(super) fn problem(&self, kind: ProblemKind, severity: Severity, reason: String) -> Problem {
        let key = self.service.key.clone();
        let command = format!("wharf describe {key}");
        let subject = if self.service.spec.is_job() { Subject::Job(key) } else { Subject::Service(key) };
        Problem::new(kind, severity, subject, reason, command)
    }

    /// Lists the service as affected by the lost nodes whose replicas are not replaced yet. Returns whether there is one.
    fn add_to_lost_nodes(&self, lost: &mut LostNodes) -> bool {
        let mut is_affected = false;
        for replica in self.replicas() {
            let Some(problem) = replica.node.and_then(|node| lost.get_mut(&node)) else { continue };
            let is_replaced = replica.desired == Desired::Stopped || self.view.state.has_substitute(replica);
            if !is_replaced || self.awaits_successor(replica) {
                problem.affected.push(self.service.key.clone());
                is_affected = true;
            }
        }
        is_affected
    }

    /// Returns the problem of replicas without a node. Those that only lost nodes could take are added to their problems.
    fn unplaced(&self, lost: &mut LostNodes, lacks_node: bool) -> Option<Problem> {
        let waiting = self.view.waiting_on(&self.service.key);
        let unplaced = self.replicas().filter(|it| it.node.is_none() && it.desired != Desired::Stopped);
        let (count, oldest) = unplaced.fold((0, None::<&Arc<Replica>>), |(count, oldest), next| {
            (count + 1, oldest.filter(|it| it.created_at <= next.created_at).or(Some(next)))
        });
        let oldest = oldest.filter(|replica| self.has_lasted(replica.created_at, UNPLACED_AFTER))?;
        let placement = waiting.iter().find_map(|waiting| match waiting {
            WaitingOn::Placement { reason, .. } => Some(reason),
            _ => None,
        });
        // A global service does not wait for the nodes that it leaves out.
        let left_out = self
            .view
            .observed
            .refusals()
            .exhausted(oldest.id)
            .filter(|_| self.service.spec.mode == Mode::Global);
        let reason = placement.or(left_out)?;
        let frees_room = reason.too_little_cpu + reason.too_little_memory > 0
            && waiting.iter().any(|waiting| matches!(waiting, WaitingOn::Stop { .. }));
        if frees_room || reason.may_pass() && (lacks_node || self.waits_for_silent_nodes(reason, lost)) {
            return None;
        }
        let reason = match (placement, oldest.target) {
            (None, Some(node)) => {
                format!("node {} cannot take its replica: {reason}", self.view.state.node_name(node))
            }
            _ if count == 1 => format!("no node can take a replica: {reason}"),
            _ => format!("no node can take {count} replicas: {reason}"),
        };
        Some(Problem {
            since: Some(oldest.created_at),
            ..self.problem(ProblemKind::Unplaced, self.severity(), reason)
        })
    }

    /// Whether only nodes without a session could take a replica, or one of them may be back in a moment.
    fn waits_for_silent_nodes(&self, reason: &Unplaceable, lost: &mut LostNodes) -> bool {
        if reason.not_ready < reason.nodes {
            let mut nodes = self.view.state.nodes().map(|node| node.info.id);
            return nodes.any(|node| !self.view.observed.is_ready(node) && !lost.contains_key(&node));
        }
        let has_data = |node: &Problem| reason.volumes.iter().all(|bound| bound.node == node.subject.name());
        for node in lost.values_mut().filter(|node| has_data(node)) {
            node.affected.push(self.service.key.clone());
        }
        true
    }

    fn rollout(&self) -> Option<Problem> {
        let (key, rollout) = (&self.service.key, &self.service.rollout);
        let (to, revision) = (rollout.to, self.view.state.revision(key, rollout.to));
        let waiting = |reason, since| {
            let command = format!("wharf rollout status {key}");
            Some(Problem {
                since,
                command,
                ..self.problem(ProblemKind::RolloutWaiting, Severity::Warning, reason)
            })
        };
        let image = revision.map(|it| format!(" ({})", it.template.main.image.reference)).unwrap_or_default();
        let (reason, since) = match &rollout.phase {
            RolloutPhase::Progressing if self.service.awaits_promotion() => {
                let reason = format!(
                    "revision {to} awaits promotion; continue with `wharf rollout promote {key}`, or go back with \
                     `wharf rollout abort {key}`"
                );
                return waiting(reason, rollout.stage.and_then(|stage| stage.since));
            }
            RolloutPhase::Progressing => {
                let (reason, since) = self.overdue_stage().or_else(|| self.missing_dependency())?;
                return waiting(reason, Some(since));
            }
            RolloutPhase::Completed { .. } => return None,
            RolloutPhase::Paused { reason, at, cause: PauseCause::User | PauseCause::Release } => {
                let next =
                    format!("`wharf rollout resume {key}` continues, `wharf rollout undo {key}` goes back");
                return waiting(
                    format!("the rollout of revision {to} is paused ({reason}); {next}"),
                    Some(*at),
                );
            }
            RolloutPhase::Paused { reason, at, .. } => {
                let next =
                    format!("apply a repaired manifest, or try again with `wharf rollout resume {key}`");
                (format!("{reason}; revision {to}{image} is paused: {next}"), Some(*at))
            }
            RolloutPhase::RollingBack { back_to, reason } => {
                (format!("revision {to}{image} is rolling back to {back_to}: {reason}"), None)
            }
            RolloutPhase::RolledBack { back_to, reason, at } => {
                let next =
                    format!("deploy again, or accept this with `wharf rollout undo {key} --to {back_to}`");
                (format!("revision {to}{image} was rolled back to {back_to}: {reason}; {next}"), Some(*at))
            }
        };
        let last_run = self.service.runs.own().next_back().filter(|run| run.revision == to);
        let run = last_run.filter(|run| run.result().is_some_and(|it| it.is_failure())).map(|run| run.number);
        let (logs, option) = match run {
            Some(number) => (ProblemLogs { run, ..ProblemLogs::default() }, format!("--run {number}")),
            None => {
                (ProblemLogs { revision: Some(to), ..ProblemLogs::default() }, format!("--revision {to}"))
            }
        };
        let problem = self.problem(ProblemKind::RolloutFailed, self.severity(), reason);
        let (command, check_output) = (format!("wharf logs {key} {option}"), self.check_output());
        Some(Problem { since, logs: Some(logs), command, check_output, ..problem })
    }

    /// Adds the command that brings a failed service back, if only its database has prevented the rollback. That is
    /// critical for a site, whose visitors get the failed revision or nothing.
    fn with_way_back(&self, problem: Problem) -> Problem {
        let (View { state, observed, .. }, service) = (self.view, self.service);
        let is_blocked = || {
            let earlier = self.view.abort_target(service).or(service.rollout.from);
            let earlier = earlier.and_then(|number| state.revision(&service.key, number));
            earlier.is_some_and(|it| ReportedCopies { state, observed }.newer_data(service, it).is_some())
        };
        let is_down =
            service.rollout.phase == RolloutPhase::Progressing && problem.severity == Severity::Critical;
        let last =
            service.last_release.as_ref().filter(|_| (state.has_failed(service) || is_down) && is_blocked());
        let Some(last) = last else { return problem };
        let command = model::downgrade_command(&service.key, last.number);
        Problem {
            reason: format!(
                "{}; if the older image can read its database, `{command}` brings it back",
                problem.reason
            ),
            severity: if state.is_site(service) { Severity::Critical } else { problem.severity },
            ..problem
        }
    }

    /// Describes a timed pause that errors or a lack of requests prolong, and returns its planned end.
    fn overdue_stage(&self) -> Option<(String, Timestamp)> {
        let (stage, progress) = self.service.stage()?;
        let end = Some(progress.since? + stage.pause?).filter(|end| self.now.since(*end) > OVERDUE_PAUSE)?;
        let state = self
            .view
            .waiting_on(&self.service.key)
            .iter()
            .find(|it| matches!(it, WaitingOn::Stage { .. }))?;
        Some((state.to_string(), end))
    }

    /// Describes a dependency that does not exist, and returns the start of the rollout, which would wait for ever.
    fn missing_dependency(&self) -> Option<(String, Timestamp)> {
        let Service { key, rollout, spec, .. } = self.service;
        let missing = self.service.dependencies().find(|needed| {
            self.view.state.service(needed).is_none()
                && self.view.waiting_on(key).contains(&WaitingOn::Dependency { service: needed.name.clone() })
        })?;
        let reason = format!(
            "it depends on {missing}, which does not exist; deploy that, or remove it from `dependsOn`"
        );
        self.has_lasted(rollout.started_at, spec.update.progress_deadline)
            .then_some((reason, rollout.started_at))
    }

    fn maintenance(&self) -> Option<Problem> {
        self.service.maintenance.as_ref()?;
        let reason = format!("in maintenance mode; end it with `wharf maintenance off {}`", self.service.key);
        Some(self.problem(ProblemKind::Maintenance, Severity::Warning, reason))
    }
}
