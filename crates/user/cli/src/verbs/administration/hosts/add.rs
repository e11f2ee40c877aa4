//! `wharf host add`: creates or extends a cluster.
//!
//! | the host                       | its place in the cluster | result                                |
//! |--------------------------------|--------------------------|---------------------------------------|
//! | has not joined                 | none                     | joins                                 |
//! | has not joined                 | is down                  | replaces that, with its name and labels |
//! | has joined, wholly or in part  | exists                   | gets the missing program and daemons  |
//! | has joined                     | was removed              | joins again, and keeps its volumes    |

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use client::{ConnectionTarget, overview, text::shell_word};
use dial::ssh;
use model::{ClusterId, Name, NodeReadiness};
use proto::v1::{
    self,
    change_node_request::{Change, Label, Reserve},
};

use super::{
    approve,
    cluster::{Cluster, Member, Members, moved_address},
    departure,
    plan::{self, Part, Plan},
    ports::{Reach, SERVER},
    preparation::{self, Preparation},
    remote::{Opener, Remote},
    steps::{Daemon, Step},
};
use crate::{
    args::{Global, SelectedCluster, hosts::Add},
    connect,
    contexts::{Context, Contexts},
    exit::{Code, Failure},
    output::{say, warn_of},
};

/// The most present hosts that are examined in search of further servers.
const MAX_CANDIDATES: usize = 8;
const TOKEN_LIFETIME_MS: u64 = 600_000;

/// The cluster before the command, and the hosts that it has examined.
struct Situation {
    cluster: Option<Cluster>,
    members: Members,
    hosts: Vec<Remote>,
    /// The names that the user has chosen, or that hosts inherit, by their destinations.
    names: BTreeMap<String, String>,
    obstacles: Vec<String>,
}

pub(super) async fn run(global: &Global, args: Add) -> Result<Code, Failure> {
    let Some(mut now) = Situation::examine(global, &args).await? else { return Ok(Code::Done) };
    let context = context_name(&args)?;
    if let Some(host) = now.hosts.iter().find(|host| now.cluster.is_none() && host.facts.server.is_some())
        && !is_known(host)?
    {
        let id = ClusterId(host.facts.clusters().next().unwrap_or_default());
        let line = format!(
            "{} has a server of cluster {id}: create the context {context} for that cluster",
            host.destination
        );
        if !approve(&[line], Vec::new(), &args.options)? {
            return Ok(Code::Done);
        }
        now.members = now.cluster.insert(create_context(&context, host).await?).members().await?;
    }
    let staying = now.replace_lost_hosts().await?;
    let working = staying.names().filter(|name| !staying.named(name).is_lost());
    let examined = now.hosts.iter().map(|host| staying.name_of(&host.facts).unwrap_or(&host.destination));
    let count = BTreeSet::from_iter(working.chain(examined)).len();
    let usual = now.members.servers.len().max(if count < 3 { 1 } else { 3 });
    let servers = args.servers.map_or(usual, usize::from);

    let mut reach = now.test_ports(&staying).await?;
    let preparations = preparation::plan(&now.hosts, &staying, &reach, servers).await;
    let is_prepared = !preparations.is_empty();
    if is_prepared {
        if !now.prepare(preparations, &staying, &args).await? {
            return Ok(Code::Done);
        }
        reach = now.test_ports(&staying).await?;
    }

    let plan = Plan::new(&now.hosts, &staying, &reach, &now.names, servers);
    warn_of(&plan.warnings);
    if now.cluster.is_some() && args.replica_range.is_some() {
        warn_of(&[
            "the cluster exists, so only `wharf cluster settings` changes its --replica-range".to_owned()
        ]);
    }
    let title = match &now.cluster {
        Some(cluster) => format!("extend {}", cluster.title(&now.members)),
        None => format!("create a cluster, and the context {context}"),
    };
    let mut lines = vec![title];
    for (host, part) in now.hosts.iter().zip(&plan.parts) {
        lines.push(describe(host, part, &now.members));
        let moved =
            moved_address(host, &now.members).await.filter(|_| args.hosts.contains(&host.destination));
        lines.extend(moved.map(|address| format!("    all users reach it at {address} from now on")));
    }
    let mut obstacles = std::mem::take(&mut now.obstacles);
    obstacles.extend(plan.obstacles.into_iter().filter(|_| !now.hosts.is_empty()));
    if is_prepared && !obstacles.is_empty() {
        let failure = Failure::new("the hosts are prepared, but the cluster is unchanged");
        return Err(obstacles.into_iter().fold(failure, Failure::because));
    }
    if approve(&lines, obstacles, &args.options)? {
        now.execute(plan.parts, &context, &args).await?;
    }
    Ok(Code::Done)
}

