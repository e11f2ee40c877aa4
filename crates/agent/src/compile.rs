//! Translates a container of a replica and its image to an OCI runtime spec. Pure.
//!
//! The rules are those of Docker and Kubernetes: `command` replaces the image's entrypoint and drops its cmd, and
//! `args` replaces its cmd. The environment of the manifest takes precedence over that of wharf, which takes precedence
//! over that of the image. Defaults are restrictive: no new privileges, eleven capabilities, the default seccomp
//! profile, masked paths, and nosuid and nodev on all mounts.

pub(crate) mod entrypoint;
mod healthcheck;

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use image::{ImageConfig, User};
use model::{Assignment, Capabilities, ContainerSpec, EnvValue, Mount, Name, NfsExport, Resources};
use oci_spec::{
    OciSpecError,
    runtime::{
        self as oci, Capability, LinuxBuilder, LinuxCapabilitiesBuilder, LinuxCpuBuilder,
        LinuxIdMappingBuilder, LinuxMemoryBuilder, LinuxNamespaceBuilder, LinuxNamespaceType,
        LinuxPidsBuilder, LinuxResourcesBuilder, LinuxSeccomp, MountBuilder, ProcessBuilder, RootBuilder,
        Spec, SpecBuilder, UserBuilder,
    },
};
use runtime::NfsSource;

pub(crate) use healthcheck::image_probe;

/// The number of uids and gids of a replica. Images use ids up to 65,534, which is `nobody`.
pub(crate) const IDS_PER_REPLICA: u32 = 65_536;

/// The default search path of programs. Images rely on this value of Docker.
const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

pub(crate) const SIGTERM: u8 = 15;

/// The period of the CPU quota, equal to the kernel's default.
const CPU_PERIOD_US: u64 = 100_000;

/// Paths that moby and runc hide from containers, and some that were found to leak host data later. Source: moby's
/// `DefaultSpec`.
const MASKED: [&str; 12] = [
    "/proc/acpi",
    "/proc/asound",
    "/proc/interrupts",
    "/proc/kcore",
    "/proc/keys",
    "/proc/latency_stats",
    "/proc/sched_debug",
    "/proc/scsi",
    "/proc/timer_list",
    "/proc/timer_stats",
    "/sys/devices/virtual/powercap",
    "/sys/firmware",
];

const READ_ONLY: [&str; 5] = ["/proc/bus", "/proc/fs", "/proc/irq", "/proc/sys", "/proc/sysrq-trigger"];

#[derive(Debug, thiserror::Error)]
pub(crate) enum CompileError {
    #[error(
        "container {container}: neither the image {image} nor the manifest has a command; \
         set `command` in the manifest"
    )]
    NothingToRun { container: Name, image: String },
    #[error("container {container}: this version does not know capability {capability:?}")]
    Capability { container: Name, capability: String },
    #[error(
        "container {container}: the image {image} has the unknown stop signal {signal:?}; \
         set `stopSignal` in the manifest"
    )]
    StopSignal { container: Name, image: String, signal: String },
    #[error("container {container}: cannot create its OCI spec")]
    Spec { container: Name, source: OciSpecError },
}

/// The input for a spec.
#[derive(Debug)]
pub(crate) struct Source<'a> {
    pub assignment: &'a Assignment,
    pub container: &'a ContainerSpec,
    pub image: &'a ImageConfig,
    /// As resolved with the image's own `/etc/passwd` and `/etc/group`.
    pub user: &'a User,
    pub node: &'a Name,
    pub files: &'a EtcFiles,
    pub values: &'a ContainerValues,
    pub network_namespace: &'a Path,
    /// The host id of the container's root. The other ids of its user namespace follow. 0: all ids are those of the
    /// host. `None`: the container has the host's user namespace.
    pub first_host_id: Option<u32>,
    pub seccomp: LinuxSeccomp,
}

/// The replica's own files in `/etc`, on the host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct EtcFiles {
    pub hosts: PathBuf,
    pub hostname: PathBuf,
    pub resolv_conf: PathBuf,
}

/// The values of configs and secrets that a container uses, and its volumes.
#[derive(Clone, Default)]
pub(crate) struct ContainerValues {
    /// The texts of variables with values.
    pub env: BTreeMap<String, String>,
    /// The files and directories on the host, by the target of their mount.
    pub mounts: BTreeMap<String, PathBuf>,
}

