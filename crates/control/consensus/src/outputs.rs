//! The outputs of one member, and the caller's confirmations of writes and applied entries.
//!
//! raft-rs states for each of its `Ready`s which messages depend on the write. They are held back until
//! [`Consensus::persisted`] confirms the write. A change of the commit index alone causes no disk write; it is stored
//! with the next one. A single voter therefore needs one durable write per batch. Committed membership changes are the
//! exception: after a crash, a server that had forgotten them would ask removed members for votes.

use raft::{
    StateRole,
    eraftpb::{self, EntryType},
};

use crate::{
    Committed, CommittedEntry, Consensus, Index, Payload, Persist, Read, Ready, Snapshot, SnapshotMeta,
    convert,
};

/// A `Ready` of raft-rs whose write, or that of an earlier one, is not durable yet.
pub(crate) struct InFlight {
    number: u64,
    /// Whether the caller confirms this number. If not, it becomes durable together with its predecessor.
    writes: bool,
    /// The commit index that becomes durable with it.
    commit: Index,
    messages: Vec<eraftpb::Message>,
    install: Option<Snapshot>,
}

impl Consensus {
    /// Returns the next outputs, or `None` if there are none. Call it until then.
    pub fn ready(&mut self) -> Option<Ready> {
        self.flush_proposals();
        loop {
            let waiting = !self.released.is_empty() || self.install.is_some();
            if !waiting && !self.raw.has_ready() {
                return None;
            }
            let ready = self.next_ready();
            self.finish_step();
            // The result is empty if raft-rs only reported a new commit index, which is stored here.
            if ready != Ready::default() {
                return Some(ready);
            }
        }
    }

    fn next_ready(&mut self) -> Ready {
        let mut ready = Ready { install: self.install.take(), ..Ready::default() };
        let mut messages = std::mem::take(&mut self.released);
        if self.raw.has_ready() {
            let mut raft = self.raw.ready();
            messages.extend(raft.take_messages());
            ready.reads = raft.take_read_states().iter().filter_map(|state| self.read(state)).collect();
            if let Some(soft_state) = raft.ss() {
                let role = convert::role(soft_state);
                ready.role = (role != self.role).then_some(role);
                self.role = role;
            }
            let committed = raft.take_committed_entries();
            let changes_members =
                committed.iter().any(|entry| entry.get_entry_type() != EntryType::EntryNormal);
            ready.persist = self.take_write(raft, changes_members);
            messages.append(&mut self.released);
            // Membership changes take effect here. raft-rs must not be changed before its `Ready` was consumed.
            ready.committed = committed.iter().map(|entry| self.committed(entry)).collect();
        }
        // Encoding fails only for messages of more than 2 GiB. Raft tolerates lost messages.
        ready.messages =
            messages.iter().filter_map(|message| convert::message_from_raft(message).ok()).collect();
        ready
    }

    /// Confirms that the write with this number and all earlier ones are durable.
    pub fn persisted(&mut self, number: u64) {
        self.flush_proposals();
        let mut last = None;
        while let Some(front) = self.in_flight.front() {
            if front.writes && front.number > number {
                break;
            }
            let Some(front) = self.in_flight.pop_front() else { break };
            last = Some(front.number);
            self.commit_saved = front.commit;
            self.released.extend(front.messages);
            self.install = front.install.or(self.install.take());
        }
        if let Some(last) = last {
            self.waiting = crate::Stall::default();
            self.raw.on_persist_ready(last);
            self.finish_step();
        }
    }

    /// Confirms that everything up to `index` was applied to the state.
    pub fn applied(&mut self, index: Index) {
        if index <= self.raw.raft.raft_log.applied {
            return;
        }
        self.flush_proposals();
        while self.membership_ahead.front().is_some_and(|&(at, _)| at <= index) {
            if let Some((at, membership)) = self.membership_ahead.pop_front() {
                self.membership = membership;
                self.membership_since = at;
            }
        }
        if self.installing.is_some_and(|at| at <= index) {
            self.installing = None;
        }
        self.raw.advance_apply_to(index);
        self.finish_step();
    }

    /// Returns the metadata for a snapshot of the currently applied state. Copy the state at the same time, write it in
    /// the background, and call [`Consensus::compact`] when it is durable.
    pub fn snapshot_meta(&self) -> SnapshotMeta {
        let log = &self.raw.raft.raft_log;
        let index = log.applied;
        // The term of the applied index is always known, because compaction never goes beyond it.
        let term = log.term(index).unwrap_or_default();
        SnapshotMeta { index, term, membership: self.membership.clone() }
    }

