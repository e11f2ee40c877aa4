//! The counters of responses: by route for metrics and problems, and by revision for rollouts. They outlive configurations.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::Ipv4Addr,
    sync::{
        Arc,
        atomic::{AtomicU8, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use model::{HostName, ProxyConfig, Responses, RevisionNumber, Route, RouteSample, ServiceKey};

use crate::{
    LATENCY_BOUNDS_US, RouteTraffic,
    samples::{ClientVerdicts, MEMORY, Sampler},
};

/// The revision under which the proxy counts responses that concern no replica.
pub(crate) const NO_REVISION: RevisionNumber = RevisionNumber(0);

/// The number of revisions without replicas whose metrics a route keeps, so that their last requests can be read.
const PAST_REVISIONS: usize = 2;

/// The responses of one route and revision.
#[derive(Default)]
pub(crate) struct Traffic {
    statuses: [AtomicU64; 5],
    latencies: [AtomicU64; LATENCY_BOUNDS_US.len() + 1],
    latency_sum_us: AtomicU64,
}

impl Traffic {
    pub fn add(&self, status: u16, latency: Duration) {
        let latency_us = latency.as_micros() as u64;
        self.statuses[usize::from(status / 100).clamp(1, 5) - 1].fetch_add(1, Relaxed);
        self.latencies[LATENCY_BOUNDS_US.partition_point(|bound| *bound < latency_us)].fetch_add(1, Relaxed);
        self.latency_sum_us.fetch_add(latency_us, Relaxed);
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Answered,
    Failed,
}

/// The verdicts on one revision, or those for one client, since the last report.
///
/// A page has many assets, which another server often delivers. So their successes do not make up for failing pages.
#[derive(Default)]
pub(crate) struct Verdicts {
    of_assets: Count,
    of_pages: Count,
    /// The number of further reports without pages in which those still count as failing.
    lacks_pages_for: AtomicU8,
}

/// The verdicts of one report.
pub(crate) struct Taken {
    pub all: u64,
    /// The number with which the failures are to be compared.
    pub total: u64,
    pub failed: u64,
}

impl Verdicts {
    pub fn add(&self, is_asset: bool, verdict: Verdict) {
        if is_asset { &self.of_assets } else { &self.of_pages }.add(verdict);
    }

    pub fn take(&self) -> Taken {
        let (assets, failed_assets) = self.of_assets.take();
        let (pages, failed_pages) = self.of_pages.take();
        let left = match pages {
            0 => self.lacks_pages_for.load(Relaxed).saturating_sub(1),
            _ if 2 * failed_pages > pages => MEMORY,
            _ => 0,
        };
        self.lacks_pages_for.store(left, Relaxed);
        let total = pages + if left > 0 { failed_assets } else { assets };
        Taken { all: assets + pages, total, failed: failed_assets + failed_pages }
    }
}

/// All verdicts in the lower half of the number, and failures in the upper half. So a report never has a failure without
/// its request.
#[derive(Default)]
struct Count(AtomicU64);

impl Count {
    fn add(&self, verdict: Verdict) {
        self.0.fetch_add(1 | u64::from(verdict == Verdict::Failed) << 32, Relaxed);
    }

    /// Returns the numbers of all verdicts and of the failures, and resets them.
    fn take(&self) -> (u64, u64) {
        let both = self.0.swap(0, Relaxed);
        (both & u64::from(u32::MAX), both >> 32)
    }
}

#[derive(Default)]
pub(crate) struct Counters {
    traffic: BTreeMap<(ServiceKey, HostName, String), BTreeMap<RevisionNumber, Arc<Traffic>>>,
    verdicts: BTreeMap<(ServiceKey, RevisionNumber), Arc<Verdicts>>,
    clients: BTreeMap<(ServiceKey, String), (Arc<ClientVerdicts>, Sampler)>,
}

impl Counters {
    pub fn traffic_of(
        &mut self,
        service: &ServiceKey,
        route: &Route,
        revision: RevisionNumber,
    ) -> Arc<Traffic> {
        let key = (service.clone(), route.host.clone(), route.path.clone());
        self.traffic.entry(key).or_default().entry(revision).or_default().clone()
    }

    pub fn verdicts_on(&mut self, service: &ServiceKey, revision: RevisionNumber) -> Arc<Verdicts> {
        self.verdicts.entry((service.clone(), revision)).or_default().clone()
    }

    pub fn clients_of(&mut self, service: &ServiceKey, route: &Route) -> Arc<ClientVerdicts> {
        self.clients.entry((service.clone(), route.name())).or_default().0.clone()
    }

    pub fn take_samples(&mut self, outliers: &[(&ServiceKey, Ipv4Addr)]) -> Vec<RouteSample> {
        self.clients.retain(|_, (verdicts, _)| Arc::strong_count(verdicts) > 1);
        let samples = self.clients.iter_mut().filter_map(|((service, route), (verdicts, sampler))| {
            Some(RouteSample {
                failed_percent: sampler.take(verdicts)?,
                rise: sampler.rise(),
                service: service.clone(),
                route: route.clone(),
                outliers: outliers
                    .iter()
                    .filter(|(of, _)| *of == service)
                    .map(|(_, address)| *address)
                    .collect(),
            })
        });
        samples.collect()
    }

    /// Forgets removed routes and old revisions.
    pub fn prune(&mut self, config: &ProxyConfig) {
        self.traffic.retain(|(service, host, path), revisions| {
            let unused = revisions.iter().rev().filter(|(_, traffic)| Arc::strong_count(traffic) == 1);
            for revision in unused.skip(PAST_REVISIONS).map(|(revision, _)| *revision).collect::<Vec<_>>() {
                revisions.remove(&revision);
            }
            let mut routes =
                config.services.get(service).into_iter().flat_map(|service| &service.listed.routes);
            routes.any(|listed| listed.route.host == *host && listed.route.path == *path)
        });
    }

    pub fn take_responses(&mut self, busy: &BTreeSet<(&ServiceKey, RevisionNumber)>) -> Vec<Responses> {
        let mut all = Vec::new();
        self.verdicts.retain(|(service, revision), verdicts| {
            let is_used = Arc::strong_count(verdicts) > 1;
            let Taken { total, failed, .. } = verdicts.take();
            all.extend((total > 0 || busy.contains(&(service, *revision))).then(|| Responses {
                service: service.clone(),
                revision: *revision,
                total,
                failed,
            }));
            is_used
        });
        all
    }

    /// Returns all counters of routes. Those that are still 0 are included, so that Prometheus sees the first increase.
    pub fn traffic(&self) -> Vec<RouteTraffic> {
        let mut all = Vec::new();
        for ((service, host, path), revisions) in &self.traffic {
            all.extend(revisions.iter().map(|(revision, traffic)| RouteTraffic {
                service: service.clone(),
                host: host.clone(),
                path: path.clone(),
                revision: *revision,
                statuses: traffic.statuses.each_ref().map(|count| count.load(Relaxed)),
                latencies: traffic.latencies.each_ref().map(|count| count.load(Relaxed)),
                latency_sum_us: traffic.latency_sum_us.load(Relaxed),
            }));
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn assets_do_not_lower_the_error_rate_of_a_revision_whose_pages_fail() {
        let mut counters = Counters::default();
        let service = ServiceKey { namespace: "shop".parse().unwrap(), name: "web".parse().unwrap() };
        let verdicts = counters.verdicts_on(&service, RevisionNumber(2));
        let report = |page: Option<Verdict>| {
            page.into_iter().for_each(|verdict| verdicts.add(false, verdict));
            (0..9).for_each(|_| verdicts.add(true, Verdict::Answered));
            counters.take_responses(&BTreeSet::new()).first().map(|it| (it.failed, it.total))
        };
        let reports = [None, Some(Verdict::Failed), None, Some(Verdict::Answered)].map(report);
        assert_eq!(reports, [Some((0, 9)), Some((1, 1)), None, Some((0, 10))]);
    }
}
