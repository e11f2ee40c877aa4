//! `wharf cluster upgrade`: replaces the binary of one host after the other.
//!
//! Upgraded servers hold the feature level, so every host can return to its previous binary. When all hosts are healthy,
//! they delete that binary. Only then do the servers release the level, which rises once all agents have the new one too.

use std::{collections::BTreeSet, time::Duration};

use client::{
    overview,
    query::{self, StatusQuery},
};
use dial::ssh;
use host_planner::{
    members::Members,
    steps::{Daemon, Step},
    upgrade::{Examined, is_older, obstacles, rank},
};
use model::{ClusterId, Desired, FeatureLevel, Subject};

use super::{
    approve, as_cause,
    cluster::Cluster,
    remote::{Opener, Remote},
};
use crate::{
    args::{self, Global, hosts::Upgrade},
    contexts::{self, Contexts},
    exit::{Code, Failure, OrFail as _},
    output::say,
    verbs::administration::{backup, ui},
};

/// The time for which a host has to be healthy, with the same processes.
const STEADY: Duration = Duration::from_secs(6);
const DASHBOARD_TIMEOUT: Duration = Duration::from_secs(300);

pub async fn run(global: &Global, args: Upgrade) -> Result<Code, Failure> {
    let mut cluster = match Cluster::selected(global).await {
        Ok(cluster) => Cluster { client: cluster.client.without_level_check(), ..cluster },
        Err(failure) if failure.error().is_denied || !revert_servers(global, &args).await? => {
            return Err(failure);
        }
        Err(failure) => {
            return Err(failure.help("the servers have their previous binary again; see `wharf status`"));
        }
    };
    let (mut hosts, failures) = open(&cluster, &args).await?;
    client::nodes::wait_until_known(&cluster.client).await?;
    let members = cluster.members().await?;
    hosts.retain(|host| args.hosts.contains(&host.destination) || members.name_of(&host.facts).is_some());
    hosts.sort_by_key(|host| rank(&host.facts, &members));

    let mut obstacles = find_obstacles(&hosts, &members, &args).await;
    let is_blocked = !obstacles.is_empty();
    obstacles.splice(..0, failures.into_iter().map(|(_, reason)| reason).filter(|_| is_blocked));
    let lines = hosts.iter().map(|Remote { destination, facts, .. }| {
        let present = members.node_of(facts).map_or("another version", |it| &it.version);
        let verb = if facts.is_current { "has".to_owned() } else { format!("changes from {present} to") };
        format!("  {} ({destination}) {verb} {}", members.name_of(facts).unwrap_or_default(), facts.version)
    });
    if !approve(
        &Vec::from_iter([format!("upgrade {}", cluster.title(&members))].into_iter().chain(lines)),
        obstacles,
        &args.options,
    )? {
        return Ok(Code::Done);
    }

    remember(&cluster, &hosts).await?;
    if hosts.iter().any(|host| !host.facts.is_current) {
        back_up(&cluster, &members).await?;
    }
    for host in hosts
        .iter_mut()
        .filter(|host| !host.facts.is_current || host.facts.upgraded_at == Some(members.level))
    {
        upgrade(&cluster, host, &members).await?;
    }
    finish(&cluster, &hosts).await?;
    ui::publish::upgrade(&mut cluster.client, DASHBOARD_TIMEOUT).await
}

/// Examines the named hosts, and then the other members at one of their destinations after the other.
async fn open(cluster: &Cluster, args: &Upgrade) -> Result<(Vec<Remote>, Vec<(String, String)>), Failure> {
    let (members, mut opener) = (cluster.members().await?, Opener::new(&args.options.from));
    opener.open(&args.hosts).await;
    for choice in 0..2 {
        let is_open =
            |name: &&str| opener.hosts.iter().any(|host| members.name_of(&host.facts) == Some(name));
        let mut destinations = Vec::new();
        for name in members.names().filter(|name| !is_open(name)) {
            destinations.extend(cluster.destinations(&members.named(name))?.into_iter().nth(choice));
        }
        opener.open(&destinations).await;
    }
    Ok((opener.hosts, opener.failures))
}

