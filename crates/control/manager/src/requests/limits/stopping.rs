//! Bounds the replicas that are stopping, which are not part of the use.
//!
//! Each restart, deletion or cancelled run leaves replicas that can take their whole `stopGrace`. Repeated requests would
//! otherwise fill the cluster with them.

use model::{Desired, Name, Quantity, Replica, Service};
use store::State;

use super::{Use, workload::Workload};

/// The multiple of a limit that stopping replicas may take. It allows a deploy, its rollback and a repair in a row.
const FACTOR: u64 = 2;

/// Returns the use of the stopping replicas, if it is too large for a change that starts further ones.
pub(super) fn excess(
    (before, after): (&State, &State),
    namespace: &Name,
    quantity: Quantity,
    allowed: u64,
) -> Option<u64> {
    let add: fn(&Workload<'_>, &mut Use) = match quantity {
        Quantity::Cpu => |workload, total| workload.add_cpu(total),
        Quantity::Memory => |workload, total| workload.add_memory(total),
        Quantity::Replicas => |workload, total| total.add(workload.replicas, 1),
        Quantity::Volumes
        | Quantity::VolumeStorage
        | Quantity::ImageStorage
        | Quantity::PublishedPorts
        | Quantity::Objects
        | Quantity::ConfigStorage => return None,
    };
    if !after.services_in(namespace).any(|service| starts_replicas(before, service)) {
        return None;
    }
    let mut total = Use::default();
    for service in before.services_in(namespace) {
        for replica in before.replicas_of(&service.key).filter(|replica| is_stopping(before, replica)) {
            let revision = before.revision(&service.key, replica.revision);
            let templates = revision.into_iter().map(|revision| &*revision.template).collect();
            add(&Workload { service, slots: 1, replicas: 1, templates }, &mut total);
        }
    }
    (total.amount > allowed.saturating_mul(FACTOR)).then_some(total.amount)
}

/// Whether a replica was told to stop, on a node that is not down. Requests do not add to those that finish their work.
pub(super) fn is_stopping(state: &State, replica: &Replica) -> bool {
    replica.desired == Desired::Stopped && !replica.is_finishing() && state.is_on_live_node(replica)
}

fn starts_replicas(before: &State, changed: &Service) -> bool {
    before.service(&changed.key).is_none_or(|known| {
        changed.revision != known.revision
            || changed.replicas() > known.replicas()
            || changed.runs.active().count() > known.runs.active().count()
    })
}
