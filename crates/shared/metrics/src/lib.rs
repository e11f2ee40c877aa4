//! Metrics of a daemon in the text format of Prometheus.
//!
//! A [`Registry`] contains the counters and histograms that a daemon updates while it runs. A [`Page`] contains values
//! that are read when the metrics are requested.

use std::{fmt, fs, path::Path, time::SystemTime};

use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, NoLabelSet, prometheus_text},
    metrics::MetricType,
};
pub use prometheus_client::{
    encoding::prometheus_text::CONTENT_TYPE,
    metrics::{
        counter::Counter,
        family::Family,
        histogram::{Histogram, exponential_buckets},
    },
    registry::Registry,
};

pub type Labels = Vec<(&'static str, String)>;

/// A snapshot of metrics, collected for one request.
#[derive(Debug, Default)]
pub struct Page(Registry);

#[derive(Debug)]
struct SampledMetric {
    name: String,
    help: &'static str,
    kind: Kind,
    samples: Vec<(Labels, f64)>,
}

/// The observations of a histogram that another process has counted.
#[derive(Clone, Debug)]
pub struct Buckets {
    /// The upper bound of each bucket, and the number in it (not cumulative). The last bound is `f64::MAX`.
    pub counts: Vec<(f64, u64)>,
    pub sum: f64,
}

#[derive(Debug)]
struct SampledHistogram {
    name: &'static str,
    help: &'static str,
    samples: Vec<(Labels, Buckets)>,
}

#[derive(Clone, Copy, Debug)]
enum Kind {
    Counter,
    Gauge,
}

impl Page {
    /// Adds a gauge with samples for several sets of labels. It is omitted if there are no samples.
    pub fn gauges(
        &mut self,
        name: impl Into<String>,
        help: &'static str,
        samples: impl IntoIterator<Item = (Labels, f64)>,
    ) {
        self.add(name.into(), help, Kind::Gauge, samples.into_iter().collect());
    }

    pub fn gauge(&mut self, name: impl Into<String>, help: &'static str, value: f64) {
        self.gauges(name, help, [(Labels::new(), value)]);
    }

    /// Adds a counter with samples for several sets of labels. `name` has no suffix; `_total` is added.
    pub fn counters(
        &mut self,
        name: impl Into<String>,
        help: &'static str,
        samples: impl IntoIterator<Item = (Labels, f64)>,
    ) {
        self.add(name.into(), help, Kind::Counter, samples.into_iter().collect());
    }

    pub fn counter(&mut self, name: impl Into<String>, help: &'static str, value: f64) {
        self.counters(name, help, [(Labels::new(), value)]);
    }

    /// Adds the resource usage of this process. `daemon` is the prefix of the metrics.
    pub fn process(&mut self, daemon: &str, version: &str, started: SystemTime) {
        self.gauges(
            format!("{daemon}_build_info"),
            "The version of the running program; always 1",
            [(vec![("version", version.to_owned())], 1.0)],
        );
        let started = started.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        self.gauge(
            format!("{daemon}_start_time_seconds"),
            "When the process started, since 1970",
            started.as_secs_f64(),
        );
        let used = rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime);
        self.counter(
            format!("{daemon}_cpu_seconds"),
            "Processor time that the process has used",
            used.tv_sec as f64 + used.tv_nsec as f64 / 1e9,
        );
        if let Some(pages) = resident_pages() {
            let bytes = pages * rustix::param::page_size() as u64;
            self.gauge(
                format!("{daemon}_resident_memory_bytes"),
                "Physical memory that the process uses",
                bytes as f64,
            );
        }
        if let Ok(open) = fs::read_dir("/proc/self/fd") {
            // One descriptor is the directory that is being read.
            let count = open.count().saturating_sub(1);
            self.gauge(format!("{daemon}_open_fds"), "File descriptors that are open", count as f64);
        }
    }

    /// Adds a histogram that the daemon updates elsewhere.
    pub fn histogram(&mut self, name: &str, help: &str, histogram: &Histogram) {
        self.0.register(name, help, histogram.clone());
    }

    /// Adds a histogram with samples for several sets of labels. It is omitted if there are no samples.
    pub fn histograms(&mut self, name: &'static str, help: &'static str, samples: Vec<(Labels, Buckets)>) {
        if !samples.is_empty() {
            self.0.register_collector(Box::new(SampledHistogram { name, help, samples }));
        }
    }

    /// Adds the size of the file system that contains `path`, and its free space for root.
    pub fn file_system(&mut self, daemon: &str, path: &Path) {
        let Ok(found) = rustix::fs::statvfs(path) else { return };
        let bytes = |blocks: u64| (blocks * found.f_frsize) as f64;
        self.gauge(
            format!("{daemon}_disk_size_bytes"),
            "Size of the file system with the daemon's data",
            bytes(found.f_blocks),
        );
        self.gauge(
            format!("{daemon}_disk_free_bytes"),
            "Free space of that file system",
            bytes(found.f_bfree),
        );
    }

    fn add(&mut self, name: String, help: &'static str, kind: Kind, samples: Vec<(Labels, f64)>) {
        if !samples.is_empty() {
            self.0.register_collector(Box::new(SampledMetric { name, help, kind, samples }));
        }
    }

    /// Returns this page, followed by the metrics of `counted`.
    pub fn text(&self, counted: &Registry) -> Result<String, fmt::Error> {
        let mut text = String::new();
        prometheus_text::encode(&mut text, &self.0)?;
        prometheus_text::encode(&mut text, counted)?;
        Ok(text)
    }
}

