//! `wharf host ls`: the nodes and servers as hosts, with their SSH destinations.

use std::collections::BTreeSet;

use client::display::or_dash;
use serde::Serialize;

use super::cluster::Cluster;
use crate::{
    args::{Global, ListOptions},
    exit::{Code, Failure},
};

#[derive(Serialize)]
struct ListedHost<'a> {
    name: &'a str,
    /// `ready`, `unknown` or `down`. `None` for a host that is only a server.
    node: Option<&'static str>,
    /// `ready` or `down`. `None` for a host that is only a node.
    server: Option<&'static str>,
    version: Option<&'a str>,
    ssh: Option<String>,
}

pub(super) async fn run(global: &Global, options: &ListOptions) -> Result<Code, Failure> {
    let cluster = Cluster::to_read(global).await?;
    let members = cluster.members().await?;
    let mut hosts = Vec::new();
    for name in BTreeSet::from_iter(members.names()) {
        let member = members.named(name);
        hosts.push(ListedHost {
            name,
            node: member.node.map(|node| node.readiness.as_str()),
            server: member.server.map(|server| if server.is_healthy { "ready" } else { "down" }),
            version: member.node.map(|it| it.version.as_str()),
            ssh: cluster.destinations(&member)?.into_iter().next(),
        });
    }
    let row = |host: &ListedHost<'_>| {
        let cells = [Some(host.name), host.node, host.server, host.version, host.ssh.as_deref()];
        cells.map(|cell| or_dash(cell.map(str::to_owned))).into()
    };
    options.print(options.list(hosts, &["NAME", "NODE", "SERVER", "VERSION", "SSH"], row)?)?;
    Ok(Code::Done)
}
