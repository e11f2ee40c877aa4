//! The encoding of a record in the ledger.
//!
//! The assignment and the observed state use their wire messages. State that only the agent knows has its own messages
//! here. Their field numbers must never be reused.

use agent_core::{ContainerRecord, ContainerStage, Record};
use model::{Assignment, FeatureLevel, Millis, RevisionNumber, Timeline, Timestamp};
use prost::Message;
use proto::{DecodeError, table, v1};

/// Returns the format of a record: the feature level that its template needs, because an older agent would restart the
/// replica without some of its fields. The previous release, to which a failed upgrade returns, reads all other records.
fn format_of(assignment: &Assignment) -> u32 {
    assignment.template.needs().0
}

#[derive(Debug, thiserror::Error)]
pub enum EntryError {
    #[error("it was written by a newer version (format {0})")]
    Newer(u32),
    #[error("it is damaged")]
    Bytes(#[from] prost::DecodeError),
    #[error("its content is invalid")]
    Content(#[from] DecodeError),
    #[error("{0} is missing or invalid")]
    Field(&'static str),
}

#[derive(Clone, PartialEq, Message)]
struct Entry {
    #[prost(uint32, tag = "1")]
    version: u32,
    /// Contains one assignment and its template.
    #[prost(message, optional, tag = "2")]
    assignment: Option<v1::AssignmentSet>,
    #[prost(enumeration = "v1::Phase", tag = "3")]
    phase: i32,
    #[prost(fixed32, optional, tag = "4")]
    address: Option<u32>,
    #[prost(message, optional, tag = "5")]
    timeline: Option<v1::Timeline>,
    #[prost(uint64, optional, tag = "6")]
    ready_since_ms: Option<u64>,
    #[prost(uint64, optional, tag = "7")]
    ending_since_ms: Option<u64>,
    #[prost(bool, tag = "8")]
    dropped: bool,
    #[prost(string, optional, tag = "9")]
    failure: Option<String>,
    #[prost(message, repeated, tag = "10")]
    containers: Vec<ContainerEntry>,
    #[prost(uint64, optional, tag = "11")]
    longest_ready_ms: Option<u64>,
    /// Absent: the revision of the assignment.
    #[prost(uint64, optional, tag = "12")]
    listed_revision: Option<u64>,
    #[prost(message, optional, tag = "13")]
    carried_out: Option<v1::Instruction>,
    #[prost(bool, tag = "14")]
    is_primary: bool,
    #[prost(enumeration = "v1::Sleep", tag = "15")]
    sleep: i32,
    #[prost(bool, tag = "16")]
    is_gated: bool,
    #[prost(uint64, tag = "17")]
    added_grace_ms: u64,
}

#[derive(Clone, PartialEq, Message)]
struct ContainerEntry {
    #[prost(uint32, tag = "1")]
    attempt: u32,
    #[prost(uint32, tag = "2")]
    restarts: u32,
    #[prost(uint32, tag = "3")]
    streak: u32,
    #[prost(message, optional, tag = "4")]
    last_exit: Option<v1::Exit>,
    #[prost(oneof = "StageEntry", tags = "5, 6, 7, 8, 9")]
    stage: Option<StageEntry>,
    #[prost(message, optional, tag = "10")]
    image_probe: Option<v1::Probe>,
    #[prost(message, optional, tag = "14")]
    image_timing: Option<v1::CheckTiming>,
    #[prost(uint32, optional, tag = "15")]
    first_exit_code: Option<u32>,
    #[prost(bool, tag = "16")]
    has_listened: bool,
}

#[derive(Clone, Copy, PartialEq, prost::Oneof)]
enum StageEntry {
    #[prost(message, tag = "5")]
    Waiting(Empty),
    #[prost(message, tag = "6")]
    Starting(Empty),
    #[prost(message, tag = "7")]
    Running(Running),
    /// The end of the backoff, in milliseconds since the Unix epoch.
    #[prost(uint64, tag = "8")]
    BackingOff(u64),
    #[prost(message, tag = "9")]
    Ended(Empty),
}

#[derive(Clone, Copy, PartialEq, Message)]
struct Empty {}

#[derive(Clone, Copy, PartialEq, Message)]
struct Running {
    #[prost(uint32, tag = "1")]
    pid: u32,
    #[prost(uint64, tag = "2")]
    since_ms: u64,
    #[prost(bool, tag = "3")]
    started_up: bool,
    #[prost(bool, tag = "4")]
    ready: bool,
}

pub(super) fn encode(record: &Record) -> Vec<u8> {
    let ms = |at: Option<Timestamp>| at.map(|at| at.0);
    let entry = Entry {
        version: format_of(&record.assignment),
        assignment: Some(std::slice::from_ref(&record.assignment).into()),
        phase: v1::Phase::from(record.phase).into(),
        address: record.address.map(u32::from),
        timeline: Some((&record.timeline).into()),
        ready_since_ms: ms(record.ready_since),
        ending_since_ms: ms(record.ending_since),
        dropped: record.dropped,
        is_primary: record.is_primary,
        sleep: v1::Sleep::from(record.sleep).into(),
        is_gated: record.is_gated,
        added_grace_ms: record.added_grace.0,
        failure: record.failure.clone(),
        carried_out: Some(&record.carried_out).filter(|done| done.number > 0).map(Into::into),
        containers: record.containers.iter().map(Into::into).collect(),
        longest_ready_ms: record.longest_ready.map(|span| span.0),
        listed_revision: Some(record.listed_revision.0).filter(|it| *it != record.assignment.revision.0),
    };
    entry.encode_to_vec()
}

pub(super) fn decode(bytes: &[u8]) -> Result<Record, EntryError> {
    let entry = Entry::decode(bytes)?;
    if entry.version > FeatureLevel::NEWEST.0 {
        return Err(EntryError::Newer(entry.version));
    }
    let assignments: Vec<Assignment> = entry.assignment.ok_or(EntryError::Field("assignment"))?.try_into()?;
    let [assignment] =
        <[Assignment; 1]>::try_from(assignments).map_err(|_| EntryError::Field("assignment"))?;
    let phase = v1::Phase::try_from(entry.phase).map_err(|_| EntryError::Field("phase"))?;
    let containers: Vec<ContainerRecord> =
        entry.containers.into_iter().map(decode_container).collect::<Result<_, _>>()?;
    if containers.len() != assignment.template.containers().count() {
        return Err(EntryError::Field("containers"));
    }
    Ok(Record {
        listed_revision: entry.listed_revision.map_or(assignment.revision, RevisionNumber),
        phase: phase.try_into().map_err(|_| EntryError::Field("phase"))?,
        address: entry.address.map(Into::into),
        timeline: Timeline::try_from(entry.timeline.ok_or(EntryError::Field("timeline"))?)?,
        ready_since: entry.ready_since_ms.map(Timestamp),
        longest_ready: entry.longest_ready_ms.map(Millis),
        ending_since: entry.ending_since_ms.map(Timestamp),
        dropped: entry.dropped,
        is_primary: entry.is_primary,
        sleep: proto::field::value::<v1::Sleep, _>(entry.sleep, "sleep")?,
        is_gated: entry.is_gated,
        added_grace: Millis(entry.added_grace_ms),
        failure: entry.failure,
        carried_out: proto::field::optional(entry.carried_out, "carried_out")?.unwrap_or_default(),
        containers,
        assignment,
    })
}

fn decode_container(entry: ContainerEntry) -> Result<ContainerRecord, EntryError> {
    entry.stage.ok_or(EntryError::Field("stage"))?;
    Ok(entry.try_into()?)
}

table::conversions! {
    ContainerRecord as ContainerEntry {
        attempt: same,
        restarts: same,
        streak: same,
        has_listened: same,
        last_exit: named("", optional),
        first_exit_code: with(|code| code.map(u32::from), |wire| wire.map(|code| code.min(255) as u8)),
        image_probe: named("", optional),
        image_timing: with(
            |timing| Some(timing.into()),
            |wire| model::CheckTiming::try_from(wire.unwrap_or_default())?,
        ),
        stage: oneof,
    }
}

table::oneofs! {
    ContainerStage as StageEntry {
        Waiting => Waiting(Empty),
        Starting => Starting(Empty),
        Running {
            pid: same,
            since as since_ms: newtype(Timestamp),
            started_up: same,
            ready: same,
        } => Running(Running),
        BackingOff { until: newtype(Timestamp) } => BackingOff,
        Ended => Ended(Empty),
    }
}

#[cfg(test)]
pub(super) mod tests {
    use std::sync::Arc;

    use model::{
        Bytes, Desired, Exit, ExitCause, Millis, Phase, ReplicaId, ReplicaTemplate, RevisionNumber,
        ServiceKey, Slot,
    };

    use super::*;
    use crate::compile;

    /// Returns a record with a value in every field.
    pub(in crate::state::ledger) fn record(id: u64) -> Record {
        let template = ReplicaTemplate {
            sidecars: vec![compile::tests::container("proxy")],
            ..ReplicaTemplate::new(compile::tests::container("main"))
        };
        let assignment = Assignment {
            replica: ReplicaId(id),
            service: ServiceKey { namespace: "shop".parse().unwrap(), name: "web".parse().unwrap() },
            slot: Slot::new(3).unwrap(),
            revision: RevisionNumber(2),
            desired: Desired::Running,
            template: Arc::new(template),
            volumes: Default::default(),
            is_stop_first: true,
            restriction: None,
            attempt: Some(model::AttemptRules {
                timeout: Some(Millis(7)),
                is_attached: true,
                may_have_started: true,
            }),
            skips_scripts: false,
            is_finishing: false,
            keeps_files: false,
            guarded_volumes: Vec::new(),
            allows_socketcall: false,
            instruction: Default::default(),
            check_timing: Default::default(),
            initializes: false,
            initializes_until_listening: false,
        };
        let mut record = Record::new(assignment, Timestamp(5));
        (record.is_primary, record.timeline.promoted) = (true, Some(Timestamp(8)));
        record.listed_revision = RevisionNumber(1);
        record.phase = Phase::Running;
        record.address = Some([10, 0, 0, 7].into());
        record.ready_since = Some(Timestamp(9));
        (record.ending_since, record.added_grace) = (Some(Timestamp(10)), Millis(7));
        record.dropped = true;
        record.failure = Some("no luck".into());
        let cause = ExitCause::OutOfMemory { limit: Bytes(1), peak: Bytes(2) };
        record.containers[0] = ContainerRecord {
            attempt: 4,
            restarts: 3,
            streak: 2,
            has_listened: true,
            first_exit_code: Some(7),
            last_exit: Some(Exit { cause, at: Timestamp(1), ran_for: Millis(2) }),
            image_probe: Some(model::Probe {
                action: model::ProbeAction::Exec { command: vec!["/check".into()] },
                interval: Millis(1),
                timeout: Millis(2),
                successes: 3,
                failures: 4,
            }),
            image_timing: model::CheckTiming { start_period: Some(Millis(5)), ..Default::default() },
            stage: ContainerStage::Running { pid: 77, since: Timestamp(8), started_up: true, ready: false },
        };
        record.containers[1].stage = ContainerStage::Ended;
        record
    }

    #[test]
    fn decodes_encoded_records() {
        let record = record(5);
        assert_eq!(decode(&encode(&record)).unwrap(), record);
        for stage in [
            ContainerStage::Waiting,
            ContainerStage::Starting,
            ContainerStage::BackingOff { until: Timestamp(0) },
        ] {
            let mut other = record.clone();
            other.containers[1].stage = stage;
            assert_eq!(decode(&encode(&other)).unwrap(), other);
        }
    }

    #[test]
    fn writes_the_format_of_the_previous_release_and_reads_older_ones() {
        let mut record = record(5);
        Arc::make_mut(&mut record.assignment.template).hostname = Some("web".to_owned());
        record.assignment.restriction = Some(Arc::default());
        let written = Entry::decode(&encode(&record)[..]).unwrap();
        assert_eq!(written.version, FeatureLevel::PREVIOUS.0);
        for version in [1, 19, 20, written.version] {
            assert_eq!(decode(&Entry { version, ..written.clone() }.encode_to_vec()).unwrap(), record);
        }
    }

    #[test]
    fn refuses_damaged_and_newer_records() {
        let bytes = encode(&record(5));
        assert!(decode(&bytes[..bytes.len() - 1]).is_err());
        let newer = Entry { version: 99, ..Entry::decode(&bytes[..]).unwrap() };
        let refused = decode(&newer.encode_to_vec()).unwrap_err();
        assert!(matches!(refused, EntryError::Newer(99)), "{refused}");
        let fewer = Entry { containers: vec![], ..Entry::decode(&bytes[..]).unwrap() };
        assert!(matches!(decode(&fewer.encode_to_vec()), Err(EntryError::Field("containers"))));
    }
}
