//! Waits for the end of rollouts and deletions.
//!
//! [`follow`] watches the services of several targets. For each status, the pure function [`evaluate`] returns a
//! [`Verdict`]: the progress of a target, or its result. The exit code of the command is the worst result. After
//! scaling down, a target is reached only when the processes of surplus replicas have ended ([`leftovers`]). The
//! output of jobs and of `preDeploy` commands is printed before the result ([`runs`]). Finally, the routes of the
//! deployed services have to work ([`routes`]).

mod exits;
mod hints;
pub mod last_log_lines;
mod leftovers;
pub mod routes;
mod runs;
mod verdict;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use client::{Client, query::StatusQuery, status::ClusterStatus, text::lines, watch::StatusWatch};
use model::{Generation, RevisionNumber, ServiceKey, Unplaceable, WaitingOn};

use self::{exits::ExitReporter, runs::RunOutputs};
pub use self::{
    leftovers::surplus,
    verdict::{Verdict, current_step, evaluate, rollout_result},
};
use crate::{
    args::Waiting,
    exit::{Code, Failure},
    output::{eprint, progress::Progress, report},
    signals::Signals,
};

/// How long to wait for a replica that no node can run. Other replicas may free resources in the meantime.
const UNPLACEABLE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long to wait for such a replica while nodes are unreachable. After the failure of the leader's host, agents need
/// some seconds to find the next leader.
const UNREACHABLE_NODES_TIMEOUT: Duration = Duration::from_secs(30);
/// How long to wait for the cluster to end a rollout whose dependency has failed, which gives the more exact result.
const FAILED_DEPENDENCY_TIMEOUT: Duration = Duration::from_secs(5);

/// The state of a service in which a wait ends successfully.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WaitTarget {
    /// The spec of this generation is running.
    Runs { service: ServiceKey, generation: Generation, revision: RevisionNumber },
    /// The service is deleted.
    Gone { service: ServiceKey },
}

impl WaitTarget {
    /// Creates a target from the generation and revision in the answer to a change.
    pub fn runs(service: ServiceKey, generation: u64, revision: u64) -> WaitTarget {
        WaitTarget::Runs { service, generation: Generation(generation), revision: RevisionNumber(revision) }
    }

    pub fn service(&self) -> &ServiceKey {
        match self {
            WaitTarget::Runs { service, .. } | WaitTarget::Gone { service } => service,
        }
    }

    /// Suggests a command with which users can continue to watch the target.
    fn follow_up_advice(&self) -> String {
        match self {
            WaitTarget::Runs { service, .. } => {
                format!("follow the rollout with `wharf rollout status {service} --wait`")
            }
            WaitTarget::Gone { service } => {
                format!("check the deletion with `wharf get services {service}`")
            }
        }
    }
}

/// The last part of a service that has to work for a wait to succeed.
#[derive(Clone, Copy, Debug)]
pub enum Scope {
    Replicas,
    Routes,
}

/// Waits if the user has requested it with `--wait`.
pub async fn if_requested(
    client: &mut Client,
    targets: Vec<WaitTarget>,
    waiting: &Waiting,
) -> Result<Code, Failure> {
    if waiting.wait { interruptible(client, targets, waiting.timeout).await } else { Ok(Code::Done) }
}

/// Waits as [`if_requested`] does, after a change that can neither break nor repair a route. Problems of routes are only
/// warnings, so that a rollback that has worked does not look like a failure.
pub async fn for_replicas(
    client: &mut Client,
    targets: Vec<WaitTarget>,
    waiting: &Waiting,
) -> Result<Code, Failure> {
    if waiting.wait {
        until_ctrl_c(client, targets, waiting.timeout, Scope::Replicas).await
    } else {
        Ok(Code::Done)
    }
}

/// Waits as [`follow`] does. Ctrl-C ends only the waiting, not the change.
pub async fn interruptible(
    client: &mut Client,
    targets: Vec<WaitTarget>,
    timeout: Duration,
) -> Result<Code, Failure> {
    until_ctrl_c(client, targets, timeout, Scope::Routes).await
}

async fn until_ctrl_c(
    client: &mut Client,
    targets: Vec<WaitTarget>,
    timeout: Duration,
    scope: Scope,
) -> Result<Code, Failure> {
    let advice: Vec<String> = targets.iter().map(WaitTarget::follow_up_advice).collect();
    // Listens before the first request, so that Ctrl-C never ends the process itself.
    let mut interrupt = Signals::ctrl_c()?;
    tokio::select! {
        code = follow(client, targets, timeout, scope) => {
            code.map_err(|failure| failure.help(format!("the change continues; {}", advice.join("; "))))
        }
        _ = interrupt.next() => {
            eprint("\nstopped waiting; the change continues\n");
            eprint(&lines(advice));
            Ok(Code::Interrupted)
        }
    }
}

