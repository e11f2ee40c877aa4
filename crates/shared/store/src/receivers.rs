//! The receivers of notifications.
//!
//! Like access tokens, receivers are not among the contents of their namespace: only administrators manage them, while
//! deployers may clear a namespace. Only the receivers of a preview are deleted with it.

use std::sync::Arc;

use model::{Name, Receiver, ReceiverKey};

use crate::{Rejected, State};

impl State {
    /// The most receivers of one namespace, and of the cluster itself.
    pub const MAX_RECEIVERS_PER_SCOPE: usize = 16;
    /// The most receivers of all namespaces together. Those of the cluster do not count, so they always have room.
    pub const MAX_NAMESPACE_RECEIVERS: usize = 256;

    /// Iterates in the order of the keys: those of the cluster come first.
    pub fn receivers(&self) -> impl Iterator<Item = &Arc<Receiver>> {
        self.receivers.values()
    }

    pub fn receiver(&self, key: &ReceiverKey) -> Option<&Arc<Receiver>> {
        self.receivers.get(key)
    }

    /// Iterates over the receivers that are declared for a namespace, or with `None` for the cluster.
    pub fn receivers_of(&self, namespace: Option<&Name>) -> impl Iterator<Item = &Arc<Receiver>> {
        self.receivers().filter(move |receiver| receiver.key.namespace.as_ref() == namespace)
    }

    /// Returns whether a receiver gets the messages about a namespace, or with `None` those about the cluster itself.
    pub fn is_covered_by(&self, receiver: &Receiver, namespace: Option<&Name>) -> bool {
        let Some(own) = &receiver.key.namespace else { return true };
        namespace.is_some_and(|namespace| {
            let is_preview = || self.preview(namespace).is_some_and(|preview| preview.parent == *own);
            namespace == own || (receiver.includes_previews && is_preview())
        })
    }

    pub(crate) fn put_receiver(&mut self, receiver: Receiver) -> Result<(), Rejected> {
        let namespace = receiver.key.namespace.as_ref();
        let in_namespaces = self.receivers().filter(|known| known.key.namespace.is_some()).count();
        let is_full = self.receivers_of(namespace).count() >= State::MAX_RECEIVERS_PER_SCOPE
            || (namespace.is_some() && in_namespaces >= State::MAX_NAMESPACE_RECEIVERS);
        if is_full && self.receiver(&receiver.key).is_none() {
            return Err(Rejected::TooManyReceivers);
        }
        self.receivers.insert(receiver.key.clone(), Arc::new(receiver));
        Ok(())
    }

    pub(crate) fn remove_receiver(&mut self, key: &ReceiverKey) {
        self.receivers.remove(key);
        self.outboxes.remove(key);
    }

    pub(crate) fn remove_receivers_of(&mut self, namespace: &Name) {
        let keys: Vec<_> = self.receivers_of(Some(namespace)).map(|receiver| receiver.key.clone()).collect();
        keys.iter().for_each(|key| self.remove_receiver(key));
    }
}
