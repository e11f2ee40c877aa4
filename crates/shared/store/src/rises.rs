//! The routes that have far more errors or slow responses than usual, as their proxies report.

use imbl::OrdMap;
use model::{Millis, NodeId, Rise, RouteSample, ServiceKey, Timestamp};

/// The time without requests after which the report of a proxy is forgotten.
const LIFETIME: Millis = Millis::from_secs(600);

/// A proxy reports a rise only with bad requests. It has ended after so many samples without one, and `NOTICED_AFTER`.
const GOOD_SAMPLES: u32 = 20;

/// The shortest time that a proxy needs to notice a rise.
const NOTICED_AFTER: Millis = Millis::from_secs(45);

/// By service, route, and the node of the proxy. Healthy routes take no memory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rises(OrdMap<(ServiceKey, String, NodeId), ReportedRise>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReportedRise {
    pub rise: Rise,
    pub since: Timestamp,
    /// The time of the last report.
    pub until: Timestamp,
    good_samples: u32,
}

impl Rises {
    /// Adds the report of one proxy. Returns whether anything has changed.
    pub fn record(
        &mut self,
        state: &crate::State,
        now: Timestamp,
        node: NodeId,
        report: &[RouteSample],
    ) -> bool {
        let before = self.clone();
        self.0 =
            before.0.clone().into_iter().filter(|(_, known)| now.since(known.until) < LIFETIME).collect();
        for RouteSample { service, route, rise, .. } in report {
            let mut routes = state.service(service).into_iter().flat_map(|found| &found.spec.routes);
            let key = (service.clone(), route.clone(), node);
            let known = self.0.remove(&key);
            let updated = match *rise {
                Some(rise) if routes.any(|declared| declared.name() == *route) => {
                    let since =
                        known.map_or(Timestamp(now.0.saturating_sub(NOTICED_AFTER.0)), |known| known.since);
                    Some(ReportedRise { rise, since, until: now, good_samples: 0 })
                }
                Some(_) | None => {
                    known.map(|known| ReportedRise { good_samples: known.good_samples + 1, ..known }).filter(
                        |known| known.good_samples < GOOD_SAMPLES || now.since(known.until) < NOTICED_AFTER,
                    )
                }
            };
            self.0.extend(updated.map(|updated| (key, updated)));
        }
        *self != before
    }

    /// Iterates over the current reports about a route.
    pub fn of(
        &self,
        service: &ServiceKey,
        route: String,
        now: Timestamp,
    ) -> impl Iterator<Item = ReportedRise> {
        let nodes = (service.clone(), route.clone(), NodeId(0))..=(service.clone(), route, NodeId(u64::MAX));
        self.0.range(nodes).map(|(_, known)| *known).filter(move |known| now.since(known.until) < LIFETIME)
    }

    pub(crate) fn translate(&mut self, to: impl Fn(Timestamp) -> Timestamp) {
        let translated =
            |known: ReportedRise| ReportedRise { since: to(known.since), until: to(known.until), ..known };
        self.0 =
            std::mem::take(&mut self.0).into_iter().map(|(key, known)| (key, translated(known))).collect();
    }
}
