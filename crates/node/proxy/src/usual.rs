//! Learns a route's usual share of failed or slow requests, and notices a lasting rise. Start at [`Usual::add`].
//!
//! The test is a CUSUM of likelihood ratios, between the usual share and a much higher one. So a quiet site needs as many
//! requests for a verdict as a busy one. The evidence grows at a limited speed, so that a short fault is no rise. The
//! proxy keeps this knowledge, because it outlasts leaders and agents.

use model::{Rise, RiseOf};

/// The evidence for a rise. Chance reaches it in about one of a million ascents. The rise ends at half of it.
const CONVINCING: f64 = 14.0;
/// The evidence that can be added at once, and in each second. So a rise takes at least 44 seconds.
const LEAP: f64 = 3.0;
const PER_SECOND: f64 = 0.25;
/// The number of samples that are learned before any is judged.
const FIRST_SAMPLES: u32 = 15;
/// The number of samples from which earlier ones lose weight.
const MEMORY: u32 = 20_000;
/// The number of samples in a row with nearly only errors that is an outage. The leader reports that, and its end, sooner.
const OUTAGE_SAMPLES: u32 = 10;
/// The seconds without a bad request after which evidence is forgotten. A quiet site needs hours to refute it.
const FORGOTTEN_AFTER: u32 = 600;
/// The seconds after which a rise is the new usual share.
const ADOPTED_AFTER: u32 = 24 * 3_600;
/// The usual percentage from which a route is slow by design. Only its long polls remain when its visitors are idle.
const SLOW_BY_DESIGN: u32 = 3;

#[derive(Clone, Copy, Debug, Default)]
struct Samples {
    count: u32,
    percent_sum: u32,
}

impl Samples {
    fn mean(self) -> u32 {
        self.percent_sum / self.count.max(1)
    }

