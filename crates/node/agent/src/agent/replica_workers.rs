//! Executes the core's actions: in order for each replica, and in parallel for different replicas.
//!
//! There are two exceptions to the order. Probes and waits run in tasks of their own, so that they do not delay a stop.
//! Discards continue in the background, so that a restart does not wait for the removal of its predecessor; only a
//! clean waits for them.

use std::{collections::HashMap, net::Ipv4Addr, sync::Arc, time::Instant};

use agent_core::{Action, ActionError, ContainerId, Event, Fault, Prepared, Started};
use error_chain::chain;
use model::{Assignment, ContainerSpec, Name, ReplicaId};
use supervision::{Panicked, contain};
use tokio::{
    sync::{Semaphore, mpsc, oneshot},
    task::JoinSet,
};

use super::stand_ins::StandIns;
use crate::{
    containers::{hooks, ipv6, load, monitor, ports, probe, sleep, stop},
    event::{EventSender, FilesRequest, LoopEvent},
    fault::node_error,
    host::Host,
    images::{copy::Copier, fetch::Fetcher},
    values,
    wanted_image::WantedImage,
};

/// Limit of concurrent preparations and starts. More of them would only wait for kernel locks and the disk.
const MAX_CONCURRENT_STARTS: usize = 4;
/// Limit of concurrent removals. When many services are deleted, they would otherwise occupy all threads of the async
/// runtime and delay the stops of other containers.
const MAX_CONCURRENT_REMOVALS: usize = 8;

#[derive(Debug)]
pub(crate) struct ReplicaWorkers {
    context: WorkerContext,
    workers: HashMap<ReplicaId, mpsc::UnboundedSender<Work>>,
}

#[derive(Debug)]
enum Work {
    Action(Box<Action>),
    StandIn(FilesRequest, Box<Assignment>, Ipv4Addr),
}

/// Shared by all workers.
#[derive(Clone, Debug)]
struct WorkerContext {
    host: Host,
    events: EventSender,
    starts: Arc<Semaphore>,
    removals: Arc<Semaphore>,
    fetcher: Arc<Fetcher>,
}

impl ReplicaWorkers {
    pub(crate) fn new(host: Host, copier: Copier, events: EventSender) -> ReplicaWorkers {
        let starts = Arc::new(Semaphore::new(MAX_CONCURRENT_STARTS));
        let removals = Arc::new(Semaphore::new(MAX_CONCURRENT_REMOVALS));
        ReplicaWorkers {
            context: WorkerContext {
                host,
                events,
                starts,
                removals,
                fetcher: Arc::new(Fetcher::new(copier)),
            },
            workers: HashMap::new(),
        }
    }

    pub(crate) fn send(&mut self, replica: ReplicaId, action: Action) {
        self.queue(replica, Work::Action(Box::new(action)));
    }

    pub(crate) fn open_stand_in(
        &mut self,
        request: FilesRequest,
        assignment: Box<Assignment>,
        address: Ipv4Addr,
    ) {
        self.queue(request.replica, Work::StandIn(request, assignment, address));
    }

    fn queue(&mut self, replica: ReplicaId, work: Work) {
        let worker = self.workers.entry(replica).or_insert_with(|| {
            let (sender, receiver) = mpsc::unbounded_channel();
            tokio::spawn(self.context.clone().run(receiver));
            sender
        });
        // A worker runs until its sender is dropped.
        let _ = worker.send(work);
    }

    /// Waits until all preparations and starts that are queued now have begun and a further one could.
    pub(crate) fn await_queued_starts(&self) -> impl Future<Output = ()> + use<> {
        let starts = Arc::clone(&self.context.starts);
        // The semaphore serves its waiters in order.
        async move { drop(starts.acquire().await) }
    }

    pub(crate) fn count(&self) -> usize {
        self.workers.len()
    }

    /// Ends the worker of a removed replica, after its remaining actions.
    pub(crate) fn close(&mut self, replica: ReplicaId) {
        self.workers.remove(&replica);
    }

