//! Repairs never take a replica that works, and those that do not help end.

use std::collections::BTreeMap;

use model::{Millis, ServiceKey, Slot, Timestamp};
use store::State;

use crate::{behaviour::Behaviour, world::World};

/// The time within which a leader learns that a replica has recovered: two probes and a report.
const NOTICED_WITHIN: Millis = Millis(10_000);
/// A restart and a replacement can follow each other closely. A third repair waits at least this long after the first.
const BACKOFF: Millis = Millis(60_000);

/// The times of the repairs that the leader of each term has decided for a slot.
pub(crate) type Repairs = BTreeMap<(u64, ServiceKey, Slot), Vec<Timestamp>>;

impl World {
    pub(super) fn check_repair(&mut self, term: u64, before: &State, service: &ServiceKey, slot: Slot) {
        let now = self.cx.now;
        let earlier = Timestamp(now.0.saturating_sub(NOTICED_WITHIN.0));
        let replicas =
            before.replicas_of(service).filter(|replica| replica.slot == slot && replica.fills_slot());
        let programs =
            replicas.filter_map(|replica| self.nodes.iter().find_map(|node| node.host.main_of(replica.id)));
        for program in Vec::from_iter(programs.cloned()) {
            if [earlier, now].into_iter().all(|at| program.lifecycle.is_ready(false, at)) {
                self.cx.violate("repairs take no working replica", format!("{service}.{slot}"));
            }
            if Behaviour::of(&program.template.main) == Behaviour::NeverReady {
                self.cx.violate("repairs end", format!("{service}.{slot} has never worked"));
            }
        }
        let times = self.repairs.entry((term, service.clone(), slot)).or_default();
        times.push(now);
        if times.iter().filter(|at| now.since(**at) < BACKOFF).count() > 2 {
            self.cx.violate("repairs end", format!("{service}.{slot} was repaired at {times:?}"));
        }
    }
}
