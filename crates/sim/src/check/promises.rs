//! The promises to a team that deploys (`plan::team`).
//!
//! These checks know only the requests of users, the answers that clients get, and the objects that the read commands
//! show. They call no deciding code, so they cannot share a mistake with it. Each program knows its commit from a variable.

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
    plan::{UserRequest, is_of_team, team},
    world::World,
};

/// The time in which plans from before a failure still reach the log.
const IN_FLIGHT: Millis = Millis(1_000);
/// The time in which a host counts as lost, and its replicas start elsewhere.
const REPLACEMENT: Millis = Millis::from_secs(45);

#[derive(Debug, Default)]
pub(crate) struct Promises {
    /// Whether any release has succeeded.
    has_succeeded: bool,
    /// The paths that have worked, with the node of the client.
    working: BTreeSet<(usize, &'static str)>,
    /// The releases with a failed rollout, by their numbers, with the time of the first failure.
    failed: BTreeMap<u64, Timestamp>,
    /// The commits whose latest release was taken back.
    taken_back: BTreeSet<String>,
    /// The services that `rollout undo` of the service itself has returned to an earlier secret.
    with_earlier_secret: BTreeSet<ServiceKey>,
    /// The time at which a host was lost, and the number of working replicas of each service until then.
    loss: Option<(Timestamp, BTreeMap<ServiceKey, usize>)>,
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
        if !is_of_team(self.plan.seed) {
            return;
        }
        match &self.promises.loss {
            None => self.check_paths(),
            Some((at, before)) if self.cx.now >= *at + REPLACEMENT => {
                let now = self.working_replicas();
                let state = self.logs.state_at(self.agreement.newest());
                let wanted = |key| Some(state?.service(key)?.wanted() as usize);
                let lacks = |key, had: usize| now.get(key) < Some(&had.min(wanted(key).unwrap_or(had)));
                if let Some((key, had)) = before.iter().find(|(key, had)| lacks(*key, **had)) {
                    let detail = format!("{key} had {had} working replicas, and has {:?}", now.get(key));
                    self.cx.violate("a lost host's replicas are replaced", detail);
                }
            }
            Some(_) => {}
        }
    }

    pub(crate) fn note_lost_host(&mut self) {
        self.promises.loss = Some((self.cx.now, self.working_replicas()));
    }

    fn working_replicas(&self) -> BTreeMap<ServiceKey, usize> {
        let programs = self.nodes.iter().flat_map(|node| node.host.running()).map(|(_, program)| program);
        let slots = BTreeSet::from_iter(programs.filter(|it| self.works(it)).map(|it| it.slot.clone()));
        let mut counts = BTreeMap::new();
        slots.into_iter().for_each(|(service, _)| *counts.entry(service).or_default() += 1);
        counts
    }

    fn works(&self, program: &Process) -> bool {
        program.runs() && !program.is_ending && program.lifecycle.is_ready(self.cx.calm, self.cx.now)
    }

    /// The promise begins with the first release that succeeds. The way back from an earlier one deletes the site.
    fn check_paths(&mut self) {
        if !self.promises.has_succeeded {
            return;
        }
        for node in 0..self.nodes.len() {
            for path in team::PATHS {
                match self.visit(node, path) {
                    Ok(()) => drop(self.promises.working.insert((node, path))),
                    Err(why) if self.promises.working.contains(&(node, path)) => {
                        self.cx
                            .violate("a deploy interrupts no path", format!("{path} on node {node}: {why}"));
                    }
                    Err(_) => {}
                }
            }
        }
    }

    /// Sends a request to each replica that the proxy of a node could choose.
    fn visit(&self, node: usize, path: &str) -> Result<(), String> {
        let host = &self.nodes[node].host;
        let services = host.directory.services().iter();
        let routes = services.flat_map(|(key, listed)| listed.routes.iter().map(move |it| (key, listed, it)));
        let matching = routes.filter(|(.., it)| path.starts_with(&it.route.path));
        let (key, listed, route) = matching.max_by_key(|(.., it)| it.route.path.len()).ok_or("no route")?;
        let port = host.in_force.iter().find(|port| Some(port.port) == listed.ports[0].publish);
        let addresses = Vec::from_iter(port.iter().flat_map(|port| &port.backends).map(|it| *it.ip()));
        let mut answers = 0;
        for other in &self.nodes {
            for record in
                other.ledger.records().filter(|it| route.ports.contains_key(&it.assignment.revision))
            {
                if !record.address.is_some_and(|address| addresses.contains(&address)) {
                    continue;
                }
                let program = other.host.main_of(record.id()).filter(|program| self.works(program));
                if !program
                    .is_some_and(|it| variable(&it.template, team::SERVES).split(' ').any(|it| it == path))
                {
                    return Err(format!("{key}@{} does not serve it", record.assignment.revision));
                }
                answers += 1;
            }
        }
        if answers == 0 { Err(format!("{key} has no replica")) } else { Ok(()) }
    }

