//! The cluster whose hosts a command changes, and the context that remembers them.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use client::{
    Client, ConnectOptions, ConnectionTarget, Consistency, IfRefused,
    query::{self, StatusQuery},
    status::NodeView,
};
use dial::ssh;
use model::{ClusterId, NodeReadiness};
use proto::v1::{self, MemberPart};

use super::{
    as_cause,
    remote::Remote,
    steps::{Daemon, Facts},
};
use crate::{
    args::Global,
    contexts::{Context, Contexts},
    exit::Failure,
};

const TIMEOUT: Duration = Duration::from_secs(90);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

pub(super) struct Cluster {
    pub client: Client,
    pub context: Option<String>,
}

/// The servers and nodes, as the leader sees them. The default is a cluster that does not exist yet.
#[derive(Default)]
pub(super) struct Members {
    pub cluster: u64,
    pub level: u32,
    pub servers: Vec<Server>,
    pub removed_servers: Vec<u64>,
    pub nodes: Vec<NodeView>,
}

pub(super) struct Server {
    pub id: u64,
    pub name: String,
    pub addresses: Vec<String>,
    pub votes: bool,
    /// Whether it answers the leader, and has its desired role.
    pub is_healthy: bool,
}

impl Cluster {
    pub async fn selected(global: &Global) -> Result<Cluster, Failure> {
        Cluster::connect(global.connection_target().await?, global.selected_context()?).await
    }

    pub async fn of_context(name: &str) -> Result<Cluster, Failure> {
        let remote = Contexts::read()?.get(name)?.remote_cluster(name)?;
        Cluster::connect(ConnectionTarget::Remote(Box::new(remote)), Some(name.to_owned())).await
    }

    /// Fails unless the user may manage the cluster.
    async fn connect(target: ConnectionTarget, context: Option<String>) -> Result<Cluster, Failure> {
        let options =
            ConnectOptions { consistency: Consistency::Leader, if_refused: IfRefused::Wait, on_wait: |_| {} };
        let client = Client::connect(&target, options).await?;
        client.cluster().list_join_tokens(v1::ListJoinTokensRequest {}).await?;
        Ok(Cluster { client, context })
    }

    pub fn title(&self, members: &Members) -> String {
        let context = self.context.as_ref().map(|name| format!(" (context {name})")).unwrap_or_default();
        format!("cluster {}{context}", ClusterId(members.cluster))
    }

    pub async fn members(&self) -> Result<Members, Failure> {
        let seen = self.client.cluster().get_cluster(v1::GetClusterRequest {}).await?.into_inner();
        let nodes = query::status(&mut self.client.clone(), StatusQuery::nodes()).await?.nodes;
        let mut members = Members { cluster: seen.cluster, level: seen.level, nodes, ..Members::default() };
        for v1::MemberStatus { member, now, level, .. } in seen.members {
            let v1::Member { id, name, address, other_addresses, part, .. } = member.unwrap_or_default();
            if part == MemberPart::Removed as i32 && now.is_none() {
                members.removed_servers.push(id);
            } else {
                let (votes, is_healthy) =
                    (now == Some(MemberPart::Voter.into()), now == Some(part) && level.is_some());
                members.servers.push(Server {
                    id,
                    name,
                    addresses: [vec![address], other_addresses].concat(),
                    votes,
                    is_healthy,
                });
            }
        }
        Ok(members)
    }

    /// Waits until `fault` has found none for the time `steady`. Fails with the last one.
    pub async fn wait(
        &self,
        steady: Duration,
        fault: impl AsyncFnMut(&Members) -> Result<Option<String>, Failure>,
    ) -> Result<(), Failure> {
        self.wait_up_to(TIMEOUT, steady, fault).await
    }

