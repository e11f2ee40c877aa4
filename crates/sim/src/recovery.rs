//! The loss of a whole cluster with off-site backups, and its recovery on new hosts.
//!
//! The new cluster is a second [`World`] with all checkers. Only the destination, the users, and the knowledge of which
//! runs and scripts have happened pass to it.

use std::mem::take;

use crate::{Detail, check::history::History, trace::BEGINNING, world::World};

/// The distance between the ids of the lost nodes and those of the new ones.
const NODE_ID_GAP: u64 = 100;

impl World {
    /// Returns the cluster that recovers this one. `None` without backups, and after a violation.
    pub(crate) fn successor(&mut self, detail: Detail) -> Option<World> {
        let lost = self.logs.state_at(self.agreement.newest()).filter(|_| self.cx.violation.is_none())?;
        let parts = self.cluster_recovery(lost)?;
        let history = History::beginning_with(parts.last()?);
        let mut next = World::new(self.plan.of_successor(parts), self.cx.bug, detail == Detail::Lines);
        next.cx.log(format_args!("user: recovers {} services on new hosts", lost.services().count()));
        next.nodes.iter_mut().for_each(|node| node.info.id.0 += NODE_ID_GAP);
        // The time of the simulation begins again, but that of the clocks continues.
        next.servers[0].wall = self.servers[self.agreement.elected_last()?].wall;
        next.servers[0].wall.jump(self.cx.now.since(BEGINNING).0 as i64);
        next.inherit_backups(lost, take(&mut self.volumes));
        next.history = history;
        next.users.last_id = self.users.last_id;
        next.scripts = take(&mut self.scripts);
        next.attempts = take(&mut self.attempts);
        next.attempts.note_restore();
        Some(next)
    }

    /// Checks that the import was accepted. An empty cluster would satisfy all other rules.
    pub(crate) fn check_recovered(&mut self) {
        if !self.logs.state_at(self.agreement.newest()).is_some_and(|state| state.backups().are_on()) {
            self.cx.violate("a lost cluster can be recovered", "the import has not ended".to_owned());
        }
    }
}
