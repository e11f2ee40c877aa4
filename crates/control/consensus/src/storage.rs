//! The in-memory log that raft-rs reads: all entries since the last snapshot, and a few older ones.
//!
//! raft-rs needs a `Storage` that can always be read. Because writes are asynchronous, this log may be ahead of the
//! disk. raft-rs itself tracks which entries are durable, through `on_persist_ready`.

use std::{cell::Cell, collections::VecDeque};

use raft::{
    GetEntriesContext, RaftState, Storage, StorageError,
    eraftpb::{ConfState, Entry, Snapshot},
    util::limit_size,
};

use crate::{Index, Recovered, Term, convert};

pub(crate) struct MemoryStorage {
    initial: RaftState,
    snapshot: Snapshot,
    /// The position before the first entry. Never later than the snapshot.
    before: (Index, Term),
    entries: VecDeque<Entry>,
    snapshot_wanted: Cell<bool>,
}

impl MemoryStorage {
    pub(crate) fn new(recovered: &Recovered) -> MemoryStorage {
        let snapshot = recovered.snapshot.as_ref().map(convert::snapshot_to_raft).unwrap_or_default();
        let meta = snapshot.get_metadata();
        MemoryStorage {
            initial: RaftState {
                hard_state: convert::hard_state_to_raft(recovered.hard_state),
                conf_state: meta.get_conf_state().clone(),
            },
            before: (meta.index, meta.term),
            entries: recovered.entries.iter().map(convert::entry_to_raft).collect(),
            snapshot_wanted: Cell::new(false),
            snapshot,
        }
    }

    /// Appends entries. The first one replaces all entries from its index on.
    pub(crate) fn append(&mut self, entries: &[Entry]) {
        let Some(first) = entries.first() else { return };
        assert!(first.index > self.before.0, "entry {} would replace compacted entries", first.index);
        assert!(first.index <= self.last() + 1, "entry {} leaves a gap after {}", first.index, self.last());
        self.entries.truncate((first.index - self.before.0 - 1) as usize);
        self.entries.extend(entries.iter().cloned());
    }

    /// Restarts the log after a snapshot from the leader.
    pub(crate) fn install(&mut self, snapshot: &Snapshot) {
        let meta = snapshot.get_metadata();
        self.before = (meta.index, meta.term);
        self.entries.clear();
        self.set_snapshot(snapshot.clone());
    }

    /// Removes entries that a snapshot of this member's own state covers, except for the last `kept`.
    pub(crate) fn compact(&mut self, snapshot: Snapshot, kept: u64) {
        let to = snapshot.get_metadata().index.saturating_sub(kept);
        while self.entries.front().is_some_and(|entry| entry.index <= to) {
            if let Some(entry) = self.entries.pop_front() {
                self.before = (entry.index, entry.term);
            }
        }
        self.set_snapshot(snapshot);
    }

    fn set_snapshot(&mut self, snapshot: Snapshot) {
        self.snapshot = snapshot;
        self.snapshot_wanted.set(false);
    }

    pub(crate) fn snapshot_index(&self) -> Index {
        self.snapshot.get_metadata().index
    }

    pub(crate) fn snapshot_wanted(&self) -> bool {
        self.snapshot_wanted.get()
    }

    fn last(&self) -> Index {
        self.before.0 + self.entries.len() as u64
    }
}

impl Storage for MemoryStorage {
    fn initial_state(&self) -> raft::Result<RaftState> {
        Ok(self.initial.clone())
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        _context: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        if low <= self.before.0 {
            return Err(StorageError::Compacted.into());
        }
        assert!(high <= self.last() + 1, "requested entries up to {high}, but the last is {}", self.last());
        let (from, to) = ((low - self.before.0 - 1) as usize, (high - self.before.0 - 1) as usize);
        let mut entries: Vec<Entry> = self.entries.range(from..to).cloned().collect();
        limit_size(&mut entries, max_size.into());
        Ok(entries)
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        if index == self.before.0 {
            return Ok(self.before.1);
        }
        if index < self.before.0 {
            return Err(StorageError::Compacted.into());
        }
        let entry = self.entries.get((index - self.before.0 - 1) as usize);
        entry.map(|entry| entry.term).ok_or_else(|| StorageError::Unavailable.into())
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.before.0 + 1)
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.last())
    }

    /// Returns the snapshot for a peer, if the peer is part of the snapshot's membership. A member silently ignores
    /// other snapshots. If there is no suitable one, the caller is asked for a new snapshot.
    fn snapshot(&self, request_index: u64, to: u64) -> raft::Result<Snapshot> {
        let meta = self.snapshot.get_metadata();
        if meta.index == 0 || meta.index < request_index || !names(meta.get_conf_state(), to) {
            self.snapshot_wanted.set(true);
            return Err(StorageError::SnapshotTemporarilyUnavailable.into());
        }
        Ok(self.snapshot.clone())
    }
}

fn names(members: &ConfState, id: u64) -> bool {
    [&members.voters, &members.learners, &members.voters_outgoing, &members.learners_next]
        .into_iter()
        .any(|ids| ids.contains(&id))
}
