//! Detected reasons why clients or other hosts cannot reach the replicas of this host.

use std::collections::{BTreeMap, BTreeSet};

use model::NodeId;

use super::Networking;
use crate::host::Host;

const ETHERNET_MTU: u32 = 1_500;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProblemKind {
    Firewall,
    /// Another network uses the addresses of another host's replicas.
    Addresses,
    PacketSize,
    /// A test within the host fails for an unknown reason.
    Path,
}

/// The results of `connectivity::paths` and `connectivity::reachability`, which use those of each other.
#[derive(Debug, Default)]
pub(crate) struct Paths {
    /// Whether the replicas of other nodes answer, as far as they have any to test.
    pub(crate) replicas_answer: BTreeMap<NodeId, bool>,
    /// The nodes that new connections avoid.
    pub(crate) avoided: BTreeSet<NodeId>,
    /// The descriptions of the failing tests within this host.
    pub(crate) broken: Vec<String>,
}

impl ProblemKind {
    pub(crate) const ALL: [ProblemKind; 4] =
        [ProblemKind::Firewall, ProblemKind::Addresses, ProblemKind::PacketSize, ProblemKind::Path];

    pub(crate) fn as_str(self) -> &'static str {
        match self {
            ProblemKind::Firewall => "firewall",
            ProblemKind::Addresses => "addresses",
            ProblemKind::PacketSize => "packet_size",
            ProblemKind::Path => "path",
        }
    }
}

impl Host {
    /// Returns all detected problems, each with a description and a remedy.
    pub(crate) fn network_problems(&self) -> Vec<(ProblemKind, String)> {
        let firewalls =
            self.blocking_chains().into_iter().map(|found| (ProblemKind::Firewall, found.reason()));
        let unreachable =
            self.network.unreachable_peers().into_iter().map(|peer| (ProblemKind::Addresses, peer));
        let mut network_problems: Vec<_> = firewalls.chain(unreachable).collect();
        network_problems.extend(
            self.networking.paths.lock().broken.iter().map(|reason| (ProblemKind::Path, reason.clone())),
        );
        let losing = self.networking.packet_loss.lock();
        if !losing.is_empty() {
            let reason = format!(
                "packets of {} bytes do not reach {}, and smaller ones do: a network between the hosts has a smaller \
                 MTU than their interfaces; lower that on both (`ip link set dev INTERFACE mtu 1400`) and \
                 restart their agents",
                self.packet_bytes(),
                losing.join(", ")
            );
            network_problems.push((ProblemKind::PacketSize, reason));
        }
        network_problems
    }

    /// Returns the descriptions of all problems in one text, or `None` if there are none.
    pub(crate) fn network_problem(&self) -> Option<String> {
        let reasons: Vec<String> = self.network_problems().into_iter().map(|(_, reason)| reason).collect();
        Some(reasons.join("; ")).filter(|reasons| !reasons.is_empty())
    }

    /// Returns the size of the largest packets that the kernel sends for replicas.
    pub(crate) fn packet_bytes(&self) -> u32 {
        self.network.mtu().unwrap_or(ETHERNET_MTU)
    }
}

impl Networking {
    pub(crate) fn set_packet_loss(&self, hosts: Vec<String>) {
        *self.packet_loss.lock() = hosts;
    }
}
