//! A limit on the concurrent operations of each client, so that a client with many requests delays only itself.

use std::{
    collections::HashMap,
    hash::Hash,
    sync::{Arc, Weak},
};

use parking_lot::Mutex;
use tokio::sync::Semaphore;

/// Clones share the limits.
#[derive(Clone, Debug)]
pub(crate) struct PerClientLimit<K> {
    permits_per_client: usize,
    clients: Arc<Mutex<Clients<K>>>,
}

#[derive(Debug)]
struct Clients<K> {
    /// The semaphores of all clients that use or await a permit, and of some earlier ones.
    semaphores: HashMap<K, Weak<Semaphore>>,
    /// The number of entries at which unused ones are removed.
    cleanup_at: usize,
}

impl<K: Eq + Hash> PerClientLimit<K> {
    pub(crate) fn new(permits_per_client: usize) -> PerClientLimit<K> {
        PerClientLimit {
            permits_per_client,
            clients: Arc::new(Mutex::new(Clients { semaphores: HashMap::new(), cleanup_at: 0 })),
        }
    }

    /// Returns the semaphore of a client. It exists as long as a permit is held or awaited.
    pub(crate) fn client(&self, client: K) -> Arc<Semaphore> {
        let mut clients = self.clients.lock();
        if let Some(semaphore) = clients.semaphores.get(&client).and_then(Weak::upgrade) {
            return semaphore;
        }
        if clients.semaphores.len() >= clients.cleanup_at {
            clients.semaphores.retain(|_, semaphore| semaphore.strong_count() > 0);
            clients.cleanup_at = 2 * clients.semaphores.len();
        }
        let semaphore = Arc::new(Semaphore::new(self.permits_per_client));
        clients.semaphores.insert(client, Arc::downgrade(&semaphore));
        semaphore
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn permits_of_a_client_are_shared_and_forgotten_after_their_release() {
        let semaphores = PerClientLimit::new(1);
        let one = semaphores.client(1).try_acquire_owned().unwrap();
        assert!(semaphores.client(1).try_acquire_owned().is_err());
        assert!(semaphores.clone().client(2).try_acquire_owned().is_ok());
        drop(one);
        assert!(semaphores.client(1).try_acquire_owned().is_ok());
        let clients: Vec<_> = (0..100).map(|client| semaphores.client(client)).collect();
        drop(clients);
        (100..300).for_each(|client| drop(semaphores.client(client)));
        assert!(semaphores.clients.lock().semaphores.len() < 100, "what nobody holds is forgotten");
    }
}
