//! The tunnel to hosts that encrypt.
//!
//! WireGuard opens a connection to a peer with a handshake, and repeats a failed one after five seconds. Two things can
//! make the first one fail: the other host does not know the new key yet, or both hosts start at the same time. The
//! host with the lower address therefore starts it, and repeats it sooner ([`RETRY_PAUSES`]). Removing the peer and
//! adding it again is what makes the kernel start at once. A peer behind a router starts with its first ping.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Weak},
    thread,
    time::{Duration, SystemTime},
};

use parking_lot::Mutex;
use rustix::io::Errno;

use super::{LocalEnd, bring_up, delete, find, routes};
use crate::{
    Encryption, Overlay, Peer, PublicKey, Reach, Subnet,
    config::Names,
    error::Error,
    ip::IpVersion,
    namespace::in_new_namespace,
    netlink::{
        self, Protocol, Socket, link,
        route::Way,
        wireguard::{self, Change, Control},
    },
};

/// The bytes that WireGuard adds to a packet: the outer IP and UDP headers, its own header and the authentication tag.
pub(super) const OVERHEAD_BYTES: u32 = 60;

/// The pauses before a missing handshake is repeated. They grow, because a repetition discards a late answer. After the
/// last one, the kernel repeats it.
const RETRY_PAUSES: [Duration; 4] = [
    Duration::from_millis(250),
    Duration::from_millis(500),
    Duration::from_millis(1_000),
    Duration::from_millis(2_000),
];

/// The WireGuard interface of this host. It belongs to the network namespace in which it was opened.
pub(crate) struct EncryptedTunnel {
    state: Arc<Mutex<State>>,
}

struct State {
    control: Control,
    /// The peers of the last connection. The kernel changes the address of a peer that sends from another one.
    connected: BTreeMap<PublicKey, wireguard::Peer>,
    awaited: Option<AwaitedHandshakes>,
}

/// Handshakes that this host has started. A thread repeats them.
struct AwaitedHandshakes {
    link: u32,
    peers: BTreeSet<PublicKey>,
    /// Earlier handshakes belong to earlier keys.
    since: SystemTime,
    /// The number of repetitions.
    count: usize,
}

/// An interface with all peers and routes. It sends nothing on its own until it has its port.
pub(super) struct Prepared<'a> {
    tunnel: &'a EncryptedTunnel,
    link: u32,
    versions: &'static [IpVersion],
    has_port: bool,
    changed: Vec<wireguard::Peer>,
    subnets: BTreeSet<Subnet>,
}

impl EncryptedTunnel {
    /// Returns `None` if the kernel has no WireGuard.
    pub(crate) fn open() -> Result<Option<EncryptedTunnel>, Error> {
        // The kernel loads the module for the first interface.
        let tried = in_new_namespace("wharf-wg", || {
            Socket::open(Protocol::Route)?.change(|batch| wireguard::add(batch, "trial", 0, None))
        })?;
        match tried {
            Err(error) if error.refusal() == Some(Errno::OPNOTSUPP) => {
                tracing::warn!("this kernel has no WireGuard: packets between hosts are not encrypted");
                return Ok(None);
            }
            other => other?,
        }
        let state = |control| State { control, connected: BTreeMap::new(), awaited: None };
        let control = Control::open()?;
        Ok(control.map(|control| EncryptedTunnel { state: Arc::new(Mutex::new(state(control))) }))
    }

    /// Creates the interface with exactly these peers, and routes to them.
    pub(super) fn prepare(
        &self,
        socket: &mut Socket,
        end: LocalEnd<'_>,
        encryption: &Encryption,
        peers: &[(Peer, PublicKey)],
    ) -> Result<Prepared<'_>, Error> {
        let link = ensure_link(socket, end)?;

