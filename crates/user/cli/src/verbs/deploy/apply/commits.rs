//! The Git commit of a deploy. Releases record it, so that an older checkout is noticed before it reverts a site.

use std::{
    path::{Path, PathBuf},
    process::Command,
};

use client::{
    Client,
    query::{self, StatusQuery},
    status::ClusterStatus,
};
use deploy_planner::commits::{Order, Relation, order};
use model::{Commit, ReleaseState, ServiceKey, Timestamp};

use super::Ownership;
use crate::{
    exit::{Code, Failure},
    manifests::Input,
    output::warn_of,
    verbs::confirm::{confirm_danger, is_asked},
};

/// The checkout from which services are deployed.
pub(super) struct Head {
    pub commit: Commit,
    folder: PathBuf,
    services: Vec<ServiceKey>,
    refuses_older: bool,
}

fn git(folder: &Path, arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").current_dir(folder).args(arguments).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// Returns the abbreviated commit of a folder, with `-dirty` if it has changes.
pub(super) fn current(folder: &Path) -> Option<String> {
    git(folder, &["describe", "--always", "--dirty", "--exclude=*"])
}

fn time_of(folder: &Path, commit: &str) -> Option<Timestamp> {
    let seconds = git(folder, &["log", "-1", "--no-show-signature", "--format=%ct", commit, "--"])?;
    Some(Timestamp(seconds.parse::<u64>().ok()?.saturating_mul(1_000)))
}

fn subject(folder: &Path) -> String {
    git(folder, &["log", "-1", "--no-show-signature", "--format=%s", "HEAD", "--"]).unwrap_or_default()
}

impl Head {
    /// Returns `None` outside of a repository.
    pub(super) fn of(input: &Input, ownership: &Ownership) -> Result<Option<Head>, Failure> {
        let (folder, refuses_older) = (input.folder.clone(), ownership.refuses_older);
        let services = input.manifests.services().map(|service| service.key.clone()).collect();
        match current(&folder)
            .and_then(|id| Some(Commit { id, at: time_of(&folder, "HEAD")?, subject: subject(&folder) }))
        {
            None if refuses_older => {
                let message = format!(
                    "--refuse-older needs the Git commit of {}; nothing was changed",
                    folder.display()
                );
                Err(Failure::new(message).help("`git log -1` in that folder says why it is unknown"))
            }
            commit => Ok(commit.map(|commit| Head { commit, folder, services, refuses_older })),
        }
    }

    /// Refuses or asks before the builds, which take minutes and move tags.
    pub(super) async fn check_early(&self, client: &mut Client, input: &Input) -> Result<(), Failure> {
        let asks = is_asked(input.consent) && !input.projects.is_empty();
        if !asks && !self.refuses_older {
            return Ok(());
        }
        let (running, danger) = match self.compare(&self.deployed(client).await?)?.filter(|_| asks) {
            Some((running, Order::Older)) => (running, "would replace with an older one"),
            Some((running, Order::Unrelated | Order::Undecided)) => {
                (running, "does not know. It may be out of date; see `git fetch`")
            }
            Some((_, Order::Newer)) | None => return Ok(()),
        };
        confirm_danger(
            input.consent,
            &format!("The project runs the commit {running}, which this checkout {danger}."),
        )
    }

    /// Refuses or warns at the moment of the apply. With `--refuse-older`, returns the highest number that a release can have had.
    pub(super) async fn check(&self, client: &mut Client) -> Result<Option<u64>, Failure> {
        let deployed = self.deployed(client).await?;
        if let Some((running, Order::Older)) = self.compare(&deployed)? {
            let own = &self.commit.id;
            warn_of(&[format!("the older commit {own} replaces {running}; --refuse-older prevents that")]);
        }
        Ok(self.refuses_older.then_some(deployed.version))
    }

    async fn deployed(&self, client: &mut Client) -> Result<ClusterStatus, client::Error> {
        query::status(client, StatusQuery { releases_from: Some(0), ..StatusQuery::named(&self.services) })
            .await
    }

    /// Returns the running commit, and the order of the own one.
    fn compare(&self, deployed: &ClusterStatus) -> Result<Option<(String, Order)>, Failure> {
        let Some((running, stated)) = running(deployed) else { return Ok(None) };
        let git = |arguments: &[&str]| git(&self.folder, arguments);
        let precedes = |one, other| git(&["merge-base", "--is-ancestor", one, other]).is_some();
        let known = time_of(&self.folder, running);
        let relation = match known {
            Some(_) if precedes(running, "HEAD") => Relation::Ancestor,
            Some(_) if precedes("HEAD", running) => Relation::Descendant,
            Some(_) => Relation::Beside,
            None if git(&["rev-parse", "--is-shallow-repository"]).as_deref() == Some("false") => {
                Relation::Missing
            }
            // The commit still names its parents.
            None if git(&["cat-file", "commit", "HEAD"])
                .is_some_and(|text| text.contains(&format!("\nparent {running}"))) =>
            {
                Relation::Ancestor
            }
            None => Relation::BeyondClone,
        };
        // A commit from a machine whose clock is ahead would make those from other machines look older.
        let now = Timestamp(jiff::Timestamp::now().as_millisecond().unsigned_abs());
        let comparable = known.or(stated).filter(|at| *at <= now || self.commit.at > now);
        match order(relation, self.commit.at, comparable) {
            Order::Older if self.refuses_older => {
                let message =
                    format!("not deployed: commit {} is older than {running}, which runs", self.commit.id);
                Err(Failure::new(message)
                    .help("to go back, revert it or omit --refuse-older")
                    .code(Code::Superseded))
            }
            Order::Undecided if self.refuses_older => Err(Failure::new(format!(
                "not deployed: commit {} has the same time as {running}, which runs, and this clone lacks their history",
                self.commit.id
            ))
            .help("run `git fetch --unshallow` first")),
            order => Ok(Some((running.to_owned(), order))),
        }
    }
}

/// Returns the commit of the latest deploy, with its time if that is stored.
fn running(deployed: &ClusterStatus) -> Option<(&str, Option<Timestamp>)> {
    deployed.services.first()?;
    // Older clients store no release. A restart or a new secret makes a revision without a commit.
    let revisions = deployed.services.iter().flat_map(|found| {
        found.revisions.iter().filter(|revision| revision.number <= found.service.revision)
    });
    let is_absorbed = |number: &u64| deployed.releases.iter().any(|later| later.absorbed.contains(number));
    let last = deployed.releases.iter().rfind(|release| match release.state {
        ReleaseState::Superseded => release.options.commit.is_some() && !is_absorbed(&release.number),
        _ => release.deployed_commit().is_some(),
    });
    let last_change = last.and(deployed.releases.iter().map(|release| release.since).max());
    let deploys =
        revisions.flat_map(|revision| &revision.deploys).filter(|deploy| Some(deploy.at) > last_change);
    let of_revisions = deploys.filter_map(|model::Deploy { author, at }| {
        let of_job = author.job.as_ref().filter(|_| last_change.is_none()).map(|job| &job.commit);
        Some((at, author.commit.as_ref().or(of_job)?))
    });
    let of_release = last.and_then(|release| release.options.commit.as_ref());
    let (id, at) =
        of_revisions.max().map(|(_, id)| (id, None)).or(of_release.map(|it| (&it.id, Some(it.at))))?;
    // Other users have written this text, and it becomes an argument of git.
    let hash = id.trim_end_matches("-dirty");
    (!hash.is_empty() && hash.chars().all(|c| c.is_ascii_hexdigit())).then_some((hash, at))
}
