//! The changes of a service by an apply, compared with what runs.
//!
//! That is not the last declared spec after a rollback, and it can be several revisions during a rollout.

use client::status::decoded;
use manifest::{Change, Declared, Style};
use model::{Revision, RevisionNumber, Service, ServiceDeclaration, ServiceSpec};
use owo_colors::OwoColorize;
use proto::v1;

use crate::exit::Failure;

/// The changes for the replicas of one revision.
pub(super) struct Comparison {
    /// `None` unless replicas of several revisions run.
    revision: Option<RevisionNumber>,
    pub(super) changes: Vec<Change>,
}

/// Returns a comparison for each running revision that differs. There is no manifest if only configs or secrets change.
pub(super) fn compare(
    manifest: Option<&ServiceDeclaration>,
    result: &v1::ApplyResult,
) -> Result<Vec<Comparison>, Failure> {
    let previous = decoded(result.previous.clone().map(Service::try_from).transpose())?;
    let resolved = decoded(result.resolved.clone().map(ServiceSpec::try_from).transpose())?;
    let running: Vec<Revision> = decoded(result.running.iter().cloned().map(Revision::try_from).collect())?;
    let old = previous.as_ref().map(Declared::from);
    let Some(new) = manifest.map(Declared::from).or(old) else { return Ok(Vec::new()) };
    let new = Declared { spec: resolved.as_ref().unwrap_or(new.spec), ..new };
    let mut comparisons = match old.filter(|_| !running.is_empty()) {
        None => vec![Comparison { revision: None, changes: manifest::diff(old, new) }],
        Some(old) => {
            let with = |runs: &Revision| {
                let spec = old.spec.with_template((*runs.template).clone());
                let changes = manifest::diff(Some(Declared { spec: &spec, ..old }), new);
                Comparison { revision: (running.len() > 1).then_some(runs.number), changes }
            };
            running.iter().map(with).collect()
        }
    };
    comparisons.retain(|comparison| !comparison.changes.is_empty());
    Ok(comparisons)
}

/// Returns indented lines with the changes, and a note if they have failed before.
pub(super) fn listed(comparisons: &[Comparison], result: &v1::ApplyResult) -> String {
    let mut text = String::new();
    for Comparison { revision, changes } in comparisons {
        text.extend(revision.map(|number| format!("  for the replicas of revision {number}:\n")));
        let indent = if revision.is_some() { "    " } else { "  " };
        text.extend(
            manifest::render_diff(changes, &Style::COLOURS).lines().map(|line| format!("{indent}{line}\n")),
        );
    }
    if let Some(reason) = &result.earlier_failure {
        let (note, revision, reason) = ("note:".yellow(), result.revision, client::text::one_line(reason));
        text.push_str(&format!(
            "  {note} revision {revision} has failed before, and will be retried: {reason}\n"
        ));
    }
    text
}
