//! Conversions of releases.

use model::{
    Atomic, Commit, ContentId, Generation, Millis, Release, ReleaseFailure, ReleaseOptions, ReleasedService,
    ReplacedValues, RevisionNumber, Timestamp, verdict,
};

use crate::{table, v1};

table::enums! {
    ReleaseState {
        Running, Failing, TakingBack, Succeeded, AwaitsPromotion, Superseded, Failed, TakenBack, Stuck, Undone
    }
    ReleaseChange { Created, Changed, Unchanged, AlreadyDown }
    FailureKind { RolledBack, Paused, Late, Unplaceable, Route }
    FailureReason as v1::judgement::Reason {
        RolledBack, Paused, Run, UnknownRun, Hook, Crashes, Upgrade, Late, NoNode, Route
    }
}

table::oneofs! {
    verdict::Verdict as v1::judgement::Verdict {
        Open => Open(v1::judgement::Plain),
        Done => Done(v1::judgement::Plain),
        AwaitsPromotion => AwaitsPromotion(v1::judgement::Plain),
        Failed(failure: message) => Failed,
    }
}

table::conversions! {
    Release as v1::StoredRelease {
        number: same,
        services: list,
        value_sets: list,
        namespaces: each(parsed),
        absorbed: each(same),
        author: optional,
        options: required,
        started_at as started_at_unix_ms: newtype(Timestamp),
        state: value(v1::ReleaseState),
        since as since_unix_ms: newtype(Timestamp),
        remark: same,
        by_hand: same,
        time_after_promotion as time_after_promotion_ms: optional_newtype(Millis),
        undone_in: each(parsed),
    }
    ReleaseOptions as v1::ReleaseOptions {
        commit: optional,
        atomic: optional,
    }
    Commit as v1::release_options::Commit {
        id: same,
        at as at_unix_ms: newtype(Timestamp),
        subject: same,
    }
    Atomic as v1::release_options::Atomic {
        timeout as timeout_ms: newtype(Millis),
        pruned_services: list,
        pruned_sets: list,
    }
    ReleasedService as v1::ReleasedService {
        key: required,
        change: value(v1::ReleaseChange),
        generation: newtype(Generation),
        revision: newtype(RevisionNumber),
        images: map(same, parsed),
        waits_for: each(parsed),
        new_volumes: each(parsed),
        failure: optional,
    }
    ReleaseFailure as v1::ReleaseFailure {
        kind: value(v1::FailureKind),
        reason: same,
    }
    model::Downgrades as v1::Downgrades {
        failed: same,
        services: each(same),
    }
    verdict::Judgement as v1::Judgement {
        verdict: oneof,
        doubt: optional,
        serves: same,
    }
    verdict::Doubt as v1::judgement::Doubt {
        failure: required,
        patience as patience_ms: newtype(Millis),
        arose_at as arose_at_unix_ms: optional_newtype(Timestamp),
    }
    verdict::Failure as v1::judgement::Failure {
        reason: value(v1::judgement::Reason),
        text: same,
    }
    model::Handover as v1::Handover {
        from: required,
        to: required,
        generation: newtype(Generation),
        route: required,
    }
    ReplacedValues as v1::ReplacedValues {
        set: required,
        earlier: newtype(ContentId),
    }
}
