//! Observes the IPv6 address of a replica, and the ports at which it accepts IPv6 connections.
//!
//! Many programs listen on IPv4 addresses only. The load balancer sends IPv6 clients directly to replicas that accept
//! them; for others, the agent forwards the connections (`connectivity/ipv6_ports.rs`).

use std::{collections::BTreeSet, net::Ipv4Addr};

use agent_core::{ContainerId, Event};
use backoff::Backoff;
use error_chain::chain;
use model::{ObservedIpv6, ipv6_address};
use tokio::time::sleep;

use crate::{
    event::{EventSender, LoopEvent},
    host::Host,
};

/// The pauses between observations grow, because most programs open their ports when they start.
const PAUSES: Backoff = Backoff::from_millis(50, 60_000);

/// Reports the state, and repeats that for a replica with published ports until the future is dropped.
pub(crate) async fn report(host: &Host, id: &ContainerId, events: &EventSender) {
    let mut pauses = PAUSES;
    loop {
        sleep(pauses.next_pause()).await;
        observe(host, id, events).await;
        if without_published_ports(host, id).is_some() {
            return;
        }
    }
}

/// Returns the address of a replica whose ports need no observation: only published ports depend on the result.
fn without_published_ports(host: &Host, id: &ContainerId) -> Option<Ipv4Addr> {
    let sandbox = host.sandbox(id.replica)?;
    sandbox.template.ports.iter().all(|port| port.publish.is_none()).then_some(sandbox.address)
}

/// Reports the address of a replica that has just started, without taking the time to list its ports.
pub(crate) fn report_address(host: &Host, id: &ContainerId, address: Ipv4Addr, events: &EventSender) {
    if host.network.has_ipv6() {
        let ipv6 = ObservedIpv6 { address: ipv6_address(address), ports: BTreeSet::new() };
        let _ = events.send(LoopEvent::Core(Event::Ipv6Observed { id: id.clone(), ipv6 }));
    }
}

/// Reports the present state, unless the host has no IPv6.
pub(crate) async fn observe(host: &Host, id: &ContainerId, events: &EventSender) {
    if let Some(address) = without_published_ports(host, id) {
        return report_address(host, id, address, events);
    }
    let replica = id.replica;
    match host.blocking(move |host| host.ipv6(replica)).await {
        Ok(Ok(Some(ipv6))) => {
            let _ = events.send(LoopEvent::Core(Event::Ipv6Observed { id: id.clone(), ipv6 }));
        }
        Ok(Err(error)) => {
            tracing::debug!(%id, error = chain(&error), "cannot observe the IPv6 ports of a replica");
        }
        // The host has no IPv6, or the log has the panic.
        Ok(Ok(None)) | Err(_) => {}
    }
}
