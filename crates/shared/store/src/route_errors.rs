//! The routes whose clients mostly get errors, from the samples of the proxies.
//!
//! A sample above the route's limit adds to an excess, and one below takes from it (a CUSUM). So the result depends on the
//! number of samples, and a site with one request a minute is judged like a busy one.

use imbl::OrdMap;
use model::{Millis, NodeId, RouteSample, ServiceKey, Timestamp};

use crate::State;

const DEFAULT_LIMIT: u8 = 50;

/// The excess of a problem, as a number of samples with nothing but failures.
const SAMPLES: u64 = 10;

/// The shortest failure that is a problem. A restart of a database, or a rollback, takes less.
const LASTING: Millis = Millis::from_secs(20);

/// The time with good samples that ends a period in any case.
const RECOVERY: Millis = Millis::from_secs(90);

/// The time without requests after which errors are forgotten.
const LIFETIME: Millis = Millis::from_secs(600);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RouteErrors {
    /// By service, route, and the node of the proxy; `None` stands for all proxies together.
    periods: OrdMap<(ServiceKey, String, Option<NodeId>), ErrorPeriod>,
    /// The time of the last sample of each service in which any request has succeeded.
    answered: OrdMap<ServiceKey, Timestamp>,
}

/// A time in which a route has had more errors than its limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ErrorPeriod {
    pub since: Timestamp,
    /// The time of the last sample above the limit.
    pub until: Timestamp,
    pub is_problem: bool,
    samples: u64,
    percent_sum: u64,
    excess: u64,
}

impl ErrorPeriod {
    pub fn failed_percent(&self) -> u64 {
        self.percent_sum / self.samples
    }

    /// Returns `None` if the sample ends the period.
    fn with(mut self, now: Timestamp, percent: u64, limit: u64) -> Option<ErrorPeriod> {
        let full = SAMPLES * (100 - limit);
        self.excess = (self.excess + percent).saturating_sub(limit).min(full);
        (self.samples, self.percent_sum) = (self.samples + 1, self.percent_sum + percent);
        if percent > limit {
            self.until = now;
            self.is_problem |= self.excess == full && now.since(self.since) >= LASTING;
        }
        (self.excess > 0 && now.since(self.until) < RECOVERY).then_some(self)
    }

    fn is_current(&self, now: Timestamp) -> bool {
        now.since(self.until) < LIFETIME
    }
}

impl RouteErrors {
    /// Adds the report of one proxy. Returns whether a problem has begun, changed or ended.
    pub fn record(&mut self, state: &State, now: Timestamp, node: NodeId, report: Vec<RouteSample>) -> bool {
        let mut has_changed = false;
        for RouteSample { service, route, failed_percent, outliers: _, rise: _ } in report {
            let mut routes = state.service(&service).into_iter().flat_map(|it| &it.spec.routes);
            let Some(declared) = routes.find(|it| it.name() == route) else { continue };
            if failed_percent < 100 && self.answered.insert(service.clone(), now).is_none() {
                let present = self.answered.iter().filter(|(key, _)| state.service(key).is_some());
                self.answered = present.map(|(key, at)| (key.clone(), *at)).collect();
            }
            let limit = declared.max_errors.unwrap_or(DEFAULT_LIMIT);
            for key in [None, Some(node)].map(|node| (service.clone(), route.clone(), node)) {
                let old = self.periods.remove(&key).filter(|it| it.is_current(now));
                let old = old.unwrap_or(ErrorPeriod { since: now, ..ErrorPeriod::default() });
                let new = old.with(now, failed_percent.into(), limit.into());
                has_changed |= old.is_problem || new.is_some_and(|it| it.is_problem);
                self.periods.extend(new.map(|new| (key, new)));
            }
        }
        let expired = self.periods.iter().filter(|(_, period)| !period.is_current(now));
        for key in Vec::from_iter(expired.map(|(key, _)| key.clone())) {
            self.periods.remove(&key);
        }
        has_changed
    }

    /// Iterates over the periods of a service with their routes and nodes. That of all nodes comes first for each route.
    pub fn of(
        &self,
        service: &ServiceKey,
        now: Timestamp,
    ) -> impl Iterator<Item = (&str, Option<NodeId>, ErrorPeriod)> {
        let all = self
            .periods
            .range((service.clone(), String::new(), None)..)
            .take_while(move |(key, _)| key.0 == *service);
        all.filter(move |(_, it)| it.is_current(now))
            .map(|((_, route, node), it)| (route.as_str(), *node, *it))
    }

    pub fn last_answer(&self, service: &ServiceKey) -> Option<Timestamp> {
        self.answered.get(service).copied()
    }

    pub(crate) fn translate(&mut self, to: impl Fn(Timestamp) -> Timestamp) {
        self.answered = self.answered.iter().map(|(key, at)| (key.clone(), to(*at))).collect();
        let all = std::mem::take(&mut self.periods).into_iter();
        self.periods = all
            .map(|(key, it)| (key, ErrorPeriod { since: to(it.since), until: to(it.until), ..it }))
            .collect();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the first and the last second with a problem. Each part has a number of seconds and its failures.
    fn problem(limit: u64, parts: &[(usize, u64)]) -> Option<(u64, u64)> {
        let (mut period, mut seconds) = (None, Vec::new());
        for (second, percent) in (0..).zip(parts.iter().flat_map(|(length, percent)| vec![*percent; *length]))
        {
            let now = Timestamp(second * 1_000);
            period =
                period.unwrap_or(ErrorPeriod { since: now, ..Default::default() }).with(now, percent, limit);
            seconds.extend(period.filter(|it| it.is_problem).map(|_| second));
        }
        Some((*seconds.first()?, *seconds.last()?))
    }

    #[test]
    fn only_lasting_errors_above_the_limit_are_a_problem() {
        assert_eq!(problem(50, &[(600, 100), (60, 0)]), Some((20, 608)));
        assert_eq!(problem(50, &[(19, 100), (60, 0)]), None);
        assert_eq!(problem(50, &[(600, 50)]), None);
        assert_eq!(problem(10, &[(600, 30)]), Some((44, 599)));
        assert_eq!(problem(100, &[(600, 100)]), None);
    }
}
