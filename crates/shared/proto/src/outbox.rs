//! Conversions of the outboxes of receivers.

use model::{DeliveryFailure, DeployCursor, Notice, Notification, Outbox, Timestamp};

use crate::{table, v1};

table::enums! {
    NoticeEvent { Began, Ended, Deployed, Test }
}

table::conversions! {
    Outbox as v1::Outbox {
        receiver: required,
        open: list,
        deploys: optional,
        queue: list,
        delivered_at as delivered_at_unix_ms: optional_newtype(Timestamp),
        failure: optional,
    }
    DeployCursor as v1::outbox::DeployCursor {
        at as at_unix_ms: newtype(Timestamp),
        service: optional,
    }
    DeliveryFailure as v1::outbox::Failure {
        since as since_unix_ms: newtype(Timestamp),
        reason: same,
        is_refusal: same,
    }
    Notification as v1::Notification {
        id: same,
        at as at_unix_ms: newtype(Timestamp),
        notices: list,
        omitted: same,
    }
    Notice as v1::Notice {
        event: value(v1::NoticeEvent),
        problem: same,
        kind: same,
        severity: optional(value(v1::Severity)),
        subject: same,
        service: optional,
        text: same,
        command: same,
        author: optional,
        failing_routes: same,
    }
}
