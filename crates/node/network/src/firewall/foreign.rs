//! Finds firewall chains of other programs that drop packets of this network, and adds exceptions to them.
//!
//! Every base chain of a hook can drop a packet, so our accepting rules cannot override the chain of another program.
//! Docker and ufw set the policy `drop`; firewalld and many hand-written rule sets end in a rule that rejects.
//! [`BlockingChain`] returns the commands that let the packets through, for the tool that owns the chain, and
//! [`BlockingChain::open`] runs them. The exceptions last until that firewall reloads its rules, except firewalld's,
//! which are permanent, so callers repeat the check regularly. Each rule has a comment, by which [`remove`] finds it.

pub(super) mod ports;

use std::{fmt, io, process::Command as Process};

use super::{
    RESOLVER_PORT,
    chains::{Chain, list},
    table::{FORWARD, Family, INPUT, header, kind},
    uapi::{attr, msg},
};
use crate::{
    Overlay,
    ip::IpVersion,
    netlink::{
        Error, Socket,
        message::{Batch, attributes, find, read_text, read_u32},
    },
};

const FAMILIES: [Family; 3] = [Family::Ipv4, Family::Ipv6, Family::Inet];

/// The kind of packets that a chain drops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Refused {
    /// Packets from and to sandboxes.
    Forwarded,
    /// Packets of other hosts to the port of the overlay: tunnels over UDP, and image transfers over TCP.
    Overlay,
    /// DNS queries of sandboxes to the resolver of this host.
    Queries,
    /// Connections to a TCP port of the host's proxy.
    Port(u16),
}

/// A chain of another program that drops packets of this network.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BlockingChain {
    family: Family,
    table: String,
    name: String,
    refused: Refused,
}

/// A program and its arguments.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Command(Vec<String>);

#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error("`{command}` cannot be run")]
    Run { command: Command, source: io::Error },
    #[error("`{command}` failed: {stderr}")]
    Failed { command: Command, stderr: String },
}

impl BlockingChain {
    /// Returns the commands that let the packets of the network `network` through.
    pub fn remedy(&self, network: &str) -> Vec<Command> {
        let port = Overlay::PORT;
        let rule_comment = match self.refused {
            Refused::Forwarded | Refused::Overlay | Refused::Queries => rule_comment(network),
            Refused::Port(port) => ports::comment(network, port),
        };
        let query = |protocol: &str| format!("{protocol} --dport {RESOLVER_PORT}");
        let program = if self.family == Family::Ipv6 { "ip6tables" } else { "iptables" };
        let iptables = |matched: String| {
            format!("{program} -w 5 -I {} {matched} -m comment --comment {rule_comment} -j ACCEPT", self.name)
        };
        let nft = |matched: String| {
            format!("nft insert rule {} {matched} accept comment \"{rule_comment}\"", self.path())
        };
        let one = |line: String| vec![Command::of(&line)];
        let lines = match (self.tool(), self.refused) {
            (Tool::Firewalld, Refused::Port(port)) => return one(ports::firewall_cmd("add", port)),
            (Tool::Iptables, Refused::Port(port)) => return one(iptables(format!("-p tcp --dport {port}"))),
            (Tool::Nft, Refused::Port(port)) => return one(nft(format!("tcp dport {port}"))),
            (Tool::Firewalld, Refused::Forwarded | Refused::Queries) => {
                permanent(&interfaces(network, "add"))
            }
            (Tool::Firewalld, Refused::Overlay) => permanent(&ports("add")),
            (Tool::Iptables, Refused::Forwarded) => {
                ["-i", "-o"].map(|link| iptables(format!("{link} {network}+")))
            }
            (Tool::Iptables, Refused::Overlay) => {
                ["udp", "tcp"].map(|protocol| iptables(format!("-p {protocol} --dport {port}")))
            }
            (Tool::Iptables, Refused::Queries) => {
                ["udp", "tcp"].map(|protocol| iptables(format!("-i {network}0 -p {}", query(protocol))))
            }
            (Tool::Nft, Refused::Queries) => ["udp", "tcp"]
                .map(|protocol| nft(format!("iifname \"{network}0\" {protocol} dport {RESOLVER_PORT}"))),
            (Tool::Nft, Refused::Forwarded) => {
                ["iifname", "oifname"].map(|link| nft(format!("{link} \"{network}*\"")))
            }
            (Tool::Nft, Refused::Overlay) => {
                ["udp", "tcp"].map(|protocol| nft(format!("{protocol} dport {port}")))
            }
        };
        lines.iter().map(|line| Command::of(line)).collect()
    }

