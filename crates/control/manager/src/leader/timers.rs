//! A set of timers with at most one per key, for services and nodes that need attention at a time without an event.

use std::collections::{BTreeMap, BTreeSet};

use model::Timestamp;

/// At most one timer per key, ordered by time.
#[derive(Debug)]
pub(crate) struct Timers<K> {
    by_time: BTreeSet<(Timestamp, K)>,
    by_key: BTreeMap<K, Timestamp>,
}

impl<K> Default for Timers<K> {
    fn default() -> Timers<K> {
        Timers { by_time: BTreeSet::new(), by_key: BTreeMap::new() }
    }
}

impl<K: Ord + Clone> Timers<K> {
    /// Replaces the timer of `key`; `None` removes it.
    pub(crate) fn set(&mut self, key: &K, at: Option<Timestamp>) {
        if let Some(old) = self.by_key.remove(key) {
            self.by_time.remove(&(old, key.clone()));
        }
        if let Some(at) = at {
            self.by_key.insert(key.clone(), at);
            self.by_time.insert((at, key.clone()));
        }
    }

    /// Converts all times after the cluster's time was set.
    pub(crate) fn translate(&mut self, to: impl Fn(Timestamp) -> Timestamp) {
        self.by_key.values_mut().for_each(|at| *at = to(*at));
        self.by_time = self.by_key.iter().map(|(key, at)| (*at, key.clone())).collect();
    }

    pub(crate) fn next(&self) -> Option<Timestamp> {
        self.by_time.first().map(|(at, _)| *at)
    }

    /// Removes the expired timers and returns their keys.
    pub(crate) fn take_expired(&mut self, now: Timestamp) -> Vec<K> {
        let mut expired = Vec::new();
        while let Some((at, key)) = self.by_time.pop_first() {
            if at > now {
                self.by_time.insert((at, key));
                break;
            }
            self.by_key.remove(&key);
            expired.push(key);
        }
        expired
    }
}
