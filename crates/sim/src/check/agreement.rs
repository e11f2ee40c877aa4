//! Raft safety: at most one leader per term; committed entries are durable on a majority and never change; servers with
//! the same applied index have equal states, memberships and snapshots.

use std::collections::BTreeMap;

use consensus::{MemberId, Membership, Role, Snapshot, Status, format::Position};
use model::Version;
use store::State;

use super::logs::{Logs, difference};
use crate::world::Context;

#[derive(Debug, Default)]
pub(crate) struct Agreement {
    leaders: BTreeMap<u64, usize>,
    /// The term of each committed index, starting with the first committed entry.
    committed: BTreeMap<u64, u64>,
    memberships: BTreeMap<u64, Membership>,
    snapshots: BTreeMap<u64, u64>,
    seen: BTreeMap<usize, ServerProgress>,
}

/// The progress of a server at the last check.
#[derive(Debug, Default)]
struct ServerProgress {
    incarnation: u32,
    committed: u64,
    applied: u64,
    published: u64,
    membership: Membership,
}

impl Agreement {
    /// The newest committed entry that any server knows.
    pub(crate) fn newest(&self) -> Position {
        let newest = self.committed.last_key_value();
        newest.map(|(&index, &term)| Position { index, term }).unwrap_or_default()
    }

    /// The leader of the latest term. An earlier leader may not know of it yet.
    pub(crate) fn elected_last(&self) -> Option<usize> {
        self.leaders.last_key_value().map(|(_, &server)| server)
    }

    pub(crate) fn leader_of(&self, term: u64) -> Option<usize> {
        self.leaders.get(&term).copied()
    }

    /// The committed entry that follows another one, or the first.
    pub(super) fn committed_after(&self, last: Option<Position>) -> Option<Position> {
        let next = self.committed.range(last.map_or(0, |last| last.index + 1)..).next();
        next.map(|(&index, &term)| Position { index, term })
    }

    pub(super) fn committed_at(&self, index: u64) -> Option<Position> {
        self.committed.get(&index).map(|&term| Position { index, term })
    }

    /// Checks a server after a step of its state machine, before the resulting effects are executed.
    pub(crate) fn check(
        &mut self,
        cx: &mut Context,
        logs: &Logs,
        server: usize,
        incarnation: u32,
        status: &Status,
    ) {
        let mut seen =
            self.seen.remove(&server).filter(|seen| seen.incarnation == incarnation).unwrap_or_else(|| {
                ServerProgress {
                    incarnation,
                    membership: status.membership.clone(),
                    ..ServerProgress::default()
                }
            });
        if status.role == Role::Leader {
            let leader = *self.leaders.entry(status.term).or_insert(server);
            if leader != server {
                let detail =
                    format!("servers {leader} and {server} are both leaders in term {}", status.term);
                cx.violate("at most one leader per term", detail);
            }
        }
        // A follower can receive an entry and its commit index in one step, so its entries count only once they were
        // written.
        let known = match status.role {
            Role::Leader => status.committed.min(logs.tip(server).index),
            Role::Follower { .. } | Role::Candidate => status.applied,
        };
        for index in seen.committed + 1..=known {
            let Some(at) = logs.written_at(server, index) else { continue };
            self.check_committed(cx, server, at);
            if status.role == Role::Leader {
                let memberships = [&seen.membership, &status.membership];
                check_durable(cx, logs, at, memberships);
            }
        }
        seen.committed = known.max(seen.committed);
        if status.applied > seen.applied {
            seen.applied = status.applied;
            self.check_membership(cx, server, status);
        }
        seen.membership.clone_from(&status.membership);
        self.seen.insert(server, seen);
    }

    fn check_committed(&mut self, cx: &mut Context, server: usize, at: Position) {
        let known = *self.committed.entry(at.index).or_insert(at.term);
        if known != at.term {
            let detail = format!("server {server} has {at}, but term {known} was committed there");
            cx.violate("committed entries never change", detail);
        }
    }

    fn check_membership(&mut self, cx: &mut Context, server: usize, status: &Status) {
        let known = self.memberships.entry(status.applied).or_insert_with(|| status.membership.clone());
        if *known != status.membership {
            let detail = format!(
                "at {} server {server} has {:?}, another had {known:?}",
                status.applied, status.membership
            );
            cx.violate("the membership is the same at the same index", detail);
        }
    }

    pub(crate) fn published(
        &mut self,
        cx: &mut Context,
        logs: &Logs,
        server: usize,
        applied: u64,
        state: &State,
    ) {
        let Some(seen) = self.seen.get_mut(&server).filter(|seen| seen.published != applied) else { return };
        seen.published = applied;
        let at = self.committed_at(applied).or_else(|| logs.written_at(server, applied));
        match at.and_then(|at| logs.state_at(at)) {
            Some(expected) if expected == state => {}
            Some(expected) => {
                let detail = format!("server {server} at {applied}: {}", difference(expected, state));
                cx.violate("the published state equals the state of the log", detail);
            }
            None if applied == 0 && state.version() == Version(0) => {}
            None => cx.violate(
                "only committed entries are applied",
                format!("server {server} has applied up to {applied}, which no log contains"),
            ),
        }
    }

    /// Checks that all servers encode the state at an index identically.
    pub(crate) fn snapshot(&mut self, cx: &mut Context, server: usize, snapshot: &Snapshot) {
        let index = snapshot.meta.index;
        let hash = fnv(&snapshot.data);
        if *self.snapshots.entry(index).or_insert(hash) != hash {
            let detail =
                format!("server {server} encodes the state at {index} differently than another server");
            cx.violate("snapshots at the same index are identical", detail);
        }
        let known = self.memberships.get(&index);
        if known.is_some_and(|known| *known != snapshot.meta.membership) {
            let detail = format!(
                "server {server} at {index}: {:?} instead of {:?}",
                snapshot.meta.membership,
                known.unwrap_or(&snapshot.meta.membership)
            );
            cx.violate("a snapshot contains the membership at its index", detail);
        }
    }
}

/// The membership may have changed in the checked step, so a majority of either membership is sufficient.
fn check_durable(cx: &mut Context, logs: &Logs, at: Position, memberships: [&Membership; 2]) {
    let holds = |id: &&MemberId| logs.is_durable(**id as usize - 1, at);
    let majority =
        |voters: &[MemberId]| voters.is_empty() || voters.iter().filter(holds).count() * 2 > voters.len();
    let enough = |m: &Membership| majority(&m.voters) && majority(&m.voters_outgoing);
    if !memberships.into_iter().any(enough) {
        let detail = format!("{at} is not durable on a majority of {:?}", memberships[1]);
        cx.violate("committed entries are durable on a majority", detail);
    }
}

/// The 64-bit FNV-1a hash.
fn fnv(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3)
    })
}