    /// Runs the commands of [`BlockingChain::remedy`].
    pub(crate) fn open(&self, network: &str) -> Result<(), OpenError> {
        self.remedy(network).into_iter().try_for_each(Command::run)
    }

    /// Describes the packets that the chain drops.
    pub fn refuses(&self) -> &'static str {
        match self.refused {
            Refused::Forwarded => "forwarded packets",
            Refused::Overlay => "packets of other hosts for port 7480",
            Refused::Queries => "DNS queries of replicas",
            Refused::Port(_) => "connections to the proxy",
        }
    }

    fn tool(&self) -> Tool {
        match (self.table.as_str(), self.family) {
            ("firewalld", _) => Tool::Firewalld,
            // The table of iptables-nft, with the chain names of iptables.
            ("filter", Family::Ipv4 | Family::Ipv6) if ["FORWARD", "INPUT"].contains(&self.name.as_str()) => {
                Tool::Iptables
            }
            _ => Tool::Nft,
        }
    }

    fn path(&self) -> String {
        format!("{} {} {}", self.family, self.table, self.name)
    }
}

impl fmt::Display for BlockingChain {
    /// The chain's family, table and name, as in the commands of nft(8).
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.path())
    }
}

/// The program that owns a chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Tool {
    Firewalld,
    Iptables,
    Nft,
}

/// Returns two commands: one for the running firewalld, and one for its permanent configuration, which it loads when it
/// starts.
fn permanent(change: &str) -> [String; 2] {
    [format!("firewall-cmd --quiet {change}"), format!("firewall-cmd --quiet --permanent {change}")]
}

/// Returns the options that add the network's links to the trusted zone, or remove them. firewalld accepts translated
/// packets by itself.
fn interfaces(network: &str, verb: &str) -> String {
    let links = [format!("{network}0"), format!("{network}-vxlan"), format!("{network}-wg")];
    format!("--zone=trusted {}", links.map(|link| format!("--{verb}-interface={link}")).join(" "))
}

fn ports(verb: &str) -> String {
    let port = Overlay::PORT;
    format!("--{verb}-port={port}/udp --{verb}-port={port}/tcp")
}

/// The comment that marks rules for the network.
fn rule_comment(network: &str) -> String {
    format!("managed-by-{network}")
}

impl Command {
    fn of(line: &str) -> Command {
        Command(line.split(' ').map(str::to_owned).collect())
    }

    fn run(self) -> Result<(), OpenError> {
        let Some((program, arguments)) = self.0.split_first() else { return Ok(()) };
        match Process::new(program).args(arguments).output() {
            Ok(output) if output.status.success() => Ok(()),
            Ok(output) => {
                let stderr = String::from_utf8_lossy(&output.stderr).trim().replace('\n', "; ");
                Err(OpenError::Failed { command: self, stderr })
            }
            Err(source) => Err(OpenError::Run { command: self, source }),
        }
    }
}

impl fmt::Display for Command {
    /// The command as it is typed in a shell.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let quoted = |word: &String| match word.contains(['"', '*']) {
            true => format!("'{word}'"),
            false => word.clone(),
        };
        f.write_str(&self.0.iter().map(quoted).collect::<Vec<_>>().join(" "))
    }
}

/// Returns the chains that drop packets of this network in these versions of IP. Packets of other hosts are considered
/// only if there is an overlay.
pub(crate) fn blocking(
    socket: &mut Socket,
    network: &str,
    versions: &[IpVersion],
    has_overlay: bool,
) -> Result<Vec<BlockingChain>, Error> {
    let mut blocking = Vec::new();
    for Chain { family, table, name, base } in list(socket, Family::Unspecified)? {
        let Some(family) = FAMILIES.into_iter().find(|one| *one as u8 == family) else { continue };
        if family == Family::Ipv6 && !versions.contains(&IpVersion::V6) {
            continue;
        }
        let needed: &[Refused] = match base {
            Some((FORWARD, _)) => &[Refused::Forwarded],
            // Hosts send to each other and resolve names over IPv4.
            Some((INPUT, _)) if family == Family::Ipv6 => continue,
            Some((INPUT, _)) if has_overlay => &[Refused::Overlay, Refused::Queries],
            Some((INPUT, _)) => &[Refused::Queries],
            Some(_) | None => continue,
        };
        if !refuses_by_default(socket, family, &table, &name, base)? {
            continue;
        }
        for refused in needed {
            if !has_exception(socket, family, &table, &name, *refused, network)? {
                let (table, name) = (table.clone(), name.clone());
                blocking.push(BlockingChain { family, table, name, refused: *refused });
            }
        }
    }
    Ok(blocking)
}

