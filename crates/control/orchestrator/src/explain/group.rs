//! Explains why a member of a group does not stop yet.

use model::WaitingOn;

use crate::{
    facts::{Outlook, SlotReplica},
    steps::{
        Draft,
        slots::members::{self, Obstacle},
    },
};

/// Explains why the first of the members that have to stop still runs, and returns when that can change by itself.
pub(crate) fn outlook(draft: &Draft<'_>) -> Outlook {
    if !draft.limits.has_members {
        return Outlook::default();
    }
    let mut leaving = [draft.surplus(), draft.all_outdated()].concat();
    leaving.sort_by_key(SlotReplica::primary_since);
    let waiting = leaving.iter().find_map(|member| Some((member.slot, members::obstacle(draft, member)?)));
    let waiting_on = waiting.map(|(slot, obstacle)| {
        let state = match obstacle {
            Obstacle::Unavailable(other) => {
                format!("member {slot} stops only while member {other} is available")
            }
            Obstacle::Precedes(other) => format!("member {slot} stops after member {other}"),
            Obstacle::Election => format!("member {slot} stops once the members have a primary"),
        };
        WaitingOn::Stage { state }
    });
    let times = draft
        .replicas()
        .filter_map(|member| members::broken_from(draft, member))
        .chain(members::election_end(draft));
    let wake_at = times.filter(|at| waiting_on.is_some() && *at > draft.now).min();
    Outlook { waiting_on: Vec::from_iter(waiting_on), wake_at }
}
