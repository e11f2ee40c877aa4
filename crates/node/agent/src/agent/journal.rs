//! The write-ahead queue between the core and the ledger: holds actions back until the changes before them are on disk.
//!
//! The queue is strictly ordered, so no action overtakes an earlier save. All changes that arrive during a commit go
//! into the next one.
//!
//! Some lists of actions need not wait for their save (see [`Action::waits_for_save`]). They are released immediately,
//! and their changes are *lazy*: they join the next required commit, or a commit of their own shortly after. Fifty
//! replicas that become ready at once therefore cost a few commits instead of fifty.

use std::collections::VecDeque;

use agent_core::{Action, Change};
use model::Observed;

#[derive(Debug, Default)]
pub(crate) struct Journal {
    queue: VecDeque<(Vec<Change>, Deferred)>,
    /// The number of entries at the front that the running commit contains.
    writing: usize,
    /// Changes that no entry waits for. They are older than all changes in the queue, because they are collected only
    /// while the queue has none.
    lazy: Vec<Change>,
    /// Whether the running commit has only lazy changes.
    is_lazy_commit: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CommitScope {
    /// Only if a queued entry waits for a commit.
    Required,
    /// Also if there are only lazy changes.
    All,
}

/// A queue entry, released when all changes before it are durable.
#[derive(Debug, PartialEq)]
pub(crate) enum Deferred {
    Actions(Vec<Action>),
    /// Send the hello of a new session, with the observed state of all replicas.
    Hello(Vec<Observed>),
    /// Confirm to the server that all assignments up to this sequence number are durable.
    Acknowledge(u64),
}

impl Journal {
    pub(crate) fn push(&mut self, deferred: Deferred) {
        let entry = match deferred {
            Deferred::Actions(mut actions) => {
                let changes = take_changes(&mut actions);
                if self.has_no_pending_saves() && !actions.iter().any(Action::waits_for_save) {
                    self.lazy.extend(changes);
                    (Vec::new(), Deferred::Actions(actions))
                } else {
                    // The actions can depend on lazy changes, and those must not overwrite newer ones later.
                    let all = std::mem::take(&mut self.lazy).into_iter().chain(changes).collect();
                    (all, Deferred::Actions(actions))
                }
            }
            Deferred::Hello(observed) => (Vec::new(), Deferred::Hello(observed)),
            // Only durable assignments are acknowledged, so the lazy changes become required.
            Deferred::Acknowledge(sequence) => {
                (std::mem::take(&mut self.lazy), Deferred::Acknowledge(sequence))
            }
        };
        self.queue.push_back(entry);
    }

    fn has_no_pending_saves(&self) -> bool {
        self.writing == 0 && self.queue.iter().all(|(changes, _)| changes.is_empty())
    }

    /// Removes and returns the entries at the front that wait for no commit.
    pub(crate) fn take_ready(&mut self) -> Vec<Deferred> {
        let mut ready = Vec::new();
        while self.writing == 0 && self.queue.front().is_some_and(|(changes, _)| changes.is_empty()) {
            ready.extend(self.queue.pop_front().map(|(_, deferred)| deferred));
        }
        ready
    }

    /// Starts a commit and returns its changes. Returns `None` if another commit is running, or if `scope` requires
    /// none.
    pub(crate) fn begin_commit(&mut self, scope: CommitScope) -> Option<Vec<Change>> {
        let wanted = match scope {
            CommitScope::Required => !self.queue.is_empty(),
            CommitScope::All => !self.queue.is_empty() || !self.lazy.is_empty(),
        };
        if self.writing > 0 || self.is_lazy_commit || !wanted {
            return None;
        }
        self.writing = self.queue.len();
        self.is_lazy_commit = self.writing == 0;
        let required = self.queue.iter_mut().flat_map(|(changes, _)| std::mem::take(changes));
        Some(std::mem::take(&mut self.lazy).into_iter().chain(required).collect())
    }

    /// Ends the running commit, which is durable now. Returns the released entries.
    pub(crate) fn end_commit(&mut self) -> Vec<Deferred> {
        self.is_lazy_commit = false;
        let done = std::mem::take(&mut self.writing);
        self.queue.drain(..done).map(|(_, deferred)| deferred).collect()
    }

    /// Whether entries wait for their release.
    pub(crate) fn has_entries(&self) -> bool {
        !self.queue.is_empty()
    }

    /// Whether there are changes that no entry waits for.
    pub(crate) fn has_lazy(&self) -> bool {
        !self.lazy.is_empty()
    }

