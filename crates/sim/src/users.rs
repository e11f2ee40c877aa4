//! Simulated users and CI jobs. They send requests to any server, follow redirects to the leader, retry without a
//! response, and remember what was acknowledged.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use manager::{
    Applied, Event, NodeRequest, ReadId, RebalanceRequest, Reply, Request, RequestError, RequestId,
    RunRequest, UndoOptions, View, VolumeRequest,
};
use model::{
    Atomic, Author, Commit, Declaration, Millis, ObjectKey, ReleaseOptions, Requester, RestartWhen, RunCause,
    ServiceDeclaration, ServiceKey, Timestamp, ValueSetKind, Version, VolumeKey,
};
use store::Rejected;

use crate::{
    bug::Bug,
    check::{
        effects::Sent,
        history::OperationRef,
        service::{Action, NOTE},
    },
    plan::{NodeAction, ServiceDraft, UserRequest, ci_binding, key},
    trace::BEGINNING,
    values,
    world::{SimEvent, World},
};

const MAX_ATTEMPTS: u32 = 30;
const RETRY_PAUSE: Millis = Millis(500);
/// The maximum number of services in a plan, without its script.
const MAX_SERVICES: u64 = 3;

#[derive(Debug, Default)]
pub(crate) struct Users {
    pub(crate) last_id: u64,
    writes: BTreeMap<RequestId, PendingWrite>,
    reads: BTreeMap<ReadId, PendingRead>,
    /// Requests whose users no longer wait. A response may still arrive.
    pub(crate) given_up: BTreeSet<u64>,
    /// Pending membership requests with the index of the request, the attempt and the server.
    pub(crate) members: BTreeMap<RequestId, (usize, u32, usize)>,
    /// The time from which users know the latest lost servers.
    pub(crate) sees_losses_at: Timestamp,
    /// The server that each request adds.
    pub(crate) joining: BTreeMap<usize, usize>,
    /// The leader according to the last response, for each request.
    hints: BTreeMap<usize, usize>,
    /// Services that any user has ever asked to delete.
    pub(crate) asked_to_delete: BTreeSet<ServiceKey>,
    /// Whether any user has asked to delete everything in the namespace of the services.
    pub(crate) asked_to_clear: bool,
}

#[derive(Debug)]
struct PendingWrite {
    planned: usize,
    attempt: u32,
    server: usize,
    histories: Vec<(ServiceKey, OperationRef)>,
}

#[derive(Debug)]
struct PendingRead {
    server: usize,
    began: u64,
    /// The minimum version that the response must contain.
    at_least: Version,
    /// The request and attempt, which is repeated on any server. `None` if only this server is to be read.
    planned: Option<(usize, u32)>,
}

impl Users {
    pub(crate) fn are_waiting(&self) -> bool {
        !self.writes.is_empty() || !self.reads.is_empty() || !self.members.is_empty()
    }
}

impl World {
    pub(crate) fn user_asks(&mut self, planned: usize, attempt: u32) {
        let up: Vec<usize> = (0..self.servers.len()).filter(|&at| self.servers[at].is_up()).collect();
        if up.is_empty() {
            return self.retry(planned, attempt);
        }
        let hint = self.users.hints.remove(&planned).filter(|at| up.contains(at));
        let server = hint.unwrap_or_else(|| self.cx.random.pick(&up));
        let what = self.plan.requests[planned].1.clone();
        match what {
            UserRequest::Read => self.user_begins_to_read(server, Some((planned, attempt))),
            UserRequest::Members(what) => self.user_changes_members(server, planned, attempt, what),
            what => self.user_writes(server, planned, attempt, what),
        }
    }

    /// Sends a request that the plan did not foresee.
    pub(crate) fn user_asks_now(&mut self, request: UserRequest) {
        let planned = self.plan.requests.len();
        self.plan.requests.push((self.cx.now, request));
        self.cx.at(self.cx.now, SimEvent::UserAsks { planned, attempt: 1 });
    }

