//! The plan of `up`, `apply`, `diff` and `compose run`. Start at [`plan`].
//!
//! Invariant: a step that deletes services before the apply follows the questions, the builds, and a check of the release by the servers.

mod moves;
mod release;
mod up;

pub mod checkouts;
mod earlier_routes;
mod earlier_volumes;
pub mod file_owners;
pub mod folders;
pub mod local_data;
pub mod new_volumes;
pub mod running_mounts;
mod sharing;

use std::collections::{BTreeMap, BTreeSet};

use model::{ImagePolicy, RevisionNumber, ServiceKey, listing::first_few};

pub use self::release::Release;
use self::{local_data::Import, up::Treatments};
use crate::{
    Facts, Input, Messages, Move, Options, Purpose, Question, Refusal,
    builds::Wanted,
    order::Keys,
    services::{Dialect, Treatment},
};

#[derive(Debug)]
pub struct Plan<T> {
    pub messages: Messages,
    pub decision: Result<T, Refusal>,
}

#[derive(Debug)]
pub struct Decision {
    /// They precede all steps.
    pub questions: Vec<Question>,
    /// A step that fails is the last one.
    pub steps: Vec<Step>,
    pub release: Release,
}

#[derive(Debug)]
pub enum Step {
    /// Asks the servers whether they would accept the release, and repeats the check of the commit.
    Check,
    Import(Import),
    /// Builds and pushes the images of the release, as [`crate::builds`] decides.
    PushImages(Wanted),
    /// Deletes the users, and puts the data of the volumes into their folders.
    MoveData {
        moves: Vec<Move>,
        users: Keys,
    },
    /// Deletes services with their anonymous volumes.
    Renew(Keys),
    /// Applies the release, waits for it, and prunes.
    Apply,
    DeleteOrphans(Keys),
    /// Warns if Docker on this machine has other images with these names than the services.
    CompareImages(BTreeSet<String>),
    /// Starts the services that still have these revisions, because a new one has run already.
    Start {
        services: BTreeMap<ServiceKey, RevisionNumber>,
        awaited: Keys,
    },
}

impl<T> Plan<T> {
    pub(crate) fn of(decide: impl FnOnce(&mut Messages) -> Result<T, Refusal>) -> Plan<T> {
        let mut messages = Messages::default();
        Plan { decision: decide(&mut messages), messages }
    }
}

pub fn plan(input: &Input, facts: &Facts, options: &Options) -> Plan<Decision> {
    Plan::of(|messages| decide(input, facts, options, messages))
}

fn decide(
    input: &Input,
    facts: &Facts,
    options: &Options,
    messages: &mut Messages,
) -> Result<Decision, Refusal> {
    input.check_runnable()?;
    let mut questions = Vec::new();
    let moving = moves::plan(input, facts, messages, &mut questions)?;
    let moved = facts.moves.iter().map(|one| one.from.name.clone()).collect();
    let mut release = Release::new(input, facts.deployed.clone().without(&moved), options);
    let mut treatments = Treatments::default();
    if let Some(up) = options.up() {
        treatments = up::adapt(&mut release.declared, &release.before, up, messages)?;
        release.started_later = treatments.started();
        release.prune &= up.named.is_empty() && !up.treatment.no_recreate;
        if up.treatment.dialect == Dialect::Compose && !up.wait && !options.atomic {
            release.only_started = up::without_awaited_health(&release.declared);
        }
    }
    release.prune &= !matches!(options.purpose, Purpose::Run);
    let later = later_steps(input, &release, &treatments, options);
    if options.up().is_some_and(|up| up.treatment.no_recreate) && release.declared.keys().is_empty() {
        if later.iter().any(|step| matches!(step, Step::DeleteOrphans(_))) {
            questions.extend(check_commit(input, facts, options)?);
        }
        return Ok(Decision { questions, steps: later, release });
    }

    let renewed = treatments.with(&[Treatment::Renew]);
    if !renewed.is_empty() {
        let names = first_few(&renewed, usize::MAX);
        questions
            .push(Question::Danger(format!("This deletes the data of the anonymous volumes of {names}.")));
    }
    questions.extend(check_commit(input, facts, options)?);
    let imports = release.adapt((input, facts, options), messages)?;

    // After a refused deploy, the next `up` would start with an import that has become stale.
    let mut steps = after_check(imports.into_iter().map(Step::Import));
    steps.push(Step::PushImages(if options.build { Wanted::All } else { Wanted::Missing }));
    steps
        .extend(after_check(moving.into_iter().chain((!renewed.is_empty()).then_some(Step::Renew(renewed)))));
    steps.extend((!matches!(options.purpose, Purpose::Run)).then_some(Step::Apply));
    steps.extend(later);
    Ok(Decision { questions, steps, release })
}

/// Lets the servers check the release before these steps, if there are any.
fn after_check(steps: impl Iterator<Item = Step>) -> Vec<Step> {
    let mut steps = steps.peekable();
    steps.peek().map(|_| Step::Check).into_iter().chain(steps).collect()
}

/// Returns the steps that follow the apply.
fn later_steps(input: &Input, release: &Release, treatments: &Treatments, options: &Options) -> Vec<Step> {
    let mut steps = Vec::new();
    let orphans = input.projects.iter().flat_map(|project| release.before.orphans(project));
    let orphans = Keys::from_iter(orphans.map(|orphan| orphan.key.clone()));
    if options.prune && !release.prune && !orphans.is_empty() {
        steps.push(Step::DeleteOrphans(orphans));
    }
    let Some(up) = options.up() else { return steps };
    if up.treatment.dialect == Dialect::Compose && options.pull != Some(ImagePolicy::Always) {
        steps.push(Step::CompareImages(&release.declared.images() - &input.buildable));
    }
    steps.extend(treatments.start(&release.before, up));
    steps
}

fn check_commit(input: &Input, facts: &Facts, options: &Options) -> Result<Option<Question>, Refusal> {
    match (&facts.commit, &facts.running_commit) {
        (None, _) if options.refuse_older => {
            let folder = input.folder.display();
            Err(Refusal::new(format!("--refuse-older needs the Git commit of {folder}; nothing was changed"))
                .help("`git log -1` in that folder says why it is unknown"))
        }
        (Some(own), Some(running)) => {
            let is_asked = |question: &Question| {
                matches!(question, Question::Consent { .. }) || !input.projects.is_empty()
            };
            Ok(running.question(own, options.refuse_older)?.filter(is_asked))
        }
        (None, _) | (Some(_), None) => Ok(None),
    }
}