    /// Whether all changes are durable and all entries released.
    pub(crate) fn is_empty(&self) -> bool {
        self.queue.is_empty() && self.lazy.is_empty() && !self.is_lazy_commit
    }
}

/// Removes the save from a list of actions. There is at most one, in first place.
fn take_changes(actions: &mut Vec<Action>) -> Vec<Change> {
    match actions.first_mut() {
        Some(Action::Save(changes)) => {
            let changes = std::mem::take(changes);
            actions.remove(0);
            changes
        }
        Some(_) | None => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use model::ReplicaId;

    use super::*;

    fn save(id: u64) -> Action {
        Action::Save(vec![Change::Forget(ReplicaId(id))])
    }

    const NOW: CommitScope = CommitScope::Required;

    fn forgotten(ids: &[u64]) -> Option<Vec<Change>> {
        Some(ids.iter().map(|id| Change::Forget(ReplicaId(*id))).collect())
    }

    fn clean() -> Action {
        Action::Clean {
            replica: ReplicaId(1),
            service: None,
            volumes: agent_core::Volumes::Removed,
            has_failed: false,
        }
    }

    #[test]
    fn releases_actions_without_a_save_immediately() {
        let mut journal = Journal::default();
        journal.push(Deferred::Actions(vec![Action::ReopenSession]));
        assert_eq!(journal.take_ready(), [Deferred::Actions(vec![Action::ReopenSession])]);
        assert_eq!(journal.begin_commit(CommitScope::All), None);
        assert!(journal.is_empty());
    }

    #[test]
    fn keeps_the_order_and_combines_changes_into_one_commit() {
        let mut journal = Journal::default();
        journal.push(Deferred::Actions(vec![save(1), clean()]));
        assert_eq!(journal.take_ready(), []);
        assert_eq!(journal.begin_commit(NOW), forgotten(&[1]));
        journal.push(Deferred::Hello(vec![]));
        journal.push(Deferred::Actions(vec![save(2), Action::Report(vec![])]));
        journal.push(Deferred::Actions(vec![save(3), clean()]));
        assert_eq!((journal.take_ready(), journal.begin_commit(NOW)), (vec![], None));
        assert_eq!(journal.end_commit(), [Deferred::Actions(vec![clean()])]);
        assert_eq!(journal.take_ready(), [Deferred::Hello(vec![])]);
        assert_eq!(journal.begin_commit(NOW), forgotten(&[2, 3]));
        assert_eq!(
            journal.end_commit(),
            [Deferred::Actions(vec![Action::Report(vec![])]), Deferred::Actions(vec![clean()])]
        );
        assert!(journal.is_empty());
    }

    #[test]
    fn adds_lazy_changes_to_the_next_commit() {
        let mut journal = Journal::default();
        let report = || Action::Report(vec![]);
        journal.push(Deferred::Actions(vec![save(1), report()]));
        journal.push(Deferred::Actions(vec![save(2), report()]));
        assert_eq!(journal.take_ready().len(), 2);
        assert_eq!(journal.begin_commit(NOW), None);
        assert!(journal.has_lazy() && !journal.is_empty());
        journal.push(Deferred::Actions(vec![save(3), clean()]));
        assert_eq!(journal.begin_commit(NOW), forgotten(&[1, 2, 3]));
        assert_eq!(journal.end_commit(), [Deferred::Actions(vec![clean()])]);
        assert!(journal.is_empty());
    }

    #[test]
    fn action_without_a_save_of_its_own_waits_for_lazy_changes() {
        let mut journal = Journal::default();
        journal.push(Deferred::Actions(vec![save(1), Action::Report(vec![])]));
        journal.take_ready();
        journal.push(Deferred::Actions(vec![clean()]));
        assert_eq!(journal.take_ready(), []);
        assert_eq!(journal.begin_commit(NOW), forgotten(&[1]));
    }

    #[test]
    fn acknowledgement_does_not_move_lazy_changes_behind_newer_ones() {
        let mut journal = Journal::default();
        journal.push(Deferred::Actions(vec![save(1), Action::Report(vec![])]));
        journal.push(Deferred::Actions(vec![save(2), clean()]));
        journal.push(Deferred::Acknowledge(7));
        journal.take_ready();
        assert_eq!(journal.begin_commit(NOW), forgotten(&[1, 2]));
    }

    #[test]
    fn acknowledges_only_after_earlier_changes_are_durable() {
        let mut journal = Journal::default();
        journal.push(Deferred::Actions(vec![save(1), Action::Report(vec![])]));
        journal.take_ready();
        journal.push(Deferred::Acknowledge(7));
        assert_eq!(journal.take_ready(), []);
        assert_eq!(journal.begin_commit(NOW), forgotten(&[1]));
        assert_eq!(journal.end_commit(), [Deferred::Acknowledge(7)]);
    }

    #[test]
    fn a_lazy_commit_delays_only_the_next_commit() {
        let mut journal = Journal::default();
        journal.push(Deferred::Actions(vec![save(1), Action::Report(vec![])]));
        journal.take_ready();
        assert_eq!(journal.begin_commit(CommitScope::All), forgotten(&[1]));
        journal.push(Deferred::Hello(vec![]));
        assert_eq!(journal.take_ready(), [Deferred::Hello(vec![])]);
        journal.push(Deferred::Actions(vec![save(2), clean()]));
        assert_eq!(journal.begin_commit(NOW), None);
        assert_eq!(journal.end_commit(), []);
        assert_eq!(journal.begin_commit(NOW), forgotten(&[2]));
    }
}
