//! Measures the current traffic of routes, for `wharf top routes`.
//!
//! Proxies count since their start. Each one is asked twice, and the differences of all are added up.

use std::{collections::BTreeMap, time::Duration};

use futures_util::future::join_all;
use model::NodeId;
use proto::v1;
use tokio::time::sleep;
use tonic::Status;

use crate::{
    access::Authorized,
    agents::{proxies, relay::Relays},
    control::Control,
};

const PERIOD: Duration = Duration::from_secs(2);
/// The limit of one answer. Slower nodes are left out.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// The host, the path, the namespace and name of the service, and the revision.
type Key = (String, String, Option<(String, String)>, u64);

impl Control {
    pub(crate) async fn do_measure_routes(
        &self,
        asked: Authorized<v1::MeasureRoutesRequest>,
    ) -> Result<v1::MeasureRoutesResponse, Status> {
        let view = self.event_loop.view().await?;
        let visible = asked.visible_namespaces();
        let is_selected = |namespace: &str| {
            (asked.namespaces.is_empty() || asked.namespaces.iter().any(|one| one == namespace))
                && visible.as_ref().is_none_or(|all| all.contains(namespace))
        };
        let routes = view.state.routes().filter(|(service, _)| is_selected(service.namespace.as_str()));
        let unused: Vec<_> = routes
            .map(|(service, route)| v1::RouteTraffic {
                service: Some(service.into()),
                host: route.host.to_string(),
                path: route.path,
                ..v1::RouteTraffic::default()
            })
            .collect();
        let nodes: Vec<_> = proxies::proxy_nodes(&view.state).filter(|_| !unused.is_empty()).collect();
        let measured = join_all(nodes.iter().map(|node| measure(&self.relays, node.info.id))).await;
        let (mut counted, mut missing_nodes) = (Vec::new(), Vec::new());
        for (node, traffic) in nodes.iter().zip(measured) {
            match traffic {
                Some(traffic) => counted.extend(traffic),
                None => missing_nodes.push(node.info.name.to_string()),
            }
        }
        counted.retain(|one| one.service.as_ref().is_some_and(|service| is_selected(&service.namespace)));
        missing_nodes.sort();
        let (traffic, period_ms) = (sums(counted, unused), PERIOD.as_millis() as u64);
        Ok(v1::MeasureRoutesResponse { traffic, period_ms, missing_nodes })
    }
}

/// Returns the responses of one node within the period. `None` if it does not answer.
async fn measure(relays: &Relays, node: NodeId) -> Option<Vec<v1::RouteTraffic>> {
    let period = sleep(PERIOD);
    let before = proxies::status(relays, node, ANSWER_TIMEOUT).await?.traffic;
    period.await;
    Some(since(&before, proxies::status(relays, node, ANSWER_TIMEOUT).await?.traffic))
}

fn key(traffic: &v1::RouteTraffic) -> Key {
    let service = traffic.service.clone().map(|service| (service.namespace, service.name));
    (traffic.host.clone(), traffic.path.clone(), service, traffic.revision)
}

/// Subtracts the earlier counts. If one has decreased, the proxy has restarted, and all its counts are new.
fn since(before: &[v1::RouteTraffic], mut after: Vec<v1::RouteTraffic>) -> Vec<v1::RouteTraffic> {
    let before: BTreeMap<Key, _> = before.iter().map(|one| (key(one), one)).collect();
    for one in &mut after {
        let has_grown =
            |old: &&&v1::RouteTraffic| old.statuses.iter().zip(&one.statuses).all(|(a, b)| a <= b);
        if let Some(old) = before.get(&key(one)).filter(has_grown) {
            combine(one, old, u64::saturating_sub);
        }
    }
    after
}

/// Adds up the counts of each route and revision with responses. A route without any keeps its entry of `unused`.
fn sums(counted: Vec<v1::RouteTraffic>, mut unused: Vec<v1::RouteTraffic>) -> Vec<v1::RouteTraffic> {
    let mut sums: BTreeMap<Key, v1::RouteTraffic> = BTreeMap::new();
    for one in counted.into_iter().filter(|one| one.statuses.iter().any(|count| *count > 0)) {
        unused.retain(|route| (&route.host, &route.path) != (&one.host, &one.path));
        sums.entry(key(&one)).and_modify(|sum| combine(sum, &one, u64::saturating_add)).or_insert(one);
    }
    sums.extend(unused.into_iter().map(|route| (key(&route), route)));
    sums.into_values().collect()
}

fn combine(into: &mut v1::RouteTraffic, other: &v1::RouteTraffic, operation: fn(u64, u64) -> u64) {
    let each = |own: &mut [u64], other: &[u64]| {
        own.iter_mut().zip(other).for_each(|(own, other)| *own = operation(*own, *other));
    };
    each(&mut into.statuses, &other.statuses);
    // Proxies of other versions may have other buckets.
    if into.latency_bounds_us == other.latency_bounds_us {
        each(&mut into.latencies, &other.latencies);
        into.latency_sum_us = operation(into.latency_sum_us, other.latency_sum_us);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn traffic(host: &str, revision: u64, good: u64, bad: u64) -> v1::RouteTraffic {
        v1::RouteTraffic {
            host: host.to_owned(),
            revision,
            statuses: vec![0, good, 0, 0, bad],
            latencies: vec![good, bad],
            latency_sum_us: good + bad,
            ..v1::RouteTraffic::default()
        }
    }

    #[test]
    fn counts_of_a_restarted_proxy_are_taken_as_they_are() {
        let before = [traffic("a", 1, 10, 1), traffic("b", 1, 10, 0)];
        let after = vec![traffic("a", 1, 15, 3), traffic("a", 2, 4, 0), traffic("b", 1, 3, 1)];
        assert_eq!(
            since(&before, after),
            [traffic("a", 1, 5, 2), traffic("a", 2, 4, 0), traffic("b", 1, 3, 1)]
        );
    }

    #[test]
    fn sums_have_each_used_revision_and_each_unused_route() {
        let counted =
            vec![traffic("a", 2, 1, 1), traffic("a", 1, 0, 0), traffic("b", 1, 0, 0), traffic("a", 2, 3, 0)];
        let unused = vec![traffic("a", 0, 0, 0), traffic("b", 0, 0, 0)];
        assert_eq!(sums(counted, unused), [traffic("a", 2, 4, 1), traffic("b", 0, 0, 0)]);
    }
}