impl Situation {
    /// Returns `None` if a dry run cannot get further than the return of uninstalled servers.
    async fn examine(global: &Global, args: &Add) -> Result<Option<Situation>, Failure> {
        let names =
            BTreeMap::from_iter(args.hosts.iter().cloned().zip(args.names.iter().map(Name::to_string)));
        let distinct = BTreeSet::from_iter(names.values()).len();
        if !args.names.is_empty() && [args.names.len(), distinct] != [args.hosts.len(); 2] {
            let failure = Failure::new("--name needs a different name for each host, in their order");
            return Err(failure.help("for example: wharf host add root@a root@b --name web-1,web-2"));
        }
        let mut found = existing(global, args).await;
        let mut opener = Opener::new(&args.options.from);
        if found.as_ref().err().is_none_or(|failure| !failure.error().is_denied) {
            opener.open(&args.hosts).await;
        }
        let uninstalled = uninstalled_servers(&mut opener.hosts, &found, global, args)?;
        if !uninstalled.is_empty() {
            if !reinstall(uninstalled, args).await? {
                return Ok(None);
            }
            found = existing(global, args).await;
        }
        if found.is_err() {
            for host in &opener.hosts {
                host.execute(Step::DeleteUploads).await.ok();
            }
        }
        let cluster = found?;
        let obstacles = opener.failures.drain(..).map(|(_, reason)| reason).collect();
        let mut members = Members::default();
        if let Some(cluster) = &cluster {
            let has_new = opener.hosts.iter().any(|host| host.facts.is_unused);
            members = if has_new { cluster.settled_members().await? } else { cluster.members().await? };
            // The servers take part in the tests of ports, and other hosts can become servers themselves.
            let needs_servers = members.servers.len() < args.servers.unwrap_or(3).into();
            let nodes = members.nodes.iter().map(|node| node.name()).take(if needs_servers {
                MAX_CANDIDATES
            } else {
                1
            });
            for name in BTreeSet::from_iter(members.servers.iter().map(|it| it.name.as_str()).chain(nodes)) {
                let member = members.named(name);
                for destination in cluster.destinations(&member)? {
                    if !member.is_lost()
                        && opener.hosts.iter().all(|it| members.name_of(&it.facts) != Some(name))
                    {
                        opener.open(&[destination]).await;
                    }
                }
            }
        }
        let mut hosts = opener.hosts;
        hosts.retain(|host| args.hosts.contains(&host.destination) || members.node_of(&host.facts).is_some());
        Ok(Some(Situation { cluster, members, hosts, names, obstacles }))
    }

    /// Gives new hosts the names of the lost ones that they replace. Returns the members without those.
    async fn replace_lost_hosts(&mut self) -> Result<Members, Failure> {
        let (members, mut staying) = (&self.members, self.members.clone());
        let Some(cluster) = &self.cluster else { return Ok(staying) };
        for Remote { destination, facts, .. } in self.hosts.iter().filter(|host| host.facts.is_unused) {
            // Other providers use the same private addresses, and other hosts the same names.
            let has_address =
                |node: &client::status::NodeView| facts.addresses.contains(&node.node.info.address);
            let is_same = members.named(&facts.name).node.is_some_and(has_address);
            let former =
                cluster.meant_by(members, destination).await?.or(is_same.then(|| facts.name.clone()));
            // An interrupted command may have removed the lost host already.
            let mut own = cluster.own_hosts()?.into_iter().filter(|(_, it)| it == destination);
            let chosen = self.names.get(destination).cloned();
            let Some(name) = chosen.clone().or(former).or(own.next().map(|(name, _)| name)) else { continue };
            let member = members.named(&name);
            if member.is_lost() {
                self.obstacles.extend(departure::obstacles(cluster, members, &member).await?);
                staying.nodes.retain(|node| node.name() != name);
                staying.servers.retain(|server| server.name != name);
                if self.names.values().all(|taken| *taken != name) {
                    self.names.insert(destination.clone(), name);
                }
            } else if chosen.is_none() {
                self.obstacles.push(format!(
                    "{destination} was {name}, which does not count as lost yet; try again in a minute, or choose a --name"
                ));
            }
        }
        Ok(staying)
    }

