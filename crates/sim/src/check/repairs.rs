//! Repairs never take a replica that works, and those that do not help end.

use std::collections::BTreeMap;

use model::{Generation, Millis, ServiceKey, Slot, Timestamp};
use store::State;

use crate::{behaviour::Behaviour, world::World};

/// The time within which a leader learns that a replica has recovered: two probes and a report.
const NOTICED_WITHIN: Millis = Millis(10_000);
/// A restart and a replacement can follow each other closely. A third repair waits at least this long after the first.
const BACKOFF: Millis = Millis(60_000);

/// The times of the repairs that the leader of each term has decided for a slot, by the simulation's clock and by the
/// cluster's. Each deploy begins anew.
pub(crate) type Repairs = BTreeMap<(u64, ServiceKey, Option<Generation>, Slot), Vec<(Timestamp, Timestamp)>>;

impl World {
    pub(super) fn check_repair(
        &mut self,
        term: u64,
        before: &State,
        service: &ServiceKey,
        slot: Slot,
        at: Timestamp,
    ) {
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
        let generation = before.service(service).map(|it| it.generation);
        let times = self.repairs.entry((term, service.clone(), generation, slot)).or_default();
        // The backoff also begins anew when the cluster's time is set.
        times.retain(|(then, said)| (*said + now.since(*then)).0.abs_diff(at.0) < NOTICED_WITHIN.0);
        times.push((now, at));
        if times.iter().filter(|(then, _)| now.since(*then) < BACKOFF).count() > 2 {
            self.cx.violate("repairs end", format!("{service}.{slot} was repaired at {times:?}"));
        }
    }
}