impl Collector for SampledMetric {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let kind = match self.kind {
            Kind::Counter => MetricType::Counter,
            Kind::Gauge => MetricType::Gauge,
        };
        // The client library ends the help texts of registered metrics with a full stop, too.
        let help = format!("{}.", self.help);
        let mut family = encoder.encode_descriptor(&self.name, &help, None, kind)?;
        for (labels, value) in &self.samples {
            let mut sample = family.encode_family(labels)?;
            match self.kind {
                Kind::Counter => sample.encode_counter::<NoLabelSet, f64, f64>(value, None)?,
                Kind::Gauge => sample.encode_gauge(value)?,
            }
        }
        Ok(())
    }
}

impl Collector for SampledHistogram {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let help = format!("{}.", self.help);
        let mut family = encoder.encode_descriptor(self.name, &help, None, MetricType::Histogram)?;
        for (labels, Buckets { counts, sum }) in &self.samples {
            let count = counts.iter().map(|(_, count)| count).sum();
            family.encode_family(labels)?.encode_histogram::<NoLabelSet>(*sum, count, counts, None)?;
        }
        Ok(())
    }
}

/// Source: proc_pid_statm(5).
fn resident_pages() -> Option<u64> {
    fs::read_to_string("/proc/self/statm").ok()?.split(' ').nth(1)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_are_encoded_in_the_prometheus_text_format() {
        let mut page = Page::default();
        page.gauge("wharf_free_bytes", "Free", 1.5);
        page.gauges("wharf_absent", "Nothing", []);
        let labels = vec![("service", "a\"b\\c\nd".to_owned()), ("slot", "1".to_owned())];
        page.counters("wharf_exits", "Ends", [(labels, 3.0)]);
        let mut counted = Registry::default();
        let pulls = Counter::<u64>::default();
        counted.register("wharf_pulls", "Pulls", pulls.clone());
        pulls.inc();
        let expected = "# HELP wharf_free_bytes Free.\n\
                        # TYPE wharf_free_bytes gauge\n\
                        wharf_free_bytes 1.5\n\
                        # HELP wharf_exits_total Ends.\n\
                        # TYPE wharf_exits_total counter\n\
                        wharf_exits_total{service=\"a\\\"b\\\\c\\nd\",slot=\"1\"} 3.0\n\
                        # HELP wharf_pulls_total Pulls.\n\
                        # TYPE wharf_pulls_total counter\n\
                        wharf_pulls_total 1\n";
        assert_eq!(page.text(&counted).unwrap(), expected);
    }

    #[test]
    fn process_metrics_contain_resource_usage() {
        let mut page = Page::default();
        page.process("wharf_test", "0.1.0", SystemTime::now());
        let text = page.text(&Registry::default()).unwrap();
        for name in ["cpu_seconds_total", "resident_memory_bytes", "open_fds", "start_time_seconds"] {
            let line = text.lines().find(|line| line.starts_with(&format!("wharf_test_{name} ")));
            let value = line.and_then(|line| line.rsplit(' ').next()?.parse::<f64>().ok());
            assert!(value.is_some_and(|value| value > 0.0), "{name}: {text}");
        }
    }
}
