//! The claim of a client on an attached attempt, whose result is the exit of the client's command.

use agent_core::Event;
use model::{ExitCause, ReplicaId};
use tokio::sync::oneshot;

use super::StreamError;
use crate::event::{EventSender, LoopEvent};

/// Ends the attempt when it is dropped.
#[derive(Debug)]
pub(super) struct Attachment {
    replica: ReplicaId,
    events: EventSender,
    cause: Option<ExitCause>,
}

impl Attachment {
    /// Fails unless the attempt waits for its command. Only one claim on an attempt ever succeeds.
    pub(super) async fn claim(replica: ReplicaId, events: &EventSender) -> Result<Attachment, StreamError> {
        let (answer, answered) = oneshot::channel();
        // If this fails, `answer` is dropped.
        let _ = events.send(LoopEvent::Attach { replica, answer });
        let answer = answered.await.unwrap_or_else(|_| Err("the agent of the node ends".to_owned()));
        answer.map_err(StreamError::Failed)?;
        Ok(Attachment { replica, events: events.clone(), cause: None })
    }

    /// Makes the exit of the command the result of the attempt.
    pub(super) fn record(&mut self, cause: ExitCause) {
        self.cause = Some(cause);
    }
}

impl Drop for Attachment {
    fn drop(&mut self) {
        let event = Event::Detached { replica: self.replica, cause: self.cause.take() };
        // Fails only while the agent ends. The next one then ends the attempt.
        let _ = self.events.send(LoopEvent::Core(event));
    }
}
