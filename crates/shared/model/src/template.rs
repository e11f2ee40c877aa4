//! The replica template: the specification of one replica. A change to it creates a new revision of the service.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    net::{AddrParseError, IpAddr, SocketAddr},
    ops::RangeInclusive,
    str::FromStr,
};

use subnet::Protocol;

use crate::{
    Bytes, ContainerSpec, Failover, FeatureLevel, ImageRef, Millis, Mount, Name, OnPartition, Outgoing,
    PreDeploy, ValueRef,
};

/// The specification of a replica. Its containers share one network namespace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaTemplate {
    /// The main container. Its name is always `main`.
    pub main: ContainerSpec,
    /// Containers that run beside `main`. They start before it, in this order, and stop after it, in reverse order.
    pub sidecars: Vec<ContainerSpec>,
    /// Init containers. They run to completion, one after the other, before all others start.
    pub init: Vec<ContainerSpec>,
    /// Commands that run one after the other, once per rollout.
    pub pre_deploy: Vec<PreDeploy>,
    pub ports: Vec<Port>,
    /// The search domains in `/etc/resolv.conf` of the containers. If empty, they are those of the host.
    pub dns_search: Vec<String>,
    /// Names in `/etc/hosts` of the containers, with their addresses.
    pub extra_hosts: BTreeMap<String, HostAddress>,
    /// The name servers for all names that are not those of services. If empty, they are those of the host.
    pub dns_servers: Vec<IpAddr>,
    /// The host name in the containers. `None`: that of the slot, such as `web-3`.
    pub hostname: Option<String>,
    /// The domain that follows the host name in the full name, which `hostname -f` prints.
    pub domain_name: Option<String>,
    /// Kernel parameters of the replica's network and IPC namespaces.
    pub sysctls: BTreeMap<String, String>,
    /// Whether the containers are in the network namespace of the host.
    pub host_network: bool,
    pub outgoing: Outgoing,
    pub restart: RestartPolicy,
    /// The time between the stop signal and SIGKILL.
    pub stop_grace: Millis,
    pub on_partition: OnPartition,
    pub failover: Option<Failover>,
    /// Incremented by each `rollout restart`, so that an unchanged spec becomes a new revision. Manifests do not
    /// contain it, and applying one keeps it.
    pub restart_nonce: u64,
}

impl ReplicaTemplate {
    const DEFAULT_STOP_GRACE: Millis = Millis::from_secs(10);

    /// Returns the template of a manifest that sets nothing but the main container.
    pub fn new(main: ContainerSpec) -> ReplicaTemplate {
        ReplicaTemplate {
            main,
            sidecars: Vec::new(),
            init: Vec::new(),
            pre_deploy: Vec::new(),
            ports: Vec::new(),
            dns_search: Vec::new(),
            extra_hosts: BTreeMap::new(),
            dns_servers: Vec::new(),
            hostname: None,
            domain_name: None,
            sysctls: BTreeMap::new(),
            host_network: false,
            outgoing: Outgoing::All,
            restart: RestartPolicy::default(),
            stop_grace: ReplicaTemplate::DEFAULT_STOP_GRACE,
            on_partition: OnPartition::default(),
            failover: None,
            restart_nonce: 0,
        }
    }

    /// Returns the lowest feature level that knows all fields in use.
    pub fn needs(&self) -> FeatureLevel {
        // The pattern names every field, so that a new one does not compile without a decision about its level.
        let ReplicaTemplate {
            main: _,
            sidecars: _,
            init: _,
            pre_deploy: _,
            ports: _,
            dns_search: _,
            extra_hosts: _,
            dns_servers: _,
            hostname: _,
            domain_name: _,
            sysctls: _,
            host_network: _,
            outgoing: _,
            restart: _,
            stop_grace: _,
            on_partition: _,
            failover: _,
            restart_nonce: _,
        } = self;
        self.containers().map(ContainerSpec::needs).max().unwrap_or_default()
    }

    /// Returns the grace period of a replica that autoscaling removes. The default is short only so that commands end. It
    /// is part of the hash of every revision, so the same number in a file counts as not stated.
    pub fn time_to_finish(&self) -> Millis {
        const HOUR: Millis = Millis::from_secs(3_600);
        if self.stop_grace == ReplicaTemplate::DEFAULT_STOP_GRACE { HOUR } else { self.stop_grace }
    }

    /// Iterates over all containers in the order in which they start: init containers, sidecars, the main container.
    pub fn containers(&self) -> impl Iterator<Item = &ContainerSpec> {
        self.init.iter().chain(&self.sidecars).chain([&self.main])
    }

