//! Limits connections without a client certificate: their number, and the time until one of their requests has a valid
//! token.
//!
//! Such a connection uses memory before the server knows anything about its client, so there are few places. New
//! connections are always accepted: if the places are taken, the oldest unauthenticated connection of the address with
//! the most of them is closed. Users authenticate at once, and attackers usually have few addresses.
//!
//! An authenticated connection moves to a larger set of places and keeps its place. Hosts of the cluster are not
//! limited.
//!
//! Start reading at [`UnauthenticatedConnections::admit`].

use std::{
    collections::BTreeMap,
    fmt,
    future::Future,
    net::{IpAddr, Ipv6Addr},
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::Context,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use tokio::{
    sync::oneshot,
    time::{Sleep, sleep},
};

/// The most unauthenticated connections. Each may buffer about a megabyte.
const MAX_UNAUTHENTICATED: usize = 256;
/// The most unauthenticated connections from one address. Many users may share it, but they authenticate at once.
const MAX_PER_ADDRESS: usize = 64;
/// The most connections of authenticated users.
const MAX_USERS: usize = 4_096;
/// The longest time that a connection may stay unauthenticated. A host must have joined by then.
const AUTHENTICATION_TIMEOUT: Duration = Duration::from_secs(60);
/// The interval between log messages about closed connections.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// The places for connections without a client certificate. Clones share them.
#[derive(Clone, Debug)]
pub(crate) struct UnauthenticatedConnections {
    places: Arc<Mutex<Places>>,
    users: usize,
    timeout: Duration,
}

#[derive(Debug, Default)]
struct Places {
    next: u64,
    /// By connection number, so that the oldest is the first.
    unauthenticated: BTreeMap<u64, Place>,
    users: usize,
    warned_at: Option<Instant>,
}

#[derive(Debug)]
struct Place {
    from: IpAddr,
    /// Dropping it closes the connection.
    _keeps_open: oneshot::Sender<()>,
}

/// There are too many connections of authenticated users.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("this server has too many connections; try again shortly, or use another server")]
pub(crate) struct TooManyUsers;

impl UnauthenticatedConnections {
    pub(crate) fn new() -> UnauthenticatedConnections {
        UnauthenticatedConnections {
            places: Arc::default(),
            users: MAX_USERS,
            timeout: AUTHENTICATION_TIMEOUT,
        }
    }

    /// Admits a connection. Closes another one if there are too many.
    pub(crate) fn admit(&self, from: IpAddr) -> (AuthenticationStatus, AuthenticationDeadline) {
        let (keeps_open, closed) = oneshot::channel();
        let mut places = self.places.lock();
        places.make_room(network(from));
        let number = places.next;
        places.next += 1;
        places.unauthenticated.insert(number, Place { from: network(from), _keeps_open: keeps_open });
        drop(places);
        let client = Client { number, is_authenticated: AtomicBool::new(false), connections: self.clone() };
        let status = AuthenticationStatus(Arc::new(client));
        let at = Box::pin(sleep(self.timeout));
        (status.clone(), AuthenticationDeadline { status, closed, at, expiry_reason: None })
    }
}

impl Places {
    /// Makes room for a connection from `from`.
    fn make_room(&mut self, from: IpAddr) {
        let mut held: BTreeMap<IpAddr, usize> = BTreeMap::new();
        self.unauthenticated
            .values()
            .for_each(|unauthenticated| *held.entry(unauthenticated.from).or_default() += 1);
        let fullest = if held.get(&from).is_some_and(|held| *held >= MAX_PER_ADDRESS) {
            from
        } else if self.unauthenticated.len() >= MAX_UNAUTHENTICATED
            && let Some((fullest, _)) = held.into_iter().max_by_key(|(_, held)| *held)
        {
            fullest
        } else {
            return;
        };
        let oldest = self.unauthenticated.iter().find(|(_, unauthenticated)| unauthenticated.from == fullest);
        let Some(oldest) = oldest.map(|(number, _)| *number) else { return };
        self.unauthenticated.remove(&oldest);
        if self.warned_at.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL) {
            self.warned_at = Some(Instant::now());
            tracing::warn!(from = %fullest, "too many connections without a valid token: the oldest are closed");
        }
    }
}

/// Returns the address that counts for the limits. For IPv6 this is the /64 network, in which a host can use any
/// address.
pub(crate) fn network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() & !u128::from(u64::MAX)).into(),
        v4 => v4,
    }
}

/// Whether a connection without a certificate has been authenticated. Clones belong to the same connection.
#[derive(Clone)]
pub(crate) struct AuthenticationStatus(Arc<Client>);

struct Client {
    number: u64,
    is_authenticated: AtomicBool,
    connections: UnauthenticatedConnections,
}

impl AuthenticationStatus {
    /// Returns whether a request had a valid token.
    pub(crate) fn is_authenticated(&self) -> bool {
        self.0.is_authenticated.load(Ordering::Relaxed)
    }

    /// Marks the connection as authenticated.
    pub(crate) fn set_authenticated(&self) -> Result<(), TooManyUsers> {
        let Client { number, is_authenticated, connections } = &*self.0;
        if is_authenticated.load(Ordering::Relaxed) {
            return Ok(());
        }
        let mut places = connections.places.lock();
        if places.users >= connections.users {
            return Err(TooManyUsers);
        }
        // `None` means that the connection is being closed to make room.
        if let Some(unauthenticated) = places.unauthenticated.remove(number) {
            places.users += 1;
            is_authenticated.store(true, Ordering::Relaxed);
            drop(unauthenticated);
        }
        Ok(())
    }
}

