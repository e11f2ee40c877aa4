//! References between the services and jobs that are applied together: `dependsOn` and `placement.with`.
//!
//! Names that no document declares are left to the servers, which know the rest of the cluster.

use std::collections::BTreeMap;

use model::{Name, ServiceDeclaration, ServiceKey, Trigger};

use super::Parsed;
use crate::errors::{Errors, Problem};
use crate::path::Path;
use crate::tree::{Node, Span};

/// A field that names other services or jobs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Relation {
    DependsOn,
    With,
}

impl Relation {
    const ALL: [Relation; 2] = [Relation::DependsOn, Relation::With];

    fn field(self) -> &'static str {
        match self {
            Relation::DependsOn => "dependsOn",
            Relation::With => "placement.with",
        }
    }

    fn names(self, service: &ServiceDeclaration) -> &[Name] {
        match self {
            Relation::DependsOn => &service.spec.depends_on,
            Relation::With => &service.spec.placement.with,
        }
    }
}

/// One item of such a field.
pub(super) struct Reference {
    relation: Relation,
    to: ServiceKey,
    at: Span,
}

/// Returns the references of a valid document.
pub(super) fn of(tree: &Node, service: &ServiceDeclaration) -> Vec<Reference> {
    let mut references = Vec::new();
    for relation in Relation::ALL {
        let list = Path::of(&format!("spec.{}", relation.field()));
        references.extend(relation.names(service).iter().enumerate().map(|(i, name)| Reference {
            relation,
            to: ServiceKey { namespace: service.key.namespace.clone(), name: name.clone() },
            at: tree.nearest(&list.at(i)).place(),
        }));
    }
    references
}

/// A reference with the indexes of both documents.
#[derive(Clone, Copy)]
struct Edge<'a> {
    from: usize,
    to: usize,
    reference: &'a Reference,
}

/// Returns a problem for each cycle, and for each reference to a job that can never satisfy it.
pub(super) fn check(all: &[Parsed<'_>]) -> Vec<Problem> {
    let services =
        all.iter().enumerate().filter_map(|(i, parsed)| Some((&parsed.declaration.as_service()?.key, i)));
    let indexes: BTreeMap<&ServiceKey, usize> = services.collect();
    let mut problems = Vec::new();
    for relation in Relation::ALL {
        let edges_of = |from: usize| {
            let references = all[from].references.iter().filter(|reference| reference.relation == relation);
            references
                .filter_map(|reference| Some(Edge { from, to: *indexes.get(&reference.to)?, reference }))
                .collect()
        };
        let edges: Vec<Vec<Edge<'_>>> = (0..all.len()).map(edges_of).collect();
        // Each problem contains copies of its lines, which would be expensive for thousands of them.
        problems
            .extend(edges.iter().flatten().filter_map(|edge| unsuitable_job(all, edge)).take(Errors::SHOWN));
        problems.extend(cycles(&edges).iter().filter_map(|cycle| cycle_problem(all, cycle)));
    }
    problems
}

fn unsuitable_job(all: &[Parsed<'_>], edge: &Edge<'_>) -> Option<Problem> {
    let Reference { relation, to, .. } = edge.reference;
    let job = all[edge.to].declaration.as_service()?.spec.mode.as_job()?;
    let (message, help) = match (relation, &job.trigger) {
        (Relation::DependsOn, Trigger::Change) => return None,
        (Relation::DependsOn, Trigger::Schedule(_) | Trigger::Request | Trigger::Attach) => (
            format!("`dependsOn` names the job `{to}`, which does not run when it is applied"),
            "remove it here, or remove `schedule` or `trigger` from the job, so that it runs for each change",
        ),
        (Relation::With, _) => (
            format!("`placement.with` names the job `{to}`, which has no permanent replicas"),
            "name a service, or give both the same `placement.nodes`",
        ),
    };
    let related = Some((all[edge.to].source.clone(), "the job is declared here".to_owned()));
    Some(Problem { related, ..problem(all, edge, message, help) })
}

/// Searches depth-first, and returns at most [`Errors::SHOWN`] cycles. `edges` has those of each document.
///
/// It does not recurse, because a chain can be as long as the number of documents.
fn cycles<'a>(edges: &[Vec<Edge<'a>>]) -> Vec<Vec<Edge<'a>>> {
    let mut found = Vec::new();
    let mut unvisited: Vec<_> = edges.iter().map(|edges| edges.iter()).collect();
    // For each document on the path, the index in `path` of the edge that leaves it.
    let mut depths: Vec<Option<usize>> = vec![None; edges.len()];
    for start in 0..edges.len() {
        let mut path: Vec<Edge<'a>> = Vec::new();
        while found.len() < Errors::SHOWN {
            let current = path.last().map_or(start, |edge| edge.to);
            depths[current] = Some(path.len());
            let Some(edge) = unvisited[current].next() else {
                depths[current] = None;
                if path.pop().is_none() {
                    break;
                }
                continue;
            };
            match depths[edge.to] {
                Some(depth) => found.push(path[depth..].iter().chain([edge]).copied().collect()),
                None => path.push(*edge),
            }
        }
    }
    found
}

/// Limit of the names of a cycle in its message.
const SHOWN_NAMES: usize = 8;

fn cycle_problem(all: &[Parsed<'_>], cycle: &[Edge<'_>]) -> Option<Problem> {
    let (first, last) = (cycle.first()?, cycle.last()?);
    let start = last.reference.to.name.as_str();
    let mut names: Vec<&str> = cycle.iter().map(|edge| edge.reference.to.name.as_str()).collect();
    if names.len() > SHOWN_NAMES {
        names.splice(SHOWN_NAMES / 2..names.len() - SHOWN_NAMES / 2, ["…"]);
    }
    let relation = last.reference.relation;
    let message = format!("`{}` forms a cycle: {start} -> {}", relation.field(), names.join(" -> "));
    let help = match relation {
        Relation::DependsOn => "none of them could start first: remove one of the dependencies",
        Relation::With => {
            "none of them could be placed first: remove one of the rules, and that service leads the others"
        }
    };
    let begin = || (all[first.from].lines.place(first.reference.at), "the cycle begins here".to_owned());
    Some(Problem { related: (cycle.len() > 1).then(begin), ..problem(all, last, message, help) })
}

fn problem(all: &[Parsed<'_>], edge: &Edge<'_>, message: String, help: &str) -> Problem {
    let at = all[edge.from].lines.place(edge.reference.at);
    let source_name = at.source_name.clone();
    Problem { message, at: Some(at), related: None, help: Some(help.to_owned()), source_name }
}
