//! The promises to a team that deploys (`plan::team`).
//!
//! These checks know only the requests of users, the answers that clients get, and the objects that the read commands
//! show. They call no deciding code, so they cannot share a mistake with it. Each program knows its commit from a variable.
//!
//! `visitors` has the promises about routes, and `verdicts` those about results and databases. This file has those about
//! failed releases, undos and lost hosts.

mod verdicts;
mod visitors;

use std::collections::{BTreeMap, BTreeSet};

use model::{
    Desired, EnvValue, Millis, Release, ReleaseState, ReplicaTemplate, RevisionNumber, RolloutPhase, Service,
    ServiceKey, Timestamp,
};
use store::{Command, State, Step};

use super::releases::COMMIT;
use crate::{
    Exemption,
    behaviour::Behaviour,
    host::Process,
    plan::{UserRequest, team},
    world::World,
};

/// The time in which plans from before a failure still reach the log.
const IN_FLIGHT: Millis = Millis(1_000);
/// The time in which a host counts as lost, and its replicas start elsewhere.
const REPLACEMENT: Millis = Millis::from_secs(45);

#[derive(Debug, Default)]
pub(crate) struct Promises {
    /// Whether any release has succeeded.
    pub(crate) has_succeeded: bool,
    visitors: visitors::Visitors,
    verdicts: verdicts::Verdicts,
    /// The atomic releases with a failed rollout, by their numbers, with the time of the first failure.
    failed: BTreeMap<u64, Timestamp>,
    /// The commits whose latest release was taken back.
    taken_back: BTreeSet<String>,
    /// The services that `rollout undo` of the service itself has returned to an earlier secret.
    with_earlier_secret: BTreeSet<ServiceKey>,
    loss: Option<Loss>,
}

/// The loss of a host.
#[derive(Debug)]
struct Loss {
    /// The number of working replicas of each service until then.
    working: BTreeMap<ServiceKey, usize>,
    /// The term of the present leader.
    term: Option<u64>,
    /// The time from which that leader could notice the loss.
    since: Timestamp,
}

fn secret(state: &State) -> Option<model::ContentId> {
    state.value_sets().get(&team::secret()).map(|set| set.content)
}

fn used_secret(state: &State, service: &Service) -> Option<model::ContentId> {
    state.revision(&service.key, service.revision)?.template.value_refs().next()?.content
}

fn variable<'a>(template: &'a ReplicaTemplate, name: &str) -> &'a str {
    match template.main.env.get(name) {
        Some(EnvValue::Text(text)) => text,
        Some(EnvValue::Template(_)) | None => "",
    }
}

fn commit_of<'a>(state: &'a State, service: &ServiceKey, revision: RevisionNumber) -> &'a str {
    state.revision(service, revision).map_or("", |revision| variable(&revision.template, COMMIT))
}

fn stated_commit(release: &Release) -> Option<String> {
    Some(release.options.commit.as_ref()?.id.clone())
}

impl World {
    pub(super) fn check_promises(&mut self) {
        if !self.plan.is_of_team {
            return;
        }
        let term = self.leading().map(|leader| self.logs.tip(leader).term);
        let Some(loss) = &mut self.promises.loss else {
            self.check_verdicts();
            return self.check_visitors();
        };
        if std::mem::replace(&mut loss.term, term) != term || term.is_none() {
            loss.since = self.cx.now;
        }
        if self.cx.now >= loss.since + REPLACEMENT {
            let before = loss.working.clone();
            // A later rollout may stop a single worker before its successor starts.
            loss.working.retain(|key, had| *had > 1 || key.name.as_str() != "worker");
            self.check_working_again(&before);
        }
    }

    fn check_working_again(&mut self, before: &BTreeMap<ServiceKey, usize>) {
        let now = self.working_replicas();
        let state = self.logs.state_at(self.agreement.newest());
        let wanted = |key| Some(state?.service(key)?.wanted() as usize);
        let lacks = |key, had: usize| now.get(key) < Some(&had.min(wanted(key).unwrap_or(had)));
        if let Some((key, had)) = before.iter().find(|(key, had)| lacks(*key, **had)) {
            let detail = format!("{key} had {had} working replicas, and has {:?}", now.get(key));
            self.cx.violate("a lost host's replicas are replaced", detail);
        }
    }

    pub(crate) fn note_lost_host(&mut self) {
        self.promises.loss = Some(Loss { working: self.working_replicas(), term: None, since: self.cx.now });
    }

    fn working_replicas(&self) -> BTreeMap<ServiceKey, usize> {
        let programs = self.nodes.iter().flat_map(|node| node.host.running()).map(|(_, program)| program);
        let programs = programs.filter(|it| Behaviour::of(&it.template.main) != Behaviour::CrashingLate);
        let slots = BTreeSet::from_iter(programs.filter(|it| self.works(it)).map(|it| it.slot.clone()));
        let mut counts = BTreeMap::new();
        slots.into_iter().for_each(|(service, _)| *counts.entry(service).or_default() += 1);
        counts
    }

    fn works(&self, program: &Process) -> bool {
        program.runs() && !program.is_ending && program.lifecycle.is_ready(self.cx.calm, self.cx.now)
    }

