//! Writes into the log that a node is heard although the backups for its failover are too old.
//!
//! A failover needs the age of a backup at the last contact with its node. The leader that decides may never have heard
//! that node. Without such an entry, it knows that no leader has heard it after the limit.
//!
//! The cluster's clock can stand still without a leader, while the node keeps writing. The first contact after that
//! corrects the age by the time of day. If that is wrong, the backup looks too old until the next one, which is due at once.
//!
//! The log also gets the time for which a host was off, because its backups have not aged in it.

use std::collections::BTreeSet;

use data_planner::losses::CONTACT_INTERVAL;
use model::{BackupRecord, BackupSubject, CountedAge, Millis, NodeId, Timestamp};
use store::VolumeChange;

use crate::{Codec, Manager, clock::MIN_CORRECTION};

/// An agent notes every ten seconds that it runs, and its file system can lose the last note.
const LIFE_AFTER_NOTE: Millis = Millis::from_secs(15);
/// The time that other nodes need at least to report that a host no longer answers.
const REPORT_OF_LOSS: Millis = Millis::from_secs(15);

impl<C: Codec> Manager<C> {
    /// Takes the report of a heartbeat that no agent has run for a time before a boot.
    pub(crate) fn note_time_off(&mut self, now: Timestamp, node: NodeId, until: Timestamp, off_for: Millis) {
        let state = self.proposed_state();
        let last_note = Timestamp(until.0.saturating_sub(off_for.0));
        // Replicas also run without their agent, which then leaves no notes.
        let answered_at =
            self.leader.nodes.answered_at.get(&node).map_or(0, |at| at.0.saturating_sub(REPORT_OF_LOSS.0));
        let from = (last_note + LIFE_AFTER_NOTE).max(Timestamp(answered_at));
        // The time of the boot varies with the delays of heartbeats.
        let is_news = |counted: CountedAge| counted.grows && counted.until + MIN_CORRECTION < until;
        let there = state.volumes().iter().filter(|volume| volume.current.node == node);
        let is_unknown =
            there.filter_map(|volume| state.backups().of_volume(&volume.key)?.counted_age()).any(is_news);
        if from < until && is_unknown {
            // `from` can lie in a time without servers, which the ages have to include first.
            self.note_late_contacts(now);
            self.change_volumes(now, VolumeChange::WasOff { node, from, until });
        }
    }

    pub(crate) fn note_late_contacts(&mut self, now: Timestamp) {
        let silent = self.state.nodes().filter(|node| !self.observed.is_ready(node.info.id));
        let answering = silent.filter(|node| self.observed.host_answers(node, now));
        self.leader.nodes.answered_at.extend(answering.map(|node| (node.info.id, now)));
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
