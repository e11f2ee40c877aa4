//! Values that count their changes, so that a new view is published only if readers would see a difference.

use std::ops::Deref;

/// A value that is read like a reference and changed only through [`Versioned::change`] and [`Versioned::change_if`].
#[derive(Debug, Default)]
pub(crate) struct Versioned<T> {
    value: T,
    version: u64,
}

impl<T> Versioned<T> {
    pub(crate) fn new(value: T) -> Versioned<T> {
        Versioned { value, version: 0 }
    }

    /// The number of changes since the start.
    pub(crate) fn version(&self) -> u64 {
        self.version
    }

    /// Borrows the value for a change, which is counted.
    pub(crate) fn change(&mut self) -> &mut T {
        self.version += 1;
        &mut self.value
    }

    /// Calls `change`, which returns whether it changed the value, and returns the same.
    pub(crate) fn change_if(&mut self, change: impl FnOnce(&mut T) -> bool) -> bool {
        let is_changed = change(&mut self.value);
        self.version += u64::from(is_changed);
        is_changed
    }
}

impl<T> Deref for Versioned<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}
