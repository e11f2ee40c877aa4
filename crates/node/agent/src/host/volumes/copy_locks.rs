//! Keeps the users of a copy apart: starts of containers, backups, passes that fill it, and its deletion.

use std::{collections::HashMap, time::Duration};

use model::CopyId;
use parking_lot::{Condvar, Mutex};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::host) enum Access {
    /// A container is being started with the copy.
    Start,
    /// A backup or another node reads the copy.
    Read,
    /// The copy is being filled, or its containers are frozen.
    Exclusive,
    Delete,
}

impl Access {
    fn allows(self, other: Access) -> bool {
        match self {
            Access::Start => matches!(other, Access::Start | Access::Read),
            Access::Read => other != Access::Delete,
            Access::Exclusive => other == Access::Read,
            Access::Delete => false,
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct CopyLocks {
    /// Only the copies that somebody holds.
    copies: Mutex<HashMap<CopyId, Holders>>,
    released: Condvar,
}

#[derive(Debug, Default)]
struct Holders {
    all: Vec<Access>,
    /// The number of starts that have ended since the first holder came.
    ended_starts: u64,
}

/// The access to a copy, until this is dropped.
#[derive(Debug)]
pub(crate) struct CopyLock<'a> {
    locks: &'a CopyLocks,
    id: CopyId,
    access: Access,
    ended_starts: u64,
}

impl CopyLocks {
    /// Waits until all holders allow the access; `None` after the timeout.
    pub(in crate::host) fn lock(
        &self,
        id: CopyId,
        access: Access,
        timeout: Duration,
    ) -> Option<CopyLock<'_>> {
        let is_taken = |copies: &mut HashMap<CopyId, Holders>| {
            copies.get(&id).is_some_and(|holders| holders.all.iter().any(|holder| !holder.allows(access)))
        };
        let mut copies = self.copies.lock();
        if self.released.wait_while_for(&mut copies, is_taken, timeout).timed_out() {
            return None;
        }
        let holders = copies.entry(id).or_default();
        holders.all.push(access);
        Some(CopyLock { locks: self, id, access, ended_starts: holders.ended_starts })
    }
}

impl CopyLock<'_> {
    /// Whether a container was being started with the copy at any time since it was locked.
    pub(crate) fn has_seen_start(&self) -> bool {
        let has_seen = |holders: &Holders| {
            holders.ended_starts != self.ended_starts || holders.all.contains(&Access::Start)
        };
        self.locks.copies.lock().get(&self.id).is_some_and(has_seen)
    }
}

impl Drop for CopyLock<'_> {
    fn drop(&mut self) {
        let mut copies = self.locks.copies.lock();
        let Some(holders) = copies.get_mut(&self.id) else { return };
        holders.ended_starts += u64::from(self.access == Access::Start);
        if let Some(index) = holders.all.iter().position(|holder| *holder == self.access) {
            holders.all.swap_remove(index);
        }
        if holders.all.is_empty() {
            copies.remove(&self.id);
        }
        self.locks.released.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn readers_prevent_the_deletion_and_notice_starts_which_a_freeze_prevents() {
        let locks = CopyLocks::default();
        let lock = |access| locks.lock(CopyId(1), access, Duration::ZERO);
        drop(lock(Access::Start));
        let reader = lock(Access::Read).unwrap();
        assert!(lock(Access::Delete).is_none() && !reader.has_seen_start());
        let freeze = lock(Access::Exclusive).unwrap();
        assert!(lock(Access::Start).is_none() && lock(Access::Exclusive).is_none());
        drop(freeze);
        let start = lock(Access::Start).unwrap();
        assert!(lock(Access::Exclusive).is_none() && reader.has_seen_start());
        drop(start);
        assert!(reader.has_seen_start());
        drop(reader);
        let _deletion = lock(Access::Delete).unwrap();
        assert!(lock(Access::Read).is_none());
    }
}
