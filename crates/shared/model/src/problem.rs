//! Problems: conditions of a cluster that need the attention of a person.
//!
//! The leader derives them from its view (crate `problems`), and stores only events about them.
//! `deploy/reference/problems.md` describes each kind.

use std::fmt;

use crate::{
    Name, ReceiverKey, ReplicaId, RevisionNumber, RunNumber, ServiceKey, Severity, Timestamp, VolumeKey,
    listing::first_few,
};

/// One cause, together with its consequences.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    pub kind: ProblemKind,
    pub severity: Severity,
    pub subject: Subject,
    /// Text for people that does not repeat the subject. It can contain text of users, and change while the problem
    /// lasts.
    pub reason: String,
    pub since: Option<Timestamp>,
    /// The command that shows more, such as `wharf logs shop/web`.
    pub command: String,
    /// The logs that explain the problem of a service or job.
    pub logs: Option<ProblemLogs>,
    /// The last line of a failing health check. It can contain secrets, so it is neither stored nor sent to receivers.
    pub check_output: Option<String>,
    /// The services and jobs that suffer from the problem of another object, sorted. They have no problem of
    /// their own for it.
    pub affected: Vec<ServiceKey>,
    /// The routes whose visitors get errors because of it, sorted. They have no problem of their own either.
    pub failing_routes: Vec<FailingRoute>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FailingRoute {
    pub service: ServiceKey,
    /// See [`crate::Route::name`].
    pub name: String,
}

impl Problem {
    /// Returns a problem without a beginning, logs and affected services.
    pub fn new(
        kind: ProblemKind,
        severity: Severity,
        subject: Subject,
        reason: String,
        command: String,
    ) -> Problem {
        Problem {
            kind,
            severity,
            subject,
            reason,
            since: None,
            command,
            logs: None,
            check_output: None,
            affected: Vec::new(),
            failing_routes: Vec::new(),
        }
    }

    /// Returns the first failing routes in words; `None` if visitors are not known to suffer.
    fn outage(&self) -> Option<String> {
        let names = self.failing_routes.iter().map(|route| &route.name);
        (!self.failing_routes.is_empty()).then(|| first_few(names, 3))
    }

    /// Returns a heading that begins with the effect on visitors: `Requests to shop.test fail: Node lost`.
    pub fn title(&self) -> String {
        let cause = self.kind.title();
        self.outage().map_or(cause.to_owned(), |routes| format!("Requests to {routes} fail: {cause}"))
    }

    /// Returns the effect on visitors and the reason, for places without the title.
    pub fn summary(&self) -> String {
        let reason = &self.reason;
        self.outage().map_or(reason.clone(), |routes| format!("requests to {routes} fail; {reason}"))
    }

    /// Returns a text that is unique among the problems of one moment, and stays the same while the problem lasts:
    /// `unplaced/service/shop/web`. Kinds that are stages of the same trouble share it, and so do the node and the
    /// server of one host.
    pub fn id(&self) -> String {
        let trouble = match self.kind {
            ProblemKind::NodeLost | ProblemKind::ServerLost | ProblemKind::QuorumAtRisk => "lost",
            ProblemKind::OutOfMemory | ProblemKind::CrashLoop | ProblemKind::NotReady => "failing",
            kind if kind.is_of_failover() => "failover",
            kind => kind.as_str(),
        };
        let is_host = matches!(self.subject, Subject::Node(_) | Subject::Server(_));
        let noun = if is_host { "host" } else { self.subject.noun() };
        let namespace = self.subject.namespace().map(|name| format!("{name}/")).unwrap_or_default();
        format!("{trouble}/{noun}/{namespace}{}", self.subject.name())
    }

    /// Whether a service or job has the problem, by itself, in a route, or through its node or volume.
    pub fn is_about(&self, service: &ServiceKey) -> bool {
        self.subject.service() == Some(service) || self.affected.contains(service)
    }

    /// Whether the subject or an affected service is in one of the namespaces.
    pub fn concerns(&self, is_meant: impl Fn(&Name) -> bool) -> bool {
        self.subject
            .namespace()
            .into_iter()
            .chain(self.affected.iter().map(|key| &key.namespace))
            .any(is_meant)
    }

    /// Returns the problem as it appears in the list of some namespaces; `None` if it does not concern them. The result
    /// says nothing about other namespaces.
    pub fn narrowed(&self, is_meant: impl Fn(&Name) -> bool) -> Option<Problem> {
        if self.kind != ProblemKind::NoLeader && !self.concerns(&is_meant) {
            return None;
        }
        let reason = match self.kind {
            // Only these reasons can name objects of other namespaces.
            ProblemKind::ProxyFailed => "requests to routes can fail; administrators see why".to_owned(),
            ProblemKind::BackupFailed if self.subject == Subject::Cluster => {
                "backups fail; administrators see why".to_owned()
            }
            ProblemKind::Overloaded => "its memory or its processors are nearly exhausted".to_owned(),
            _ => self.reason.clone(),
        };
        let affected = self.affected.iter().filter(|key| is_meant(&key.namespace)).cloned().collect();
        let routes = self.failing_routes.iter().filter(|route| is_meant(&route.service.namespace));
        Some(Problem { reason, affected, failing_routes: routes.cloned().collect(), ..self.clone() })
    }
}

