//! The queue of messages from the manager to one agent.
//!
//! The manager never waits for an agent, so the queue is unbounded. Dispatches and directories are few. Heartbeat
//! replies are not: an agent that sends heartbeats but reads no replies would fill the memory. Therefore a new reply
//! replaces the previous one if that is still the last message of the queue. It never overtakes other messages, because
//! the lease in a reply covers the dispatches before it.

use std::sync::Arc;

use model::HeartbeatReply;
use parking_lot::Mutex;
use tokio::sync::mpsc;

use super::ToAgent;

pub(super) struct SessionSender {
    queue: mpsc::UnboundedSender<ToAgent>,
    /// The last message of the queue, if it is a heartbeat reply.
    last_reply: Option<LatestHeartbeatReply>,
}

/// The reply to the latest heartbeat, until the session takes it.
#[derive(Clone, Debug)]
pub struct LatestHeartbeatReply(Arc<Mutex<Option<HeartbeatReply>>>);

impl SessionSender {
    pub(super) fn new(queue: mpsc::UnboundedSender<ToAgent>) -> SessionSender {
        SessionSender { queue, last_reply: None }
    }

    pub(super) fn send(&mut self, message: ToAgent) {
        self.last_reply = None;
        // Fails only if the session is over.
        let _ = self.queue.send(message);
    }

    pub(super) fn send_heartbeat_reply(&mut self, reply: HeartbeatReply) {
        if !self.last_reply.as_ref().is_some_and(|waiting| waiting.replace(reply)) {
            let answer = LatestHeartbeatReply(Arc::new(Mutex::new(Some(reply))));
            self.send(ToAgent::HeartbeatReply(answer.clone()));
            self.last_reply = Some(answer);
        }
    }
}

impl LatestHeartbeatReply {
    /// Replaces the reply. Returns false if the session has taken it already.
    fn replace(&self, reply: HeartbeatReply) -> bool {
        let mut waiting = self.0.lock();
        let is_there = waiting.is_some();
        *waiting = is_there.then_some(reply);
        is_there
    }

    /// Returns `None` if it was taken before.
    pub(crate) fn take(&self) -> Option<HeartbeatReply> {
        self.0.lock().take()
    }
}

#[cfg(test)]
mod tests {
    use model::Millis;

    use super::*;

    fn reply(number: u64) -> HeartbeatReply {
        HeartbeatReply { number, lease: Millis(1), next: Millis(1), scatter: Millis(1) }
    }

    /// The queued messages, as text.
    fn told(queue: &mut mpsc::UnboundedReceiver<ToAgent>) -> Vec<String> {
        let word = |message| match message {
            ToAgent::HeartbeatReply(answer) => {
                answer.take().map_or("nothing".to_owned(), |reply| reply.number.to_string())
            }
            ToAgent::Close(reason) => reason,
            other => format!("{other:?}"),
        };
        std::iter::from_fn(|| queue.try_recv().ok()).map(word).collect()
    }

    #[test]
    fn unread_heartbeat_replies_are_replaced_but_keep_their_order() {
        let (queue, mut told_to) = mpsc::unbounded_channel();
        let mut session = SessionSender::new(queue);
        (1..=1_000).for_each(|number| session.send_heartbeat_reply(reply(number)));
        session.send(ToAgent::Close("between".to_owned()));
        (1_001..=2_000).for_each(|number| session.send_heartbeat_reply(reply(number)));
        assert_eq!(told(&mut told_to), ["1000", "between", "2000"]);
        session.send_heartbeat_reply(reply(2_001));
        assert_eq!(told(&mut told_to), ["2001"], "a reply that was taken is not replaced");
    }
}
