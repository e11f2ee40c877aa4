//! The fields of health probes.
//!
//! The default interval of startup and readiness probes is one second, so that rollouts continue as soon as a replica
//! is ready. Liveness probes run every ten seconds, because restarts are less urgent.

use model::{CheckTiming, CheckTimings, Health, Millis, Name, Probe, ProbeAction, probe::ProbePort};

use super::container::words;
use super::template::DAY;
use crate::leaf::Int;
use crate::leaf::amount::Span;
use crate::leaf::path::URL_PATH;
use crate::leaf::word::PROBE_PORT;
use crate::shape::or_word::OrWord;
use crate::shape::record::{Fields, Record, lens};
use crate::shape::{Shape, Table, Via};

/// The value of `health: none`.
const NONE: Health =
    Health { startup: None, readiness: None, liveness: None, primary: None, ignore_image: true };

pub(crate) fn health() -> OrWord<Record<Health>> {
    OrWord { word: "none", means: NONE, shape: probes() }
}

fn probes() -> Record<Health> {
    // One slow answer must not reset all connections. A new primary takes over without waiting for these failures.
    let primary = Probe { timeout: Millis::from_secs(2), ..defaults(1, 2) };
    let fields = Fields::<Health>::new()
        .optional(
            "startup",
            "The other probes start after this one has succeeded. If it fails, the container is restarted.",
            probe("StartupProbe", "Checks whether the program has started.", defaults(1, 30)),
            lens!(startup),
        )
        .optional(
            "readiness",
            "Only ready replicas receive traffic and let a rollout continue. By default the image's HEALTHCHECK.",
            probe("ReadinessProbe", "Checks whether the program can serve requests.", defaults(1, 3)),
            lens!(readiness),
        )
        .optional(
            "liveness",
            "If it fails, the container is restarted.",
            probe("LivenessProbe", "Checks whether the program has to be restarted.", defaults(10, 3)),
            lens!(liveness),
        )
        .optional(
            "primary",
            "The name, the published ports and the routes of the service lead only to the ready replica that passes \
             it. Connections wait while there is none, and those to a former primary are reset. Only for the main \
             container of a service.",
            probe("PrimaryProbe", "Checks whether this replica is the primary.", primary),
            lens!(primary),
        );
    let about = "The health probes of a container. Without a readiness probe and a HEALTHCHECK in its image, a running container is \
                 ready.";
    Record::new("Health", about, Health::default(), fields)
}

pub(super) fn check_timings() -> impl Shape<Value = CheckTimings> {
    let span = || Span { min: Millis(10), max: DAY };
    let fields = Fields::<CheckTiming>::new()
        .optional(
            "startPeriod",
            "The time after the start in which `startInterval` applies. By default that of the image, or none.",
            span(),
            lens!(start_period),
        )
        .optional("startInterval", "By default that of the image, or `5s`.", span(), lens!(start_interval))
        .optional("interval", "Replaces the interval of the image's HEALTHCHECK.", span(), lens!(interval))
        .optional("timeout", "Replaces its timeout.", span(), lens!(timeout))
        .optional("failures", "Replaces its retries.", Int { min: 1u32, max: 1_000_000 }, lens!(failures));
    let about = "At the first deploy and on a new volume, the container is probed only after a whole interval, so that it \
                 can initialize. This lasts until the first success, and at most two minutes. Its startup probe never \
                 restarts it.";
    Via {
        shape: Table {
            key_what: "the name of a container",
            key_pattern: "^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$",
            key_is_good: |name| Name::new(name).is_ok(),
            value: Record::new("CheckTiming", about, CheckTiming::default(), fields),
        },
        into: |table| {
            table.into_iter().map(|(name, timing)| Some((Name::new(&name).ok()?, timing))).collect()
        },
        from: |timings: &CheckTimings, _| {
            timings.iter().map(|(name, timing)| (name.to_string(), *timing)).collect()
        },
    }
}

