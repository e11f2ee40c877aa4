//! Tests of one or a few members as dialogues of inputs and outputs.

use bytes::Bytes;
use consensus::{
    CommittedEntry, Config, Consensus, Delivery, MemberChange, Membership, PeerMessage, PeerMessageKind,
    Persist, ProposeError, Read, ReadError, Ready, Recovered, Role, Snapshot, StartError, StepError,
};

fn member(id: u64, voters: u64) -> Consensus {
    let recovered = Recovered::bootstrap_with(id, Membership::of_voters(1..=voters));
    Consensus::new(Config::new(id), recovered).expect("a fresh member starts")
}

/// Returns all available outputs, without confirming any write.
fn drain(member: &mut Consensus) -> Vec<Ready> {
    std::iter::from_fn(|| member.ready()).collect()
}

fn writes(readies: &[Ready]) -> Vec<&Persist> {
    readies.iter().filter_map(|ready| ready.persist.as_ref()).collect()
}

fn committed(readies: &[Ready]) -> Vec<(u64, CommittedEntry)> {
    readies.iter().flat_map(|ready| &ready.committed).map(|c| (c.index, c.entry.clone())).collect()
}

/// Confirms all writes and applies all entries until no output is left. Returns the committed entries.
fn settle(member: &mut Consensus) -> Vec<(u64, CommittedEntry)> {
    let mut all = Vec::new();
    while let Some(ready) = member.ready() {
        all.extend(committed(std::slice::from_ref(&ready)));
        let installed = ready.install.map(|snapshot| snapshot.meta.index);
        if let Some(last) = ready.committed.last().map(|c| c.index).or(installed) {
            member.applied(last);
        }
        if let Some(persist) = ready.persist {
            member.persisted(persist.number);
        }
    }
    all
}

fn command(text: &str) -> CommittedEntry {
    CommittedEntry::Command(Bytes::copy_from_slice(text.as_bytes()))
}

#[test]
fn single_voter_leads_immediately_and_writes_once_per_batch() {
    let mut one = member(1, 1);
    assert_eq!(one.status().role, Role::Leader);
    assert_eq!(settle(&mut one), [(2, CommittedEntry::Empty)]);
    for text in ["a", "b", "c"] {
        one.propose(text.into()).expect("it is the leader");
    }
    let before = drain(&mut one);
    let [persist] = writes(&before)[..] else { panic!("one write for the batch: {before:?}") };
    assert_eq!(persist.entries.len(), 3);
    assert_eq!(committed(&before), [], "nothing is committed before it is durable");
    one.persisted(persist.number);
    let after = drain(&mut one);
    assert_eq!(committed(&after), [(3, command("a")), (4, command("b")), (5, command("c"))]);
    assert_eq!(writes(&after), Vec::<&Persist>::new(), "the commit index alone causes no write");
    one.propose("d".into()).expect("it leads");
    let next = drain(&mut one);
    assert_eq!(
        writes(&next)[0].hard_state.map(|hard_state| hard_state.commit),
        Some(5),
        "the commit index is stored with the next write"
    );
}

#[test]
fn later_write_confirms_earlier_ones() {
    let mut one = member(1, 1);
    settle(&mut one);
    one.propose("a".into()).expect("it leads");
    let first = drain(&mut one);
    one.propose("b".into()).expect("it leads");
    let second = drain(&mut one);
    assert!(writes(&first)[0].number < writes(&second)[0].number);
    one.persisted(writes(&second)[0].number);
    assert_eq!(committed(&drain(&mut one)), [(3, command("a")), (4, command("b"))]);
}

#[test]
fn restarted_voter_reapplies_entries_after_its_snapshot() {
    let mut one = member(1, 1);
    let mut recovered = Recovered::bootstrap(1);
    one.propose("a".into()).expect("it leads");
    for ready in drain(&mut one) {
        let persist = ready.persist.expect("the first write contains everything");
        recovered.entries.extend(persist.entries);
        recovered.hard_state = persist.hard_state.expect("also the term");
    }
    let mut again = Consensus::new(Config::new(1), recovered).expect("it starts");
    let new_term = CommittedEntry::Empty;
    assert_eq!(settle(&mut again), [(2, CommittedEntry::Empty), (3, command("a")), (4, new_term)]);
}

