//! Limits the queries at the upstreams, and lets further ones wait.
//!
//! Each client has a queue of its own, so the backlog of one delays no other. A few places and turns of each client do
//! not count against the limits of the node, so that even many flooding clients together cannot starve the others.

use std::{collections::HashMap, net::Ipv4Addr, sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::{
    sync::{Semaphore, SemaphorePermit},
    time::timeout,
};

/// A limit for each client and for the node.
#[derive(Clone, Copy, Debug)]
struct Limit {
    /// The amount that a client gets regardless of the others.
    reserved: usize,
    /// The further amount that one client can get.
    of_client: usize,
    /// The sum of these further amounts.
    of_node: usize,
}

/// The unanswered queries. Each takes about a kilobyte.
const PLACES: Limit = Limit { reserved: 64, of_client: 2048, of_node: 8192 };
/// The queries at the upstreams. Each takes a socket, and dnsmasq refuses more than 150 at a time by default.
const TURNS: Limit = Limit { reserved: 8, of_client: 120, of_node: 512 };
/// The longest wait for a turn. Clients with the default settings have given up by then.
const MAX_WAIT: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub struct Queue {
    places: Semaphore,
    turns: Semaphore,
    /// The clients with unanswered queries.
    clients: Mutex<HashMap<Ipv4Addr, Arc<Shares>>>,
}

#[derive(Debug)]
struct Shares {
    places: Share,
    turns: Share,
}

/// The part of a [`Limit`] that belongs to one client.
#[derive(Debug)]
struct Share {
    reserved: Semaphore,
    further: Semaphore,
}

/// One unit of a [`Limit`], which is returned when this is dropped.
#[derive(Debug)]
pub struct Permit<'a> {
    _of_client: SemaphorePermit<'a>,
    _of_node: Option<SemaphorePermit<'a>>,
}

impl Share {
    fn new(limit: Limit) -> Share {
        Share { reserved: Semaphore::new(limit.reserved), further: Semaphore::new(limit.of_client) }
    }
}

impl Queue {
    pub fn new() -> Queue {
        Queue {
            places: Semaphore::new(PLACES.of_node),
            turns: Semaphore::new(TURNS.of_node),
            clients: Mutex::default(),
        }
    }

    pub fn client(&self, address: Ipv4Addr) -> Client<'_> {
        let new = || Arc::new(Shares { places: Share::new(PLACES), turns: Share::new(TURNS) });
        let shares = Arc::clone(self.clients.lock().entry(address).or_insert_with(new));
        Client { queue: self, address, shares: Some(shares) }
    }
}

/// The handle of a query on the limits of its client. Dropping the last handle removes the client.
#[derive(Debug)]
pub struct Client<'a> {
    queue: &'a Queue,
    address: Ipv4Addr,
    /// `None` only during the drop.
    shares: Option<Arc<Shares>>,
}

impl Client<'_> {
    /// Returns a place in the queue, or `None` if it is full.
    pub fn place(&self) -> Option<Permit<'_>> {
        let Share { reserved, further } = &self.shares.as_ref()?.places;
        if let Ok(permit) = reserved.try_acquire() {
            return Some(Permit { _of_client: permit, _of_node: None });
        }
        Some(Permit {
            _of_client: further.try_acquire().ok()?,
            _of_node: Some(self.queue.places.try_acquire().ok()?),
        })
    }

    /// Waits until the client may send another query to the upstreams. `None` if that takes too long.
    pub async fn turn(&self) -> Option<Permit<'_>> {
        let Share { reserved, further } = &self.shares.as_ref()?.turns;
        let shared = async {
            let permit = further.acquire().await.ok()?;
            Some(Permit { _of_client: permit, _of_node: Some(self.queue.turns.acquire().await.ok()?) })
        };
        let either = async {
            tokio::select! {
                biased;
                permit = reserved.acquire() => Some(Permit { _of_client: permit.ok()?, _of_node: None }),
                permit = shared => permit,
            }
        };
        timeout(MAX_WAIT, either).await.ok()?
    }
}

impl Drop for Client<'_> {
    fn drop(&mut self) {
        let mut clients = self.queue.clients.lock();
        // References appear and disappear under the lock only, so the count is exact.
        if self.shares.take().is_some_and(|shares| Arc::strong_count(&shares) == 2) {
            clients.remove(&self.address);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{
        iter::from_fn,
        pin::pin,
        task::{Context, Poll, Waker},
    };

    use super::*;

    fn turn_now<'a>(client: &'a Client<'_>) -> Option<Permit<'a>> {
        let turn = pin!(tokio::task::unconstrained(client.turn()));
        match turn.poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(turn) => turn,
            Poll::Pending => None,
        }
    }

    #[tokio::test]
    async fn flooding_clients_leave_each_other_client_its_reserve() {
        let queue = Queue::new();
        let clients: Vec<_> = (0..8).map(|last| queue.client([10, 0, 0, last].into())).collect();
        let places: Vec<Vec<_>> = clients.iter().map(|client| from_fn(|| client.place()).collect()).collect();
        let turns: Vec<Vec<_>> =
            clients.iter().map(|client| from_fn(|| turn_now(client)).collect()).collect();
        for (taken, limit) in [(places, PLACES), (turns, TURNS)] {
            let counts: Vec<usize> = taken.iter().map(Vec::len).collect();
            assert_eq!((counts[0], counts[7]), (limit.reserved + limit.of_client, limit.reserved));
            assert_eq!(counts.iter().sum::<usize>(), 8 * limit.reserved + limit.of_node);
        }
        drop(clients);
        assert!(queue.clients.lock().is_empty());
    }
}
