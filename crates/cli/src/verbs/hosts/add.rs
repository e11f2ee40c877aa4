//! `wharf host add`: creates or extends a cluster.

use std::time::Duration;

use client::{ConnectionTarget, overview};
use dial::ssh;
use model::{ClusterId, Name, NodeReadiness, ReplicaRange};
use proto::v1;

use super::{
    approve,
    cluster::{Cluster, Members, known_hosts},
    plan::{Part, Plan},
    ports::{Reach, SERVER},
    remote::{self, Remote},
    steps::{Daemon, Step},
};
use crate::{
    args::{Global, SelectedCluster, hosts::Add},
    connect,
    contexts::{Context, Contexts},
    exit::{Code, Failure},
    output::say,
    verbs::apply::warn_of,
};

const TOKEN_LIFETIME_MS: u64 = 600_000;

pub(super) async fn run(global: &Global, args: Add) -> Result<Code, Failure> {
    let cluster = existing(global, &args).await?;
    let (members, mut known) = match &cluster {
        Some(cluster) => (cluster.members().await?, known_hosts(&cluster.context)?),
        None => Default::default(),
    };
    // The present hosts take part in the tests of ports, and can become servers themselves.
    let needs_servers = members.servers.len() < args.servers.unwrap_or(3).into();
    known.retain(|name, _| members.nodes.iter().any(|node| node.name() == name));
    let destinations = args.hosts.iter().chain(known.values().take(if needs_servers { 8 } else { 1 }));
    let (mut hosts, mut failures) =
        remote::open_all(&Vec::from_iter(destinations.cloned()), &args.options.from).await;
    failures.retain(|(destination, _)| args.hosts.contains(destination));
    hosts.retain(|host| args.hosts.contains(&host.destination) || members.node_of(&host.facts).is_some());

    let context = context_name(&args)?;
    let (cluster, members) = match hosts.iter().find(|host| cluster.is_none() && host.facts.server.is_some())
    {
        Some(host) if !is_known(host)? => {
            let id = ClusterId(host.facts.clusters().next().unwrap_or_default());
            let line = format!(
                "{} has a server of cluster {id}: create the context {context} for that cluster",
                host.destination
            );
            if !approve(&[line], Vec::new(), &args.options)? {
                return Ok(Code::Done);
            }
            let cluster = create_context(&context, host).await?;
            let members = cluster.members().await?;
            (Some(cluster), members)
        }
        Some(_) | None => (cluster, members),
    };

    let mut servers = Vec::new();
    for server in &members.servers {
        servers.extend(server.addresses.iter().cloned());
        if let Some(destination) = known.get(&server.name) {
            servers.extend(
                remote::setting(destination, "hostname").await.map(|name| format!("{name}:{}", SERVER.0)),
            );
        }
    }
    let plan = Plan::new(&hosts, &members, &Reach::test(&hosts, servers).await?, args.servers);
    warn_of(&plan.warnings);
    if cluster.is_some() && args.replica_range.is_some() {
        warn_of(&[
            "the cluster exists, so only `wharf cluster settings` changes its --replica-range".to_owned()
        ]);
    }
    let title = cluster.as_ref().map_or(format!("create a cluster, and the context {context}"), |it| {
        format!("extend {}", it.title(&members))
    });
    let lines = hosts.iter().zip(&plan.parts).map(|(host, part)| describe(host, part, &members));
    let obstacles = failures
        .into_iter()
        .map(|(_, reason)| reason)
        .chain(plan.obstacles.into_iter().filter(|_| !hosts.is_empty()));
    if approve(&Vec::from_iter([title].into_iter().chain(lines)), obstacles.collect(), &args.options)? {
        let mut parts: Vec<_> = hosts.into_iter().zip(plan.parts).collect();
        parts.sort_by_key(|(_, part)| !part.is_server);
        execute(cluster, &context, parts, args.replica_range).await?;
    }
    Ok(Code::Done)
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
        failure.help("to create another cluster instead of extending this one, add --new with a new name")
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
        (true, false) => "stays as it is",
        (true, true) => "becomes a server too",
        (false, true) => "becomes a server and a node",
        (false, false) => "becomes a node",
    };
    format!("  {} ({}, {}) {action}", part.name, host.destination, host.system)
}

/// `parts` has the servers first.
async fn execute(
    mut cluster: Option<Cluster>,
    context: &str,
    mut parts: Vec<(Remote, Part)>,
    range: Option<ReplicaRange>,
) -> Result<(), Failure> {
    for (host, part) in &mut parts {
        // Members change their programs only in upgrades.
        if host.facts.clusters().next().is_none() {
            host.execute(Step::Install { program: host.program.clone().into() }).await?;
        }
        let cluster = match &cluster {
            Some(cluster) => cluster,
            None => {
                let replica_range = range.map(|it| it.range().to_string());
                host.execute(Step::Found {
                    replica_range,
                    name: part.name.clone(),
                    advertise: part.advertise.clone(),
                })
                .await?;
                host.examine().await?;
                cluster.insert(create_context(context, host).await?)
            }
        };
        for daemon in part.is_server.then_some(Daemon::Server).into_iter().chain([Daemon::Agent]) {
            join(cluster, host, part, daemon).await?;
        }
        cluster.remember(host, &cluster.members().await?)?;
        host.execute(Step::DeleteUploads).await?;
        say(format_args!("{} is ready", part.name));
    }
    name_next_steps(cluster.expect("there is a host"), &parts).await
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
        let name = remote::setting(&host.destination, "hostname").await.unwrap_or_default();
        let resolved = tokio::net::lookup_host((name.as_str(), 0))
            .await
            .into_iter()
            .flatten()
            .flat_map(|it| it.ip().to_string().parse());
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
