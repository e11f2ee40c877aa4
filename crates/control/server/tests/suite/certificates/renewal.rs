//! Renewals that are due, in clusters restored from a backup with changed times.

use std::sync::atomic::Ordering;

use model::{Certificate, Millis, OrderFailure, OrderFailureCause, Version};
use store::{Command, RoutingChange};

use super::{Phase, Site};
use crate::{
    founded::now,
    rescue::{restored, taken},
};

/// Returns a copy of the cluster in which its only certificate is due, and has this failure.
async fn copy_with_due_certificate(site: &Site, failure: Option<OrderFailure>) -> Site {
    let (mut backup, mut state) = (taken(&site.server).await, site.state().await);
    let mut stored =
        Certificate { failure, ..Certificate::clone(state.routing().certificates().next().unwrap()) };
    stored.issued.as_mut().unwrap().renew_at = now();
    let command = Command::Routing { change: RoutingChange::PutCertificate(stored), at: now() };
    state.apply(Version(state.version().0 + 1), command).unwrap();
    backup.state = raft_log::codec::encode_snapshot(&state).into();
    Site::start_in(restored(&backup), site.ca.clone(), site.second.clone()).await
}

fn is_renewed(found: &proto::v1::CertificateStatus) -> bool {
    found.state() == Phase::Valid && found.renew_at_unix_ms > Some(now().0) && found.reason.is_none()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_local_certificate_is_renewed_by_the_same_ca() {
    let site = Site::start().await;
    site.apply("{host: shop.test}").await;
    site.until_valid().await;
    let copy = copy_with_due_certificate(&site, None).await;
    copy.until("the renewal", is_renewed).await;
    let [old, new] = [site.state().await, copy.state().await].map(|state| {
        let issued = state.routing().certificates().next().unwrap().issued.clone().unwrap();
        (issued.key, state.routing().account(&model::Issuer::Local).cloned())
    });
    assert!(old.0 != new.0 && old.1 == new.1);
}

#[tokio::test(flavor = "multi_thread")]
async fn neither_a_failure_under_a_wrong_clock_nor_one_stuck_proxy_prevents_a_renewal() {
    let site = Site::start().await;
    site.apply("{host: shop.invalid}").await;
    site.until_valid().await;
    site.second.lacks_challenges.store(true, Ordering::SeqCst);
    let at = now() + Millis::from_secs(400 * 24 * 3_600);
    let failure = OrderFailure {
        forgiven_at: None,
        reason: "the CA's certificate has expired".to_owned(),
        cause: OrderFailureCause::Other,
        count: 0,
        at,
        retry_at: at,
    };
    let copy = copy_with_due_certificate(&site, Some(failure)).await;
    // The leader waits as long for the proxy as one `until` does.
    let began = std::time::Instant::now();
    copy.until("half of the wait", |_| began.elapsed() > crate::fixture::PATIENCE / 2).await;
    assert_eq!(site.ca.state().validations.len(), 1);
    copy.until("the renewal", is_renewed).await;
}
