//! Metrics that the agent counts while it runs. `relay/metrics.rs` adds the values that are measured on request.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant, SystemTime},
};

use agent_core::ProbeKind;
use metrics::{Counter, Family, Histogram, Labels, Registry, exponential_buckets};
use model::{Assignment, ExitCause, Name, ServiceKey};
use parking_lot::Mutex;

#[derive(Debug)]
pub(crate) struct Counters {
    pub(crate) registry: Registry,
    pub(crate) started: SystemTime,
    services: Mutex<BTreeMap<ServiceKey, ServiceCounters>>,
    exits: Family<Labels, Counter>,
    probes: Family<Labels, Counter>,
    pulls: Family<Labels, Counter>,
    pull_seconds: Histogram,
    prepare_seconds: Histogram,
    start_seconds: Histogram,
}

/// The counters of one service.
#[derive(Debug, Default)]
struct ServiceCounters {
    containers: BTreeSet<Name>,
    /// The time at which the last replica on this node was removed.
    gone_since: Option<Instant>,
}

/// The time for which counters of a service remain after its last replica was removed.
const RETENTION: Duration = Duration::from_secs(600);

/// Defines the label of each cause of an exit, and the list of all labels.
macro_rules! causes {
    ($($cause:pat => $label:literal,)+) => {
        const CAUSES: &[&str] = &[$($label),+];

        fn cause_label(cause: &ExitCause) -> &'static str {
            match cause {
                $($cause => $label,)+
            }
        }
    };
}

causes! {
    ExitCause::Code(0) => "success",
    ExitCause::Code(_) => "exit_code",
    ExitCause::Signal(_) => "signal",
    ExitCause::OutOfMemory { .. } => "out_of_memory",
    ExitCause::StorageExceeded { .. } => "storage_exceeded",
    ExitCause::ProbeFailed { .. } => "probe_failed",
    ExitCause::NotStarted { .. } => "not_started",
    ExitCause::Unknown => "unknown",
}

impl Default for Counters {
    fn default() -> Counters {
        let mut registry = Registry::default();
        let exits = Family::default();
        registry.register(
            "wharf_container_exits",
            "Containers whose first process ended, by cause",
            exits.clone(),
        );
        let probes = Family::default();
        registry.register("wharf_probes", "Probes that were made, by result", probes.clone());
        let pulls = Family::default();
        registry.register("wharf_image_pulls", "Images pulled from registries, by result", pulls.clone());
        let mut histogram = |name, help, first: f64| {
            let histogram = Histogram::new(exponential_buckets(first, 2.0, 16));
            registry.register(name, help, histogram.clone());
            histogram
        };
        let pull_seconds = histogram("wharf_image_pull_seconds", "Duration of an image pull", 0.125);
        let prepare_seconds = histogram(
            "wharf_replica_prepare_seconds",
            "Duration of preparing the images and the network of a replica",
            0.01,
        );
        let start_seconds =
            histogram("wharf_container_start_seconds", "Duration of a container start", 0.001);
        let started = SystemTime::now();
        Counters {
            registry,
            started,
            services: Mutex::default(),
            exits,
            probes,
            pulls,
            pull_seconds,
            prepare_seconds,
            start_seconds,
        }
    }
}

impl Counters {
    /// Creates the counters of a new replica. They must exist with the value 0 before the first event, or Prometheus
    /// would not see an increase.
    pub(crate) fn replica_added(&self, assignment: &Assignment) {
        let containers = assignment.template.containers().map(|container| &container.name);
        self.begin(&assignment.service, containers);
    }

