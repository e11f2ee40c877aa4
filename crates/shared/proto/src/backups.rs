//! Conversions for off-site backups, and for the comparison of a restored state with its nodes.

use std::collections::BTreeMap;

use model::{
    AfterRestore, BackupDestination, BackupDetails, BackupFailure, BackupPolicy, BackupRecord, BackupStorage,
    ClusterId, CopyId, Generation, Lineage, Millis, NodeId, PendingRestore, ReplicaId, Retention,
    RevisionNumber, RunningReplica, SecretText, ServiceKey, StoredBackup, Timestamp, Version,
};

use crate::{
    DecodeError, field, table,
    v1::{self, after_restore::Numbered},
};

table::enums! {
    RestoreCause { Request, LostHost, LostCluster, InPlace, Unattended }
}

table::conversions! {
    BackupPolicy as v1::BackupPolicy {
        enabled: same,
        exclude: same,
        schedule: same,
        time_zone: same,
        keep: optional,
        command: same,
        before_deploy: same,
    }
    Retention as v1::Retention { last: same, hourly: same, daily: same, weekly: same, monthly: same }
    BackupStorage as v1::BackupStorage {
        location: same,
        region: same,
        access_key: same,
        secret_key: newtype(SecretText),
        ca: same,
        session_token: optional_newtype(SecretText),
    }
    BackupDestination as v1::BackupDestination {
        storage: required,
        recovery_key: newtype(SecretText),
        master_key: newtype(SecretText),
        is_drill: same,
        since as since_unix_ms: newtype(Timestamp),
        is_copy: same,
        lineage: unless_default,
        recovered_at as recovered_at_unix_ms: optional_newtype(Timestamp),
        schedule: same,
        earlier_location: same,
    }
    Lineage as v1::Lineage { since: same, ancestors: map(newtype(ClusterId), same) }
    BackupDetails as v1::BackupDetails {
        cluster: optional_newtype(ClusterId),
        lineage: unless_default,
        data_time as data_time_unix_ms: optional_newtype(Timestamp),
        planned_at as planned_at_unix_ms: optional_newtype(Timestamp),
        is_of_preview: same,
        is_frequent: same,
        changed: same,
        added_bytes: same,
    }
    StoredBackup as v1::StoredBackup {
        id: same,
        sequence: same,
        at as at_unix_ms: newtype(Timestamp),
        subjects: map(parsed, same),
        keep: required,
        needs: each(parsed),
        bytes: same,
        details: unless_default,
    }
    BackupFailure as v1::BackupFailure {
        reason: same,
        at as at_unix_ms: with(|at| at.0.0, |ms| model::TimeOfDay(Timestamp(ms))),
        count: same,
    }
    PendingRestore as v1::PendingRestore {
        id: same,
        backup: same,
        source: parsed,
        node: optional_newtype(NodeId),
        cause: value(v1::RestoreCause),
        failure: optional,
        fetched_on: optional_newtype(NodeId),
        data_time as data_time_unix_ms: optional_newtype(Timestamp),
    }
    BackupRecord as v1::BackupRecord {
        done_at as done_at_unix_ms: optional_newtype(Timestamp),
        last: optional,
        failure: optional,
        requested: optional_newtype(Version),
        awaited_by: map(parsed, newtype(RevisionNumber)),
        was_excluded: same,
        restore: optional,
        was_lost: same,
        verified_at as verified_at_unix_ms: optional_newtype(Timestamp),
        last_contact as last_contact_unix_ms: optional_newtype(Timestamp),
        counted: optional,
        declines_recovery: same,
        uploads: unless_default,
    }
    model::CountedAge as v1::CountedAge {
        age as age_ms: newtype(Millis),
        until as until_unix_ms: newtype(Timestamp),
        grows: same,
    }
    model::Uploads as v1::Uploads { bytes: same, within as within_ms: newtype(Millis) }
    RunningReplica as v1::running_replicas::Running {
        id: newtype(ReplicaId),
        service: required,
        slot: slot,
        revision: newtype(RevisionNumber),
        volumes: map(parsed, newtype(CopyId)),
        reserved: optional,
        reported: with(|spec| spec.as_deref().map(Into::into), |wire| field::optional(wire, "reported")?.map(std::sync::Arc::new)),
        images: each(parsed),
    }
    model::ReportedSpec as v1::ReportedSpec {
        containers: each(parsed),
        ports: list,
        exposure: optional,
    }
    AfterRestore as v1::AfterRestore {
        unchecked: each(newtype(NodeId)),
        generations: with(|all| numbered(all, |it| it.0), |wire| by_service(wire, Generation)?),
        outdated: with(|all| numbered(all, |it| it.0), |wire| by_service(wire, RevisionNumber)?),
    }
}

impl From<&Vec<RunningReplica>> for v1::RunningReplicas {
    fn from(all: &Vec<RunningReplica>) -> Self {
        v1::RunningReplicas { replicas: all.iter().map(Into::into).collect() }
    }
}

impl TryFrom<v1::RunningReplicas> for Vec<RunningReplica> {
    type Error = DecodeError;

    fn try_from(wire: v1::RunningReplicas) -> Result<Self, DecodeError> {
        field::list(wire.replicas, "replicas")
    }
}

fn numbered<N>(all: &BTreeMap<ServiceKey, N>, number: fn(&N) -> u64) -> Vec<Numbered> {
    all.iter().map(|(service, it)| Numbered { service: Some(service.into()), number: number(it) }).collect()
}

fn by_service<N>(wire: Vec<Numbered>, new: fn(u64) -> N) -> Result<BTreeMap<ServiceKey, N>, DecodeError> {
    field::each(wire, |it| Ok((field::required(it.service, "service")?, new(it.number))))
}