        let (has_port, changed) = {
            let mut state = self.state.lock();
            let device = state.control.device(link.index)?;
            let has_new_key = device.key != Some(encryption.public);
            if has_new_key {
                state.control.set_key(link.index, &encryption.key)?;
            }
            let (stuck, known): (Known<'_>, Known<'_>) =
                device.peers.iter().map(|peer| (peer.key, peer)).partition(|(_, peer)| is_stuck(peer));
            let wanted = wanted(end, peers, &known);
            let is_kept = |peer: &wireguard::Peer| {
                let Some((known, before)) = known.get(&peer.key).zip(state.connected.get(&peer.key)) else {
                    return false;
                };
                !has_new_key && known.matches(peer) && (before == peer || known.last_handshake.is_some())
            };
            let changed: Vec<_> = wanted.values().filter(|peer| !is_kept(peer)).copied().collect();
            // The subnet of a peer has changed, and the kernel would keep the earlier one.
            let moved = known.values().filter(|known| {
                let wanted = wanted.get(&known.key).map(|peer| peer.allowed);
                wanted.is_some_and(|wanted| known.allowed.iter().any(|(_, allowed)| *allowed != wanted))
            });
            let moved = moved.chain(stuck.values()).map(|known| Change::Remove(known.key));
            let put =
                changed.iter().map(|peer| Change::Put(wireguard::Peer { is_initiator: false, ..*peer }));
            // A peer with a new key takes the subnet over from its earlier key, which is removed afterwards.
            let removed = known.keys().filter(|key| !wanted.contains_key(key)).copied().map(Change::Remove);
            // The kernel follows the last packet of a peer, which can leave a pair on the worse of two networks.
            let strayed = peers.iter().filter(|(peer, key)| match peer.path.reach {
                Reach::Direct(best) => {
                    known.get(key).and_then(|known| known.endpoint).is_some_and(|it| *it.ip() != best)
                }
                Reach::Unknown => {
                    state.connected.get(key).is_some_and(|before| before.endpoint != peer.endpoint())
                }
                Reach::Answering(_) => false,
            });
            let strayed = strayed.map(|(peer, key)| Change::Move(*key, peer.endpoint()));
            let changes: Vec<Change> = moved.chain(put).chain(strayed).chain(removed).collect();
            state.control.change_peers(link.index, &changes)?;
            state.connected = wanted;
            (device.port == Overlay::PORT, changed)
        };
        bring_up(socket, &link, end.mtu)?;
        let subnets = peers.iter().map(|(peer, _)| peer.subnet).collect();
        routes::add(socket, Way::main(link.index), end, &subnets)?;
        Ok(Prepared { tunnel: self, link: link.index, versions: end.versions, has_port, changed, subnets })
    }
}

type Known<'a> = BTreeMap<PublicKey, &'a wireguard::KnownPeer>;

/// Whether the session with a peer has ended. The kernel refuses handshakes that are dated before the last one, so a peer
/// whose clock was ahead gets a new session only after it has been removed.
fn is_stuck(peer: &wireguard::KnownPeer) -> bool {
    /// `REJECT_AFTER_TIME` of the protocol.
    const SESSION: Duration = Duration::from_secs(180);
    peer.last_handshake.is_some_and(|at| at.elapsed().unwrap_or_else(|ahead| ahead.duration()) > SESSION)
}

fn wanted(
    end: LocalEnd<'_>,
    peers: &[(Peer, PublicKey)],
    known: &Known<'_>,
) -> BTreeMap<PublicKey, wireguard::Peer> {
    let peer = |(peer, key): &(Peer, PublicKey)| {
        // Only the kernel knows the port that a router has chosen.
        let is_behind_router = matches!(peer.path.reach, Reach::Answering(_));
        let endpoint = known
            .get(key)
            .and_then(|known| known.endpoint)
            .filter(|_| is_behind_router)
            .unwrap_or(peer.endpoint());
        let is_initiator = (end.overlay.address, end.own) < (peer.address, peer.subnet) && !is_behind_router;
        (*key, wireguard::Peer { key: *key, endpoint, allowed: peer.subnet, is_initiator })
    };
    peers.iter().map(peer).collect()
}