    /// Removes log entries that a durable snapshot of this member's own state covers.
    ///
    /// Ignores the snapshot if there is a newer one.
    pub fn compact(&mut self, snapshot: Snapshot) {
        let index = snapshot.meta.index;
        let applied = self.raw.raft.raft_log.applied;
        assert!(index <= applied, "a snapshot at {index} of a state that is applied up to {applied}");
        if index > self.raw.store().snapshot_index() && self.installing.is_none() {
            let kept = self.config.entries_kept;
            self.raw.mut_store().compact(convert::snapshot_to_raft(&snapshot), kept);
        }
    }

    /// Extracts the write from raft-rs's `Ready`, and holds back the messages that depend on it.
    fn take_write(&mut self, mut raft: raft::Ready, changes_members: bool) -> Option<Persist> {
        let number = raft.number();
        let must_sync = raft.must_sync() || changes_members;
        let messages = raft.take_persisted_messages();
        let install = (!raft.snapshot().is_empty()).then(|| convert::snapshot_from_raft(raft.snapshot()));
        let persist = must_sync.then(|| self.persist(&raft, install.clone()));
        if let Some(snapshot) = &install {
            self.raw.mut_store().install(raft.snapshot());
            self.installing = Some(snapshot.meta.index);
            // An earlier snapshot may not be applied yet. Its membership is in force until this one is applied.
            self.membership_ahead.push_back((snapshot.meta.index, snapshot.meta.membership.clone()));
        }
        self.raw.mut_store().append(raft.entries());
        self.raw.advance_append_async(raft);
        self.in_flight.push_back(InFlight {
            number,
            writes: must_sync,
            commit: self.hard_state_saved.commit,
            messages,
            install,
        });
        if !must_sync && self.in_flight.len() == 1 {
            self.persisted(number);
        }
        persist
    }

    fn persist(&mut self, raft: &raft::Ready, snapshot: Option<Snapshot>) -> Persist {
        let hard_state = convert::hard_state_from_raft(&self.raw.raft.hard_state());
        let changed = (hard_state != self.hard_state_saved).then_some(hard_state);
        self.hard_state_saved = hard_state;
        let entries = raft.entries().iter().map(convert::entry_from_raft).collect();
        Persist { number: raft.number(), snapshot, entries, hard_state: changed }
    }

    fn read(&self, state: &raft::ReadState) -> Option<Read> {
        let (_, context) = state.request_ctx.split_at_checked(self.read_prefix.len())?;
        Some(Read { context: u64::from_le_bytes(context.try_into().ok()?), index: state.index })
    }

    fn committed(&mut self, raft: &eraftpb::Entry) -> Committed {
        let entry = convert::entry_from_raft(raft);
        let committed = match entry.payload {
            Payload::Empty => CommittedEntry::Empty,
            Payload::Command(data) => CommittedEntry::Command(data),
            Payload::Membership(data) => {
                CommittedEntry::Membership(self.change_membership(entry.index, &data))
            }
        };
        Committed { index: entry.index, term: entry.term, entry: committed }
    }

    /// Applies a committed membership change, which takes effect immediately. An impossible change has no effect; all
    /// members decide this in the same way, because they have the same membership before it.
    fn change_membership(&mut self, index: Index, data: &bytes::Bytes) -> crate::Membership {
        let now = convert::change_from_bytes(data)
            .map_err(raft::Error::from)
            .and_then(|change| self.raw.apply_conf_change(&change));
        let membership = match now {
            Ok(now) => convert::membership_from_raft(&now),
            Err(error) => {
                tracing::error!(index, %error, "ignored a committed membership change that is not possible");
                convert::membership_from_raft(&self.raw.raft.prs().conf().to_conf_state())
            }
        };
        self.membership_ahead.push_back((index, membership.clone()));
        if self.is_leader() && !self.raw.raft.promotable() {
            // raft-rs lets a leader without a vote continue, and then panics when its next write is confirmed.
            let term = self.raw.raft.term;
            self.raw.raft.become_follower(term, 0);
        }
        membership
    }

    pub(crate) fn is_leader(&self) -> bool {
        self.raw.raft.state == StateRole::Leader
    }
}
