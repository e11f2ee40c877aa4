//! Conversions of problems. Kinds and subjects of newer servers decode to general ones, so that clients still show them.

use model::{
    FailingRoute, Problem, ProblemKind, ProblemLogs, ReplicaId, RevisionNumber, RunNumber, Subject, Timestamp,
};

use crate::{
    field, table,
    v1::{self, problem::NamedRoute},
};

table::conversions! {
    ProblemLogs as v1::problem::Logs {
        revision: optional_newtype(RevisionNumber),
        replica: optional_newtype(ReplicaId),
        run: optional_newtype(RunNumber),
    }

    Problem as v1::Problem {
        kind: with(|kind| kind.as_str().to_owned(), |wire| ProblemKind::named(&wire)),
        severity: value(v1::Severity),
        subject: oneof,
        reason: same,
        since as since_unix_ms: optional_newtype(Timestamp),
        command: same,
        logs: optional,
        check_output: same,
        affected: list,
        failing_routes: list,
    }

    FailingRoute as v1::problem::NamedRoute {
        service: required,
        name: same,
    }
}

table::oneofs! {
    Subject as v1::problem::Subject {
        Server(name: same) => Server,
        Node(name: parsed) => Node in "node",
        Proxy(node: with(
            |node| node.as_ref().map(ToString::to_string).unwrap_or_default(),
            |name| if name.is_empty() { None } else { Some(field::parsed(&name, "proxy")?) },
        )) => Proxy,
        Service(key: message) => Service in "service",
        Job(key: message) => Job in "job",
        Route { service: named("route", required), name: same } => Route(NamedRoute),
        Volume(key: message) => Volume in "volume",
        Project(name: parsed) => Project in "project",
        Receiver(key: message) => Receiver in "receiver",
        Token(name: parsed) => Token in "token",
        _ => Cluster,
    }
}
