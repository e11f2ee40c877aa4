//! Tests which ports the hosts reach on each other, and on the present servers.

use futures_util::future::try_join_all;
use model::reserved_ports::{OVERLAY, SERVERS};

use super::{
    remote::Remote,
    steps::{Probe, Step},
};
use crate::exit::{Failure, OrFail as _};

/// A number, and whether it is a port of UDP.
pub(super) type Port = (u16, bool);
pub(super) const SERVER: Port = (SERVERS, false);
pub(super) const OF_NODES: [Port; 2] = [(OVERLAY, false), (OVERLAY, true)];

/// The results, by the positions of the hosts.
#[derive(Default)]
pub(super) struct Reach {
    /// The target, the port, and one of its addresses.
    probes: Vec<(usize, Port, Probe)>,
    of_servers: Vec<Probe>,
    passed: Vec<Vec<Probe>>,
}

impl Reach {
    pub async fn test(hosts: &[Remote], servers: Vec<String>) -> Result<Reach, Failure> {
        let of_servers =
            servers.into_iter().map(|address| Probe { address, is_udp: false, secret: None }).collect();
        let (mut reach, mut listening) = (Reach { of_servers, ..Reach::default() }, Vec::new());
        for (target, host) in hosts.iter().enumerate() {
            let secret = getrandom::u64().or_fail("cannot choose a secret")?;
            listening.push(host.listen(secret));
            // Behind NAT, only `ssh` knows the public address.
            let public = host.host_name().await.filter(|it| it != "localhost" && !it.starts_with("127."));
            for address in host.facts.addresses.iter().map(ToString::to_string).chain(public) {
                for port @ (number, is_udp) in OF_NODES.into_iter().chain([SERVER]) {
                    let daemon = if port == SERVER { host.facts.server } else { host.facts.agent };
                    let secret = daemon.is_none().then_some(secret);
                    if secret.is_some() || !is_udp {
                        reach.probes.push((
                            target,
                            port,
                            Probe { address: format!("{address}:{number}"), is_udp, secret },
                        ));
                    }
                }
            }
        }
        let listening = try_join_all(listening).await?;
        let of = |source| {
            reach
                .probes
                .iter()
                .filter(|it| it.0 != source)
                .map(|it| &it.2)
                .chain(&reach.of_servers)
                .cloned()
                .collect()
        };
        reach.passed =
            try_join_all(hosts.iter().enumerate().map(|(source, host)| host.ask(Step::Probe(of(source)))))
                .await?;
        try_join_all(hosts.iter().zip(listening).map(|(host, script)| host.finish(script))).await?;
        Ok(reach)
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
