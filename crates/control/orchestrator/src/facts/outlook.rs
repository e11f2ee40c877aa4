//! The reasons and the time for which a plan waits. Each layer contributes to them.

use model::{Timestamp, WaitingOn};

/// The part of a [`crate::Plan`] that concerns the time after its steps.
#[derive(Debug, Default)]
pub(crate) struct Outlook {
    pub(crate) waiting_on: Vec<WaitingOn>,
    pub(crate) wake_at: Option<Timestamp>,
}

impl Outlook {
    pub(crate) fn and(mut self, other: Outlook) -> Outlook {
        self.waiting_on.extend(other.waiting_on);
        self.waiting_on.dedup();
        Outlook { wake_at: self.wake_at.into_iter().chain(other.wake_at).min(), ..self }
    }
}