    /// Shows the preparations, and returns whether they were made.
    async fn prepare(
        &mut self,
        preparations: Vec<Preparation>,
        members: &Members,
        args: &Add,
    ) -> Result<bool, Failure> {
        let title = "prepare the hosts; the plan for the cluster follows after that".to_owned();
        let lines = Vec::from_iter([title].into_iter().chain(preparations.iter().map(|it| it.text.clone())));
        let of_hosts = self.hosts.iter().flat_map(|host| plan::host_obstacles(host, members, &self.names));
        if !approve(&lines, self.obstacles.iter().cloned().chain(of_hosts).collect(), &args.options)? {
            return Ok(false);
        }
        for Preparation { host, step, .. } in preparations {
            self.hosts[host].execute(step).await?;
            self.hosts[host].examine().await?;
        }
        Ok(true)
    }

    async fn test_ports(&self, members: &Members) -> Result<Reach, Failure> {
        let mut addresses = Vec::from_iter(members.servers.iter().flat_map(|it| it.addresses.clone()));
        for host in self.hosts.iter().filter(|host| members.server_of(&host.facts).is_some()) {
            let name = host.host_name().await;
            addresses.extend(name.map(|name| format!("{name}:{}", SERVER.0)));
        }
        Reach::test(&self.hosts, addresses).await
    }

    async fn execute(self, parts: Vec<Part>, context: &str, args: &Add) -> Result<(), Failure> {
        let Situation { mut cluster, members: before, hosts, .. } = self;
        let mut parts = Vec::from_iter(hosts.into_iter().zip(parts));
        parts.sort_by_key(|(_, part)| !part.is_server);
        for (host, part) in &mut parts {
            let is_named = args.hosts.contains(&host.destination);
            if !is_named && part.is_server == before.server_of(&host.facts).is_some() {
                host.execute(Step::DeleteUploads).await?;
                continue;
            }
            // Members change their programs only in upgrades.
            if before.name_of(&host.facts).is_none() && host.facts.server.is_none()
                || host.facts.is_uninstalled
            {
                host.execute(Step::Install { program: host.program.clone().into() }).await?;
            }
            let cluster = match &cluster {
                Some(cluster) => cluster,
                None => {
                    let replica_range = args.replica_range.map(|it| it.range().to_string());
                    let (name, advertise) = (part.name.clone(), part.advertise.clone());
                    host.execute(Step::Found { replica_range, name, advertise }).await?;
                    host.examine().await?;
                    cluster.insert(create_context(context, host).await?)
                }
            };
            let replaced = replaced_by(host, part, &before);
            if let Some(lost) = &replaced {
                cluster.assign(lost, &host.destination)?;
                departure::remove(cluster, lost).await?;
            }
            for daemon in part.is_server.then_some(Daemon::Server).into_iter().chain([Daemon::Agent]) {
                join(cluster, host, part, daemon).await?;
            }
            let members = cluster.members().await?;
            cluster.remember(host, &members).await?;
            let moved = moved_address(host, &members).await.filter(|_| is_named);
            if let Some((node, address)) = members.node_of(&host.facts).zip(moved) {
                cluster.store_address(node, address).await?;
            }
            if let Some((old, new)) = replaced.and_then(|it| it.node).zip(members.node_of(&host.facts)) {
                copy_labels(cluster, &old.node, new.node.info.id).await?;
            }
            host.execute(Step::DeleteUploads).await?;
            say(format_args!("{} is ready", part.name));
        }
        name_next_steps(cluster.expect("there is a host"), &parts).await
    }
}

/// Returns the hosts whose servers must return first, because the cluster may have no quorum without them.
fn uninstalled_servers<'a>(
    hosts: &'a mut [Remote],
    cluster: &Result<Option<Cluster>, Failure>,
    global: &Global,
    args: &Add,
) -> Result<Vec<&'a mut Remote>, Failure> {
    let mut uninstalled = Vec::new();
    for host in hosts.iter_mut().filter(|host| host.facts.is_uninstalled) {
        let Some(server) = host.facts.server else { continue };
        let is_needed = match cluster {
            Ok(Some(_)) => false,
            Ok(None) => !is_known(host)?,
            Err(_) => selected_id(global, args)? == Some(ClusterId(server.cluster)),
        };
        uninstalled.extend(is_needed.then_some(host));
    }
    Ok(uninstalled)
}

