//! The part that all waits have in common: the deadline, the progress display, doubts, the worst result, and Ctrl-C.
//!
//! A wait has rounds. Each awaits [`Driver::news`], and then passes a verdict about each object to [`Driver::update`].
//! The wait ends after a round in which no object has stayed open.

use std::{collections::BTreeMap, future::pending, pin::pin, time::Duration};

use client::Client;
use client::query::StatusQuery;
use client::{
    status::ClusterStatus,
    volumes::POLL_INTERVAL,
    wait::{Outcome, Verdict},
    watch::StatusWatch,
};
use tokio::time::{Instant, timeout_at};

use super::{
    WaitTarget,
    exits::{EVENT_LIMIT, ExitReporter},
};
use crate::{
    exit::{Code, Failure},
    output::{eprint, progress::Progress, warn_of},
    signals::Signals,
};

/// The longest wait for the event about a kill that a status already shows.
const COMMIT_TIME: Duration = Duration::from_secs(2);

pub struct Driver {
    pub progress: Progress,
    /// The results so far, by the names of the objects.
    pub ended: BTreeMap<String, Outcome>,
    /// The time until the deadline, as of the last news.
    pub left: Duration,
    /// The services whose exits and failures [`Driver::watch`] explains with their last log lines.
    pub explained: Vec<WaitTarget>,
    /// Whether [`Driver::watch`] warns of programs that are killed at the end of their grace period.
    pub names_kills: bool,
    timeout: Duration,
    began: Instant,
    next_tick: Instant,
    doubted_since: BTreeMap<String, Instant>,
    has_open: bool,
}

impl Driver {
    pub fn new(progress: Progress, timeout: Duration) -> Driver {
        let (began, ended, doubted_since) = (Instant::now(), BTreeMap::new(), BTreeMap::new());
        Driver {
            progress,
            ended,
            left: timeout,
            explained: Vec::new(),
            names_kills: false,
            timeout,
            began,
            next_tick: began,
            doubted_since,
            has_open: true,
        }
    }

    /// Creates the driver for a change, whose log omits the steps that pass quickly.
    pub fn brief(timeout: Duration) -> Driver {
        let mut progress = Progress::new();
        progress.omit_brief_steps();
        Driver::new(progress, timeout)
    }

    /// Runs a wait until Ctrl-C, which ends only the waiting. `continues` says so in words.
    pub async fn until_ctrl_c(
        &mut self,
        continues: &str,
        wait: impl AsyncFnOnce(&mut Driver) -> Result<Code, Failure>,
    ) -> Result<Code, Failure> {
        // Listens before the first request, so that Ctrl-C never ends the process itself.
        let mut interrupt = Signals::ctrl_c()?;
        tokio::select! {
            code = wait(self) => return code,
            () = interrupt.next() => {}
        }
        self.progress.clear();
        eprint(&format!("\nstopped waiting; {continues}\n"));
        Ok(Code::Interrupted)
    }

    /// Whether a further round is needed. After `false`, the driver can wait for other objects until the same deadline.
    pub fn next_round(&mut self) -> bool {
        let is_needed = self.has_open;
        self.has_open = !is_needed;
        is_needed
    }

    /// Turns the spinner until the future completes. Returns `None` if that takes longer than `limit`.
    pub async fn within<T>(&mut self, limit: Duration, future: impl Future<Output = T>) -> Option<T> {
        let (due, mut future) = (Instant::now() + limit, pin!(future));
        loop {
            if Instant::now() >= self.next_tick {
                self.progress.tick();
                self.next_tick = Instant::now() + Progress::TICK;
            }
            let output = timeout_at(due.min(self.next_tick), &mut future).await.ok();
            self.left = self.timeout.saturating_sub(self.began.elapsed());
            if output.is_some() || Instant::now() >= due {
                return output;
            }
        }
    }

    /// Returns `None` at the deadline, and after a pause: doubts and volumes change while the status stays the same.
    pub async fn news<T>(&mut self, future: impl Future<Output = T>) -> Option<T> {
        self.within(self.left.min(POLL_INTERVAL), future).await
    }

    pub async fn pause(&mut self, time: Duration) {
        self.within(time, pending::<()>()).await;
    }