/// Asks the installed programs for their versions, and returns the reasons against the upgrade.
async fn find_obstacles(hosts: &[Remote], members: &Members, args: &Upgrade) -> Vec<String> {
    let (mut examined, mut downgrades) = (Vec::new(), Vec::new());
    for host @ Remote { destination, facts, .. } in hosts {
        let installed = if facts.is_current { Some(facts.clone()) } else { host.installed_facts().await };
        if let Some(installed) = &installed
            && is_older(facts, installed)
            && !args.downgrade
        {
            downgrades.push(format!(
                "{destination}: {} is older than its {}; update wharf on this machine, or add --downgrade",
                facts.version, installed.version
            ));
        }
        examined.push(Examined { destination, facts, installed_level: installed.map(|it| it.level) });
    }
    [obstacles(&examined, members), downgrades].concat()
}

async fn remember(cluster: &Cluster, hosts: &[Remote]) -> Result<(), Failure> {
    let members = cluster.members().await?;
    for host in hosts {
        cluster.remember(host, &members).await?;
    }
    Ok(())
}

/// Takes back an interrupted upgrade that may have cost the quorum. Returns whether there was one.
async fn revert_servers(global: &Global, args: &Upgrade) -> Result<bool, Failure> {
    let mut opener = Opener::new(&args.options.from);
    if let Some(name) = global.selected_context()? {
        let contexts = Contexts::read()?;
        let context = contexts.get(&name)?;
        opener.open(&Vec::from_iter(context.hosts.values().cloned())).await;
        // A colleague's context has only the addresses of the servers.
        let addresses = context.remote_cluster(&name)?.addresses;
        let of_servers = addresses.iter().filter_map(|address| ssh::parse(address));
        opener.open(&Vec::from_iter(of_servers.map(|(destination, _)| destination.to_owned()))).await;
    }
    opener.open(&args.hosts).await;
    let mut hosts = opener.hosts;
    hosts.retain(|Remote { facts, .. }| {
        facts.server.is_some() && facts.upgraded_at.is_some_and(|at| facts.holds_level || at == facts.level)
    });
    let plan = hosts
        .iter()
        .map(|host| format!("the cluster does not answer: give {} its previous binary", host.destination));
    if hosts.is_empty() || !approve(&Vec::from_iter(plan), Vec::new(), &args.options)? {
        return Ok(false);
    }
    for host in &hosts {
        let daemons = [Daemon::Server].into_iter().chain(host.facts.agent.map(|_| Daemon::Agent)).collect();
        host.execute(Step::Revert { daemons }).await?;
    }
    Ok(true)
}

async fn back_up(cluster: &Cluster, members: &Members) -> Result<(), Failure> {
    let folder = contexts::path()?.with_file_name("backups");
    std::fs::create_dir_all(&folder).or_cannot("create", &folder)?;
    let file = folder.join(format!(
        "{}-{}-level-{}",
        ClusterId(members.cluster),
        jiff::Timestamp::now().strftime("%Y%m%dT%H%M%S"),
        members.level
    ));
    let key = args::BackupKey { backup_key: None, backup_passphrase_file: None };
    backup::run(&mut cluster.client.cluster(), args::Backup { file, key }).await.map(drop)
}

