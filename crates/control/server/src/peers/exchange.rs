//! Batches of messages between two servers, and answers over connections that other servers opened.
//!
//! A server sends to a peer over its own connection, to the address in the replicated state. A server that lags behind
//! may not know the sender of a message yet, or only its old address. It then answers over the sender's connection. So
//! a server never connects to an address because of a message, a certificate proves the identity of the peer, and the
//! way back ends with the peer's connection.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use consensus::{MemberId, PeerMessage, PeerMessageKind};
use futures_util::FutureExt as _;
use model::FeatureLevel;
use parking_lot::Mutex;
use proto::v1;
use tokio::{sync::mpsc, task::yield_now};
use tonic::{Status, Streaming};

use super::{EventSink, PeerEvent};
use crate::grpc_errors::stopped;

/// The most messages that wait for one peer. A leader has at most 256 appends in flight to a peer, and each may be
/// answered.
pub(super) const QUEUE: usize = 1_024;
/// Waiting messages are sent together until a batch has this many bytes.
const BATCH_BYTES: usize = 1 << 20;
/// Batches are passed to the manager together until they have this many messages.
const MESSAGES_AT_ONCE: usize = 256;

/// The two members that a connection joins.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ends {
    pub(super) own: MemberId,
    /// The member that the connection's certificate proves.
    pub(super) peer: MemberId,
}

impl Ends {
    /// Returns an error if a message is not from the proven peer or not for this server.
    pub(super) fn check(self, from: MemberId, to: MemberId) -> Result<(), Status> {
        let Ends { own, peer } = self;
        if peer != from {
            let message = format!("member {peer} sent a message that says it is from member {from}");
            return Err(Status::permission_denied(message));
        }
        if to != own {
            return Err(Status::failed_precondition(format!(
                "a message for member {to} reached member {own}: the server has a new data directory"
            )));
        }
        Ok(())
    }

    /// Passes a checked batch to the manager, with all batches that have arrived since. They then share a write to the
    /// disk.
    pub(super) async fn deliver(
        self,
        sink: &EventSink,
        batch: v1::PeerBatch,
        more: &mut Streaming<v1::PeerBatch>,
    ) -> Result<(), Status> {
        let mut events: Vec<_> = self.events(batch).collect();
        yield_now().await;
        while events.len() < MESSAGES_AT_ONCE
            && let Some(Ok(Some(batch))) = more.message().now_or_never()
        {
            self.check(batch.from, batch.to)?;
            events.extend(self.events(batch));
        }
        sink(events).map_err(stopped)
    }

    fn events(self, batch: v1::PeerBatch) -> impl Iterator<Item = PeerEvent> {
        let level = FeatureLevel(batch.level);
        batch.messages.into_iter().filter_map(move |message| {
            let kind = match message.kind() {
                v1::PeerMessageKind::Raft => PeerMessageKind::Ordinary,
                v1::PeerMessageKind::Asks => PeerMessageKind::MembershipQuery,
                v1::PeerMessageKind::Removed => PeerMessageKind::Removed,
                // From a newer version. Messages may be lost, so it can be dropped.
                v1::PeerMessageKind::Unspecified => return None,
            };
            let message = PeerMessage { from: self.peer, to: self.own, kind, bytes: message.raft };
            Some(PeerEvent::Received(message, Some(level)))
        })
    }

    /// Returns the waiting messages, up to a limit. `None` if the queue was dropped.
    pub(super) async fn next_batch(
        self,
        first: Option<v1::PeerMessage>,
        queued: &mut mpsc::Receiver<v1::PeerMessage>,
    ) -> Option<v1::PeerBatch> {
        let first = match first {
            Some(first) => first,
            None => queued.recv().await?,
        };
        let mut bytes = first.raft.len();
        let mut messages = vec![first];
        while bytes < BATCH_BYTES
            && let Ok(next) = queued.try_recv()
        {
            bytes += next.raft.len();
            messages.push(next);
        }
        let Ends { own: from, peer: to } = self;
        Some(v1::PeerBatch { from, to, messages, level: FeatureLevel::NEWEST.0 })
    }
}

/// Converts a message. Returns `None` for snapshots, which have their own stream.
pub(super) fn to_wire(message: PeerMessage) -> Option<v1::PeerMessage> {
    let kind = match message.kind {
        PeerMessageKind::Snapshot => return None,
        PeerMessageKind::Ordinary => v1::PeerMessageKind::Raft,
        PeerMessageKind::MembershipQuery => v1::PeerMessageKind::Asks,
        PeerMessageKind::Removed => v1::PeerMessageKind::Removed,
    };
    Some(v1::PeerMessage { kind: kind.into(), raft: message.bytes })
}

/// The connections that other servers opened: the newest of each.
#[derive(Clone, Debug, Default)]
pub struct Exchanges(Arc<Mutex<BTreeMap<MemberId, ReturnPath>>>);

/// A leader sends more often than this.
const PAUSE: Duration = Duration::from_secs(2);

/// A server at a new address has announced it by then.
const ONE_WAY_AFTER: Duration = Duration::from_secs(20);

/// The way back over a connection that a peer opened.
#[derive(Debug)]
struct ReturnPath {
    queue: mpsc::Sender<v1::PeerMessage>,
    /// The first and the last answer since the last [`PAUSE`].
    used: Option<(Instant, Instant)>,
}

impl Exchanges {
    /// Registers a connection. An older one of the same peer loses its queue, which ends it.
    pub(super) fn begin(&self, peer: MemberId, queue: mpsc::Sender<v1::PeerMessage>) {
        self.0.lock().insert(peer, ReturnPath { queue, used: None });
    }

    /// Removes a connection. Returns whether it was the newest of the peer.
    pub(super) fn end(&self, peer: MemberId, queue: &mpsc::WeakSender<v1::PeerMessage>) -> bool {
        let mut open = self.0.lock();
        let newest = open.get(&peer).map(|way| &way.queue);
        let is_newest =
            newest.zip(queue.upgrade()).is_some_and(|(newest, queue)| newest.same_channel(&queue));
        if is_newest {
            open.remove(&peer);
        }
        is_newest
    }

    /// Whether a peer has been reached only over its own connection for a while.
    pub(crate) fn is_one_way(&self, peer: MemberId) -> bool {
        let used = self.0.lock().get(&peer).and_then(|way| way.used);
        used.is_some_and(|(first, last)| last.elapsed() < PAUSE && last - first >= ONE_WAY_AFTER)
    }

    /// Sends a message over the peer's connection. Returns false if there is none, or no room in its queue.
    pub(super) fn answer(&self, message: PeerMessage) -> bool {
        let (mut open, now) = (self.0.lock(), Instant::now());
        let Some(way) = open.get_mut(&message.to) else { return false };
        way.used =
            Some((way.used.filter(|(_, last)| now - *last < PAUSE).map_or(now, |(first, _)| first), now));
        to_wire(message).is_some_and(|message| way.queue.try_send(message).is_ok())
    }
}
