//! The short form of ports: `[[ADDRESS:]PUBLISHED:]TARGET[/PROTOCOL]`, where both ports can be ranges.

use std::{net::IpAddr, ops::RangeInclusive};

use super::context::Context;
use crate::{Node, Value};

const FORMS: &str = "write it like `80`, `8080:80`, `127.0.0.1:8080:80` or `5000-5010:5000-5010/udp`";

/// Replaces each item of a list by one map for each of its target ports.
pub(super) fn expand(ports: &mut Node, context: &mut Context<'_>) {
    let mut expanded = Vec::new();
    for item in ports.items() {
        match item.text().map(Short::parse) {
            _ if context.is_unresolved(item) => expanded.push(item.clone()),
            Some(Ok(short)) => {
                let ports = short.targets.clone().map(|target| short.long(target, item));
                expanded.extend(ports.map_while(|port| context.spend(port.size(), &item.at).map(|()| port)));
            }
            Some(Err(reason)) => context.error(&item.at, reason, FORMS),
            None if item.get("target").is_some() => {
                let mut port = item.clone();
                port.retain(|key, node| key == "target" || !(node.is_null() || node.text() == Some("")));
                port.set_default("protocol", "tcp");
                expanded.push(port);
            }
            None => context.error(&item.at, "this port has no `target`", FORMS),
        }
    }
    ports.value = Value::List(expanded);
}

struct Short<'a> {
    address: Option<&'a str>,
    published: Option<RangeInclusive<u16>>,
    targets: RangeInclusive<u16>,
    protocol: String,
}

impl Short<'_> {
    fn parse(text: &str) -> Result<Short<'_>, &'static str> {
        let mut parts = text.rsplitn(3, ':');
        let [target, published, address] = [(); 3].map(|()| parts.next().filter(|part| !part.is_empty()));
        let target = target.ok_or("the port of the container is missing")?;
        let (target, protocol) = target.split_once('/').unwrap_or((target, ""));
        let protocol = if protocol.is_empty() { "tcp".to_owned() } else { protocol.to_ascii_lowercase() };
        if !["tcp", "udp", "sctp"].contains(&protocol.as_str()) {
            return Err("the protocol of this port is not `tcp`, `udp` or `sctp`");
        }
        let address =
            address.map(|it| it.strip_prefix('[').and_then(|it| it.strip_suffix(']')).unwrap_or(it));
        if address.is_some_and(|address| address.parse::<IpAddr>().is_err()) {
            return Err("the text before the two ports is not an IP address");
        }
        let targets = range(target).filter(|targets| *targets.start() > 0);
        let targets =
            targets.ok_or("the port of the container is not a number from 1 to 65535, or a range of them")?;
        let published = published
            .map(|it| range(it).ok_or("the published port is not a number up to 65535, or a range of them"));
        let published = published.transpose()?;
        if published.as_ref().is_some_and(|published| targets.len() > 1 && published.len() != targets.len()) {
            return Err("the published ports are not as many as the ports of the container");
        }
        Ok(Short { address, published, targets, protocol })
    }

    fn long(&self, target: u16, item: &Node) -> Node {
        let published = self.published.as_ref().map(|ports| match ports.len() == self.targets.len() {
            true => (ports.start() + (target - self.targets.start())).to_string(),
            // Docker chooses one of them.
            false => format!("{}-{}", ports.start(), ports.end()),
        });
        let entries = [
            ("host_ip", self.address.map(str::to_owned)),
            ("published", published),
            ("target", Some(target.to_string())),
            ("protocol", Some(self.protocol.clone())),
        ];
        item.map(entries.into_iter().filter_map(|(key, text)| Some((key, item.part(text?)))))
    }
}

fn range(text: &str) -> Option<RangeInclusive<u16>> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    Some(first.parse().ok()?..=last.parse().ok()?).filter(|range| !range.is_empty())
}
