//! The ports that the hosts reach on each other, and on the present servers. Hosts are identified by their positions.

use model::reserved_ports::{OVERLAY, SERVERS};

use crate::steps::{Facts, Probe};

/// A number, and whether it is a port of UDP.
pub type Port = (u16, bool);
pub const SERVER: Port = (SERVERS, false);
pub const OF_NODES: [Port; 2] = [(OVERLAY, false), (OVERLAY, true)];

#[derive(Debug)]
pub struct Reach {
    /// The target, the port, and one of its addresses.
    probes: Vec<(usize, Port, Probe)>,
    of_servers: Vec<Probe>,
    /// The probes that have succeeded, for each source.
    pub passed: Vec<Vec<Probe>>,
}

impl Reach {
    /// `servers` are the addresses of the present servers.
    pub fn new(servers: Vec<String>) -> Reach {
        let of_servers =
            servers.into_iter().map(|address| Probe { address, is_udp: false, secret: None }).collect();
        Reach { probes: Vec::new(), of_servers, passed: Vec::new() }
    }

    /// Adds the probes of a host, which confirms those with `secret`. `ssh_name` is the name or address to which `ssh`
    /// connects: behind NAT, the only public one that is known.
    pub fn add_target(&mut self, target: usize, host: &Facts, ssh_name: Option<String>, secret: u64) {
        let public = ssh_name.filter(|name| name != "localhost" && !name.starts_with("127."));
        for address in host.addresses.iter().map(ToString::to_string).chain(public) {
            for port @ (number, is_udp) in OF_NODES.into_iter().chain([SERVER]) {
                let daemon = if port == SERVER { host.server } else { host.agent };
                let secret = daemon.is_none().then_some(secret);
                if secret.is_some() || !is_udp {
                    self.probes.push((
                        target,
                        port,
                        Probe { address: format!("{address}:{number}"), is_udp, secret },
                    ));
                }
            }
        }
    }

    /// Returns the probes that a host sends.
    pub fn probes_of(&self, source: usize) -> Vec<Probe> {
        let of_others = self.probes.iter().filter(|(target, ..)| *target != source).map(|(.., probe)| probe);
        of_others.chain(&self.of_servers).cloned().collect()
    }

    /// Returns the addresses at which a host reaches a port of another, private ones first.
    pub fn addresses(&self, source: usize, target: usize, port: Port) -> Vec<String> {
        self.passed_of(source, self.probes.iter().filter(|it| (it.0, it.1) == (target, port)).map(|it| &it.2))
    }

    /// Returns the addresses of present servers that a host reaches.
    pub fn servers(&self, source: usize) -> Vec<String> {
        self.passed_of(source, self.of_servers.iter())
    }

    fn passed_of<'a>(&self, source: usize, probes: impl Iterator<Item = &'a Probe>) -> Vec<String> {
        probes
            .filter(|probe| self.passed[source].contains(probe))
            .map(|probe| probe.address.clone())
            .collect()
    }
}
