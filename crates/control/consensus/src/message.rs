//! Messages between members, and the checks of received messages.

use bytes::Bytes;
use protobuf::Message as _;
use raft::eraftpb::{EntryType, Message, MessageType};

use crate::{Index, MemberId};

/// A message between members. The transport must authenticate `from`. The contents are opaque to the caller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerMessage {
    pub from: MemberId,
    pub to: MemberId,
    pub kind: PeerMessageKind,
    pub bytes: Bytes,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerMessageKind {
    Ordinary,
    /// Contains a whole snapshot. Send it over a stream of its own, and report the result with `report_snapshot`.
    Snapshot,
    /// Asks whether the sender was removed, because it has not heard from a leader for long. A member that forwards the
    /// question adds the sender's id (u64, little-endian); otherwise there is no payload.
    MembershipQuery,
    /// Tells a member that it was removed, which it may not learn otherwise. Has no payload.
    Removed,
}

/// The result of sending a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Delivery {
    Arrived,
    Failed,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum StepError {
    #[error("a message from member {from} cannot be decoded; both servers must run compatible versions")]
    Undecodable { from: MemberId },
    #[error(
        "a message sent by member {from} to member {to} says that it is from {claimed_from} to {claimed_to}"
    )]
    Misaddressed { from: MemberId, to: MemberId, claimed_from: MemberId, claimed_to: MemberId },
    #[error("member {from} sent a message of a kind that never leaves a member ({kind})")]
    NotForPeers { from: MemberId, kind: String },
    #[error("member {from} sent a {kind} message but is not a member here")]
    UnknownSender { from: MemberId, kind: String },
    #[error("member {from} sent the term {term}, which no cluster can have reached")]
    Term { from: MemberId, term: u64 },
    #[error("member {from} sent entries that are not consecutive")]
    BrokenEntries { from: MemberId },
    /// Continuing would make raft-rs panic, and voting would be unsafe.
    #[error(
        "this member once acknowledged the log up to {acknowledged} but only has it up to {last_index}: its disk lost \
         data. Stop it, move its data directory away and let it join again as a new member"
    )]
    LostLog { acknowledged: Index, last_index: Index },
}

/// The highest plausible term. Terms grow by one per election, and raft-rs panics near the end of the number range.
const MAX_TERM: u64 = 1 << 62;

/// The maximum term difference that this member accepts from an unknown sender: one election per second for twelve
/// days. The limit prevents hosts that are not members from driving the term to the end of the number range.
pub(crate) const MAX_MISSED_TERMS: u64 = 1 << 20;

/// Decodes a message, and checks all that does not depend on this member's state.
pub(crate) fn decode(id: MemberId, message: &PeerMessage) -> Result<Message, StepError> {
    let from = message.from;
    let mut raft = Message::default();
    raft.merge_from_bytes(&message.bytes).map_err(|_| StepError::Undecodable { from })?;
    if raft.from != from || raft.to != id {
        let (claimed_from, claimed_to) = (raft.from, raft.to);
        return Err(StepError::Misaddressed { from, to: id, claimed_from, claimed_to });
    }
    if !is_for_peers(raft.get_msg_type()) {
        return Err(StepError::NotForPeers { from, kind: format!("{:?}", raft.get_msg_type()) });
    }
    if raft.term > MAX_TERM {
        return Err(StepError::Term { from, term: raft.term });
    }
    if raft.get_msg_type() == MessageType::MsgAppend && !entries_follow(&raft) {
        return Err(StepError::BrokenEntries { from });
    }
    Ok(raft)
}

/// Whether peers may send messages of this kind. The others are local to a member: only the leader itself makes
/// proposals.
fn is_for_peers(kind: MessageType) -> bool {
    use MessageType::*;
    match kind {
        MsgAppend | MsgAppendResponse | MsgSnapshot | MsgHeartbeat | MsgHeartbeatResponse | MsgTimeoutNow => {
            true
        }
        MsgRequestVote | MsgRequestVoteResponse | MsgRequestPreVote | MsgRequestPreVoteResponse => true,
        MsgReadIndex | MsgReadIndexResp => true,
        MsgHup | MsgBeat | MsgPropose | MsgUnreachable | MsgSnapStatus | MsgCheckQuorum
        | MsgTransferLeader => false,
    }
}

/// Whether only known members may send messages of this kind. A leader or candidate may be unknown to a member that has
/// not yet applied the change that added it. Responses and requests to this member need a known sender.
pub(crate) fn needs_known_sender(kind: MessageType) -> bool {
    use MessageType::*;
    match kind {
        MsgAppend | MsgSnapshot | MsgHeartbeat | MsgRequestVote | MsgRequestPreVote | MsgReadIndexResp => {
            false
        }
        MsgAppendResponse | MsgHeartbeatResponse | MsgRequestVoteResponse | MsgRequestPreVoteResponse => true,
        MsgTimeoutNow | MsgReadIndex => true,
        MsgHup | MsgBeat | MsgPropose | MsgUnreachable | MsgSnapStatus | MsgCheckQuorum
        | MsgTransferLeader => true,
    }
}

fn entries_follow(message: &Message) -> bool {
    // The older encoding of membership changes is never proposed, and the log format does not support it.
    let known = |kind| matches!(kind, EntryType::EntryNormal | EntryType::EntryConfChangeV2);
    (message.index + 1..)
        .zip(message.get_entries())
        .all(|(index, e)| e.index == index && known(e.get_entry_type()))
}
