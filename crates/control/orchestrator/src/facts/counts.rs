//! Counts of a service's slots, as shown to users.

use model::{ScriptState, ServiceKey, Timestamp};
use store::{Observations, State};

use crate::facts::{Facts, wanted::LeftOut};

/// Counts of wanted slots; each is at most `wanted`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// The slots that the service is to fill. A global service has one for each eligible node, except nodes that are
    /// down, drained, or cordoned without a replica.
    pub wanted: u32,
    /// Slots with a ready replica of any revision that still runs.
    pub ready: u32,
    /// Slots with a replica that has been ready for the service's `min_ready`.
    pub available: u32,
    /// Slots with a replica of the target revision that is not stopping.
    pub up_to_date: u32,
    /// Slots that need no ready replica: their script has succeeded, or a user has halted the service.
    pub finished: u32,
}

pub fn counts(state: &State, observed: &Observations, service: &ServiceKey, now: Timestamp) -> Counts {
    let Some(service) = state.service(service) else { return Counts::default() };
    let facts = Facts::new(state, observed, service, now);
    let lagging = facts.wanted.left_out.iter().filter(|(slot, (_, reason))| match reason {
        LeftOut::Unfit(_) => true,
        LeftOut::Cordoned => facts.slot(**slot).iter().any(|replica| replica.is_kept()),
        LeftOut::Down | LeftOut::Draining => false,
    });
    let mut counts = Counts::default();
    for slot in facts.wanted_slots().chain(lagging.map(|(slot, _)| *slot)) {
        let replicas = facts.slot(slot);
        counts.wanted += 1;
        counts.finished +=
            u32::from(service.halt().is_some() || facts.spent.get(&slot) == Some(&ScriptState::Succeeded));
        counts.ready += u32::from(replicas.iter().any(|replica| replica.is_ready() && !replica.has_ended()));
        counts.available += u32::from(replicas.iter().any(|replica| {
            facts.is_available(replica) && !replica.observed.is_some_and(|seen| seen.instruction.halts())
        }));
        let is_current = replicas.iter().any(|replica| facts.is_kept_at_target(replica));
        counts.up_to_date += u32::from(is_current && facts.wanted.contains(slot));
    }
    counts
}
