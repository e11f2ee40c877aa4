//! The specification of one container of a replica: image, command, limits, mounts and rights.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    Bytes, Digest, EnvValue, FeatureLevel, Health, Hook, HostAccess, MilliCpu, Mount, MountedValues, Name,
    RestartWhen, ValueRef,
};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContainerSpec {
    pub name: Name,
    pub image: ImageRef,
    /// Replaces the image's entrypoint, and then also its cmd (as Kubernetes' `command` does).
    pub command: Option<Vec<String>>,
    /// Replaces the image's cmd.
    pub args: Option<Vec<String>>,
    /// An absolute path. The default is that of the image, or `/`.
    pub working_dir: Option<String>,
    /// `user`, `uid`, `user:group` or `uid:gid`. The default is that of the image, or root.
    pub user: Option<String>,
    /// Extends the image's environment and overrides variables of the same name.
    pub env: BTreeMap<String, EnvValue>,
    /// Configs and secrets of which each key is a variable. Later ones override earlier ones, and `env` all.
    pub env_from: Vec<ValueRef>,
    /// Variables of the image that the container does not get.
    pub unset_env: BTreeSet<String>,
    pub resources: Resources,
    pub health: Health,
    /// A Linux signal number, 1 to 64. The default is that of the image, or SIGTERM.
    pub stop_signal: Option<u8>,
    pub mounts: Vec<Mount>,
    pub read_only_rootfs: bool,
    pub capabilities: Capabilities,
    /// Runs the command as a child of wharf's own init (PID 1), unless the command is an init itself.
    pub init: bool,
    /// Disables setuid programs and file capabilities (prctl(2), PR_SET_NO_NEW_PRIVS).
    pub no_new_privileges: bool,
    /// Values that the node inserts for `$(NAME)` in commands, arguments and probes. Other names remain as they are.
    pub command_values: BTreeMap<String, EnvValue>,
    /// Limits of setrlimit(2), by their names in lower case without `RLIMIT_`, such as `nofile`.
    pub ulimits: BTreeMap<String, Ulimit>,
    /// Supplementary groups besides those of the user: numbers, or names in the image.
    pub groups: Vec<String>,
    /// The size of `/dev/shm`. `None`: 64 MiB.
    pub shm_size: Option<Bytes>,
    /// Whether the standard streams are a pseudo-terminal, whose input never ends.
    pub terminal: bool,
    /// Whether the standard input never ends, also without a terminal.
    pub open_input: bool,
    /// Whether the node drops the output, so that there is no log.
    pub discards_logs: bool,
    pub post_start: Vec<Hook>,
    pub pre_stop: Vec<Hook>,
    pub host: HostAccess,
    /// The restart policy of a sidecar. `None`: that of the replica.
    pub restart: Option<RestartWhen>,
}

impl ContainerSpec {
    /// Returns a container with the defaults of a manifest that sets nothing but the name and the image.
    pub fn new(name: Name, image: ImageRef) -> ContainerSpec {
        ContainerSpec {
            name,
            image,
            command: None,
            args: None,
            working_dir: None,
            user: None,
            env: BTreeMap::new(),
            env_from: Vec::new(),
            unset_env: BTreeSet::new(),
            resources: Resources::default(),
            health: Health::default(),
            stop_signal: None,
            mounts: Vec::new(),
            read_only_rootfs: false,
            capabilities: Capabilities::default(),
            init: true,
            no_new_privileges: true,
            command_values: BTreeMap::new(),
            ulimits: BTreeMap::new(),
            groups: Vec::new(),
            shm_size: None,
            terminal: false,
            open_input: false,
            discards_logs: false,
            post_start: Vec::new(),
            pre_stop: Vec::new(),
            host: HostAccess::default(),
            restart: None,
        }
    }