    /// Notes what the read commands show after a committed entry.
    pub(super) fn follow_history(&mut self, state: &State) {
        let has_failed = |service: &Service| match service.rollout.phase {
            RolloutPhase::Progressing | RolloutPhase::Completed { .. } => false,
            RolloutPhase::RollingBack { .. }
            | RolloutPhase::RolledBack { .. }
            | RolloutPhase::Paused { .. } => true,
        };
        let undo = state.history().last().filter(|entry| entry.by_hand.as_deref() == Some("undo"));
        for part in undo.iter().filter(|_| is_of_team(self.plan.seed)).flat_map(|entry| &entry.services) {
            let undone = state.service(&part.key).filter(|it| it.revision == part.revision);
            if undone.is_some_and(|service| used_secret(state, service) != secret(state)) {
                self.promises.with_earlier_secret.insert(part.key.clone());
            }
        }
        for release in state.releases().filter(|_| is_of_team(self.plan.seed)) {
            let Some(commit) = stated_commit(release) else { continue };
            self.promises.has_succeeded |= release.state == ReleaseState::Succeeded;
            let mut own = state.services().filter(|it| commit_of(state, &it.key, it.rollout.to) == commit);
            if release.state == ReleaseState::Running && own.any(|service| has_failed(service)) {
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
        // A later release may lead to the same commit, also on its way back.
        let latest = before.releases().filter(|it| stated_commit(it).is_some()).max_by_key(|it| it.number);
        let failed_at = latest
            .filter(|it| stated_commit(it).is_some_and(|it| it == commit) && it.state != ReleaseState::Stuck)
            .and_then(|it| self.promises.failed.get(&it.number));
        let is_decided = failed_at.is_some_and(|at| *at + IN_FLIGHT < self.cx.now);
        if !is_decided || steps.iter().any(|step| matches!(step, Step::RollBack { .. })) {
            return;
        }
        for step in steps {
            let Step::Stop { id, .. } = step else { continue };
            let Some(old) = before.replica(*id).filter(|it| it.desired == Desired::Running) else { continue };
            let is_working = self.nodes.iter().filter_map(|it| it.host.main_of(*id)).any(|it| self.works(it));
            if is_working && commit_of(before, key, old.revision) != commit {
                let detail = format!("{key}.{}@{} stops for {commit}", old.slot, old.revision);
                self.cx.violate("a failed release replaces no further replica", detail);
            }
        }
    }

    /// Checks an undo that has succeeded, by the states before its request and after its answer.
    pub(crate) fn check_undo(&mut self, request: &UserRequest, before: &State, after: &State) {
        if !is_of_team(self.plan.seed)
            || !matches!(request, UserRequest::Undo(_) | UserRequest::UndoRelease(_))
        {
            return;
        }
        for (old, new) in before.services().filter_map(|old| Some((old, after.service(&old.key)?))) {
            let is_of_later_release = |release: &model::Release| {
                release.state == model::ReleaseState::Running && release.number > before.version().0
            };
            if after.open_releases().any(|release| is_of_later_release(release)) {
                continue;
            }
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
            && !self.promises.with_earlier_secret.contains(&new.key);
        let was_scaled = |service: &Service| service.spec.replicas == 4;
        let was_set_meanwhile = after.history().any(|entry| {
            entry.number > before.version().0
                && entry.by_hand.as_ref().is_some_and(|it| it.starts_with("secret set"))
        });
        let is_new = secret(after).is_some_and(|id| before.value_sets().content(id).is_none());
        let has_other_secret = secret(after) != secret(before) || has_lost_secret;
        if has_other_secret && !(was_set_meanwhile && is_new) || was_scaled(old) && !was_scaled(new) {
            let detail =
                format!("{}: secret {:?}, {} replicas", new.key, used_secret(after, new), new.spec.replicas);
            self.cx.violate("the undo of a release changes only that release", detail);
        }
    }
}
