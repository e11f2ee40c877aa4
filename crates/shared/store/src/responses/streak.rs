//! The test for a revision that fails most requests. It decides after seven of them, so it also suits small sites.
//!
//! It is a CUSUM like the main test, but between two fixed rates: a generous bound of the usual one, and one half.

use model::{Millis, Timestamp};

use super::{CONVINCING, MAX_EVIDENCE, MIN_REQUESTS, OLD_PER_SAMPLE, SUSPICIOUS_RATE, Tally, Window};

/// The time for which the errors must last while the old revision answers well beside the new one.
const BESIDE_OLD: Millis = Millis::from_secs(3);

/// The same without such answers. A short outage of the database must not fail the rollout then.
const ALONE: Millis = Millis::from_secs(10);

/// The time without responses after which errors no longer hold up a rollout.
pub(super) const PATIENCE: Millis = Millis::from_secs(30);

/// The state of the old revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Rival {
    Serving,
    /// It has a share in a stage, which can wait for its responses.
    InStage,
    Gone,
}

/// The responses since the new revision began to fail more often than usual.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Streak {
    evidence: u32,
    since: Timestamp,
    last_at: Timestamp,
    new: Tally,
    old: Tally,
    old_since: Timestamp,
    /// Whether the old revision fails too.
    is_shared: bool,
    pub(super) is_convincing: bool,
}

impl Streak {
    /// Adds the responses of one report. `usual` are all of the old revision.
    pub(super) fn add(&mut self, now: Timestamp, [new, old]: [Tally; 2], usual: Window, rival: Rival) {
        let good = (1.5 * usual.all().rate().max(usual.latest.rate())).max(SUSPICIOUS_RATE);
        let bad = f64::midpoint(good, 1.0);
        // The rollout may be the repair of an outage.
        let evidence =
            if good > 0.75 { 0.0 } else { f64::from(self.evidence) + 1_000.0 * new.log_ratio(good, bad) };
        if evidence < 1.0 {
            *self = Streak::default();
            return;
        }
        if self.evidence == 0 {
            self.since = now;
        }
        self.evidence = (evidence as u32).min(MAX_EVIDENCE);
        if self.old.total == 0 || rival == Rival::Gone {
            (self.old, self.old_since) = (Tally::default(), now);
        }
        (self.new, self.old) = (self.new.plus(new), self.old.plus(old));
        self.is_shared = self.old.total >= OLD_PER_SAMPLE && 2.0 * self.old.rate() >= self.new.rate();
        if new.total == 0 {
            return;
        }
        self.last_at = now;
        let has_lasted = match self.old.total >= OLD_PER_SAMPLE {
            true => now.since(self.old_since) >= BESIDE_OLD,
            false => now.since(self.since) >= ALONE && rival != Rival::InStage,
        };
        let is_unusual = usual.all().total >= MIN_REQUESTS || self.new.rate() > 0.5;
        let is_own = 8.0 * self.old.rate() < self.new.rate();
        self.is_convincing =
            new.failed > 0 && self.evidence >= CONVINCING && has_lasted && is_unusual && is_own;
    }

    pub(super) fn suspect_until(&self) -> Option<Timestamp> {
        (self.evidence > 0 && !self.is_shared).then(|| self.last_at + PATIENCE)
    }

    pub(super) fn translate(&mut self, to: impl Fn(Timestamp) -> Timestamp) {
        [self.since, self.old_since, self.last_at] = [self.since, self.old_since, self.last_at].map(to);
    }
}
