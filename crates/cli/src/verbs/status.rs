//! `wharf status`: prints the problems that the leader has found, and tells scripts about them by its exit code.

use std::time::Duration;

use client::{
    Client, display,
    overview::{self, Overview},
    views,
};
use model::{Name, Problem, Severity};
use tokio::time::{Instant, sleep};

use crate::{
    args::Output,
    exit::{Code, Failure},
    output::{clock::Clock, eprint, notices, print, table::Table, tables::Width},
};

/// How long a leader gets to complete its list. Agents find a new one within that time.
const PATIENCE: Duration = Duration::from_secs(4);
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// The most affected services that a row names.
const MAX_AFFECTED: usize = 3;

pub async fn run(client: &mut Client, namespace: Option<&Name>, output: &Output) -> Result<Code, Failure> {
    let found = completed(client, namespace).await?;
    eprint(&notices::narrowed(&found.narrowed_to));
    if !found.is_complete && found.stale.is_none() {
        eprint("the list may be incomplete: the leader has not heard from all hosts yet\n");
    }
    let width = if *output == Output::Wide { Width::Wide } else { Width::Normal };
    let views: Vec<_> = found.problems.iter().map(views::problem).collect();
    print(&output.render(&views, || text(&found.problems, &Clock::at(found.now), width))?)?;
    Ok(match found.problems.iter().map(|problem| problem.severity).max() {
        None => Code::Done,
        Some(Severity::Warning) => Code::Warnings,
        Some(Severity::Critical) => Code::CriticalProblems,
    })
}

async fn completed(client: &mut Client, namespace: Option<&Name>) -> Result<Overview, Failure> {
    let deadline = Instant::now() + PATIENCE;
    loop {
        let found = overview::problems(client, namespace).await?;
        if found.is_complete || found.stale.is_some() || Instant::now() >= deadline {
            return Ok(found);
        }
        sleep(RETRY_PAUSE).await;
    }
}

pub fn text(problems: &[Problem], clock: &Clock, width: Width) -> String {
    if problems.is_empty() {
        return "nothing needs attention\n".to_owned();
    }
    let headings =
        width.columns(&["KIND", "NAMESPACE", "NAME", "PROBLEM", "COMMAND"], &["SEVERITY", "TYPE", "AGE"]);
    let row = |problem: &Problem| {
        let Problem { subject, reason, command, .. } = problem;
        let (namespace, reason) =
            (display::or_dash(subject.namespace()), format!("{reason}{}", affected(problem)));
        let normal = vec![subject.noun().to_owned(), namespace, subject.name(), reason, command.clone()];
        width.cells(normal, || {
            let age = display::or_dash(problem.since.map(|since| clock.age(since)));
            vec![problem.severity.as_str().to_owned(), problem.kind.as_str().to_owned(), age]
        })
    };
    Table::new(&headings, problems.iter().map(row).collect()).to_string()
}

/// Continues a reason: `; affects web, shop/api`.
fn affected(problem: &Problem) -> String {
    let named: Vec<String> = problem.affected.iter().take(MAX_AFFECTED).map(ToString::to_string).collect();
    match problem.affected.len() - named.len() {
        _ if named.is_empty() => String::new(),
        0 => format!("; affects {}", named.join(", ")),
        more => format!("; affects {} and {more} more", named.join(", ")),
    }
}
