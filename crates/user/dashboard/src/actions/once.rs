//! Executes each form at most once, and the actions on one object one after the other.
//!
//! A double click sends a form twice, and the browser shows the second answer. Without this module, both requests could
//! find the state unchanged, or the second would report the effect of the first as a change by somebody else.

use std::{
    collections::VecDeque,
    hash::{DefaultHasher, Hash, Hasher as _},
};

use tokio::sync::{Mutex, MutexGuard};

/// The number of locks that all objects share.
const LOCKS: usize = 16;
/// The number of executed forms that each lock remembers. An older one is refused, because the state has changed.
const REMEMBERED: usize = 32;

/// The fingerprints of executed forms, with the pages that they led to.
type Executed = VecDeque<(String, String)>;

static EXECUTED: [Mutex<Executed>; LOCKS] = [const { Mutex::const_new(VecDeque::new()) }; LOCKS];

/// The exclusive right to act on an object.
pub(super) struct Turn(MutexGuard<'static, Executed>);

impl Turn {
    pub(super) async fn wait(object: impl Hash) -> Turn {
        let mut hasher = DefaultHasher::new();
        object.hash(&mut hasher);
        Turn(EXECUTED[hasher.finish() as usize % LOCKS].lock().await)
    }

    /// Returns the page that a form has led to, if it was executed.
    pub(super) fn result_of(&self, form: &str) -> Option<&str> {
        self.0.iter().find(|(known, _)| known == form).map(|(_, page)| page.as_str())
    }

    pub(super) fn record(&mut self, form: String, page: String) {
        self.0.truncate(REMEMBERED - 1);
        self.0.push_front((form, page));
    }
}
