//! Decides whether a condition limits a rule to the repositories of one owner.
//!
//! Everybody can create a repository with any branch, environment or workflow name, and choose the audience of its
//! tokens. Only the claims below are out of a stranger's control. These are deliberately missing:
//! - `job_workflow_ref`: any repository can call a public reusable workflow.
//! - `job_project_path` and its relatives: they name the parent project in pipelines for merge requests from forks.
//! - `actor`, `user_login` and their ids: a user can be lured into starting a job in a foreign repository.

use crate::GITLAB;

/// Claims that are an id, or a name without parts.
const WHOLE: [&str; 7] = [
    "repository_id",
    "repository_owner",
    "repository_owner_id",
    "enterprise",
    "enterprise_id",
    "project_id",
    "namespace_id",
];
/// Claims that begin with the owner and a slash. `repo` only occurs within `sub`.
const PATHS: [&str; 5] = ["repository", "workflow_ref", "project_path", "namespace_path", "repo"];

/// Whether each value that matches one of the patterns belongs to an owner that the pattern names.
pub(crate) fn fixes_owner(issuer: &str, claim: &str, patterns: &[String]) -> bool {
    patterns.iter().all(|pattern| match claim {
        "sub" => subject_fixes_owner(issuer, pattern),
        _ => value_fixes_owner(claim, pattern),
    })
}

/// Whether a pattern for a name or an id looks like a URL or a list, which no such claim is. A ref follows the `@`.
pub(crate) fn is_no_name(claim: &str, pattern: &str) -> bool {
    let name = pattern.split_once('@').map_or(pattern, |(name, _)| name);
    (WHOLE.contains(&claim) || PATHS.contains(&claim)) && name.contains([':', ',', '='])
}

fn value_fixes_owner(claim: &str, pattern: &str) -> bool {
    match pattern.split_once('*') {
        None => WHOLE.contains(&claim) || PATHS.contains(&claim),
        // GitHub's immutable subjects have `OWNER@ID/`, and no name contains an `@`.
        Some((fixed, _)) => PATHS.contains(&claim) && fixed.find(['/', '@']).is_some_and(|end| end > 0),
    }
}

/// Subjects of both providers have the form `claim:value:claim:value`. Owners of repositories choose which claims they
/// contain, so even a whole subject such as `environment:prod` can be imitated there. That includes GitHub Enterprise,
/// whose issuers are `https://token.actions.NAME.ghe.com` and `https://HOST/_services/token`.
fn subject_fixes_owner(issuer: &str, pattern: &str) -> bool {
    let mut parts = pattern.split(':');
    let is_github = issuer.starts_with("https://token.actions.") || issuer.ends_with("/_services/token");
    matches!((parts.next(), parts.next()), (Some(claim), Some(value)) if value_fixes_owner(claim, value))
        || !(is_github || issuer == GITLAB || pattern.contains('*'))
}