    fn user_writes(&mut self, server: usize, planned: usize, attempt: u32, what: UserRequest) {
        let Some(mut request) = self.request(planned, what.clone()) else { return };
        let number = self.next_number();
        let role = if self.is_of_ci(planned) { " as ci" } else { "" };
        self.cx.log(format_args!("user: asks server {server}{role} #{number} {}", what.describe()));
        self.note_deploy(&what);
        // The model of a service's history has no releases.
        let histories = operations(planned, what)
            .into_iter()
            .filter(|_| !self.plan.is_of_team)
            .map(|(service, action)| (service.clone(), self.history.begin_request(service, action)))
            .collect();
        let id = RequestId(number);
        self.users.writes.insert(id, PendingWrite { planned, attempt, server, histories });
        self.cx.after_between(8_000, 20_000, SimEvent::UserGivesUp { number });
        self.expect_effect(id, Sent::Write(request.clone()));
        if let Request::Maintenance { wanted, .. } = &mut request {
            wanted.take_if(|_| self.cx.has(Bug::IgnoreMaintenance));
        }
        if let Request::Apply { declarations, dry_run: false } = &request
            && self.cx.has(Bug::ReleaseByHand)
        {
            let (declarations, options) = (declarations.clone(), ReleaseOptions::default());
            request = Request::Release { declarations, options, newest_known: None };
        }
        let requester = (self.is_of_ci(planned) && !self.cx.has(Bug::ForgetCaller)).then(|| {
            let author = Author { name: "ci".to_owned(), job: None, is_ci: true, commit: None };
            Arc::new(Requester { author, binding: ci_binding() })
        });
        self.server_receives(server, Event::Request { id, request, requester });
    }

    fn is_of_ci(&self, planned: usize) -> bool {
        let (at, request) = &self.plan.requests[planned];
        self.plan.sent_by_ci.contains(at) && request.is_open_to_ci()
    }

    pub(crate) fn next_number(&mut self) -> u64 {
        self.users.last_id += 1;
        self.users.last_id
    }

    /// Converts a request to the form for servers. `None` if its object does not exist now.
    fn request(&mut self, planned: usize, what: UserRequest) -> Option<Request> {
        let apply = |declarations| Request::Apply { declarations, dry_run: false };
        let of_node = |node: usize, request| Request::Node { node: self.nodes[node].info.id, request };
        Some(match what {
            UserRequest::Read | UserRequest::Members(_) => unreachable!("{} is no request", what.describe()),
            UserRequest::Plain(request) => request,
            UserRequest::Apply(writes) => apply(self.declarations(planned, writes, None)),
            UserRequest::Release { commit, drafts, pruned, timeout } => {
                self.users.asked_to_delete.extend(pruned.iter().cloned());
                let mut declarations = self.declarations(0, drafts, None);
                for declared in declarations.iter_mut().filter_map(Declaration::as_service_mut) {
                    declared.succeeds = pruned.iter().map(|key| key.name.clone()).collect();
                }
                let atomic = Atomic { timeout, pruned_services: pruned, ..Atomic::default() };
                let options = ReleaseOptions {
                    commit: Some(Commit { id: commit, at: BEGINNING, subject: String::new() }),
                    atomic: (!self.cx.has(Bug::ForgetAtomic) && !self.cx.has(Bug::IgnoreFailure))
                        .then_some(atomic),
                };
                Request::Release { declarations, options, newest_known: None }
            }
            UserRequest::Create(service, draft) => {
                let expects = (!self.cx.has(Bug::SkipCompareAndSet)).then_some(Version(0));
                apply(self.declarations(planned, vec![(service, draft)], expects))
            }
            UserRequest::DryRun(service, draft) => {
                let declarations = self.declarations(planned, vec![(service, draft)], None);
                Request::Apply { declarations, dry_run: true }
            }
            UserRequest::Namespace(mut declared) => {
                declared.allowance.limits.replicas.take_if(|_| self.cx.has(Bug::DropLimits));
                apply(vec![Declaration::Namespace(declared)])
            }
            UserRequest::Configure(service) => apply(vec![values::declaration(&service, planned)]),
            UserRequest::Scale(service, replicas) => Request::Scale { service, replicas },
            UserRequest::Undo(service) => {
                let views = self.servers.iter().filter_map(|server| server.published.as_ref());
                let newest = views.filter(|_| self.cx.has(Bug::UndoToNewest)).find_map(|view| {
                    let present = view.state.service(&service)?.revision;
                    view.state.revisions(&service).map(|it| it.number).filter(|it| *it != present).max()
                });
                Request::Undo { downgrades: model::Downgrades::of(&service), service, to: newest }
            }
            UserRequest::UndoRelease(service) => {
                // These users want everything back, so they name all services.
                let state = self.logs.state_at(self.agreement.newest());
                let mut downgrades = model::Downgrades::of(&service);
                state.iter().flat_map(|state| state.services()).for_each(|it| downgrades.add(&it.key));
                Request::UndoRelease {
                    service,
                    options: UndoOptions { downgrades, ..UndoOptions::default() },
                }
            }
            UserRequest::Restart(service) => Request::Restart { service },
            UserRequest::Promote { service, full } => self.promotion(service, full),
            UserRequest::Abort(service) => Request::Abort { service, downgrades: Default::default() },
            UserRequest::MoveVolume(service, slot) => {
                let volume = VolumeKey { namespace: service.namespace, name: service.name, slot };
                Request::Volume(VolumeRequest::Move { volume, with_project: false, to: None })
            }
            UserRequest::CancelTransfer(volume) => Request::Volume(VolumeRequest::Cancel { volume }),
            UserRequest::Adopt(volume) => Request::Volume(VolumeRequest::Adopt { volume, copy: None }),
            UserRequest::Volume(action) => Request::Volume(self.volume_request(planned, action)?),
            UserRequest::AfterUpload(request) => Request::Volume(request),
            UserRequest::DrainDatabase => {
                of_node(self.node_of_database().unwrap_or(0), NodeAction::Drain { within: None }.request())
            }
            UserRequest::Uncordon(node) => of_node(node, NodeRequest::Uncordon),
            UserRequest::Node(node, action) => of_node(node, action.request()),
            UserRequest::Rebalance => {
                let (namespace, volumes) = (key(1).namespace, scheduler::Volumes::Stay);
                let request = RebalanceRequest { namespace, services: Vec::new(), dry_run: false, volumes };
                Request::Rebalance(request)
            }
            UserRequest::StartRun(service) => {
                let request = RunRequest::Start { cause: RunCause::Request { key: planned as u64 } };
                Request::Run { service, request }
            }
            UserRequest::CancelRuns(service) => {
                Request::Run { service, request: RunRequest::Cancel { run: None } }
            }
            UserRequest::Delete(service) => {
                self.users.asked_to_delete.insert(service.clone());
                Request::Delete { objects: vec![ObjectKey::Service(service)] }
            }
            UserRequest::Clear => {
                self.users.asked_to_clear = true;
                self.users.asked_to_delete.extend((1..=MAX_SERVICES).map(key));
                Request::ClearNamespace { name: key(1).namespace, is_expired: false, spares_volumes: false }
            }
        })
    }

