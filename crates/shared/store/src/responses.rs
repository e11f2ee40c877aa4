//! The responses that the proxies have reported to the leader, and whether a new revision fails more often than the old.
//!
//! The comparison is a sequential test (Page's CUSUM), so it may be evaluated after every report. It sums the logarithms
//! of likelihood ratios, and never falls below 0. If the revisions fail equally often, each ratio has an expected value of
//! at most 1, so one ascent reaches [`CONVINCING`] with a probability of at most 1 in 10 million (Ville's inequality).
//!
//! - While both revisions serve, only requests of the same moment are compared: given the number of failures, how many
//!   of them did the new revision have? An outage of both then proves nothing, however the shares change around it.
//! - When the old revision has no traffic any more, the new one is compared with an upper bound of its earlier rate.
//! - The failures of one moment often have one cause, such as a cold cache, so the evidence rises at a limited speed.
//!
//! This needs dozens of errors. `streak` is a second test, for revisions that fail most requests.
//!
//! Start reading at [`ResponseCounts::record`]. Memory is constant per revision.

mod streak;

use std::{collections::BTreeMap, fmt};

use imbl::OrdMap;
use model::{Desired, Millis, Responses, RevisionNumber, RolloutPhase, Service, ServiceKey, Timestamp};

use self::streak::{PATIENCE, Rival, Streak};
use crate::State;

/// The evidence at which the new revision counts as worse: ln(10^7), in thousandths.
const CONVINCING: u32 = 16_118;
/// The evidence at which a rollout waits for more.
const SUSPECT: u32 = 1_500;

/// Limit of the evidence, so that it vanishes soon when the revisions become equal.
const MAX_EVIDENCE: u32 = CONVINCING + 2_000;
/// Limit of the rise of the evidence. One proxy needs four reports to convince, which is less than the default `minReady`.
const EVIDENCE_PER_SECOND: u32 = 5_000;
/// The test is most sensitive if the new revision fails this many times as often. It tolerates about twice as often.
const FACTOR: f64 = 4.0;
/// The requests that each revision needs for a comparison.
const MIN_REQUESTS: u64 = 20;
const MIN_FAILURES: u64 = 10;
/// The smallest difference of the rates that counts.
const MIN_DIFFERENCE: f64 = 0.01;
/// The rate that is suspicious even without a comparison.
const SUSPICIOUS_RATE: f64 = 0.05;
/// The requests of the old revision that complete a sample.
const OLD_PER_SAMPLE: u64 = 5;
/// The age at which a sample ends even if it is incomplete.
const SAMPLE_AGE: Millis = Millis::from_secs(5);
/// Rates cover one to two such periods, or as long as it took to get [`WINDOW_REQUESTS`].
const WINDOW: Millis = Millis::from_secs(300);
const WINDOW_REQUESTS: u64 = 200;
/// Reports during this time after the start of an attempt may contain responses of the previous one.
const REPORT_DELAY: Millis = Millis::from_secs(2);

/// A revision has steady traffic after this many reports with less than this pause between them.
const STEADY_REPORTS: u8 = 3;
const STEADY_PAUSE: Millis = Millis::from_secs(60);

/// A number of responses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    pub total: u64,
    /// At most `total`.
    pub failed: u64,
}

/// The recent responses of the two revisions of a rollout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Comparison {
    pub old_revision: RevisionNumber,
    pub old: Tally,
    pub new: Tally,
    pub finding: Finding,
    /// Set while the latest responses have unusually many errors: the time until which more of them are awaited.
    pub suspect_until: Option<Timestamp>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Finding {
    /// Nothing speaks against the new revision.
    Inconspicuous,
    /// The new revision has many errors, but the rate of the old one is unknown, or it has hardly responded meanwhile.
    Incomparable,
    Worse,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ResponseCounts {
    services: OrdMap<ServiceKey, OfService>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct OfService {
    /// Distinguishes services that had the same name at different times.
    created_at: Timestamp,
    revisions: BTreeMap<RevisionNumber, Window>,
    test: Test,
}

/// The recent responses of one revision. They remain when it gets no traffic any more.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Window {
    previous: Tally,
    current: Tally,
    since: Timestamp,
    /// The last few dozen responses, or those of the last seconds if they are more.
    latest: Tally,
    /// The time of the last report, and the number of reports since the last long pause.
    last_at: Timestamp,
    reports: u8,
}

/// The test of one attempt to roll out a revision.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Test {
    /// The target and the start of the rollout.
    attempt: Option<(RevisionNumber, Timestamp)>,
    /// Whether the previous attempt had the same target.
    is_retry: bool,
    /// The sample that is being collected.
    new: Tally,
    old: Tally,
    sample_since: Timestamp,
    /// The recent responses of the new revision in samples that stayed incomplete, and the end of the last such sample.
    unmatched: Tally,
    unmatched_at: Timestamp,
    evidence: u32,
    /// The evidence that may be reached at the time of the last report.
    ceiling: u32,
    reported_at: Timestamp,
    streak: Streak,
    /// The last time at which the new revision had requests, but no response.
    silent_at: Option<Timestamp>,
}

