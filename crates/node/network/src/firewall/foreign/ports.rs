//! Exceptions in other firewalls for the ports of the host's proxy.
//!
//! Connections to published ports are forwarded, and so pass the exceptions for sandboxes. Those to the proxy end at
//! the host. Their exceptions last only while the proxy has the port, so that no other program is exposed later.

use std::collections::BTreeSet;

use super::{
    BlockingChain, Chain, Command, FAMILIES, Family, INPUT, Refused, Tool, delete_rule, has_exception, list,
    refuses_by_default, rule_comment, rules_with_comment,
};
use crate::netlink::{Error, Socket, message::Batch};

/// The comment that marks the rule for a port. It begins like those of all other rules of the network.
pub(super) fn comment(network: &str, port: u16) -> String {
    format!("{}{port}", comment_prefix(network))
}

fn comment_prefix(network: &str) -> String {
    format!("{}-port-", rule_comment(network))
}

/// Changes only the running firewalld: its ports have no comments by which a later process could find them.
pub(super) fn firewall_cmd(verb: &str, port: u16) -> String {
    format!("firewall-cmd --quiet --{verb}-port={port}/tcp")
}

impl BlockingChain {
    /// Returns the port that [`BlockingChain::open`] adds to firewalld, if any.
    pub(crate) fn firewalld_port(&self) -> Option<u16> {
        match (self.tool(), self.refused) {
            (Tool::Firewalld, Refused::Port(port)) => Some(port),
            (Tool::Firewalld, Refused::Forwarded | Refused::Overlay | Refused::Queries)
            | (Tool::Iptables | Tool::Nft, _) => None,
        }
    }
}

/// Returns the base chains for packets to the host itself, with their families.
fn input_chains(socket: &mut Socket) -> Result<Vec<(Family, Chain)>, Error> {
    let is_input = |chain: &Chain| matches!(chain.base, Some((INPUT, _)));
    let with_family =
        |chain: Chain| Some((FAMILIES.into_iter().find(|family| *family as u8 == chain.family)?, chain));
    Ok(list(socket, Family::Unspecified)?.into_iter().filter(is_input).filter_map(with_family).collect())
}

/// Returns the chains that drop connections to these TCP ports, once for each port.
pub(crate) fn blocking(
    socket: &mut Socket,
    network: &str,
    ports: &BTreeSet<u16>,
) -> Result<Vec<BlockingChain>, Error> {
    let mut blocking = Vec::new();
    for (family, Chain { table, name, base, .. }) in input_chains(socket)? {
        if !refuses_by_default(socket, family, &table, &name, base)? {
            continue;
        }
        for refused in ports.iter().copied().map(Refused::Port) {
            if !has_exception(socket, family, &table, &name, refused, network)? {
                blocking.push(BlockingChain { family, table: table.clone(), name: name.clone(), refused });
            }
        }
    }
    Ok(blocking)
}

/// Returns the deletion of the rules for all ports but `kept`. `None` if there are none.
pub(crate) fn remove_except(
    socket: &mut Socket,
    network: &str,
    kept: &BTreeSet<u16>,
) -> Result<Option<Batch>, Error> {
    let mut batch = None;
    for (family, Chain { table, name, .. }) in input_chains(socket)? {
        let mut with =
            |comment: String| rules_with_comment(socket, family, &table, &name, comment.as_bytes());
        let mut handles = with(comment_prefix(network))?;
        for port in kept {
            let needed = with(comment(network, *port) + "\0")?;
            handles.retain(|handle| !needed.contains(handle));
        }
        for handle in handles {
            delete_rule(batch.get_or_insert_with(Batch::new), family, &table, &name, &handle);
        }
    }
    Ok(batch)
}

pub(crate) fn remove_from_firewalld(port: u16) {
    if let Err(error) = Command::of(&firewall_cmd("remove", port)).run() {
        tracing::warn!(%error, port, "firewalld keeps a former port of the proxy open until it reloads");
    }
}
