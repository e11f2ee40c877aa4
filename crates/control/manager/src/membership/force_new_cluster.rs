//! Disaster recovery: creates a new cluster with a single member from the data of one server, after the others were
//! lost for good, or from a backup.
//!
//! All entries of the server's log count, even those that it does not know to be committed. A write can be acknowledged
//! before a follower learns of its commit, and acknowledged writes must not be lost. So unacknowledged writes may take
//! effect as well, as after any crash of a leader.
//!
//! The result is a single snapshot, which takes precedence over everything else on disk once it is complete. So a crash
//! leaves either the old or the new cluster.

use consensus::{Membership, Payload, Recovered, Snapshot, SnapshotMeta};
use model::{Member, MemberId, MemberPart, Timestamp, Version};
use store::{Command, State};

use crate::{Codec, CodecError, log::decode_snapshot};

/// Returns the state after all entries of a log.
pub fn replay<C: Codec>(codec: &C, recovered: &Recovered) -> Result<State, CodecError> {
    let snapshot = recovered.snapshot.as_ref();
    let mut state =
        snapshot.map(|snapshot| decode_snapshot(codec, snapshot)).transpose()?.unwrap_or_default();
    for entry in &recovered.entries {
        let Payload::Command(bytes) = &entry.payload else { continue };
        let command = codec.decode_command(bytes);
        let command = command.map_err(|error| CodecError(format!("log entry {}: {error}", entry.index)))?;
        // Commands that were rejected are rejected again, and change nothing.
        let _ = state.apply(Version(entry.index), command);
    }
    Ok(state)
}

/// Returns a snapshot of `state` in which `id` is the only voter.
///
/// `last` and `term` must be at least the last log index and the term that `id` or any of its former peers may have on
/// disk: the snapshot comes after both. All other members are marked as removed, so that they are told to stop if they
/// return. `advertised` is the new entry of `id` in the list of members; `None` in a cluster that no other server can
/// join.
pub fn single_member_snapshot<C: Codec>(
    codec: &C,
    mut state: State,
    (last, term): (u64, u64),
    id: MemberId,
    advertised: Option<Member>,
    now: Timestamp,
) -> Snapshot {
    let removed: Vec<Member> = state
        .members()
        .filter(|member| member.id != id && member.part != MemberPart::Removed)
        .map(|member| Member { part: MemberPart::Removed, since: now, ..Member::clone(member) })
        .collect();
    let mut index = last.max(state.version().0);
    let members = removed.into_iter().chain(advertised).map(|member| Command::PutMember { member });
    let halts = state.services().filter_map(|service| {
        let mut steps = store::steps_after_restore(&state, service, now);
        let cancelled = service.runs.iter().filter(|run| run.halt == Some(model::Halt::Cancelled));
        steps.extend(
            cancelled
                .flat_map(|run| crate::requests::runs::possible_starts(&state, run))
                .map(store::Step::Run),
        );
        let (service, based_on) = (service.key.clone(), service.version);
        (!steps.is_empty()).then(|| Command::Progress { service, based_on, steps, at: state.latest() })
    });
    for command in members.chain(halts).collect::<Vec<_>>() {
        index += 1;
        // These commands are never rejected.
        let _ = state.apply(Version(index), command);
    }
    state.renew_previews();
    state.mark_restored();
    // One index further, so that no existing log contains an entry at the position of the snapshot.
    let meta = SnapshotMeta { index: index + 1, term: term + 1, membership: Membership::single(id.0) };
    Snapshot { meta, data: codec.encode_snapshot(&state).into() }
}
