//! The history of requests and responses. Acknowledged writes must not be lost, and all responses, from any server,
//! must be linearizable for each service.

use std::collections::BTreeMap;

use linearizability::{Operation, is_linearizable};
use manager::AppliedService;
use model::{Generation, ServiceKey, Timestamp, Version};
use store::{Outcome, State};

use super::service::{Action, Response, ServiceState};
use crate::world::Context;

#[derive(Debug, Default)]
pub(crate) struct History {
    acknowledged: BTreeMap<ServiceKey, Acknowledged>,
    acknowledged_index: u64,
    /// A counter that orders all requests and responses.
    moment: u64,
    histories: BTreeMap<ServiceKey, Vec<Operation<Action>>>,
    /// The services that exist before the first request, because a backup was restored.
    initial: BTreeMap<ServiceKey, ServiceState>,
}

/// The position of a request in the history of its service.
#[derive(Clone, Debug)]
pub(crate) struct OperationRef {
    service: ServiceKey,
    at: usize,
}

/// The last acknowledged change of a service.
#[derive(Clone, Debug)]
struct Acknowledged {
    index: u64,
    generation: Generation,
    /// Distinguishes services that had the same name at different times.
    created_at: Option<Timestamp>,
    is_deleted: bool,
}

impl History {
    pub(crate) fn beginning_with(state: &State) -> History {
        let initial = state.services().map(|service| (service.key.clone(), ServiceState::of(service)));
        History { initial: initial.collect(), ..History::default() }
    }

    pub(crate) fn acknowledged_version(&self) -> Version {
        Version(self.acknowledged_index)
    }

    fn next_moment(&mut self) -> u64 {
        self.moment += 1;
        self.moment
    }

    /// Records a request. Until its response, it may take effect at any time or never.
    pub(crate) fn begin_request(&mut self, service: ServiceKey, action: Action) -> OperationRef {
        let began = self.next_moment();
        let history = self.histories.entry(service.clone()).or_default();
        history.push(Operation { began, ended: None, action });
        OperationRef { service, at: history.len() - 1 }
    }

    pub(crate) fn succeeds(&mut self, asked: &OperationRef, applied: &AppliedService) {
        self.acknowledge(applied);
        let told = Response::of(applied);
        self.ends(asked, |action| action.answered(told));
    }

    /// Records a refused request, which had no effect. "Not found" is also information about the service.
    pub(crate) fn is_refused(&mut self, asked: &OperationRef, is_missing: bool) {
        if is_missing {
            return self.ends(asked, |_| Action::Missed);
        }
        if let Some(operation) = self.operation(asked) {
            operation.action = Action::Refused;
        }
    }

    fn operation(&mut self, asked: &OperationRef) -> Option<&mut Operation<Action>> {
        self.histories.get_mut(&asked.service)?.get_mut(asked.at)
    }

    fn ends(&mut self, asked: &OperationRef, with: impl FnOnce(Action) -> Action) {
        let now = self.next_moment();
        if let Some(operation) = self.operation(asked) {
            operation.ended = Some(now);
            operation.action = with(operation.action.clone());
        }
    }

    /// Records the start of a read.
    pub(crate) fn begins_to_read(&mut self) -> u64 {
        self.next_moment()
    }

    /// Records the response to a read. It contains all services, and is one operation in the history of each.
    pub(crate) fn reads(&mut self, began: u64, services: impl Iterator<Item = ServiceKey>, state: &State) {
        let ended = Some(self.next_moment());
        for service in services {
            let action = Action::read(state, &service);
            self.histories.entry(service).or_default().push(Operation { began, ended, action });
        }
    }

    fn acknowledge(&mut self, applied: &AppliedService) {
        let current = applied.current.as_ref();
        let index = current.map_or(0, |service| service.version.0);
        self.acknowledged_index = self.acknowledged_index.max(index);
        let acknowledged = Acknowledged {
            index,
            generation: applied.generation,
            created_at: current.map(|service| service.created_at),
            is_deleted: applied.outcome == Outcome::Deleted,
        };
        let known = self.acknowledged.entry(applied.service.clone()).or_insert(acknowledged.clone());
        if known.index <= index {
            *known = acknowledged;
        }
    }

    /// Checks that the state still contains all acknowledged changes. Compares names and generations, as a user would.
    pub(crate) fn check_acknowledged(
        &self,
        cx: &mut Context,
        state: &State,
        may_be_gone: impl Fn(&ServiceKey) -> bool,
    ) {
        for (key, told) in &self.acknowledged {
            let is_kept = match state.service(key) {
                // The service does not exist, or was recreated, so somebody must have deleted it.
                None => told.is_deleted || may_be_gone(key),
                Some(now) if Some(now.created_at) != told.created_at => told.is_deleted || may_be_gone(key),
                Some(now) if told.is_deleted => now.deleting_since.is_some(),
                Some(now) => now.generation >= told.generation,
            };
            if !is_kept {
                let is = state.service(key).map(|service| service.generation);
                cx.violate(
                    "acknowledged writes are not lost",
                    format!("{key}: acknowledged {told:?}, but found {is:?}"),
                );
            }
        }
    }

    /// Checks the whole history at the end of a run.
    pub(crate) fn check_linearizable(&self, cx: &mut Context) {
        for (service, history) in &self.histories {
            let initial = self.initial.get(service).cloned().unwrap_or(ServiceState::Absent);
            if !is_linearizable(history, initial) {
                cx.violate("histories are linearizable", format!("{service}:\n{}", DirectoryEntry(history)));
            }
        }
    }
}

/// Displays a history, one operation per line, in the order in which they began.
struct DirectoryEntry<'a>(&'a [Operation<Action>]);

impl std::fmt::Display for DirectoryEntry<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let counts = |operation: &&Operation<Action>| !matches!(operation.action, Action::Refused);
        let mut lines: Vec<&Operation<Action>> = self.0.iter().filter(counts).collect();
        lines.sort_by_key(|operation| operation.began);
        for Operation { began, ended, action } in lines {
            match ended {
                Some(ended) => writeln!(f, "  {began:>3} to {ended:>3}: {action:?}")?,
                None => writeln!(f, "  {began:>3} to   ?: {action:?}")?,
            }
        }
        Ok(())
    }
}
