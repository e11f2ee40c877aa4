//! Views of jobs, and of the runs of jobs and services.

use manifest::Form;
use model::Timestamp;
use serde::Serialize;
use serde_json::Value as Json;

use super::{Metadata, Rollout, Time, WithStatus, service, to_json};
use crate::{policy, runs, status::ServiceView};

#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct JobStatus {
    pub generation: u64,
    pub version: u64,
    pub revision: u64,
    pub rollout: Rollout,
    pub waiting_on: Vec<String>,
    pub created_at: Time,
    pub next_at: Option<Time>,
    pub last_success_at: Option<Time>,
    pub failures: u64,
    /// The network policy, as lines of text.
    pub callers: Vec<String>,
    /// Oldest first.
    pub runs: Vec<Run>,
}

pub fn job(found: &ServiceView, now: Timestamp) -> WithStatus<JobStatus> {
    let job = &found.service;
    let status = JobStatus {
        generation: job.generation.0,
        version: job.version.0,
        revision: job.revision.0,
        rollout: service::rollout(job),
        waiting_on: found.waiting_on.iter().map(|waiting| waiting.text.clone()).collect(),
        created_at: Time(job.created_at),
        next_at: runs::next_times(job, now, 1).pop().map(Time),
        last_success_at: runs::last_success_at(job).map(Time),
        failures: job.runs.failures,
        callers: policy::callers(found),
        runs: job.runs.iter().map(|one| run(found, one)).collect(),
    };
    WithStatus { manifest: manifest::to_json(job, Form::Short), status }
}

/// Returns the view of a job or of a service, whichever it is.
pub fn job_or_service(found: &ServiceView, now: Timestamp) -> Json {
    if found.service.spec.is_job() { to_json(job(found, now)) } else { to_json(service(found)) }
}

#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Run {
    /// Of the job or service.
    pub metadata: Metadata,
    pub number: u64,
    pub revision: u64,
    pub cause: &'static str,
    pub scheduled_at: Option<Time>,
    pub created_at: Time,
    pub slots: u32,
    #[serde(flatten)]
    pub outcome: Outcome,
    pub attempts: Vec<Attempt>,
}

#[derive(Clone, Debug, Serialize)]
pub struct Attempt {
    pub slot: u32,
    pub replica: String,
    pub node: Option<String>,
    #[serde(flatten)]
    pub outcome: Outcome,
}

/// The state of a run or an attempt.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Outcome {
    pub status: &'static str,
    pub started_at: Option<Time>,
    pub ended_at: Option<Time>,
    pub exit_code: Option<u16>,
    pub reason: Option<String>,
}

fn outcome(started_at: Option<Timestamp>, end: Option<&model::Ending>) -> Outcome {
    Outcome {
        status: runs::status(end),
        started_at: started_at.map(Time),
        ended_at: end.map(|end| Time(end.at)),
        exit_code: runs::exit_code(end),
        reason: end.and_then(|end| end.reason.clone()),
    }
}

pub fn run(of: &ServiceView, run: &model::Run) -> Run {
    let attempt = |attempt: &model::Attempt| Attempt {
        slot: attempt.slot.get(),
        replica: attempt.replica.to_string(),
        node: runs::node(of, attempt),
        outcome: outcome(attempt.started_at, attempt.end.as_ref()),
    };
    Run {
        metadata: Metadata::new(&of.service.key.name, &of.service.key.namespace),
        number: run.number.0,
        revision: run.revision.0,
        cause: runs::cause(run),
        scheduled_at: runs::scheduled_at(run).map(Time),
        created_at: Time(run.created_at),
        slots: run.slots,
        outcome: outcome(runs::started_at(run), run.end.as_ref()),
        attempts: run.attempts.iter().map(attempt).collect(),
    }
}
