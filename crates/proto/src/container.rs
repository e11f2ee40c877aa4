//! Conversions of containers with their commands, limits, mounts, capabilities and probes.

use model::{
    Bytes, Capabilities, ContainerSpec, Device, Digest, FileAccess, Health, HostAccess, ImageRef, MilliCpu,
    Millis, Mount, NfsExport, Probe, ProbeAction, Reservation, Resources, Ulimit, probe::ProbePort,
    volume_names,
};

use crate::{
    error::{DecodeError, Within},
    field, table, v1, values,
};

impl From<&ContainerSpec> for v1::ContainerSpec {
    fn from(spec: &ContainerSpec) -> Self {
        let (env, env_templates) = values::env_to_wire(&spec.env);
        let (command_texts, command_templates) = values::env_to_wire(&spec.command_values);
        v1::ContainerSpec {
            name: spec.name.to_string(),
            image: Some((&spec.image).into()),
            command: spec.command.clone().map(|items| v1::StringList { items }),
            args: spec.args.clone().map(|items| v1::StringList { items }),
            working_dir: spec.working_dir.clone(),
            user: spec.user.clone(),
            env,
            resources: Some((&spec.resources).into()),
            health: Some((&spec.health).into()),
            stop_signal: spec.stop_signal.map(u32::from),
            mounts: spec.mounts.iter().map(Into::into).collect(),
            read_only_rootfs: spec.read_only_rootfs,
            capabilities: Some((&spec.capabilities).into()),
            init: spec.init,
            new_privileges: !spec.no_new_privileges,
            env_templates,
            command_texts,
            command_templates,
            ulimits: spec.ulimits.iter().map(|(name, limit)| (name.clone(), limit.into())).collect(),
            groups: spec.groups.clone(),
            shm_bytes: spec.shm_size.map(|size| size.0),
            terminal: spec.terminal,
            restart: spec.restart.map(|when| v1::RestartWhen::from(when).into()),
            host: (spec.host != HostAccess::default()).then(|| (&spec.host).into()),
        }
    }
}

impl TryFrom<v1::ContainerSpec> for ContainerSpec {
    type Error = DecodeError;
    fn try_from(wire: v1::ContainerSpec) -> Result<Self, DecodeError> {
        let signal = |number| field::ranged(number, 1..=64, "stop_signal");
        let ulimit = |(name, limit)| Ok::<_, DecodeError>((name, Ulimit::try_from(limit)?));
        Ok(ContainerSpec {
            name: field::parsed(&wire.name, "name")?,
            image: field::required(wire.image, "image")?,
            command: wire.command.map(|list| list.items),
            args: wire.args.map(|list| list.items),
            working_dir: wire.working_dir,
            user: wire.user,
            env: values::env_from_wire((wire.env, wire.env_templates))?,
            resources: field::required(wire.resources, "resources")?,
            health: field::required(wire.health, "health")?,
            stop_signal: wire.stop_signal.map(signal).transpose()?,
            mounts: field::list(wire.mounts, "mounts")?,
            read_only_rootfs: wire.read_only_rootfs,
            capabilities: field::required(wire.capabilities, "capabilities")?,
            init: wire.init,
            no_new_privileges: !wire.new_privileges,
            command_values: values::env_from_wire((wire.command_texts, wire.command_templates))?,
            ulimits: wire.ulimits.into_iter().map(ulimit).collect::<Result<_, _>>()?,
            groups: wire.groups,
            shm_size: wire.shm_bytes.map(Bytes),
            terminal: wire.terminal,
            restart: wire
                .restart
                .map(|when| field::value::<v1::RestartWhen, _>(when, "restart"))
                .transpose()?,
            host: field::optional(wire.host, "host")?.unwrap_or_default(),
        })
    }
}