impl std::fmt::Debug for ContainerValues {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ContainerValues").field("mounts", &self.mounts).finish_non_exhaustive()
    }
}

pub(crate) fn compile(source: &Source<'_>) -> Result<Spec, CompileError> {
    let argv = argv(source)?;
    let capabilities = capabilities(source)?;
    let written =
        |source_error| CompileError::Spec { container: source.container.name.clone(), source: source_error };
    spec(source, argv, capabilities).map_err(written)
}

/// Returns the stop signal of a container: from the manifest, else from the image, else SIGTERM.
pub(crate) fn stop_signal(container: &ContainerSpec, image: &ImageConfig) -> Result<u8, CompileError> {
    let Some(named) = image.stop_signal.as_ref().filter(|_| container.stop_signal.is_none()) else {
        return Ok(container.stop_signal.unwrap_or(SIGTERM));
    };
    model::observed::signal_number(named).ok_or_else(|| CompileError::StopSignal {
        container: container.name.clone(),
        image: container.image.reference.clone(),
        signal: named.clone(),
    })
}

fn spec(
    source: &Source<'_>,
    argv: Vec<String>,
    capabilities: oci::Capabilities,
) -> Result<Spec, OciSpecError> {
    let root = RootBuilder::default().path("rootfs").readonly(source.container.read_only_rootfs).build()?;
    SpecBuilder::default()
        .version("1.2.0")
        .hostname(source.assignment.hostname())
        .root(root)
        .process(process(source, argv, capabilities)?)
        .mounts(mounts(source)?)
        .linux(linux(source)?)
        .build()
}

fn process(
    source: &Source<'_>,
    argv: Vec<String>,
    capabilities: oci::Capabilities,
) -> Result<oci::Process, OciSpecError> {
    let user = source.user;
    // Without ambient capabilities, other users than root have none after exec. Only the bounding set remains.
    let held = if user.uid == 0 { capabilities.clone() } else { oci::Capabilities::new() };
    let user = UserBuilder::default()
        .uid(user.uid)
        .gid(user.gid)
        .additional_gids(user.additional_gids.clone())
        .build()?;
    let capabilities = LinuxCapabilitiesBuilder::default()
        .bounding(capabilities)
        .permitted(held.clone())
        .effective(held)
        .inheritable(oci::Capabilities::new())
        .ambient(oci::Capabilities::new())
        .build()?;
    ProcessBuilder::default()
        .terminal(false)
        .user(user)
        .args(argv)
        .env(environment(source))
        .cwd(working_dir(source))
        .capabilities(capabilities)
        .rlimits(Vec::new())
        .no_new_privileges(source.container.no_new_privileges)
        .build()
}

/// Whether a container only waits for the command that the client of an attached attempt supplies.
pub(crate) fn is_idle(assignment: &Assignment, container: &ContainerSpec) -> bool {
    assignment.attempt.is_some_and(|rules| rules.is_attached)
        && container.name == assignment.template.main.name
}

fn argv(source: &Source<'_>) -> Result<Vec<String>, CompileError> {
    let (container, image) = (source.container, source.image);
    if is_idle(source.assignment, container) {
        return Ok(vec![runtime::IDLE_PROGRAM.to_owned()]);
    }
    let (program, arguments) = match (&container.command, &container.args) {
        (Some(command), args) => (command.clone(), args.clone().unwrap_or_default()),
        (None, Some(args)) => (image.entrypoint.clone(), args.clone()),
        (None, None) => (image.entrypoint.clone(), image.cmd.clone()),
    };
    let argv = [program, arguments].concat();
    if argv.first().is_none_or(String::is_empty) {
        let image = container.image.reference.clone();
        return Err(CompileError::NothingToRun { container: container.name.clone(), image });
    }
    Ok(argv)
}