    pub async fn wait_up_to(
        &self,
        timeout: Duration,
        steady: Duration,
        mut fault: impl AsyncFnMut(&Members) -> Result<Option<String>, Failure>,
    ) -> Result<(), Failure> {
        let (begun, mut good_since) = (Instant::now(), None);
        loop {
            let found = async { fault(&self.members().await?).await };
            match found.await.unwrap_or_else(|failure| Some(as_cause(&failure))) {
                None if good_since.get_or_insert_with(Instant::now).elapsed() >= steady => return Ok(()),
                None => {}
                Some(fault) if begun.elapsed() > timeout => {
                    let help =
                        "see `wharf status`, and `journalctl -u wharf-server -u wharf-agent` on the host";
                    return Err(Failure::new(fault).help(help));
                }
                Some(_) => good_since = None,
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Stores the destination of a member. A context with SSH also reaches the cluster through its server from now on.
    pub fn remember(&self, host: &Remote, members: &Members) -> Result<(), Failure> {
        let Some(name) = members.name_of(&host.facts) else { return Ok(()) };
        self.edit_context(|context| {
            context.hosts.insert(name.to_owned(), host.destination.clone());
            let address = ssh::address(&host.destination, &host.facts.server_address);
            let uses_ssh = context.addresses.iter().any(|it| ssh::parse(it).is_some());
            if uses_ssh && members.server_of(&host.facts).is_some() && !context.addresses.contains(&address) {
                context.addresses.push(address);
            }
        })
    }

    pub fn edit_context(&self, edit: impl FnOnce(&mut Context)) -> Result<(), Failure> {
        let Some(name) = &self.context else { return Ok(()) };
        let mut all = Contexts::read()?;
        all.contexts.entry(name.clone()).and_modify(edit);
        all.write()
    }
}

/// Returns the destinations in a context, by the names of their hosts.
pub(super) fn known_hosts(context: &Option<String>) -> Result<BTreeMap<String, String>, Failure> {
    context.as_ref().map_or(Ok(BTreeMap::new()), |name| Ok(Contexts::read()?.get(name)?.hosts.clone()))
}

impl Members {
    pub fn server_of(&self, host: &Facts) -> Option<&Server> {
        self.servers.iter().find(|server| host.server.is_some_and(|it| it.id == server.id))
    }

    pub fn node_of(&self, host: &Facts) -> Option<&NodeView> {
        self.nodes.iter().find(|node| host.agent.is_some_and(|it| it.id == node.node.info.id.0))
    }

    pub fn name_of(&self, host: &Facts) -> Option<&str> {
        self.node_of(host).map(NodeView::name).or(self.server_of(host).map(|server| server.name.as_str()))
    }

    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.nodes.iter().map(NodeView::name).chain(self.servers.iter().map(|server| server.name.as_str()))
    }

    pub fn daemons_of(&self, host: &Facts) -> Vec<Daemon> {
        self.node_of(host)
            .map(|_| Daemon::Agent)
            .into_iter()
            .chain(self.server_of(host).map(|_| Daemon::Server))
            .collect()
    }

    /// Describes a daemon of a host that does not work.
    pub fn fault_of(&self, host: &Facts) -> Option<String> {
        let server = self.server_of(host).filter(|server| !server.is_healthy);
        let node = self.node_of(host).filter(|node| node.readiness != NodeReadiness::Ready);
        server
            .map(|it| format!("server {} is not up to date with the leader", it.name))
            .or(node.map(|it| format!("node {} is not ready", it.name())))
    }

    pub fn refuse_foreign(&self, host: &Remote) -> Option<String> {
        if host.facts.has_other_data {
            return Some(format!(
                "{} runs a daemon without a certificate in /var/lib/wharf; manage that host by hand",
                host.destination
            ));
        }
        let other = ClusterId(host.facts.clusters().find(|id| *id != self.cluster)?);
        Some(format!(
            "{} belongs to another cluster, {other}: remove it there with `wharf host rm`. If that cluster is gone, run \
             `wharf host uninstall` on the host, and move /var/lib/wharf away",
            host.destination
        ))
    }
}
