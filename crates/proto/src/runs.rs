//! Conversions of jobs, their runs, and the steps that change runs.

use std::sync::Arc;

use model::{
    Attempt, AttemptRules, Ending, JobSpec, Millis, Mode, NodeId, PreDeploy, ReplicaId, RevisionNumber, Run,
    RunCause, RunNumber, Runs, Schedule, Timestamp, Trigger,
};
use store::RunStep;

use crate::{
    error::{DecodeError, Within},
    field, table, v1,
};

field::same_variants! {
    Halt { Cancelled, Restored }
    RunResult { Succeeded, Failed, Cancelled, Unknown }
}

field::same_variants! {
    zero is the default:
    Overlap { Forbid, Allow }
}

pub(crate) fn mode_to_wire(mode: &Mode) -> Option<v1::service_spec::Mode> {
    match mode {
        Mode::Replicated => None,
        Mode::Global => Some(v1::service_spec::Mode::Global(v1::service_spec::Global {})),
        Mode::Job(job) => Some(v1::service_spec::Mode::Job(job.into())),
    }
}

pub(crate) fn mode_from_wire(wire: Option<v1::service_spec::Mode>) -> Result<Mode, DecodeError> {
    Ok(match wire {
        None => Mode::Replicated,
        Some(v1::service_spec::Mode::Global(_)) => Mode::Global,
        Some(v1::service_spec::Mode::Job(job)) => Mode::Job(job.try_into().within("job")?),
    })
}

table::conversions! {
    JobSpec as v1::JobSpec {
        trigger: with(|trigger| Some(trigger.into()), |wire| field::kind(wire, "trigger")?.try_into()?),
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
        halt: with(
            |halt| halt.map(|halt| v1::Halt::from(halt).into()),
            |wire| wire.map(|halt| field::value::<v1::Halt, _>(halt, "halt")).transpose()?,
        ),
        attempts: list,
        end: optional,
    }

    Attempt as v1::Attempt {
        replica: newtype(ReplicaId),
        slot: with(|slot| slot.get(), |wire| field::slot(wire)?),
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

impl From<&Trigger> for v1::job_spec::Trigger {
    fn from(trigger: &Trigger) -> Self {
        use v1::job_spec as wire;
        match trigger {
            Trigger::Change => Self::Change(wire::Change {}),
            Trigger::Request => Self::Request(wire::Request {}),
            Trigger::Schedule(schedule) => Self::Schedule(schedule.into()),
            Trigger::Attach => Self::Attach(wire::Attach {}),
        }
    }
}

impl TryFrom<v1::job_spec::Trigger> for Trigger {
    type Error = DecodeError;
    fn try_from(wire: v1::job_spec::Trigger) -> Result<Self, DecodeError> {
        use v1::job_spec::Trigger as Wire;
        Ok(match wire {
            Wire::Change(_) => Trigger::Change,
            Wire::Request(_) => Trigger::Request,
            Wire::Schedule(schedule) => Trigger::Schedule(schedule.try_into()?),
            Wire::Attach(_) => Trigger::Attach,
        })
    }
}

impl From<&RunCause> for v1::RunCause {
    fn from(cause: &RunCause) -> Self {
        use v1::run_cause::{Change, Kind, Migration};
        let kind = match *cause {
            RunCause::Change => Kind::Change(Change {}),
            RunCause::Request { key } => Kind::Request(key),
            RunCause::Schedule { at } => Kind::ScheduledAtUnixMs(at.0),
            RunCause::PreDeploy => Kind::PreDeploy(Migration {}),
            RunCause::Attached { key } => Kind::Attached(key),
        };
        v1::RunCause { kind: Some(kind) }
    }
}

impl TryFrom<v1::RunCause> for RunCause {
    type Error = DecodeError;
    fn try_from(wire: v1::RunCause) -> Result<Self, DecodeError> {
        use v1::run_cause::Kind;
        Ok(match field::kind(wire.kind, "kind")? {
            Kind::Change(_) => RunCause::Change,
            Kind::Request(key) => RunCause::Request { key },
            Kind::ScheduledAtUnixMs(at) => RunCause::Schedule { at: Timestamp(at) },
            Kind::PreDeploy(_) => RunCause::PreDeploy,
            Kind::Attached(key) => RunCause::Attached { key },
        })
    }
}

impl From<&RunStep> for v1::RunStep {
    fn from(step: &RunStep) -> Self {
        use v1::run_step::{self as wire, Kind};
        let kind = match step {
            RunStep::Create { cause, revision } => {
                Kind::Create(wire::Create { cause: Some(cause.into()), revision: revision.0 })
            }
            RunStep::Halt { run, halt } => {
                Kind::Halt(wire::HaltRun { run: run.0, halt: v1::Halt::from(*halt).into() })
            }
            RunStep::Attempt { run, id, slot } => {
                Kind::Attempt(wire::NewAttempt { run: run.0, id: id.0, slot: slot.get() })
            }
            RunStep::Started { run, id, at } => {
                Kind::Started(wire::Started { run: run.0, id: id.0, at_unix_ms: at.0 })
            }
            RunStep::Stop { id } => Kind::Stop(id.0),
            RunStep::EndAttempt { run, id, end } => {
                Kind::EndAttempt(wire::EndAttempt { run: run.0, id: id.0, end: end.as_ref().map(Into::into) })
            }
            RunStep::End { run, end } => Kind::End(wire::End { run: run.0, end: Some(end.into()) }),
            RunStep::Schedule { until, skipped } => {
                Kind::Schedule(wire::Scheduled { until_unix_ms: until.0, skipped: skipped.clone() })
            }
        };
        v1::RunStep { kind: Some(kind) }
    }
}

impl TryFrom<v1::RunStep> for RunStep {
    type Error = DecodeError;
    fn try_from(wire: v1::RunStep) -> Result<Self, DecodeError> {
        use v1::run_step::Kind;
        Ok(match field::kind(wire.kind, "kind")? {
            Kind::Create(step) => RunStep::Create {
                cause: field::required(step.cause, "cause")?,
                revision: RevisionNumber(step.revision),
            },
            Kind::Halt(step) => RunStep::Halt {
                run: RunNumber(step.run),
                halt: field::value::<v1::Halt, _>(step.halt, "halt")?,
            },
            Kind::Attempt(step) => RunStep::Attempt {
                run: RunNumber(step.run),
                id: ReplicaId(step.id),
                slot: field::slot(step.slot)?,
            },
            Kind::Started(step) => RunStep::Started {
                run: RunNumber(step.run),
                id: ReplicaId(step.id),
                at: Timestamp(step.at_unix_ms),
            },
            Kind::Stop(id) => RunStep::Stop { id: ReplicaId(id) },
            Kind::EndAttempt(step) => RunStep::EndAttempt {
                run: RunNumber(step.run),
                id: ReplicaId(step.id),
                end: field::optional(step.end, "end")?,
            },
            Kind::End(step) => {
                RunStep::End { run: RunNumber(step.run), end: field::required(step.end, "end")? }
            }
            Kind::Schedule(step) => {
                RunStep::Schedule { until: Timestamp(step.until_unix_ms), skipped: step.skipped }
            }
        })
    }
}