macro_rules! kinds {
    ($($(#[$doc:meta])* $kind:ident = $name:literal, $title:literal;)*) => {
        /// Causes come before the kinds that can be their consequences.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum ProblemKind {
            $($(#[$doc])* $kind,)*
        }

        impl ProblemKind {
            pub const ALL: &[ProblemKind] = &[$(ProblemKind::$kind),*];

            /// Returns the name in JSON and on the wire, which is a stable interface.
            pub fn as_str(self) -> &'static str {
                match self {
                    $(ProblemKind::$kind => $name,)*
                }
            }

            /// Returns a heading for people.
            pub fn title(self) -> &'static str {
                match self {
                    $(ProblemKind::$kind => $title,)*
                }
            }
        }
    };
}

kinds! {
    NoLeader = "no-leader", "No leader";
    /// The cluster had no leader until a moment ago.
    QuorumWasLost = "quorum-was-lost", "Quorum was lost";
    /// All hosts were off until a moment ago.
    ClusterWasDown = "cluster-was-down", "All hosts were down";
    QuorumAtRisk = "quorum-at-risk", "Quorum at risk";
    /// A server whose loss does not endanger the quorum.
    ServerLost = "server-lost", "Server lost";
    NodeLost = "node-lost", "Node lost";
    /// A server or agent is refused because of its feature level.
    WrongVersion = "wrong-version", "Wrong version";
    NodeIsolated = "node-isolated", "Node isolated";
    /// A program of the host listens on a published port.
    PortConflict = "port-conflict", "Port conflict";
    DiskFailed = "disk-failed", "Disk failed";
    /// Also a disk that is nearly full.
    DiskFull = "disk-full", "Disk full";
    /// The disk of a server completes no writes.
    DiskStalled = "disk-stalled", "Disk stalled";
    /// The memory or the processors of a node are nearly exhausted.
    Overloaded = "overloaded", "Node overloaded";
    WrongClock = "wrong-clock", "Wrong clock";
    /// The kernel of a node lacks a feature that ordinary replicas need.
    NodeLimited = "node-limited", "Node limited";
    Unencrypted = "unencrypted", "Traffic not encrypted";
    /// The volumes of a project should have failed over, and have not.
    FailoverStuck = "failover-stuck", "Failover is stuck";
    FailoverWaiting = "failover-waiting", "Failover is waiting";
    FailoverRestoring = "failover-restoring", "Failover is restoring";
    /// They would not fail over if their node were lost now.
    FailoverUnprotected = "failover-unprotected", "Project is unprotected";
    /// They have failed over, and the later writes are still on their former node.
    FailoverRecovered = "failover-recovered", "Project has failed over";
    /// The data of a volume is missing, or it is unclear which copy has it.
    VolumeData = "volume-data", "Volume data in doubt";
    /// Nodes run a later deploy of a service than the restored state has.
    StateOutdated = "state-outdated", "Restored state is outdated";
    /// Restored data lacks the work of a migration or another script.
    ScriptLost = "script-lost", "Data lacks a migration";
    ProxyFailed = "proxy-failed", "Proxy failed";
    /// The rollout rolls back, has rolled back, or is paused after a failure.
    RolloutFailed = "rollout-failed", "Rollout failed";
    /// The rollout waits for a user.
    RolloutWaiting = "rollout-waiting", "Rollout waiting";
    OutOfMemory = "out-of-memory", "Out of memory";
    CrashLoop = "crash-loop", "Crash loop";
    /// No node can take a replica.
    Unplaced = "unplaced", "No node for replicas";
    /// Replicas are not ready for another reason.
    NotReady = "not-ready", "Replicas not ready";
    /// No ready replica has passed the probe `primary` for longer than a failover takes.
    NoPrimary = "no-primary", "No primary";
    /// A ready replica answers with errors, and proxies send its requests to the others.
    ReplicaAvoided = "replica-avoided", "Replica answers with errors";
    /// A service with `scale` needs more replicas than it can get, or its load cannot be measured.
    Scaling = "scaling", "Cannot follow the load";
    /// A program was killed in a sleep or a shrink, because it needed more than its grace period.
    StopTimeout = "stop-timeout", "Program killed while it stopped";
    RunFailed = "run-failed", "Job failed";
    RunMissed = "run-missed", "Scheduled run missed";
    RouteFailed = "route-failed", "Route failed";
    /// Most requests to a route fail, or far more than usual, and no other problem explains that.
    RequestsFail = "requests-fail", "Requests fail";
    /// Far more requests to a route than usual take seconds.
    RequestsSlow = "requests-slow", "Requests are slow";
    Maintenance = "maintenance", "Maintenance mode";
    /// A certificate is missing, expires soon, or has expired.
    Certificate = "certificate", "Certificate needs attention";
    /// The DNS records of routes are not as the cluster wants them.
    DnsRecords = "dns-records", "DNS records need attention";
    /// Also a backup that is overdue, and damage of the destination.
    BackupFailed = "backup-failed", "Backup failed";
    TokenExpiring =  "token-expiring", "Token expires";
    ReceiverFailed = "receiver-failed", "Notifications fail";
    /// A kind that only newer versions know.
    Other = "other", "Problem";
}

impl ProblemKind {
    /// Whether the end of a problem is announced. A report about the past only expires.
    pub fn has_end(self) -> bool {
        self != ProblemKind::ClusterWasDown
    }

    /// Whether it is one of the states of a project with `failover`, which follow each other.
    pub fn is_of_failover(self) -> bool {
        (ProblemKind::FailoverStuck..=ProblemKind::FailoverRecovered).contains(&self)
    }

    /// Reads the result of [`ProblemKind::as_str`].
    pub fn named(name: &str) -> ProblemKind {
        ProblemKind::ALL.iter().copied().find(|kind| kind.as_str() == name).unwrap_or(ProblemKind::Other)
    }
}

/// The object that has a problem.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subject {
    Cluster,
    /// By its name, which is `-` for the only server of `wharf dev`.
    Server(String),
    Node(Name),
    /// The proxy of a node; `None` for the proxies of all nodes.
    Proxy(Option<Name>),
    Service(ServiceKey),
    Job(ServiceKey),
    /// `name` is the host with the path: `example.com/api`.
    Route {
        service: ServiceKey,
        name: String,
    },
    Volume(VolumeKey),
    /// The volumes of a namespace that fail over together.
    Project(Name),
    /// An access token. Only callers who may list tokens see its problems.
    Token(Name),
    /// A receiver of notifications.
    Receiver(ReceiverKey),
}

