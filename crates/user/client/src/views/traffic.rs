//! Views of the traffic of routes: its statistics, and the lines of access logs.

use proto::v1;
use serde::Serialize;

use super::{Metadata, Time};

/// The responses of one route and revision. Percentages and times are `None` if there were none.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct RouteUsage {
    pub metadata: Metadata,
    pub host: String,
    pub path: String,
    pub service: String,
    /// `None` for requests that reached no replica.
    pub revision: Option<u64>,
    pub requests_per_second: f64,
    pub client_error_percent: Option<f64>,
    pub server_error_percent: Option<f64>,
    pub p50_ms: Option<f64>,
    pub p99_ms: Option<f64>,
}

pub fn route_usage(traffic: &v1::RouteTraffic, period_ms: u64) -> RouteUsage {
    let v1::RouteTraffic { host, path, statuses, .. } = traffic;
    let service = traffic.service.clone().unwrap_or_default();
    let total = statuses.iter().map(|count| *count as f64).sum::<f64>();
    let percent = |class: usize| {
        statuses.get(class - 1).filter(|_| total > 0.0).map(|count| rounded(*count as f64 * 100.0 / total))
    };
    let latencies = traffic.latencies.iter().map(|count| *count as f64);
    RouteUsage {
        metadata: Metadata::new(format_args!("{host}{}", path.trim_end_matches('/')), service.namespace),
        host: host.clone(),
        path: path.clone(),
        service: service.name,
        revision: Some(traffic.revision).filter(|revision| *revision > 0),
        // An empty sum is -0.
        requests_per_second: rounded(total.abs() * 1e3 / period_ms.max(1) as f64),
        client_error_percent: percent(4),
        server_error_percent: percent(5),
        p50_ms: quantile_ms(&traffic.latency_bounds_us, latencies.clone(), 0.5),
        p99_ms: quantile_ms(&traffic.latency_bounds_us, latencies, 0.99),
    }
}

const FIRST_WIDE_BUCKET_MS: f64 = 2_500.0;

/// Estimates a quantile of the latency as Prometheus does: linearly within its bucket. The buckets from 2.5 s on are
/// so wide that this could exceed every request by far, so their lower bounds stand for them.
pub(crate) fn quantile_ms(
    bounds_us: &[u64],
    counts: impl Iterator<Item = f64> + Clone,
    quantile: f64,
) -> Option<f64> {
    let mut rank = Some(quantile * counts.clone().sum::<f64>()).filter(|rank| *rank > 0.0)?;
    let mut lower = 0.0;
    for (upper, count) in bounds_us.iter().map(|us| *us as f64 / 1e3).zip(counts) {
        if lower >= FIRST_WIDE_BUCKET_MS && rank <= count {
            break;
        } else if rank <= count {
            return Some(rounded(lower + (upper - lower) * rank / count));
        }
        (rank, lower) = (rank - count, upper);
    }
    Some(lower)
}

pub(crate) fn rounded(number: f64) -> f64 {
    (number * 1e3).round() / 1e3
}

#[derive(Clone, Debug, Serialize)]
pub struct AccessLine {
    /// That of the service.
    pub metadata: Metadata,
    pub at: Time,
    pub node: String,
    /// `stderr` for notices of wharf.
    pub stream: &'static str,
    pub text: String,
}

pub fn access_line(line: &v1::LogLine, service: &str, namespace: &str) -> AccessLine {
    let super::LogLine { at, container: node, stream, text, .. } = super::log_line(line, service, namespace);
    AccessLine { metadata: Metadata::new(service, namespace), at, node, stream, text }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_are_interpolated_and_end_at_the_last_bound() {
        for (latencies, expected) in [
            ([0, 0, 0], [None, None]),
            ([100, 0, 0], [Some(0.5), Some(0.99)]),
            ([0, 100, 0], [Some(6.0), Some(10.9)]),
            ([50, 40, 10], [Some(1.0), Some(11.0)]),
        ] {
            let (latencies, latency_bounds_us) = (latencies.to_vec(), vec![1_000, 11_000]);
            let usage =
                route_usage(&v1::RouteTraffic { latencies, latency_bounds_us, ..Default::default() }, 1);
            assert_eq!([usage.p50_ms, usage.p99_ms], expected);
        }
    }

    #[test]
    fn quantiles_of_slow_requests_exceed_none_of_them() {
        let bounds_us = [2_500_000, 10_000_000, 60_000_000];
        assert_eq!(quantile_ms(&bounds_us, [0.0, 0.0, 9.0].into_iter(), 0.5), Some(10_000.0));
    }

    #[test]
    fn errors_are_shares_of_all_responses() {
        let usage =
            route_usage(&v1::RouteTraffic { statuses: vec![1, 4, 0, 2, 1], ..Default::default() }, 2_000);
        assert_eq!(usage.requests_per_second, 4.0);
        assert_eq!((usage.client_error_percent, usage.server_error_percent), (Some(25.0), Some(12.5)));
    }
}
