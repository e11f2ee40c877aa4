//! The problems and deploys of one moment, and the part of them that concerns each receiver. Pure.
//!
//! A failed deploy is announced as a problem with its author, so only completed rollouts count as deploys.

use std::{borrow::Cow, collections::BTreeSet, sync::Arc};

use model::{
    Author, DeployCursor, EventKind, FeatureLevel, Notice, NoticeEvent, Problem, ProblemKind, Receiver,
    RevisionNumber, RolloutPhase, Service, ServiceKey, Subject, Timestamp,
};
use problems::Findings;
use store::{Observations, State};

use super::{
    plan::{Interest, MAX_ROUTES, OCCURRENCE},
    text::one_line,
};

/// The limits of a reason, and of the list of affected services after it.
const MAX_REASON_BYTES: usize = 400;
const MAX_AFFECTED_BYTES: usize = 160;
/// The limit of the other texts of a notice.
const MAX_NAME_BYTES: usize = 250;

#[derive(Debug)]
pub struct Survey {
    state: State,
    observed: Observations,
    findings: Arc<Findings>,
    /// One for each problem of `findings`.
    notices: Vec<Notice>,
    /// The completed rollouts that the events still contain, oldest first.
    deploys: Vec<(Timestamp, ServiceKey, RevisionNumber)>,
    /// The services whose own problems may be hidden behind that of a node, or behind their paused rollout.
    overshadowed: BTreeSet<ServiceKey>,
}

impl Survey {
    pub fn new(state: State, observed: Observations, findings: Arc<Findings>) -> Survey {
        let deploys = state.events().filter_map(|event| {
            let EventKind::RolloutCompleted { to } = event.kind else { return None };
            Some((event.at, event.service.clone()?, to))
        });
        let has_failed = |key: &&ServiceKey| {
            state.service(key).is_some_and(|it| !matches!(it.rollout.phase, RolloutPhase::RolledBack { .. }))
        };
        let failed = findings.problems.iter().filter(|problem| problem.kind == ProblemKind::RolloutFailed);
        let failed = failed.filter_map(|problem| problem.subject.service()).filter(has_failed);
        let affected = findings.problems.iter().flat_map(|problem| &problem.affected);
        Survey {
            notices: findings.problems.iter().map(|problem| notice(&state, problem)).collect(),
            deploys: deploys.collect(),
            overshadowed: failed.chain(affected).cloned().collect(),
            state,
            observed,
            findings,
        }
    }

    /// The receiver of a namespace gets the texts that `wharf status` shows to the users of that namespace.
    pub(super) fn problems(&self, receiver: &Receiver) -> Vec<(Cow<'_, Notice>, Interest)> {
        let problems = self.notices.iter().zip(&self.findings.problems).map(|(whole, problem)| {
            let shown = match receiver.key.namespace {
                None => Some(Cow::Borrowed(whole)),
                Some(_) => problem
                    .narrowed(|namespace| self.state.is_covered_by(receiver, Some(namespace)))
                    .map(|narrowed| Cow::Owned(notice(&self.state, &narrowed))),
            };
            match (shown, self.interest(receiver, problem)) {
                (Some(shown), interest) => (shown, interest),
                (None, Interest::Unwanted) => (Cow::Borrowed(whole), Interest::Unwanted),
                (None, _) => (Cow::Borrowed(whole), Interest::Elsewhere),
            }
        });
        problems.collect()
    }

    fn interest(&self, receiver: &Receiver, problem: &Problem) -> Interest {
        let state = &self.state;
        let is_deploy = receiver.announces_deploys && problem.kind == ProblemKind::RolloutFailed;
        let is_own = matches!(&problem.subject, Subject::Receiver(key) if *key == receiver.key);
        let is_silence =
            receiver.key.namespace.is_none() && self.findings.around_silence.contains(&problem.id());
        if is_own || (problem.severity < receiver.least_severity && !is_deploy && !is_silence) {
            return Interest::Unwanted;
        }
        let fails_rollouts =
            matches!(problem.kind, ProblemKind::OutOfMemory | ProblemKind::CrashLoop | ProblemKind::NotReady);
        let service = problem.subject.service().and_then(|key| state.service(key));
        match fails_rollouts && service.is_some_and(|service| is_deploying(service)) {
            true => Interest::AfterRollout,
            false => Interest::Wanted,
        }
    }

