//! Conversions of services, rollouts, revisions and replicas. For nodes see [`crate::node`], for events
//! [`crate::event`].

use std::sync::Arc;

use model::{
    AwaitedRun, Generation, Instruction, LastRelease, NodeId, Operation, ReplacedSettings, Replica,
    ReplicaId, Revision, RevisionNumber, RevisionStatus, Rollout, RolloutPhase, RunNumber, ScaledBy,
    ScriptRuns, ScriptState, Service, StopReason, Timestamp, Version,
};

use crate::{
    error::DecodeError,
    field, pause, table,
    v1::{self, stop_reason},
    volumes,
};

table::enums! {
    Desired { Prepared, Running, Stopped }
}

fn script_of_slot((slot, has_succeeded): (u32, bool)) -> Result<(model::Slot, ScriptState), DecodeError> {
    Ok((field::slot(slot)?, if has_succeeded { ScriptState::Succeeded } else { ScriptState::Started }))
}

table::conversions! {
    Service as v1::Service {
        key: required,
        labels: same,
        annotations: same,
        spec: shared,
        scaled: optional,
        killed: optional,
        generation: newtype(Generation),
        version: newtype(Version),
        created_at as created_at_unix_ms: newtype(Timestamp),
        revision: newtype(RevisionNumber),
        rollout: required,
        deleting_since as deleting_since_unix_ms: optional_newtype(Timestamp),
        virtual_address as virtual_address_ipv4: optional(ipv4),
        runs: unless_default,
        scripts: optional,
        maintenance as maintenance and maintenance_allow_from: with(
            |it| crate::maintenance_to_wire(it.as_ref()),
            |wire| crate::maintenance_from_wire(wire)?,
        ),
        instruction: unless_default,
        resumes: same,
        last_release: optional,
        replaced_exposure: with(
            |shared| shared.as_deref().map(Into::into),
            |wire| wire.map(TryInto::try_into).transpose()?.map(Arc::new),
        ),
    }

    Instruction as v1::Instruction {
        number: same,
        operation: oneof,
        grace as grace_ms: optional_newtype(model::Millis),
        slot: optional(slot),
    }

    LastRelease as v1::Release {
        number: same,
        from: optional_newtype(RevisionNumber),
        to: newtype(RevisionNumber),
        replaced: with(
            |replaced| replaced.as_deref().map(Into::into),
            |wire| wire.map(ReplacedSettings::try_from).transpose()?.map(Into::into),
        ),
        replicas: same,
        is_rotation: same,
        earlier: with(
            |earlier| earlier.as_deref().map(|record| Box::new(record.into())),
            |wire| wire.map(|record| LastRelease::try_from(*record)).transpose()?.map(Into::into),
        ),
    }

    ReplacedSettings as v1::ReplacedSettings {
        labels: same,
        annotations: same,
        spec: required,
    }

    ScriptRuns as v1::ScriptRuns {
        succeeded_at as succeeded_at_unix_ms: optional_newtype(Timestamp),
        generation: newtype(Generation),
        revision: newtype(RevisionNumber),
        slots: with(
            |slots| slots.iter().map(|(slot, state)| (slot.get(), *state == ScriptState::Succeeded)).collect(),
            |wire| wire.into_iter().map(script_of_slot).collect::<Result<_, _>>()?,
        ),
    }

    Rollout as v1::Rollout {
        generation: newtype(Generation),
        from: optional_newtype(RevisionNumber),
        to: newtype(RevisionNumber),
        started_at as started_at_unix_ms: newtype(Timestamp),
        progressed_at as progressed_at_unix_ms: newtype(Timestamp),
        available: same,
        stage: optional,
        phase: with(|phase| Some(phase.into()), |wire| field::kind(wire, "phase")?.into()),
        awaited_run: with(
            |awaited| awaited.map(|awaited| match awaited {
                AwaitedRun::Due => 0,
                AwaitedRun::Created(run) => run.0,
            }),
            |wire| wire.map(|run| if run == 0 { AwaitedRun::Due } else { AwaitedRun::Created(RunNumber(run)) }),
        ),
    }
}

