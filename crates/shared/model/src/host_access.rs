//! Relaxations of the isolation between a container and its host.

/// The parts of the host that a container may use. The network belongs to the whole replica:
/// [`crate::ReplicaTemplate::host_network`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HostAccess {
    /// Root of the host, with all capabilities and devices, and without seccomp and masked paths.
    pub privileged: bool,
    /// Whether the container is in the PID namespace of the host.
    pub pid: bool,
    pub devices: Vec<Device>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Device {
    /// A device file of the node, or a directory of them.
    Path { source: String, target: String, read_only: bool },
    /// A name of the Container Device Interface, such as `nvidia.com/gpu=all`.
    Cdi(String),
}