/// Delivers the messages that are addressed to `to`.
fn deliver(from: &mut Vec<PeerMessage>, to: &mut Consensus) {
    let id = to.status().id;
    for message in from.drain(..).filter(|message| message.to == id) {
        to.step(message).expect("a valid message");
    }
}

fn messages(readies: Vec<Ready>) -> Vec<PeerMessage> {
    readies.into_iter().flat_map(|ready| ready.messages).collect()
}

#[test]
fn vote_is_sent_only_after_it_is_durable() {
    let (mut one, mut two) = (member(1, 2), member(2, 2));
    while one.status().role != Role::Candidate {
        one.tick();
    }
    // A pre-vote changes no state and needs no write.
    let mut ask = messages(drain(&mut one));
    deliver(&mut ask, &mut two);
    let mut grant = messages(drain(&mut two));
    assert_eq!(grant.len(), 1);
    deliver(&mut grant, &mut one);
    let real = drain(&mut one);
    let vote = writes(&real)[0].clone();
    assert_eq!(vote.hard_state.map(|hard_state| (hard_state.term, hard_state.vote)), Some((2, 1)));
    assert_eq!(messages(real), [], "a candidate votes for itself before it requests votes");
    one.persisted(vote.number);
    let mut ask = messages(drain(&mut one));
    assert_eq!(ask.len(), 1);
    deliver(&mut ask, &mut two);
    let granted = drain(&mut two);
    let vote = writes(&granted)[0].clone();
    assert_eq!(messages(granted), []);
    two.persisted(vote.number);
    deliver(&mut messages(drain(&mut two)), &mut one);
    assert_eq!(one.status().role, Role::Leader);
    // The leader may send entries before it has written them. The follower may acknowledge them only afterwards.
    let mut entries = messages(drain(&mut one));
    assert_eq!(entries.len(), 1);
    deliver(&mut entries, &mut two);
    let received = drain(&mut two);
    let number = writes(&received)[0].number;
    assert_eq!(messages(received), []);
    two.persisted(number);
    assert_eq!(messages(drain(&mut two)).len(), 1);
}

#[test]
fn refused_proposals_are_reported_with_the_reason() {
    let mut two = member(2, 3);
    assert_eq!(two.propose("a".into()), Err(ProposeError::NotLeader { leader: None }));
    let config =
        Config { max_command_bytes: 10, max_uncommitted_bytes: 12, max_message_bytes: 5, ..Config::new(1) };
    let mut one = Consensus::new(config, Recovered::bootstrap(1)).expect("it starts");
    settle(&mut one);
    assert_eq!(one.propose(vec![1; 11]), Err(ProposeError::TooLarge { bytes: 11, max: 10 }));
    assert_eq!(one.propose(Vec::new()), Err(ProposeError::Empty));
    one.propose(vec![1; 10]).expect("there is room");
    assert_eq!(one.propose(vec![1; 10]), Err(ProposeError::Overloaded));
    settle(&mut one);
    one.propose(vec![1; 10]).expect("there is room again");
}

#[test]
fn reads_wait_for_the_first_commit_of_the_term() {
    let mut one = member(1, 1);
    assert_eq!(one.read_index(7), Err(ReadError::NotReady { leader: Some(1) }));
    settle(&mut one);
    one.read_index(8).expect("the leader has committed in its term");
    let reads: Vec<Read> = drain(&mut one).into_iter().flat_map(|ready| ready.reads).collect();
    assert_eq!(reads, [Read { context: 8, index: 2 }]);
}

