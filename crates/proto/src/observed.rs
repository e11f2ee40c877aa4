//! Conversions of observed state: replicas, containers and their exits.

use std::net::Ipv4Addr;

use model::{
    Bytes, ContainerObserved, ContainerState, Exit, ExitCause, LimitHits, Millis, Observed, ObservedIpv6,
    Protocol, ReplicaId, Stop, Timeline, Timestamp,
};

use crate::{
    error::{DecodeError, Problem, Within},
    field, table, v1,
};

field::same_variants! {
    Phase { Assigned, Preparing, Prepared, Running, Stopping, Completed, Failed, Removed }
}

table::conversions! {
    Observed as v1::Observed {
        replica: newtype(ReplicaId),
        phase: value(v1::Phase),
        ready_since as ready_since_unix_ms: optional_newtype(Timestamp),
        longest_ready as longest_ready_ms: optional_newtype(Millis),
        timeline: required,
        address as address_ipv4: with(|address| address.map(u32::from), |wire| wire.map(Ipv4Addr::from)),
        ipv6: optional,
        containers: list,
        message: same,
    }
}

impl From<&ObservedIpv6> for v1::ObservedIpv6 {
    fn from(ipv6: &ObservedIpv6) -> Self {
        let address = ipv6.address.octets().to_vec().into();
        v1::ObservedIpv6 { address, ports: ipv6.ports.iter().map(Into::into).collect() }
    }
}

impl TryFrom<v1::ObservedIpv6> for ObservedIpv6 {
    type Error = DecodeError;
    fn try_from(wire: v1::ObservedIpv6) -> Result<Self, DecodeError> {
        let length = |_| Problem::Length { found: wire.address.len(), expected: 16 };
        let octets = <[u8; 16]>::try_from(wire.address.as_ref()).map_err(length).within("address")?;
        let ports = wire.ports.into_iter().map(TryFrom::try_from).collect::<Result<_, _>>();
        Ok(ObservedIpv6 { address: octets.into(), ports: ports.within("ports")? })
    }
}

impl From<&(Protocol, u16)> for v1::OpenPort {
    fn from((protocol, port): &(Protocol, u16)) -> Self {
        v1::OpenPort { protocol: v1::Protocol::from(*protocol).into(), port: (*port).into() }
    }
}

impl TryFrom<v1::OpenPort> for (Protocol, u16) {
    type Error = DecodeError;
    fn try_from(wire: v1::OpenPort) -> Result<Self, DecodeError> {
        let protocol = field::value::<v1::Protocol, _>(wire.protocol, "protocol")?;
        Ok((protocol, field::port(wire.port, "port")?))
    }
}

table::conversions! {
    Timeline as v1::Timeline {
        received as received_unix_ms: optional_newtype(Timestamp),
        image_ready as image_ready_unix_ms: optional_newtype(Timestamp),
        started as started_unix_ms: optional_newtype(Timestamp),
        ready as ready_unix_ms: optional_newtype(Timestamp),
    }
}

impl From<&ContainerObserved> for v1::ContainerObserved {
    fn from(container: &ContainerObserved) -> Self {
        use v1::container_observed::{BackingOff, Ended, LimitsReached, Running, State, Waiting};
        let model::LimitHits { memory, pids, cpu } = container.limits;
        let state = match container.state {
            ContainerState::Waiting => State::Waiting(Waiting {}),
            ContainerState::Running { pid, since, ready } => {
                State::Running(Running { pid, since_unix_ms: since.0, ready })
            }
            ContainerState::BackingOff { until } => State::BackingOff(BackingOff { until_unix_ms: until.0 }),
            ContainerState::Ended => State::Ended(Ended {}),
        };
        v1::ContainerObserved {
            name: container.name.to_string(),
            state: Some(state),
            restarts: container.restarts,
            last_exit: container.last_exit.as_ref().map(Into::into),
            image_probe: container.image_probe.as_ref().map(Into::into),
            limits: Some(LimitsReached { memory, pids, cpu }),
            written_bytes: container.written.map(|written| written.0),
        }
    }
}

