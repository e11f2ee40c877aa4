//! Waits for the end of rollouts and deletions.
//!
//! [`follow`] watches the services of several targets. [`client::wait`] words each status, and the [`Driver`] shows the
//! verdicts. The output of jobs and of `preDeploy` commands is printed before the result ([`runs`]). Finally, the routes
//! of the deployed services have to work ([`routes`]). [`release`] adds the leader's verdict about a whole release.

mod checks;
mod driver;
mod exits;
pub mod release;
mod routes;
mod runs;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

pub use client::wait::WaitTarget;
use client::{
    Client,
    query::StatusQuery,
    status::ClusterStatus,
    wait::{Doubt, Outcome, Verdict, releases::Released, rollouts, runs::complete},
    watch::StatusWatch,
};
use model::{ServiceKey, WaitingOn};

use self::{checks::CheckReporter, exits::ExitReporter, runs::RunOutputs};
pub use self::{driver::Driver, exits::warn_of_kills};
use crate::{
    args::Waiting,
    exit::{Code, Failure},
    output::{progress::Progress, report, warn_of},
};

/// The last part of a service that has to work for a wait to succeed.
#[derive(Clone, Debug)]
pub enum Scope {
    Replicas,
    Routes,
    /// Like `Routes`, by the rules for a release.
    Release(Released),
}

/// Waits for the targets, unless the user has declined that with `--no-wait`.
pub async fn unless_declined(
    client: &mut Client,
    targets: Vec<WaitTarget>,
    waiting: &Waiting,
) -> Result<Code, Failure> {
    after_change(client, targets, waiting, Scope::Routes).await
}

/// Waits as [`unless_declined`] does, after a change that can neither break nor repair a route. Problems of routes are only
/// warnings, so that a rollback that has worked does not look like a failure.
pub async fn for_replicas(
    client: &mut Client,
    targets: Vec<WaitTarget>,
    waiting: &Waiting,
) -> Result<Code, Failure> {
    after_change(client, targets, waiting, Scope::Replicas).await
}

async fn after_change(
    client: &mut Client,
    targets: Vec<WaitTarget>,
    waiting: &Waiting,
    scope: Scope,
) -> Result<Code, Failure> {
    match waiting.waits() {
        true => with_advice(client, targets, scope, &mut Driver::brief(waiting.timeout)).await,
        false => Ok(Code::Done),
    }
}

/// Waits as [`follow`] does. Ctrl-C ends only the waiting, not the change.
pub async fn interruptible(
    client: &mut Client,
    targets: Vec<WaitTarget>,
    timeout: Duration,
) -> Result<Code, Failure> {
    with_advice(client, targets, Scope::Routes, &mut Driver::new(Progress::new(), timeout)).await
}

/// Like [`interruptible`], for any scope.
async fn with_advice(
    client: &mut Client,
    targets: Vec<WaitTarget>,
    scope: Scope,
    driver: &mut Driver,
) -> Result<Code, Failure> {
    let advice = targets.iter().map(WaitTarget::follow_up_advice);
    let mut advice: Vec<String> = ["the change continues".to_owned()].into_iter().chain(advice).collect();
    advice.dedup();
    let waiting = async |driver: &mut Driver| follow(client, targets, scope, driver).await;
    let result = driver.until_ctrl_c(&advice.join("\n"), waiting).await;
    result.map_err(|failure| failure.help(advice.join("; ")))
}

/// Waits until all targets are reached or have failed. Returns the exit code of the worst result.
pub async fn follow(
    client: &mut Client,
    targets: Vec<WaitTarget>,
    scope: Scope,
    driver: &mut Driver,
) -> Result<Code, Failure> {
    if targets.is_empty() {
        return Ok(Code::Done);
    }
    let query = StatusQuery::named(targets.iter().map(WaitTarget::service)).with_events(exits::EVENT_LIMIT);
    let released = match &scope {
        Scope::Release(released) => released.clone(),
        Scope::Replicas | Scope::Routes => Released::default(),
    };
    let mut watch =
        StatusWatch::after_change(client, &StatusQuery { releases_from: released.number, ..query });
    let mut open: BTreeMap<_, _> = targets.into_iter().map(|it| (it.service().to_string(), it)).collect();
    // Their crashes count until their release ends.
    let mut finished = Vec::new();
    let mut follower = Follower { released, ..Follower::default() };
    while driver.next_round() {
        let news = async {
            tokio::select! {
                answer = watch.next() => (Some(answer), None),
                line = follower.outputs.next() => (None, line),
            }
        };
        let (answer, line) = driver.news(news).await.unwrap_or_default();
        line.inspect(|line| driver.progress.note(line));
        if let Some(answer) = answer.transpose()? {
            follower.outputs.update(client, open.values(), &answer);
            follower
                .exits
                .report(client, open.values().chain(&finished), &answer, &mut driver.progress)
                .await;
            let deployed = open.values().filter(|target| !matches!(target, WaitTarget::Gone { .. }));
            deployed
                .filter_map(|it| answer.service(it.service()))
                .for_each(|found| follower.checks.observe(found));
            follower.last = Some(answer);
        }
        follower.checks.report_due(client, &mut driver.progress).await;
        open.retain(|_, target| {
            let outcome = follower.update(target, driver);
            if outcome == Some(Outcome::Done) && follower.released.number.is_some() {
                finished.push(target.clone());
            }
            outcome.is_none()
        });
    }
    drop(watch);
    let Follower { last: Some(answer), checks, exits, outputs, results, released, .. } = follower else {
        return Ok(driver.worst());
    };
    checks.report_rest(&mut driver.progress);
    outputs.warn_of_gaps();
    warn_of(&exits.kills(&answer));
    warn_of(&released.warnings(&answer));
    match driver.worst().is_deployed() {
        true => report(&rollouts::warnings(&answer)),
        false => {
            let has_failed = |key| !matches!(results.get(key), Some(Outcome::Done | Outcome::Superseded));
            let failed = answer.services.iter().filter(|it| has_failed(&it.service.key));
            exits.explain(client, failed, &outputs, &mut driver.progress).await;
        }
    }
    let has_routes = |key: &_| answer.service(key).is_some_and(|found| !found.service.spec.routes.is_empty());
    let deployed = results.into_iter().filter(|(_, outcome)| Code::from(*outcome).is_deployed());
    let routed: Vec<ServiceKey> = deployed.map(|(key, _)| key).filter(has_routes).collect();
    match scope {
        Scope::Release(_) if released.abandoned(&answer).is_some() => {}
        Scope::Routes | Scope::Release(_) => routes::follow(client, &routed, &answer, driver).await?,
        Scope::Replicas => routes::warn(client, &routed).await,
    }
    Ok(driver.worst())
}

