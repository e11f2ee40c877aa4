//! Converts the health check that an image declares to a readiness probe.

use image::Healthcheck;
use model::{CheckTiming, Millis, Probe, ProbeAction};

/// Docker's defaults for values that a `HEALTHCHECK` line omits.
const INTERVAL: Millis = Millis::from_secs(30);
const TIMEOUT: Millis = Millis::from_secs(30);
const RETRIES: u32 = 3;

/// Returns `None` if the image disables the health check of its base image.
pub(crate) fn image_probe(check: &Healthcheck) -> Option<(Probe, CheckTiming)> {
    let command = match check.test.as_slice() {
        [kind, command @ ..] if kind == "CMD" && !command.is_empty() => command.to_vec(),
        // Buildah stores the words of the line separately.
        [kind, line @ ..] if kind == "CMD-SHELL" && !line.is_empty() => {
            vec!["/bin/sh".to_owned(), "-c".to_owned(), line.join(" ")]
        }
        _ => return None,
    };
    let span = |nanoseconds: u64| (nanoseconds > 0).then_some(Millis((nanoseconds / 1_000_000).max(1)));
    let probe = Probe {
        action: ProbeAction::Exec { command },
        interval: span(check.interval).unwrap_or(INTERVAL),
        timeout: span(check.timeout).unwrap_or(TIMEOUT),
        successes: 1,
        failures: u32::try_from(check.retries).ok().filter(|retries| *retries > 0).unwrap_or(RETRIES),
    };
    let (start_period, start_interval) = (span(check.start_period), span(check.start_interval));
    Some((probe, CheckTiming { start_period, start_interval, ..CheckTiming::default() }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_the_start_period_from_the_configuration_of_an_image() {
        let text = r#"{"Test": ["CMD", "/check"], "StartPeriod": 60000000000, "StartInterval": 2000000000}"#;
        let (_, timing) = image_probe(&serde_json::from_str(text).unwrap()).unwrap();
        assert_eq!((timing.start_period, timing.start_interval), (Some(Millis(60_000)), Some(Millis(2_000))));
    }

    #[test]
    fn docker_health_checks_become_probes_with_docker_defaults() {
        let check = |test: &[&str], interval| {
            let test = test.iter().map(|word| (*word).to_owned()).collect();
            image_probe(&Healthcheck { test, interval, ..Healthcheck::default() })
                .map(|(probe, _)| (probe.action, probe.interval.0, probe.timeout.0, probe.failures))
        };
        let exec =
            |words: &[&str]| ProbeAction::Exec { command: words.iter().map(|w| (*w).to_owned()).collect() };
        assert_eq!(check(&["CMD", "/check", "-q"], 0), Some((exec(&["/check", "-q"]), 30_000, 30_000, 3)));
        let shell = exec(&["/bin/sh", "-c", "curl -f localhost"]);
        assert_eq!(
            check(&["CMD-SHELL", "curl -f localhost"], 2_500_000_000),
            Some((shell, 2_500, 30_000, 3))
        );
        let split = check(&["CMD-SHELL", "cat", "/ok"], 0).unwrap().0;
        assert_eq!(split, exec(&["/bin/sh", "-c", "cat /ok"]));
        assert_eq!(check(&["NONE"], 0), None);
        assert_eq!(check(&["CMD"], 0), None);
        assert_eq!(check(&[], 0), None);
    }
}
