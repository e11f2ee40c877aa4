//! The results that the clients of a route get, in one sample each second. All clients have the same weight.

use std::{
    net::IpAddr,
    sync::atomic::{AtomicU32, Ordering::Relaxed},
    time::Duration,
};

use model::{Rise, RiseOf};

use crate::{
    alarm::duration,
    counters::{Taken, Verdict, Verdicts},
    usual::Usual,
};

/// Clients are told apart by a hash of their address, so that memory is constant.
const CLIENTS: usize = 31;

/// The number of samples for which the result of a client is remembered.
pub(crate) const MEMORY: u8 = 30;

/// The results of one route since the last sample, for each client.
#[derive(Default)]
pub(crate) struct ClientVerdicts([Results; CLIENTS]);

#[derive(Default)]
struct Results {
    verdicts: Verdicts,
    slow: AtomicU32,
}

impl ClientVerdicts {
    /// `wait` is the time between the end of the request and the head of its response.
    pub fn add(&self, client: IpAddr, is_asset: bool, verdict: Verdict, wait: Duration) {
        let number = match client {
            IpAddr::V4(address) => address.to_bits() as usize,
            // One client can have a whole /64.
            IpAddr::V6(address) => (address.to_bits() >> 64) as usize,
        };
        let Results { verdicts, slow } = &self.0[number % CLIENTS];
        verdicts.add(is_asset, verdict);
        if verdict == Verdict::Answered && wait >= duration(Rise::SLOW) {
            slow.fetch_add(1, Relaxed);
        }
    }
}

/// The memory of one route between samples.
pub(crate) struct Sampler {
    failed: Shares,
    slow: Shares,
}

impl Default for Sampler {
    fn default() -> Sampler {
        let new = |of| Shares { clients: Default::default(), usual: Usual::new(of) };
        Sampler { failed: new(RiseOf::Errors), slow: new(RiseOf::SlowResponses) }
    }
}

impl Sampler {
    /// Takes a sample. Returns its share of failures in percent, unless there were no requests.
    pub fn take(&mut self, results: &ClientVerdicts) -> Option<u8> {
        for (client, Results { verdicts, slow }) in results.0.iter().enumerate() {
            let Taken { all, total, failed } = verdicts.take();
            self.failed.clients[client].update(failed, total);
            self.slow.clients[client].update(slow.swap(0, Relaxed).into(), all);
        }
        for shares in [&mut self.failed, &mut self.slow] {
            shares
                .usual
                .add(shares.mean().map(|mean| if shares.concern_one_of_several() { 0 } else { mean }));
        }
        self.failed.mean()
    }

    pub fn rise(&self) -> Option<Rise> {
        self.failed.usual.rise().or(self.slow.usual.rise())
    }
}

/// The shares of one kind of bad result.
struct Shares {
    clients: [Share; CLIENTS],
    usual: Usual,
}

#[derive(Clone, Copy, Default)]
struct Share {
    /// In the last sample in which the client had requests.
    percent: u8,
    /// The numbers of samples for which its last request and its last bad result are still remembered.
    request_left: u8,
    bad_left: u8,
}

impl Share {
    fn update(&mut self, bad: u64, total: u64) {
        self.request_left = self.request_left.saturating_sub(1);
        self.bad_left = self.bad_left.saturating_sub(1);
        let Some(percent) = (100 * bad).checked_div(total) else { return };
        (self.percent, self.request_left) = (percent.min(100) as u8, MEMORY);
        if bad > 0 {
            self.bad_left = MEMORY;
        }
    }
}

impl Shares {
    fn recent(&self) -> impl Iterator<Item = &Share> {
        self.clients.iter().filter(|share| share.request_left > 0)
    }

    /// Returns `None` if there were no requests. While only one client has bad results, the mean includes recent visitors,
    /// because a small site has none in most seconds.
    fn mean(&self) -> Option<u8> {
        self.recent().find(|share| share.request_left == MEMORY)?;
        let is_lone = self.recent().filter(|share| share.percent > 0).count() == 1;
        let counted = || self.recent().filter(|share| is_lone || share.request_left == MEMORY);
        let sum: usize = counted().map(|share| usize::from(share.percent)).sum();
        Some((sum / counted().count()) as u8)
    }

    /// Whether the recent bad results are those of a single client, such as a scanner, while others have none.
    fn concern_one_of_several(&self) -> bool {
        self.recent().filter(|share| share.bad_left > 0).count() == 1 && self.recent().count() > 1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add(results: &ClientVerdicts, client: u8, verdict: Verdict, wait_s: u64) {
        results.add([192, 0, 2, client].into(), false, verdict, Duration::from_secs(wait_s));
    }

    #[test]
    fn a_client_with_many_failures_counts_as_one() {
        let (results, mut sampler) = (ClientVerdicts::default(), Sampler::default());
        (0..1_000).for_each(|_| add(&results, 1, Verdict::Failed, 0));
        (2..5).for_each(|client| add(&results, client, Verdict::Answered, 0));
        assert_eq!([sampler.take(&results), sampler.take(&results)], [Some(25), None]);
        let mut fail = |client| {
            add(&results, client, Verdict::Failed, 0);
            sampler.take(&results)
        };
        assert_eq!([fail(1), fail(2)], [Some(25), Some(100)]);
    }

    #[test]
    fn assets_do_not_make_up_for_failing_pages() {
        let (results, mut sampler) = (ClientVerdicts::default(), Sampler::default());
        let mut sample = |page: Option<Verdict>| {
            page.into_iter().for_each(|verdict| add(&results, 1, verdict, 0));
            (0..9).for_each(|_| results.add([192, 0, 2, 1].into(), true, Verdict::Answered, Duration::ZERO));
            sampler.take(&results)
        };
        let samples = [None, Some(Verdict::Failed), None, Some(Verdict::Answered), None].map(&mut sample);
        assert_eq!(samples, [Some(0), Some(100), None, Some(0), Some(0)]);
    }

    #[test]
    fn bad_results_of_one_among_several_clients_are_no_rise() {
        let rise = |bad_clients: u8, verdict, wait_s| {
            let (results, mut sampler) = (ClientVerdicts::default(), Sampler::default());
            for (second, client) in (0..300).flat_map(|second| (0..4).map(move |client| (second, client))) {
                match second >= 120 && client < bad_clients {
                    true => add(&results, client, verdict, wait_s),
                    false => add(&results, client, Verdict::Answered, 0),
                }
                if client == 3 {
                    sampler.take(&results);
                }
            }
            sampler.rise().map(|rise| (rise.of, rise.percent, rise.usual_percent))
        };
        assert_eq!(rise(1, Verdict::Failed, 0), None);
        assert_eq!(rise(2, Verdict::Failed, 60), Some((RiseOf::Errors, 50, 0)));
        assert_eq!(rise(1, Verdict::Answered, 8), None);
        assert_eq!(rise(4, Verdict::Answered, 8), Some((RiseOf::SlowResponses, 100, 0)));
    }
}