/// Builds the environment from defaults, image, wharf's own variables and manifest. Later values replace earlier ones
/// of the same name. `HOSTNAME` is only a default, because some images set it to the address that their program binds
/// to.
fn environment(source: &Source<'_>) -> Vec<String> {
    let assignment = source.assignment;
    let ours = [
        ("WHARF_NAMESPACE", assignment.service.namespace.to_string()),
        ("WHARF_NODE", source.node.to_string()),
        ("WHARF_REPLICA", assignment.replica.to_string()),
        ("WHARF_REVISION", assignment.revision.to_string()),
        ("WHARF_SERVICE", assignment.service.name.to_string()),
        ("WHARF_SLOT", assignment.slot.to_string()),
    ];
    let hostname = assignment.hostname();
    let mut environment: Vec<(&str, &str)> =
        vec![("PATH", PATH), ("HOME", &source.user.home), ("HOSTNAME", &hostname)];
    let image = source.image.env.iter().filter_map(|entry| entry.split_once('='));
    let ours = ours.iter().map(|(name, value)| (*name, value.as_str()));
    let manifest = source.container.env.iter().map(|(name, value)| match value {
        EnvValue::Text(text) => (name.as_str(), text.as_str()),
        EnvValue::Template(_) => (name.as_str(), source.values.env.get(name).map_or("", String::as_str)),
    });
    for (name, value) in image.chain(ours).chain(manifest) {
        match environment.iter_mut().find(|(known, _)| *known == name) {
            Some(entry) => entry.1 = value,
            None => environment.push((name, value)),
        }
    }
    environment.into_iter().map(|(name, value)| format!("{name}={value}")).collect()
}

fn working_dir(source: &Source<'_>) -> PathBuf {
    let image = Some(&source.image.working_dir).filter(|dir| !dir.is_empty());
    let dir = source.container.working_dir.as_ref().or(image).map_or("/", String::as_str);
    // Old image builders wrote relative directories. They start at the root.
    Path::new("/").join(dir)
}

fn capabilities(source: &Source<'_>) -> Result<oci::Capabilities, CompileError> {
    let granted: &Capabilities = &source.container.capabilities;
    let parse = |name: &str| {
        name.parse::<Capability>().map_err(|_| CompileError::Capability {
            container: source.container.name.clone(),
            capability: name.to_owned(),
        })
    };
    granted.effective().into_iter().map(parse).collect()
}

fn mounts(asked_by: &Source<'_>) -> Result<Vec<oci::Mount>, OciSpecError> {
    let mut mounts = vec![
        filesystem("/proc", "proc", &["nosuid", "noexec", "nodev"])?,
        filesystem("/dev", "tmpfs", &["nosuid", "noexec", "strictatime", "mode=755", "size=64k"])?,
        filesystem(
            "/dev/pts",
            "devpts",
            &["nosuid", "noexec", "newinstance", "ptmxmode=0666", "mode=0620", "gid=5"],
        )?,
        filesystem("/dev/shm", "tmpfs", &["nosuid", "noexec", "nodev", "mode=1777", "size=65536k"])?,
        filesystem("/dev/mqueue", "mqueue", &["nosuid", "noexec", "nodev"])?,
        filesystem("/sys", "sysfs", &["nosuid", "noexec", "nodev", "ro"])?,
        filesystem("/sys/fs/cgroup", "cgroup", &["nosuid", "noexec", "nodev", "ro"])?,
    ];
    let files = asked_by.files;
    for (target, file) in [
        ("/etc/hosts", &files.hosts),
        ("/etc/hostname", &files.hostname),
        ("/etc/resolv.conf", &files.resolv_conf),
    ] {
        let access = if asked_by.container.read_only_rootfs { "ro" } else { "rw" };
        mounts.push(bind(target, file, &["bind", access, "nosuid", "nodev", "noexec"])?);
    }
    let mut asked: Vec<&Mount> = asked_by.container.mounts.iter().collect();
    // A mount inside another one must come after it, regardless of the order in the manifest.
    asked.sort_by_key(|mount| mount.target().split('/').filter(|part| !part.is_empty()).count());
    for mount in asked {
        mounts.push(match mount {
            Mount::Tmpfs { target, size } => {
                filesystem(target, "tmpfs", &["nosuid", "nodev", "mode=1777", &format!("size={}", size.0)])?
            }
            Mount::HostPath { source, target, read_only } => {
                bind(target, Path::new(source), &writable(asked_by, *read_only))?
            }
            Mount::Volume { target, read_only, .. } => match asked_by.values.mounts.get(target) {
                Some(source) => {
                    let mut options = writable(asked_by, *read_only);
                    // Unlike a host path, a volume may get mount points. Files of other containers then stay visible.
                    options.extend(read_only.then_some("x-mount-points"));
                    bind(target, source, &options)?
                }
                None => continue,
            },
            Mount::Nfs { export, target } => nfs(asked_by, export, target)?,
            // Executable, because configs can be scripts.
            Mount::Values { target, .. } => match asked_by.values.mounts.get(target) {
                Some(source) => bind(target, source, &["rbind", "ro", "nosuid", "nodev"])?,
                None => continue,
            },
        });
    }
    Ok(mounts)
}