#[test]
fn invalid_messages_are_refused() {
    let mut one = member(1, 2);
    let mut two = member(2, 2);
    while two.status().role != Role::Candidate {
        two.tick();
    }
    let honest = messages(drain(&mut two)).remove(0);
    let garbled = PeerMessage { bytes: Bytes::from_static(b"\xff\xff\xff"), ..honest.clone() };
    assert_eq!(one.step(garbled), Err(StepError::Undecodable { from: 2 }));
    let forged = PeerMessage { from: 3, ..honest.clone() };
    let claim = StepError::Misaddressed { from: 3, to: 1, claimed_from: 2, claimed_to: 1 };
    assert_eq!(one.step(forged), Err(claim));
    // A proposal (kind 2, to 1, from 2), encoded in protobuf.
    let proposal = PeerMessage { bytes: Bytes::from_static(&[8, 2, 16, 1, 24, 2]), ..honest.clone() };
    assert_eq!(one.step(proposal), Err(StepError::NotForPeers { from: 2, kind: "MsgPropose".to_owned() }));
    // The response to an append (kind 4) from an unknown member.
    let answer = [8, 4, 16, 1, 24, 9, 32, 1];
    let stranger = PeerMessage { from: 9, bytes: Bytes::copy_from_slice(&answer), ..honest.clone() };
    let unknown = StepError::UnknownSender { from: 9, kind: "MsgAppendResponse".to_owned() };
    assert_eq!(one.step(stranger), Err(unknown));
    one.step(honest).expect("a valid message");
}

/// A member returned with an older disk and its old id.
#[test]
fn lost_log_is_reported_instead_of_a_panic() {
    let mut one = member(1, 2);
    // A heartbeat (kind 8) of term 5 with the commit index 90.
    let heartbeat = [8, 8, 16, 1, 24, 2, 32, 5, 64, 90];
    let bytes = Bytes::copy_from_slice(&heartbeat);
    let message = PeerMessage { from: 2, to: 1, kind: PeerMessageKind::Ordinary, bytes };
    assert_eq!(one.step(message), Err(StepError::LostLog { acknowledged: 90, last_index: 1 }));
}

#[test]
fn new_member_receives_a_snapshot_whose_membership_contains_it() {
    let mut one = member(1, 1);
    settle(&mut one);
    one.propose("a".into()).expect("it leads");
    one.propose_membership(&[MemberChange::AddLearner(2)]).expect("no other change is in progress");
    let expected = Membership { voters: vec![1], learners: vec![2], ..Membership::default() };
    let last = settle(&mut one).pop().expect("the change is committed");
    assert_eq!(last, (4, CommittedEntry::Membership(expected.clone())));
    let mut two = Consensus::new(Config::new(2), Recovered::joining(2)).expect("it starts");
    let mut snapshot = None;
    for _ in 0..20 {
        one.tick();
        deliver(&mut messages(drain(&mut one)), &mut two);
        if one.status().snapshot_wanted {
            // The initial snapshot does not contain the learner, so raft-rs would ignore it.
            let meta = one.snapshot_meta();
            assert_eq!((meta.index, &meta.membership), (4, &expected));
            one.compact(Snapshot { meta, data: Bytes::from_static(b"a") });
        }
        while let Some(ready) = two.ready() {
            assert!(
                ready.install.is_none() || ready.persist.is_none(),
                "a snapshot is applied only after it is durable"
            );
            snapshot = snapshot.or(ready.install.clone());
            ready.install.iter().for_each(|snapshot| two.applied(snapshot.meta.index));
            ready.committed.last().iter().for_each(|last| two.applied(last.index));
            ready.persist.iter().for_each(|persist| two.persisted(persist.number));
            deliver(&mut ready.messages.clone(), &mut one);
        }
    }
    let snapshot = snapshot.expect("the snapshot arrived");
    assert_eq!((snapshot.meta.index, snapshot.data), (4, Bytes::from_static(b"a")));
    let status = two.status();
    assert_eq!((status.leader, status.applied, status.membership), (Some(1), 4, expected));
    assert!(!one.status().snapshot_wanted);
}