/// Returns the cluster of the context that the command extends, without asking a server.
fn selected_id(global: &Global, args: &Add) -> Result<Option<ClusterId>, Failure> {
    let name = match &args.new {
        Some(name) => Some(name.to_string()),
        None => global.selected_context()?,
    };
    let Some(name) = name else { return Ok(None) };
    Ok(Some(Contexts::read()?.get(&name)?.remote_cluster(&name)?.token.token.cluster))
}

/// Shows the return of uninstalled servers, and returns whether it was made.
async fn reinstall(hosts: Vec<&mut Remote>, args: &Add) -> Result<bool, Failure> {
    let line = |host: &&mut Remote| {
        let cluster = ClusterId(host.facts.clusters().next().unwrap_or_default());
        format!("{} gets wharf again, and starts its server of cluster {cluster}", host.destination)
    };
    if !approve(&Vec::from_iter(hosts.iter().map(line)), Vec::new(), &args.options)? {
        return Ok(false);
    }
    for host in hosts {
        host.execute(Step::Install { program: host.program.clone().into() }).await?;
        if let Err(failure) = host.execute(Step::Start(Daemon::Server)).await {
            // The program may be older than the data. Only an uninstalled host gets another one in the next attempt.
            host.run(&format!("{} host uninstall", shell_word(&host.program)), &[]).await.ok();
            return Err(failure.help("if the cluster had a newer release, run this command with that one"));
        }
        host.examine().await?;
    }
    Ok(true)
}

fn replaced_by<'a>(host: &Remote, part: &Part, members: &'a Members) -> Option<Member<'a>> {
    let name = members.names().find(|name| *name == part.name)?;
    members.name_of(&host.facts).is_none().then(|| members.named(name))
}

async fn copy_labels(cluster: &Cluster, from: &model::Node, to: model::NodeId) -> Result<(), Failure> {
    let mut set = BTreeMap::from_iter(
        from.labels.iter().filter_map(|(key, value)| Some((key.clone(), value.clone()?))),
    );
    if let Some(purpose) = set.remove(model::Node::RESERVED_LABEL) {
        cluster.change(to, Change::Reserve(Reserve { purpose: Some(purpose) })).await?;
    }
    if set.is_empty() {
        Ok(())
    } else {
        cluster.change(to, Change::Label(Label { set, unset: Vec::new() })).await
    }
}

/// Returns the cluster to extend.
async fn existing(global: &Global, args: &Add) -> Result<Option<Cluster>, Failure> {
    let cluster = match &args.new {
        Some(name) if Contexts::read()?.get(name.as_str()).is_err() => return Ok(None),
        Some(name) => Cluster::of_context(name.as_str()).await,
        None => match global.cluster()? {
            SelectedCluster::Target(ConnectionTarget::Socket(socket)) if !connect::answers(&socket).await => {
                return Ok(None);
            }
            SelectedCluster::Target(_) | SelectedCluster::Login(_) => Cluster::selected(global).await,
        },
    };
    cluster.map(Some).map_err(|failure| {
        failure.help("name all its uninstalled servers to bring them back; to create another cluster, add --new with a name that no context has")
    })
}

fn context_name(args: &Add) -> Result<String, Failure> {
    let all = Contexts::read()?;
    let mut names = ["default".to_owned()].into_iter().chain((2..).map(|number| format!("cluster-{number}")));
    Ok(args
        .new
        .as_ref()
        .map(Name::to_string)
        .or_else(|| names.find(|name| all.get(name).is_err()))
        .expect("the numbers do not end"))
}

/// Returns whether the user has a context for the cluster of a host.
fn is_known(host: &Remote) -> Result<bool, Failure> {
    let all = Contexts::read()?.contexts;
    let mut clusters = all
        .iter()
        .flat_map(|(name, context)| context.remote_cluster(name))
        .map(|it| it.token.token.cluster.0);
    Ok(clusters.any(|id| host.facts.clusters().any(|own| own == id)))
}