    /// Iterates over the mounts of all containers.
    pub fn mounts(&self) -> impl Iterator<Item = &Mount> {
        self.containers().flat_map(|container| &container.mounts)
    }

    /// Iterates over all images that a node needs for the replica. One can occur several times.
    pub fn images(&self) -> impl Iterator<Item = &ImageRef> {
        self.containers().flat_map(ContainerSpec::images)
    }

    /// Returns the digests of those images.
    pub fn digests(&self) -> BTreeSet<crate::Digest> {
        self.images().filter_map(|image| image.digest.clone()).collect()
    }

    /// Returns the names of the volumes that the replica uses.
    pub fn volumes(&self) -> BTreeSet<&Name> {
        self.containers().flat_map(ContainerSpec::volumes).collect()
    }

    /// Returns the size limit of a volume: the smallest one that its mounts state.
    pub fn volume_size(&self, volume: &Name) -> Option<Bytes> {
        let size = |mount: &Mount| match mount {
            Mount::Volume { name, size, .. } => size.filter(|_| name == volume),
            Mount::Tmpfs { .. }
            | Mount::Image { .. }
            | Mount::HostPath { .. }
            | Mount::Nfs { .. }
            | Mount::Values { .. } => None,
        };
        self.containers().flat_map(|container| &container.mounts).filter_map(size).min()
    }

    /// Whether at most one replica of a slot may run at a time: the node stops it before it is replaced elsewhere, or it
    /// has a volume of its own, or uses the ports of its host.
    pub fn runs_once(&self) -> bool {
        let is_stopped_first = match self.on_partition {
            OnPartition::Stop => true,
            OnPartition::Continue => false,
        };
        is_stopped_first || self.host_network || self.own_volumes().next().is_some()
    }

    /// Iterates over the configs and secrets that the replica uses. One can occur several times.
    pub fn value_refs(&self) -> impl Iterator<Item = &ValueRef> {
        self.containers().flat_map(ContainerSpec::value_refs)
    }

    /// Iterates over the same containers, to change them before the template becomes a revision.
    pub fn containers_mut(&mut self) -> impl Iterator<Item = &mut ContainerSpec> {
        self.init.iter_mut().chain(&mut self.sidecars).chain([&mut self.main])
    }
}

/// The address of a name in `/etc/hosts`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HostAddress {
    Fixed(IpAddr),
    /// The address at which a replica reaches its own node. Its text is `host-gateway`, as in Docker.
    Gateway,
}

impl FromStr for HostAddress {
    type Err = AddrParseError;

    fn from_str(text: &str) -> Result<HostAddress, AddrParseError> {
        if text == "host-gateway" { Ok(HostAddress::Gateway) } else { text.parse().map(HostAddress::Fixed) }
    }
}

impl fmt::Display for HostAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            HostAddress::Fixed(address) => address.fmt(f),
            HostAddress::Gateway => f.write_str("host-gateway"),
        }
    }
}

/// A port that a replica listens on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Port {
    pub name: Name,
    /// The port number in the replica, 1 to 65535.
    pub port: u16,
    pub protocol: Protocol,
    /// The published port: a port of every node that is load-balanced over the ready replicas of the service.
    pub publish: Option<u16>,
    /// The number of consecutive ports from `port` and from `publish` on, at least 1.
    pub count: u16,
    /// The only address of the nodes on which the port is published. `None`: all addresses.
    pub address: Option<IpAddr>,
    /// Whether a node publishes the port only for its own replicas, which then see the address of the client.
    pub local: bool,
}

