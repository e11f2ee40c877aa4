//! Metrics of the certificates of routes. Only the leader reports them.

use manager::View;
use metrics::{Labels, Page};
use proto::v1::{self, certificate_status::State};

pub(super) fn describe(page: &mut Page, view: &View) {
    let all: Vec<(Labels, v1::CertificateStatus)> =
        crate::leader::certificates::of_all_hosts(&view.state, crate::clock::wall())
            .into_iter()
            .map(|(namespace, host, status)| {
                // The source of an own certificate continues with the name of its secret.
                let source = status.source.split([' ', '/']).next().unwrap_or_default().to_owned();
                (
                    vec![
                        ("namespace", namespace.to_string()),
                        ("host", host.to_string()),
                        ("source", source),
                    ],
                    status,
                )
            })
            .collect();
    let mut gauges = |name: &str, help, read: fn(&v1::CertificateStatus) -> Option<f64>| {
        let samples = all.iter().filter_map(|(labels, status)| Some((labels.clone(), read(status)?)));
        page.gauges(format!("wharf_certificate_{name}"), help, samples);
    };
    gauges("valid", "1 if the host has a valid certificate, else 0; see `wharf get routes`", |status| {
        Some(f64::from(u8::from(status.state() == State::Valid)))
    });
    gauges(
        "order_failed",
        "1 if the last attempt to get or renew the certificate failed, else 0",
        |status| {
            let has_failed = status.reason.is_some() && status.state() != State::Pending;
            (!status.source.starts_with("secret")).then(|| f64::from(u8::from(has_failed)))
        },
    );
    gauges("expiry_timestamp_seconds", "When the certificate expires, in Unix time", |status| {
        Some(status.not_after_unix_ms? as f64 / 1e3)
    });
    gauges(
        "renewal_timestamp_seconds",
        "When the cluster is due to renew the certificate, in Unix time",
        |status| Some(status.renew_at_unix_ms? as f64 / 1e3),
    );
}