impl fmt::Debug for AuthenticationStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("AuthenticationStatus").field(&self.0.is_authenticated).finish()
    }
}

/// Decides when a connection must be closed. The connection owns it; dropping it frees the place.
#[derive(Debug)]
pub(crate) struct AuthenticationDeadline {
    status: AuthenticationStatus,
    closed: oneshot::Receiver<()>,
    at: Pin<Box<Sleep>>,
    expiry_reason: Option<&'static str>,
}

impl AuthenticationDeadline {
    /// Returns the reason if the connection must be closed. Otherwise wakes the task when that changes.
    pub(crate) fn expired(&mut self, context: &mut Context<'_>) -> Option<&'static str> {
        let is_authenticated = &self.status.0.is_authenticated;
        if self.expiry_reason.is_none() && !is_authenticated.load(Ordering::Relaxed) {
            if Pin::new(&mut self.closed).poll(context).is_ready() {
                // Authentication drops the sender as well.
                self.expiry_reason = (!is_authenticated.load(Ordering::Relaxed))
                    .then_some("closed to make room for another connection");
            } else if self.at.as_mut().poll(context).is_ready() {
                self.expiry_reason = Some("no valid token was received in time");
            }
        }
        self.expiry_reason
    }
}

impl Drop for AuthenticationDeadline {
    fn drop(&mut self) {
        let Client { number, is_authenticated, connections } = &*self.status.0;
        let mut places = connections.places.lock();
        if places.unauthenticated.remove(number).is_none() && is_authenticated.load(Ordering::Relaxed) {
            places.users -= 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{future::poll_fn, task::Poll};

    use super::*;

    async fn ends(deadline: &mut AuthenticationDeadline) -> &'static str {
        let ends = poll_fn(|context| deadline.expired(context).map_or(Poll::Pending, Poll::Ready));
        tokio::time::timeout(Duration::from_secs(20), ends).await.unwrap()
    }

    async fn goes_on(deadline: &mut AuthenticationDeadline) -> bool {
        poll_fn(|context| Poll::Ready(deadline.expired(context).is_none())).await
    }

    fn address(number: usize) -> IpAddr {
        [10, 0, 0, number as u8].into()
    }

    #[tokio::test(start_paused = true)]
    async fn unauthenticated_connections_end_after_a_timeout() {
        let connections = UnauthenticatedConnections {
            timeout: Duration::from_millis(20),
            ..UnauthenticatedConnections::new()
        };
        let (status, mut known) = connections.admit(address(1));
        status.set_authenticated().unwrap();
        let (_, mut unauthenticated) = connections.admit(address(1));
        assert_eq!(ends(&mut unauthenticated).await, "no valid token was received in time");
        assert!(goes_on(&mut known).await);
    }

    #[tokio::test(start_paused = true)]
    async fn address_over_its_limit_loses_only_its_own_connections() {
        let connections = UnauthenticatedConnections::new();
        let (_, mut other) = connections.admit(address(0));
        let (known, mut user) = connections.admit(address(1));
        known.set_authenticated().unwrap();
        let mut all: Vec<_> = (0..=MAX_PER_ADDRESS).map(|_| connections.admit(address(1))).collect();
        assert_eq!(ends(&mut all[0].1).await, "closed to make room for another connection");
        assert!(goes_on(&mut all[1].1).await);
        assert!(goes_on(&mut other).await && goes_on(&mut user).await);
        // A token does not save a connection that is being closed.
        all[0].0.set_authenticated().unwrap();
        assert!(!goes_on(&mut all[0].1).await);
    }

    #[tokio::test(start_paused = true)]
    async fn new_connection_replaces_one_of_the_fullest_address() {
        let connections = UnauthenticatedConnections::new();
        let (_, mut first) = connections.admit(address(0));
        let mut all: Vec<_> =
            (1..MAX_UNAUTHENTICATED).map(|number| connections.admit(address(1 + number % 8))).collect();
        let (_, mut newcomer) = connections.admit(address(100));
        assert!(goes_on(&mut first).await && goes_on(&mut newcomer).await);
        let mut ended = 0;
        for (_, deadline) in &mut all {
            ended += usize::from(!goes_on(deadline).await);
        }
        assert_eq!(ended, 1);
        drop(all);
        assert_eq!(
            connections.places.lock().unauthenticated.len(),
            2,
            "closed connections free their places"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn authenticated_users_have_a_limit_of_their_own() {
        let connections = UnauthenticatedConnections { users: 1, ..UnauthenticatedConnections::new() };
        let (one, mut first) = connections.admit(address(1));
        let (two, second) = connections.admit(address(1));
        one.set_authenticated().unwrap();
        one.set_authenticated().unwrap();
        assert_eq!(two.set_authenticated(), Err(TooManyUsers));
        assert!(goes_on(&mut first).await);
        drop((one, first));
        two.set_authenticated().unwrap();
        drop((two, second));
        let places = connections.places.lock();
        assert_eq!((places.users, places.unauthenticated.len()), (0, 0));
    }

    #[test]
    fn ipv6_network_counts_as_one_address() {
        let network = |text: &str| network(text.parse().unwrap()).to_string();
        assert_eq!(network("2001:db8:0:1:aaaa::1"), "2001:db8:0:1::");
        assert_eq!(network("::ffff:10.0.0.1"), "10.0.0.1");
    }
}