impl TryFrom<v1::ContainerObserved> for ContainerObserved {
    type Error = DecodeError;
    fn try_from(wire: v1::ContainerObserved) -> Result<Self, DecodeError> {
        use v1::container_observed::State;
        let state = match field::kind(wire.state, "state")? {
            State::Waiting(_) => ContainerState::Waiting,
            State::Running(running) => ContainerState::Running {
                pid: running.pid,
                since: Timestamp(running.since_unix_ms),
                ready: running.ready,
            },
            State::BackingOff(backing_off) => {
                ContainerState::BackingOff { until: Timestamp(backing_off.until_unix_ms) }
            }
            State::Ended(_) => ContainerState::Ended,
        };
        Ok(ContainerObserved {
            name: field::parsed(&wire.name, "name")?,
            state,
            restarts: wire.restarts,
            last_exit: field::optional(wire.last_exit, "last_exit")?,
            image_probe: field::optional(wire.image_probe, "image_probe")?,
            // Agents of earlier versions do not count reached limits.
            limits: wire.limits.map_or_else(LimitHits::default, |wire| LimitHits {
                memory: wire.memory,
                pids: wire.pids,
                cpu: wire.cpu,
            }),
            written: wire.written_bytes.map(Bytes),
        })
    }
}

impl From<Stop> for v1::Stop {
    fn from(stop: Stop) -> Self {
        v1::Stop { took_ms: stop.took.0, killed: stop.killed }
    }
}

impl From<v1::Stop> for Stop {
    fn from(wire: v1::Stop) -> Self {
        Stop { took: Millis(wire.took_ms), killed: wire.killed }
    }
}

table::conversions! {
    Exit as v1::Exit {
        cause: with(|cause| Some(cause.into()), |wire| field::kind(wire, "cause")?.try_into()?),
        at as at_unix_ms: newtype(Timestamp),
        ran_for as ran_for_ms: newtype(Millis),
    }
}

impl From<&ExitCause> for v1::exit::Cause {
    fn from(cause: &ExitCause) -> Self {
        use v1::exit::{Cause, NotStarted, OutOfMemory, ProbeFailed, StorageExceeded, Unknown};
        match cause {
            ExitCause::Code(code) => Cause::Code((*code).into()),
            ExitCause::Signal(signal) => Cause::Signal((*signal).into()),
            ExitCause::OutOfMemory { limit, peak } => {
                Cause::OutOfMemory(OutOfMemory { limit_bytes: limit.0, peak_bytes: peak.0 })
            }
            ExitCause::StorageExceeded { limit, written } => {
                Cause::StorageExceeded(StorageExceeded { limit_bytes: limit.0, written_bytes: written.0 })
            }
            ExitCause::ProbeFailed { probe, detail } => {
                Cause::ProbeFailed(ProbeFailed { probe: probe.clone(), detail: detail.clone() })
            }
            ExitCause::NotStarted { reason } => Cause::NotStarted(NotStarted { reason: reason.clone() }),
            ExitCause::Unknown => Cause::Unknown(Unknown {}),
        }
    }
}

impl TryFrom<v1::exit::Cause> for ExitCause {
    type Error = DecodeError;
    fn try_from(wire: v1::exit::Cause) -> Result<Self, DecodeError> {
        use v1::exit::Cause;
        Ok(match wire {
            Cause::Code(code) => ExitCause::Code(field::ranged(code, 0..=255, "code")?),
            Cause::Signal(signal) => ExitCause::Signal(field::ranged(signal, 0..=255, "signal")?),
            Cause::OutOfMemory(oom) => {
                ExitCause::OutOfMemory { limit: Bytes(oom.limit_bytes), peak: Bytes(oom.peak_bytes) }
            }
            Cause::StorageExceeded(of) => {
                ExitCause::StorageExceeded { limit: Bytes(of.limit_bytes), written: Bytes(of.written_bytes) }
            }
            Cause::ProbeFailed(failed) => {
                ExitCause::ProbeFailed { probe: failed.probe, detail: failed.detail }
            }
            Cause::NotStarted(failed) => ExitCause::NotStarted { reason: failed.reason },
            Cause::Unknown(_) => ExitCause::Unknown,
        })
    }
}
