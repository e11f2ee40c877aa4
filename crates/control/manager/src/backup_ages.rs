//! Writes into the log that a node is heard although the backups for its failover are too old.
//!
//! A failover needs the age of a backup at the last contact with its node. The leader that decides may never have heard
//! that node. Without such an entry, it knows that no leader has heard it after the limit.
//!
//! The cluster's clock can stand still without a leader, while the node keeps writing. The first contact after that
//! corrects the age by the time of day. If that is wrong, the backup looks too old until the next one, which is due at once.

use std::collections::BTreeSet;

use data_planner::losses::CONTACT_INTERVAL;
use model::{BackupRecord, BackupSubject, Timestamp};
use store::VolumeChange;

use crate::{Codec, Manager, clock::MIN_CORRECTION};

impl<C: Codec> Manager<C> {
    pub(crate) fn note_late_contacts(&mut self, now: Timestamp) {
        let (state, wall) = (self.proposed_state(), self.clock.wall());
        let news = |(subject, record): (&BackupSubject, &BackupRecord)| {
            let (key, verified_at) = subject.volume().zip(record.verified_at)?;
            let node = state.volumes().get(key)?.current.node;
            let heard_at = self.sessions.last_message_at(node)?;
            if !self.clock.has_run_since(verified_at) && record.unmeasured_age(now, wall) > MIN_CORRECTION {
                return Some((node, Some(wall)));
            }
            let limit = state.failover_of(key)?.max_backup_age;
            let noted = record.last_contact?;
            let has_become_late = record.is_late(heard_at, limit) && !record.is_late(noted, limit);
            (has_become_late || heard_at.since(noted) >= CONTACT_INTERVAL).then_some((node, None))
        };
        for (node, wall) in BTreeSet::from_iter(state.backups().records().filter_map(news)) {
            let change = match wall {
                Some(wall) => VolumeChange::HeardAfterPause { node, wall },
                None => VolumeChange::Heard { node },
            };
            self.change_volumes(now, change);
        }
    }
}