/// The leader believed that the first snapshot was lost, and sent a newer one while the member was still writing the
/// first.
#[test]
fn membership_follows_each_of_two_consecutive_snapshots() {
    let mut one = member(1, 1);
    settle(&mut one);
    one.propose_membership(&[MemberChange::AddLearner(2)]).expect("no other change is in progress");
    settle(&mut one);
    let mut two = Consensus::new(Config::new(2), Recovered::joining(2)).expect("it starts");
    let first = snapshot_message(&mut one, &mut two);
    one.report_snapshot(2, Delivery::Failed);
    one.propose_membership(&[MemberChange::AddLearner(3)]).expect("no other change is in progress");
    settle(&mut one);
    let second = snapshot_message(&mut one, &mut two);

    let mut numbers = Vec::new();
    for message in [first, second] {
        two.step(message).expect("a valid message");
        numbers.extend(writes(&drain(&mut two)).iter().map(|persist| persist.number));
    }
    let mut seen = Vec::new();
    for number in numbers {
        two.persisted(number);
        for snapshot in drain(&mut two).into_iter().filter_map(|ready| ready.install) {
            two.applied(snapshot.meta.index);
            let status = two.status();
            seen.push((status.applied, status.membership.learners));
        }
    }
    assert_eq!(seen, [(3, vec![2]), (4, vec![2, 3])]);
}

/// Creates a snapshot on the leader, and returns the message with which it is sent to a follower that answers all other
/// messages.
fn snapshot_message(leader: &mut Consensus, follower: &mut Consensus) -> PeerMessage {
    let meta = leader.snapshot_meta();
    leader.compact(Snapshot { meta, data: Bytes::from_static(b"a") });
    for _ in 0..20 {
        leader.tick();
        let mut sent = messages(drain(leader));
        if let Some(at) = sent.iter().position(|message| message.kind == PeerMessageKind::Snapshot) {
            return sent.remove(at);
        }
        deliver(&mut sent, follower);
        while let Some(mut ready) = follower.ready() {
            ready.persist.iter().for_each(|persist| follower.persisted(persist.number));
            deliver(&mut ready.messages, leader);
        }
    }
    panic!("no snapshot was sent: {:?}", leader.status());
}

#[test]
fn impossible_membership_changes_are_refused_before_they_are_proposed() {
    let mut one = member(1, 1);
    settle(&mut one);
    let removed_all = one.propose_membership(&[MemberChange::Remove(1)]);
    assert!(matches!(removed_all, Err(ProposeError::Impossible(_))), "{removed_all:?}");
    one.propose_membership(&[MemberChange::AddLearner(2)]).expect("a possible change");
    assert_eq!(one.propose_membership(&[MemberChange::AddLearner(3)]), Err(ProposeError::ChangePending));
}

#[test]
fn start_with_the_wrong_log_is_refused() {
    let other = Consensus::new(Config::new(1), Recovered::bootstrap(2)).map(drop);
    assert_eq!(other, Err(StartError::OtherMember { configured: 1, recovered: 2 }));
    let mut gap = Recovered::bootstrap(1);
    gap.entries.push(consensus::Entry { index: 5, term: 1, payload: consensus::Payload::Empty });
    let error = Consensus::new(Config::new(1), gap).map(drop).expect_err("entries 2 to 4 are missing");
    assert!(matches!(error, StartError::Inconsistent(_)), "{error}");
    let config = Config { election_ticks: 1, heartbeat_ticks: 1, ..Config::new(1) };
    let error =
        Consensus::new(config, Recovered::bootstrap(1)).map(drop).expect_err("heartbeats are too slow");
    assert!(matches!(error, StartError::Config(_)), "{error}");
}

/// The leader that should have ended the joint state may have died. The next leader does it.
#[test]
fn next_leader_ends_a_joint_state() {
    let joint =
        Membership { voters: vec![1], voters_outgoing: vec![1], auto_leave: true, ..Membership::default() };
    let recovered = Recovered::bootstrap_with(1, joint);
    let mut one = Consensus::new(Config::new(1), recovered).expect("it starts in a joint state");
    assert!(one.status().membership.is_joint() && one.is_changing());
    let mut all = Vec::new();
    for _ in 0..50 {
        one.tick();
        all.extend(settle(&mut one));
    }
    let left = CommittedEntry::Membership(Membership::single(1));
    assert!(all.iter().any(|(_, entry)| *entry == left), "it ended the joint state: {all:?}");
    assert_eq!(one.status().membership, Membership::single(1));
    assert!(!one.is_changing());
    one.propose_membership(&[MemberChange::AddLearner(2)]).expect("the next change is possible");
}

