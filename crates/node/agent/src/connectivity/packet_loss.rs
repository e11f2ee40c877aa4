//! Finds hosts that receive small packets, but not packets of full size.
//!
//! A network between two hosts, such as a VPN, can have a smaller MTU than their interfaces and drop larger packets.
//! Connections then open, but stall at the first long response.

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    io,
    net::Ipv4Addr,
    time::Duration,
};

use model::{Directory, NodeId};
use network::Echo;
use tokio::{
    io::Interest,
    sync::watch,
    time::{sleep, timeout},
};

use crate::{async_fd, connectivity::load_balancer::LoadBalancerConfig, host::Host, tasks::spawn_restarting};

/// The duration of a round, in which each host receives a small and a full-size ping.
const ROUND_INTERVAL: Duration = Duration::from_secs(10);
/// The pause between the pings of two hosts.
const PING_SPACING: Duration = Duration::from_millis(5);
/// The number of consecutive rounds with lost full-size packets after which a host is reported.
const MAX_LOST_ROUNDS: u32 = 3;

/// Starts the task. It ends with the load balancer.
pub(crate) fn spawn(host: Host, configs: watch::Receiver<LoadBalancerConfig>) {
    spawn_restarting("cannot detect packet loss between hosts", move || run(host.clone(), configs.clone()));
}

async fn run(host: Host, configs: watch::Receiver<LoadBalancerConfig>) -> io::Result<()> {
    // A restart forgets the earlier findings.
    host.networking.set_packet_loss(Vec::new());
    let echo = Echo::open()?;
    let readable = async_fd::watch(&echo, Interest::READABLE)?;
    let (mut hosts, mut reported) = (Hosts::default(), BTreeSet::new());
    while configs.has_changed().is_ok() {
        let gateways = gateways(&configs.borrow().directory);
        for gateway in hosts.begin_round(&gateways) {
            let sent = echo.ask(gateway).and_then(|()| echo.ask_with(gateway, host.packet_bytes()));
            if sent.is_err() {
                hosts.skip(gateway);
            }
            // The simultaneous answers of all hosts would not fit into the socket's buffer.
            sleep(PING_SPACING).await;
            hosts.take(echo.answers()?);
        }
        let listen = async {
            loop {
                readable.readable().await?.clear_ready();
                hosts.take(echo.answers()?);
            }
        };
        let listened: Result<io::Result<Infallible>, _> = timeout(ROUND_INTERVAL, listen).await;
        if let Ok(Err(error)) = listened {
            return Err(error);
        }
        let losing = hosts.end_round();
        if losing != reported {
            let directory = &configs.borrow().directory;
            let name = |node: &NodeId| directory.nodes().get(node).map(|listing| listing.name.to_string());
            let names: Vec<String> = losing.iter().filter_map(name).collect();
            match names.is_empty() {
                true => tracing::info!("large packets reach all hosts again"),
                false => tracing::warn!(?names, "some hosts receive small packets, but not large ones"),
            }
            host.networking.set_packet_loss(names);
            reported = losing;
        }
    }
    Ok(())
}

/// Returns the gateway addresses of all hosts in the overlay network.
fn gateways(directory: &Directory) -> BTreeMap<NodeId, Ipv4Addr> {
    let listings = directory.nodes().iter().filter(|(_, listing)| !listing.address.is_loopback());
    listings.filter_map(|(node, listing)| Some((*node, listing.subnet?.gateway()))).collect()
}

#[derive(Debug, Default)]
struct Hosts(BTreeMap<NodeId, RoundAnswers>);

/// The answers of one host in the current round.
#[derive(Debug)]
struct RoundAnswers {
    gateway: Ipv4Addr,
    small: bool,
    full: bool,
    /// The number of consecutive rounds in which only the full-size packet was lost.
    lost: u32,
}

impl Hosts {
    /// Starts a round. Returns the addresses to ping.
    fn begin_round(&mut self, gateways: &BTreeMap<NodeId, Ipv4Addr>) -> Vec<Ipv4Addr> {
        let before = std::mem::take(&mut self.0);
        for (node, gateway) in gateways {
            let same = before.get(node).filter(|before| before.gateway == *gateway);
            let lost = same.map_or(0, |before| before.lost);
            self.0.insert(*node, RoundAnswers { gateway: *gateway, small: false, full: false, lost });
        }
        gateways.values().copied().collect()
    }

    /// Removes a host from the round, because the ping could not be sent.
    fn skip(&mut self, gateway: Ipv4Addr) {
        self.0.retain(|_, host| host.gateway != gateway);
    }

    fn take(&mut self, answers: Vec<(Ipv4Addr, bool)>) {
        answers.into_iter().for_each(|(address, is_full)| self.answered(address, is_full));
    }

    fn answered(&mut self, address: Ipv4Addr, is_full: bool) {
        for host in self.0.values_mut().filter(|host| host.gateway == address) {
            *(if is_full { &mut host.full } else { &mut host.small }) = true;
        }
    }

    /// Returns the hosts that lose full-size packets. Hosts without any answer have a different problem.
    fn end_round(&mut self) -> BTreeSet<NodeId> {
        for host in self.0.values_mut() {
            host.lost = if host.small && !host.full { host.lost.saturating_add(1) } else { 0 };
        }
        self.0.iter().filter(|(_, host)| host.lost >= MAX_LOST_ROUNDS).map(|(node, _)| *node).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_hosts_that_lose_only_large_packets_after_three_rounds() {
        let (node, gateway) = (NodeId(7), Ipv4Addr::new(10, 64, 2, 1));
        let mut hosts = Hosts::default();
        let mut round = |small: bool, full: bool| {
            assert_eq!(hosts.begin_round(&BTreeMap::from([(node, gateway)])), [gateway]);
            [(small, false), (full, true)]
                .into_iter()
                .filter(|(answers, _)| *answers)
                .for_each(|(_, is_full)| hosts.answered(gateway, is_full));
            !hosts.end_round().is_empty()
        };
        assert_eq!([(); 3].map(|()| round(true, false)), [false, false, true]);
        assert!(!round(true, true), "it gets them again");
        assert_eq!([(); 4].map(|()| round(false, false)), [false; 4], "a silent host has another problem");
    }
}
