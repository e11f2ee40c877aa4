//! Turns the counters of the proxy into rates by service.

use std::collections::BTreeMap;

use model::ServiceKey;
use proto::{
    history::LATENCY_BOUNDS_US,
    v1::{self, history_sample::Traffic},
};

use crate::host::usage::history::{HOST, Key, hash, key_of};

/// The most counters of routes and revisions that are used. The proxy is not trusted.
const MAX_COUNTERS: usize = 50_000;
/// The position of the class 5xx in [`v1::RouteTraffic::statuses`].
const SERVER_ERRORS: usize = 4;

/// The responses of one route and revision since the start of the proxy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Counts {
    errors: u64,
    by_latency: [u64; LATENCY_BOUNDS_US.len() + 1],
}

#[derive(Debug, Default)]
pub(super) struct ProxyCounts {
    /// The time of the last reading, and its counters that were not 0.
    previous: Option<(u64, BTreeMap<u64, Counts>)>,
}

impl ProxyCounts {
    /// Returns the traffic since the previous call, for each service with responses and for [`HOST`]. Returns nothing if
    /// no proxy runs or answers, and at the first call, because an adopted proxy has counted for an unknown time.
    pub(super) fn rates(
        &mut self,
        status: &v1::ProxyStatus,
        now_ms: u64,
        exists: impl Fn(&ServiceKey) -> bool,
    ) -> BTreeMap<Key, Traffic> {
        let has_proxy = !status.routes.is_empty() || !status.traffic.is_empty();
        if !has_proxy && status.problem.is_some() {
            return BTreeMap::new();
        }
        let (previous, mut current) = (self.previous.take(), BTreeMap::new());
        let mut rates = BTreeMap::new();
        rates.extend((has_proxy && previous.is_some()).then(|| (HOST, Traffic::default())));
        let used = status.traffic.iter().filter(|route| route.latencies.iter().any(|count| *count > 0));
        for route in used.take(MAX_COUNTERS) {
            let Some(service) = &route.service else { continue };
            let v1::ServiceKey { namespace, name } = service;
            let id = hash(&format!("{namespace}/{name} {} {}{}", route.revision, route.host, route.path));
            let counts = Counts::of(route);
            current.insert(id, counts);
            let Some((before_ms, before)) = &previous else { continue };
            // If a count has decreased, the proxy has restarted, and all counts are new.
            let added = before.get(&id).and_then(|before| counts.since(before)).unwrap_or(counts);
            if added == Counts::default()
                || !ServiceKey::try_from(service.clone()).is_ok_and(|key| exists(&key))
            {
                continue;
            }
            let seconds = now_ms.saturating_sub(*before_ms).max(1) as f32 / 1e3;
            for key in [HOST, key_of(namespace, name)] {
                added.add_to(rates.entry(key).or_default(), seconds);
            }
        }
        self.previous = Some((now_ms, current));
        rates
    }
}

impl Counts {
    /// A proxy of another version may have other buckets. Each of them counts for the one that contains its bound.
    fn of(route: &v1::RouteTraffic) -> Counts {
        let errors = route.statuses.get(SERVER_ERRORS).copied().unwrap_or_default();
        let mut counts = Counts { errors, ..Counts::default() };
        for (bound, count) in route.latency_bounds_us.iter().chain([&u64::MAX]).zip(&route.latencies) {
            let sum = &mut counts.by_latency[LATENCY_BOUNDS_US.partition_point(|own| own < bound)];
            *sum = sum.saturating_add(*count);
        }
        counts
    }

    /// Returns `None` if a count has decreased.
    fn since(mut self, before: &Counts) -> Option<Counts> {
        self.errors = self.errors.checked_sub(before.errors)?;
        for (count, before) in self.by_latency.iter_mut().zip(before.by_latency) {
            *count = count.checked_sub(before)?;
        }
        Some(self)
    }

    fn add_to(&self, traffic: &mut Traffic, seconds: f32) {
        traffic.errors_per_second += self.errors as f32 / seconds;
        for (bucket, count) in self.by_latency.iter().enumerate().filter(|(_, count)| **count > 0) {
            traffic.add_responses(bucket, *count as f32 / seconds);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each route has the name of its service, its revision, its fast responses and its slow errors.
    fn status(routes: &[(&str, u64, u64, u64)]) -> v1::ProxyStatus {
        let route = |&(name, revision, fast, failed): &(&str, u64, u64, u64)| v1::RouteTraffic {
            service: Some(v1::ServiceKey { namespace: "shop".to_owned(), name: name.to_owned() }),
            revision,
            statuses: vec![0, fast, 0, 0, failed],
            latency_bounds_us: vec![500, 2_000],
            latencies: vec![fast, failed, 0],
            ..Default::default()
        };
        v1::ProxyStatus { traffic: routes.iter().map(route).collect(), ..Default::default() }
    }

    #[test]
    fn rates_continue_through_adoption_silence_and_restart_of_the_proxy() {
        let mut counts = ProxyCounts::default();
        let mut rates = |seconds: u64, status: v1::ProxyStatus| {
            let rates = counts.rates(&status, seconds * 1_000, |key| key.name.as_str() == "web");
            let web = rates.get(&key_of("shop", "web")).cloned();
            (rates.len(), web.map(|web| (web.responses_per_second, web.errors_per_second)))
        };
        assert_eq!(rates(0, status(&[("web", 1, 9_000, 0)])), (0, None), "an adopted proxy");
        let two_revisions = status(&[("web", 1, 9_050, 0), ("web", 2, 50, 20), ("unknown", 1, 5, 0)]);
        assert_eq!(rates(10, two_revisions.clone()), (2, Some((vec![10.0, 0.0, 2.0], 2.0))));
        assert_eq!(rates(20, two_revisions), (1, None), "idle services have no entry");
        let silent = v1::ProxyStatus { problem: Some("no answer".to_owned()), ..Default::default() };
        assert_eq!(rates(30, silent), (0, None));
        assert_eq!(rates(40, status(&[("web", 2, 150, 20)])), (2, Some((vec![5.0], 0.0))));
        assert_eq!(rates(50, status(&[("web", 2, 30, 0)])), (2, Some((vec![3.0], 0.0))), "a restart");
        assert_eq!(rates(60, status(&[])), (0, None), "no proxy");
    }
}