fn defaults(interval_s: u64, failures: u32) -> Probe {
    let action = ProbeAction::Exec { command: Vec::new() };
    let (interval, timeout) = (Millis::from_secs(interval_s), Millis::from_secs(1));
    Probe { action, interval, timeout, successes: 1, failures }
}

/// A probe as written in a manifest, where each kind of action has its own field.
#[derive(Clone, Debug)]
struct Written {
    http: Option<Http>,
    tcp: Option<Tcp>,
    exec: Option<Exec>,
    /// The timing of the probe. Its action is ignored.
    timing: Probe,
}

#[derive(Clone, Debug)]
struct Http {
    port: ProbePort,
    path: String,
}

#[derive(Clone, Debug)]
struct Tcp {
    port: ProbePort,
}

#[derive(Clone, Debug)]
struct Exec {
    command: Vec<String>,
}

fn probe(name: &'static str, about: &'static str, defaults: Probe) -> Via<Record<Written>, Probe> {
    let span = || Span { min: Millis(10), max: DAY };
    let times = || Int { min: 1u32, max: 1_000_000 };
    let fields = Fields::<Written>::new()
        .optional(
            "http",
            "Succeeds when a GET is answered with a status from 200 to 399.",
            http(),
            lens!(http),
        )
        .optional("tcp", "Succeeds when a connection opens.", tcp(), lens!(tcp))
        .optional("exec", "Succeeds when a command inside the container exits with 0.", exec(), lens!(exec))
        .field(
            "interval",
            "From the start of one attempt to the start of the next.",
            span(),
            lens!(timing.interval),
        )
        .field("timeout", "An attempt that takes longer has failed.", span(), lens!(timing.timeout))
        .field(
            "successes",
            "The number of consecutive successes after which the probe succeeds.",
            times(),
            lens!(timing.successes),
        )
        .field(
            "failures",
            "The number of consecutive failures after which the probe fails.",
            times(),
            lens!(timing.failures),
        );
    let base = Written { http: None, tcp: None, exec: None, timing: defaults };
    let shape = Record::new(name, about, base, fields).exactly_one_of(&["http", "tcp", "exec"]);
    Via { shape, into: Written::into_probe, from: |probe, _| Written::of(probe) }
}

impl Written {
    fn into_probe(self) -> Option<Probe> {
        let action = match self {
            Written { http: Some(Http { port, path }), .. } => ProbeAction::Http { port, path },
            Written { tcp: Some(Tcp { port }), .. } => ProbeAction::Tcp { port },
            Written { exec, .. } => ProbeAction::Exec { command: exec?.command },
        };
        Some(Probe { action, ..self.timing })
    }

    fn of(probe: &Probe) -> Written {
        let mut written = Written { http: None, tcp: None, exec: None, timing: probe.clone() };
        match probe.action.clone() {
            ProbeAction::Http { port, path } => written.http = Some(Http { port, path }),
            ProbeAction::Tcp { port } => written.tcp = Some(Tcp { port }),
            ProbeAction::Exec { command } => written.exec = Some(Exec { command }),
        }
        written
    }
}

fn http() -> Record<Http> {
    let fields = Fields::<Http>::new()
        .required("port", "The name of one of the service's ports, or a number.", PROBE_PORT, lens!(port))
        .field("path", "The path of the request.", URL_PATH, lens!(path));
    let base = Http { port: ProbePort::Number(0), path: "/".to_owned() };
    Record::new("HttpProbe", "A GET to the replica; redirects are not followed.", base, fields)
}

fn tcp() -> Record<Tcp> {
    let about = "The name of one of the service's ports, or a number.";
    let fields = Fields::<Tcp>::new().required("port", about, PROBE_PORT, lens!(port));
    Record::new("TcpProbe", "A connection to the replica.", Tcp { port: ProbePort::Number(0) }, fields)
}

fn exec() -> Record<Exec> {
    let about = "The program and its arguments, which no shell interprets.";
    let fields = Fields::<Exec>::new().required("command", about, words(1), lens!(command));
    Record::new("ExecProbe", "A command inside the container.", Exec { command: Vec::new() }, fields)
}
