//! The replica template: the specification of one replica. A change to it creates a new revision of the service.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use crate::{Bytes, ContainerSpec, FeatureLevel, Millis, Mount, Name, OnPartition, PreDeploy, ValueRef};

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
    pub extra_hosts: BTreeMap<String, IpAddr>,
    pub restart: RestartPolicy,
    /// The time between the stop signal and SIGKILL.
    pub stop_grace: Millis,
    pub on_partition: OnPartition,
    /// Incremented by each `rollout restart`, so that an unchanged spec becomes a new revision. Manifests do not
    /// contain it, and applying one keeps it.
    pub restart_nonce: u64,
}

impl ReplicaTemplate {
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
            restart: RestartPolicy::default(),
            stop_grace: Millis::from_secs(10),
            on_partition: OnPartition::default(),
            restart_nonce: 0,
        }
    }

    /// Returns the feature level that a node needs to run this template as specified. Older agents ignore newer fields.
    pub fn needs(&self) -> FeatureLevel {
        // The pattern names every field, so that a new one does not compile without a decision about its level.
        let ReplicaTemplate {
            main: _,
            sidecars: _,
            init: _,
            pre_deploy,
            ports: _,
            dns_search,
            extra_hosts,
            restart: _,
            stop_grace: _,
            on_partition: _,
            restart_nonce: _,
        } = self;
        let search = if dns_search.is_empty() { FeatureLevel::FIRST } else { FeatureLevel::DNS_SEARCH };
        let hosts = if extra_hosts.is_empty() { FeatureLevel::FIRST } else { FeatureLevel::EXTRA_HOSTS };
        let runs = if pre_deploy.is_empty() { FeatureLevel::FIRST } else { FeatureLevel::RUNS };
        self.containers().map(ContainerSpec::needs).fold(search.max(hosts).max(runs), FeatureLevel::max)
    }

    /// Iterates over all containers in the order in which they start: init containers, sidecars, the main container.
    pub fn containers(&self) -> impl Iterator<Item = &ContainerSpec> {
        self.init.iter().chain(&self.sidecars).chain([&self.main])
    }

    /// Returns the names of the volumes that the replica uses.
    pub fn volumes(&self) -> BTreeSet<&Name> {
        self.containers().flat_map(ContainerSpec::volumes).collect()
    }

    /// Returns the size limit of a volume: the smallest one that its mounts state.
    pub fn volume_size(&self, volume: &Name) -> Option<Bytes> {
        let size = |mount: &Mount| match mount {
            Mount::Volume { name, size, .. } => size.filter(|_| name == volume),
            Mount::Tmpfs { .. } | Mount::HostPath { .. } | Mount::Nfs { .. } | Mount::Values { .. } => None,
        };
        self.containers().flat_map(|container| &container.mounts).filter_map(size).min()
    }

    /// Whether at most one replica of a slot may run at a time: the node stops it before it is replaced elsewhere, or it
    /// uses a volume.
    pub fn runs_once(&self) -> bool {
        let is_stopped_first = match self.on_partition {
            OnPartition::Stop => true,
            OnPartition::Continue => false,
        };
        is_stopped_first || !self.volumes().is_empty()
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

/// A port that a replica listens on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Port {
    pub name: Name,
    /// The port number in the replica, 1 to 65535.
    pub port: u16,
    pub protocol: Protocol,
    /// The published port: a port of every node that is load-balanced over the ready replicas of the service.
    pub publish: Option<u16>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Protocol {
    Tcp,
    Udp,
}

impl Protocol {
    pub fn as_str(self) -> &'static str {
        match self {
            Protocol::Tcp => "tcp",
            Protocol::Udp => "udp",
        }
    }
}

/// When a node restarts a container that ended, and after which pause.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RestartPolicy {
    pub when: RestartWhen,
    pub backoff: Backoff,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestartWhen {
    Always,
    /// Only after a non-zero exit code or a signal.
    OnFailure,
    Never,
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
        match restart {
            0 | 1 => Millis::ZERO,
            n => {
                let doublings = (n - 2).min(63);
                Millis(self.base.0.saturating_mul(1 << doublings).min(self.max.0))
            }
        }
    }
}

impl Default for RestartPolicy {
    fn default() -> RestartPolicy {
        let backoff = Backoff {
            base: Millis::from_secs(10),
            max: Millis::from_secs(300),
            reset_after: Millis::from_secs(600),
        };
        RestartPolicy { when: RestartWhen::Always, backoff }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restarts_at_once_then_doubles_the_pause_up_to_the_limit() {
        let backoff = RestartPolicy::default().backoff;
        let secs = |n| backoff.delay(n).0 / 1_000;
        assert_eq!([1, 2, 3, 4, 5, 6, 7, 8, 200].map(secs), [0, 10, 20, 40, 80, 160, 300, 300, 300]);
    }
}
