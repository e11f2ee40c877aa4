//! A real Prometheus finds all hosts with the configuration in `deploy/prometheus`. The alerts and the dashboard there
//! only use existing metrics.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::Duration,
};

use serde_json::Value;
use tests::{Cluster, Hosts, cluster::output_of, wait_for};

const PROMETHEUS: &str = "http://127.0.0.1:9090";

fn deployed(file: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/prometheus").join(file)
}

/// A Prometheus server in the network namespace of the first host.
struct Prometheus<'a> {
    hosts: &'a Hosts,
    process: Child,
}

impl Drop for Prometheus<'_> {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

impl Prometheus<'_> {
    fn start(hosts: &Hosts) -> Prometheus<'_> {
        let folder = hosts.cluster.folder();
        let path = |name: &str| folder.join(name).display().to_string();
        let token = hosts.cluster.ok(&["token", "create", "prometheus", "--role", "viewer"]);
        fs::write(path("wharf.token"), token.trim()).expect("the token");
        let authority = hosts.cluster.ok(&["cluster", "authority", "certificate"]);
        fs::write(path("wharf.crt"), authority).expect("the certificate");
        fs::copy(deployed("wharf-alerts.yml"), path("wharf-alerts.yml")).expect("the alerts");
        let settings = fs::read_to_string(deployed("prometheus.yml")).expect("the configuration");
        let settings = settings
            .replace("/etc/prometheus", &folder.display().to_string())
            .replace("SERVER:7400", &format!("{}:7400", hosts.address(1)));
        let settings = format!("global: {{ scrape_interval: 1s, evaluation_interval: 1s }}\n{settings}");
        fs::write(path("prometheus.yml"), settings).expect("the configuration");
        let mut program = Command::new("nsenter");
        program
            .arg(format!("--net={}", hosts.folder(1).join("netns").display()))
            .args(["prometheus", "--web.listen-address=127.0.0.1:9090", "--log.level=warn"])
            .arg(format!("--config.file={}", path("prometheus.yml")))
            .arg(format!("--storage.tsdb.path={}", path("prometheus")));
        let log = fs::File::create(path("prometheus.log")).expect("a log");
        let process = program.stdout(Stdio::null()).stderr(log).spawn().expect("nsenter");
        Prometheus { hosts, process }
    }

    /// Returns the current samples of an expression.
    fn query(&self, expression: &str) -> Result<Vec<Value>, String> {
        let mut curl = Command::new("nsenter");
        curl.arg(format!("--net={}", self.hosts.folder(1).join("netns").display()));
        curl.args(["curl", "--silent", "--get", "--data-urlencode", &format!("query={expression}")]);
        let answer = output_of(curl.arg(format!("{PROMETHEUS}/api/v1/query")));
        let parsed: Value = serde_json::from_str(&answer.stdout).map_err(|_| format!("{answer:?}"))?;
        match parsed["data"]["result"].as_array() {
            Some(samples) => Ok(samples.clone()),
            None => Err(format!("{expression}: {parsed}")),
        }
    }
}

/// Returns all names of the form `wharf_...` in a text.
fn metrics_in(text: &str) -> BTreeSet<String> {
    let words = text.split(|character: char| !(character.is_ascii_alphanumeric() || character == '_'));
    words.filter(|word| word.starts_with("wharf_")).map(str::to_owned).collect()
}

/// Metrics that only exist after certain failures, or if the host supports them. `one_machine/route_visibility.rs` checks
/// those of routes.
const CONDITIONAL_METRICS: [&str; 10] = [
    "wharf_certificate_valid",
    "wharf_certificate_expiry_timestamp_seconds",
    "wharf_certificate_renewal_timestamp_seconds",
    "wharf_proxy_listening",
    "wharf_route_requests_total",
    "wharf_service_waiting",
    "wharf_image_pulls_total",
    "wharf_container_read_bytes_total",
    "wharf_container_written_bytes_total",
    "wharf_container_pressure_seconds_total",
];

#[test]
fn metrics_are_well_formed_and_require_a_token() {
    let hosts = Hosts::start(2);
    let applied = hosts.cluster.apply("hello", include_str!("../../../manifests/hello.yaml"));
    assert_eq!(applied.code, 0, "{applied:#?}");
    let (token, certificate) = (
        hosts.cluster.ok(&["token", "create", "metrics", "--role", "viewer"]),
        hosts.cluster.folder().join("ca"),
    );
    let scoped = hosts.cluster.ok(&["token", "create", "shop", "--role", "admin", "-n", "shop"]);
    fs::write(&certificate, hosts.cluster.ok(&["cluster", "authority", "certificate"])).expect("a file");
    let address = hosts.address(1);
    let get = |path: &str, token: Option<&str>| {
        let mut curl = Command::new("curl");
        curl.args(["--silent", "--show-error", "--write-out", "\n%{http_code}", "--cacert"])
            .arg(&certificate);
        curl.args(token.map(|token| format!("-HAuthorization: Bearer {}", token.trim())));
        let answer = output_of(curl.arg(format!("https://{address}:7400{path}")));
        let (text, code) = answer.stdout.rsplit_once('\n').unwrap_or_else(|| panic!("{answer:?}"));
        (code.to_owned(), text.to_owned())
    };
    for path in ["/metrics", "/metrics/targets", "/metrics/nodes/host-1"] {
        assert_eq!(get(path, None).0, "401", "{path}");
        assert_eq!(get(path, Some("wharf_access_made-up")).0, "401", "{path}");
    }
    assert_eq!(get("/metrics", Some(&scoped)).0, "403");
    assert_eq!(get("/metrics/nodes/host-9", Some(&token)).0, "404");
    assert_eq!(get("/metrics/others", Some(&token)).0, "404");
    let (code, text) = get("/metrics", Some(&token));
    assert_eq!(code, "200", "{text}");
    let file = hosts.cluster.folder().join("metrics");
    fs::write(&file, &text).expect("a file");
    let mut promtool = Command::new("promtool");
    promtool.args(["check", "metrics"]).stdin(fs::File::open(&file).expect("the file"));
    let checked = output_of(&mut promtool);
    assert_eq!((checked.code, checked.stderr.as_str()), (0, ""), "{text}");
    for (file, what) in [("wharf-alerts.yml", "check"), ("wharf-alerts.test.yml", "test")] {
        let checked = output_of(Command::new("promtool").args([what, "rules"]).arg(deployed(file)));
        assert_eq!(checked.code, 0, "{checked:#?}");
    }
    hosts.end();
}

