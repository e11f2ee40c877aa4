//! The inputs of one member: ticks, messages, proposals and reports.
//!
//! The outputs are in `outputs.rs`. After any call in this file, call [`Consensus::ready`] until it returns `None`.
//!
//! raft-rs panics when one of its invariants is broken. The only safe reaction is to abort the process and to recover
//! from disk, so run this on a thread whose panics abort the process.

use std::{collections::VecDeque, fmt};

use raft::{
    Changer, ProgressTracker, RawNode, SnapshotStatus, StateRole,
    eraftpb::{self, ConfChangeV2, MessageType},
};

use crate::{
    Config, Delivery, HardState, Index, MemberChange, MemberId, Membership, PeerMessage, ProposeError,
    Proposed, ReadError, Recovered, Role, Snapshot, Stall, StartError, Status, StepError, convert, logging,
    message::{self, MAX_MISSED_TERMS, needs_known_sender},
    outputs::InFlight,
    storage::MemoryStorage,
};

/// The number of election timeouts after which a write counts as stalled.
const STALL_TIMEOUTS: u32 = 4;

pub struct Consensus {
    pub(crate) config: Config,
    pub(crate) raw: RawNode<MemoryStorage>,
    /// Accepted commands that raft-rs has not received yet. It receives all of them at once before any other input, so
    /// that each peer gets them in a single message.
    proposed: Vec<eraftpb::Entry>,
    /// The membership at the applied index. raft-rs may already use a later one from entries that are not applied yet.
    pub(crate) membership: Membership,
    /// The index since which this membership is in force, or a later one.
    pub(crate) membership_since: Index,
    pub(crate) membership_ahead: VecDeque<(Index, Membership)>,
    /// Outputs of raft-rs whose writes are not durable yet, oldest first.
    pub(crate) in_flight: VecDeque<InFlight>,
    /// The time since a write last became durable, while others wait.
    pub(crate) waiting: Stall,
    /// Messages whose writes are durable. They are returned with the next `Ready`.
    pub(crate) released: Vec<eraftpb::Message>,
    pub(crate) install: Option<Snapshot>,
    /// The index of a snapshot from the leader, between its arrival and its application.
    pub(crate) installing: Option<Index>,
    pub(crate) hard_state_saved: HardState,
    /// The durable commit index.
    pub(crate) commit_saved: Index,
    pub(crate) role: Role,
    pub(crate) read_prefix: [u8; 8],
}

impl Consensus {
    /// Starts a member from its recovered state. A member that is the only voter becomes leader immediately.
    pub fn new(config: Config, recovered: Recovered) -> Result<Consensus, StartError> {
        check(&config, &recovered)?;
        let applied = recovered.snapshot.as_ref().map_or(0, |snapshot| snapshot.meta.index);
        let membership = recovered.snapshot.as_ref().map(|s| s.meta.membership.clone()).unwrap_or_default();
        let raw = RawNode::new(&config.raft(applied), MemoryStorage::new(&recovered), &logging::logger())
            .map_err(|error| StartError::Config(error.to_string()))?;
        let mut consensus = Consensus {
            read_prefix: config.id.to_le_bytes(),
            config,
            raw,
            proposed: Vec::new(),
            membership,
            membership_since: applied,
            membership_ahead: VecDeque::new(),
            in_flight: VecDeque::new(),
            waiting: Stall::default(),
            released: Vec::new(),
            install: None,
            installing: None,
            hard_state_saved: recovered.hard_state,
            commit_saved: recovered.hard_state.commit,
            role: Role::Follower { leader: None },
        };
        consensus.finish_step();
        Ok(consensus)
    }

    /// Advances the clock by one tick.
    pub fn tick(&mut self) {
        self.flush_proposals();
        self.step_down_if_stalled();
        if self.is_leader() || self.may_campaign() {
            self.raw.tick();
            self.retry_pre_vote();
        }
        self.leave_joint_state();
        self.finish_step();
    }

    /// Ends the leadership of a member whose disk hangs. It applies no entry before it has stored it, while its
    /// heartbeats would prevent an election. It cannot win the next one, because its requests wait for the disk too.
    fn step_down_if_stalled(&mut self) {
        self.waiting.ticks = self.waiting.ticks.saturating_add(u32::from(!self.in_flight.is_empty()));
        if self.stall().is_some() && self.is_leader() && !self.is_only_voter() {
            tracing::warn!("a write to the log hangs, so this server gives up the leadership");
            let term = self.raw.raft.term;
            self.raw.raft.become_follower(term, 0);
            self.waiting.has_ended_leadership = true;
        }
    }

