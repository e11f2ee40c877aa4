//! The order and the obstacles of `wharf cluster upgrade`.

use std::collections::BTreeSet;

use model::FeatureLevel;

use crate::{members::Members, steps::Facts};

/// The place of a host in the order of an upgrade. The fields are compared in turn, and `false` is first.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Rank {
    /// An interrupted upgrade may have left a host broken.
    is_healthy: bool,
    /// `false` if an upgrade of the host was neither confirmed nor reverted.
    is_untouched: bool,
    is_only_node: bool,
}

pub fn rank(host: &Facts, members: &Members) -> Rank {
    Rank {
        is_healthy: members.fault_of(host).is_none(),
        is_untouched: host.upgraded_at.is_none(),
        is_only_node: host.server.is_none(),
    }
}

#[derive(Debug)]
pub struct Examined<'a> {
    pub destination: &'a str,
    /// The answer of the program that the host is to get.
    pub facts: &'a Facts,
    /// The feature level of the program that the host has. `None` if that does not tell it.
    pub installed_level: Option<u32>,
}

/// Returns the reasons why no host may be upgraded. An upgrade needs all members.
pub fn obstacles(hosts: &[Examined<'_>], members: &Members) -> Vec<String> {
    let (in_use, own) = (FeatureLevel(members.level), FeatureLevel::NEWEST);
    if in_use > own {
        return vec![format!(
            "the cluster uses {in_use}, and this command line has {own}; update wharf on this machine"
        )];
    }
    let is_missing = |id| {
        !hosts.iter().flat_map(|host| host.facts.server.iter().chain(&host.facts.agent)).any(|it| it.id == id)
    };
    let servers = members.servers.iter().filter(|it| is_missing(it.id)).map(|it| it.name.as_str());
    let missing: BTreeSet<_> = members
        .nodes
        .iter()
        .filter(|it| is_missing(it.id.0))
        .map(|it| it.name.as_str())
        .chain(servers)
        .collect();
    let mut all = Vec::from_iter(missing.iter().map(|name| match members.named(name).is_lost() {
        true => format!(
            "{name} was not examined, and is down; start it, or remove it with `wharf host rm {name}` of the cluster's release"
        ),
        false => format!(
            "{name} was not examined; name your login there, as in `wharf cluster upgrade root@{name}`"
        ),
    }));
    for Examined { destination, facts, installed_level } in hosts {
        // The upgrade is the repair of a host that the cluster refuses.
        let is_refused = installed_level.is_some_and(|level| level < in_use.0);
        let obstacle = match members.fault_of(facts) {
            _ if members.name_of(facts).is_none() => "it is not a host of this cluster".to_owned(),
            _ if facts.level < members.level => {
                format!("{} is too old for the cluster's data; use a newer version", facts.version)
            }
            _ if facts.upgraded_at.is_some() || facts.is_current => continue,
            Some(fault) if !is_refused => format!("{fault}; repair that first"),
            _ if !members.are_supervised(facts) => {
                "systemd does not run its daemons; upgrade by hand: deploy/reference/upgrade.md".to_owned()
            }
            _ => continue,
        };
        all.push(format!("{destination}: {obstacle}"));
    }
    all.extend(skipped_levels(hosts, members));
    all
}

/// Names all that is too old to run beside the new program, and then the steps that upgrade it. Empty if nothing is.
fn skipped_levels(hosts: &[Examined<'_>], members: &Members) -> Vec<String> {
    // `--from` can name a program of a later release than this one.
    let before_new = hosts.iter().map(|host| host.facts.level.saturating_sub(1));
    let needed = FeatureLevel(before_new.fold(FeatureLevel::PREVIOUS.0, u32::max));
    let in_use = FeatureLevel(members.level);
    let mut all = Vec::new();
    if in_use < needed {
        all.push(format!("the cluster uses {in_use}, and this command needs {needed}"));
    }
    for host in hosts.iter().filter(|host| members.name_of(host.facts).is_some()) {
        let found = match host.installed_level.map(FeatureLevel) {
            Some(level) if level >= needed => continue,
            Some(level) => format!("has {level}"),
            // An interrupted upgrade has checked the host, and may have left a broken program there.
            None if host.facts.upgraded_at.is_some() => continue,
            None => "is broken, or too old to tell its version".to_owned(),
        };
        all.push(format!("{}: its program {found}, and this command needs {needed}", host.destination));
    }
    if !all.is_empty() {
        all.push(format!(
            "upgrade to {needed} first; or make a backup with the old program, stop all servers, \
             replace the program on all hosts, restart the agents, and start the servers"
        ));
    }
    all
}

/// Compares the levels and numbers of two programs, and then the times of their commits.
pub fn is_older(one: &Facts, other: &Facts) -> bool {
    let number = |it: &Facts| {
        let parts = it.version.split(['.', '+', '-']).take(3);
        (it.level, Vec::from_iter(parts.map(|part| part.parse::<u64>().ok())))
    };
    let are_dated = one.committed_at > 0 && other.committed_at > 0;
    number(one) < number(other)
        || number(one) == number(other) && are_dated && one.committed_at < other.committed_at
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_decide_before_the_times_of_commits() {
        let program = |version: &str, committed_at| Facts {
            version: version.to_owned(),
            committed_at,
            ..Facts::default()
        };
        assert!(is_older(&program("0.9.0+b", 2), &program("0.10.0+a", 1)));
        assert!(!is_older(&program("0.10.0", 1), &program("0.9.0+b", 2)));
        assert!(is_older(&program("0.5.0+b", 1), &program("0.5.0+a", 2)));
        assert!(!is_older(&program("0.5.0", 0), &program("0.5.0+a", 2)));
        assert!(is_older(&program("0.5.0+b", 2), &Facts { level: 1, ..program("0.5.0+a", 1) }));
    }
}