    fn declarations(
        &mut self,
        planned: usize,
        writes: Vec<(ServiceKey, ServiceDraft)>,
        expects: Option<Version>,
    ) -> Vec<Declaration> {
        // The annotation is long enough to fill several sectors of the log, so that a crash can tear them. All attempts
        // of a request have the same annotation, so that a repeated apply may change nothing.
        let annotation = format!("{planned}:{}", "x".repeat(planned % 4 * 700));
        let mut declarations = Vec::new();
        for (service, mut draft) in writes {
            if self.cx.has(Bug::SkipMigration) {
                draft.spec.template.pre_deploy.clear();
            }
            draft.spec.node_loss.recover_after.take_if(|_| self.cx.has(Bug::ForgetRecovery));
            draft.spec.template.main.health.readiness.take_if(|_| self.cx.has(Bug::DropReadiness));
            if self.cx.has(Bug::AwaitLostNodes) {
                draft.spec.node_loss.replace_after = Millis::from_secs(3_600);
            }
            if self.cx.has(Bug::RestartScripts) {
                draft.spec.template.restart.when = RestartWhen::Always;
            }
            if draft.spec.template.value_refs().any(|used| used.kind == ValueSetKind::Config) {
                declarations.push(values::declaration(&service, planned));
            }
            let mut declared = ServiceDeclaration::new(service, draft.spec);
            self.check_declared(&declared);
            let folders = declared.spec.template.host_folders();
            declared.facts.folders =
                folders.filter_map(|it| Some((it.path.to_owned(), self.folder_survey()?))).collect();
            declarations.push(Declaration::Service(ServiceDeclaration {
                annotations: BTreeMap::from([(NOTE.to_owned(), annotation.clone())]),
                expects,
                ..declared
            }));
        }
        declarations
    }

    pub(crate) fn retry(&mut self, planned: usize, attempt: u32) {
        if attempt < MAX_ATTEMPTS {
            self.cx.after(RETRY_PAUSE, SimEvent::UserAsks { planned, attempt: attempt + 1 });
        }
    }