impl Prepared<'_> {
    /// Takes the port, and starts the handshakes with changed peers.
    pub(super) fn start(&self) -> Result<(), Error> {
        let mut state = self.tunnel.state.lock();
        if !self.has_port {
            state.control.set_port(self.link, Overlay::PORT)?;
        }
        let initiated: Vec<_> = self.changed.iter().filter(|peer| peer.is_initiator).copied().collect();
        if initiated.is_empty() {
            return Ok(());
        }
        let since = SystemTime::now();
        let changes: Vec<Change> = initiated.iter().map(|peer| Change::Initiate(peer.key)).collect();
        state.control.change_peers(self.link, &changes)?;
        let peers = initiated.iter().map(|peer| peer.key).collect();
        let awaited = AwaitedHandshakes { link: self.link, peers, since, count: 0 };
        if state.awaited.replace(awaited).is_none() {
            let shared = Arc::downgrade(&self.tunnel.state);
            let started =
                thread::Builder::new().name("wharf-wg".to_string()).spawn(move || repeat_handshakes(&shared));
            if let Err(error) = started {
                state.awaited = None;
                tracing::warn!(%error, "some hosts may be reached five seconds late");
            }
        }
        Ok(())
    }

    pub(super) fn delete_outdated_routes(&self, socket: &mut Socket) -> Result<(), Error> {
        routes::delete_others(socket, Way::main(self.link), self.versions, &self.subnets)
    }
}

/// Repeats the awaited handshakes until all were successful, or the kernel takes over.
fn repeat_handshakes(shared: &Weak<Mutex<State>>) {
    let mut pause = RETRY_PAUSES[0];
    loop {
        thread::sleep(pause);
        let Some(shared) = shared.upgrade() else { return };
        let missing = shared.lock().missing_handshakes();
        // One by one, because each takes some milliseconds, and others wait for the lock.
        let repeated = missing.and_then(|missing| {
            missing.into_iter().try_for_each(|peer| shared.lock().repeat_handshake(peer))
        });
        let mut state = shared.lock();
        if let Err(error) = repeated {
            // The interface was deleted; the next connection creates it again.
            tracing::debug!(%error, "cannot repeat handshakes with other hosts");
            state.awaited = None;
        }
        let Some(awaited) = &mut state.awaited else { return };
        awaited.count += 1;
        match RETRY_PAUSES.get(awaited.count) {
            Some(next) if !awaited.peers.is_empty() => pause = *next,
            _ => return state.awaited = None,
        }
    }
}

impl State {
    fn missing_handshakes(&mut self) -> Result<Vec<PublicKey>, netlink::Error> {
        let Some(awaited) = &mut self.awaited else { return Ok(Vec::new()) };
        let device = self.control.device(awaited.link)?;
        let is_done = |peer: &wireguard::KnownPeer| peer.last_handshake.is_some_and(|at| at >= awaited.since);
        let done: BTreeSet<PublicKey> =
            device.peers.iter().filter(|peer| is_done(peer)).map(|peer| peer.key).collect();
        awaited.peers.retain(|peer| !done.contains(peer));
        Ok(awaited.peers.iter().copied().collect())
    }

    fn repeat_handshake(&mut self, peer: PublicKey) -> Result<(), netlink::Error> {
        let Some(awaited) = self.awaited.as_ref().filter(|awaited| awaited.peers.contains(&peer)) else {
            return Ok(());
        };
        let Some(peer) = self.connected.get(&peer) else { return Ok(()) };
        self.control.change_peers(awaited.link, &[Change::Remove(peer.key), Change::Put(*peer)])
    }
}

/// Deletes the tunnel and its routes; succeeds if there is none.
pub(super) fn remove(socket: &mut Socket, names: &Names) -> Result<(), Error> {
    match find(socket, &names.wireguard) {
        Ok(Some(found)) => delete(socket, found.index),
        // A link of another program is in the way only if there is something to encrypt.
        Ok(None) | Err(Error::NameTaken { .. }) => Ok(()),
        Err(error) => Err(error),
    }
}

fn ensure_link(socket: &mut Socket, end: LocalEnd<'_>) -> Result<link::Link, Error> {
    let name = &end.names.wireguard;
    if let Some(found) = find(socket, name)? {
        return Ok(found);
    }
    socket.change(|batch| wireguard::add(batch, name, end.names.tunnel_group, end.mtu))?;
    find(socket, name)?.ok_or_else(|| Error::LinkLost { name: name.clone() })
}
