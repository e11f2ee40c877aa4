//! Learns a route's usual share of failed or slow requests, and notices a lasting rise. Start at [`Usual::add`].
//!
//! Samples are judged in blocks, and several high blocks in a row are a rise. So a short outage is none, however complete,
//! and a quiet site needs as many requests for a verdict as a busy one. The proxy keeps this knowledge, because it
//! outlasts leaders and agents.

use model::{Rise, RiseOf};

/// A block has at least this many seconds. It also has this many samples, unless it is high without the missing ones.
const BLOCK: u32 = 15;
/// The number of high blocks in a row that are a rise. Half as many others end it.
const HIGH_BLOCKS: u32 = 4;
/// The number of blocks, at least a day, after which a rise is the new usual share.
const ADOPTED_AFTER: u32 = 24 * 3_600 / BLOCK;
/// The mean in percent up to which no block is high. One sample with nothing but failures stays below it.
const FLOOR: u32 = 7;
/// The errors in percent from which a block is an outage. The leader reports those sooner, and knows their end sooner.
const OUTAGE: u32 = 90;
/// The seconds without a bad request after which high blocks are forgotten. A quiet site needs hours for a usual block.
const FORGOTTEN_AFTER: u32 = 600;
/// The number of samples from which earlier ones lose weight.
const MEMORY: u32 = 20_000;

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
    /// The blocks that were not high.
    usual: Samples,
    block: Samples,
    block_seconds: u32,
    /// The high blocks since the last usual one, or since the beginning of the rise.
    high: Samples,
    high_blocks: u32,
    /// The blocks since the last high one.
    low_blocks: u32,
    /// The seconds since the last bad request.
    good_seconds: u32,
}

impl Usual {
    pub fn new(of: RiseOf) -> Usual {
        let none = Samples::default();
        Usual {
            of,
            usual: none,
            block: none,
            block_seconds: 0,
            high: none,
            high_blocks: 0,
            low_blocks: 0,
            good_seconds: 0,
        }
    }

    /// Adds one second, with its share in percent if it had requests.
    pub fn add(&mut self, percent: Option<u8>) {
        self.block_seconds = self.block_seconds.saturating_add(1);
        self.good_seconds = if percent > Some(0) { 0 } else { self.good_seconds.saturating_add(1) };
        if self.good_seconds == FORGOTTEN_AFTER {
            self.end_rise();
        }
        let Some(percent) = percent else { return };
        self.block = self.block.plus(Samples { count: 1, percent_sum: percent.into() });
        let is_high =
            self.limit().is_some_and(|limit| self.block.percent_sum > limit * self.block.count.max(BLOCK));
        if self.block_seconds < BLOCK || self.block.count < BLOCK && !is_high {
            return;
        }
        let block = std::mem::take(&mut self.block);
        self.block_seconds = 0;
        if self.of == RiseOf::Errors && block.count >= BLOCK && block.mean() >= OUTAGE {
            self.end_rise();
        } else if is_high {
            self.add_high(block);
        } else {
            self.add_low(block);
        }
    }

    /// Returns `None` after a second without bad requests, so that good ones never renew a report.
    pub fn rise(&self) -> Option<Rise> {
        let (percent, usual_percent) = (self.high.mean() as u8, self.usual.mean() as u8);
        (self.high_blocks >= HIGH_BLOCKS && self.good_seconds == 0).then_some(Rise {
            of: self.of,
            percent,
            usual_percent,
        })
    }

    /// Returns the highest mean of a usual block, in percent. `None` before the first block.
    fn limit(&self) -> Option<u32> {
        // Requests that are slow by design, such as long polls, are all that remains when the visitors are idle.
        let factor = match self.of {
            RiseOf::Errors => 3,
            RiseOf::SlowResponses => 20,
        };
        // After n samples without a failure, a share of 3/n is still plausible.
        Some(FLOOR + (factor * self.usual.percent_sum + 300).checked_div(self.usual.count)?)
    }

    fn add_high(&mut self, block: Samples) {
        (self.high, self.high_blocks, self.low_blocks) = (self.high.plus(block), self.high_blocks + 1, 0);
        if self.high_blocks == ADOPTED_AFTER {
            self.usual = self.high;
            self.end_rise();
        }
    }

    fn add_low(&mut self, block: Samples) {
        self.low_blocks = self.low_blocks.saturating_add(1);
        if self.high_blocks >= HIGH_BLOCKS && self.low_blocks < HIGH_BLOCKS / 2 {
            return;
        }
        self.end_rise();
        self.usual = self.usual.plus(block);
        if self.usual.count > MEMORY {
            self.usual = Samples { count: self.usual.count / 2, percent_sum: self.usual.percent_sum / 2 };
        }
    }

    fn end_rise(&mut self) {
        (self.high, self.high_blocks) = (Samples::default(), 0);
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
        assert!((645..750).contains(&first) && (1_180..1_260).contains(&last), "{first} to {last}");
        assert!(rise(RiseOf::Errors, &[(60, 1, 0), (150, 1, 40)]).is_some());
        assert!(rise(RiseOf::Errors, &[(3_600, 20, 0), (1_200, 20, 50)]).is_some());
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
