//! Requests to stop, start, pause or signal the containers of a service in place.

use model::{FeatureLevel, Instruction, Name, Operation, ServiceKey, Timestamp};
use store::{Command, Step};

use crate::{Codec, Manager, RequestError, requests};

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InstructionError {
    #[error("{0} is a job; `wharf job run {0}` starts a run, and `wharf job cancel {0}` stops it")]
    Job(ServiceKey),
    #[error("service {0} is stopped")]
    Stopped(ServiceKey),
    #[error("only the restart of a running service can be limited to one replica")]
    Slot,
    #[error(
        "node {node} has a replica of {service}, and its agent cannot stop or start it in place; upgrade it"
    )]
    OldAgent { service: ServiceKey, node: Name },
}

impl<C: Codec> Manager<C> {
    pub(crate) fn instruct_command(
        &self,
        at: Timestamp,
        key: ServiceKey,
        instruction: Instruction,
    ) -> Result<Command, RequestError> {
        let (state, service) = (self.proposed_state(), self.kept_service(&key)?);
        let (last, operation) = (service.instruction, instruction.operation);
        if service.spec.is_job() {
            return Err(InstructionError::Job(key).into());
        }
        if last.stops() && matches!(operation, Operation::Pause | Operation::Signal(_)) {
            return Err(InstructionError::Stopped(key).into());
        }
        if instruction.slot.is_some() && (last.halts() || operation != Operation::Restart) {
            return Err(InstructionError::Slot.into());
        }
        let is_old = |node| {
            self.observed.is_ready(node)
                && self
                    .observed
                    .node(node)
                    .is_some_and(|report| report.level < FeatureLevel::COMPOSE_SEMANTICS)
        };
        let mut nodes = state.replicas_of(&key).filter_map(|replica| state.node(replica.node?));
        if let Some(node) = nodes.find(|node| is_old(node.info.id)).map(|node| node.info.name.clone()) {
            return Err(InstructionError::OldAgent { service: key.clone(), node }.into());
        }
        let grace = instruction.grace.map(|grace| grace.min(Instruction::MAX_GRACE));
        let instruction = Instruction { grace, ..instruction }.after(last, at);
        Ok(requests::progress(service, vec![Step::Instruct(instruction)], at))
    }
}
