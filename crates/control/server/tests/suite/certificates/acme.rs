//! Orders, renewals and failures.

use std::{fs, sync::atomic::Ordering};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use model::{Issuer, ProblemKind, Severity};

use super::{Ca, Phase, Site};
use crate::{
    fixture::eventually,
    founded::now,
    problems::wait_for_problem,
    rescue::{restored, taken},
};

const SHOP: &str = "{host: shop.invalid}";
const DAY_MS: u64 = 24 * 3_600_000;

fn days_until(unix_ms: Option<u64>) -> u64 {
    unix_ms.unwrap().saturating_sub(now().0 - 60_000) / DAY_MS
}

/// Returns the status of each order, with the order that it replaces.
fn orders(ca: &Ca) -> Vec<(&'static str, Option<usize>)> {
    ca.state().orders.iter().map(|order| (order.status, order.replaces)).collect()
}

async fn until_orders(ca: &Ca, expected: &[(&str, Option<usize>)]) {
    eventually("the orders", || async { if orders(ca) == expected { Ok(()) } else { Err(orders(ca)) } })
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_order_waits_for_all_proxies_and_is_continued_after_a_restart() {
    let site = Site::start().await;
    site.second.lacks_challenges.store(true, Ordering::SeqCst);
    site.apply(SHOP).await;
    eventually("the proxy is asked repeatedly", || async {
        let requests = site.second.requests.load(Ordering::SeqCst);
        if requests >= 5 { Ok(()) } else { Err(requests) }
    })
    .await;
    let site = site.restart().await;
    assert_eq!(site.ca.state().validations, [""; 0]);
    site.second.lacks_challenges.store(false, Ordering::SeqCst);
    let valid = site.until_valid().await;
    assert!((60..68).contains(&days_until(valid.renew_at_unix_ms)), "{valid:?}");
    assert_eq!(orders(&site.ca), [("valid", None)]);
    assert_eq!(site.ca.state().validations, ["http-01"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn many_hosts_share_one_account_despite_bad_nonces_and_need_no_second_validation() {
    let site = Site::start().await;
    site.ca.state().bad_nonces = 4;
    site.ca.state().reuses_authorizations = true;
    let routes: Vec<String> = (0..12).map(|number| format!("{{host: h{number}.invalid}}")).collect();
    site.apply(&routes.join(",")).await;
    site.until_valid().await;
    let state = site.ca.state();
    assert_eq!((state.accounts.len(), state.orders.len(), state.validations.len()), (1, 12, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_validations_alternate_and_back_off_until_a_user_retries() {
    let site = Site::start().await;
    site.ca.state().blocked_kinds = vec!["http-01", "tls-alpn-01"];
    site.apply(SHOP).await;
    let failed = site.until("a failure", |found| found.state() == Phase::Failed).await;
    assert_eq!(
        failed.reason(),
        "shop.invalid does not resolve; create a DNS record for the public address of a node (127.0.0.1); the CA \
         reports for TLS-ALPN-01: the mock refuses (connection)"
    );
    assert!(failed.retry_at_unix_ms.unwrap() > now().0 + 60_000);
    let listed = wait_for_problem(&site.server, ProblemKind::Certificate, "route shop.invalid").await;
    assert_eq!(
        (listed.severity, listed.reason),
        (Severity::Critical, format!("no certificate: {}", failed.reason()))
    );

    // Neither of these resets the backoff.
    site.apply("").await;
    site.apply(SHOP).await;
    let site = site.restart().await;
    assert_eq!(site.until("the failure", |found| found.state() == Phase::Failed).await, failed);

    site.ca.state().blocked_kinds.clear();
    site.configure(&site.ca, None).await;
    assert_eq!(site.until_valid().await.reason, None);
    assert_eq!(site.ca.state().validations, ["http-01", "tls-alpn-01", "http-01"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rate_limit_delays_the_next_order_as_long_as_the_ca_demands() {
    let site = Site::start().await;
    site.ca.state().rate_limit = Some("18446744073709551615");
    site.apply(SHOP).await;
    let failed = site.until("a failure", |found| found.state() == Phase::Failed).await;
    assert_eq!(failed.reason(), "the CA demands a pause: the CA answered: the mock refuses (rateLimited)");
    assert_eq!(days_until(failed.retry_at_unix_ms), 7);

    // The second host is ordered after the retry would have been.
    site.ca.state().rate_limit = None;
    site.configure(&site.ca, None).await;
    site.apply(&format!("{SHOP}, {{host: a.invalid}}")).await;
    until_orders(&site.ca, &[("valid", None)]).await;
    assert_eq!(site.list().await.routes[1].certificate, Some(failed));
    assert_eq!(site.ca.state().refused_orders, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn renewal_follows_ari_and_survives_a_restored_backup() {
    let site = Site::start().await;
    site.ca.state().has_ari = true;
    site.apply(SHOP).await;
    site.until("the window", |found| {
        found.renew_at_unix_ms.is_some() && days_until(found.renew_at_unix_ms) <= 11
    })
    .await;
    let backup = taken(&site.server).await;

    // The CA is about to revoke the certificate. Only orders with `replaces` pass its limit.
    site.ca.state().due.extend(0..10);
    site.ca.state().rate_limit = Some("3600");
    let site = site.restart().await;
    until_orders(&site.ca, &[("valid", None), ("valid", Some(0))]).await;
    site.until("the next renewal", |found| days_until(found.renew_at_unix_ms) >= 60).await;

    site.ca.state().rate_limit = None;
    let copy = Site::start_in(restored(&backup), site.ca.clone(), Default::default()).await;
    until_orders(&copy.ca, &[("valid", None), ("valid", Some(0)), ("valid", None)]).await;
    assert_eq!(site.ca.state().accounts.len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_short_certificate_is_renewed_by_its_lifetime_and_stays_if_that_fails() {
    let site = Site::start().await;
    site.ca.state().lifetime = Some(time::Duration::seconds(9));
    site.apply(SHOP).await;
    let first = site.until_valid().await;
    site.ca.state().blocked_kinds = vec!["http-01", "tls-alpn-01"];
    let failing = site.until("a failed renewal", |found| found.reason.is_some()).await;
    assert_eq!(failing.not_after_unix_ms, first.not_after_unix_ms);
    site.until("the expiry", |found| found.state() == Phase::Expired).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deactivated_account_is_replaced_and_a_new_email_address_is_sent() {
    let site = Site::start().await;
    site.ca.state().has_ari = true;
    site.apply(SHOP).await;
    site.until_valid().await;
    site.configure(&site.ca, Some("ops@shop.invalid")).await;
    let contact = Some(serde_json::json!(["mailto:ops@shop.invalid"]));
    eventually("the new address", || async {
        let accounts = site.ca.state().accounts.clone();
        if accounts == [contact.clone()] { Ok(()) } else { Err(accounts) }
    })
    .await;

    site.ca.state().accounts[0] = None;
    site.ca.state().due.insert(0);
    let site = site.restart().await;
    until_orders(&site.ca, &[("valid", None), ("valid", None)]).await;
    assert_eq!(site.ca.state().accounts, [None, contact]);
}

#[tokio::test(flavor = "multi_thread")]
async fn another_directory_replaces_the_certificates() {
    let site = Site::start().await;
    site.apply(SHOP).await;
    let staging = site.until_valid().await;
    let mut production = Ca::start().await;
    production.state().lifetime = Some(time::Duration::days(45));

    let root = std::mem::replace(&mut production.root, site.ca.root.clone());
    site.configure(&production, None).await;
    let failing = site.until("a failure", |found| found.reason().contains("--acme-ca")).await;
    assert!(failing.reason().ends_with("the certificate of the previous CA is still in use"));
    assert_eq!(failing.not_after_unix_ms, staging.not_after_unix_ms);

    production.root = root;
    site.configure(&production, None).await;
    assert_eq!(days_until(site.until_valid().await.not_after_unix_ms), 45);
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_are_encrypted_on_disk_and_neither_a_restore_nor_a_new_route_orders_again() {
    let site = Site::start().await;
    site.apply(&format!("{SHOP}, {{host: shop.test}}")).await;
    let valid = site.until_valid().await;
    site.apply("").await;
    site.apply(SHOP).await;
    assert_eq!(site.until_valid().await, valid);

    let state = site.state().await;
    let issuers = [Issuer::Local, Issuer::Acme(site.ca.directory.clone())];
    let accounts = issuers.iter().map(|issuer| &state.routing().account(issuer).unwrap().secret.0);
    let keys = state.routing().certificates().map(|stored| &stored.issued.as_ref().unwrap().key.0);
    let files =
        fs::read_dir(&site.server.home.data).unwrap().map(|file| fs::read(file.unwrap().path()).unwrap());
    let visible =
        [files.flatten().collect(), format!("{state:?}{:?}", site.list().await).into_bytes()].concat();
    for secret in accounts.chain(keys) {
        let part = secret.lines().nth(2).unwrap_or(secret);
        assert!(part.len() > 40 && (STANDARD.decode(part).is_ok() || part.contains("key_pkcs8")));
        assert!(!visible.windows(part.len()).any(|window| window == part.as_bytes()));
    }

    let copy =
        Site::start_in(restored(&taken(&site.server).await), site.ca.clone(), Default::default()).await;
    assert_eq!(copy.until_valid().await, valid);
    copy.apply(&format!("{SHOP}, {{host: www.invalid}}")).await;
    copy.until_valid().await;
    assert_eq!((orders(&site.ca).len(), site.ca.state().accounts.len()), (2, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_order_is_polled_soon_although_the_ca_estimates_a_day() {
    let site = Site::start().await;
    site.ca.state().estimate = Some("86400");
    site.apply(SHOP).await;
    assert_eq!(site.until_valid().await.reason, None);
    assert_eq!(site.ca.state().estimate, None);
}
