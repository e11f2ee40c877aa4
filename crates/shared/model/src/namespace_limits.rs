//! The most that one namespace may use of the cluster.

use crate::{Bytes, MilliCpu};

/// `None` means no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NamespaceLimits {
    pub cpu: Option<MilliCpu>,
    pub memory: Option<Bytes>,
    pub replicas: Option<u32>,
    /// The number of volumes.
    pub volumes: Option<u32>,
    /// The sum of the size limits of volumes.
    pub volume_storage: Option<Bytes>,
    /// The size of pushed images.
    pub image_storage: Option<Bytes>,
    pub published_ports: Option<u32>,
    /// The number of services, jobs, routes, configs, secrets, names of pushed images and registry logins.
    pub objects: Option<u32>,
    /// The size of the values of configs and secrets.
    pub config_storage: Option<Bytes>,
}

impl NamespaceLimits {
    /// Returns a limit in the unit of its quantity.
    pub fn of(&self, quantity: Quantity) -> Option<u64> {
        let NamespaceLimits {
            cpu,
            memory,
            replicas,
            volumes,
            volume_storage,
            image_storage,
            published_ports,
            objects,
            config_storage,
        } = *self;
        match quantity {
            Quantity::Cpu => cpu.map(|cpu| cpu.0),
            Quantity::Memory => memory.map(|bytes| bytes.0),
            Quantity::Replicas => replicas.map(u64::from),
            Quantity::Volumes => volumes.map(u64::from),
            Quantity::VolumeStorage => volume_storage.map(|bytes| bytes.0),
            Quantity::ImageStorage => image_storage.map(|bytes| bytes.0),
            Quantity::PublishedPorts => published_ports.map(u64::from),
            Quantity::Objects => objects.map(u64::from),
            Quantity::ConfigStorage => config_storage.map(|bytes| bytes.0),
        }
    }
}

/// The subject of a limit. Its amounts are thousandths of a core, bytes, or pieces.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Quantity {
    Cpu,
    Memory,
    Replicas,
    Volumes,
    VolumeStorage,
    ImageStorage,
    PublishedPorts,
    Objects,
    ConfigStorage,
}

impl Quantity {
    pub const ALL: [Quantity; 9] = [
        Quantity::Cpu,
        Quantity::Memory,
        Quantity::Replicas,
        Quantity::Volumes,
        Quantity::VolumeStorage,
        Quantity::ImageStorage,
        Quantity::PublishedPorts,
        Quantity::Objects,
        Quantity::ConfigStorage,
    ];

    /// Returns the field of `limits` in manifests.
    pub fn as_str(self) -> &'static str {
        match self {
            Quantity::Cpu => "cpu",
            Quantity::Memory => "memory",
            Quantity::Replicas => "replicas",
            Quantity::Volumes => "volumes",
            Quantity::VolumeStorage => "volumeStorage",
            Quantity::ImageStorage => "imageStorage",
            Quantity::PublishedPorts => "publishedPorts",
            Quantity::Objects => "objects",
            Quantity::ConfigStorage => "configStorage",
        }
    }

    /// Formats an amount for people. Sizes are exact if they are whole mebibytes, as those of manifests usually are.
    pub fn show(self, amount: u64) -> String {
        match self {
            Quantity::Cpu => MilliCpu(amount).to_string(),
            Quantity::Replicas | Quantity::Volumes | Quantity::PublishedPorts | Quantity::Objects => {
                amount.to_string()
            }
            Quantity::Memory | Quantity::VolumeStorage | Quantity::ImageStorage | Quantity::ConfigStorage => {
                if amount.is_multiple_of(1 << 20) {
                    Bytes(amount).to_string()
                } else {
                    Bytes(amount).roughly()
                }
            }
        }
    }
}