    pub(crate) fn user_is_answered(&mut self, id: RequestId, result: Result<Reply, RequestError>) {
        let Some(pending) = self.users.writes.remove(&id) else {
            if !self.users.given_up.remove(&id.0) {
                self.cx.violate("each request has one response", format!("{id:?}: {result:?}"));
            }
            return;
        };
        // The connection may break at this moment, so that the user does not know the result.
        if !self.cx.calm && self.servers.len() > 1 && self.cx.random.one_in(20) {
            self.cx.log(format_args!("user: #{} receives no response", id.0));
            return self.no_response(pending);
        }
        if let (Ok(_), Some((before, after))) = (&result, self.states_around(id)) {
            self.check_undo(&self.plan.requests[pending.planned].1.clone(), &before, &after);
        }
        match result {
            // These responses have no entry for each service, so their operations stay open in the histories.
            Ok(_)
                if matches!(
                    self.plan.requests[pending.planned].1,
                    UserRequest::DryRun(..) | UserRequest::Clear | UserRequest::UndoRelease(_)
                ) =>
            {
                self.check_effect(id)
            }
            Ok(reply) => {
                self.write_succeeded(id, &pending, &reply);
                self.upload(pending.planned);
                if let UserRequest::CancelTransfer(volume) = self.plan.requests[pending.planned].1.clone() {
                    self.transfer_is_interrupted(&volume);
                }
                for applied in &reply.applied {
                    if let Applied::ValueSet(set) = applied {
                        self.value_acknowledged(&set.key, pending.planned);
                    }
                }
            }
            Err(RequestError::LeadershipLost) => {
                self.cx.log(format_args!("user: #{}: the result is unknown", id.0));
                self.no_response(pending);
            }
            Err(error) => self.write_refused(id, pending, error),
        }
    }

    fn write_succeeded(&mut self, id: RequestId, pending: &PendingWrite, reply: &Reply) {
        self.check_effect(id);
        self.check_limit(reply);
        if self.is_of_ci(pending.planned) {
            self.check_grants(reply);
        }
        for (applied, (_, asked)) in reply.services().zip(&pending.histories) {
            let (service, outcome, generation) = (&applied.service, &applied.outcome, applied.generation);
            self.cx.log(format_args!("user: #{} {service} is {outcome:?}, generation {generation}", id.0));
            self.history.succeeds(asked, applied);
            let index = applied.current.as_ref().map_or(0, |service| service.version.0);
            if index > self.agreement.newest().index {
                self.cx.violate("acknowledged writes are committed", format!("{service} at {index}"));
            }
        }
        // A config that no service uses.
        for (_, asked) in pending.histories.iter().skip(reply.services().count()) {
            self.history.is_refused(asked, false);
        }
    }

    fn write_refused(&mut self, id: RequestId, pending: PendingWrite, error: RequestError) {
        for (service, asked) in &pending.histories {
            self.history.is_refused(asked, is_not_found(&error, service));
        }
        let PendingWrite { planned, attempt, .. } = pending;
        match error {
            RequestError::NotLeader { leader } => {
                self.note_hint(planned, leader);
                self.retry(planned, attempt);
            }
            RequestError::NoNodes
            | RequestError::NoReadyNodes { .. }
            | RequestError::NodeNotReported { .. }
            | RequestError::NeedsFacts { .. }
            | RequestError::NeedsLevel { .. }
            | RequestError::Overloaded => {
                self.cx.log(format_args!("user: #{} is to try again: {error}", id.0));
                self.retry(planned, attempt);
            }
            _ => self.cx.log(format_args!("user: #{} is refused: {error}", id.0)),
        }
    }

    /// Remembers the leader that a response named.
    pub(crate) fn note_hint(&mut self, planned: usize, leader: Option<u64>) {
        let known = self.servers.iter().position(|server| Some(server.member) == leader);
        if let Some(server) = known {
            self.users.hints.insert(planned, server);
        }
    }

    /// Handles a missing response. The request may have taken effect, or may do so later. Half of the users retry.
    fn no_response(&mut self, pending: PendingWrite) {
        if matches!(self.plan.requests[pending.planned].1, UserRequest::AfterUpload(_)) {
            return;
        }
        // A node that stays cordoned would keep the cluster from converging.
        let insists = match self.plan.requests[pending.planned].1 {
            UserRequest::Uncordon(_) => true,
            // The command line repeats an apply.
            UserRequest::Release { .. } | UserRequest::Plain(_) => self.plan.is_of_team,
            _ => false,
        };
        if insists || self.cx.random.one_in(2) {
            self.retry(pending.planned, pending.attempt);
        }
    }

    pub(crate) fn user_gives_up(&mut self, number: u64) {
        if let Some(pending) = self.users.writes.remove(&RequestId(number)) {
            self.cx.log(format_args!("user: #{number} has timed out"));
            self.users.given_up.insert(number);
            self.no_response(pending);
        } else if let Some(reading) = self.users.reads.remove(&ReadId(number)) {
            self.users.given_up.insert(number);
            self.read_again(reading);
        } else if let Some((planned, attempt, _)) = self.users.members.remove(&RequestId(number)) {
            self.users.given_up.insert(number);
            self.retry(planned, attempt);
        }
    }

