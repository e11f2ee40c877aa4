//! Retries of actions that can fail because of the node: prepare, start and clean. The pauses between attempts grow.
//!
//! These failures do not count as restarts, and the backoff of the replica's template does not apply to them.

use backoff::Backoff;
use model::{Millis, Timestamp};

const RETRY: Backoff = Backoff::from_millis(500, 30_000);

/// The retry state of one action.
#[derive(Clone, Debug, Default)]
pub(super) enum Attempts {
    #[default]
    Idle,
    Underway {
        failed: u32,
    },
    RetryAt {
        at: Timestamp,
        failed: u32,
        reason: String,
    },
}

impl Attempts {
    /// Returns whether the action is due now, and marks it as underway.
    pub(super) fn begin(&mut self, now: Timestamp) -> bool {
        let failed = match *self {
            Attempts::Idle => 0,
            Attempts::RetryAt { at, failed, .. } if at <= now => failed,
            Attempts::RetryAt { .. } | Attempts::Underway { .. } => return false,
        };
        *self = Attempts::Underway { failed };
        true
    }

    pub(super) fn failed(&mut self, now: Timestamp, reason: String) {
        let failed = match *self {
            Attempts::Idle => 1,
            Attempts::Underway { failed } | Attempts::RetryAt { failed, .. } => failed.saturating_add(1),
        };
        let pause = Millis::from(RETRY.pause_after(failed));
        *self = Attempts::RetryAt { at: now + pause, failed, reason };
    }

    pub(super) fn is_underway(&self) -> bool {
        matches!(self, Attempts::Underway { .. })
    }

    pub(super) fn last_error(&self) -> Option<&str> {
        match self {
            Attempts::RetryAt { reason, .. } => Some(reason),
            Attempts::Idle | Attempts::Underway { .. } => None,
        }
    }

    pub(super) fn wake(&self) -> Option<Timestamp> {
        match self {
            Attempts::RetryAt { at, .. } => Some(*at),
            Attempts::Idle | Attempts::Underway { .. } => None,
        }
    }
}
