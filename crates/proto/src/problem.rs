//! Conversions of problems. Kinds and subjects of newer servers decode to general ones, so that clients still show them.

use model::{Problem, ProblemKind, ProblemLogs, ReplicaId, RevisionNumber, RunNumber, Subject, Timestamp};

use crate::{
    error::DecodeError,
    field, table,
    v1::{
        self,
        problem::{NamedRoute, Subject as WireSubject},
    },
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
        subject: with(|subject| subject_to_wire(subject), |wire| subject_from_wire(wire)?),
        reason: same,
        since as since_unix_ms: optional_newtype(Timestamp),
        command: same,
        logs: optional,
        affected: list,
    }
}

fn subject_to_wire(subject: &Subject) -> Option<WireSubject> {
    Some(match subject {
        Subject::Cluster => return None,
        Subject::Server(name) => WireSubject::Server(name.clone()),
        Subject::Node(name) => WireSubject::Node(name.to_string()),
        Subject::Proxy(node) => {
            WireSubject::Proxy(node.as_ref().map(ToString::to_string).unwrap_or_default())
        }
        Subject::Service(key) => WireSubject::Service(key.into()),
        Subject::Job(key) => WireSubject::Job(key.into()),
        Subject::Route { service, name } => {
            WireSubject::Route(NamedRoute { service: Some(service.into()), name: name.clone() })
        }
        Subject::Volume(key) => WireSubject::Volume(key.into()),
        Subject::Receiver(key) => WireSubject::Receiver(key.into()),
        Subject::Token(name) => WireSubject::Token(name.to_string()),
    })
}

fn subject_from_wire(wire: Option<WireSubject>) -> Result<Subject, DecodeError> {
    Ok(match wire {
        None => Subject::Cluster,
        Some(WireSubject::Server(name)) => Subject::Server(name),
        Some(WireSubject::Node(name)) => Subject::Node(field::parsed(&name, "node")?),
        Some(WireSubject::Proxy(node)) if node.is_empty() => Subject::Proxy(None),
        Some(WireSubject::Proxy(node)) => Subject::Proxy(Some(field::parsed(&node, "proxy")?)),
        Some(WireSubject::Service(key)) => Subject::Service(field::required(Some(key), "service")?),
        Some(WireSubject::Job(key)) => Subject::Job(field::required(Some(key), "job")?),
        Some(WireSubject::Route(NamedRoute { service, name })) => {
            Subject::Route { service: field::required(service, "route")?, name }
        }
        Some(WireSubject::Volume(key)) => Subject::Volume(field::required(Some(key), "volume")?),
        Some(WireSubject::Receiver(key)) => Subject::Receiver(field::required(Some(key), "receiver")?),
        Some(WireSubject::Token(name)) => Subject::Token(field::parsed(&name, "token")?),
    })
}
