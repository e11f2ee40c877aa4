//! The view of a problem.

use serde::Serialize;

use super::{Metadata, Time};

#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Problem {
    /// The kind of the object that has the problem: `service`, `node`.
    pub kind: &'static str,
    pub metadata: Metadata,
    /// The effect on visitors and the reason, in words.
    pub problem: String,
    /// The kind of the problem: `crash-loop`.
    pub r#type: &'static str,
    pub severity: &'static str,
    pub id: String,
    pub since: Option<Time>,
    pub command: String,
    /// The last line of a failing health check.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub check_output: Option<String>,
    /// The services and jobs that suffer from the problem.
    pub affected: Vec<Metadata>,
}

pub fn problem(found: &model::Problem) -> Problem {
    let name = found.subject.name();
    Problem {
        kind: found.subject.noun(),
        metadata: match found.subject.namespace() {
            Some(namespace) => Metadata::new(&name, namespace),
            None => Metadata::without_namespace(&name),
        },
        problem: found.summary(),
        r#type: found.kind.as_str(),
        severity: found.severity.as_str(),
        id: found.id(),
        since: found.since.map(Time),
        command: found.command.clone(),
        check_output: found.check_output.clone(),
        affected: found.affected.iter().map(|key| Metadata::new(&key.name, &key.namespace)).collect(),
    }
}