/// Waits until all targets are reached or have failed. Returns the exit code of the worst result.
pub async fn follow(
    client: &mut Client,
    targets: Vec<WaitTarget>,
    timeout: Duration,
    scope: Scope,
) -> Result<Code, Failure> {
    let query = StatusQuery::named(targets.iter().map(WaitTarget::service)).with_events(exits::EVENT_LIMIT);
    let mut waiting = Follower {
        open: targets.into_iter().map(|target| (target.service().to_string(), target)).collect(),
        worst: Code::Done,
        unplaceable_since: BTreeMap::new(),
        failed: BTreeMap::new(),
        progress: Progress::new(),
        exits: ExitReporter::default(),
        outputs: RunOutputs::default(),
        jobs: BTreeSet::new(),
        routed: Vec::new(),
        last: None,
        deadline: Instant::now() + timeout,
    };
    waiting.watch(StatusWatch::after_change(client, &query)).await?;
    waiting.outputs.warn_of_gaps();
    if waiting.worst.is_deployed() {
        report(&waiting.last.as_ref().map(warnings).unwrap_or_default());
    } else {
        waiting.exits.explain(client, waiting.last.as_ref(), &waiting.outputs, &mut waiting.progress).await;
    }
    let of_routes = match scope {
        Scope::Routes => {
            let services =
                waiting.last.iter().flat_map(|answer| &answer.services).map(|found| &found.service);
            let unpromoted = services.filter(|it| it.awaits_promotion()).map(|it| it.key.clone()).collect();
            routes::follow(client, waiting.routed, unpromoted, waiting.deadline, &mut waiting.progress)
                .await?
        }
        Scope::Replicas => {
            routes::warn(client, &waiting.routed).await;
            Code::Done
        }
    };
    Ok(waiting.worst.worse(of_routes))
}

/// Returns warnings of nodes about ready replicas, for example that nothing is mounted at a volume of the image,
/// and about nodes that global services leave out.
fn warnings(answer: &ClusterStatus) -> String {
    let mut messages = BTreeSet::new();
    for service in &answer.services {
        let observed = service.replicas.iter().filter_map(|view| view.observed.as_ref());
        let ready =
            observed.filter(|seen| seen.ready_since.is_some() || seen.phase == model::Phase::Completed);
        let notes = ready.filter_map(|observed| observed.message.as_deref());
        let run = service.service.runs.last_success().filter(|run| run.revision == service.service.revision);
        let notes = notes.chain(run.and_then(|run| run.end.as_ref()?.reason.as_deref()));
        messages.extend(notes.map(|text| (&service.service.key, text)));
        let left_out = service.waiting_on.iter().filter(|waiting| waiting.is_skipped_node());
        messages.extend(left_out.map(|waiting| (&service.service.key, waiting.text.as_str())));
    }
    // The services of a Compose file often have the same warning.
    let mut services: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for (service, message) in messages {
        services.entry(message).or_default().push(service.to_string());
    }
    let line = |(message, services): (_, Vec<String>)| format!("warning: {}: {message}", services.join(", "));
    lines(services.into_iter().map(line).collect::<BTreeSet<_>>())
}

/// Completes the result of a target: a job may have needed no run, and a migration may have an unknown result.
fn with_runs(target: &WaitTarget, answer: &ClusterStatus, code: Code, text: String) -> String {
    let (WaitTarget::Runs { revision, .. }, Some(found)) = (target, answer.service(target.service())) else {
        return text;
    };
    if code == Code::Done {
        return runs::earlier_success(found, *revision, answer.now).unwrap_or(text);
    }
    match runs::unknown_migration(found, *revision) {
        Some(unknown) if !text.contains(&unknown) => format!("{text}; {unknown}"),
        Some(_) | None => text,
    }
}

struct Follower {
    open: BTreeMap<String, WaitTarget>,
    worst: Code,
    unplaceable_since: BTreeMap<String, Instant>,
    /// The targets that have failed, with the result and its time.
    failed: BTreeMap<ServiceKey, (Code, Instant)>,
    progress: Progress,
    exits: ExitReporter,
    outputs: RunOutputs,
    /// The names of the targets that are jobs, also after their deletion.
    jobs: BTreeSet<String>,
    /// The services with routes whose rollouts have succeeded.
    routed: Vec<ServiceKey>,
    last: Option<ClusterStatus>,
    deadline: Instant,
}

impl Follower {
    /// Returns when all targets have ended or the deadline has passed. Fails if no server answers.
    async fn watch(&mut self, mut watching: StatusWatch) -> Result<(), Failure> {
        let mut tick = Instant::now() + Progress::TICK;
        while !self.open.is_empty() {
            tokio::select! {
                answer = watching.next() => {
                    let answer = answer?;
                    let jobs = answer.services.iter().filter(|found| found.service.spec.is_job());
                    self.jobs.extend(jobs.map(|found| found.service.key.to_string()));
                    self.outputs.update(watching.client(), self.open.values(), &answer);
                    self.exits
                        .report(watching.client(), self.open.values(), &answer, &mut self.progress)
                        .await;
                    self.last = Some(answer);
                    self.evaluate();
                }
                line = self.outputs.next() => match line {
                    Some(line) => self.progress.note(&line),
                    None => self.evaluate(),
                },
                // Targets are also evaluated between changes, because some results depend on time.
                () = tokio::time::sleep_until(tick.min(self.deadline).into()) => {
                    tick = Instant::now() + Progress::TICK;
                    self.progress.tick();
                    self.evaluate();
                    if Instant::now() >= self.deadline {
                        self.time_out();
                    }
                }
            }
        }
        Ok(())
    }

