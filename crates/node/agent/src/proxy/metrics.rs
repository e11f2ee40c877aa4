//! The metrics of this node's proxy. Its counters start at zero with each process.

use ::metrics::{Buckets, Labels, Page};
use proto::v1;

/// Adds nothing on a node that does not have to run a proxy.
pub(crate) fn add(page: &mut Page, status: &v1::ProxyStatus) {
    if !status.is_listening && status.problem.is_none() {
        return;
    }
    page.gauge(
        "wharf_proxy_listening",
        "1 if the proxy of this node accepts connections, else 0; see `wharf proxy status`",
        f64::from(u8::from(status.is_listening)),
    );
    page.gauge("wharf_proxy_connections", "Open connections of clients", status.connections as f64);
    let responses = status.traffic.iter().flat_map(|traffic| {
        (1..=5).zip(&traffic.statuses).map(move |(class, count)| {
            let mut labels = labels(traffic);
            labels.push(("status", format!("{class}xx")));
            (labels, *count as f64)
        })
    });
    page.counters(
        "wharf_route_requests",
        "Answered requests by the class of their status; revision 0 counts those that reached no replica",
        responses,
    );
    page.histograms(
        "wharf_route_response_seconds",
        "Time from a request to the head of its response",
        status.traffic.iter().map(|traffic| (labels(traffic), buckets(traffic))).collect(),
    );
}

fn labels(traffic: &v1::RouteTraffic) -> Labels {
    let v1::ServiceKey { namespace, name } = traffic.service.clone().unwrap_or_default();
    vec![
        ("namespace", namespace),
        ("service", name),
        ("host", traffic.host.clone()),
        ("path", traffic.path.clone()),
        ("revision", traffic.revision.to_string()),
    ]
}

fn buckets(traffic: &v1::RouteTraffic) -> Buckets {
    let bounds = traffic.latency_bounds_us.iter().map(|us| *us as f64 / 1e6).chain([f64::MAX]);
    Buckets {
        counts: bounds.zip(traffic.latencies.iter().copied()).collect(),
        sum: traffic.latency_sum_us as f64 / 1e6,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(status: &v1::ProxyStatus) -> String {
        let mut page = Page::default();
        add(&mut page, status);
        page.text(&::metrics::Registry::default()).unwrap()
    }

    #[test]
    fn only_nodes_that_should_run_a_proxy_report_that_it_does_not_listen() {
        assert_eq!(text(&v1::ProxyStatus::default()), "");
        let failed = v1::ProxyStatus { problem: Some("port 80 is in use".into()), ..Default::default() };
        assert!(text(&failed).contains("\nwharf_proxy_listening 0"), "{}", text(&failed));
    }

    #[test]
    fn requests_are_counted_by_class_and_buckets_are_cumulative() {
        let traffic = v1::RouteTraffic {
            service: Some(v1::ServiceKey { namespace: "shop".into(), name: "web".into() }),
            host: "shop.test".into(),
            path: "/a\"b".into(),
            revision: 2,
            statuses: vec![0, 5, 0, 0, 2],
            latency_bounds_us: vec![1_000, 500_000],
            latencies: vec![4, 2, 1],
            latency_sum_us: 1_500_000,
        };
        let text =
            text(&v1::ProxyStatus { is_listening: true, traffic: vec![traffic], ..Default::default() });
        let value = |name: &str, label: &str| -> f64 {
            let is_meant = |line: &&str| line.starts_with(name) && line.contains(label);
            let line = text.lines().find(is_meant).unwrap_or_else(|| panic!("no {name} {label} in {text}"));
            let route = r#"namespace="shop",service="web",host="shop.test",path="/a\"b",revision="2""#;
            assert!(line.contains(route), "{line}");
            line.rsplit(' ').next().unwrap().parse().unwrap()
        };
        assert_eq!(
            ["2xx", "4xx", "5xx"].map(|class| value("wharf_route_requests_total", class)),
            [5.0, 0.0, 2.0]
        );
        let bucket = |bound| value("wharf_route_response_seconds_bucket", &format!("le=\"{bound}\""));
        assert_eq!(["0.001", "0.5", "+Inf"].map(bucket), [4.0, 6.0, 7.0]);
        assert_eq!(value("wharf_route_response_seconds_sum", ""), 1.5);
    }
}
