//! Recovery after the loss of the quorum: the last server that is left continues as the only member.
//!
//! Its new state includes all entries of its log, because the server cannot know which of them were acknowledged to
//! users; see `manager::force_new_cluster`.

use std::path::Path;

use consensus::Recovered as OnDisk;
use model::{ClusterId, Member, MemberId, MemberPart, Timestamp};
use raft_log::{Log, SegmentSizes, codec::WireCodec, data_keys::UnlockSource};

use super::{Directory, RecoveryError, removed_members};

/// The result, for the user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recovered {
    pub cluster: ClusterId,
    pub member: MemberId,
    /// The index of the last log entry, which the state includes.
    pub last_index: u64,
    /// The term of that entry. Of several servers that are left, the one with the highest term has the cluster's
    /// decisions, even if another has more entries.
    pub last_term: u64,
    /// The names of the servers that are no longer members.
    pub gone: Vec<String>,
    /// The address at which other servers reach this one, if the cluster has an address.
    pub address: Option<String>,
}

/// Makes the server of this data directory the only member, from its next start on. `address` replaces its address.
///
/// The server must be stopped, and the other servers must never run again. Only one file is written, a snapshot, which
/// counts once it is complete; so a crash leaves either the old or the new state.
pub fn recover(
    dir: &Path,
    unlock: UnlockSource,
    address: Option<String>,
    now: Timestamp,
) -> Result<Recovered, RecoveryError> {
    let dir = Directory::open(dir.to_owned())?;
    let cluster = dir.server_cluster()?;
    let keys = dir.keys(cluster, unlock)?;
    let never_new = || OnDisk::joining(0);
    let opened = Log::open_on(dir.disk.clone(), SegmentSizes::default(), Some(keys.encryption()), never_new);
    let opened = opened.map_err(dir.log_failed())?;
    let (last_index, last_term) = opened.recovered.last();
    let term = last_term.max(opened.recovered.hard_state.term);
    let state = manager::force_new_cluster::replay(&WireCodec, &opened.recovered)?;
    let member = MemberId(opened.recovered.id);
    let itself = state.member(member).map(|known| Member {
        address: address.clone().unwrap_or_else(|| known.address.clone()),
        part: MemberPart::Voter,
        since: now,
        ..Member::clone(known)
    });
    let recovered = Recovered {
        cluster,
        member,
        last_index,
        last_term,
        gone: removed_members(&state, member),
        address: itself.as_ref().map(|itself| itself.address.clone()),
    };
    let snapshot = manager::force_new_cluster::single_member_snapshot(
        &WireCodec,
        state,
        (last_index, term),
        member,
        itself,
        now,
    );
    let written = opened.log.snapshots().write(&snapshot);
    written.map_err(|source| RecoveryError::Write { dir: dir.path, source })?;
    Ok(recovered)
}