/// Reverts the changes of [`BlockingChain::open`] for the network. Changes that cannot be reverted are harmless.
pub(crate) fn remove(socket: &mut Socket, network: &str) -> Result<Batch, Error> {
    let rule_comment = rule_comment(network);
    let (mut batch, mut has_firewalld) = (Batch::new(), false);
    for Chain { family, table, name, base } in list(socket, Family::Unspecified)? {
        let Some(family) = FAMILIES.into_iter().find(|one| *one as u8 == family) else { continue };
        if base.is_none() || table == network {
            continue;
        }
        if table == "firewalld" {
            has_firewalld = true;
            continue;
        }
        for handle in rules_with_comment(socket, family, &table, &name, rule_comment.as_bytes())? {
            delete_rule(&mut batch, family, &table, &name, &handle);
        }
    }
    if has_firewalld {
        for line in
            [interfaces(network, "remove"), ports("remove")].iter().flat_map(|change| permanent(change))
        {
            if let Err(error) = Command::of(&line).run() {
                tracing::warn!(%error, "firewalld keeps the exceptions for replicas");
            }
        }
    }
    Ok(batch)
}

fn delete_rule(batch: &mut Batch, family: Family, table: &str, chain: &str, handle: &[u8]) {
    batch.add("delete a rule from another firewall", kind(msg::DELRULE), 0, &header(family), |rule| {
        rule.text(attr::RULE_TABLE, table);
        rule.text(attr::RULE_CHAIN, chain);
        rule.bytes(attr::RULE_HANDLE, handle);
    });
}

/// Returns the handles of the rules of a chain that contain this comment.
fn rules_with_comment(
    socket: &mut Socket,
    family: Family,
    table: &str,
    name: &str,
    rule_comment: &[u8],
) -> Result<Vec<Vec<u8>>, Error> {
    socket.dump(
        "list the rules of another firewall",
        kind(msg::GETRULE),
        &header(family),
        |attributes| attributes.text(attr::RULE_TABLE, table),
        |handles: &mut Vec<Vec<u8>>, body| {
            let rule = body.get(4..).unwrap_or_default();
            let is_of_chain = find(rule, &[attr::RULE_CHAIN]).map(read_text).as_deref() == Some(name);
            if is_of_chain && contains(rule, rule_comment) {
                handles.extend(find(rule, &[attr::RULE_HANDLE]).map(<[u8]>::to_vec));
            }
        },
    )
}

/// Whether the table has a rule that mentions the packets that the network needs. Its verdict is the administrator's
/// decision and is not examined.
fn has_exception(
    socket: &mut Socket,
    family: Family,
    table: &str,
    chain: &str,
    refused: Refused,
    network: &str,
) -> Result<bool, Error> {
    // Matches an nf_tables attribute with the two bytes of the port, or the range of destination ports of an iptables
    // match, which has the byte order of this machine.
    let has_port = |rule: &[u8], port: u16| {
        let [high, low] = port.to_be_bytes();
        contains(rule, &[6, 0, 1, 0, high, low]) || contains(rule, &[port.to_ne_bytes(); 2].concat())
    };
    // Our own rules all mention the network, and each is for one base chain.
    let is_for_other_chain = |body: &[u8]| {
        let own_chain = find(body.get(4..).unwrap_or_default(), &[attr::RULE_CHAIN]).map(read_text);
        contains(body, rule_comment(network).as_bytes()) && own_chain.as_deref() != Some(chain)
    };
    let is_meant = |rule: &[u8]| match refused {
        // Earlier versions added fewer links to its zone.
        Refused::Forwarded if table == "firewalld" => contains(rule, format!("{network}-wg").as_bytes()),
        // The kernel stores interface names as plain text.
        Refused::Forwarded => contains(rule, network.as_bytes()),
        Refused::Overlay => has_port(rule, Overlay::PORT),
        // firewalld admits all packets of an interface in a trusted zone.
        Refused::Queries if table == "firewalld" => contains(rule, network.as_bytes()),
        Refused::Queries => has_port(rule, RESOLVER_PORT),
        Refused::Port(port) if table == "firewalld" => has_port(rule, port),
        // Rules for containers of other programs often mention the same ports.
        Refused::Port(port) => contains(rule, format!("{}\0", ports::comment(network, port)).as_bytes()),
    };
    socket.dump(
        "list the rules of another firewall",
        kind(msg::GETRULE),
        &header(family),
        |attributes| attributes.text(attr::RULE_TABLE, table),
        |found: &mut bool, body| *found |= is_meant(body) && !is_for_other_chain(body),
    )
}