mod full {
    use super::*;

    #[test]
    fn prometheus_finds_all_hosts_and_all_metrics_of_alerts_and_dashboard() {
        // The fourth host has no server, so its metrics are requested through another one.
        let hosts = Hosts::start_prepared(Cluster::prepare(&[]).with_whole_demo_image(), 4);
        let applied = hosts.cluster.apply("hello", include_str!("../../../manifests/hello.yaml"));
        assert_eq!(applied.code, 0, "{applied:#?}");
        let job = "apiVersion: wharf/v1\nkind: Job\nmetadata: {name: report}\n\
               spec: {image: 'wharf.local/hello:1', command: [/wharf, --version], schedule: '@yearly'}\n";
        let applied = hosts.cluster.apply("report", job);
        assert_eq!(applied.code, 0, "{applied:#?}");
        hosts.cluster.ok(&["job", "run", "report", "--wait"]);
        let [destination, key] =
            ["backups", "key"].map(|it| hosts.cluster.folder().join(it).display().to_string());
        fs::create_dir(&destination).expect("a folder");
        hosts.cluster.ok(&["backup", "setup", &destination, "--key", &key]);
        let prometheus = Prometheus::start(&hosts);
        let up = wait_for("four hosts", Duration::from_secs(90), || {
            let found = prometheus.query("up{job=\"wharf\"} == 1").unwrap_or_else(|error| vec![error.into()]);
            if found.len() == 4 { Ok(found) } else { Err((found, hosts.cluster.log("prometheus.log"))) }
        });
        let names: BTreeSet<_> =
            up.iter().filter_map(|sample| sample["metric"]["instance"].as_str()).collect();
        assert_eq!(names, BTreeSet::from(["host-1", "host-2", "host-3", "host-4"]));
        // Each replica runs on one host, and only the leader reports services.
        for (expression, expected) in [
            ("count(wharf_container_cpu_seconds_total{service=\"hello\"})", "3"),
            ("sum(wharf_service_replicas_available{service=\"hello\"})", "3"),
            ("count(wharf_job_last_success_timestamp_seconds{service=\"report\"})", "1"),
            ("sum(wharf_server_is_leader)", "1"),
            ("count(wharf_agent_build_info)", "4"),
            ("sum(wharf_node_ready)", "4"),
        ] {
            wait_for(expression, Duration::from_secs(30), || {
                let found = prometheus.query(expression).unwrap_or_default();
                if found.first().is_some_and(|sample| sample["value"][1] == expected) {
                    Ok(())
                } else {
                    Err(found)
                }
            });
        }

        let alerts = fs::read_to_string(deployed("wharf-alerts.yml")).expect("the alerts");
        let dashboard = fs::read_to_string(deployed("dashboard.json")).expect("the dashboard");
        let used = metrics_in(&(alerts + &dashboard));
        // A scrape that times out hides all metrics of its host until the next one.
        wait_for("all metrics of the alerts and the dashboard", Duration::from_secs(30), || {
            let there = prometheus.query("group by (__name__) ({__name__=~\"wharf_.*\"})").expect("names");
            let there: BTreeSet<_> =
                there.iter().filter_map(|sample| sample["metric"]["__name__"].as_str()).collect();
            let missing: Vec<&String> = used
                .iter()
                .filter(|name| {
                    !there.contains(name.as_str()) && !CONDITIONAL_METRICS.contains(&name.as_str())
                })
                .collect();
            if missing.is_empty() { Ok(()) } else { Err(format!("{missing:?} are not among {there:?}")) }
        });

        let dashboard: Value = serde_json::from_str(&dashboard).expect("JSON");
        let panels = dashboard["panels"].as_array().expect("panels");
        let targets = panels.iter().flat_map(|panel| panel["targets"].as_array().into_iter().flatten());
        for target in targets {
            let expression = target["expr"].as_str().expect("an expression");
            let filled = expression.replace("$__rate_interval", "1m").replace("$namespace", ".*");
            prometheus.query(&filled.replace("$service", ".*")).expect("an expression that can be evaluated");
        }
        let firing = prometheus.query("ALERTS{alertstate=\"firing\"}").expect("alerts");
        assert_eq!(firing, Vec::<Value>::new(), "nothing is wrong");
        drop(prometheus);
        hosts.end();
    }
}