async fn upgrade(cluster: &Cluster, host: &mut Remote, members: &Members) -> Result<(), Failure> {
    let (name, daemons) = (members.name_of(&host.facts).unwrap_or_default(), members.daemons_of(&host.facts));
    wait_for_other_servers(cluster, host).await?;
    // Only the previous binary shows whether an interrupted upgrade has caused these symptoms.
    if host.facts.upgraded_at == Some(members.level) && !symptoms(cluster, name).await?.is_empty() {
        host.execute(Step::Revert { daemons: daemons.clone() }).await?;
        cluster.wait(2 * STEADY, async |now| Ok(now.fault_of(&host.facts))).await?;
    }
    let before = symptoms(cluster, name).await?;
    say(format_args!("upgrading {name}"));

    host.execute(Step::Upgrade {
        program: host.program.clone().into(),
        daemons: daemons.clone(),
        level: members.level,
    })
    .await?;
    let checked = cluster.wait(STEADY, async |now| {
        let processes = |host: &Remote| {
            [
                now.server_of(&host.facts).and(host.facts.server),
                now.node_of(&host.facts).and(host.facts.agent),
            ]
        };
        let earlier = processes(host);
        host.examine().await?;
        if processes(host) != earlier || earlier.iter().flatten().any(|it| it.pid.is_none()) {
            return Ok(Some("a daemon ends again and again".to_owned()));
        } else if !host.facts.is_current
            || now.node_of(&host.facts).is_some_and(|it| it.version != host.facts.version)
        {
            return Ok(Some("a daemon does not run the new binary".to_owned()));
        }
        Ok(now.fault_of(&host.facts).or(symptoms(cluster, name).await?.difference(&before).next().cloned()))
    });
    let Err(fault) = checked.await else { return Ok(()) };
    // Servers that were upgraded by hand do not hold the level, and would refuse the previous binary now.
    if cluster.members().await.is_ok_and(|now| now.level > members.level) {
        let message = format!(
            "{name} did not become healthy, and keeps the new binary, because the cluster already uses its version"
        );
        return Err(Failure::new(message).because(as_cause(&fault)));
    }
    host.execute(Step::Revert { daemons }).await.map_err(|failure| failure.because(as_cause(&fault)))?;
    Err(Failure::new(format!("{name} did not become healthy, and has its previous binary again"))
        .because(as_cause(&fault)))
}

/// A restart beside another failed server could cost the quorum.
async fn wait_for_other_servers(cluster: &Cluster, host: &Remote) -> Result<(), Failure> {
    let others = async |now: &Members| {
        let failed = now
            .servers
            .iter()
            .find(|server| !server.is_healthy && host.facts.server.is_none_or(|it| it.id != server.id));
        Ok(failed.map(|server| format!("server {} does not work, so the upgrade stops", server.name)))
    };
    cluster.wait(Duration::ZERO, others).await
}

/// Describes what does not work on a node.
async fn symptoms(cluster: &Cluster, node: &str) -> Result<BTreeSet<String>, Failure> {
    let client = &mut cluster.client.clone();
    let services = query::status(client, StatusQuery::all()).await?.services;
    let there = services.iter().flat_map(|it| it.in_slots()).filter(|it| it.node.as_deref() == Some(node));
    let unready = there
        .filter(|it| it.replica.desired == Desired::Running && it.replica.run.is_none() && !it.is_ready());
    let problems = overview::problems(client, None).await?.problems;
    let of_proxy =
        problems.iter().find(|it| matches!(&it.subject, Subject::Proxy(Some(name)) if name.as_str() == node));
    let unready = unready.map(|it| format!("a replica of {} is not ready", it.replica.service));
    Ok(unready.chain(of_proxy.map(|_| "its proxy fails".to_owned())).collect())
}

async fn finish(cluster: &Cluster, hosts: &[Remote]) -> Result<(), Failure> {
    let any_fault = async |now: &Members| Ok(hosts.iter().find_map(|host| now.fault_of(&host.facts)));
    cluster.wait(Duration::ZERO, &any_fault).await?;
    for host in hosts {
        host.execute(Step::Confirm).await?;
    }
    for host in hosts {
        if host.facts.holds_level {
            host.execute(Step::ReleaseLevel).await?;
            cluster.wait(STEADY / 3, &any_fault).await?;
        }
        host.execute(Step::DeleteUploads).await?;
    }
    let level = hosts.iter().map(|host| FeatureLevel(host.facts.level)).min().unwrap_or_default();
    let stays_lower = async |now: &Members| {
        let in_use = FeatureLevel(now.level);
        Ok((in_use < level).then(|| {
            format!("the cluster stays at {in_use}: not all servers and agents have reported {level}")
        }))
    };
    cluster.wait(Duration::ZERO, stays_lower).await?;
    say(format_args!("all hosts are upgraded and healthy, at {level}"));
    Ok(())
}
