//! Metrics of the certificates of routes. Only the leader reports them.

use std::collections::BTreeMap;

use certificates::status::{Phase, Source, Status, of_route};
use manager::View;
use metrics::{Labels, Page};
use model::Tls;

pub(super) fn describe(page: &mut Page, view: &View) {
    let with_tls = view.state.routes().filter(|(_, route)| route.tls != Tls::Off);
    let hosts: BTreeMap<_, _> =
        with_tls.map(|(key, route)| (route.host.clone(), (&key.namespace, route))).collect();
    let all = hosts.into_iter().filter_map(|(host, (namespace, route))| {
        let status = of_route(&view.state, namespace, &route, crate::clock::wall())?;
        let source = ("source", status.source.kind().to_owned());
        Some((vec![("namespace", namespace.to_string()), ("host", host.to_string()), source], status))
    });
    let all: Vec<(Labels, Status)> = all.collect();
    let mut gauges = |name: &str, help, read: fn(&Status) -> Option<f64>| {
        let samples = all.iter().filter_map(|(labels, status)| Some((labels.clone(), read(status)?)));
        page.gauges(format!("wharf_certificate_{name}"), help, samples);
    };
    gauges("valid", "1 if the host has a valid certificate, else 0; see `wharf get routes`", |status| {
        Some(f64::from(u8::from(status.phase == Phase::Valid)))
    });
    gauges(
        "order_failed",
        "1 if the last attempt to get or renew the certificate failed, else 0",
        |status| {
            let has_failed = status.reason.is_some() && status.phase != Phase::Pending;
            (!matches!(status.source, Source::Secret(_))).then(|| f64::from(u8::from(has_failed)))
        },
    );
    gauges("expiry_timestamp_seconds", "When the certificate expires, in Unix time", |status| {
        Some(status.not_after?.0 as f64 / 1e3)
    });
    gauges(
        "renewal_timestamp_seconds",
        "When the cluster is due to renew the certificate, in Unix time",
        |status| Some(status.renew_at?.0 as f64 / 1e3),
    );
}