impl Subject {
    /// Returns the kind of the object in tables and JSON.
    pub fn noun(&self) -> &'static str {
        match self {
            Subject::Cluster => "cluster",
            Subject::Server(_) => "server",
            Subject::Node(_) => "node",
            Subject::Proxy(_) => "proxy",
            Subject::Service(_) => "service",
            Subject::Job(_) => "job",
            Subject::Route { .. } => "route",
            Subject::Volume(_) => "volume",
            Subject::Project(_) => "project",
            Subject::Token(_) => "token",
            Subject::Receiver(_) => "receiver",
        }
    }

    /// Returns the service or job that the object is, or of which it is a route.
    pub fn service(&self) -> Option<&ServiceKey> {
        let (Subject::Service(key) | Subject::Job(key) | Subject::Route { service: key, .. }) = self else {
            return None;
        };
        Some(key)
    }

    pub fn namespace(&self) -> Option<&Name> {
        match self {
            Subject::Service(key) | Subject::Job(key) | Subject::Route { service: key, .. } => {
                Some(&key.namespace)
            }
            Subject::Volume(key) => Some(&key.namespace),
            Subject::Project(name) => Some(name),
            Subject::Receiver(key) => key.namespace.as_ref(),
            Subject::Cluster
            | Subject::Server(_)
            | Subject::Node(_)
            | Subject::Proxy(_)
            | Subject::Token(_) => None,
        }
    }

    /// Returns the name without the namespace; `-` if the object has none.
    pub fn name(&self) -> String {
        match self {
            Subject::Cluster | Subject::Proxy(None) => "-".to_owned(),
            Subject::Node(name)
            | Subject::Proxy(Some(name))
            | Subject::Token(name)
            | Subject::Project(name) => name.to_string(),
            Subject::Service(key) | Subject::Job(key) => key.name.to_string(),
            Subject::Receiver(key) => key.name.to_string(),
            Subject::Server(name) | Subject::Route { name, .. } => name.clone(),
            Subject::Volume(key) => format!("{}.{}", key.name, key.slot),
        }
    }
}

impl fmt::Display for Subject {
    /// `service shop/web`, `node host-2`, `cluster`
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (noun, name) = (self.noun(), self.name());
        match self {
            Subject::Service(key) | Subject::Job(key) => write!(f, "{noun} {key}"),
            Subject::Volume(key) => write!(f, "{noun} {key}"),
            Subject::Receiver(key) => write!(f, "{noun} {key}"),
            _ if name == "-" => f.write_str(noun),
            _ => write!(f, "{noun} {name}"),
        }
    }
}

/// Selects logs of a service or job. A field that is `None` does not narrow the selection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ProblemLogs {
    pub revision: Option<RevisionNumber>,
    pub replica: Option<ReplicaId>,
    pub run: Option<RunNumber>,
}
