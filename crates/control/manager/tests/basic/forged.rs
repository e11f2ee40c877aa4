//! Forged Raft messages, which no member would send.

use bytes::Bytes;
use consensus::{PeerMessage, PeerMessageKind};

/// Message types, with their numbers in `eraftpb.proto` of raft-rs.
#[derive(Clone, Copy)]
pub(crate) enum Kind {
    RequestVote = 5,
    Heartbeat = 8,
}

/// A message that claims a longer log than any member has, and that the leader requested the election.
pub(crate) fn message(from: u64, to: u64, kind: Kind, term: u64) -> PeerMessage {
    const FAR: u64 = 1 << 40;
    let mut bytes = Vec::new();
    for (field, value) in [(1, kind as u64), (2, to), (3, from), (4, term), (5, term), (6, FAR), (8, FAR)] {
        bytes.push(field << 3);
        varint(&mut bytes, value);
    }
    let context = b"CampaignTransfer";
    bytes.extend([12 << 3 | 2, context.len() as u8]);
    bytes.extend(context);
    PeerMessage { from, to, kind: PeerMessageKind::Ordinary, bytes: Bytes::from(bytes) }
}

fn varint(bytes: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        bytes.push(value as u8 | 0x80);
        value >>= 7;
    }
    bytes.push(value as u8);
}