    /// Notes what the read commands show after a committed entry.
    pub(super) fn follow_history(&mut self, state: &State) {
        if !self.plan.is_of_team {
            return;
        }
        self.check_successes(state);
        let has_failed = |service: &Service| match service.rollout.phase {
            RolloutPhase::Progressing | RolloutPhase::Completed { .. } => false,
            RolloutPhase::RollingBack { .. }
            | RolloutPhase::RolledBack { .. }
            | RolloutPhase::Paused { .. } => true,
        };
        let undo = state.history().last().filter(|entry| entry.by_hand.as_deref() == Some("undo"));
        for part in undo.iter().flat_map(|entry| &entry.services) {
            let undone = state.service(&part.key).filter(|it| it.revision == part.revision);
            if undone.is_some_and(|service| used_secret(state, service) != secret(state)) {
                self.promises.with_earlier_secret.insert(part.key.clone());
            }
        }
        for release in state.releases() {
            let Some(commit) = stated_commit(release) else { continue };
            self.promises.has_succeeded |= release.state == ReleaseState::Succeeded;
            let mut own = state.services().filter(|it| commit_of(state, &it.key, it.rollout.to) == commit);
            let has_failure =
                release.state == ReleaseState::Running && own.any(|service| has_failed(service));
            if has_failure && !self.cx.exempts(Exemption::NoSuccessYet, !self.promises.has_succeeded) {
                self.promises.failed.entry(release.number).or_insert(self.cx.now);
            }
            match release.state {
                ReleaseState::TakenBack | ReleaseState::Undone => self.promises.taken_back.insert(commit),
                _ => self.promises.taken_back.remove(&commit),
            };
        }
    }

    /// Checks a command when it is logged for the first time.
    pub(super) fn check_replacements(&mut self, before: &State, command: &Command) {
        let Command::Progress { service: key, steps, .. } = command else { return };
        let Some(service) = before.service(key) else { return };
        let commit = commit_of(before, key, service.revision);
        let mut own = before.releases().filter(|it| stated_commit(it).is_some_and(|it| it == commit));
        let Some(release) = own.next_back() else { return };
        let is_decided =
            self.promises.failed.get(&release.number).is_some_and(|at| *at + IN_FLIGHT < self.cx.now);
        if !is_decided || steps.iter().any(|step| matches!(step, Step::RollBack { .. })) {
            return;
        }
        for step in steps {
            let Step::Stop { id, .. } = step else { continue };
            let Some(old) = before.replica(*id).filter(|it| it.desired == Desired::Running) else { continue };
            let is_working = self.nodes.iter().filter_map(|it| it.host.main_of(*id)).any(|it| self.works(it));
            // A later release may lead to the same commit, also on its way back.
            let has_successor =
                before.releases().any(|it| it.number > release.number && it.options.commit.is_some());
            if is_working
                && commit_of(before, key, old.revision) != commit
                && !self.cx.exempts(Exemption::StuckRelease, release.state == ReleaseState::Stuck)
                && !self.cx.exempts(Exemption::BesideLaterRelease, has_successor)
            {
                let detail = format!("{key}.{}@{} stops for {commit}", old.slot, old.revision);
                self.cx.violate("a failed release replaces no further replica", detail);
            }
        }
    }

    /// Checks an undo that has succeeded, by the states before its request and after its answer.
    pub(crate) fn check_undo(&mut self, request: &UserRequest, before: &State, after: &State) {
        if !self.plan.is_of_team || !matches!(request, UserRequest::Undo(_) | UserRequest::UndoRelease(_)) {
            return;
        }
        let is_later =
            |release: &Release| release.state == ReleaseState::Running && release.number > before.version().0;
        if self.cx.exempts(Exemption::BesideLaterRelease, after.open_releases().any(|it| is_later(it))) {
            return;
        }
        for (old, new) in before.services().filter_map(|old| Some((old, after.service(&old.key)?))) {
            let Some(target) = after.revision(&new.key, new.revision) else { continue };
            let commit = variable(&target.template, COMMIT);
            // The release may have replaced a rollout that had no result yet, and its undo continues that.
            let is_untried = target.status == model::RevisionStatus::Untried
                && matches!(request, UserRequest::UndoRelease(_));
            let is_bad = !Behaviour::of(&target.template.main).converges()
                && !self.cx.exempts(Exemption::UndoToUntried, is_untried);
            if commit != commit_of(before, &old.key, old.revision)
                && (is_bad || self.promises.taken_back.contains(commit))
            {
                self.cx.violate("an undo returns to what has worked", format!("{} gets {commit}", new.key));
            }
            if matches!(request, UserRequest::UndoRelease(_)) {
                self.check_only_release_is_undone((before, old), (after, new));
            }
        }
    }

    /// No release of the team changes the secret, or scales to four replicas.
    fn check_only_release_is_undone(
        &mut self,
        (before, old): (&State, &Service),
        (after, new): (&State, &Service),
    ) {
        let has_lost_secret = used_secret(before, old) == secret(before)
            && used_secret(after, new) != secret(before)
            && !self.cx.exempts(
                Exemption::SecretOfEarlierUndo,
                self.promises.with_earlier_secret.contains(&new.key),
            );
        let was_scaled = |service: &Service| service.spec.replicas == 4;
        let was_set_meanwhile = after.history().any(|entry| {
            entry.number > before.version().0
                && entry.by_hand.as_ref().is_some_and(|it| it.starts_with("secret set"))
        });
        let is_new = secret(after).is_some_and(|id| before.value_sets().content(id).is_none());
        let has_other_secret = secret(after) != secret(before) || has_lost_secret;
        if has_other_secret && !self.cx.exempts(Exemption::SecretSetBesideUndo, was_set_meanwhile && is_new)
            || was_scaled(old) && !was_scaled(new)
        {
            let detail =
                format!("{}: secret {:?}, {} replicas", new.key, used_secret(after, new), new.spec.replicas);
            self.cx.violate("the undo of a release changes only that release", detail);
        }
    }
}