impl ResponseCounts {
    /// Adds a report of one proxy. Returns the services whose rollouts have other rates or another finding now.
    pub fn record(&mut self, state: &State, now: Timestamp, report: Vec<Responses>) -> Vec<ServiceKey> {
        let mut reported: BTreeMap<ServiceKey, BTreeMap<RevisionNumber, Tally>> = BTreeMap::new();
        for Responses { service, revision, total, failed } in report {
            if state.revision(&service, revision).is_some() {
                let total = total.min(u32::MAX.into());
                let tally = reported.entry(service).or_default().entry(revision).or_default();
                *tally = tally.plus(Tally { total, failed: failed.min(total) });
            }
        }
        if reported.keys().any(|key| !self.services.contains_key(key)) {
            let removed = self.services.keys().filter(|key| state.service(key).is_none());
            removed.cloned().collect::<Vec<_>>().iter().for_each(|key| drop(self.services.remove(key)));
        }
        let mut changed = Vec::new();
        for (key, tallies) in reported {
            let Some(service) = state.service(&key) else { continue };
            let before = self.compare(service).map(Comparison::summary);
            self.services.entry(key.clone()).or_default().record(state, service, now, tallies);
            if self.compare(service).map(Comparison::summary) != before {
                changed.push(key);
            }
        }
        changed
    }

    /// Compares the revisions of a rollout. `None` if it has ended, or the new revision has not responded during it.
    pub fn compare(&self, service: &Service) -> Option<Comparison> {
        let old_revision = compared_revision(service)?;
        let counts = self.of(service)?;
        let new = counts.revisions.get(&service.rollout.to).filter(|_| counts.test.is_of(service))?.all();
        let old = counts.revisions.get(&old_revision).map(Window::all).unwrap_or_default();
        let is_worse = counts.test.evidence >= CONVINCING && new.rate() >= old.rate() + MIN_DIFFERENCE;
        let finding = match old.total >= MIN_REQUESTS {
            _ if counts.test.streak.is_convincing => Finding::Worse,
            true if new.has_errors() && is_worse => Finding::Worse,
            true if counts.test.unmatched.plus(counts.test.new).is_suspicious() => Finding::Incomparable,
            false if new.is_suspicious() => Finding::Incomparable,
            true | false => Finding::Inconspicuous,
        };
        // The evidence stays while neither revision fails, so the errors must also be recent.
        let Window { last_at, latest, .. } = *counts.revisions.get(&service.rollout.to)?;
        let is_suspect = counts.test.evidence >= SUSPECT
            && new.failed >= 3
            && latest.rate() >= old.rate() + MIN_DIFFERENCE;

        let suspect_until = counts.test.streak.suspect_until().or(is_suspect.then(|| last_at + PATIENCE));
        Some(Comparison { old_revision, old, new, finding, suspect_until })
    }

    /// Whether the current revision of a service has responded to any request of its routes.
    pub fn has_responses(&self, service: &Service) -> bool {
        self.of(service).is_some_and(|counts| counts.revisions.contains_key(&service.revision))
    }

    fn of(&self, service: &Service) -> Option<&OfService> {
        self.services.get(&service.key).filter(|one| one.created_at == service.created_at)
    }

    /// Returns the time of the last response of a revision, if it had steady traffic until then.
    pub fn busy_until(&self, service: &Service, revision: RevisionNumber) -> Option<Timestamp> {
        let window = self.services.get(&service.key)?.revisions.get(&revision)?;
        (window.reports >= STEADY_REPORTS).then_some(window.last_at)
    }

    /// Returns the last time at which the target of a rollout had requests, but no response.
    pub fn silent_at(&self, service: &Service) -> Option<Timestamp> {
        self.services.get(&service.key).filter(|counts| counts.test.is_of(service))?.test.silent_at
    }

    /// Converts the times for which rollouts wait. A change of the others only ends a sample early.
    pub(crate) fn translate(&mut self, to: impl Fn(Timestamp) -> Timestamp) {
        for (key, mut counts) in std::mem::take(&mut self.services) {
            counts.revisions.values_mut().for_each(|window| window.last_at = to(window.last_at));
            counts.test.streak.translate(&to);
            self.services.insert(key, counts);
        }
    }
}