    /// Returns `None` unless a write has been pending for several election timeouts.
    pub fn stall(&self) -> Option<Stall> {
        Some(self.waiting).filter(|waiting| waiting.ticks >= STALL_TIMEOUTS * self.config.election_ticks)
    }

    /// Repeats a failed pre-vote with every tick.
    ///
    /// Members that heard the leader slightly later still reject the pre-vote, and members with a shorter log cannot
    /// win the election themselves. Without the repetition, both would wait for another election timeout. Pre-votes do
    /// not change any term.
    fn retry_pre_vote(&mut self) {
        let raft = &self.raw.raft;
        // If no tick has elapsed, this member has just sent a pre-vote.
        if raft.state == StateRole::PreCandidate && raft.election_elapsed > 0 {
            // This fails only while a membership change waits to be applied. The next tick tries again.
            let _ = self.raw.campaign();
        }
    }

    /// Processes a message from a peer. Errors concern only this message, except for [`StepError::LostLog`].
    pub fn step(&mut self, message: PeerMessage) -> Result<(), StepError> {
        self.flush_proposals();
        let raft = message::decode(self.config.id, &message)?;
        let kind = raft.get_msg_type();
        if self.raw.raft.prs().get(raft.from).is_none() {
            self.check_unknown_sender(&raft)?;
        }
        self.check_log_not_lost(&raft)?;
        if kind == MessageType::MsgTimeoutNow && !self.may_campaign() {
            return Ok(()); // The transfer times out, and the leader continues to lead.
        }
        // This fails only for unknown senders, which were checked above.
        let _ = self.raw.step(raft);
        self.finish_step();
        Ok(())
    }

    /// Proposes a command, if this member is the leader. Success does not mean that it is committed: see [`Proposed`].
    pub fn propose(&mut self, command: Vec<u8>) -> Result<Proposed, ProposeError> {
        let (bytes, max) = (command.len() as u64, self.config.max_command_bytes);
        if bytes > max {
            return Err(ProposeError::TooLarge { bytes, max });
        }
        if command.is_empty() {
            return Err(ProposeError::Empty);
        }
        self.check_may_propose()?;
        let waiting: u64 = self.proposed.iter().map(|entry| entry.data.len() as u64).sum();
        let waiting = waiting + self.raw.raft.uncommitted_size() as u64;
        if waiting > 0 && waiting + bytes > self.config.max_uncommitted_bytes {
            return Err(ProposeError::Overloaded);
        }
        self.proposed.push(eraftpb::Entry { data: command.into(), ..Default::default() });
        Ok(self.last_proposed())
    }

    /// Passes the accepted commands to raft-rs.
    pub(crate) fn flush_proposals(&mut self) {
        if self.proposed.is_empty() {
            return;
        }
        let mut message = eraftpb::Message::default();
        message.set_msg_type(MessageType::MsgPropose);
        message.from = self.config.id;
        message.set_entries(std::mem::take(&mut self.proposed).into());
        let taken = self.raw.raft.step(message);
        assert!(taken.is_ok(), "raft-rs refused accepted proposals: {taken:?}");
    }

    /// Proposes a membership change. Several changes form one joint change, which completes automatically.
    pub fn propose_membership(&mut self, changes: &[MemberChange]) -> Result<Proposed, ProposeError> {
        self.flush_proposals();
        self.check_may_propose()?;
        // raft-rs replaces a change with an empty entry and returns `Ok` if another one is pending, so check first.
        if self.raw.raft.has_pending_conf() {
            return Err(ProposeError::ChangePending);
        }
        if self.membership.is_joint() {
            return Err(ProposeError::ChangePending);
        }
        if changes.is_empty() {
            return Err(ProposeError::Impossible("it changes nothing".to_owned()));
        }
        let change = convert::change_to_raft(changes);
        check_possible(self.raw.raft.prs(), &change).map_err(|e| ProposeError::Impossible(e.to_string()))?;
        self.raw.propose_conf_change(Vec::new(), change).map_err(|_| ProposeError::Overloaded)?;
        Ok(self.last_proposed())
    }

