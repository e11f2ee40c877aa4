//! Random options of processes and of the network, and access to the host.

use std::{collections::BTreeMap, net::IpAddr};

use model::{Bytes, Device, HostAccess, Ulimit};
use proptest::collection::{btree_map, vec};
use proptest::option;
use proptest::prelude::*;
use proptest::sample::{select, subsequence};

/// Fields of a [`model::ContainerSpec`].
#[derive(Clone, Debug)]
pub(super) struct Process {
    pub(super) ulimits: BTreeMap<String, Ulimit>,
    pub(super) groups: Vec<String>,
    pub(super) shm_size: Option<Bytes>,
    pub(super) terminal: bool,
    pub(super) host: HostAccess,
}

pub(super) fn process() -> BoxedStrategy<Process> {
    let limit = prop_oneof![
        option::of(any::<u64>()).prop_map(|both| Ulimit { soft: both, hard: both }),
        (0u64..9, option::of(9u64..)).prop_map(|(soft, hard)| Ulimit { soft: Some(soft), hard }),
    ];
    let ulimits = btree_map(select(manifest::ULIMITS.to_vec()).prop_map(str::to_owned), limit, 0..3);
    let shm_size = option::of((4_096u64..1 << 40).prop_map(Bytes));
    (ulimits, vec("[a-z]{1,5}|0|[1-9][0-9]{0,4}", 0..3), shm_size, any::<bool>(), host())
        .prop_map(|(ulimits, groups, shm_size, terminal, host)| Process {
            ulimits,
            groups,
            shm_size,
            terminal,
            host,
        })
        .boxed()
}

fn host() -> impl Strategy<Value = HostAccess> {
    let path = |source: &str, target: &str, read_only| Device::Path {
        source: source.into(),
        target: target.into(),
        read_only,
    };
    let devices = vec![
        path("/dev/fuse", "/dev/fuse", false),
        path("/dev/ttyUSB0", "/dev/modem", true),
        Device::Cdi("nvidia.com/gpu=all".into()),
        Device::Cdi("example.org/fpga=0:1".into()),
    ];
    (any::<bool>(), any::<bool>(), subsequence(devices, 0..4).prop_shuffle())
        .prop_map(|(privileged, pid, devices)| HostAccess { privileged, pid, devices })
}

/// Fields of a [`model::ReplicaTemplate`].
#[derive(Clone, Debug)]
pub(super) struct Network {
    pub(super) dns_servers: Vec<IpAddr>,
    pub(super) hostname: Option<String>,
    pub(super) sysctls: BTreeMap<String, String>,
    pub(super) host_network: bool,
}

pub(super) fn network() -> BoxedStrategy<Network> {
    let name = r"net\.core\.somaxconn|kernel\.(sem|shmmax)|fs\.mqueue\.msg_max";
    let sysctls = btree_map(name, "[0-9]{1,4}( [0-9]{1,5})?", 0..3);
    let hostname = option::of(r"[A-Za-z0-9_]{1,8}(\.[a-z-]{1,4})?");
    (vec(any::<IpAddr>(), 0..=3), hostname, sysctls, proptest::bool::weighted(0.2))
        .prop_map(|(dns_servers, hostname, mut sysctls, host_network)| {
            sysctls.retain(|name, _| !(host_network && name.starts_with("net.")));
            Network { dns_servers, hostname, sysctls, host_network }
        })
        .boxed()
}
