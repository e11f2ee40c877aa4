//! Conversions of observed state: replicas, containers and their exits.

use model::{
    Bytes, ContainerObserved, ContainerState, Exit, ExitCause, FailedCheck, KilledProgram, LimitHits,
    MessageKind, Millis, Observed, ObservedHooks, ObservedIpv6, Protocol, ReplicaId, ReplicaMessage, Stop,
    Timeline, Timestamp,
};

use crate::{
    error::DecodeError,
    field, table,
    v1::{self, container_observed},
};

table::enums! {
    Phase { Assigned, Preparing, Prepared, Running, Stopping, Completed, Failed, Removed }
    MessageKind { Waiting, WaitingWithNote, Failed, Note }
}

table::conversions! {
    ObservedHooks as v1::ObservedHooks { are_running: same, failure: same }
    Observed as v1::Observed {
        replica: newtype(ReplicaId),
        phase: value(v1::Phase),
        ready_since as ready_since_unix_ms: optional_newtype(Timestamp),
        longest_ready as longest_ready_ms: optional_newtype(Millis),
        timeline: required,
        address as address_ipv4: optional(ipv4),
        ipv6: optional,
        containers: list,
        message as message and message_kind: with(
            |message| message_to_wire(message.as_ref()),
            |(text, kind)| text.map(|text| ReplicaMessage { kind: message_kind_from_wire(kind), text }),
        ),
        listens: same,
        unchanged_volumes: each(parsed),
        sleep: value(v1::Sleep),
        is_primary: same,
        hooks: unless_default,
        instruction: unless_default,
        closed_ports: with(
            |ports| ports.iter().copied().map(u32::from).collect(),
            |wire| wire.into_iter().take(u16::MAX.into()).filter_map(|port| port.try_into().ok()).collect(),
        ),
    }
    ObservedIpv6 as v1::ObservedIpv6 {
        address: with(
            |address| address.octets().to_vec().into(),
            |wire| field::array::<16>(&wire, "address")?.into(),
        ),
        ports: each(message),
    }
}

fn message_to_wire(message: Option<&ReplicaMessage>) -> (Option<String>, i32) {
    let kind = message.map_or(v1::MessageKind::Unspecified, |message| message.kind.into());
    (message.map(|message| message.text.clone()), kind.into())
}

/// An unknown kind, which an agent of the next release can send, counts as a wait.
fn message_kind_from_wire(kind: i32) -> MessageKind {
    field::value::<v1::MessageKind, _>(kind, "message_kind").unwrap_or(MessageKind::Waiting)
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
        promoted as promoted_unix_ms: optional_newtype(Timestamp),
    }
    ContainerObserved as v1::ContainerObserved {
        state: oneof,
        name: parsed,
        restarts: same,
        last_exit: optional,
        first_exit_code: with(|code| code.map(u32::from), |wire| wire.map(|code| code.min(255) as u8)),
        image_probe: optional,
        limits: with(|limits| Some(limits.into()), |wire| wire.unwrap_or_default().try_into()?),
        written as written_bytes: optional_newtype(Bytes),
        failed_check: optional,
    }
    FailedCheck as container_observed::FailedCheck {
        output: same,
        is_slow: same,
        is_answering: same,
        cannot_run: same,
        is_busy: same,
    }
    LimitHits as container_observed::LimitsReached {
        memory: same,
        pids: same,
        cpu: same,
    }
    Stop as v1::Stop {
        took as took_ms: newtype(Millis),
        killed: same,
        ignored_signal: same,
        is_unattended: same,
    }
    KilledProgram as v1::KilledProgram {
        generation: newtype(model::Generation),
        container: parsed,
        after as after_ms: newtype(Millis),
    }
    Exit as v1::Exit {
        cause: oneof,
        at as at_unix_ms: newtype(Timestamp),
        ran_for as ran_for_ms: newtype(Millis),
    }
}

table::oneofs! {
    ContainerState as container_observed::State {
        Waiting => Waiting(container_observed::Waiting),
        Running {
            pid: same,
            since as since_unix_ms: newtype(Timestamp),
            ready: same,
        } => Running(container_observed::Running),
        BackingOff { until as until_unix_ms: newtype(Timestamp) } => BackingOff(container_observed::BackingOff),
        Ended => Ended(container_observed::Ended),
    }
    ExitCause as v1::exit::Cause {
        Code(code: ranged(0..=255)) => Code in "code",
        Signal(signal: ranged(0..=255)) => Signal in "signal",
        OutOfMemory {
            limit as limit_bytes: newtype(Bytes),
            peak as peak_bytes: newtype(Bytes),
        } => OutOfMemory(v1::exit::OutOfMemory),
        StorageExceeded {
            limit as limit_bytes: newtype(Bytes),
            written as written_bytes: newtype(Bytes),
        } => StorageExceeded(v1::exit::StorageExceeded),
        ProbeFailed { probe: same, detail: same } => ProbeFailed(v1::exit::ProbeFailed),
        NotStarted { reason: same } => NotStarted(v1::exit::NotStarted),
        Unknown => Unknown(v1::exit::Unknown),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decoded(phase: v1::Phase, text: Option<&str>, kind: v1::MessageKind) -> Observed {
        let wire = v1::Observed {
            phase: phase.into(),
            timeline: Some(v1::Timeline::default()),
            message: text.map(str::to_owned),
            message_kind: kind.into(),
            ..v1::Observed::default()
        };
        wire.try_into().unwrap()
    }

    #[test]
    fn a_message_of_an_unknown_kind_is_an_obstacle_but_no_failure() {
        for phase in [v1::Phase::Preparing, v1::Phase::Removed] {
            let seen = decoded(phase, Some("no room"), v1::MessageKind::Unspecified);
            assert_eq!((seen.obstacle(), seen.reports_failure()), (Some("no room"), false), "{phase:?}");
            assert_eq!(decoded(phase, None, v1::MessageKind::Unspecified).message, None);
        }
    }

    #[test]
    fn an_added_note_shares_the_text_field_and_changes_no_decision() {
        use v1::MessageKind::{Failed, Note, Unspecified, Waiting, WaitingWithNote};
        for (text, kind, expected_text, expected_kind) in [
            (None, Unspecified, "b", Note),
            (Some("a"), Note, "a; b", Note),
            (Some("a"), Waiting, "a; b", WaitingWithNote),
            (Some("a"), Failed, "a; b", Failed),
        ] {
            let before = decoded(v1::Phase::Removed, text, kind);
            let mut noted = before.clone();
            noted.add_note("b".to_owned());
            let wire = v1::Observed::from(&noted);
            assert_eq!((wire.message.as_deref(), wire.message_kind()), (Some(expected_text), expected_kind));
            let after = Observed::try_from(wire).unwrap();
            assert_eq!(after.obstacle().is_some(), before.obstacle().is_some(), "{kind:?}");
            assert_eq!(after.reports_failure(), before.reports_failure(), "{kind:?}");
        }
    }
}
