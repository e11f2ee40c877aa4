//! Conversions of jobs and their runs.

use std::sync::Arc;

use model::{
    Attempt, AttemptRules, Ending, JobSpec, Millis, Mode, NodeId, PreDeploy, ReplicaId, RevisionNumber, Run,
    RunCause, RunNumber, Runs, Schedule, Timestamp, Trigger,
};

use crate::{field, table, v1};

table::enums! {
    Halt { Cancelled, Restored }
    RunResult { Succeeded, Failed, Cancelled, Unknown }
}

table::enums! {
    zero is the default:
    Overlap { Forbid, Allow }
}

table::conversions! {
    JobSpec as v1::JobSpec {
        trigger: oneof,
        completions: same,
        parallelism: same,
        retries: same,
        retry_unknown: same,
        timeout as timeout_ms: optional_newtype(Millis),
        overlap: value(v1::Overlap),
        follow_secrets: same,
        follow_dependencies: same,
    }

    Schedule as v1::Schedule {
        cron: same,
        time_zone: same,
        deadline as deadline_ms: newtype(Millis),
        is_suspended as suspended: same,
    }

    PreDeploy as v1::PreDeploy {
        command: same,
        keep_entrypoint: same,
        timeout as timeout_ms: optional_newtype(Millis),
    }

    Runs as v1::Runs {
        kept: with(
            |runs| runs.iter().map(|run| (&**run).into()).collect(),
            |wire| {
                let runs: Vec<Run> = field::list(wire, "kept")?;
                runs.into_iter().map(Arc::new).collect()
            },
        ),
        failures: same,
        scheduled_until as scheduled_until_unix_ms: newtype(Timestamp),
    }

    Run as v1::Run {
        number: newtype(RunNumber),
        revision: newtype(RevisionNumber),
        cause: required,
        slots: same,
        created_at as created_at_unix_ms: newtype(Timestamp),
        halt: optional(value(v1::Halt)),
        attempts: list,
        end: optional,
    }

    Attempt as v1::Attempt {
        replica: newtype(ReplicaId),
        slot: slot,
        node: optional_newtype(NodeId),
        started_at as started_at_unix_ms: optional_newtype(Timestamp),
        end: optional,
    }

    Ending as v1::Ending {
        at as at_unix_ms: newtype(Timestamp),
        result: value(v1::RunResult),
        exit: optional,
        reason: same,
    }

    AttemptRules as v1::AttemptRules {
        timeout as timeout_ms: optional_newtype(Millis),
        is_attached as attached: same,
        may_have_started: same,
    }
}

table::oneofs! {
    Mode as v1::service_spec::Mode {
        Global => Global(v1::service_spec::Global),
        Job(job: message) => Job in "job",
        _ => Replicated,
    }
    Trigger as v1::job_spec::Trigger {
        Change => Change(v1::job_spec::Change),
        Request => Request(v1::job_spec::Request),
        Schedule(schedule: message) => Schedule,
        Attach => Attach(v1::job_spec::Attach),
    }
    RunCause as v1::run_cause::Kind, kind of v1::RunCause {
        Change => Change(v1::run_cause::Change),
        Request { key: same } => Request,
        Schedule { at: newtype(Timestamp) } => ScheduledAtUnixMs,
        PreDeploy => PreDeploy(v1::run_cause::Migration),
        Attached { key: same } => Attached,
    }
}