/// Returns the options of a mount with files that the container can change.
fn writable(source: &Source<'_>, read_only: bool) -> Vec<&'static str> {
    let access = if read_only { "ro" } else { "rw" };
    let mut options = vec!["rbind", access, "nosuid", "nodev"];
    // With `ridmap`, files keep their owners of the host, and files that the container's root creates belong to the
    // host's root. Without a range of its own, the container has the ids of the host anyway.
    options.extend(source.first_host_id.filter(|first| *first != 0).map(|_| "ridmap"));
    options
}

fn nfs(source: &Source<'_>, export: &NfsExport, target: &str) -> Result<oci::Mount, OciSpecError> {
    let NfsExport { server, path, read_only, create } = export.clone();
    let create = create.then_some((source.user.uid, source.user.gid));
    let (kind, from, create) = NfsSource { server, path, create }.to_oci();
    let access = if read_only { "ro" } else { "rw" };
    let options: Vec<&str> = [access, "nosuid", "nodev"].into_iter().chain(create.as_deref()).collect();
    mount(target, kind, Path::new(&from), &options)
}

fn filesystem(target: &str, kind: &str, options: &[&str]) -> Result<oci::Mount, OciSpecError> {
    mount(target, kind, Path::new(kind), options)
}

fn bind(target: &str, source: &Path, options: &[&str]) -> Result<oci::Mount, OciSpecError> {
    mount(target, "bind", source, options)
}

fn mount(target: &str, kind: &str, source: &Path, options: &[&str]) -> Result<oci::Mount, OciSpecError> {
    let options: Vec<String> = options.iter().map(ToString::to_string).collect();
    MountBuilder::default().destination(target).typ(kind).source(source).options(options).build()
}

fn linux(source: &Source<'_>) -> Result<oci::Linux, OciSpecError> {
    let user = source.first_host_id.map(|_| LinuxNamespaceType::User);
    let own = [
        LinuxNamespaceType::Pid,
        LinuxNamespaceType::Mount,
        LinuxNamespaceType::Ipc,
        LinuxNamespaceType::Uts,
        LinuxNamespaceType::Cgroup,
    ];
    let mut namespaces = Vec::new();
    for kind in own.into_iter().chain(user) {
        namespaces.push(LinuxNamespaceBuilder::default().typ(kind).build()?);
    }
    let shared =
        LinuxNamespaceBuilder::default().typ(LinuxNamespaceType::Network).path(source.network_namespace);
    namespaces.push(shared.build()?);
    let linux = LinuxBuilder::default()
        .namespaces(namespaces)
        .resources(resources(&source.container.resources)?)
        .seccomp(source.seccomp.clone())
        .masked_paths(MASKED.map(str::to_owned).to_vec())
        .readonly_paths(READ_ONLY.map(str::to_owned).to_vec());
    let Some(first) = source.first_host_id else { return linux.build() };
    let size = if first == 0 { u32::MAX } else { IDS_PER_REPLICA };
    let mapping = LinuxIdMappingBuilder::default().container_id(0u32).host_id(first).size(size).build()?;
    linux.uid_mappings(vec![mapping]).gid_mappings(vec![mapping]).build()
}

fn resources(resources: &Resources) -> Result<oci::LinuxResources, OciSpecError> {
    let memory = i64::try_from(resources.memory.0).unwrap_or(i64::MAX);
    // An equal limit for memory and for memory plus swap disables swap.
    let memory = LinuxMemoryBuilder::default().limit(memory).swap(memory).build()?;
    let pids = LinuxPidsBuilder::default().limit(i64::from(resources.pids)).build()?;
    let limits = LinuxResourcesBuilder::default().memory(memory).pids(pids);
    let Some(cpu) = resources.cpu else { return limits.build() };
    let quota = i64::try_from(cpu.0.saturating_mul(CPU_PERIOD_US / 1_000)).unwrap_or(i64::MAX);
    // One core equals 1024 shares. The kernel accepts values from 2 to 262144.
    let shares = cpu.0.saturating_mul(1_024).div_euclid(1_000).clamp(2, 262_144);
    // The kernel refuses a quota below one millisecond.
    let cpu =
        LinuxCpuBuilder::default().quota(quota.max(1_000)).period(CPU_PERIOD_US).shares(shares).build()?;
    limits.cpu(cpu).build()
}

#[cfg(test)]
pub(crate) mod tests;