table::conversions! {
    ImageRef as v1::ImageRef {
        reference: same,
        digest: with(
            |digest| digest.as_ref().map(Digest::to_string),
            |wire| wire.map(|text| field::parsed(&text, "digest")).transpose()?,
        ),
        from_registry: same,
        platforms: with(
            |platforms| platforms.stored().map(ToString::to_string).collect(),
            |wire| crate::field::each_parsed(&wire, "platforms")?.into_iter().collect(),
        ),
    }

    Resources as v1::Resources {
        cpu as cpu_millicores: optional_newtype(MilliCpu),
        memory as memory_bytes: with(
            |limit| limit.map_or(0, |bytes| bytes.0),
            |wire| (wire > 0).then_some(Bytes(wire)),
        ),
        pids: with(|limit| limit.unwrap_or(0), |wire| (wire > 0).then_some(wire)),
        ephemeral_storage as ephemeral_storage_bytes: optional_newtype(Bytes),
        reserve: with(
            |reserve| (*reserve != Reservation::default()).then(|| reserve.into()),
            |wire| field::optional(wire, "reserve")?.unwrap_or_default(),
        ),
    }

    Reservation as v1::Reservation {
        cpu as cpu_millicores: optional_newtype(MilliCpu),
        memory as memory_bytes: optional_newtype(Bytes),
    }

    FileAccess as v1::FileAccess {
        owner: same,
        mode: with(|mode| u32::from(*mode), |wire| field::ranged(wire, 0..=0o777, "mode")?),
    }

    Ulimit as v1::Ulimit {
        soft: same,
        hard: same,
    }

    HostAccess as v1::HostAccess {
        privileged: same,
        pid: same,
        devices: list,
    }
}

impl From<&Device> for v1::Device {
    fn from(device: &Device) -> Self {
        use v1::device::{Kind, Path};
        let kind = match device.clone() {
            Device::Path { source, target, read_only } => Kind::Path(Path { source, target, read_only }),
            Device::Cdi(name) => Kind::Cdi(name),
        };
        v1::Device { kind: Some(kind) }
    }
}

impl TryFrom<v1::Device> for Device {
    type Error = DecodeError;
    fn try_from(wire: v1::Device) -> Result<Self, DecodeError> {
        use v1::device::{Kind, Path};
        Ok(match field::kind(wire.kind, "kind")? {
            Kind::Path(Path { source, target, read_only }) => Device::Path { source, target, read_only },
            Kind::Cdi(name) => Device::Cdi(name),
        })
    }
}

impl From<&Mount> for v1::Mount {
    fn from(mount: &Mount) -> Self {
        use v1::mount::Kind;
        let kind = match mount {
            Mount::Tmpfs { target, size } => {
                Kind::Tmpfs(v1::Tmpfs { target: target.clone(), size_bytes: size.0 })
            }
            Mount::HostPath { source, target, read_only, create, pin } => Kind::HostPath(v1::HostPath {
                pin: pin.is_some(),
                create: *create,
                source: source.clone(),
                target: target.clone(),
                read_only: *read_only,
            }),
            Mount::Volume { name, target, read_only, size, owner, sub_path, shared } => {
                Kind::Volume(v1::MountedVolume {
                    name: name.to_string(),
                    target: target.clone(),
                    read_only: *read_only,
                    size_bytes: size.map(|size| size.0),
                    owner: owner.clone(),
                    sub_path: sub_path.clone(),
                    shared: *shared,
                })
            }
            Mount::Nfs { export: NfsExport { server, path, read_only, create }, target } => {
                Kind::Nfs(v1::NfsExport {
                    server: server.clone(),
                    path: path.clone(),
                    target: target.clone(),
                    read_only: *read_only,
                    create: *create,
                })
            }
            Mount::Image { image, sub_path, target } => Kind::Image(v1::MountedImage {
                image: Some(image.into()),
                sub_path: sub_path.clone(),
                target: target.clone(),
            }),
            Mount::Values { target, source, owner, mode, executable, access } => {
                Kind::Values(v1::MountedValues {
                    access: access.iter().map(|(path, access)| (path.clone(), access.into())).collect(),
                    target: target.clone(),
                    source: Some(values::mounted_to_wire(source)),
                    owner: owner.clone(),
                    mode: mode.map(u32::from),
                    executable: executable.iter().cloned().collect(),
                })
            }
        };
        v1::Mount { kind: Some(kind) }
    }
}