    /// Fetches an image, although no replica here uses it yet.
    pub(crate) fn fetch_image(&self, wanted: WantedImage, done: oneshot::Sender<Result<(), String>>) {
        let WorkerContext { host, events, fetcher, .. } = self.context.clone();
        tokio::spawn(async move {
            let fetched = contained(fetcher.fetch(&host, &wanted)).await;
            // An image can also become complete through the layers of another one, so it is reported in any case.
            let _ = events.send(if fetched.is_ok() {
                LoopEvent::ImagesChanged
            } else {
                LoopEvent::CollectGarbage
            });
            // The receiver may be gone.
            let _ = done.send(fetched.map(drop).map_err(|error| error.reason));
        });
    }

    pub(crate) fn monitor(&self, id: ContainerId) {
        self.context.host.usage.history.containers.add_adopted(&self.context.host, &id);
        monitor::spawn(self.context.host.clone(), id, self.context.events.clone());
    }
}

impl WorkerContext {
    async fn run(self, mut queue: mpsc::UnboundedReceiver<Work>) {
        let mut discards = JoinSet::new();
        let mut stand_ins = StandIns::default();
        // The futures are boxed, so that a waiting worker is small.
        loop {
            let work = tokio::select! {
                work = queue.recv() => work,
                () = stand_ins.unused() => {
                    Box::pin(stand_ins.close(&self.host)).await;
                    continue;
                }
            };
            while discards.try_join_next().is_some() {}
            match work {
                Some(Work::Action(action)) => {
                    if matches!(*action, Action::StartContainer { .. } | Action::Clean { .. }) {
                        Box::pin(stand_ins.close(&self.host)).await;
                    }
                    Box::pin(self.execute(*action, &mut discards)).await;
                }
                Some(Work::StandIn(request, assignment, address)) => {
                    let opened =
                        Box::pin(stand_ins.open(&self.host, request.container, assignment, address)).await;
                    // The receiver may be gone.
                    let _ = request.answer.send(opened.map(Some));
                }
                None => return,
            }
        }
    }

    /// After a failure, the next start of a container tries again, and the role `ci` cannot run commands until then.
    async fn restrict(&self, replica: ReplicaId, restriction: Option<Arc<model::Restriction>>) {
        let applied = self.host.blocking(move |host| host.restrict(replica, restriction.as_ref())).await;
        if let Err(error) = applied.unwrap_or_else(|panic| Err(node_error(&panic))) {
            tracing::error!(%replica, reason = error.reason, "cannot change the restriction of a replica");
        }
    }

