//! `healthcheck` as probes. A failing check keeps traffic away. Only the leader restarts a replica for it.
//!
//! Nodes run a probe after short pauses until its first success, so a long `interval` does not delay an update.
//! `checkTiming` gives a container that initializes Docker's times instead. It is not part of the template.

use serde_json::json;

use super::draft::Draft;
use super::environment::Environment;
use super::field::Field;

/// Docker's defaults.
const INTERVAL_MS: u64 = 30_000;
const TIMEOUT_MS: u64 = 30_000;
const RETRIES: u64 = 3;

/// The longest pause of nodes before the first success of a probe.
const EAGER_PAUSE_MS: u64 = 5_000;
/// The limits of probes in manifests.
const SPAN_MS: (u64, u64) = (10, 3_600_000);
pub(super) const MAX_FAILURES: u64 = 1_000;

/// Adds the probes. Returns the time after which Docker would call a container unhealthy that never passes the check.
pub(super) fn translate<'a>(
    service: Field<'a>,
    environment: &mut Environment<'a>,
    container: &mut Draft<'a>,
) -> Option<u64> {
    let check = service.get("healthcheck")?;
    let mut test = check.list("test");
    let kind = test.next().and_then(Field::text);
    if check.flag("disable").is_some() || kind == Some("NONE") {
        container.set("health", "none", check);
        return None;
    }
    let span = |key: &str| check.get(key).and_then(Field::milliseconds).filter(|ms| *ms > 0);
    if let Some(field) = check.get("start_interval").filter(|_| check.get("start_period").is_none()) {
        field.warn_at_key("Docker refuses `start_interval` without `start_period`", "add `start_period`");
    }
    let interval = span("interval").unwrap_or(INTERVAL_MS).clamp(SPAN_MS.0, SPAN_MS.1);
    let timeout = span("timeout").unwrap_or(TIMEOUT_MS).clamp(SPAN_MS.0, SPAN_MS.1);
    let retries =
        check.get("retries").and_then(Field::integer).and_then(|retries| u64::try_from(retries).ok());
    let retries = retries.filter(|retries| *retries > 0).unwrap_or(RETRIES).min(MAX_FAILURES);
    let start_limit = span("start_period").unwrap_or(0).saturating_add(retries * interval + timeout);
    let words = environment.command(test, container);
    let command = match kind {
        Some("CMD") if !words.is_empty() => words,
        Some("CMD-SHELL") => vec!["/bin/sh".to_owned(), "-c".to_owned(), words.join(" ")],
        Some(_) => {
            let help = "write `[\"CMD\", PROGRAM, ARGUMENTS…]`, or a text for the shell";
            check
                .get("test")?
                .refuse("`test` must begin with `CMD`, `CMD-SHELL` or `NONE`, and name a command", help);
            return None;
        }
        None => return Some(start_limit),
    };
    let probe = |interval: u64, failures: u64| {
        let (interval, timeout) = (format!("{interval}ms"), format!("{timeout}ms"));
        json!({ "exec": { "command": command }, "interval": interval, "timeout": timeout, "failures": failures })
    };
    // Nodes of earlier versions restart the container if this probe fails, so it must outlast that time.
    let is_faster = |pause: &u64| *pause < interval.min(EAGER_PAUSE_MS);
    if let Some(pause) =
        span("start_interval").map(|pause| pause.max(start_limit.div_ceil(MAX_FAILURES))).filter(is_faster)
    {
        container.set("health.startup", probe(pause.max(SPAN_MS.0), MAX_FAILURES), check);
    }
    container.set("health.readiness", probe(interval, retries), check);
    Some(start_limit)
}

/// Returns the entry of a container in `checkTiming`. `None` if `x-wharf` has a startup probe, which may restart it.
pub(super) fn timing(service: Field<'_>) -> Option<Draft<'_>> {
    let mut timing = Draft::new(service);
    let has_test = service.get("healthcheck").is_some_and(|check| check.list("test").next().is_some());
    let of_image = [("interval", "interval"), ("timeout", "timeout")].into_iter().filter(|_| !has_test);
    for (key, name) in of_image.chain([("start_period", "startPeriod"), ("start_interval", "startInterval")])
    {
        if let Some(field) = service.get(&format!("healthcheck.{key}"))
            && let Some(ms) = field.milliseconds().filter(|ms| *ms > 0)
        {
            timing.set(name, format!("{}ms", ms.clamp(SPAN_MS.0, SPAN_MS.1)), field);
        }
    }
    if let Some(field) = service.get("healthcheck.retries").filter(|_| !has_test)
        && let Some(retries) = field.integer().filter(|retries| *retries > 0)
    {
        timing.set("failures", retries.unsigned_abs().min(MAX_FAILURES), field);
    }
    service.get("x-wharf.health.startup").is_none().then_some(timing)
}
