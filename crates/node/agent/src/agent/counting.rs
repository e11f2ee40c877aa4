//! Counts the events of replicas for the node's metrics.

use agent_core::Event;
use model::Assignment;

use super::Agent;

impl Agent {
    /// Must be called before the core handles the event, which can remove the replica's assignment.
    pub(super) fn update_counters(&self, event: &Event) {
        let counters = &self.host.counters;
        match event {
            Event::Prepared { replica, result: Ok(_) } => {
                self.core
                    .assignment(*replica)
                    .into_iter()
                    .for_each(|assignment| counters.replica_added(assignment));
            }
            Event::Exited { id, exit } => {
                if let Some(Assignment { service, .. }) = self.core.assignment(id.replica) {
                    counters.exit(service, &id.container, &exit.cause);
                }
            }
            Event::Probed { id, kind, result } => {
                if let Some(Assignment { service, .. }) = self.core.assignment(id.replica) {
                    counters.probe(service, *kind, result.is_ok());
                }
            }
            Event::Cleaned { replica, result: Ok(()) } => {
                let Some(Assignment { service, .. }) = self.core.assignment(*replica) else { return };
                let is_other = |other: &Assignment| other.replica != *replica && other.service == *service;
                if !self.core.assignments().any(is_other) {
                    counters.service_gone(service);
                    counters.remove_expired();
                }
            }
            _ => {}
        }
    }
}
