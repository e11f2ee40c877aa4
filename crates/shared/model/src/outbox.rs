//! The outbox of a receiver: the problems that it was told about, and the messages that it has not accepted yet.
//!
//! It is part of the replicated state, so a new leader repeats no message and loses none. Only the leader writes it.
//! All times are the cluster's.

use crate::{Author, Millis, ReceiverKey, ServiceKey, Severity, Timestamp};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outbox {
    pub receiver: ReceiverKey,
    /// The problems whose beginning was announced and whose end was not, with shortened texts.
    pub open: Vec<Notice>,
    /// The latest deploy that was announced. `None` if the receiver does not want deploys.
    pub deploys: Option<DeployCursor>,
    /// Oldest first.
    pub queue: Vec<Notification>,
    /// When the receiver last accepted a message. Periodic requests set it only the first time and after a failure.
    pub delivered_at: Option<Timestamp>,
    /// Set if the latest attempt failed.
    pub failure: Option<DeliveryFailure>,
}

/// One message to a receiver. It never changes, so that retries have the same content.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Notification {
    /// A random number, by which receivers recognize a repetition.
    pub id: u64,
    /// The time of day at which the message was written.
    pub at: Timestamp,
    pub notices: Vec<Notice>,
    /// The number of further notices, for which the message has no room.
    pub omitted: u32,
}

/// One fact in a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Notice {
    pub event: NoticeEvent,
    /// The identity of the problem, equal for its beginning and its end. Empty if the notice is about no problem.
    pub problem: String,
    /// The name of the problem's kind. Empty if the notice is about no problem.
    pub kind: String,
    /// `None` if the notice is about no problem.
    pub severity: Option<Severity>,
    /// The object in words, such as `service shop/web`.
    pub subject: String,
    /// Set if the subject is a service or a job.
    pub service: Option<ServiceKey>,
    pub text: String,
    /// The command that shows more.
    pub command: String,
    /// The user who made the deploy.
    pub author: Option<Author>,
    /// The names of the first [`crate::Problem::failing_routes`]. For an open problem, all that were announced.
    pub failing_routes: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum NoticeEvent {
    Began,
    Ended,
    Deployed,
    Test,
}

/// The position of a completed rollout among the events.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeployCursor {
    pub at: Timestamp,
    /// `None` before the first deploy.
    pub service: Option<ServiceKey>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeliveryFailure {
    /// The first of the consecutive failed attempts.
    pub since: Timestamp,
    /// It never contains the address of the receiver.
    pub reason: String,
    /// Whether further attempts will probably fail until a person changes something.
    pub is_refusal: bool,
}

impl Outbox {
    /// The time after which failed attempts are a problem.
    pub const TOLERATED_FAILURE: Millis = Millis::from_secs(60);

    pub fn new(receiver: ReceiverKey) -> Outbox {
        Outbox {
            receiver,
            open: Vec::new(),
            deploys: None,
            queue: Vec::new(),
            delivered_at: None,
            failure: None,
        }
    }

    /// Returns the failure if it needs the attention of a person.
    pub fn lasting_failure(&self, now: Timestamp) -> Option<&DeliveryFailure> {
        self.failure.as_ref().filter(|it| it.is_refusal || now.since(it.since) >= Outbox::TOLERATED_FAILURE)
    }
}