/// Confirms and applies all outputs, and returns the messages to other members.
fn take_messages(member: &mut Consensus) -> Vec<PeerMessage> {
    let mut said = Vec::new();
    while let Some(ready) = member.ready() {
        said.extend(ready.messages);
        if let Some(last) = ready.committed.last() {
            member.applied(last.index);
        }
        if let Some(persist) = ready.persist {
            member.persisted(persist.number);
        }
    }
    said
}

/// Exchanges messages until there are no more. Messages to absent members are lost.
fn exchange_messages(members: &mut [Consensus]) {
    loop {
        let said: Vec<PeerMessage> = members.iter_mut().flat_map(take_messages).collect();
        if said.is_empty() {
            return;
        }
        for message in said {
            if let Some(to) = members.iter_mut().find(|member| member.status().id == message.to) {
                to.step(message).expect("a valid message");
            }
        }
    }
}

/// The member with the shorter log heard from the leader later, so it rejects pre-votes for a while. It cannot win
/// itself.
#[test]
fn member_with_the_longest_log_is_elected_within_two_election_timeouts() {
    const LATER_TICKS: u32 = 5;
    let mut members: Vec<Consensus> = (1..=3).map(|id| member(id, 3)).collect();
    while members[0].status().role != Role::Leader {
        members[0].tick();
        exchange_messages(&mut members);
    }
    members[0].propose(b"known to two".to_vec()).expect("it is the leader");
    exchange_messages(&mut members[..2]);
    let left = &mut members[1..];
    for tick in 1..2 * Config::new(1).election_ticks {
        left[0].tick();
        if tick > LATER_TICKS {
            left[1].tick();
        }
        exchange_messages(left);
    }
    assert_eq!(left[0].status().role, Role::Leader);
}

#[test]
fn leader_whose_writes_hang_is_replaced_and_follows_its_successor() {
    let mut members: Vec<Consensus> = (1..=3).map(|id| member(id, 3)).collect();
    while members[0].status().role != Role::Leader {
        members[0].tick();
        exchange_messages(&mut members);
    }
    members[0].propose(b"never stored by the leader".to_vec()).expect("it is the leader");
    let mut last_write = 0;
    let mut run = |members: &mut [Consensus], ticks| {
        for _ in 0..ticks {
            members.iter_mut().for_each(Consensus::tick);
            for _round in 0..8 {
                let unconfirmed = drain(&mut members[0]);
                last_write = writes(&unconfirmed).last().map_or(last_write, |write| write.number);
                let mut said = messages(unconfirmed);
                said.extend(members[1..].iter_mut().flat_map(take_messages));
                for message in said {
                    members[message.to as usize - 1].step(message).expect("a valid message");
                }
            }
        }
    };
    run(&mut members, 30);
    assert_eq!((members[0].status().role, members[0].stall()), (Role::Leader, None));
    run(&mut members, 25);
    let successor = members[1].status().leader.filter(|id| *id != 1).expect("another leader");
    assert_eq!(members[0].status().role, Role::Follower { leader: Some(successor) });
    assert!(members[0].stall().is_some_and(|stall| stall.has_ended_leadership));

    members[0].persisted(last_write);
    assert_eq!(members[0].stall(), None);
}

#[test]
fn only_voter_keeps_leading_while_its_writes_hang() {
    let mut one = member(1, 1);
    drain(&mut one);
    (0..100).for_each(|_| one.tick());
    assert_eq!(one.status().role, Role::Leader);
    assert!(one.stall().is_some_and(|stall| !stall.has_ended_leadership));
}