/// Returns the revision with which the target is compared. `None` unless a rollout to another revision is under way.
pub fn compared_revision(service: &Service) -> Option<RevisionNumber> {
    let rollout = &service.rollout;
    let old = rollout.stage.map(|stage| stage.baseline).or(rollout.previous_in_use())?;
    let is_under_way = match rollout.phase {
        RolloutPhase::Progressing => true,
        RolloutPhase::Paused { .. } => service.stage().is_some(),
        RolloutPhase::RollingBack { .. }
        | RolloutPhase::RolledBack { .. }
        | RolloutPhase::Completed { .. } => false,
    };
    (is_under_way && old != rollout.to).then_some(old)
}

impl OfService {
    fn record(
        &mut self,
        state: &State,
        service: &Service,
        now: Timestamp,
        mut tallies: BTreeMap<RevisionNumber, Tally>,
    ) {
        if self.created_at != service.created_at {
            *self = OfService { created_at: service.created_at, ..OfService::default() };
        }
        self.revisions.retain(|number, _| state.revision(&service.key, *number).is_some());
        let (rollout, compared) = (&service.rollout, compared_revision(service));
        if compared.is_some() && !self.test.is_of(service) {
            let is_retry = self.test.attempt.is_some_and(|(to, _)| to == rollout.to);
            self.test = Test { attempt: Some((rollout.to, rollout.started_at)), is_retry, ..Test::default() };
            self.revisions.remove(&rollout.to);
        }
        if self.test.is_retry && (rollout.started_at..rollout.started_at + REPORT_DELAY).contains(&now) {
            tallies.remove(&rollout.to);
        }
        if tallies.get(&rollout.to).is_some_and(|new| new.total == 0) {
            self.test.silent_at = Some(now);
        }
        tallies.retain(|_, tally| tally.total > 0);
        for (revision, tally) in &tallies {
            self.revisions.entry(*revision).or_default().add(now, *tally);
        }
        let Some(old) = compared else { return };
        let of = |revision| tallies.get(&revision).copied().unwrap_or_default();
        let mut replicas = state.replicas_of(&service.key).filter(|replica| replica.run.is_none());
        let old_serves = rollout.stage.is_none_or(|stage| stage.traffic < 100)
            && replicas.any(|replica| replica.revision == old && replica.desired == Desired::Running);
        let rival = match (old_serves, service.stage()) {
            (true, None) => Rival::Serving,
            (true, Some(_)) => Rival::InStage,
            (false, _) => Rival::Gone,
        };
        let usual = self.revisions.get(&old).copied().unwrap_or_default();
        self.test.streak.add(now, [of(rollout.to), of(old)], usual, rival);
        // Replicas that have stopped are started again only after ten seconds of errors.
        self.test.raise_ceiling(
            now,
            if old_serves || service.stage().is_some() { EVIDENCE_PER_SECOND } else { CONVINCING / 10 },
        );
        if old_serves {
            return self.test.add_concurrent(now, of(rollout.to), of(old));
        }
        (self.test.new, self.test.old, self.test.unmatched) = Default::default();
        if usual.all().total >= MIN_REQUESTS {
            self.test.add_alone(of(rollout.to), usual.highest_plausible_rate());
        }
    }
}

impl Test {
    fn is_of(&self, service: &Service) -> bool {
        self.attempt == Some((service.rollout.to, service.rollout.started_at))
    }

    fn raise_ceiling(&mut self, now: Timestamp, per_second: u32) {
        let millis = now.since(self.reported_at).0.min(1_000) as u32;
        let raised = self.ceiling + millis * per_second / 1_000;
        self.ceiling = raised.min(self.evidence + per_second).min(MAX_EVIDENCE);
        self.reported_at = now;
    }

    /// Adds responses of the same moment. The size of a sample does not depend on its failures, so it is unbiased.
    fn add_concurrent(&mut self, now: Timestamp, new: Tally, old: Tally) {
        let is_recent = |at: Timestamp| (at..at + SAMPLE_AGE).contains(&now);
        if !is_recent(self.sample_since) || self.new.total == 0 && self.old.total >= MIN_REQUESTS {
            if self.new.total > 0 {
                (self.unmatched, self.unmatched_at) =
                    (self.unmatched.faded(WINDOW_REQUESTS).plus(self.new), now);
            }
            self.end_sample();
        }
        if self.new.total + self.old.total == 0 {
            self.sample_since = now;
        }
        (self.new, self.old) = (self.new.plus(new), self.old.plus(old));
        if self.new.total == 0 || self.old.total < OLD_PER_SAMPLE {
            return;
        }
        self.end_sample();
        // When the old revision is back, the test needs this time for its verdict.
        if !is_recent(self.unmatched_at) {
            self.unmatched = Tally::default();
        }
    }

