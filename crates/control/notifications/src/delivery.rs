//! The messages of one receiver: which are queued, when the first is sent, and what follows from the result.

use std::{sync::Arc, time::Duration};

use model::{DeliveryFailure, Millis, Outbox, Receiver, ReceiverFormat, Timestamp};

use crate::{
    answer::{Cause, Failure},
    plan::{Facts, Memory, plan},
    survey::Survey,
};

/// The pause between two messages. Slack accepts one per second.
const SPACING: Millis = Millis::from_secs(1);
/// The number of rejections after which a message makes way for a later one.
const MAX_REJECTIONS: u32 = 3;

/// One moment by the three clocks of a leader.
#[derive(Clone, Copy, Debug)]
pub struct Now {
    pub monotonic: Timestamp,
    pub cluster: Timestamp,
    pub wall: Timestamp,
}

#[derive(Debug)]
pub struct Delivery {
    receiver: Arc<Receiver>,
    /// The caller stores it before it sends the first message.
    pub outbox: Outbox,
    memory: Memory,
    /// The number of consecutive failed attempts, and that of the rejections of the first message.
    failures: u32,
    rejections: u32,
    /// By the monotonic clock.
    not_before: Timestamp,
}

impl Delivery {
    /// Continues with the stored outbox. The receiver may have been declared again with other settings.
    pub fn new(receiver: Arc<Receiver>, mut outbox: Outbox) -> Delivery {
        if matches!(receiver.format, ReceiverFormat::Ping { .. }) {
            (outbox.open, outbox.queue) = Default::default();
        } else if outbox.queue.is_empty() {
            outbox.failure = None;
        }
        if !receiver.announces_deploys {
            outbox.deploys = None;
        }
        let (memory, not_before) = Default::default();
        Delivery { receiver, outbox, memory, failures: 0, rejections: 0, not_before }
    }

    /// Returns the time until the next attempt; `None` if there is nothing to send.
    pub fn next_attempt_in(&self, monotonic: Timestamp) -> Option<Millis> {
        (self.is_ping() || !self.outbox.queue.is_empty()).then(|| self.not_before.since(monotonic))
    }

    pub fn is_ping(&self) -> bool {
        matches!(self.receiver.format, ReceiverFormat::Ping { .. })
    }

    /// Queues a message with this id, if one is due.
    pub fn plan(&mut self, survey: &Survey, id: u64, now: Now) {
        let receiver = &*self.receiver;
        if receiver.announces_deploys && self.outbox.deploys.is_none() {
            let age = now.wall.since(receiver.declared_at);
            let declared_at = Timestamp(now.cluster.0.saturating_sub(age.0));
            self.outbox.deploys = Some(survey.cursor_before(declared_at));
        }
        let deploys = self.outbox.deploys.as_ref().map(|cursor| survey.deploys_after(receiver, cursor));
        let facts = Facts {
            now: now.monotonic,
            problems: survey.problems(receiver),
            deploys: deploys.unwrap_or_default(),
            is_in_doubt: &|open| survey.is_in_doubt(open),
            is_deleted: &|key| survey.is_deleted(key),
        };
        plan(&mut self.outbox, &mut self.memory, facts, (id, now.wall));
    }

    pub fn passed_test(&mut self, now: Now) {
        if std::mem::take(&mut self.failures) > 0 {
            self.not_before = now.monotonic + SPACING;
        }
        // A receiver that accepts a test may still reject the message that waits.
        if self.outbox.queue.is_empty() {
            self.record_success(now);
        } else {
            self.outbox.delivered_at = Some(now.cluster);
        }
    }

    fn record_success(&mut self, now: Now) {
        let had_failed = self.outbox.failure.take().is_some();
        if had_failed {
            tracing::info!(receiver = %self.receiver.key, "a receiver accepts notifications again");
        }
        // Periodic requests cause no writes, so that an idle cluster stays idle.
        if !self.is_ping() || had_failed || self.outbox.delivered_at.is_none() {
            self.outbox.delivered_at = Some(now.cluster);
        }
    }

    pub fn succeeded(&mut self, now: Now) {
        self.record_success(now);
        self.remove_first(now);
        self.failures = 0;
        if let ReceiverFormat::Ping { every } = self.receiver.format {
            self.not_before = now.monotonic + every;
        }
    }

    pub fn failed(&mut self, failure: Failure, now: Now) {
        let known = self.outbox.failure.take();
        if known.as_ref().is_none_or(|known| known.reason != failure.reason) {
            tracing::warn!(receiver = %self.receiver.key, reason = %failure, "a notification was not delivered");
        }
        let Failure { reason, cause, body: _ } = failure;
        self.failures = self.failures.saturating_add(1);
        self.rejections = if cause == Cause::Rejected { self.rejections.saturating_add(1) } else { 0 };
        self.outbox.failure = Some(DeliveryFailure {
            since: known.map_or(now.cluster, |known| known.since),
            reason,
            is_refusal: !matches!(cause, Cause::Unavailable(_)),
        });
        let limit = match self.receiver.format {
            ReceiverFormat::Ping { every } => Duration::from_millis(every.0),
            _ => Duration::MAX,
        };
        self.not_before = now.monotonic + Millis::from(cause.pause(self.failures, limit));
    }

    /// Drops a message that the receiver keeps rejecting, once it blocks another one.
    pub fn skip_rejected(&mut self, now: Now) {
        if self.rejections >= MAX_REJECTIONS && self.outbox.queue.len() > 1 {
            tracing::warn!(receiver = %self.receiver.key, "a notification was dropped, because it was rejected");
            self.remove_first(now);
        }
    }

    fn remove_first(&mut self, now: Now) {
        self.outbox.queue.drain(..self.outbox.queue.len().min(1));
        (self.rejections, self.not_before) = (0, now.monotonic + SPACING);
    }
}
