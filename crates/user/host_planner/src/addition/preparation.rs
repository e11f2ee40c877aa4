//! The changes of hosts that `host add` needs before it can test their ports, and plan.

use std::{collections::BTreeSet, net::Ipv4Addr};

use model::listing::first_few;

use super::{Host, Situation};
use crate::{
    reach::{Reach, SERVER},
    steps::Step,
};

#[derive(Debug)]
pub struct Preparation {
    /// The position of the host.
    pub host: usize,
    pub step: Step,
    pub text: String,
}

pub fn plan(situation: &Situation, reach: &Reach) -> Vec<Preparation> {
    let Situation { hosts, staying: members, servers, .. } = situation;
    let (mut all, mut vacant) = (Vec::new(), servers.saturating_sub(members.servers.len()));
    for (at, Host { destination, facts, .. }) in hosts.iter().enumerate() {
        if facts.server.is_some_and(|it| members.removed_servers.contains(&it.id)) {
            let text = format!("  on {destination}, delete the data of its removed server");
            all.push(Preparation { host: at, step: Step::ForgetServer, text });
        }
        let is_server = members.server_of(facts).is_some();
        if !is_server {
            let Some(fewer) = vacant.checked_sub(1) else { continue };
            vacant = fewer;
        }
        let Some(firewall) = facts.firewall else { continue };
        let mut sources = BTreeSet::<Ipv4Addr>::new();
        for (source, other) in hosts.iter().enumerate().filter(|(source, _)| *source != at) {
            if reach.addresses(source, at, SERVER).is_empty() {
                sources.extend(other.facts.addresses.iter().chain(&other.public_addresses));
            }
        }
        if !is_server && !sources.is_empty() {
            let others = members.nodes.iter().filter(|node| members.name_of(facts) != Some(&node.name));
            sources.extend(others.flat_map(|it| &it.addresses));
        }
        if !sources.is_empty() {
            let text = format!(
                "  in {firewall} on {destination}, allow TCP port {} from {}",
                SERVER.0,
                first_few(&sources, 8)
            );
            all.push(Preparation {
                host: at,
                step: Step::Allow { firewall, sources: Vec::from_iter(sources) },
                text,
            });
        }
    }
    all
}
