//! The outboxes of receivers. An outbox is stored at most as long as its receiver.

use std::sync::Arc;

use model::{Outbox, ReceiverKey};

use crate::{Changes, Outcome, State};

impl State {
    pub fn outbox(&self, receiver: &ReceiverKey) -> Option<&Arc<Outbox>> {
        self.outboxes.get(receiver)
    }

    pub fn outboxes(&self) -> impl Iterator<Item = &Arc<Outbox>> {
        self.outboxes.values()
    }

    /// Ignores the outbox of a receiver that was removed meanwhile.
    pub(crate) fn put_outbox(&mut self, outbox: Outbox) -> (Outcome, Changes) {
        if self.receiver(&outbox.receiver).is_some() {
            self.outboxes.insert(outbox.receiver.clone(), Arc::new(outbox));
        }
        (Outcome::Done, Changes::default())
    }
}