fn contains(text: &[u8], part: &[u8]) -> bool {
    text.windows(part.len()).any(|window| window == part)
}

/// Whether the policy of a base chain, or its last rule, drops or rejects all remaining packets.
fn refuses_by_default(
    socket: &mut Socket,
    family: Family,
    table: &str,
    name: &str,
    base: Option<(u32, u32)>,
) -> Result<bool, Error> {
    const DROP: u32 = 0;
    if base.is_some_and(|(_, policy)| policy == DROP) {
        return Ok(true);
    }
    socket.dump(
        "list the rules of another firewall",
        kind(msg::GETRULE),
        &header(family),
        |attributes| {
            attributes.text(attr::RULE_TABLE, table);
            attributes.text(attr::RULE_CHAIN, name);
        },
        |refuses: &mut bool, body| {
            // Older kernels list the rules of all chains.
            let rule = body.get(4..).unwrap_or_default();
            if find(rule, &[attr::RULE_CHAIN]).map(read_text).as_deref() == Some(name) {
                *refuses = refuses_all(rule);
            }
        },
    )
}

/// Whether a rule drops or rejects packets without a condition.
fn refuses_all(rule: &[u8]) -> bool {
    const DROP: u32 = 0;
    let expressions = find(rule, &[attr::RULE_EXPRESSIONS]).unwrap_or_default();
    let mut refuses = false;
    for (_, expression) in attributes(expressions) {
        let name = find(expression, &[attr::EXPR_NAME]).map(read_text).unwrap_or_default();
        let verdict = [attr::EXPR_DATA, attr::IMMEDIATE_DATA, attr::DATA_VERDICT, attr::VERDICT_CODE];
        let target = find(expression, &[attr::EXPR_DATA, attr::TARGET_NAME]).map(read_text);
        match name.as_str() {
            "counter" | "log" => {}
            "reject" => refuses = true,
            "immediate" => {
                refuses = find(expression, &verdict).and_then(read_u32).map(u32::from_be_bytes) == Some(DROP);
            }
            // An iptables target.
            "target" => refuses = target.is_some_and(|target| ["REJECT", "DROP"].contains(&target.as_str())),
            _ => return false,
        }
    }
    refuses
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_are_those_of_the_firewalls_tool() {
        let remedy = |family, table: &str, name: &str, refused| {
            let chain = BlockingChain { family, table: table.into(), name: name.into(), refused };
            chain.remedy("wharf").iter().map(ToString::to_string).collect::<Vec<_>>()
        };
        assert_eq!(
            remedy(Family::Ipv4, "filter", "FORWARD", Refused::Forwarded),
            ["-i", "-o"].map(|link| {
                format!(
                    "iptables -w 5 -I FORWARD {link} wharf+ -m comment --comment managed-by-wharf -j ACCEPT"
                )
            })
        );
        assert_eq!(
            remedy(Family::Ipv6, "filter", "FORWARD", Refused::Forwarded)[0],
            "ip6tables -w 5 -I FORWARD -i wharf+ -m comment --comment managed-by-wharf -j ACCEPT"
        );
        assert_eq!(
            remedy(Family::Ipv6, "mine", "forward", Refused::Forwarded)[0],
            "nft insert rule ip6 mine forward iifname '\"wharf*\"' accept comment '\"managed-by-wharf\"'"
        );
        assert_eq!(
            remedy(Family::Ipv4, "filter", "INPUT", Refused::Overlay)[0],
            "iptables -w 5 -I INPUT -p udp --dport 7480 -m comment --comment managed-by-wharf -j ACCEPT"
        );
        assert_eq!(
            remedy(Family::Ipv4, "filter", "INPUT", Refused::Queries)[0],
            "iptables -w 5 -I INPUT -i wharf0 -p udp --dport 7453 -m comment --comment managed-by-wharf -j ACCEPT"
        );
        assert_eq!(
            remedy(Family::Inet, "firewalld", "filter_FORWARD", Refused::Forwarded)[1],
            "firewall-cmd --quiet --permanent --zone=trusted --add-interface=wharf0 --add-interface=wharf-vxlan --add-interface=wharf-wg"
        );
        assert_eq!(
            remedy(Family::Inet, "mine", "forward", Refused::Forwarded)[0],
            "nft insert rule inet mine forward iifname '\"wharf*\"' accept comment '\"managed-by-wharf\"'"
        );
    }
}
