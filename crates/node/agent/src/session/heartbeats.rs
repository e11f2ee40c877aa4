//! Heartbeats, and the leases that the leader grants in reply.
//!
//! A lease starts when its heartbeat was *sent*, by this host's clock. The leader counts from its receipt, so the lease
//! never ends later than the leader assumes, regardless of the delay of the reply.

use std::{collections::VecDeque, time::Duration};

use model::{HeartbeatReply, Timestamp, Usage};
use proto::session::AgentMessage;
use tokio::time::Instant;

/// The interval until a server specifies another one.
const FIRST_INTERVAL: Duration = Duration::from_secs(3);
/// The number of heartbeats that can be answered. The lease for an older one would have nearly expired.
const MAX_UNANSWERED: usize = 16;

/// The heartbeats of one session.
#[derive(Debug)]
pub(super) struct Heartbeats {
    last: u64,
    /// Unanswered heartbeats, with the time at which they were sent.
    sent: VecDeque<(u64, Timestamp)>,
    interval: Duration,
    due: Instant,
}

impl Heartbeats {
    /// The first heartbeat is due immediately.
    pub(super) fn new() -> Heartbeats {
        Heartbeats { last: 0, sent: VecDeque::new(), interval: FIRST_INTERVAL, due: Instant::now() }
    }

    pub(super) fn due(&self) -> Instant {
        self.due
    }

    pub(super) fn next(&mut self, now: Timestamp, usage: Option<Usage>) -> AgentMessage {
        self.last += 1;
        self.due = Instant::now() + self.interval;
        self.sent.push_back((self.last, now));
        if self.sent.len() > MAX_UNANSWERED {
            self.sent.pop_front();
        }
        AgentMessage::Heartbeat { number: self.last, usage }
    }

    /// Returns the end of the new lease, or `None` if no unanswered heartbeat has this number.
    pub(super) fn answered(&mut self, reply: HeartbeatReply) -> Option<Timestamp> {
        self.interval = Duration::from_millis(reply.next.0);
        let (_, sent_at) = *self.sent.iter().find(|(number, _)| *number == reply.number)?;
        self.sent.retain(|(number, _)| *number > reply.number);
        Some(sent_at + reply.lease)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::Millis;

    #[tokio::test(start_paused = true)]
    async fn a_lease_starts_when_its_heartbeat_was_sent() {
        let mut heartbeats = Heartbeats::new();
        let (lease, next, scatter) = (Millis(15_000), Millis(4_000), Millis(50));
        let reply = |number| HeartbeatReply { number, lease, next, scatter };
        assert_eq!(
            heartbeats.next(Timestamp(1_000), None),
            AgentMessage::Heartbeat { number: 1, usage: None }
        );
        assert_eq!(
            heartbeats.next(Timestamp(4_000), None),
            AgentMessage::Heartbeat { number: 2, usage: None }
        );
        assert_eq!(heartbeats.answered(reply(2)), Some(Timestamp(19_000)));
        assert_eq!(heartbeats.answered(reply(1)), None, "older than what was answered");
        assert_eq!(heartbeats.answered(reply(7)), None, "never sent");
        heartbeats.next(Timestamp(8_000), None);
        assert!(heartbeats.due() > Instant::now() + Duration::from_millis(3_500));
    }
}
