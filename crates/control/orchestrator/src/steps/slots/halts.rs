//! Services that users have stopped or paused ([`model::Instruction`]).
//!
//! Their replicas keep their slots, and count as available, so that rollouts, drains and moves end as usual. A deploy
//! resumes the service at the point where its rollout could start new replicas: after its dependencies and `preDeploy`.

use model::{Instruction, Operation, Service, StopReason, Timestamp};

use crate::{facts::SlotReplica, steps::Draft};

pub(crate) fn plan(draft: &mut Draft<'_>) {
    if draft.service.resumes && draft.may_start() {
        let outdated =
            draft.replicas().filter(|replica| replica.is_kept() && replica.revision != draft.target);
        for old in outdated.copied().collect::<Vec<_>>() {
            draft.stop(&old, StopReason::Replaced { by: draft.target });
        }
        draft.instruct(Instruction::of(Operation::Resume));
    } else if let Some(due) = end_of_signal(draft) {
        if draft.replicas().filter(|replica| replica.is_kept()).all(|replica| was_ended(draft, replica)) {
            draft.instruct(Instruction::of(Operation::Stop));
        } else if due <= draft.now {
            // The others have survived the signal, so the exit was a fault.
            draft.instruct(Instruction::of(Operation::Start));
        }
    }
}

/// If a signal has ended a replica, returns the time until which it can end the others.
pub(crate) fn end_of_signal(draft: &Draft<'_>) -> Option<Timestamp> {
    let Service { instruction, spec, .. } = draft.service;
    let Operation::Signal(_) = instruction.operation else { return None };
    // The number of an instruction is its time, unless the cluster's time was set back.
    let sent_before = |replica: &SlotReplica<'_>| {
        let exit = replica.observed.and_then(|seen| seen.containers.last()?.last_exit.as_ref());
        exit.map_or(instruction.number, |exit| exit.at.0.min(instruction.number))
    };
    let sent = draft.replicas().filter(|replica| was_ended(draft, replica)).map(sent_before).min()?;
    Some(Timestamp(sent) + Instruction::signal_effect(&spec.template))
}

fn was_ended(draft: &Draft<'_>, replica: &SlotReplica<'_>) -> bool {
    replica
        .observed
        .is_some_and(|seen| seen.instruction.number == draft.service.instruction.number && seen.is_stopped())
}