    /// Requests the index that a linearizable read must wait for, which arrives in [`crate::Ready::reads`].
    ///
    /// raft-rs forgets the request when the leader changes, so retry after a timeout. Each request needs a `context`
    /// that this member has never used before.
    pub fn read_index(&mut self, context: u64) -> Result<(), ReadError> {
        self.flush_proposals();
        let raft = &self.raw.raft;
        let ready = match raft.state {
            StateRole::Leader => raft.commit_to_current_term(),
            StateRole::Follower => raft.leader_id != 0,
            StateRole::Candidate | StateRole::PreCandidate => false,
        };
        if !ready {
            return Err(ReadError::NotReady { leader: self.leader() });
        }
        // The leader receives contexts of all members, so each includes the member's id.
        let context = [self.read_prefix, context.to_le_bytes()].concat();
        self.raw.read_index(context);
        Ok(())
    }

    /// Transfers leadership for a graceful stop. [`Status::role`] shows the result. The transfer may time out.
    pub fn transfer_leadership(&mut self, to: MemberId) {
        self.flush_proposals();
        if self.is_leader() {
            self.raw.transfer_leader(to);
        }
    }

    /// Whether a leadership transfer is in progress. It ends after an election timeout at the latest. The other member
    /// cannot take over while it has a membership change to apply.
    pub fn is_transferring(&self) -> bool {
        self.raw.raft.lead_transferee.is_some()
    }

    /// Reports that a message to `peer` could not be sent, so that raft-rs stops sending optimistically.
    pub fn report_unreachable(&mut self, peer: MemberId) {
        self.flush_proposals();
        self.raw.report_unreachable(peer);
    }

    /// Reports the result of sending a snapshot. Without this report, raft-rs sends nothing else to the peer.
    pub fn report_snapshot(&mut self, peer: MemberId, delivery: Delivery) {
        self.flush_proposals();
        let status = match delivery {
            Delivery::Arrived => SnapshotStatus::Finish,
            Delivery::Failed => SnapshotStatus::Failure,
        };
        self.raw.report_snapshot(peer, status);
    }

    /// The last index that a member is known to have stored. Always 0 for unknown members, and on members other than
    /// the leader.
    pub fn matched(&self, member: MemberId) -> Index {
        self.raw.raft.prs().get(member).filter(|_| self.is_leader()).map_or(0, |progress| progress.matched)
    }

    /// Whether a membership change is proposed and not complete yet.
    pub fn is_changing(&self) -> bool {
        self.raw.raft.has_pending_conf() || self.membership.is_joint()
    }

    /// Whether a majority of the voters has durably stored the current membership, so that no former member is needed
    /// for an election even after a crash. Always `false` if this member is not the leader.
    pub fn is_membership_settled(&self) -> bool {
        if !self.is_leader() || self.is_changing() {
            return false;
        }
        let knows = |id: &&MemberId| {
            let known = match **id == self.config.id {
                true => self.commit_saved,
                // A follower reports a commit index only after the membership up to it is durable.
                false => self.raw.raft.prs().get(**id).map_or(0, |progress| progress.committed_index),
            };
            known >= self.membership_since
        };
        let voters = &self.membership.voters;
        voters.iter().filter(knows).count() * 2 > voters.len()
    }

    /// The membership at the applied index.
    pub fn membership(&self) -> &Membership {
        &self.membership
    }

    pub fn status(&self) -> Status {
        let raft = &self.raw.raft;
        Status {
            id: self.config.id,
            role: convert::role(&raft.soft_state()),
            term: raft.term,
            leader: self.leader(),
            last_index: self.last_index(),
            persisted: raft.raft_log.persisted,
            committed: raft.raft_log.committed,
            applied: raft.raft_log.applied,
            snapshot_index: raft.store().snapshot_index(),
            snapshot_wanted: raft.store().snapshot_wanted(),
            membership: self.membership.clone(),
        }
    }

    /// The last index in the log, including all accepted proposals.
    pub fn last_index(&self) -> Index {
        self.raw.raft.raft_log.last_index() + self.proposed.len() as u64
    }

    /// Returns whether this member is the leader.
    pub fn leads(&self) -> bool {
        self.leader() == Some(self.config.id)
    }

    /// Returns the leader that this member knows, without the copies of [`Self::status`].
    pub fn leader(&self) -> Option<MemberId> {
        Some(self.raw.raft.leader_id).filter(|&id| id != 0)
    }

    fn last_proposed(&self) -> Proposed {
        Proposed { term: self.raw.raft.term, index: self.last_index() }
    }