    fn plus(self, other: Samples) -> Samples {
        Samples { count: self.count + other.count, percent_sum: self.percent_sum + other.percent_sum }
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Usual {
    of: RiseOf,
    usual: Samples,
    ascent: Ascent,
    /// The seconds since the last bad request.
    good_seconds: u32,
    outage_samples: u32,
}

/// The time since the evidence was 0.
#[derive(Clone, Copy, Debug, Default)]
struct Ascent {
    samples: Samples,
    seconds: u32,
    evidence: f64,
    /// How far the speed limit lets the evidence exceed `LEAP`.
    allowance: f64,
    peak: f64,
}

impl Usual {
    pub fn new(of: RiseOf) -> Usual {
        Usual { of, usual: Samples::default(), ascent: Ascent::default(), good_seconds: 0, outage_samples: 0 }
    }

    /// Adds one second, with its share in percent if it had requests.
    pub fn add(&mut self, percent: Option<u8>) {
        self.good_seconds = if percent > Some(0) { 0 } else { self.good_seconds.saturating_add(1) };
        self.ascent.pass_second();
        if self.good_seconds == FORGOTTEN_AFTER {
            self.end_ascent();
        } else if self.ascent.seconds == ADOPTED_AFTER {
            self.usual = std::mem::take(&mut self.ascent).samples;
        }
        let Some(percent) = percent else { return };
        let is_outage = self.of == RiseOf::Errors && percent >= 90;
        self.outage_samples = if is_outage { self.outage_samples.saturating_add(1) } else { 0 };
        if self.outage_samples >= OUTAGE_SAMPLES {
            self.ascent = Ascent::default();
            return;
        }
        self.ascent.add(percent, self.log_ratio(percent));
        let least = if self.ascent.peak >= CONVINCING { CONVINCING / 2.0 } else { 0.0 };
        if self.ascent.evidence <= least {
            self.end_ascent();
        }
    }

    /// Returns `None` after a second without bad requests, so that good ones never renew a report.
    pub fn rise(&self) -> Option<Rise> {
        let (percent, usual_percent) = (self.ascent.samples.mean() as u8, self.usual.mean() as u8);
        (self.ascent.peak >= CONVINCING && self.good_seconds == 0).then_some(Rise {
            of: self.of,
            percent,
            usual_percent,
        })
    }

    /// Returns the evidence of one sample.
    fn log_ratio(&self, percent: u8) -> f64 {
        let is_slow_by_design = self.of == RiseOf::SlowResponses && self.usual.mean() >= SLOW_BY_DESIGN;
        // Two further bad samples stand for those that chance has kept away so far.
        let usual =
            (f64::from(self.usual.percent_sum + 200) / f64::from(100 * self.usual.count.max(1))).max(0.01);
        let risen = 3.0 * usual + 0.1;
        if self.usual.count < FIRST_SAMPLES || is_slow_by_design || risen >= 1.0 {
            return 0.0;
        }
        let share = f64::from(percent) / 100.0;
        share * (risen / usual).ln() + (1.0 - share) * ((1.0 - risen) / (1.0 - usual)).ln()
    }

    /// Learns the samples of the ascent, unless they were probably those of a fault.
    fn end_ascent(&mut self) {
        let Ascent { samples, peak, .. } = std::mem::take(&mut self.ascent);
        if peak < CONVINCING / 2.0 {
            self.usual = self.usual.plus(samples);
        }
        if self.usual.count > MEMORY {
            self.usual = Samples { count: self.usual.count / 2, percent_sum: self.usual.percent_sum / 2 };
        }
    }
}

impl Ascent {
    fn pass_second(&mut self) {
        self.seconds += u32::from(self.samples.count > 0);
        self.allowance = (self.allowance + PER_SECOND).min(self.evidence).min(CONVINCING);
    }

    fn add(&mut self, percent: u8, log_ratio: f64) {
        self.samples = self.samples.plus(Samples { count: 1, percent_sum: percent.into() });
        self.evidence = (self.evidence + log_ratio).min(self.allowance + LEAP);
        self.peak = self.peak.max(self.evidence);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the first and the last second with a rise. Each part has a number of seconds, the seconds between two
    /// requests, and the percentage of those that count.
    fn rise(of: RiseOf, parts: &[(u32, u32, u8)]) -> Option<(usize, usize)> {
        let (mut usual, mut random) = (Usual::new(of), fastrand::Rng::with_seed(1));
        let seconds = parts.iter().flat_map(|&(length, pause, share)| {
            (0..length).map(move |second| (second % pause == 0).then_some(share))
        });
        let rises = seconds.map(|share| {
            usual.add(share.map(|share| if random.u8(..100) < share { 100 } else { 0 }));
            usual.rise().is_some()
        });
        let rises = Vec::from_iter(rises);
        Some((rises.iter().position(|rises| *rises)?, rises.iter().rposition(|rises| *rises)?))
    }

    #[test]
    fn errors_that_last_above_the_usual_share_are_a_rise() {
        let (first, last) = rise(RiseOf::Errors, &[(600, 1, 1), (600, 1, 30), (600, 1, 1)]).unwrap();
        assert!((644..750).contains(&first) && (1_180..1_260).contains(&last), "{first} to {last}");
        assert!(rise(RiseOf::Errors, &[(60, 1, 0), (150, 1, 40)]).is_some());
        assert!(rise(RiseOf::Errors, &[(3_600, 20, 0), (1_200, 20, 50)]).is_some());
    }

    #[test]
    fn a_third_of_errors_is_noticed_within_three_minutes_at_one_request_in_three_seconds() {
        for before in 40..80 {
            let quiet = 9 * before;
            assert!(rise(RiseOf::Errors, &[(quiet, 3, 0), (180, 3, 35)]).is_some(), "after {quiet} s");
        }
    }

    #[test]
    fn steady_errors_and_short_outages_are_no_rise() {
        for share in [0, 1, 3, 10, 30] {
            assert_eq!(rise(RiseOf::Errors, &[(7 * 86_400, 1, share)]), None, "{share}%");
        }
        assert_eq!(rise(RiseOf::Errors, &[(607, 1, 0), (30, 1, 80), (600, 1, 0)]), None);
        assert_eq!(rise(RiseOf::Errors, &[(607, 1, 0), (600, 1, 100), (600, 1, 0)]), None);
    }

    #[test]
    fn slow_responses_are_a_rise_only_where_they_were_rare() {
        let (first, last) = rise(RiseOf::SlowResponses, &[(120, 1, 0), (200_000, 8, 100)]).unwrap();
        assert!(first < 200 && (86_400..100_000).contains(&last), "{first} to {last}");
        assert_eq!(rise(RiseOf::SlowResponses, &[(3_600, 1, 10), (3_600, 30, 100)]), None);
    }
}