impl TryFrom<v1::Mount> for Mount {
    type Error = DecodeError;
    fn try_from(wire: v1::Mount) -> Result<Self, DecodeError> {
        use v1::mount::Kind;
        Ok(match field::kind(wire.kind, "kind")? {
            Kind::Tmpfs(tmpfs) => Mount::Tmpfs { target: tmpfs.target, size: Bytes(tmpfs.size_bytes) },
            Kind::HostPath(v1::HostPath { source, target, read_only, create, pin }) => {
                let pin = pin.then(|| volume_names::of_host_path(&source));
                Mount::HostPath { source, target, read_only, create, pin }
            }
            Kind::Image(v1::MountedImage { image, sub_path, target }) => {
                Mount::Image { image: field::required(image, "image.image")?, sub_path, target }
            }
            Kind::Volume(volume) => Mount::Volume {
                name: field::parsed(&volume.name, "volume.name")?,
                target: volume.target,
                read_only: volume.read_only,
                size: volume.size_bytes.map(Bytes),
                owner: volume.owner,
                sub_path: volume.sub_path,
                shared: volume.shared,
            },
            Kind::Nfs(v1::NfsExport { server, path, target, read_only, create }) => {
                Mount::Nfs { export: NfsExport { server, path, read_only, create }, target }
            }
            Kind::Values(mounted) => {
                let mode = |mode| field::ranged(mode, 0..=0o777, "values.mode");
                let access = |(path, access)| Ok::<_, DecodeError>((path, FileAccess::try_from(access)?));
                Mount::Values {
                    target: mounted.target,
                    source: values::mounted_from_wire(mounted.source).within("values")?,
                    owner: mounted.owner,
                    mode: mounted.mode.map(mode).transpose()?,
                    executable: mounted.executable.into_iter().collect(),
                    access: mounted.access.into_iter().map(access).collect::<Result<_, _>>()?,
                }
            }
        })
    }
}

field::same_variants! {
    zero is the default:
    CapabilityBase { Wharf, Docker }
    ImageVolumes { Discard, Keep }
}

table::conversions! {
    Capabilities as v1::Capabilities {
        base: value(v1::CapabilityBase),
        add: with(|names| names.iter().cloned().collect(), |wire| wire.into_iter().collect()),
        drop: with(|names| names.iter().cloned().collect(), |wire| wire.into_iter().collect()),
    }

    Health as v1::Health {
        startup: optional,
        readiness: optional,
        liveness: optional,
        ignore_image: same,
    }
}

impl From<&Probe> for v1::Probe {
    fn from(probe: &Probe) -> Self {
        use v1::probe::Action;
        let action = match &probe.action {
            ProbeAction::Http { port, path } => {
                Action::Http(v1::HttpProbe { port: Some(port.into()), path: path.clone() })
            }
            ProbeAction::Tcp { port } => Action::Tcp(v1::TcpProbe { port: Some(port.into()) }),
            ProbeAction::Exec { command } => Action::Exec(v1::ExecProbe { command: command.clone() }),
        };
        v1::Probe {
            action: Some(action),
            interval_ms: probe.interval.0,
            timeout_ms: probe.timeout.0,
            successes: probe.successes,
            failures: probe.failures,
        }
    }
}

impl TryFrom<v1::Probe> for Probe {
    type Error = DecodeError;
    fn try_from(wire: v1::Probe) -> Result<Self, DecodeError> {
        use v1::probe::Action;
        let action = match field::kind(wire.action, "action")? {
            Action::Http(http) => {
                ProbeAction::Http { port: field::required(http.port, "http.port")?, path: http.path }
            }
            Action::Tcp(tcp) => ProbeAction::Tcp { port: field::required(tcp.port, "tcp.port")? },
            Action::Exec(exec) => ProbeAction::Exec { command: exec.command },
        };
        Ok(Probe {
            action,
            interval: Millis(wire.interval_ms),
            timeout: Millis(wire.timeout_ms),
            successes: wire.successes,
            failures: wire.failures,
        })
    }
}

impl From<&ProbePort> for v1::ProbePort {
    fn from(port: &ProbePort) -> Self {
        use v1::probe_port::Port;
        let port = match port {
            ProbePort::Number(number) => Port::Number((*number).into()),
            ProbePort::Named(name) => Port::Name(name.to_string()),
        };
        v1::ProbePort { port: Some(port) }
    }
}

impl TryFrom<v1::ProbePort> for ProbePort {
    type Error = DecodeError;
    fn try_from(wire: v1::ProbePort) -> Result<Self, DecodeError> {
        use v1::probe_port::Port;
        Ok(match field::kind(wire.port, "port")? {
            Port::Number(number) => ProbePort::Number(field::port(number, "number")?),
            Port::Name(name) => ProbePort::Named(field::parsed(&name, "name")?),
        })
    }
}
