//! The history for charts has the numbers of a known load, and keeps them through a restart of the agent.

use std::{fs, time::Duration};

use serde_json::Value;
use tests::{
    Cluster,
    busybox::{busybox_archive, busybox_service},
    curl::Curl,
    wait_for,
};

const LIMIT: Duration = Duration::from_secs(90);

/// `/healthz` answers with status 500. The probe only connects, so it passes.
const WEB: &str = "\
apiVersion: wharf/v1
kind: Service
metadata: {name: web}
spec:
  replicas: 2
  image: wharf.local/hello:1
  env: {HELLO_FAIL_HEALTH: '1', HELLO_EAT_MEMORY: 40Mi}
  ports: [{name: http, port: 8080}]
  resources: {memory: 128Mi}
  health: {readiness: {tcp: {port: http}, interval: 100ms}}
  update: {minReady: 0s}
  routes: [{host: shop.test}]
";

/// Waits until the answer of `wharf top` satisfies a condition.
fn history(cluster: &Cluster, subject: [&str; 2], is_awaited: impl Fn(&Value) -> bool) -> Value {
    wait_for("the history", LIMIT, || {
        let text = cluster.ok(&["top", subject[0], subject[1], "-o", "json"]);
        let history = serde_json::from_str(&text).expect("JSON");
        if is_awaited(&history) { Ok(history) } else { Err(text) }
    })
}

/// Returns the number of events with this rate in all points.
fn total(history: &Value, rate: &str) -> f64 {
    let count = |point: &Value| Some(point[rate].as_f64()? * point["recordedMs"].as_f64()? / 1e3);
    history["points"].as_array().expect("a list").iter().filter_map(count).sum::<f64>().round()
}

#[test]
fn history_has_a_known_load_survives_a_restart_and_ends_with_its_service() {
    const OF_WEB: [&str; 2] = ["service", "web"];
    let cluster = Cluster::start();
    let (archive, authority) = (cluster.folder().join("box.tar"), cluster.folder().join("ca.pem"));
    fs::write(&archive, busybox_archive()).expect("a file");
    cluster.ok(&["image", "load", archive.to_str().expect("UTF-8")]);
    let settings = "  resources: {cpu: 50m}\n  update: {minReady: 0s}\n";
    assert_eq!(cluster.apply("busy", &busybox_service("busy", "while :; do :; done", settings)).code, 0);
    assert_eq!(cluster.apply("web", WEB).code, 0);
    fs::write(&authority, cluster.ok(&["proxy", "ca"])).expect("a file");

    history(&cluster, OF_WEB, |web| web["current"]["requestsPerSecond"] == 0.0);
    let curl = Curl::local(&authority);
    curl.get("https://shop.test/?[1-90]");
    curl.get("https://shop.test/healthz?[1-30]");
    let has_all = |history: &Value| {
        total(history, "requestsPerSecond") >= 120.0
            && history["average"]["serverErrorPercent"].as_f64() > Some(24.9)
    };
    let web = history(&cluster, OF_WEB, has_all);
    assert_eq!(["requestsPerSecond", "serverErrorsPerSecond"].map(|rate| total(&web, rate)), [120.0, 30.0]);
    assert!(web["average"]["p50Ms"].as_f64() > Some(0.0) && web["deploys"][0]["revision"] == 1, "{web:#}");
    assert!(
        (80 << 20..=256 << 20).contains(&web["current"]["memoryBytes"].as_u64().expect("a number")),
        "{web:#}"
    );
    assert_eq!(web["current"]["memoryLimitBytes"], 256 << 20);

    let node = cluster.ok(&["get", "nodes", "-o", "name"]);
    history(&cluster, ["node", node.trim()], |node| has_all(node) && node["current"]["memoryBytes"].is_u64());
    let busy = history(&cluster, ["service", "busy"], |_| true)["current"].clone();
    // A loaded machine gives the container less than its limit.
    assert!((10.0..60.0).contains(&busy["cpuMillicores"].as_f64().expect("a number")), "{busy:#}");
    assert!(busy["cpuLimitMillicores"] == 50.0 && busy["requestsPerSecond"].is_null(), "{busy:#}");

    cluster.kill("agent");
    assert_eq!(total(&history(&cluster, OF_WEB, has_all), "requestsPerSecond"), 120.0);
    cluster.ok(&["delete", "web", "--wait"]);
    assert_eq!(cluster.apply("web", WEB).code, 0);
    let new = history(&cluster, OF_WEB, |web| web["missingNodes"][0].is_null());
    assert_eq!((total(&new, "requestsPerSecond"), new["deploys"].as_array().map(Vec::len)), (0.0, Some(1)));
    cluster.end();
}
