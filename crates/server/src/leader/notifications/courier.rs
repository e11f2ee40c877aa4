//! The task of one receiver: it plans its messages, stores them, and delivers them in order.

use std::{sync::Arc, time::Duration};

use manager::{Request, RequestError};
use model::{DeliveryFailure, Notification, Outbox, Receiver, ReceiverFormat, Timestamp};
use notifications::{
    answer::{Cause, Failure},
    plan::{Facts, Memory, plan},
    survey::Survey,
};
use tokio::{
    sync::{mpsc, oneshot, watch},
    task::JoinSet,
    time::{Instant, sleep, sleep_until},
};

use super::{attempt::attempt, new_message};
use crate::{clock, event_loop::EventLoopHandle};

/// The pause between two messages. Slack accepts one per second.
const SPACING: Duration = Duration::from_secs(1);
/// The pause after a read or write of the state has failed.
const STATE_PAUSE: Duration = Duration::from_secs(1);
/// The number of rejections after which a message makes way for a later one.
const MAX_REJECTIONS: u32 = 3;

pub(super) struct Courier {
    event_loop: EventLoopHandle,
    receiver: Arc<Receiver>,
    outbox: Outbox,
    /// The outbox in the replicated state. `None` if the result of a write is unknown.
    stored: Option<Outbox>,
    memory: Memory,
    /// The number of consecutive failed attempts, and that of the rejections of the first message.
    failures: u32,
    rejections: u32,
    not_before: Instant,
}

enum Event {
    Surveyed(Arc<Survey>),
    /// `None` if no request was made, because this server could not confirm that it leads.
    Attempted(Option<Result<String, Failure>>),
    TestPassed(oneshot::Sender<()>),
    Due,
}

impl Courier {
    /// Runs until it is cancelled. Each item of `tested` is a successful test, and is dropped when that is stored.
    pub(super) async fn run(
        event_loop: EventLoopHandle,
        receiver: Arc<Receiver>,
        mut surveys: watch::Receiver<Option<Arc<Survey>>>,
        mut tested: mpsc::Receiver<oneshot::Sender<()>>,
    ) {
        let mut courier = Courier::load(event_loop, receiver).await;
        let mut attempts = JoinSet::new();
        loop {
            if attempts.is_empty() {
                courier.skip_rejected();
            }
            let may_send = courier.save().await;
            let is_waiting = attempts.is_empty() && (courier.is_ping() || !courier.outbox.queue.is_empty());
            let due = if may_send { courier.not_before } else { Instant::now() + STATE_PAUSE };
            let event = tokio::select! {
                Ok(()) = surveys.changed(), if !courier.is_ping() => match surveys.borrow_and_update().clone() {
                    Some(survey) => Event::Surveyed(survey),
                    None => continue,
                },
                Some(ended) = attempts.join_next() => Event::Attempted(ended.ok().flatten()),
                Some(stored) = tested.recv() => Event::TestPassed(stored),
                () = sleep_until(due), if is_waiting || !may_send => Event::Due,
                else => return,
            };
            match event {
                Event::Surveyed(survey) => courier.plan(&survey),
                Event::Attempted(Some(Ok(_))) => courier.succeeded(),
                Event::Attempted(Some(Err(failure))) => courier.failed(failure),
                Event::Attempted(None) => courier.not_before = Instant::now() + STATE_PAUSE,
                Event::TestPassed(_stored) => {
                    courier.passed_test();
                    courier.save().await;
                }
                Event::Due if may_send => drop(attempts.spawn(courier.attempt())),
                Event::Due => {}
            }
        }
    }

    async fn load(event_loop: EventLoopHandle, receiver: Arc<Receiver>) -> Courier {
        // The local state may lack the last writes of the previous leader.
        let stored = loop {
            match event_loop.read().await {
                Ok(view) => break view.state.outbox(&receiver.key).map(|outbox| Outbox::clone(outbox)),
                Err(_) => sleep(STATE_PAUSE).await,
            }
        };
        let stored = stored.unwrap_or_else(|| Outbox::new(receiver.key.clone()));
        let (outbox, stored, memory) = (stored.clone(), Some(stored), Memory::default());
        let not_before = Instant::now();
        let mut courier =
            Courier { event_loop, receiver, outbox, stored, memory, failures: 0, rejections: 0, not_before };
        // The receiver may have been declared again with other settings.
        if courier.is_ping() {
            (courier.outbox.open, courier.outbox.queue) = Default::default();
        } else if courier.outbox.queue.is_empty() {
            courier.outbox.failure = None;
        }
        if !courier.receiver.announces_deploys {
            courier.outbox.deploys = None;
        }
        courier
    }

    fn is_ping(&self) -> bool {
        matches!(self.receiver.format, ReceiverFormat::Ping { .. })
    }

    fn cluster_time(&self) -> Timestamp {
        self.event_loop.local_view().clock.cluster_time(clock::now())
    }

