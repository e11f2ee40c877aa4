//! Accepts IPv6 connections to published ports whose replicas listen on IPv4 addresses only.
//!
//! The firewall sends IPv6 connections to replicas that accept them. The kernel cannot translate between the two
//! versions for others, nor send the host's own connections to `::1` anywhere else. This task therefore listens on the
//! IPv6 addresses of the host, and forwards each connection to the published port at 127.0.0.1. Replicas see the host
//! as the client, and the connections end with the agent.
//!
//! Connections of a host to itself pass every network policy. A port whose service restricts its callers is therefore
//! not opened.

mod forward;

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    time::Duration,
};

use model::Protocol;
use tokio::{sync::watch, task::JoinHandle, time::timeout};

use super::load_balancer::LoadBalancerConfig;

/// The pause after which ports that another program used are tried again.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

type Port = (Protocol, u16);

/// Starts the task. It ends with the load balancer.
pub(crate) fn spawn(mut configs: watch::Receiver<LoadBalancerConfig>) {
    tokio::spawn(async move {
        let mut open = OpenPorts::default();
        loop {
            let ports = ports(&configs.borrow_and_update());
            open.set(&ports);
            if let Ok(Err(_)) = timeout(RETRY_INTERVAL, configs.changed()).await {
                return;
            }
        }
    });
}

/// Returns the published ports that everybody may use.
fn ports(config: &LoadBalancerConfig) -> BTreeSet<Port> {
    // Leaders of earlier versions list no services, and know no rules about callers.
    let has_services = !config.directory.services().is_empty();
    let is_open = |port: &Port| {
        let publishes = |listed: &model::ListedService| {
            listed.ports.iter().any(|own| (own.protocol, own.publish) == (port.0, Some(port.1)))
        };
        let mut services =
            config.services.values().map(|service| &service.listed).filter(|listed| publishes(listed));
        let first = services.next();
        let is_unrestricted = first.into_iter().chain(services).all(|listed| listed.allow_from.is_none());
        is_unrestricted && (first.is_some() || !has_services)
    };
    config.ports.iter().map(|port| (port.protocol, port.port)).filter(is_open).collect()
}

#[derive(Debug, Default)]
struct OpenPorts {
    open: BTreeMap<Port, JoinHandle<()>>,
    /// Ports that another program uses, so that each is logged once.
    taken: BTreeSet<Port>,
}

impl OpenPorts {
    fn set(&mut self, wanted: &BTreeSet<Port>) {
        self.taken.retain(|port| wanted.contains(port));
        self.open.retain(|port, task| {
            let stays = wanted.contains(port) && !task.is_finished();
            if !stays {
                task.abort();
            }
            stays
        });
        for port in wanted {
            if self.open.contains_key(port) {
                continue;
            }
            match forward::start(*port) {
                Ok(task) => {
                    self.taken.remove(port);
                    self.open.insert(*port, task);
                }
                Err(error) if self.taken.insert(*port) => report(*port, &error),
                Err(_) => {}
            }
        }
    }
}

impl Drop for OpenPorts {
    fn drop(&mut self) {
        self.open.values().for_each(JoinHandle::abort);
    }
}

fn report((protocol, port): Port, error: &io::Error) {
    match error.kind() {
        // A host without IPv6.
        io::ErrorKind::Unsupported | io::ErrorKind::AddrNotAvailable => {}
        _ => tracing::warn!(
            %error, port, protocol = protocol.as_str(),
            "IPv6 clients cannot use this published port: does another program of the host listen on it?"
        ),
    }
}
