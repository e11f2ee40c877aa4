//! The written and the durable log of each server, and the state after each entry.
//!
//! Entries are identified by index and term. According to the log matching property of Raft, these determine the entry,
//! all earlier entries, and the state after it. The logs of all servers therefore form a single tree here, and an entry
//! that does not fit into it violates the property. A separate state machine, which never crashes and never loads a
//! snapshot, calculates the states in the tree.

use std::collections::BTreeMap;

use consensus::{Entry, HardState, Payload, Persist, Recovered, Snapshot, format::Position};
use manager::Codec as _;
use model::Version;
use raft_log::codec::WireCodec;
use store::{Command, State};

use crate::world::Context;

#[derive(Debug, Default)]
pub(crate) struct Logs {
    known: BTreeMap<Position, KnownEntry>,
    servers: Vec<Option<ServerLog>>,
}

#[derive(Debug)]
struct KnownEntry {
    /// `None` for the position of a snapshot at the start of a log.
    entry: Option<Entry>,
    before: Position,
    state: State,
}

/// The log of one server.
#[derive(Debug)]
struct ServerLog {
    written: LogImage,
    durable: LogImage,
    /// The writes that were in progress when the server crashed.
    left: Vec<Persist>,
}

#[derive(Clone, Debug)]
struct LogImage {
    base: Position,
    terms: BTreeMap<u64, u64>,
    hard_state: HardState,
}

/// An entry that no server had before, with its command, unless the command is rejected, and the state before it.
pub(crate) struct NewEntry {
    pub(crate) at: Position,
    pub(crate) command: Option<Command>,
    pub(crate) before: State,
}

impl Logs {
    /// The state after an entry that any server has or had.
    pub(crate) fn state_at(&self, at: Position) -> Option<&State> {
        self.known.get(&at).map(|known| &known.state)
    }

    /// The last entry that was passed to a server's disk.
    pub(crate) fn tip(&self, server: usize) -> Position {
        self.images(server).map(|images| images.written.last()).unwrap_or_default()
    }

    /// The entry at an index of a server's log, durable or not.
    pub(crate) fn written_at(&self, server: usize, index: u64) -> Option<Position> {
        self.images(server)?.written.at(index)
    }

    /// Whether a server's disk contains an entry, in the log or in a snapshot.
    pub(crate) fn is_durable(&self, server: usize, at: Position) -> bool {
        let covers = |image: &LogImage| image.at(at.index) == Some(at) || image.base.index >= at.index;
        self.images(server).is_some_and(|images| covers(&images.durable))
    }

    fn images(&self, server: usize) -> Option<&ServerLog> {
        self.servers.get(server)?.as_ref()
    }

    /// Records that a server passes a write to its disk. Returns the entries that no server had before.
    pub(crate) fn written(&mut self, cx: &mut Context, server: usize, persist: &Persist) -> Vec<NewEntry> {
        if let Some(snapshot) = &persist.snapshot {
            self.check_snapshot(cx, snapshot);
        }
        let mut new_entries = Vec::new();
        let Some(Some(images)) = self.servers.get_mut(server) else { return new_entries };
        let mut next = images.written.clone();
        next.check_vote(cx, server, persist.hard_state);
        next.write(persist);
        for entry in &persist.entries {
            let Some(before) = next.at(entry.index - 1) else {
                cx.violate(
                    "logs have no gaps",
                    format!("server {server} writes {entry:?} without its predecessor"),
                );
                return new_entries;
            };
            let at = Position { index: entry.index, term: entry.term };
            match self.known.get(&at) {
                Some(known) if known.before == before && known.entry.as_ref() == Some(entry) => {}
                Some(known) => {
                    let detail =
                        format!("server {server} has {entry:?} after {before}, others have {known:?}");
                    cx.violate("logs with a common entry agree on all earlier entries", detail);
                }
                None => new_entries.extend(self.learn(cx, at, before, entry)),
            }
        }
        if let Some(Some(images)) = self.servers.get_mut(server) {
            images.written = next;
        }
        new_entries
    }

    fn learn(&mut self, cx: &mut Context, at: Position, before: Position, entry: &Entry) -> Option<NewEntry> {
        let Some(state_before) = self.known.get(&before).map(|known| known.state.clone()) else {
            cx.violate("logs have no gaps", format!("{entry:?} follows {before}, which no server has"));
            return None;
        };
        let command = match &entry.payload {
            Payload::Command(bytes) => WireCodec.decode_command(bytes).ok(),
            Payload::Empty | Payload::Membership(_) => None,
        };
        let mut state = state_before.clone();
        // A rejected command only changes the version, which must also be the same on all servers.
        let command = command.filter(|command| state.apply(Version(at.index), command.clone()).is_ok());
        self.known.insert(at, KnownEntry { entry: Some(entry.clone()), before, state });
        Some(NewEntry { at, command, before: state_before })
    }

    pub(crate) fn synced(&mut self, server: usize, group: &[Persist]) {
        if let Some(Some(images)) = self.servers.get_mut(server) {
            group.iter().for_each(|persist| images.durable.write(persist));
        }
    }

    /// Records a crash. The writes in progress may or may not survive.
    pub(crate) fn crashed(&mut self, server: usize, group: Vec<Persist>) {
        if let Some(Some(images)) = self.servers.get_mut(server) {
            images.left = group;
        }
    }

