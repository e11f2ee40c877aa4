//! The TLS configurations of this host. New connections use the latest one, without a restart.

use std::{collections::BTreeSet, net::Ipv4Addr, sync::Arc, time::Duration};

use dial::{DialError, ServerEndpoint, Timeouts, dial};
use model::{HostRole, NodeId};
use rustls::{ClientConfig, ServerConfig, time_provider::DefaultTimeProvider};
use tokio::sync::watch;
use tonic::transport::Channel;
use trust::{
    folder::StoredIdentity,
    identity::Identity,
    tls::{ConfigError, ReloadableConfig, agent_client_config, agent_server_config},
    tunnel_key::TunnelKeyPair,
    validity::Validity,
};

/// The TCP port on which nodes serve images and volumes to each other. The tunnels of replicas use the same port number
/// over UDP.
pub(crate) const PEER_PORT: u16 = model::reserved_ports::OVERLAY;
/// The timeouts of connections to that port.
const PEER_TIMEOUTS: Timeouts = Timeouts { connect: Duration::from_secs(2), silence: Duration::from_secs(5) };

#[derive(Debug)]
pub(crate) struct HostTls {
    pub(crate) identity: Identity,
    pub(crate) to_servers: ReloadableConfig<ClientConfig>,
    pub(crate) to_agents: ReloadableConfig<ClientConfig>,
    pub(crate) from_agents: ReloadableConfig<ServerConfig>,
    /// The key for the packets of replicas, which changes when the certificate is renewed.
    pub(crate) tunnel_key: watch::Sender<TunnelKeyPair>,
    /// The validity of the present certificate.
    pub(crate) validity: watch::Sender<Validity>,
}

impl HostTls {
    pub(crate) fn new(stored: &StoredIdentity) -> Result<HostTls, ConfigError> {
        let (to_servers, to_agents, from_agents) = configs(stored)?;
        Ok(HostTls {
            identity: stored.credentials.identity(),
            to_servers: ReloadableConfig::new(to_servers),
            to_agents: ReloadableConfig::new(to_agents),
            from_agents: ReloadableConfig::new(from_agents),
            tunnel_key: watch::Sender::new(TunnelKeyPair::of(&stored.credentials)),
            validity: watch::Sender::new(stored.credentials.certificate().validity()),
        })
    }

    /// Replaces all configurations after a renewal.
    pub(crate) fn replace(&self, stored: &StoredIdentity) -> Result<(), ConfigError> {
        let (to_servers, to_agents, from_agents) = configs(stored)?;
        self.to_servers.replace(to_servers);
        self.to_agents.replace(to_agents);
        self.from_agents.replace(from_agents);
        self.validity.send_replace(stored.credentials.certificate().validity());
        let new = TunnelKeyPair::of(&stored.credentials);
        self.tunnel_key.send_if_modified(|key| {
            let has_changed = key.public() != new.public();
            *key = new;
            has_changed
        });
        Ok(())
    }

    pub(crate) fn server_at(&self, address: String) -> ServerEndpoint {
        ServerEndpoint::in_cluster(self.identity.cluster, &address, self.to_servers.current())
    }

    /// See [`dial::addresses::exchange`].
    pub(crate) async fn exchange_addresses(&self, servers: &[String]) -> BTreeSet<Ipv4Addr> {
        dial::addresses::exchange(servers, |address| self.server_at(address)).await
    }

    /// Connects to the agent of another node.
    pub(crate) async fn dial(&self, node: NodeId, address: String) -> Result<Channel, DialError> {
        let name = Identity { cluster: self.identity.cluster, role: HostRole::Agent, node }.server_name();
        let config = self.to_agents.current();
        dial(ServerEndpoint::Tls { address, name, config }, PEER_TIMEOUTS).await
    }
}

fn configs(stored: &StoredIdentity) -> Result<(ClientConfig, ClientConfig, ServerConfig), ConfigError> {
    let StoredIdentity { credentials, trust } = stored;
    let clock = || Arc::new(DefaultTimeProvider);
    Ok((
        stored.client_config(clock())?,
        agent_client_config(credentials, trust, clock())?,
        agent_server_config(credentials, trust, clock())?,
    ))
}