    fn evaluate(&mut self) {
        let Some(answer) = self.last.take() else { return };
        for (name, target) in self.open.clone() {
            let verdict = match evaluate(&target, answer.service(target.service()), &answer.nodes) {
                Verdict::Open { step, unplaceable } => {
                    match self.unplaceable_for_too_long(&name, unplaceable) {
                        Some(reason) => {
                            Verdict::Ended(Code::Unplaceable, format!("cannot be scheduled: {reason}"))
                        }
                        None => self
                            .blocked(&target, &answer)
                            .unwrap_or(Verdict::Open { step, unplaceable: None }),
                    }
                }
                ended @ Verdict::Ended(..) => ended,
            };
            match verdict {
                Verdict::Open { step, .. } => self.progress.show(&self.label(&name), &step),
                Verdict::Ended(..)
                    if answer
                        .service(target.service())
                        .is_some_and(|found| self.outputs.is_behind(found)) => {}
                Verdict::Ended(code, text) => {
                    let found = answer.service(target.service()).filter(|_| code.is_deployed());
                    let routed = found.filter(|found| !found.service.spec.routes.is_empty());
                    self.routed.extend(routed.map(|found| found.service.key.clone()));
                    self.end(&name, code, &with_runs(&target, &answer, code, text));
                }
            }
        }
        self.last = Some(answer);
    }

    /// Returns the result of a target that waits for another one, which has failed.
    fn blocked(&self, target: &WaitTarget, answer: &ClusterStatus) -> Option<Verdict> {
        let found = answer.service(target.service())?;
        found.service.dependencies().find_map(|key| {
            let awaited = WaitingOn::Dependency { service: key.name.clone() };
            // Older servers send this reason as a decision. That of a paused rollout has ended the wait already.
            let is_meant = |on: &WaitingOn| *on == awaited || matches!(on, WaitingOn::Decision { .. });
            let is_awaited = found.waiting_on.iter().any(|waiting| is_meant(&waiting.on));
            let (code, at) = self.failed.get(&key).filter(|_| is_awaited)?;
            // For the cluster, a rollout without a node is still in progress.
            let is_final = *code == Code::Unplaceable || at.elapsed() >= FAILED_DEPENDENCY_TIMEOUT;
            is_final.then(|| Verdict::Ended(*code, format!("cannot start before {key}, which it depends on")))
        })
    }

    /// Returns the reason why no node can run a replica, if it has persisted for too long.
    fn unplaceable_for_too_long(
        &mut self,
        name: &str,
        unplaceable: Option<Unplaceable>,
    ) -> Option<Unplaceable> {
        let Some(reason) = unplaceable else {
            self.unplaceable_since.remove(name);
            return None;
        };
        let since = *self.unplaceable_since.entry(name.to_owned()).or_insert_with(Instant::now);
        let timeout = if reason.not_ready > 0 { UNREACHABLE_NODES_TIMEOUT } else { UNPLACEABLE_TIMEOUT };
        (since.elapsed() >= timeout).then_some(reason)
    }

    fn time_out(&mut self) {
        // Only the first reason is printed, and those of runs say what to do.
        for found in self.last.iter_mut().flat_map(|answer| &mut answer.services) {
            found.waiting_on.sort_by_key(|waiting| !matches!(waiting.on, WaitingOn::Run { .. }));
        }
        for (name, target) in self.open.clone() {
            let found = self.last.as_ref().and_then(|answer| answer.service(target.service()));
            let summary = found.map_or_else(|| "no server answered".to_owned(), verdict::summary);
            let mut text = format!("not finished within the timeout; the change continues: {summary}");
            if let Some(answer) = &self.last {
                text = with_runs(&target, answer, Code::DeadlinePassed, text);
            }
            self.end(&name, Code::DeadlinePassed, &text);
        }
    }

    fn label(&self, name: &str) -> String {
        if self.jobs.contains(name) { format!("job {name}") } else { name.to_owned() }
    }

    fn end(&mut self, name: &str, code: Code, text: &str) {
        if let Some(target) = self.open.remove(name) {
            self.outputs.stop(target.service());
            if matches!(code, Code::Unplaceable | Code::RolledBack | Code::FailedAndPaused) {
                self.failed.insert(target.service().clone(), (code, Instant::now()));
            }
        }
        let name = &self.label(name);
        self.worst = self.worst.worse(code);
        if code == Code::AwaitsPromotion {
            return self.progress.suspend(name, text);
        }
        // A target that was reached at the first evaluation did not take any time.
        let took = match self.progress.is_open(name) && code == Code::Done {
            true => format!(" after {}", self.progress.elapsed()),
            false => String::new(),
        };
        self.progress.end(name, code == Code::Done, &format!("{text}{took}"));
    }
}