    /// A sample with only one of the revisions adds no evidence.
    fn end_sample(&mut self) {
        let (new, old) = (std::mem::take(&mut self.new), std::mem::take(&mut self.old));
        let both = new.plus(old);
        let share = new.total as f64 / both.total.max(1) as f64;
        self.add(new.failed as f64 * FACTOR.ln() - both.failed as f64 * (share * FACTOR + 1.0 - share).ln());
    }

    /// Adds responses of the new revision that are expected to fail at a rate above 0.
    fn add_alone(&mut self, new: Tally, expected: f64) {
        if expected > 0.99 {
            self.evidence = 0;
            return;
        }
        let worse = (expected * FACTOR).min(f64::midpoint(expected, 1.0));
        self.add(new.log_ratio(expected, worse));
    }

    fn add(&mut self, log_ratio: f64) {
        self.evidence =
            (f64::from(self.evidence) + log_ratio * 1_000.0).clamp(0.0, self.ceiling.into()) as u32;
    }
}

impl Window {
    fn add(&mut self, now: Timestamp, tally: Tally) {
        let is_over = !(self.since..self.since + WINDOW).contains(&now);
        if self.current.total == 0 {
            self.since = now;
        } else if is_over && self.current.total >= WINDOW_REQUESTS {
            (self.previous, self.since) = (std::mem::take(&mut self.current), now);
        }
        self.reports =
            if now.since(self.last_at) < STEADY_PAUSE { self.reports.saturating_add(1) } else { 1 };
        self.last_at = now;
        self.current = self.current.plus(tally);
        self.latest = self.latest.faded(MIN_REQUESTS).plus(tally);
    }

    fn all(&self) -> Tally {
        self.previous.plus(self.current)
    }

    /// Returns the upper end of Wilson's interval for three standard deviations, or the rate of an outage that had just
    /// begun. The window must not be empty.
    fn highest_plausible_rate(&self) -> f64 {
        let (rate, total, z) = (self.all().rate(), self.all().total as f64, 3.0);
        let spread = z * (rate * (1.0 - rate) / total + z * z / (4.0 * total * total)).sqrt();
        let upper = (rate + z * z / (2.0 * total) + spread) / (1.0 + z * z / total);
        upper.max(self.latest.rate()).max(MIN_DIFFERENCE / 2.0)
    }
}

impl Comparison {
    /// Returns the parts that are shown or decide something.
    fn summary(self) -> (Finding, bool, Option<u64>, Option<u64>) {
        (self.finding, self.suspect_until.is_some(), self.old.per_mille(), self.new.per_mille())
    }
}

impl Tally {
    fn plus(self, other: Tally) -> Tally {
        let (total, failed) =
            (self.total.saturating_add(other.total), self.failed.saturating_add(other.failed));
        Tally { total, failed }
    }

    /// Halves the weight of these responses if at least `kept` remain.
    fn faded(self, kept: u64) -> Tally {
        if self.total >= 2 * kept { Tally { total: self.total / 2, failed: self.failed / 2 } } else { self }
    }

    /// Returns the evidence that requests fail at the rate `worse`, and not at the rate `expected`.
    fn log_ratio(self, expected: f64, worse: f64) -> f64 {
        let (failed, succeeded) = (self.failed as f64, (self.total - self.failed) as f64);
        failed * (worse / expected).ln() + succeeded * ((1.0 - worse) / (1.0 - expected)).ln()
    }

    /// Returns the failures as a share, or as a number if there are few responses: `12.5% of 80`, `3 of 4`.
    pub fn in_words(self) -> String {
        match self.per_mille() {
            Some(_) => format!("{self} of {}", self.total),
            None => format!("{} of {}", self.failed, self.total),
        }
    }

    fn has_errors(self) -> bool {
        self.total >= MIN_REQUESTS && self.failed >= MIN_FAILURES
    }

    fn is_suspicious(self) -> bool {
        self.has_errors() && self.rate() >= SUSPICIOUS_RATE
    }

    fn rate(self) -> f64 {
        self.failed as f64 / self.total.max(1) as f64
    }

    fn per_mille(self) -> Option<u64> {
        (self.total >= MIN_REQUESTS).then(|| (self.rate() * 1_000.0).round() as u64)
    }
}

impl fmt::Display for Tally {
    /// The share of failures: `12.5%`
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.per_mille() {
            Some(per_mille) => write!(f, "{}.{}%", per_mille / 10, per_mille % 10),
            None => f.write_str("too few requests"),
        }
    }
}