    /// Returns the lowest feature level that knows all fields in use.
    pub fn needs(&self) -> FeatureLevel {
        // The pattern names every field, so that a new one does not compile without a decision about its level.
        let ContainerSpec {
            name: _,
            image: _,
            command: _,
            args: _,
            working_dir: _,
            user: _,
            env: _,
            resources: _,
            health: _,
            stop_signal: _,
            mounts: _,
            read_only_rootfs: _,
            capabilities: _,
            init: _,
            no_new_privileges: _,
            command_values: _,
            ulimits: _,
            groups: _,
            shm_size: _,
            terminal: _,
            env_from: _,
            unset_env: _,
            open_input: _,
            discards_logs: _,
            post_start: _,
            pre_stop: _,
            host: _,
            restart: _,
        } = self;
        FeatureLevel::PREVIOUS
    }

    /// Iterates over the names of the volumes that the container uses. One can occur several times.
    pub fn volumes(&self) -> impl Iterator<Item = &Name> {
        self.mounts.iter().filter_map(Mount::volume)
    }

    pub fn has_nfs(&self) -> bool {
        self.mounts.iter().any(|mount| matches!(mount, Mount::Nfs { .. }))
    }

    /// Iterates over the configs and secrets that the container uses. One can occur several times.
    pub fn value_refs(&self) -> impl Iterator<Item = &ValueRef> {
        let env = self
            .env
            .values()
            .chain(self.command_values.values())
            .flat_map(EnvValue::value_refs)
            .chain(&self.env_from);
        env.chain(self.mounts.iter().filter_map(Mount::values).flat_map(MountedValues::value_refs))
    }

    /// Iterates over the same uses, to set their contents before the template becomes a revision.
    pub fn value_refs_mut(&mut self) -> impl Iterator<Item = &mut ValueRef> {
        let texts = self.env.values_mut().chain(self.command_values.values_mut());
        let env = texts.flat_map(EnvValue::value_refs_mut).chain(&mut self.env_from);
        let mounted = self.mounts.iter_mut().filter_map(Mount::values_mut);
        env.chain(mounted.flat_map(MountedValues::value_refs_mut))
    }
}

/// Whether a text in the form of [`ContainerSpec::user`] means root.
pub fn is_root_user(user: &str) -> bool {
    matches!(user.split(':').next(), Some("" | "0" | "root"))
}

/// An image reference as the user wrote it, and the digest that it had when the spec was applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImageRef {
    pub reference: String,
    /// The digest of the image's manifest or index. Set when a spec is applied; every revision has it.
    pub digest: Option<Digest>,
    /// `true` if nodes pull the image from a registry, `false` if it was loaded or pushed into the cluster.
    pub from_registry: bool,
    pub platforms: crate::Platforms,
}

impl ImageRef {
    /// Returns a reference that has not been resolved to a digest yet.
    pub fn named(reference: impl Into<String>) -> ImageRef {
        ImageRef {
            reference: reference.into(),
            digest: None,
            from_registry: false,
            platforms: Default::default(),
        }
    }

    /// Whether both references are the same name, however it is written: `app` is `docker.io/library/app:latest`.
    pub fn has_same_name(&self, other: &ImageRef) -> bool {
        let name = |image: &ImageRef| image.reference.parse::<image_name::Reference>().ok();
        self.reference == other.reference || name(self).is_some_and(|own| Some(own) == name(other))
    }
}

/// The resource limits of a container. The default is 512 MiB and 512 processes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Resources {
    /// CPU time that the container may use. `None` means no limit.
    pub cpu: Option<MilliCpu>,
    /// Memory, swap included, that the container may use. `None` means no limit.
    pub memory: Option<Bytes>,
    /// The number of processes and threads. `None` means no limit.
    pub pids: Option<u32>,
    /// Limit of the writable layer: files outside of mounts and volumes. `None` means no limit.
    pub ephemeral_storage: Option<Bytes>,
    pub reserve: Reservation,
}

/// The resources that the scheduler reserves instead of the limits. `None`: as much as the limit, or nothing without one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Reservation {
    pub cpu: Option<MilliCpu>,
    pub memory: Option<Bytes>,
}