    async fn execute(&self, action: Action, discards: &mut JoinSet<()>) {
        match action {
            Action::Prepare { assignment, address } => {
                let replica = assignment.replica;
                let result = contained(self.prepare(assignment, address)).await;
                self.report(Event::Prepared { replica, result });
            }
            Action::StartContainer { id, assignment, address } => {
                let main = &assignment.template.main;
                let is_ready_at_once = id.container == main.name && main.health.readiness.is_none();
                let result = contained(self.start(id.clone(), assignment, address)).await;
                let runs = result.is_ok();
                // A replica without probes is ready with the next event, and then needs its IPv6 address.
                if runs && is_ready_at_once {
                    ipv6::report_address(&self.host, &id, address, &self.events);
                }
                if !runs {
                    crate::containers::changes::report(&self.host, id.replica, &self.events).await;
                }
                self.report(Event::Started { id: id.clone(), result });
                if runs {
                    self.host.usage.history.containers.add_started(&self.host, &id);
                    monitor::spawn(self.host.clone(), id, self.events.clone());
                }
            }
            Action::Restrict { replica, restriction } => self.restrict(replica, restriction).await,
            Action::Signal { id, signal, grace, preparation } => {
                stop::request(&self.host, id, signal, grace, preparation, &self.events).await
            }
            Action::Await { id, condition } => {
                drop(tokio::spawn(ports::wait(self.host.clone(), id, condition, self.events.clone())))
            }
            Action::RunHooks { id, kind, hooks } => {
                drop(tokio::spawn(hooks::run(self.host.clone(), id, kind, hooks, self.events.clone())))
            }
            Action::Kill { id } => self.kill(id).await,
            Action::Gate { replica, order } => {
                sleep::set_gate(&self.host, replica, order, &self.events).await
            }
            Action::Sample { replica, containers, may_sleep } => {
                let sample =
                    self.host.blocking(move |host| load::sample(host, replica, &containers, may_sleep)).await;
                self.report(Event::Sampled { replica, sample: sample.ok().flatten() });
            }
            Action::Measure { id, command, is_restricted } => {
                let worker = self.clone();
                tokio::spawn(async move {
                    let result =
                        contain(Box::pin(load::measure(&worker.host, &id, &command, is_restricted))).await;
                    let result = result.unwrap_or_else(|panic| Err(chain(&panic)));
                    worker.report(Event::Measured { replica: id.replica, result });
                });
            }
            Action::Probe { id, kind, target, timeout } => {
                let (host, events) = (self.host.clone(), self.events.clone());
                tokio::spawn(async move {
                    let result = contained(probe::run(&host, &id, &target, timeout)).await;
                    // Before the replica becomes ready: its published ports would otherwise close for IPv6.
                    if result.is_ok() && host.is_first_answer(&id) {
                        ipv6::observe(&host, &id, &events).await;
                    }
                    let _ = events.send(LoopEvent::Core(Event::Probed { id, kind, result }));
                });
            }
            Action::Notify { id, signal } => self.notify(id, signal).await,
            Action::Freeze { replica, containers, is_frozen } => {
                self.freeze(replica, containers, is_frozen).await
            }
            Action::Discard { id, keeps_files } => {
                // After a failure, the next start tries again to keep the files.
                if !self.keep_files(id.clone(), keeps_files).await {
                    return;
                }
                let worker = self.clone();
                discards.spawn(async move { worker.discard(id).await });
            }
            Action::Clean { replica, service, volumes, has_failed } => {
                while discards.join_next().await.is_some() {}
                let clean = move |host: &Host| {
                    host.clean(replica, volumes).map_err(|error| chain(&*error))?;
                    service.iter().for_each(|service| host.end_log(service, replica, has_failed));
                    Ok(())
                };
                let result =
                    self.limited(&self.removals, clean).await.unwrap_or_else(|panic| Err(chain(&panic)));
                if let Err(reason) = &result {
                    tracing::warn!(%replica, reason, "cannot clean up a replica yet");
                }
                self.report(Event::Cleaned { replica, result });
            }
            Action::Save(_)
            | Action::Balance { .. }
            | Action::Report(_)
            | Action::Exits(_)
            | Action::ReportLoad(_)
            | Action::ConfirmDirectory { .. }
            | Action::ReopenSession => {
                debug_assert!(false, "the event loop executes these actions itself");
            }
        }
    }

    async fn prepare(
        &self,
        assignment: Assignment,
        address: Option<Ipv4Addr>,
    ) -> Result<Prepared, ActionError> {
        let started_at = Instant::now();
        // After a failure, the disk may be full of unused images.
        if self.fetch(&assignment).await.inspect_err(|_| drop(self.events.send(LoopEvent::CollectGarbage)))? {
            let _ = self.events.send(LoopEvent::ImagesChanged);
        }
        let of = assignment.clone();
        let prepared = self.limited(&self.starts, move |host| host.prepare(&of, address)).await;
        let prepared = prepared.map_err(|panic| node_error(&panic))??;
        self.try_nfs(&assignment, None).await?;
        self.host.counters.prepared(started_at.elapsed());
        Ok(prepared)
    }

    async fn start(
        &self,
        id: ContainerId,
        assignment: Assignment,
        address: Ipv4Addr,
    ) -> Result<Started, ActionError> {
        // After a restart of the agent, a replica is started without being prepared again.
        if self.host.sandbox(id.replica).is_none() {
            values::fetch_missing(&self.host, &assignment).await?;
        }
        self.try_nfs(&assignment, Some(id.container.clone())).await?;
        // An attempt may have run before a panic, so its start is not repeated.
        let fault = if assignment.attempt.is_some() { Fault::Replica } else { Fault::Node };
        let started = self.limited(&self.starts, move |host| {
            let started_at = Instant::now();
            let started = host.start(&id, &assignment, address);
            started.inspect(|_| host.counters.container_started(started_at.elapsed()))
        });
        started.await.map_err(|panic| ActionError { reason: chain(&panic), fault })?
    }

