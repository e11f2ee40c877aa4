//! Detects unreachable hosts long before the leader declares them down.
//!
//! Each agent pings all other hosts (`network::Echo`), and reports the unreachable ones to the core, which sends new
//! connections elsewhere (`agent_core`). This module also drops existing connections with these hosts, so that
//! clients can retry. Established ones are reset about five seconds after the loss, so that they survive a short
//! interruption. If the host returns, its ends are reset as well.
//!
//! Agents do not rely on the leader for this. It may run on the lost host, and a host that has only lost its connection
//! to the leader should keep its traffic. With 100 hosts, each agent sends 140 packets of 28 bytes per second.

mod answered_file;
mod connections;
mod peers;

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::PathBuf,
    time::Instant,
};

use agent_core::Event;
use model::{Directory, NodeId, Subnet};
use network::Echo;
use tokio::{io::Interest, sync::watch, time::sleep_until};

use crate::{
    async_fd,
    connectivity::load_balancer::LoadBalancerConfig,
    event::{EventSender, LoopEvent},
    host::Host,
    tasks::spawn_restarting,
};

use peers::{Peers, Step};

/// Starts the task for all hosts in the load balancer's configuration. It ends with the load balancer. The file
/// `answered_hosts` is for the next agent.
pub(crate) fn spawn(
    host: Host,
    answered_hosts: PathBuf,
    configs: watch::Receiver<LoadBalancerConfig>,
    events: EventSender,
) {
    let consequence =
        "cannot check other hosts; lost hosts are avoided only when the leader declares them down";
    spawn_restarting(consequence, move || {
        run(host.clone(), answered_hosts.clone(), configs.clone(), events.clone())
    });
}

async fn run(
    host: Host,
    answered_hosts: PathBuf,
    mut configs: watch::Receiver<LoadBalancerConfig>,
    events: EventSender,
) -> io::Result<()> {
    // A restart forgets the earlier findings.
    let _ = events.send(LoopEvent::Core(Event::NodesUnreachable(BTreeSet::new())));
    host.networking.paths.lock().avoided.clear();
    let echo = Echo::open()?;
    let readable = async_fd::watch(&echo, Interest::READABLE)?;
    let mut answered = answered_file::read(&answered_hosts);
    let (mut peers, mut unreachable) = (Peers::new(answered.clone()), BTreeSet::new());
    let connections = connections::spawn(host.clone());
    loop {
        let next = peers.next();
        tokio::select! {
            changed = configs.changed() => match changed {
                Ok(()) => {
                    let order = configs.borrow_and_update();
                    peers.replace(Instant::now(), &subnets(&order.directory));
                }
                Err(_) => return Ok(()),
            },
            ready = readable.readable() => ready?.clear_ready(),
            () = sleep_until(next.unwrap_or_else(Instant::now).into()), if next.is_some() => {}
        }
        // Read the answers first: they may have been waiting if this task was delayed.
        for (address, _) in echo.answers()? {
            peers.answer(Instant::now(), address);
        }
        for step in peers.step(Instant::now()) {
            match step {
                // A ping that cannot be sent counts as unanswered.
                Step::Ping(address) => drop(echo.ask(address)),
                // Fails only while the agent ends.
                Step::Connections(step) => drop(connections.send(step)),
            }
        }
        let now_answered = peers.answered();
        if now_answered != answered {
            answered_file::write(&answered_hosts, &now_answered);
            answered = now_answered;
        }
        let now_unreachable = peers.unreachable(&host.networking.paths.lock().replicas_answer);
        if now_unreachable != unreachable {
            report(&unreachable, &now_unreachable, &configs.borrow().directory);
            unreachable.clone_from(&now_unreachable);
            host.networking.paths.lock().avoided.clone_from(&unreachable);
            // Fails only while the agent ends.
            let _ = events.send(LoopEvent::Core(Event::NodesUnreachable(now_unreachable)));
        }
    }
}

/// Returns the subnets of the other hosts, also of those without replicas: they may have connections to ours.
fn subnets(directory: &Directory) -> BTreeMap<NodeId, Subnet> {
    let others = directory.nodes().iter().filter(|(_, listing)| !listing.address.is_loopback());
    others.filter_map(|(node, listing)| Some((*node, listing.subnet?))).collect()
}

fn report(before: &BTreeSet<NodeId>, now: &BTreeSet<NodeId>, directory: &Directory) {
    let name = |node: &NodeId| {
        let listing = directory.nodes().get(node);
        listing.map_or_else(|| node.to_string(), |listing| listing.name.to_string())
    };
    for node in now.difference(before) {
        tracing::warn!(
            node = name(node),
            "a host is unreachable; new connections go to replicas on other hosts"
        );
    }
    for node in before.difference(now) {
        tracing::info!(
            node = name(node),
            "a host is no longer unreachable: it answers again, or has left the cluster"
        );
    }
}