    /// Returns whether a problem that is not listed may still exist.
    pub(super) fn is_in_doubt(&self, open: &Notice) -> bool {
        let Survey { state, observed, .. } = self;
        let mut silent = state.nodes().filter(|node| !observed.is_ready(node.info.id));
        let is_in_doubt = match &open.service {
            Some(key) => {
                let kept = state
                    .replicas_of(key)
                    .filter(|replica| replica.fills_slot() && !state.has_substitute(replica));
                let mut nodes = kept.filter_map(|it| it.node);
                // A new leader needs some time to confirm the errors.
                let has_errors = open.kind == ProblemKind::RequestsFail.as_str()
                    && observed
                        .route_errors
                        .of(key, state.latest())
                        .any(|(_, node, it)| node.is_none() && !it.is_problem);
                has_errors
                    || self.overshadowed.contains(key)
                    || state.service(key).is_some_and(|service| is_deploying(service))
                    || nodes.any(|node| !observed.is_ready(node))
            }
            None => silent.any(|node| {
                let name = &node.info.name;
                let subjects = [Subject::Node(name.clone()), Subject::Proxy(Some(name.clone()))];
                subjects.iter().any(|subject| subject.to_string() == open.subject)
            }),
        };
        is_in_doubt || !self.findings.is_complete
    }

    pub(super) fn is_deleted(&self, key: &ServiceKey) -> bool {
        self.state.service(key).is_none_or(|service| service.deleting_since.is_some())
    }

    /// Returns the position of the last deploy before a time of the cluster.
    pub(super) fn cursor_before(&self, time: Timestamp) -> DeployCursor {
        let last = self.deploys.iter().rfind(|(at, ..)| *at < time);
        last.map(|(at, key, _)| DeployCursor { at: *at, service: Some(key.clone()) }).unwrap_or_default()
    }

    pub(super) fn deploys_after(
        &self,
        receiver: &Receiver,
        cursor: &DeployCursor,
    ) -> Vec<(DeployCursor, Notice)> {
        // The position is better than the time, which a leader may set back.
        let is_cursor = |at: &Timestamp, key| *at == cursor.at && Some(key) == cursor.service.as_ref();
        let position = self.deploys.iter().rposition(|(at, key, _)| is_cursor(at, key));
        let later = self.deploys.iter().skip(position.map_or(0, |position| position + 1));
        later
            .filter(|(at, ..)| position.is_some() || *at > cursor.at)
            .filter(|(_, key, _)| self.state.is_covered_by(receiver, Some(&key.namespace)))
            .map(|(at, key, to)| {
                (DeployCursor { at: *at, service: Some(key.clone()) }, self.deploy(key, *to))
            })
            .collect()
    }

    fn deploy(&self, key: &ServiceKey, to: RevisionNumber) -> Notice {
        let subject = match self.state.service(key).is_some_and(|service| service.spec.is_job()) {
            true => Subject::Job(key.clone()),
            false => Subject::Service(key.clone()),
        };
        let image = self.state.revision(key, to).map(|it| format!(" ({})", it.template.main.image.reference));
        let text = format!("{}{}", EventKind::RolloutCompleted { to }, image.unwrap_or_default());
        Notice {
            event: NoticeEvent::Deployed,
            problem: String::new(),
            kind: String::new(),
            severity: None,
            subject: subject.to_string(),
            service: Some(key.clone()),
            text: one_line(&text, MAX_REASON_BYTES),
            command: format!("wharf rollout history {key}"),
            author: author(&self.state, key, to),
            failing_routes: Vec::new(),
        }
    }
}

/// Whether a rollout to another revision will succeed or fail by itself. A stage may wait for a user for days.
fn is_deploying(service: &Service) -> bool {
    let rollout = &service.rollout;
    let is_in_pause = rollout.stage.as_ref().is_some_and(|stage| stage.since.is_some());
    !rollout.phase.is_over() && rollout.from != Some(rollout.to) && !is_in_pause
}

