//! Finds ports of a replica at which its program listens on a loopback address only.
//!
//! That is the default of many development servers. Such a replica runs and is ready, but refuses all callers.

use std::{net::SocketAddr, path::Path, time::Duration};

use agent_core::{ContainerId, Event};
use model::{ProbeAction, Protocol, ReplicaTemplate, probe::ProbePort};
use network::Listener;
use tokio::time::sleep;

use crate::{
    event::{EventSender, LoopEvent},
    host::{Host, runtime_id},
    tasks::blocking,
};

/// The first pause. Later ones grow by half, so that there are three observations within the default `minReady`.
const FIRST_PAUSE: Duration = Duration::from_secs(1);
const LAST_PAUSE: Duration = Duration::from_secs(60);

/// Reports changes until all expected ports are open to callers.
pub(crate) async fn report(host: &Host, id: &ContainerId, events: &EventSender) {
    let mut awaited =
        host.sandbox(id.replica).map(|sandbox| expected_ports(&sandbox.template)).unwrap_or_default();
    let (mut pause, mut reported) = (FIRST_PAUSE, Vec::new());
    while !awaited.is_empty() {
        sleep(pause).await;
        pause = (pause * 3 / 2).min(LAST_PAUSE);
        let (runtime, of) = (host.runtime.clone(), id.clone());
        // After a failure, the container has ended, or the next observation succeeds.
        let Ok(Some(found)) = blocking(move || listeners(&runtime, &of)).await else { continue };
        let addresses = remove_open_ports(&mut awaited, &found);
        if addresses != reported {
            reported.clone_from(&addresses);
            // Fails only while the agent ends.
            let _ = events.send(LoopEvent::Core(Event::LoopbackObserved { id: id.clone(), addresses }));
        }
    }
}

fn listeners(runtime: &runtime::Runtime, id: &ContainerId) -> Option<Vec<Listener>> {
    let pid = runtime.pid(&runtime_id(id).ok()?).ok()??;
    network::call_in_namespace(Path::new(&format!("/proc/{pid}/ns/net")), network::listeners).ok()?.ok()
}

/// Removes the ports that callers can reach. Returns a loopback address for each other port that has a listener.
fn remove_open_ports(awaited: &mut Vec<(Protocol, u16)>, found: &[Listener]) -> Vec<SocketAddr> {
    let addresses = |&(protocol, port): &(Protocol, u16)| {
        let of_port = found.iter().filter(move |found| (found.protocol, found.port) == (protocol, port));
        of_port.map(move |found| SocketAddr::new(found.address.to_canonical(), port))
    };
    awaited.retain(|port| addresses(port).all(|address| address.ip().is_loopback()));
    awaited.iter().filter_map(|port| addresses(port).min()).collect()
}

/// Returns the ports at which callers and probes expect a program.
fn expected_ports(template: &ReplicaTemplate) -> Vec<(Protocol, u16)> {
    // Probes reach the loopback address of the host.
    let health = template.containers().filter(|_| !template.host_network).map(|container| &container.health);
    let probes = health.flat_map(|health| [&health.startup, &health.readiness, &health.liveness]).flatten();
    let probed = probes.filter_map(|probe| match &probe.action {
        ProbeAction::Http { port: ProbePort::Number(port), .. }
        | ProbeAction::Tcp { port: ProbePort::Number(port) } => Some((Protocol::Tcp, *port)),
        ProbeAction::Http { .. } | ProbeAction::Tcp { .. } | ProbeAction::Exec { .. } => None,
    });
    let mut ports: Vec<_> =
        template.ports.iter().map(|port| (port.protocol, port.port)).chain(probed).collect();
    ports.sort_unstable();
    ports.dedup();
    ports
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_expected_ports_whose_listeners_all_have_loopback_addresses() {
        let found = [
            "[::1]:1",
            "127.0.0.1:1",
            "127.0.0.1:2",
            "0.0.0.0:2",
            "[::ffff:127.0.0.1]:3",
            "[::]:4",
            "127.0.0.1:9",
        ];
        let found = found.map(|address| {
            let address: SocketAddr = address.parse().unwrap();
            Listener {
                protocol: network::Protocol::Tcp,
                port: address.port(),
                inode: 0,
                address: address.ip(),
            }
        });
        let mut awaited: Vec<_> =
            (1..=5).map(|port| (Protocol::Tcp, port)).chain([(Protocol::Udp, 9)]).collect();
        let reported: Vec<String> =
            remove_open_ports(&mut awaited, &found).iter().map(ToString::to_string).collect();
        assert_eq!(reported, ["127.0.0.1:1", "127.0.0.1:3"]);
        assert_eq!(Vec::from_iter(awaited.into_iter().map(|(_, port)| port)), [1, 3, 5, 9]);
    }
}
