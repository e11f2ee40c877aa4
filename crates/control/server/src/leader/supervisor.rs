//! Starts loops when this server begins to lead, cancels them when it stops, and restarts those that end.
//!
//! Each term has its own loops, even without a visible gap between two terms: another server may have led meanwhile.

use backoff::Backoff;
use futures_util::future::BoxFuture;
use supervision::contain;
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{Instant, sleep},
};

/// The pauses before restarts. They begin anew after a loop has run for as long as the longest one.
const RESTARTS: Backoff = Backoff::from_secs(1, 60);

type Start<C> = Box<dyn Fn(C) -> BoxFuture<'static, ()> + Send>;

pub(super) struct Supervisor<C> {
    term_led: watch::Receiver<Option<u64>>,
    /// The argument of each loop.
    context: C,
    loops: Vec<Start<C>>,
}

impl<C: Clone + Send + 'static> Supervisor<C> {
    pub(super) fn new(term_led: watch::Receiver<Option<u64>>, context: C) -> Self {
        Supervisor { term_led, context, loops: Vec::new() }
    }

    pub(super) fn with<F: Future<Output = ()> + Send + 'static>(
        mut self,
        name: &'static str,
        run: fn(C) -> F,
    ) -> Self {
        self.loops.push(Box::new(move |context| Box::pin(keep_running(name, run, context))));
        self
    }

    /// Ends with the sender of the terms. Dropping the future cancels the loops.
    pub(super) async fn run(mut self) {
        while self.term_led.wait_for(Option::is_some).await.is_ok() {
            let mut running: JoinSet<()> =
                self.loops.iter().map(|start| start(self.context.clone())).collect();
            if self.term_led.changed().await.is_err() {
                return;
            }
            running.shutdown().await;
        }
    }
}

async fn keep_running<C: Clone, F: Future<Output = ()>>(name: &str, run: fn(C) -> F, context: C) {
    let mut backoff = RESTARTS;
    loop {
        let began = Instant::now();
        let has_panicked = contain(run(context.clone())).await.is_err();
        if began.elapsed() >= backoff.max() {
            backoff.reset();
        }
        let pause = backoff.next_pause();
        tracing::error!(
            name,
            has_panicked,
            ?pause,
            "a loop of the leader ended unexpectedly; it starts again"
        );
        sleep(pause).await;
    }
}

#[cfg(test)]
mod tests {
    use std::{future::pending, sync::Arc, time::Duration};

    use parking_lot::Mutex;

    use super::*;
    use crate::tasks::Subtasks;

    /// Events with their second.
    #[derive(Clone)]
    struct Trace(Instant, Arc<Mutex<Vec<String>>>);

    impl Trace {
        fn note(&self, event: &str) {
            self.1.lock().push(format!("{event}@{}", self.0.elapsed().as_secs()));
        }
    }

    struct NoteStop(Trace);

    impl Drop for NoteStop {
        fn drop(&mut self) {
            self.0.note("stop");
        }
    }

    async fn works_in_a_subtask(trace: Trace) {
        let mut subtasks = Subtasks::<()>::new();
        subtasks.spawn(async {
            trace.note("start");
            let _stop = NoteStop(trace);
            pending().await
        });
        subtasks.join_next().await;
    }

    async fn returns(trace: Trace) {
        trace.note("try");
    }

    async fn panics_in_a_subtask(trace: Trace) {
        trace.note("try");
        let mut subtasks = Subtasks::<()>::new();
        subtasks.spawn(async { panic!("a bug") });
        subtasks.join_next().await;
        pending().await
    }

    /// Runs a loop beside one that works. Each term lasts for a number of seconds.
    async fn check<F: Future<Output = ()> + Send + 'static>(
        run: fn(Trace) -> F,
        terms: &[(Option<u64>, u64)],
        expected: &str,
    ) {
        let (trace, (sender, term_led)) = (Trace(Instant::now(), Arc::default()), watch::channel(None));
        let supervisor =
            Supervisor::new(term_led, trace.clone()).with("tested", run).with("other", works_in_a_subtask);
        let supervisor = tokio::spawn(supervisor.run());
        for (term, seconds) in terms {
            sender.send_replace(*term);
            sleep(Duration::from_secs(*seconds)).await;
        }
        drop(sender);
        supervisor.await.unwrap();
        sleep(Duration::from_secs(600)).await;
        assert_eq!(trace.1.lock().join(" "), expected);
    }

    #[tokio::test(start_paused = true)]
    async fn loops_and_their_subtasks_last_exactly_as_long_as_each_term() {
        let terms = [(None, 1), (Some(1), 1), (None, 1), (Some(3), 1), (Some(5), 1)];
        check(|_| pending(), &terms, "start@1 stop@2 start@3 stop@4 start@4 stop@5").await;
    }

    #[tokio::test(start_paused = true)]
    async fn a_loop_that_ends_is_restarted_alone_with_a_backoff_until_the_term_ends() {
        let terms = [(Some(1), 130), (None, 600)];
        let expected = "try@0 start@0 try@1 try@3 try@7 try@15 try@31 try@63 try@123 stop@130";
        check(returns, &terms, expected).await;
        check(panics_in_a_subtask, &terms, expected).await;
    }

    #[tokio::test(start_paused = true)]
    async fn the_backoff_begins_anew_after_a_long_run() {
        let panics_late = |trace: Trace| async move {
            trace.note("try");
            sleep(Duration::from_secs(99)).await;
            panic!("a bug")
        };
        check(panics_late, &[(Some(1), 250)], "try@0 start@0 try@100 try@200 stop@250").await;
    }
}
