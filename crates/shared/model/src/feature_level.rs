//! Feature levels: the version of everything that the Raft log, the state and the messages to nodes can contain.
//!
//! - Each release has one level. Servers state theirs with every message to another server, and agents when they open a
//!   session.
//! - The **level in use** is part of the replicated state and never decreases. A server or agent takes part if it has
//!   that level, or the next one ([`FeatureLevel::takes_part`]).
//! - The leader raises it when all servers, and all agents that are not down, have the next one. Until then, nothing is
//!   written that the previous release could not read, so hosts can be upgraded in any order, and can go back.
//! - A state below [`FeatureLevel::PREVIOUS`] is raised before the leader does anything else. Only `store::earlier`
//!   knows the levels of such states.
//!
//! `store::Command::needs` returns [`FeatureLevel::LEVEL_27`] for each command or field that the previous release would
//! reject or ignore. All other gates compare with that constant too, never with [`FeatureLevel::NEWEST`], whose next
//! raise would turn their features off.

use std::fmt;

/// The default, 0, is the level of an empty state, and of programs that state none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FeatureLevel(pub u32);

/// The reason why a server or agent cannot take part in a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LevelSkew {
    #[error(
        "its wharf has {level}, and the cluster needs at least {lowest}: install the cluster's release on that host, and \
         restart its daemons. If most servers are that old, stop all servers, replace wharf on all hosts, restart the \
         agents, and start the servers"
    )]
    TooOld { level: FeatureLevel, lowest: FeatureLevel },
    #[error(
        "its wharf has {level}, and the cluster admits at most {highest}: install the cluster's release on that host, \
         and upgrade to one release after the other with `wharf cluster upgrade`"
    )]
    TooNew { level: FeatureLevel, highest: FeatureLevel },
}

impl FeatureLevel {
    /// The level of this release.
    pub const NEWEST: FeatureLevel = FeatureLevel(27);
    /// The level of the previous release, and the lowest with which this release works.
    pub const PREVIOUS: FeatureLevel = FeatureLevel(FeatureLevel::NEWEST.0 - 1);
    /// The gate of all that the previous release does not know.
    pub const LEVEL_27: FeatureLevel = FeatureLevel(27);

    /// Checks that a program of this level can work in a cluster whose state has the level `stored`.
    pub fn takes_part(self, stored: FeatureLevel) -> Result<(), LevelSkew> {
        let lowest = stored.max(FeatureLevel::PREVIOUS);
        let highest = lowest.next();
        if self < lowest {
            Err(LevelSkew::TooOld { level: self, lowest })
        } else if self > highest {
            Err(LevelSkew::TooNew { level: self, highest })
        } else {
            Ok(())
        }
    }

    pub fn next(self) -> FeatureLevel {
        FeatureLevel(self.0.saturating_add(1))
    }
}

const _: () = assert!(
    FeatureLevel::LEVEL_27.0 == FeatureLevel::NEWEST.0,
    "delete all gates that use this constant, and then name it after the new level"
);

/// Names the version, which users know. Version 0.5 had several levels, and builds before it had no version of their own.
impl fmt::Display for FeatureLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            level @ ..26 => write!(f, "level {level}"),
            26 => f.write_str("version 0.5 (level 26)"),
            27 => f.write_str("version 0.6"),
            _ => f.write_str("a version after 0.6"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_level_is_named_after_the_version_of_the_program() {
        let version = concat!(env!("CARGO_PKG_VERSION_MAJOR"), ".", env!("CARGO_PKG_VERSION_MINOR"));
        assert_eq!(FeatureLevel::NEWEST.to_string(), format!("version {version}"));
        assert_eq!(FeatureLevel::NEWEST.next().to_string(), format!("a version after {version}"));
    }

    #[test]
    fn only_the_level_in_use_and_the_next_take_part() {
        let admitted = |stored| {
            let levels = (0..100).map(FeatureLevel);
            Vec::from_iter(levels.filter(|level| level.takes_part(stored).is_ok()))
        };
        let (previous, newest) = (FeatureLevel::PREVIOUS, FeatureLevel::NEWEST);
        assert_eq!(admitted(previous), [previous, newest]);
        assert_eq!(admitted(newest), [newest, newest.next()]);
        assert_eq!(admitted(FeatureLevel(14)), [previous, newest], "an older state is about to be raised");
    }
}
