//! The Git commit of a project: revisions record it, so that a stale checkout is noticed before it reverts a site.

use std::{path::Path, process::Command};

use compose::Translation;

use super::Deployed;
use crate::{
    args::Consent,
    exit::Failure,
    verbs::confirm::{confirm_danger, is_asked},
};

fn git(folder: &Path, arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").current_dir(folder).args(arguments).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// Returns the abbreviated commit of a folder, with `-dirty` if it has changes.
pub(super) fn current(folder: &Path) -> Option<String> {
    git(folder, &["describe", "--always", "--dirty", "--exclude=*"])
}

pub(super) fn confirm_if_older(
    project: &Translation,
    deployed: &Deployed,
    consent: Consent,
) -> Result<(), Failure> {
    let danger =
        is_asked(consent).then(|| staleness(&project.directory, running(project, deployed)?)).flatten();
    danger.map_or(Ok(()), |danger| confirm_danger(consent, &danger))
}

/// Returns the commit of the latest deploy among the running revisions.
fn running<'a>(project: &Translation, deployed: &'a Deployed) -> Option<&'a str> {
    let services = project.services().filter_map(|service| deployed.view(&service.key));
    // A restart or a new secret makes a revision without a commit.
    let revisions = services.flat_map(|found| {
        found.revisions.iter().filter(|revision| revision.number <= found.service.revision)
    });
    let deploys = revisions.flat_map(|revision| &revision.deploys);
    let (_, commit) = deploys.filter_map(|deploy| Some((deploy.at, deploy.author.commit.as_ref()?))).max()?;
    // Other users have written this text, and it becomes an argument of git.
    Some(commit.trim_end_matches("-dirty")).filter(|hash| hash.chars().all(|c| c.is_ascii_hexdigit()))
}

fn staleness(folder: &Path, running: &str) -> Option<String> {
    let time = |commit| {
        git(folder, &["log", "-1", "--no-show-signature", "--format=%ct", commit, "--"])?.parse::<i64>().ok()
    };
    let precedes = |one, other| git(folder, &["merge-base", "--is-ancestor", one, other]).is_some();
    let own = time("HEAD")?;
    let relation = match time(running) {
        None => "does not know. It may be out of date; see `git fetch`",
        Some(_) if precedes(running, "HEAD") => return None,
        Some(theirs) if precedes("HEAD", running) || own < theirs => "would replace with an older one",
        Some(_) => return None,
    };
    Some(format!("The project runs the commit {running}, which this checkout {relation}."))
}