impl Port {
    /// Returns the port of another revision that stands for this one of the `declared` ports.
    ///
    /// A release can rename or renumber a port together with its routes and rules. The replicas of the previous revision
    /// still have to serve, during the rollout and after a rollback. So a port that the spec no longer names also matches
    /// if it has the same number, or if both have only one port. A port that the spec has added matches nothing: its
    /// callers must not get to another port, which may be protected.
    pub fn counterpart<'a>(&self, declared: &[Port], ports: &'a [Port]) -> Option<&'a Port> {
        let is_alike = |port: &&Port| port.protocol == self.protocol;
        let (declared, ports) = (declared.iter().filter(is_alike), ports.iter().filter(is_alike));
        let is_only = declared.clone().count() == 1 && ports.clone().count() == 1;
        let mut renamed = ports.clone().filter(|port| declared.clone().all(|kept| kept.name != port.name));
        let found = ports.clone().find(|port| port.name == self.name);
        found.or_else(|| renamed.find(|port| is_only || port.port == self.port))
    }

    /// Limit of the ports in one range.
    pub const MAX_COUNT: u16 = 16_384;

    /// Returns a single TCP port that is not published.
    pub fn new(name: Name, port: u16) -> Port {
        Port { name, port, protocol: Protocol::Tcp, publish: None, count: 1, address: None, local: false }
    }

    /// Returns the port numbers in the replica.
    pub fn numbers(&self) -> RangeInclusive<u16> {
        port_range(self.port, self.count)
    }

    /// Returns the published port numbers.
    pub fn published(&self) -> Option<RangeInclusive<u16>> {
        self.publish.map(|first| port_range(first, self.count))
    }

    /// Whether the published port takes the connections of a host's program that is bound to this address.
    pub fn takes(&self, protocol: Protocol, bound: SocketAddr) -> bool {
        let at = bound.ip().to_canonical();
        self.protocol == protocol
            && self.published().is_some_and(|ports| ports.contains(&bound.port()))
            && self.address.is_none_or(|address| at.is_unspecified() || address == at)
    }

    /// Whether only the hosts themselves reach the published port.
    pub fn is_on_loopback(&self) -> bool {
        self.address.is_some_and(|address| address.to_canonical().is_loopback())
    }

    /// Whether the port is a range, or is published at one address or on its own node only.
    pub fn has_options(&self) -> bool {
        self.count != 1 || self.address.is_some() || self.local
    }
}

/// Returns `count` ports from `first` on, without those above 65535.
pub fn port_range(first: u16, count: u16) -> RangeInclusive<u16> {
    first..=first.saturating_add(count.saturating_sub(1))
}

/// When a node restarts a container that ended, and after which pause.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RestartPolicy {
    pub when: RestartWhen,
    /// The most restarts in a row, after which the program stays down.
    pub limit: Option<u32>,
    pub backoff: Backoff,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestartWhen {
    Always,
    /// Only after a non-zero exit code or a signal.
    OnFailure,
    /// Like `OnFailure` once the replica has listened on a port. Otherwise it stays down: it may be a script.
    IfListening,
    /// The cluster replaces a replica that has failed.
    Never,
    /// Neither the node nor the cluster starts the program again; only a deploy does.
    Once,
}

/// The pause before a restart: none before the first, `base` before the second, then doubled up to `max`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backoff {
    pub base: Millis,
    pub max: Millis,
    /// A container that was healthy for this long begins again with the first restart.
    pub reset_after: Millis,
}

impl Backoff {
    /// Returns the pause before restart number `restart`, counted from 1 since the last reset.
    pub fn delay(&self, restart: u32) -> Millis {
        backoff::Backoff::from_millis(self.base.0, self.max.0).pause_after(restart.saturating_sub(1)).into()
    }
}

impl RestartPolicy {
    /// Whether the cluster leaves a replica down that its node no longer restarts.
    pub fn gives_up(&self) -> bool {
        self.limit.is_some() || self.when == RestartWhen::IfListening
    }
}

impl Default for RestartPolicy {
    fn default() -> RestartPolicy {
        let backoff = Backoff {
            base: Millis::from_secs(10),
            max: Millis::from_secs(300),
            reset_after: Millis::from_secs(600),
        };
        RestartPolicy { when: RestartWhen::Always, limit: None, backoff }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_published_port_takes_only_connections_to_its_numbers_and_its_address() {
        for (address, protocol, bound, expected) in [
            (None, Protocol::Tcp, "127.0.0.53:53", true),
            (None, Protocol::Tcp, "[::]:54", true),
            (None, Protocol::Tcp, "0.0.0.0:55", false),
            (None, Protocol::Udp, "0.0.0.0:53", false),
            (Some("10.0.0.5"), Protocol::Tcp, "127.0.0.53:53", false),
            (Some("10.0.0.5"), Protocol::Tcp, "[::ffff:10.0.0.5]:53", true),
            (Some("10.0.0.5"), Protocol::Tcp, "0.0.0.0:53", true),
        ] {
            let address = address.map(|text| text.parse().unwrap());
            let port = Port { publish: Some(53), count: 2, address, ..Port::new("dns".parse().unwrap(), 55) };
            assert_eq!(port.takes(protocol, bound.parse().unwrap()), expected, "{address:?} and {bound}");
        }
    }

    #[test]
    fn restarts_at_once_then_doubles_the_pause_up_to_the_limit() {
        let backoff = RestartPolicy::default().backoff;
        let secs = |n| backoff.delay(n).0 / 1_000;
        assert_eq!([1, 2, 3, 4, 5, 6, 7, 8, 200].map(secs), [0, 10, 20, 40, 80, 160, 300, 300, 300]);
    }
}