impl Resources {
    pub fn reserved_cpu(&self) -> MilliCpu {
        self.reserve.cpu.or(self.cpu).unwrap_or(MilliCpu(0))
    }

    pub fn reserved_memory(&self) -> Bytes {
        self.reserve.memory.or(self.memory).unwrap_or(Bytes(0))
    }
}

/// A limit of setrlimit(2). `None` means unlimited.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ulimit {
    pub soft: Option<u64>,
    pub hard: Option<u64>,
}

impl Default for Resources {
    fn default() -> Resources {
        let (memory, pids) = (Some(Bytes(512 << 20)), Some(512));
        Resources { cpu: None, memory, pids, ephemeral_storage: None, reserve: Reservation::default() }
    }
}

/// Changes to the default capability set. Names are upper-case without `CAP_`, such as `NET_BIND_SERVICE`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Capabilities {
    pub base: CapabilityBase,
    pub add: BTreeSet<String>,
    /// `ALL` drops every capability that `add` does not contain.
    pub drop: BTreeSet<String>,
}

/// The set of capabilities that `add` and `drop` change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CapabilityBase {
    /// [`Capabilities::DEFAULT`].
    #[default]
    Wharf,
    /// Also AUDIT_WRITE, MKNOD and NET_RAW. Unlike in `add`, they do not cost the replica its user namespace, in which
    /// they grant nearly nothing. They let programs start that have them as file capabilities, such as ping.
    Docker,
}

impl Capabilities {
    /// The capabilities of a container whose manifest changes none: Docker's defaults without MKNOD, NET_RAW and
    /// AUDIT_WRITE, which allow creating devices, raw sockets and audit records.
    pub const DEFAULT: [&'static str; 11] = [
        "CHOWN",
        "DAC_OVERRIDE",
        "FOWNER",
        "FSETID",
        "KILL",
        "NET_BIND_SERVICE",
        "SETFCAP",
        "SETGID",
        "SETPCAP",
        "SETUID",
        "SYS_CHROOT",
    ];

    /// Every capability of Linux 6.x, in the kernel's order. Source: capabilities(7).
    pub const ALL: [&'static str; 41] = [
        "CHOWN",
        "DAC_OVERRIDE",
        "DAC_READ_SEARCH",
        "FOWNER",
        "FSETID",
        "KILL",
        "SETGID",
        "SETUID",
        "SETPCAP",
        "LINUX_IMMUTABLE",
        "NET_BIND_SERVICE",
        "NET_BROADCAST",
        "NET_ADMIN",
        "NET_RAW",
        "IPC_LOCK",
        "IPC_OWNER",
        "SYS_MODULE",
        "SYS_RAWIO",
        "SYS_CHROOT",
        "SYS_PTRACE",
        "SYS_PACCT",
        "SYS_ADMIN",
        "SYS_BOOT",
        "SYS_NICE",
        "SYS_RESOURCE",
        "SYS_TIME",
        "SYS_TTY_CONFIG",
        "MKNOD",
        "LEASE",
        "AUDIT_WRITE",
        "AUDIT_CONTROL",
        "SETFCAP",
        "MAC_OVERRIDE",
        "MAC_ADMIN",
        "SYSLOG",
        "WAKE_ALARM",
        "BLOCK_SUSPEND",
        "AUDIT_READ",
        "PERFMON",
        "BPF",
        "CHECKPOINT_RESTORE",
    ];

    /// Returns the capabilities that the container gets.
    pub fn effective(&self) -> BTreeSet<&str> {
        let keeps_default = |name: &&str| !self.drop.contains("ALL") && !self.drop.contains(*name);
        let more: &[&str] = match self.base {
            CapabilityBase::Wharf => &[],
            CapabilityBase::Docker => &["AUDIT_WRITE", "MKNOD", "NET_RAW"],
        };
        Capabilities::DEFAULT
            .into_iter()
            .chain(more.iter().copied())
            .filter(keeps_default)
            .chain(self.add.iter().map(String::as_str))
            .collect()
    }
}
