//! `wharf host rm`: empties a host, removes it from the cluster, and uninstalls wharf.

use std::time::Duration;

use client::{ConnectionTarget, volumes};
use dial::ssh;
use proto::v1;

use super::{
    approve,
    cluster::{Cluster, Members, Server, known_hosts},
    remote::Remote,
    steps::Step,
};
use crate::{
    args::{self, Global, hosts::Options},
    exit::{Code, Failure},
    output::say,
    verbs::node,
};

const DRAIN_TIMEOUT: Duration = Duration::from_secs(900);

pub(super) async fn run(global: &Global, named: &str, options: &Options) -> Result<Code, Failure> {
    let mut cluster = Cluster::selected(global).await?;
    let (members, known) = (cluster.members().await?, known_hosts(&cluster.context)?);
    let help = "name the host as for ssh. If it is lost, use `wharf backup recover-host`, or `wharf node rm` and `wharf cluster remove`";
    let host = Remote::open_installed(known.get(named).map_or(named, String::as_str), &options.from)
        .await
        .map_err(|it| it.help(help))?;
    let (node, server) = (members.node_of(&host.facts), members.server_of(&host.facts));
    let name = members.name_of(&host.facts).unwrap_or(named);
    let aliases = [Some(host.destination.as_str()), known.get(name).map(String::as_str)];

    let mut obstacles = Vec::from_iter(members.refuse_foreign(&host));
    let has_joined = host.facts.clusters().next().is_some();
    if !has_joined
        && (members.names().any(|it| it == name) || !known.values().any(|it| *it == host.destination))
    {
        obstacles.push(format!("{} is not a host of this cluster; {help}", host.destination));
    }
    obstacles.extend(server.and_then(|server| quorum_obstacle(&members, server)));
    let stays = |address: &String| {
        ssh::parse(address).is_none_or(|(destination, _)| !aliases.contains(&Some(destination)))
    };
    if matches!(global.connection_target().await?, ConnectionTarget::Remote(it) if !it.addresses.iter().any(stays))
    {
        obstacles.push(
            "your context knows only this server; first run `wharf host add` with another one".to_owned(),
        );
    }
    if let Some(found) = node {
        obstacles.extend(data_obstacles(&mut cluster, name, found.node.info.id).await?);
    }
    let plan = format!(
        "drain {name} ({}), remove it from {}, and uninstall wharf there",
        host.destination,
        cluster.title(&members)
    );
    if !approve(&[plan], obstacles, options)? {
        return Ok(Code::Done);
    }

    cluster.remember(&host, &members)?;
    if node.is_some() {
        let nodes = vec![name.to_owned()];
        let drain =
            args::Drain { nodes: nodes.clone(), wait: true, timeout: DRAIN_TIMEOUT, ..Default::default() };
        let code = node::drain(&mut cluster.client, drain).await?;
        if code != Code::Done {
            return Ok(code);
        }
        node::run(&mut cluster.client, args::Node::Rm { nodes, force: false, ignore_not_found: true })
            .await?;
    }
    if let Some(server) = server {
        let request = v1::SetMemberPartRequest { id: server.id, part: v1::MemberPart::Removed.into() };
        cluster.client.learn_servers().await?;
        cluster.client.cluster().set_member_part(request).await?;
        cluster
            .wait(Duration::ZERO, async |now| {
                Ok(now.server_of(&host.facts).map(|it| format!("server {} does not leave", it.name)))
            })
            .await?;
    }
    if has_joined && host.ask(Step::Erase).await? {
        say("earlier copies of volumes stay in /var/lib/wharf/agent/volumes on the host");
    }
    cluster.edit_context(|context| {
        context.hosts.retain(|_, destination| !aliases.contains(&Some(destination)));
        context.addresses.retain(stays);
    })?;
    say(format_args!("{name} is removed; take its address out of your DNS records"));
    if server.is_some() && members.servers.len() == 3 {
        say(
            "two servers do not tolerate the loss of one; `wharf host add` with a new host or a present node adds a third",
        );
    }
    Ok(Code::Done)
}

fn quorum_obstacle(members: &Members, leaving: &Server) -> Option<String> {
    let staying = || members.servers.iter().filter(|server| server.votes && server.id != leaving.id);
    match (staying().count(), staying().filter(|server| server.is_healthy).count()) {
        (0, _) => Some(format!(
            "{} is the only server; add another with `wharf host add --servers 2 HOST`, or end the cluster with `wharf host \
             uninstall` on each host",
            leaving.name
        )),
        (all, working) if working <= all / 2 => Some(format!(
            "the cluster would lose its quorum: {working} of the other {all} servers work; repair them first"
        )),
        _ => None,
    }
}

async fn data_obstacles(
    cluster: &mut Cluster,
    node: &str,
    id: model::NodeId,
) -> Result<Vec<String>, Failure> {
    let all = volumes::list(&mut cluster.client, None).await?;
    // Servers below level 22 make no forecast. All volumes then count as staying.
    let forecast = cluster.client.forecast_drain(v1::ForecastDrainRequest { node: id.0 }).await;
    let fates = forecast.map(|answer| answer.into_inner().volumes).unwrap_or_default();
    let there = all.volumes.iter().filter(|it| it.node == node).map(|it| it.volume.key.to_string());
    let staying = there.filter(|key| !fates.iter().any(|it| it.moves && it.name == *key));
    let unknown = all
        .unknown
        .iter()
        .filter(|it| it.node == node)
        .map(|it| format!("{node} has a copy of {}: {}", it.volume, it.advice()));
    Ok(staying
        .map(|key| format!("{node} has the volume {key}; move it with `wharf volume move {key} --wait`"))
        .chain(unknown)
        .collect())
}
