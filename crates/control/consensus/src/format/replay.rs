//! Applies log records in sequence, and checks their order.

use super::{Position, corruption::Damage, record::Record};
use crate::{Entry, HardState, Index};

pub(crate) struct Replay {
    pub(crate) hard_state: HardState,
    /// The position before the first entry.
    pub(crate) before: Position,
    pub(crate) entries: Vec<Entry>,
    /// Whether entries may begin before the first segment's start. Only the case until a snapshot was installed.
    may_begin_earlier: bool,
}

impl Replay {
    pub(crate) fn new(hard_state: HardState, before: Position) -> Replay {
        Replay { hard_state, before, entries: Vec::new(), may_begin_earlier: true }
    }

    pub(crate) fn last(&self) -> Position {
        let entry = self.entries.last();
        entry.map_or(self.before, |entry| Position { index: entry.index, term: entry.term })
    }

    pub(crate) fn apply(&mut self, record: Record) -> Result<(), Damage> {
        match record {
            Record::HardState(hard_state) => self.hard_state = hard_state,
            Record::Entry(entry) => self.push(entry)?,
            Record::Restart(position) => {
                self.before = position;
                self.entries.clear();
                self.may_begin_earlier = false;
            }
            Record::Seal { .. } => {}
        }
        Ok(())
    }

    fn push(&mut self, entry: Entry) -> Result<(), Damage> {
        let Entry { index, term, .. } = entry;
        let (last, commit) = (self.last().index, self.hard_state.commit);
        if index > last + 1 {
            return Err(Damage::Gap { index, last });
        }
        if index <= commit.min(last) {
            return Err(Damage::ReplacesCommitted { index, commit });
        }
        if index <= self.before.index {
            self.restart_earlier(index)?;
        }
        self.entries.truncate((index - self.before.index - 1) as usize);
        if term < self.last().term {
            return Err(Damage::Term { index, term });
        }
        self.entries.push(entry);
        Ok(())
    }

    /// Restarts the log at an earlier entry.
    ///
    /// The oldest remaining segment may begin with entries that replace uncommitted ones of the previous segment,
    /// because a new leader took over. A snapshot covers the replaced entries, or else the previous segment would still
    /// exist. So the term of the entry before them, which is unknown, is never needed.
    fn restart_earlier(&mut self, index: Index) -> Result<(), Damage> {
        if !self.may_begin_earlier || index == 0 {
            return Err(Damage::ReplacesCommitted { index, commit: self.before.index });
        }
        self.entries.clear();
        self.before = Position { index: index - 1, term: 0 };
        Ok(())
    }

    /// Returns the term of the entry at `index`, if the log still contains it.
    pub(crate) fn term_at(&self, index: u64) -> Option<u64> {
        if index == self.before.index {
            return Some(self.before.term);
        }
        let at = index.checked_sub(self.before.index + 1)?;
        self.entries.get(at as usize).map(|entry| entry.term)
    }
}
