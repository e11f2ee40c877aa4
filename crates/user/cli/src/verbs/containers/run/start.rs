//! Waits until the container of an attached run is ready for its command.

use std::time::Duration;

use client::{Client, query::StatusQuery, status::ServiceView, text::one_line, watch::StatusWatch};
use model::{ContainerObserved, Phase, ReplicaId, RunNumber, ServiceKey, Unplaceable, WaitingOn};
use tokio::time::{Instant, timeout_at};

use crate::{
    exit::Failure,
    output::{report, warn_of},
};

/// How long to wait for the container, including the transfer of its image.
const START_TIMEOUT: Duration = Duration::from_secs(15 * 60);

enum Progress {
    Runs(ReplicaId),
    Unplaceable(Unplaceable),
    /// Contains the problem that delays the start, if there is one.
    Waiting(Option<String>),
    Ended(String),
}

/// Returns the replica of the run. Problems that delay its start are printed on standard error.
pub(super) async fn wait(client: &Client, key: &ServiceKey, run: RunNumber) -> Result<ReplicaId, Failure> {
    follow(client, key, |found| progress(found, run)).await
}

/// Waits until the program of a new job has started. It may have ended since.
pub async fn wait_detached(client: &Client, key: &ServiceKey) -> Result<(), Failure> {
    let judge = |found: &ServiceView| {
        let mut attempts = found.service.runs.iter().flat_map(|run| &run.attempts);
        let started = attempts.find(|attempt| attempt.started_at.is_some());
        started.map_or_else(|| progress(found, RunNumber(1)), |attempt| Progress::Runs(attempt.replica))
    };
    follow(client, key, judge).await.map(drop)
}

async fn follow(
    client: &Client,
    key: &ServiceKey,
    judge: impl Fn(&ServiceView) -> Progress,
) -> Result<ReplicaId, Failure> {
    let failed = |reason: String| Failure::new("the container did not start").because(reason);
    let mut watch = StatusWatch::after_change(client, &StatusQuery::named([key]));
    let latest = Instant::now() + START_TIMEOUT;
    let (mut deadline, mut unplaceable_since, mut problem) = (latest, None, None);
    while let Ok(status) = timeout_at(deadline, watch.next()).await {
        let status = status?;
        let found = status.service(key).ok_or_else(|| failed(format!("{key} was deleted")))?;
        match judge(found) {
            Progress::Runs(replica) => {
                if client::wait::rollouts::has_project_files(&found.service) {
                    let own = found.attempts.iter().find(|attempt| attempt.replica.id == replica);
                    warn_of(own.and_then(|attempt| attempt.observed.as_ref()?.message_text()).as_slice());
                }
                return Ok(replica);
            }
            Progress::Ended(reason) => return Err(failed(reason)),
            Progress::Unplaceable(reason) => {
                let doubt = client::wait::rollouts::doubt(found, status.now);
                let patience = doubt.map_or(START_TIMEOUT, |doubt| doubt.patience);
                deadline = latest.min(*unplaceable_since.get_or_insert_with(Instant::now) + patience);
                problem = Some(format!("no node can take it: {reason}"));
            }
            Progress::Waiting(now) => {
                if let Some(text) = now.as_ref().filter(|_| now != problem) {
                    report(&format!("waiting: {}\n", one_line(text)));
                }
                (deadline, unplaceable_since, problem) = (latest, None, now);
            }
        }
    }
    let reason = problem.unwrap_or_else(|| format!("{} minutes have passed", START_TIMEOUT.as_secs() / 60));
    Err(failed(reason).help("see `wharf get nodes`"))
}

fn progress(found: &ServiceView, number: RunNumber) -> Progress {
    let run = found.service.runs.get(number);
    if let Some(end) = run.and_then(|run| run.end.as_ref()) {
        return Progress::Ended(end.reason.clone().unwrap_or_else(|| format!("the run {end}")));
    }
    // Attempts that a node has refused still have a replica for a moment.
    let id = run.and_then(|run| run.attempts.last()).map(|attempt| attempt.replica);
    let Some(attempt) = found.attempts.iter().find(|attempt| Some(attempt.replica.id) == id) else {
        let dependency =
            found.waiting_on.iter().find(|waiting| matches!(waiting.on, WaitingOn::Dependency { .. }));
        return Progress::Waiting(
            dependency.filter(|_| found.service.spec.is_job()).map(|waiting| waiting.text.clone()),
        );
    };
    if attempt.replica.node.is_none() {
        let unplaceable = found.waiting_on.iter().find_map(|waiting| match &waiting.on {
            WaitingOn::Placement { slot, reason } if *slot == attempt.replica.slot => Some(reason.clone()),
            _ => None,
        });
        return unplaceable.map_or(Progress::Waiting(None), Progress::Unplaceable);
    }
    // The reason of a failure follows with the end of the run.
    let Some(seen) = attempt.observed.as_ref().filter(|seen| seen.phase <= Phase::Running) else {
        return Progress::Waiting(None);
    };
    match seen.containers.last().and_then(ContainerObserved::pid) {
        Some(_) => Progress::Runs(attempt.replica.id),
        None => Progress::Waiting(seen.message_text().map(str::to_owned)),
    }
}