fn describe(host: &Remote, part: &Part, members: &Members) -> String {
    let action = match (
        members.node_of(&host.facts).is_some(),
        part.is_server && members.server_of(&host.facts).is_none(),
    ) {
        (true, false) if host.facts.is_uninstalled => "gets wharf again",
        (true, false) if host.facts.agent.is_some_and(|agent| agent.pid.is_none()) => "starts its agent",
        (true, false) => "stays as it is",
        (true, true) => "becomes a server too",
        (false, true) => "becomes a server and a node",
        (false, false) if part.is_server => "is a server, and becomes a node too",
        (false, false) => "becomes a node",
    };
    let instead = replaced_by(host, part, members).map_or("", |_| " in place of the lost host of that name");
    format!("  {} ({}, {}) {action}{instead}", part.name, host.destination, host.system)
}

async fn create_context(name: &str, host: &Remote) -> Result<Cluster, Failure> {
    let user = std::env::var("USER").unwrap_or_default().to_lowercase().replace(['.', '_'], "-");
    // In the audit log, `root` means the socket of a server.
    let user = if Name::new(&user).is_ok() && user != "root" { user } else { "admin".to_owned() };
    let token = Some(host.ask(Step::CreateToken { user }).await?);
    let addresses = vec![ssh::address(&host.destination, &host.facts.server_address)];
    let mut all = Contexts::read()?;
    all.contexts.insert(name.to_owned(), Context { addresses, token, ..Context::default() });
    all.current = Some(name.to_owned());
    all.write()?;
    say(format_args!("current context: {name}"));
    Cluster::of_context(name).await
}

async fn join(cluster: &Cluster, host: &mut Remote, part: &Part, daemon: Daemon) -> Result<(), Failure> {
    let works = |members: &Members, host: &Remote| match daemon {
        Daemon::Server => members.server_of(&host.facts).is_some_and(|server| server.is_healthy),
        Daemon::Agent => {
            members.node_of(&host.facts).is_some_and(|node| node.readiness == NodeReadiness::Ready)
        }
    };
    let members = cluster.members().await?;
    let (role, has_joined, noun) = match daemon {
        Daemon::Server => (v1::HostRole::Server, host.facts.server.is_some(), "server"),
        Daemon::Agent => (v1::HostRole::Agent, members.node_of(&host.facts).is_some(), "node"),
    };
    if !has_joined {
        let request = v1::CreateJoinTokenRequest {
            role: role.into(),
            expires_after_ms: Some(TOKEN_LIFETIME_MS),
            uses: Some(1),
            replaces_others: false,
        };
        let token = cluster.client.cluster().create_join_token(request).await?.into_inner().token;
        host.execute(Step::Join {
            token,
            addresses: part.servers.clone(),
            name: part.name.clone(),
            advertise: part.advertise.clone(),
        })
        .await?;
        host.examine().await?;
    } else if !works(&members, host) {
        host.execute(Step::Start(daemon)).await?;
    }
    cluster
        .wait(Duration::ZERO, async |members| {
            Ok((!works(members, host)).then(|| format!("{noun} {} does not become ready", part.name)))
        })
        .await
}

async fn name_next_steps(mut cluster: Cluster, parts: &[(Remote, Part)]) -> Result<(), Failure> {
    let problems = overview::problems(&mut cluster.client, None).await.unwrap_or_default().problems;
    warn_of(&Vec::from_iter(problems.into_iter().map(|problem| problem.reason)));
    let members = cluster.members().await?;
    if members.nodes.iter().any(|node| node.node.info.agent_version != parts[0].0.facts.version) {
        say("some hosts have another version; `wharf cluster upgrade` gives them this one");
    }
    let mut addresses = Vec::new();
    for (host, _) in parts {
        let resolved = host.public_addresses().await;
        let all =
            members.node_of(&host.facts).into_iter().flat_map(|it| it.node.info.addresses()).chain(resolved);
        addresses.extend(all.min_by_key(|it| !model::is_public(*it)).map(|it| it.to_string()));
    }
    say(format_args!(
        "Next:\n  Point the DNS records of your sites to {}, and open TCP 80 and 443.",
        addresses.join(", ")
    ));
    say("  Deploy a Compose project: wharf up -d");
    if cluster
        .client
        .get_backups(v1::GetBackupsRequest::default())
        .await
        .is_ok_and(|it| it.get_ref().location.is_none())
    {
        say("  Nothing is backed up yet: wharf backup setup --help");
    }
    Ok(())
}
