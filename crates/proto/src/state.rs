//! Conversions of services, rollouts, revisions and replicas. For nodes see [`crate::node`], for events
//! [`crate::event`].

use std::sync::Arc;

use model::{
    AwaitedRun, Generation, NodeId, Replica, ReplicaId, Revision, RevisionNumber, RevisionStatus, Rollout,
    RolloutPhase, RunNumber, Runs, ScriptRuns, ScriptState, Service, StopReason, Timestamp, Version,
};

use crate::{
    error::{DecodeError, Within},
    field, table, v1, volumes,
};

field::same_variants! {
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
        spec: required,
        generation: newtype(Generation),
        version: newtype(Version),
        created_at as created_at_unix_ms: newtype(Timestamp),
        revision: newtype(RevisionNumber),
        rollout: required,
        deleting_since as deleting_since_unix_ms: optional_newtype(Timestamp),
        virtual_address as virtual_address_ipv4: with(
            |address| address.map(Into::into),
            |wire| wire.map(Into::into),
        ),
        runs: with(
            |runs| (*runs != Runs::default()).then(|| runs.into()),
            |wire| wire.map(Runs::try_from).transpose().within("runs")?.unwrap_or_default(),
        ),
        scripts: optional,
        maintenance: same,
    }

    ScriptRuns as v1::ScriptRuns {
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
            RolloutPhase::Paused { reason, at } => {
                Self::Paused(wire::Paused { reason: reason.clone(), at_unix_ms: at.0 })
            }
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
            Phase::Paused(phase) => {
                RolloutPhase::Paused { reason: phase.reason, at: Timestamp(phase.at_unix_ms) }
            }
        }
    }
}

impl From<&RevisionStatus> for v1::revision::Status {
    fn from(status: &RevisionStatus) -> Self {
        use v1::revision::{Failed, Stable, Untried};
        match status {
            RevisionStatus::Untried => Self::Untried(Untried {}),
            RevisionStatus::Stable => Self::Stable(Stable {}),
            RevisionStatus::Failed { reason } => Self::Failed(Failed { reason: reason.clone() }),
        }
    }
}

impl From<v1::revision::Status> for RevisionStatus {
    fn from(wire: v1::revision::Status) -> Self {
        use v1::revision::Status;
        match wire {
            Status::Untried(_) => RevisionStatus::Untried,
            Status::Stable(_) => RevisionStatus::Stable,
            Status::Failed(failed) => RevisionStatus::Failed { reason: failed.reason },
        }
    }
}

table::conversions! {
    Revision as v1::Revision {
        status: with(|status| Some(status.into()), |wire| field::kind(wire, "status")?.into()),
        number: newtype(RevisionNumber),
        hash: with(|hash| hash.0.to_vec().into(), |wire| field::hash(&wire)?),
        template: with(|shared| Some((&**shared).into()), |wire| Arc::new(field::required(wire, "template")?)),
        generation: newtype(Generation),
        created_at as created_at_unix_ms: newtype(Timestamp),
        deploys: list,
    }

    Replica as v1::Replica {
        id: newtype(ReplicaId),
        service: required,
        slot: with(|slot| slot.get(), |wire| field::slot(wire)?),
        revision: newtype(RevisionNumber),
        node: optional_newtype(NodeId),
        desired: value(v1::Desired),
        created_at as created_at_unix_ms: newtype(Timestamp),
        placed_at as placed_at_unix_ms: optional_newtype(Timestamp),
        volumes: with(|copies| volumes::copies_to_wire(copies), |wire| volumes::copies_from_wire(wire)?),
        stop_reason: optional,
        run: optional_newtype(RunNumber),
        target: optional_newtype(NodeId),
    }
}

impl From<&StopReason> for v1::StopReason {
    fn from(reason: &StopReason) -> Self {
        use v1::stop_reason::{
            Deleted, Failed, Misplaced, NodeDown, NodeDrained, Reason, Replaced, ScaledDown, Surplus,
            VolumesCopied,
        };
        let reason = match reason {
            StopReason::ScaledDown => Reason::ScaledDown(ScaledDown {}),
            StopReason::Replaced { by } => Reason::Replaced(Replaced { by: by.0 }),
            StopReason::Failed { reason } => Reason::Failed(Failed { reason: reason.clone() }),
            StopReason::Deleted => Reason::Deleted(Deleted {}),
            StopReason::NodeDown { node } => Reason::NodeDown(NodeDown { node: node.0 }),
            StopReason::NodeDrained { node } => Reason::NodeDrained(NodeDrained { node: node.0 }),
            StopReason::Misplaced { node } => Reason::Misplaced(Misplaced { node: node.0 }),
            StopReason::Surplus => Reason::Surplus(Surplus {}),
            StopReason::VolumesCopied => Reason::VolumesCopied(VolumesCopied {}),
        };
        v1::StopReason { reason: Some(reason) }
    }
}

impl TryFrom<v1::StopReason> for StopReason {
    type Error = DecodeError;
    fn try_from(wire: v1::StopReason) -> Result<Self, DecodeError> {
        use v1::stop_reason::Reason;
        Ok(match field::kind(wire.reason, "reason")? {
            Reason::ScaledDown(_) => StopReason::ScaledDown,
            Reason::Replaced(replaced) => StopReason::Replaced { by: RevisionNumber(replaced.by) },
            Reason::Failed(failed) => StopReason::Failed { reason: failed.reason },
            Reason::Deleted(_) => StopReason::Deleted,
            Reason::NodeDown(down) => StopReason::NodeDown { node: NodeId(down.node) },
            Reason::NodeDrained(drained) => StopReason::NodeDrained { node: NodeId(drained.node) },
            Reason::Misplaced(misplaced) => StopReason::Misplaced { node: NodeId(misplaced.node) },
            Reason::Surplus(_) => StopReason::Surplus,
            Reason::VolumesCopied(_) => StopReason::VolumesCopied,
        })
    }
}