    fn plan(&mut self, survey: &Survey) {
        let Ok(Notification { id, at, .. }) = new_message(Vec::new()) else { return };
        let receiver = &*self.receiver;
        if receiver.announces_deploys && self.outbox.deploys.is_none() {
            let age = clock::wall().since(receiver.declared_at);
            let declared_at = Timestamp(self.cluster_time().0.saturating_sub(age.0));
            self.outbox.deploys = Some(survey.cursor_before(declared_at));
        }
        let deploys = self.outbox.deploys.as_ref().map(|cursor| survey.deploys_after(receiver, cursor));
        let facts = Facts {
            now: clock::now(),
            problems: survey.problems(receiver),
            deploys: deploys.unwrap_or_default(),
            is_in_doubt: &|open| survey.is_in_doubt(open),
            is_deleted: &|key| survey.is_deleted(key),
        };
        plan(&mut self.outbox, &mut self.memory, facts, (id, at));
    }

    /// Stores the outbox if it has changed. Returns whether its messages may be sent.
    async fn save(&mut self) -> bool {
        if self.stored.as_ref() == Some(&self.outbox) {
            return true;
        }
        self.stored = None;
        match self.event_loop.request(Request::PutOutbox(self.outbox.clone())).await {
            Ok(Ok(_)) => self.stored = Some(self.outbox.clone()),
            // The disk is full. A message about that matters more than the risk that a restart repeats it.
            Ok(Err(RequestError::CannotWrite { .. } | RequestError::WriteDelayed { .. })) => return true,
            Ok(Err(error)) => {
                tracing::debug!(receiver = %self.receiver.key, %error, "an outbox was not stored")
            }
            Err(_stopped) => {}
        }
        self.stored.is_some()
    }

    fn attempt(&self) -> impl Future<Output = Option<Result<String, Failure>>> + use<> {
        let (event_loop, receiver) = (self.event_loop.clone(), self.receiver.clone());
        let message = self.outbox.queue.first().cloned();
        async move {
            // A quorum answers the read, so a leader that is cut off sends nothing, and no periodic request.
            let view = event_loop.read().await.ok().filter(|view| view.is_leader)?;
            let is_current = view.state.receiver(&receiver.key) == Some(&receiver);
            let (state, message) = (view.state.clone(), message.or_else(|| new_message(Vec::new()).ok())?);
            drop(view);
            if is_current { Some(attempt(state, &receiver, &message).await) } else { None }
        }
    }

    fn passed_test(&mut self) {
        if std::mem::take(&mut self.failures) > 0 {
            self.not_before = Instant::now() + SPACING;
        }
        // A receiver that accepts a test may still reject the message that waits.
        if self.outbox.queue.is_empty() {
            self.record_success();
        } else {
            self.outbox.delivered_at = Some(self.cluster_time());
        }
    }

    fn record_success(&mut self) {
        let had_failed = self.outbox.failure.take().is_some();
        if had_failed {
            tracing::info!(receiver = %self.receiver.key, "a receiver accepts notifications again");
        }
        // Periodic requests cause no writes, so that an idle cluster stays idle.
        if !self.is_ping() || had_failed || self.outbox.delivered_at.is_none() {
            self.outbox.delivered_at = Some(self.cluster_time());
        }
    }

    fn succeeded(&mut self) {
        self.record_success();
        self.remove_first();
        self.failures = 0;
        if let ReceiverFormat::Ping { every } = self.receiver.format {
            self.not_before = Instant::now() + Duration::from_millis(every.0);
        }
    }

    fn failed(&mut self, failure: Failure) {
        let known = self.outbox.failure.take();
        if known.as_ref().is_none_or(|known| known.reason != failure.reason) {
            tracing::warn!(receiver = %self.receiver.key, reason = %failure, "a notification was not delivered");
        }
        let Failure { reason, cause, body: _ } = failure;
        self.failures = self.failures.saturating_add(1);
        self.rejections = if cause == Cause::Rejected { self.rejections.saturating_add(1) } else { 0 };
        self.outbox.failure = Some(DeliveryFailure {
            since: known.map_or_else(|| self.cluster_time(), |known| known.since),
            reason,
            is_refusal: !matches!(cause, Cause::Unavailable(_)),
        });
        let limit = match self.receiver.format {
            ReceiverFormat::Ping { every } => Duration::from_millis(every.0),
            _ => Duration::MAX,
        };
        self.not_before = Instant::now() + cause.pause(self.failures, limit);
    }

    /// Drops a message that the receiver keeps rejecting, once it blocks another one.
    fn skip_rejected(&mut self) {
        if self.rejections >= MAX_REJECTIONS && self.outbox.queue.len() > 1 {
            tracing::warn!(receiver = %self.receiver.key, "a notification was dropped, because it was rejected");
            self.remove_first();
        }
    }

    fn remove_first(&mut self) {
        self.outbox.queue.drain(..self.outbox.queue.len().min(1));
        (self.rejections, self.not_before) = (0, Instant::now() + SPACING);
    }
}
