//! The answers that visitors get: a deploy interrupts no path, and a bad release reaches nobody.

use std::collections::{BTreeMap, BTreeSet};

use model::{ReleaseState, ServiceKey, Strategy};

use super::{COMMIT, stated_commit, variable};
use crate::{
    Exemption,
    host::Process,
    plan::{ServiceDraft, UserRequest, team},
    task::Task,
    traffic,
    world::World,
};

#[derive(Debug, Default)]
pub(super) struct Visitors {
    /// The paths that have worked, with the node of the client.
    working: BTreeSet<(usize, &'static str)>,
    /// The commits of atomic releases with a service that can never work.
    bad: BTreeMap<String, BadRelease>,
}

#[derive(Debug)]
struct BadRelease {
    /// The services for which the bad one has to wait.
    awaited: BTreeSet<ServiceKey>,
    /// Whether one of those has a canary.
    follows_canary: bool,
    /// Whether a user has since returned a single service, and so left the others to go on.
    is_overridden: bool,
}

pub(super) fn is_bad(draft: &ServiceDraft) -> bool {
    let mut commands = draft.spec.template.pre_deploy.iter();
    !draft.behaviour.converges() || commands.any(|it| it.command == [Task::Failing.as_str()])
}

/// Returns the dependencies of a service, and those that take routes from it or from them.
fn awaited_by(
    bad: &ServiceKey,
    drafts: &[(ServiceKey, ServiceDraft)],
    known: &BTreeSet<ServiceKey>,
) -> BTreeSet<ServiceKey> {
    let Some((_, draft)) = drafts.iter().find(|(key, _)| key == bad) else { return BTreeSet::new() };
    let gives_routes = !draft.spec.routes.is_empty() && known.contains(bad);
    let first = drafts.iter().filter(|(key, other)| {
        draft.spec.depends_on.contains(&key.name)
            || gives_routes && !other.spec.routes.is_empty() && !known.contains(key)
    });
    first.flat_map(|(key, _)| awaited_by(key, drafts, known).into_iter().chain([key.clone()])).collect()
}

impl World {
    /// Notes a request when a user sends it.
    pub(crate) fn note_deploy(&mut self, request: &UserRequest) {
        self.promises.verdicts.note(request);
        match request {
            UserRequest::Release { commit, drafts, .. } if self.plan.is_of_team => {
                let Some((bad, _)) = drafts.iter().find(|(_, draft)| is_bad(draft)) else { return };
                let state = self.logs.state_at(self.agreement.newest());
                let known =
                    state.iter().flat_map(|state| state.services()).map(|it| it.key.clone()).collect();
                if !self.cx.exempts(Exemption::NoSuccessYet, !self.promises.has_succeeded) {
                    let awaited = awaited_by(bad, drafts, &known);
                    let follows_canary = drafts.iter().any(|(key, it)| {
                        awaited.contains(key) && it.spec.update.strategy != Strategy::Rolling
                    });
                    let release = BadRelease { awaited, follows_canary, is_overridden: false };
                    self.promises.visitors.bad.entry(commit.clone()).or_insert(release);
                }
            }
            UserRequest::Undo(_) => {
                let state = self.logs.state_at(self.agreement.newest());
                let open = state.iter().flat_map(|state| state.open_releases());
                for commit in Vec::from_iter(open.filter_map(|it| stated_commit(it))) {
                    self.promises.visitors.bad.entry(commit).and_modify(|it| it.is_overridden = true);
                }
            }
            _ => {}
        }
    }

    pub(super) fn check_visitors(&mut self) {
        for node in 0..self.nodes.len() {
            for path in team::PATHS {
                let answers = self.visit(node, path);
                let leak = answers.iter().flatten().find(|program| self.is_of_bad_release(program));
                if let Some(Process { slot: (service, _), template, .. }) = leak {
                    let detail =
                        format!("{path} on node {node}: {service} of {}", variable(template, COMMIT));
                    return self.cx.violate("a bad release reaches nobody", detail);
                }
                let Err(why) = answers else {
                    self.promises.visitors.working.insert((node, path));
                    continue;
                };
                // The way back from a first release deletes the site.
                if self.promises.visitors.working.remove(&(node, path))
                    && !self.cx.exempts(Exemption::NoSuccessYet, !self.promises.has_succeeded)
                {
                    self.cx.violate("a deploy interrupts no path", format!("{path} on node {node}: {why}"));
                }
            }
        }
    }

    fn is_of_bad_release(&self, program: &Process) -> bool {
        let commit = variable(&program.template, COMMIT);
        let Some(bad) = self.promises.visitors.bad.get(commit) else { return false };
        let state = self.logs.state_at(self.agreement.newest());
        let mut own = state.iter().flat_map(|state| state.releases());
        let is_stuck =
            own.any(|it| it.state == ReleaseState::Stuck && stated_commit(it).is_some_and(|it| it == commit));
        !bad.awaited.contains(&program.slot.0)
            && !self.cx.exempts(Exemption::BehindCanary, bad.follows_canary)
            && !self.cx.exempts(Exemption::OverriddenRelease, bad.is_overridden)
            && !self.cx.exempts(Exemption::StuckRelease, is_stuck)
    }

    /// Sends a request to each replica that the proxy of a node could choose. Returns the programs that answer.
    fn visit(&self, node: usize, path: &str) -> Result<Vec<&Process>, String> {
        let host = &self.nodes[node].host;
        let services = host.directory.services().iter();
        let routes = services.flat_map(|(key, listed)| listed.routes.iter().map(move |it| (key, listed, it)));
        let matching = routes.filter(|(.., it)| path.starts_with(&it.route.path));
        let (key, listed, route) = matching.max_by_key(|(.., it)| it.route.path.len()).ok_or("no route")?;
        let port = host.in_force.iter().find(|port| Some(port.port) == listed.ports[0].publish);
        let addresses = Vec::from_iter(port.iter().flat_map(|port| &port.backends).map(|it| *it.ip()));
        let records = self.nodes.iter().flat_map(|other| other.ledger.records().map(move |it| (other, it)));
        let backends = Vec::from_iter(
            records.filter(|(_, it)| it.address.is_some_and(|address| addresses.contains(&address))),
        );
        let revisions = BTreeSet::from_iter(backends.iter().map(|(_, it)| it.assignment.revision));
        let mut answers = Vec::new();
        for (other, record) in backends {
            let revision = record.assignment.revision;
            if traffic::is_routed(listed, route, revision, &revisions) {
                let serves = |program: &&Process| {
                    self.works(program)
                        && variable(&program.template, team::SERVES).split(' ').any(|it| it == path)
                };
                let program = other.host.main_of(record.id()).filter(serves);
                answers.push(program.ok_or_else(|| format!("{key}@{revision} does not serve it"))?);
            }
        }
        if answers.is_empty() { Err(format!("{key} has no replica")) } else { Ok(answers) }
    }
}
