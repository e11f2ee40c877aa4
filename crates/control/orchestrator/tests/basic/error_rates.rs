//! The comparison of error rates under random traffic. It is evaluated after every report, as on a leader.

// A failed setup is a failure of the test.

use crate::support::{Cluster, key};
use model::{CanaryStep, IdSource, Millis, RevisionNumber, Strategy};
use store::Finding;

/// A period of steady traffic. The rates are the failures per 1,000 requests of the old and the new revision.
#[derive(Clone, Copy)]
struct Period {
    seconds: u64,
    per_second: u64,
    percent: u64,
    rates: (u64, u64),
}

fn period(seconds: u64, per_second: u64, percent: u64, rates: (u64, u64)) -> Period {
    Period { seconds, per_second, percent, rates }
}

/// Returns the second in which the new revision first counts as worse.
fn first_alarm(seed: u64, periods: &[Period]) -> Option<u64> {
    let (mut cluster, web, mut random) = (Cluster::new(seed), key("web"), IdSource::new(seed));
    let mut spec = crate::support::spec(1);
    cluster.apply(&web, spec.clone()).unwrap();
    cluster.make_ready(&web);
    spec.template = crate::support::spec(2).template;
    let steps = periods.iter().map(|one| CanaryStep { traffic: one.percent as u8, pause: None });
    spec.update.strategy = Strategy::Canary(steps.collect());
    cluster.apply(&web, spec).unwrap();
    let start = cluster.now;
    for one in periods {
        cluster.make_ready(&web);
        for _ in 0..one.seconds {
            let mut counts = [(RevisionNumber(1), 0, 0), (RevisionNumber(2), 0, 0)];
            for _ in 0..one.per_second {
                let is_new = random.next_u64() % 100 < one.percent;
                let (_, total, failed) = &mut counts[usize::from(is_new)];
                *total += 1;
                *failed +=
                    u64::from(random.next_u64() % 1_000 < if is_new { one.rates.1 } else { one.rates.0 });
            }
            cluster.now = cluster.now + Millis::from_secs(1);
            cluster.respond(&web, counts);
            let comparison = cluster.observed.responses().compare(cluster.service(&web));
            if comparison.is_some_and(|comparison| comparison.finding == Finding::Worse) {
                return Some(cluster.now.since(start).0 / 1_000);
            }
        }
        cluster.promote(&web);
    }
    None
}

#[test]
fn equal_small_or_shared_errors_raise_no_alarm() {
    let cases: [(&str, &[Period]); 9] = [
        ("a short burst", &[period(2, 100, 10, (0, 1_000)), period(60, 100, 10, (0, 0))]),
        ("equal rates", &[period(900, 100, 10, (50, 50)), period(900, 100, 50, (50, 50))]),
        ("equal rates and few requests", &[period(3_000, 1, 50, (300, 300))]),
        ("a few requests that all fail", &[period(9, 1, 50, (0, 1_000))]),
        ("a difference below one point", &[period(300, 500, 50, (0, 3))]),
        ("an outage at a high share", &[period(300, 100, 5, (0, 0)), period(120, 100, 90, (900, 900))]),
        ("an outage with few requests", &[period(300, 2, 10, (0, 0)), period(600, 2, 90, (1_000, 1_000))]),
        (
            "an outage from just before the switch",
            &[period(200, 100, 0, (0, 0)), period(5, 100, 0, (600, 600)), period(300, 100, 100, (600, 600))],
        ),
        (
            "the same rate after the switch",
            &[period(10, 10, 0, (100, 100)), period(900, 100, 100, (100, 100))],
        ),
    ];
    for (name, periods) in cases {
        for seed in 0..20 {
            assert_eq!(first_alarm(seed, periods), None, "{name}, seed {seed}");
        }
    }
}

#[test]
fn clearly_more_errors_raise_an_alarm_soon() {
    let cases: [(&str, &[Period], u64); 6] = [
        ("everything fails", &[period(60, 100, 10, (0, 1_000))], 4),
        ("some requests fail", &[period(120, 100, 50, (5, 100))], 25),
        ("few requests", &[period(600, 1, 10, (0, 1_000))], 400),
        ("only a higher share fails", &[period(900, 100, 10, (10, 10)), period(60, 100, 50, (10, 500))], 910),
        ("after the switch", &[period(10, 100, 0, (0, 0)), period(60, 100, 100, (0, 200))], 14),
        ("after an outage", &[period(10, 100, 10, (900, 900)), period(60, 100, 10, (0, 900))], 20),
    ];
    for (name, periods, within) in cases {
        for seed in 0..20 {
            let alarm = first_alarm(seed, periods);
            assert!(alarm.is_some_and(|second| second <= within), "{name}, seed {seed}: {alarm:?}");
        }
    }
}