    fn begin<'a>(&self, service: &ServiceKey, containers: impl Iterator<Item = &'a Name>) {
        let mut services = self.services.lock();
        let counters = services.entry(service.clone()).or_default();
        counters.gone_since = None;
        for container in containers.filter(|container| counters.containers.insert((*container).clone())) {
            for cause in CAUSES {
                drop(self.exits.get_or_create(&exit(service, container, cause)));
            }
        }
    }

    /// Notes that the last replica of a service was removed. Its counters remain until Prometheus has read them.
    pub(crate) fn service_gone(&self, service: &ServiceKey) {
        if let Some(counters) = self.services.lock().get_mut(service) {
            counters.gone_since = Some(Instant::now());
        }
    }

    /// Removes the counters of services whose retention has ended.
    pub(crate) fn remove_expired(&self) {
        self.services.lock().retain(|service, counters| {
            let is_kept = counters.gone_since.is_none_or(|since| since.elapsed() < RETENTION);
            if !is_kept {
                self.remove(service, &counters.containers);
            }
            is_kept
        });
    }

    fn remove(&self, service: &ServiceKey, containers: &BTreeSet<Name>) {
        for container in containers {
            for cause in CAUSES {
                self.exits.remove(&exit(service, container, cause));
            }
        }
        for kind in ProbeKind::ALL {
            for succeeded in [false, true] {
                self.probes.remove(&probe(service, kind, succeeded));
            }
        }
    }

    pub(crate) fn exit(&self, service: &ServiceKey, container: &Name, cause: &ExitCause) {
        self.exits.get_or_create(&exit(service, container, cause_label(cause))).inc();
    }

    pub(crate) fn probe(&self, service: &ServiceKey, kind: ProbeKind, succeeded: bool) {
        self.probes.get_or_create(&probe(service, kind, succeeded)).inc();
        drop(self.probes.get_or_create(&probe(service, kind, !succeeded)));
    }

    pub(crate) fn pull(&self, succeeded: bool, took: Duration) {
        self.pulls.get_or_create(&vec![result(succeeded)]).inc();
        if succeeded {
            self.pull_seconds.observe(took.as_secs_f64());
        }
    }

    pub(crate) fn prepared(&self, took: Duration) {
        self.prepare_seconds.observe(took.as_secs_f64());
    }

    pub(crate) fn container_started(&self, took: Duration) {
        self.start_seconds.observe(took.as_secs_f64());
    }
}

fn exit(service: &ServiceKey, container: &Name, cause: &str) -> Labels {
    let mut labels = of_service(service);
    labels.extend([("container", container.to_string()), ("cause", cause.to_owned())]);
    labels
}

fn probe(service: &ServiceKey, kind: ProbeKind, succeeded: bool) -> Labels {
    let mut labels = of_service(service);
    labels.extend([("probe", kind.as_str().to_owned()), result(succeeded)]);
    labels
}

pub(crate) fn of_service(service: &ServiceKey) -> Labels {
    vec![("namespace", service.namespace.to_string()), ("service", service.name.to_string())]
}

fn result(succeeded: bool) -> (&'static str, String) {
    ("result", if succeeded { "success" } else { "failure" }.to_owned())
}

#[cfg(test)]
mod tests {
    use metrics::Page;

    use super::*;

    #[test]
    fn exit_counters_start_at_zero() {
        let counters = Counters::default();
        let service = ServiceKey { namespace: Name::new("shop").unwrap(), name: Name::new("web").unwrap() };
        let main = Name::new("main").unwrap();
        let exits = |counters: &Counters| {
            let text = Page::default().text(&counters.registry).unwrap();
            let labels = "{namespace=\"shop\",service=\"web\",container=\"main\",cause=\"signal\"} ";
            let line = text
                .lines()
                .find_map(|line| line.strip_prefix("wharf_container_exits_total")?.strip_prefix(labels));
            line.map(str::to_owned)
        };
        assert_eq!(exits(&counters), None);
        counters.begin(&service, [&main].into_iter());
        assert_eq!(exits(&counters).as_deref(), Some("0"));
        counters.exit(&service, &main, &ExitCause::Signal(9));
        counters.service_gone(&service);
        assert_eq!(exits(&counters).as_deref(), Some("1"), "it is read once more");
        counters.remove(&service, &BTreeSet::from([main]));
        assert_eq!(exits(&counters), None);
    }
}
