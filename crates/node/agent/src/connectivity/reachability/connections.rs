//! Drops and resets the connections with lost hosts, in the order in which this was decided.
//!
//! Listing the connections of a busy host takes time. Steps that arrive meanwhile are combined, so that the loss of
//! many hosts needs no more listings than that of one, and a host that returns keeps its new connections.

use std::collections::{BTreeMap, BTreeSet};

use error_chain::chain;
use model::Subnet;
use network::Abandon;
use tokio::sync::mpsc;

use crate::host::Host;

/// A step for the connections with the replicas in a subnet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ConnectionStep {
    Abandon(Subnet, Abandon),
    /// The host answers again: reset the connections that were dropped.
    ResetReturned(Subnet),
    /// Forget the connections that were dropped.
    Forget(Subnet),
}

/// Steps that are due, without those that later ones replace.
#[derive(Debug, Default, PartialEq, Eq)]
struct Due {
    returned: BTreeSet<Subnet>,
    abandoned: BTreeMap<Subnet, Abandon>,
    forgotten: BTreeSet<Subnet>,
}

/// Starts the task. It ends when the returned sender is dropped.
pub(super) fn spawn(host: Host) -> mpsc::UnboundedSender<ConnectionStep> {
    const MAX_STEPS: usize = 1024;
    let (sender, mut receiver) = mpsc::unbounded_channel();
    tokio::spawn(async move {
        let mut steps = Vec::new();
        while receiver.recv_many(&mut steps, MAX_STEPS).await > 0 {
            let due = Due::combine(steps.drain(..));
            // After a panic, these connections end by their timeouts.
            let _ = host.blocking(move |host| due.execute(host)).await;
        }
    });
    sender
}

impl Due {
    fn combine(steps: impl Iterator<Item = ConnectionStep>) -> Due {
        let mut due = Due::default();
        for step in steps {
            match step {
                ConnectionStep::Abandon(subnet, which) => {
                    due.forgotten.remove(&subnet);
                    let abandoned = due.abandoned.entry(subnet).or_insert(which);
                    *abandoned = which.max(*abandoned);
                }
                ConnectionStep::ResetReturned(subnet) => {
                    due.abandoned.remove(&subnet);
                    due.returned.insert(subnet);
                }
                ConnectionStep::Forget(subnet) => {
                    due.forgotten.insert(subnet);
                }
            }
        }
        due
    }

    fn execute(self, host: &Host) {
        if !self.returned.is_empty() {
            match host.network.reset_returned(&self.returned) {
                Ok(count) => tracing::debug!(count, "reset connections with hosts that answer again"),
                Err(error) => {
                    tracing::warn!(
                        error = chain(&error),
                        "cannot reset connections with hosts that answer again"
                    );
                }
            }
        }
        if !self.abandoned.is_empty() {
            match host.network.abandon(&self.abandoned) {
                Ok(0) => {}
                Ok(count) => tracing::info!(count, "dropped connections with unreachable hosts"),
                Err(error) => {
                    tracing::warn!(error = chain(&error), "cannot drop connections with unreachable hosts");
                }
            }
        }
        host.network.forget_dropped(&self.forgotten);
    }
}

#[cfg(test)]
mod tests {
    use ConnectionStep::{Abandon as Drop, Forget, ResetReturned};

    use super::*;

    #[test]
    fn later_steps_replace_earlier_ones() {
        let [a, b]: [Subnet; 2] = ["10.64.2.0/23", "10.64.4.0/23"].map(|subnet| subnet.parse().unwrap());
        let due = |steps: &[ConnectionStep]| Due::combine(steps.iter().copied());
        let lost = [Drop(a, Abandon::All), Drop(b, Abandon::Unestablished), Drop(a, Abandon::Unestablished)];
        let abandoned = BTreeMap::from([(a, Abandon::All), (b, Abandon::Unestablished)]);
        assert_eq!(due(&lost), Due { abandoned, ..Due::default() });

        let returned = due(&[Drop(a, Abandon::All), ResetReturned(a), Forget(a)]);
        assert_eq!(returned, Due { returned: [a].into(), forgotten: [a].into(), ..Due::default() });
        let lost_again = due(&[ResetReturned(a), Forget(a), Drop(a, Abandon::All)]);
        let abandoned = BTreeMap::from([(a, Abandon::All)]);
        assert_eq!(lost_again, Due { returned: [a].into(), abandoned, ..Due::default() });
    }
}