    async fn discard(&self, id: ContainerId) {
        let of = id.clone();
        let discarded = self.limited(&self.removals, move |host| host.discard(&of)).await;
        if let Err(error) = discarded.map_err(Into::into).flatten() {
            tracing::warn!(%id, error = chain(&*error), "cannot remove an ended container; it is removed with its replica");
        }
    }

    /// Runs blocking work as soon as one of the permits is free.
    async fn limited<T: Send + 'static>(
        &self,
        permits: &Arc<Semaphore>,
        work: impl FnOnce(&Host) -> T + Send + 'static,
    ) -> Result<T, Panicked> {
        // The semaphore is never closed. If it were, the work could run without a permit.
        let permit = Arc::clone(permits).acquire_owned().await;
        let done = self.host.blocking(move |host| {
            let _place = permit;
            work(host)
        });
        done.await
    }

    /// Gets missing values of configs and secrets, and missing images. Returns whether there were any images.
    async fn fetch(&self, assignment: &Assignment) -> Result<bool, ActionError> {
        values::fetch_missing(&self.host, assignment).await?;
        self.fetcher.fetch_missing(&self.host, assignment).await
    }

    async fn try_nfs(&self, assignment: &Assignment, container: Option<Name>) -> Result<(), ActionError> {
        if !assignment.template.containers().any(ContainerSpec::has_nfs) {
            return Ok(());
        }
        let replica = assignment.replica;
        let tried = self.host.blocking(move |host| host.try_nfs(replica, container.as_ref())).await;
        tried.map_err(|panic| node_error(&panic))?
    }

    async fn keep_files(&self, id: ContainerId, keeps_all: bool) -> bool {
        let of = id.clone();
        let result = self
            .host
            .blocking(move |host| host.choose_files(&of, keeps_all).and_then(|()| host.keep_files(&of)))
            .await;
        let result = result.map_err(Into::into).flatten();
        if let Err(error) = &result {
            let error = chain(&**error);
            tracing::warn!(%id, error, "cannot keep the files of an ended container yet");
        }
        result.is_ok()
    }

    async fn notify(&self, id: ContainerId, signal: u8) {
        let target = id.clone();
        let sent = self.host.blocking(move |host| host.notify(&target, signal)).await;
        if let Err(error) = sent.map_err(Into::into).flatten() {
            tracing::warn!(%id, error = chain(&*error), "cannot send a signal to a container");
        }
    }

    async fn freeze(&self, replica: ReplicaId, containers: Vec<ContainerId>, is_frozen: bool) {
        let freeze =
            move |host: &Host| host.set_paused(&containers, is_frozen).map_err(|error| chain(&error));
        let result = self.host.blocking(freeze).await.unwrap_or_else(|panic| Err(chain(&panic)));
        self.report(Event::Frozen { replica, result: result.map(|()| is_frozen) });
    }

    /// Kills a container. The core sees the result as an exit, or repeats the action.
    async fn kill(&self, id: ContainerId) {
        let target = id.clone();
        match self.host.blocking(move |host| host.kill(&target)).await {
            Ok(Ok(()) | Err(runtime::Error::NotRunning(_) | runtime::Error::Unknown(_))) => {}
            Ok(Err(error)) => tracing::warn!(%id, error = chain(&error), "cannot kill a container"),
            Err(error) => tracing::error!(%id, error = chain(&error), "cannot kill a container"),
        }
    }

    fn report(&self, event: Event) {
        // Fails only while the agent ends.
        let _ = self.events.send(LoopEvent::Core(event));
    }
}

/// Turns a panic into a failure of the node. The core shows it as the message of the replica, and retries.
async fn contained<T, E: From<ActionError>>(action: impl Future<Output = Result<T, E>>) -> Result<T, E> {
    contain(Box::pin(action)).await.map_err(|panic| node_error(&panic))?
}