impl From<&RolloutPhase> for v1::rollout::Phase {
    fn from(phase: &RolloutPhase) -> Self {
        use v1::rollout as wire;
        match phase {
            RolloutPhase::Progressing => Self::Progressing(wire::Progressing {}),
            RolloutPhase::Completed { at } => Self::Completed(wire::Completed { at_unix_ms: at.0 }),
            RolloutPhase::RollingBack { back_to, reason } => {
                Self::RollingBack(wire::RollingBack { back_to: back_to.0, reason: reason.clone() })
            }
            RolloutPhase::RolledBack { back_to, reason, at } => Self::RolledBack(wire::RolledBack {
                back_to: back_to.0,
                reason: reason.clone(),
                at_unix_ms: at.0,
            }),
            RolloutPhase::Paused { reason, cause, at } => Self::Paused(wire::Paused {
                reason: reason.clone(),
                cause: pause::to_wire(*cause),
                at_unix_ms: at.0,
            }),
        }
    }
}

impl From<v1::rollout::Phase> for RolloutPhase {
    fn from(wire: v1::rollout::Phase) -> Self {
        use v1::rollout::Phase;
        match wire {
            Phase::Progressing(_) => RolloutPhase::Progressing,
            Phase::Completed(phase) => RolloutPhase::Completed { at: Timestamp(phase.at_unix_ms) },
            Phase::RollingBack(phase) => {
                RolloutPhase::RollingBack { back_to: RevisionNumber(phase.back_to), reason: phase.reason }
            }
            Phase::RolledBack(phase) => RolloutPhase::RolledBack {
                back_to: RevisionNumber(phase.back_to),
                reason: phase.reason,
                at: Timestamp(phase.at_unix_ms),
            },
            Phase::Paused(phase) => RolloutPhase::Paused {
                cause: pause::from_wire(phase.cause(), &phase.reason),
                reason: phase.reason,
                at: Timestamp(phase.at_unix_ms),
            },
        }
    }
}

table::conversions! {
    Revision as v1::Revision {
        status: oneof,
        number: newtype(RevisionNumber),
        hash: with(|hash| hash.0.to_vec().into(), |wire| field::hash(&wire)?),
        template: with(|shared| Some((&**shared).into()), |wire| Arc::new(field::required(wire, "template")?)),
        generation: newtype(Generation),
        created_at as created_at_unix_ms: newtype(Timestamp),
        deploys: list,
        exposure: optional,
        is_taken_back: same,
    }

    Replica as v1::Replica {
        id: newtype(ReplicaId),
        service: required,
        slot: slot,
        revision: newtype(RevisionNumber),
        node: optional_newtype(NodeId),
        desired: value(v1::Desired),
        created_at as created_at_unix_ms: newtype(Timestamp),
        placed_at as placed_at_unix_ms: optional_newtype(Timestamp),
        volumes: with(|copies| volumes::copies_to_wire(copies), |wire| volumes::copies_from_wire(wire)?),
        stop_reason: optional,
        run: optional_newtype(RunNumber),
        target: optional_newtype(NodeId),
        reserved: optional,
        reported: with(|spec| spec.as_deref().map(Into::into), |wire| field::optional(wire, "reported")?.map(Arc::new)),
    }
}

table::oneofs! {
    RevisionStatus as v1::revision::Status {
        Untried => Untried(v1::revision::Untried),
        Stable => Stable(v1::revision::Stable),
        Failed { reason: same } => Failed(v1::revision::Failed),
    }
    StopReason as stop_reason::Reason, reason of v1::StopReason {
        ScaledDown {
            by as by_load and may_finish: with(
                |by| (*by != ScaledBy::User, *by == ScaledBy::Load { may_finish: true }),
                |(by_load, may_finish)| if by_load { ScaledBy::Load { may_finish } } else { ScaledBy::User },
            ),
        } => ScaledDown(stop_reason::ScaledDown),
        Replaced { by: newtype(RevisionNumber) } => Replaced(stop_reason::Replaced),
        Failed { reason: same } => Failed(stop_reason::Failed),
        Deleted => Deleted(stop_reason::Deleted),
        NodeDown { node: newtype(NodeId) } => NodeDown(stop_reason::NodeDown),
        NodeDrained { node: newtype(NodeId) } => NodeDrained(stop_reason::NodeDrained),
        Misplaced { node: newtype(NodeId) } => Misplaced(stop_reason::Misplaced),
        Surplus => Surplus(stop_reason::Surplus),
        VolumesCopied => VolumesCopied(stop_reason::VolumesCopied),
    }
}

table::oneofs! {
    Operation as v1::instruction::Operation {
        Resume => Resume(v1::instruction::Plain),
        Start => Start(v1::instruction::Plain),
        Restart => Restart(v1::instruction::Plain),
        Stop => Stop(v1::instruction::Plain),
        Kill => Kill(v1::instruction::Plain),
        Pause => Pause(v1::instruction::Plain),
        Signal(signal: ranged(1..=64)) => Signal in "signal",
    }
}