    fn check_may_propose(&self) -> Result<(), ProposeError> {
        let raft = &self.raw.raft;
        if raft.state != StateRole::Leader || raft.prs().get(self.config.id).is_none() {
            return Err(ProposeError::NotLeader { leader: self.leader().filter(|&id| id != self.config.id) });
        }
        if self.is_transferring() {
            return Err(ProposeError::Transferring);
        }
        Ok(())
    }

    /// Checks a message from an unknown sender, which may be a member that was added recently.
    fn check_unknown_sender(&self, message: &eraftpb::Message) -> Result<(), StepError> {
        let (from, term, kind) = (message.from, message.term, message.get_msg_type());
        if needs_known_sender(kind) {
            return Err(StepError::UnknownSender { from, kind: format!("{kind:?}") });
        }
        // A member that has just joined knows neither members nor a term.
        let knows_others = self.membership.members().next().is_some();
        if knows_others && term.saturating_sub(self.raw.raft.term) > MAX_MISSED_TERMS {
            return Err(StepError::Term { from, term });
        }
        Ok(())
    }

    /// Detects a loss of log entries. A leader never sends a commit index that this member has not acknowledged as
    /// durable.
    fn check_log_not_lost(&self, message: &eraftpb::Message) -> Result<(), StepError> {
        let last_index = self.raw.raft.raft_log.last_index();
        let current = message.term >= self.raw.raft.term;
        if message.get_msg_type() == MessageType::MsgHeartbeat && current && message.commit > last_index {
            return Err(StepError::LostLog { acknowledged: message.commit, last_index });
        }
        Ok(())
    }

    /// Whether this member may start an election. There are two states in which raft-rs would panic: a snapshot is not
    /// applied yet, or a single voter becomes leader while older writes are pending.
    fn may_campaign(&self) -> bool {
        let alone_with_writes = self.is_only_voter() && !self.in_flight.is_empty();
        self.installing.is_none() && !alone_with_writes
    }

    fn is_only_voter(&self) -> bool {
        self.raw.raft.promotable() && self.raw.raft.prs().is_singleton()
    }

    /// Completes the processing of any input. A single voter becomes leader immediately, and the random election
    /// timeout of raft-rs is replaced by a deterministic one.
    pub(crate) fn finish_step(&mut self) {
        let raft = &self.raw.raft;
        let leaderless = raft.state != StateRole::Leader && raft.leader_id == 0;
        if leaderless && self.is_only_voter() && self.may_campaign() {
            // This fails only while a membership change waits to be applied. The next call of `applied` tries again.
            let _ = self.raw.campaign();
        }
        let voters = self.raw.raft.prs().conf().voters().ids();
        let timeout = self.config.election_timeout(self.raw.raft.term, voters.iter());
        self.raw.raft.set_randomized_election_timeout(timeout);
    }

    /// Ends a joint state whose leader was lost. raft-rs only tries this when it applies entries.
    fn leave_joint_state(&mut self) {
        let outlived = self.membership.is_joint() && self.membership.auto_leave;
        if outlived && self.is_leader() && !self.raw.raft.has_pending_conf() {
            let _ = self.raw.propose_conf_change(Vec::new(), convert::change_to_raft(&[]));
        }
    }
}

/// Checks in advance whether raft-rs will accept `change` when it is applied. By then it cannot be refused any more.
fn check_possible(members: &ProgressTracker, change: &ConfChangeV2) -> raft::Result<()> {
    let mut changer = Changer::new(members);
    match change.enter_joint() {
        Some(auto_leave) => changer.enter_joint(auto_leave, change.get_changes()).map(drop),
        None => changer.simple(change.get_changes()).map(drop),
    }
}

fn check(config: &Config, recovered: &Recovered) -> Result<(), StartError> {
    if config.id != recovered.id {
        return Err(StartError::OtherMember { configured: config.id, recovered: recovered.id });
    }
    let before = recovered.snapshot.as_ref().map_or(0, |snapshot| snapshot.meta.index);
    let follow = recovered.entries.iter().zip(before + 1..).all(|(entry, index)| entry.index == index);
    if !follow {
        return Err(StartError::Inconsistent(format!("the entries after index {before} have a gap")));
    }
    let (last_index, last_term) = recovered.last();
    let HardState { term, commit, .. } = recovered.hard_state;
    if commit < before || commit > last_index || term < last_term {
        let hard_state = recovered.hard_state;
        return Err(StartError::Inconsistent(format!(
            "{hard_state:?} with the log from {before} to {last_index}"
        )));
    }
    Ok(())
}

impl fmt::Debug for Consensus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Consensus").field("status", &self.status()).finish_non_exhaustive()
    }
}