fn author(state: &State, key: &ServiceKey, revision: RevisionNumber) -> Option<Author> {
    Some(state.revision(key, revision)?.deploys.last()?.author.clone())
}

/// Continues a reason with the services that suffer, because they have no message of their own.
fn affected(problem: &Problem) -> String {
    let names: Vec<String> = problem.affected.iter().map(ServiceKey::to_string).collect();
    match names.join(", ") {
        all if all.is_empty() => all,
        all if all.len() <= MAX_AFFECTED_BYTES => format!("; affects {all}"),
        all => format!("; affects {} services: {}", names.len(), one_line(&all, MAX_AFFECTED_BYTES)),
    }
}

fn notice(state: &State, problem: &Problem) -> Notice {
    let service = problem.subject.service();
    let deployed = service.filter(|_| problem.kind == ProblemKind::RolloutFailed);
    let failed = deployed.and_then(|key| Some((key, state.service(key)?.rollout.to)));
    let routes = problem.failing_routes.iter().filter(|_| state.level() >= FeatureLevel::REPAIRS);
    Notice {
        event: NoticeEvent::Began,
        problem: match failed {
            Some((_, revision)) => format!("{}{OCCURRENCE}{revision}", problem.id()),
            None => problem.id(),
        },
        kind: problem.kind.as_str().to_owned(),
        severity: Some(problem.severity),
        subject: one_line(&problem.subject.to_string(), MAX_NAME_BYTES),
        service: service.cloned(),
        text: one_line(&problem.summary(), MAX_REASON_BYTES) + &affected(problem),
        command: one_line(&problem.command, MAX_NAME_BYTES),
        author: failed.and_then(|(key, revision)| author(state, key, revision)),
        failing_routes: routes.take(MAX_ROUTES).map(|route| one_line(&route.name, MAX_NAME_BYTES)).collect(),
    }
}

#[cfg(test)]
mod tests {
    use model::{ReceiverFormat, Severity};

    use super::*;
    use crate::examples::receiver;

    #[test]
    fn a_receiver_of_critical_problems_learns_at_once_of_a_quorum_at_risk() {
        let lost = |name: &str| {
            let subject = Subject::Server(name.to_owned());
            Problem::new(ProblemKind::ServerLost, Severity::Warning, subject, String::new(), String::new())
        };
        let (problems, around_silence) = (vec![lost("voter"), lost("learner")], [lost("voter").id()].into());
        let findings = Arc::new(Findings { problems, is_complete: true, around_silence });
        let survey = Survey::new(State::default(), Observations::default(), findings);
        let receiver = Receiver { least_severity: Severity::Critical, ..receiver(ReceiverFormat::Slack) };
        let interests = Vec::from_iter(survey.problems(&receiver).into_iter().map(|(_, interest)| interest));
        assert_eq!(interests, [Interest::Wanted, Interest::Unwanted]);
    }

    #[test]
    fn the_receiver_of_a_namespace_learns_nothing_about_other_namespaces() {
        let (reason, command) = ("secret bank/key is missing".to_owned(), String::new());
        let failed = Problem {
            affected: ["bank", "shop"]
                .map(|name| ServiceKey { namespace: name.parse().unwrap(), name: "web".parse().unwrap() })
                .into(),
            ..Problem::new(
                ProblemKind::ProxyFailed,
                Severity::Critical,
                Subject::Proxy(None),
                reason,
                command,
            )
        };
        let findings =
            Arc::new(Findings { problems: vec![failed], is_complete: true, ..Findings::default() });
        let survey = Survey::new(State::default(), Observations::default(), findings);
        let told = |namespace: Option<&str>| {
            let mut receiver = receiver(ReceiverFormat::Slack);
            receiver.key.namespace = namespace.map(|name| name.parse().unwrap());
            let (notice, interest) = survey.problems(&receiver).remove(0);
            (interest == Interest::Wanted).then(|| notice.text.clone())
        };
        assert_eq!(told(None).unwrap(), "secret bank/key is missing; affects bank/web, shop/web");
        let text = told(Some("shop")).unwrap();
        assert!(text.ends_with("; affects shop/web") && !text.contains("bank"), "{text}");
        assert_eq!(told(Some("blog")), None);
    }
}