    /// Shows the verdict about an object, if there is one yet. Returns its result if it ends now. `overdue` returns the
    /// text for an object that is open at the deadline.
    pub fn update(
        &mut self,
        name: &str,
        verdict: Option<Verdict>,
        overdue: impl FnOnce() -> String,
    ) -> Option<Outcome> {
        let since = self.doubted_since.remove(name).unwrap_or_else(Instant::now);
        let (outcome, text) = match verdict {
            _ if self.ended.contains_key(name) => return None,
            Some(Verdict::Ended(outcome, text)) => (outcome, text),
            Some(Verdict::Open(_, Some(doubt))) if since.elapsed() >= doubt.patience => {
                (doubt.outcome, doubt.text)
            }
            _ if self.left.is_zero() => (Outcome::DeadlinePassed, overdue()),
            open => {
                if let Some(Verdict::Open(step, doubt)) = open {
                    match doubt.as_ref().is_some_and(|doubt| doubt.outcome != Outcome::Done) {
                        true => self.progress.show_at_once(name, &step),
                        false => self.progress.show(name, &step),
                    }
                    self.doubted_since.extend(doubt.map(|_| (name.to_owned(), since)));
                }
                self.has_open = true;
                return None;
            }
        };
        match outcome {
            _ if text.is_empty() => self.progress.forget(name),
            Outcome::AwaitsPromotion => self.progress.suspend(name, &text),
            _ => self.progress.end(name, outcome == Outcome::Done, &text),
        }
        self.ended.insert(name.to_owned(), outcome);
        Some(outcome)
    }

    /// Keeps the failure of an object out of the exit code. `reason` continues its name.
    pub fn excuse(&mut self, name: &str, reason: &str) {
        self.progress.note(&format!("{name} {reason}"));
        self.ended.insert(name.to_owned(), Outcome::Done);
    }

    pub fn worst(&self) -> Code {
        self.ended.values().copied().map(Code::from).fold(Code::Done, Code::worse)
    }

    /// Runs the rounds for objects that a status decides about. `judge` returns their verdicts in the order of `names`.
    pub async fn watch(
        &mut self,
        client: &mut Client,
        query: StatusQuery,
        names: &[String],
        overdue: &str,
        mut judge: impl AsyncFnMut(&mut Client, &ClusterStatus) -> Result<Vec<Verdict>, client::Error>,
    ) -> Result<Code, Failure> {
        let query = if self.explained.is_empty() && !self.names_kills {
            query
        } else {
            query.with_events(EVENT_LIMIT)
        };
        let mut exits = ExitReporter::default();
        let (mut watch, mut last) = (StatusWatch::after_change(client, &query), None);
        while self.next_round() {
            last = self.news(watch.next()).await.transpose()?.or(last);
            if let Some(answer) = &last {
                exits.report(client, &self.explained, answer, &mut self.progress).await;
            }
            let verdicts = match &last {
                Some(answer) if !self.left.is_zero() => judge(client, answer).await?,
                Some(_) | None => Vec::new(),
            };
            for (index, name) in names.iter().enumerate() {
                self.update(name, verdicts.get(index).cloned(), || overdue.to_owned());
            }
        }
        let committed_by = Instant::now() + COMMIT_TIME;
        while self.names_kills
            && last.as_ref().is_some_and(|answer| exits.lacks_kill(answer))
            && let Ok(Ok(newer)) = timeout_at(committed_by, watch.next()).await
        {
            last = Some(newer);
        }
        if let Some(answer) = last.as_ref().filter(|_| self.names_kills) {
            warn_of(&exits.kills(answer));
        }
        for key in self.explained.iter().map(WaitTarget::service) {
            if self.ended.get(&key.to_string()) != Some(&Outcome::Done)
                && let Some(found) = last.as_ref().and_then(|answer| answer.service(key))
            {
                exits.explain_revision(client, found, found.service.revision, &mut self.progress).await;
            }
        }
        Ok(self.worst())
    }
}

#[cfg(test)]
mod tests {
    use client::wait::{Doubt, Step};

    use super::*;

    /// Runs a wait of a minute with a round every second, and returns its result and its seconds.
    async fn wait(is_doubtful: fn(u64) -> bool) -> (Code, u64) {
        let mut driver = Driver::new(Progress::new(), Duration::from_secs(60));
        while driver.next_round() {
            driver.pause(Duration::from_secs(1)).await;
            let (patience, outcome) = (Duration::from_secs(10), Outcome::Unplaceable);
            let doubt = Doubt { patience, outcome, text: String::new() };
            let doubt = is_doubtful(driver.began.elapsed().as_secs()).then_some(doubt);
            let step = Step { headline: String::new(), detail: None };
            driver.update("a", Some(Verdict::Open(step, doubt)), String::new);
            driver.update("b", Some(Verdict::Ended(Outcome::Done, String::new())), String::new);
        }
        (driver.worst(), driver.began.elapsed().as_secs())
    }

    #[tokio::test(start_paused = true)]
    async fn a_doubt_ends_the_wait_only_if_it_lasts_without_interruption() {
        assert_eq!(wait(|_| true).await, (Code::Unplaceable, 11));
        assert_eq!(wait(|second| second != 5).await, (Code::Unplaceable, 16));
        assert_eq!(wait(|second| second % 5 > 0).await, (Code::DeadlinePassed, 60));
    }
}