    /// Checks the log of a restarted server. It must contain everything that was synced, and all or nothing of the
    /// rest.
    pub(crate) fn recovered(&mut self, cx: &mut Context, server: usize, recovered: &Recovered) {
        if let Some(snapshot) = &recovered.snapshot {
            self.check_snapshot(cx, snapshot);
        }
        let found = LogImage::of(recovered);
        if let Some(images) = self.images(server) {
            let without = images.durable.clone();
            let mut with = without.clone();
            images.left.iter().for_each(|persist| with.write(persist));
            if !without.may_become(&found) && !with.may_become(&found) {
                let (end, last) = (without.last(), found.last());
                let detail = format!(
                    "the log of server {server} ends at {last} with {:?}, but was synced up to {end} with {:?}",
                    found.hard_state, without.hard_state
                );
                cx.violate("synced data survives a crash", detail);
            }
        }
        for entry in &recovered.entries {
            let at = Position { index: entry.index, term: entry.term };
            let known = self.known.get(&at).and_then(|known| known.entry.as_ref());
            if known != Some(entry) {
                cx.violate(
                    "recovered entries equal the written ones",
                    format!("{entry:?} instead of {known:?}"),
                );
            }
        }
        self.servers.resize_with(self.servers.len().max(server + 1), || None);
        self.servers[server] = Some(ServerLog { durable: found.clone(), written: found, left: Vec::new() });
    }

    /// Records the snapshot with which a restored cluster begins.
    pub(crate) fn begin_with(&mut self, cx: &mut Context, snapshot: &Snapshot) {
        let at = Position { index: snapshot.meta.index, term: snapshot.meta.term };
        match WireCodec.decode_snapshot(&snapshot.data) {
            Ok(state) => {
                self.known.insert(at, KnownEntry { entry: None, before: Position::default(), state });
            }
            Err(error) => cx.violate("snapshots can be decoded", error.to_string()),
        }
    }

    /// Checks that a snapshot contains exactly the state at its index.
    pub(crate) fn check_snapshot(&mut self, cx: &mut Context, snapshot: &Snapshot) {
        let at = Position { index: snapshot.meta.index, term: snapshot.meta.term };
        if snapshot.data.is_empty() {
            let root = || KnownEntry { entry: None, before: Position::default(), state: State::default() };
            self.known.entry(at).or_insert_with(root);
            return;
        }
        let state = match WireCodec.decode_snapshot(&snapshot.data) {
            Ok(state) => state,
            Err(error) => return cx.violate("snapshots can be decoded", error.to_string()),
        };
        match self.state_at(at) {
            None => {
                cx.violate("snapshots have a position in the log", format!("no server has an entry at {at}"))
            }
            Some(expected) if *expected == state => {}
            Some(expected) => {
                let detail = format!("at {at}: {}", difference(expected, &state));
                cx.violate("a snapshot contains the state at its index", detail);
            }
        }
    }
}

impl LogImage {
    fn of(recovered: &Recovered) -> LogImage {
        let meta = recovered.snapshot.as_ref().map(|snapshot| &snapshot.meta);
        LogImage {
            base: meta.map(|meta| Position { index: meta.index, term: meta.term }).unwrap_or_default(),
            terms: recovered.entries.iter().map(|entry| (entry.index, entry.term)).collect(),
            hard_state: recovered.hard_state,
        }
    }

    fn at(&self, index: u64) -> Option<Position> {
        if index == self.base.index {
            return Some(self.base);
        }
        self.terms.get(&index).map(|&term| Position { index, term })
    }

    fn last(&self) -> Position {
        self.terms.last_key_value().map_or(self.base, |(&index, &term)| Position { index, term })
    }

    fn write(&mut self, persist: &Persist) {
        if let Some(snapshot) = &persist.snapshot {
            self.base = Position { index: snapshot.meta.index, term: snapshot.meta.term };
            self.terms.clear();
        }
        if let Some(first) = persist.entries.first() {
            self.terms.split_off(&first.index);
        }
        self.terms.extend(persist.entries.iter().map(|entry| (entry.index, entry.term)));
        self.hard_state = persist.hard_state.unwrap_or(self.hard_state);
    }

    fn check_vote(&self, cx: &mut Context, server: usize, next: Option<HardState>) {
        let (was, Some(is)) = (self.hard_state, next) else { return };
        if is.term < was.term || (is.term == was.term && was.vote != 0 && is.vote != was.vote) {
            let detail = format!("server {server} goes from {was:?} to {is:?}");
            cx.violate("a server votes once per term, and terms never decrease", detail);
        }
    }

    /// Whether a server with this log may restart with `found`. Its own snapshots may have replaced entries, and a
    /// leader's snapshot may have been stored before the log was restarted.
    fn may_become(&self, found: &LogImage) -> bool {
        let rest = |image: &LogImage| -> Vec<(u64, u64)> {
            image.terms.range(found.base.index + 1..).map(|(index, term)| (*index, *term)).collect()
        };
        let is_covered = self.at(found.base.index) == Some(found.base);
        let entries_fit = if is_covered { rest(self) == rest(found) } else { found.terms.is_empty() };
        let (mine, its) = (self.hard_state, found.hard_state);
        let votes_fit = (mine.term, mine.vote) == (its.term, its.vote)
            || (mine.term < its.term && its.term == found.base.term && its.vote == 0);
        let goes_on = is_covered || found.base.index > self.base.index;
        entries_fit && votes_fit && goes_on
    }
}

pub(crate) fn difference(expected: &State, found: &State) -> String {
    let services: Vec<_> = expected.services().zip(found.services()).filter(|(a, b)| a != b).collect();
    let replicas: Vec<_> = expected.replicas().zip(found.replicas()).filter(|(a, b)| a != b).collect();
    let versions = (expected.version(), found.version());
    format!("versions {versions:?}, services {services:?}, replicas {replicas:?}, or events or nodes")
}