    fn user_begins_to_read(&mut self, server: usize, planned: Option<(usize, u32)>) {
        let number = self.next_number();
        let (id, at_least) = (ReadId(number), self.history.acknowledged_version());
        let began = self.history.begins_to_read();
        self.users.reads.insert(id, PendingRead { server, began, at_least, planned });
        self.cx.after_between(8_000, 20_000, SimEvent::UserGivesUp { number });
        let published = self.servers[server].published.as_ref().filter(|view| view.is_leader).cloned();
        match published.filter(|_| self.cx.has(Bug::ReadAlone)) {
            Some(view) => self.user_reads(id, &view),
            None => self.server_receives(server, Event::Read { id }),
        }
    }

    /// Reads from a specific server. Every server must be able to answer.
    pub(crate) fn user_reads_at(&mut self, server: usize) {
        self.user_begins_to_read(server, None);
    }

    fn read_again(&mut self, PendingRead { server, planned, .. }: PendingRead) {
        match planned {
            Some((planned, attempt)) => self.retry(planned, attempt),
            None if self.servers[server].is_gone || !self.is_known_member(server) => {}
            None => self.user_begins_to_read(server, None),
        }
    }

    pub(crate) fn user_reads(&mut self, id: ReadId, view: &View) {
        let Some(reading) = self.users.reads.remove(&id) else {
            if !self.users.given_up.remove(&id.0) {
                self.cx.violate("each request has one response", format!("{id:?}"));
            }
            return;
        };
        let version = view.state.version();
        self.cx.log(format_args!("user: server {} shows version {version}", reading.server));
        if version < reading.at_least {
            let detail = format!(
                "read {} returns version {version}, but {} was acknowledged before",
                id.0, reading.at_least
            );
            self.cx.violate("reads include all earlier acknowledged writes", detail);
        }
        self.history.reads(reading.began, (1..=MAX_SERVICES).map(key), &view.state);
    }

    /// Handles the crash of a server. The results of its pending requests are unknown.
    pub(crate) fn server_left_users(&mut self, server: usize) {
        let reads: Vec<PendingRead> =
            self.users.reads.extract_if(.., |_, reading| reading.server == server).map(|(_, r)| r).collect();
        reads
            .into_iter()
            .filter(|reading| reading.planned.is_some())
            .for_each(|reading| self.read_again(reading));
        let writes: Vec<PendingWrite> =
            self.users.writes.extract_if(.., |_, pending| pending.server == server).map(|(_, w)| w).collect();
        writes.into_iter().for_each(|pending| self.no_response(pending));
        let members: Vec<(usize, u32, usize)> =
            self.users.members.extract_if(.., |_, (_, _, at)| *at == server).map(|(_, m)| m).collect();
        members.into_iter().for_each(|(planned, attempt, _)| self.retry(planned, attempt));
    }
}

/// Returns the operations of a request in the histories of its services.
fn operations(planned: usize, what: UserRequest) -> Vec<(ServiceKey, Action)> {
    let apply = |(service, draft): (ServiceKey, ServiceDraft), creates| {
        let (note, replicas) = (planned.to_string(), draft.spec.replicas);
        (service, Action::Apply { note, replicas, creates, told: None })
    };
    match what {
        UserRequest::Apply(writes) => writes.into_iter().map(|write| apply(write, false)).collect(),
        UserRequest::Create(service, draft) => vec![apply((service, draft), true)],
        UserRequest::Scale(service, replicas) => vec![(service, Action::Scale { replicas, told: None })],
        UserRequest::Undo(service) | UserRequest::Restart(service) | UserRequest::Configure(service) => {
            vec![(service, Action::Retemplate { told: None })]
        }
        UserRequest::Delete(service) => vec![(service, Action::Delete)],
        UserRequest::UndoRelease(_) => {
            (1..=MAX_SERVICES).map(|number| (key(number), Action::TakeBack)).collect()
        }
        UserRequest::Clear => (1..=MAX_SERVICES).map(|number| (key(number), Action::Delete)).collect(),
        // A new generation after any other request violates the history.
        _ => Vec::new(),
    }
}

fn is_not_found(error: &RequestError, service: &ServiceKey) -> bool {
    match error {
        RequestError::Rejected(reasons) => {
            reasons.iter().any(|reason| matches!(reason, Rejected::NoService(missing) if missing == service))
        }
        _ => false,
    }
}