#[derive(Default)]
struct Follower {
    released: Released,
    last: Option<ClusterStatus>,
    results: BTreeMap<ServiceKey, Outcome>,
    checks: CheckReporter,
    exits: ExitReporter,
    outputs: RunOutputs,
    /// The targets that are jobs, also after their deletion.
    jobs: BTreeSet<ServiceKey>,
}

impl Follower {
    /// Returns the result of the target if it has ended.
    fn update(&mut self, target: &WaitTarget, driver: &mut Driver) -> Option<Outcome> {
        let key = target.service();
        let found = self.last.as_ref().and_then(|answer| answer.service(key));
        self.jobs.extend(found.filter(|found| found.service.spec.is_job()).map(|_| key.clone()));
        let name = if self.jobs.contains(key) { format!("job {key}") } else { key.to_string() };
        let mut verdict = self.verdict(target);
        // A target that was reached at the first evaluation did not take any time.
        if let Some(Verdict::Ended(Outcome::Done, text)) = &mut verdict
            && driver.progress.is_open(&name)
        {
            *text += &format!(" after {}", driver.progress.elapsed());
        }
        let overdue = || {
            let state = self.summary(target).unwrap_or_else(|| "no server answered".to_owned());
            format!("not finished within the timeout; the change continues: {state}")
        };
        let outcome = driver.update(&name, verdict, overdue)?;
        if self.last.as_ref().is_some_and(|answer| rollouts::may_fail(target, outcome, answer)) {
            driver.excuse(&name, "is an optional dependency, so its failure is ignored");
        }
        self.outputs.stop(key);
        self.results.insert(key.clone(), outcome);
        Some(outcome)
    }

    /// Returns `None` before the first status, and while the output of a run has to precede the result.
    fn verdict(&self, target: &WaitTarget) -> Option<Verdict> {
        let answer = self.last.as_ref()?;
        let (found, began) = (answer.service(target.service()), runs::command_start(answer));
        let doubt = found.and_then(|found| rollouts::doubt(found, began));
        let verdict = match (rollouts::evaluate(target, found, &answer.nodes), found) {
            (verdict, None) => verdict,
            (Verdict::Open(step, own), Some(_)) => {
                Verdict::Open(step, own.or(doubt.filter(|it| !it.patience.is_zero())))
            }
            (Verdict::Ended(..), Some(found)) if self.outputs.is_behind(found) => return None,
            (Verdict::Ended(outcome, text), Some(found)) => match doubt {
                Some(Doubt { patience: Duration::ZERO, outcome: of_hook, text })
                    if outcome == Outcome::Done =>
                {
                    Verdict::Ended(of_hook, text)
                }
                Some(_) | None => Verdict::Ended(outcome, complete(target, found, began, outcome, text)),
            },
        };
        let blocked = found.and_then(|found| {
            rollouts::failed_dependency(found, &self.results, self.released.has_ended(answer))
        });
        Some(match self.released.complete(target.service(), verdict, answer) {
            open @ Verdict::Open(..) => blocked.unwrap_or(open),
            ended => ended,
        })
    }

    /// Describes the step at which the deadline finds a target.
    fn summary(&self, target: &WaitTarget) -> Option<String> {
        let answer = self.last.as_ref()?;
        let mut found = answer.service(target.service())?.clone();
        // Only the first reason is printed, and those of runs say what to do.
        found.waiting_on.sort_by_key(|waiting| !matches!(waiting.on, WaitingOn::Run { .. }));
        let step = rollouts::current_step(&found).text();
        Some(complete(target, &found, runs::command_start(answer), Outcome::DeadlinePassed, step))
    }
}
