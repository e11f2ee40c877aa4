//! Gets and renews the certificates of routes, while this server leads.
//!
//! - `job`: executes one task for one host, and stores the results.
//! - `order`: the steps of an ACME order (RFC 8555). `account`: the account at the CA. `https`: the connection to it.
//! - `local`: the local CA.
//! - `names`: the addresses of a host, to explain a failed validation and to notice its repair.
//! - `status`: the state of a certificate, for users and metrics.
//!
//! Invariants:
//! - At most one job per host runs, and it stores each step before the next one. So another leader continues the same
//!   order.
//! - A certificate is replaced only by a newer one. A failure never removes it.
//! - Nothing runs on followers and in clusters without routes. A leader wakes for changes of the state and for due
//!   tasks.
//!
//! Start reading at [`run`], then the crate `certificates`, which decides what is due.

mod job;

mod account;
mod https;
mod order;

mod local;
mod names;
mod status;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};

use certificates::{
    plan::{self, Memory, Task, Wanted},
    queue::{Planned, Queue},
};
use model::{HostName, Issuer, ProxySettings, Timestamp};
use store::State;
use tokio::{
    sync::Mutex,
    task::{AbortHandle, Id, JoinSet},
    time::sleep,
};

use crate::{agents::relay::Relays, clock, event_loop::EventLoopHandle};
use job::Job;
pub(crate) use status::{has_failed_before, of_all_hosts, of_route};

/// The most jobs that wait for other machines, and separately the most that do not. A slow CA therefore never delays the
/// local one.
const MAX_JOBS: usize = 8;
/// The longest sleep while a task is planned. Timers do not follow changes of the clock, and stop while a laptop sleeps.
const MAX_SLEEP: Duration = Duration::from_secs(600);
/// The pause after planning, as a multiple of its duration. It limits the work that a stream of writes causes.
const PAUSE_FACTOR: u32 = 20;
/// Limit of that pause, because planning also takes long when other programs have the processor.
const MAX_PAUSE: Duration = Duration::from_millis(100);

/// The parts of the server that jobs use.
#[derive(Clone, Debug)]
struct Context {
    event_loop: EventLoopHandle,
    relays: Relays,
    /// Held while an account or the local CA is read and changed, so that concurrent jobs create only one.
    acme_account: Arc<Mutex<()>>,
    local_account: Arc<Mutex<()>>,
}

/// Keeps the certificates of all routes valid. Ends with the event loop.
pub(crate) async fn run(event_loop: EventLoopHandle, relays: Relays) {
    let mut versions = event_loop.routes_version();
    let context = Context { event_loop, relays, acme_account: Arc::default(), local_account: Arc::default() };
    while versions.wait_for(Option::is_some).await.is_ok() {
        // Dropping it cancels its jobs.
        let mut scheduler = Scheduler::default();
        while versions.borrow_and_update().is_some() {
            let began = Instant::now();
            let due = scheduler.start_due_jobs(&context);
            let pause = (began.elapsed() * PAUSE_FACTOR).min(MAX_PAUSE);
            let changed = async {
                sleep(pause).await;
                versions.changed().await
            };
            let time_left = due.map(|due| Duration::from_millis(due.since(clock::wall()).0).min(MAX_SLEEP));
            tokio::select! {
                changed = changed => if changed.is_err() { return },
                Some(ended) = scheduler.jobs.join_next_with_id() => match ended {
                    Ok((id, memory)) => scheduler.job_ended(id, Some(memory)),
                    Err(cancelled) => scheduler.job_ended(cancelled.id(), None),
                },
                () = sleep(time_left.unwrap_or_default()), if time_left.is_some() => {}
            }
        }
    }
}

/// The jobs of one leader, and what it knows beyond the replicated state.
#[derive(Debug, Default)]
struct Scheduler {
    jobs: JoinSet<Memory>,
    running: BTreeMap<HostName, Running>,
    memories: BTreeMap<HostName, Memory>,
    queue: Queue,
    /// The time of day of the previous planning.
    planned_at: Timestamp,
    /// Each `wharf proxy configure` replaces this pointer, even with equal settings.
    settings: Option<Arc<ProxySettings>>,
    /// The hosts whose memory is reset as soon as they have no job, because the proxy was configured.
    reconfigured: BTreeSet<HostName>,
}

#[derive(Debug)]
struct Running {
    planned: Planned,
    issuer: Option<Issuer>,
    handle: AbortHandle,
}

impl Scheduler {
    /// Returns the time at which the next task is due.
    fn start_due_jobs(&mut self, context: &Context) -> Option<Timestamp> {
        let (state, now) = (context.event_loop.local_view().state, clock::wall());
        if now + plan::CLOCK_SKEW < std::mem::replace(&mut self.planned_at, now) {
            // The clock was set back, so all remembered times are too late.
            (self.memories, self.queue) = Default::default();
        }
        let wanted = plan::wanted(&state);
        self.follow_changes(&state, &wanted);
        let mut tasks = self.tasks(&state, &wanted, now);
        loop {
            let has_room = |task: Task| {
                self.running.values().filter(|job| job.planned.task.is_remote() == task.is_remote()).count()
                    < MAX_JOBS
            };
            let Some(planned) = self.queue.take(&mut tasks, now, has_room) else { break };
            let host = planned.host.clone();
            let issuer = wanted.get(&host).map(|wanted| wanted.issuer.clone());
            let memory = self.memories.get(&host).copied().unwrap_or_default();
            let handle = self.jobs.spawn(Job::run(context.clone(), host.clone(), planned.task, memory));
            self.running.insert(host, Running { planned, issuer, handle });
        }
        tasks.iter().map(|planned| self.queue.start_of(planned)).filter(|at| *at > now).min()
    }

    /// Returns the next task of each host that has no job.
    fn tasks(&self, state: &State, wanted: &BTreeMap<HostName, Wanted>, now: Timestamp) -> Vec<Planned> {
        let removals = plan::removals(state, wanted, now).into_iter();
        let removals = removals.map(|(at, task, host)| Planned { at, task, host, payer: None });
        let others = wanted.iter().filter_map(|(host, Wanted { namespace, issuer })| {
            let stored = state.routing().certificate(host).map(Arc::as_ref);
            let memory = self.memories.get(host).copied().unwrap_or_default();
            let (at, task) = plan::next(host, issuer, stored, memory, now)?;
            let is_renewal = stored.and_then(|it| it.issued.as_ref()).is_some_and(|it| it.issuer == *issuer);
            let payer = (task == Task::Order && !is_renewal).then(|| namespace.clone());
            Some(Planned { at, task, host: host.clone(), payer })
        });
        removals.chain(others).filter(|planned| !self.running.contains_key(&planned.host)).collect()
    }

    fn follow_changes(&mut self, state: &State, wanted: &BTreeMap<HostName, Wanted>) {
        let issuer_of = |host| wanted.get(host).map(|wanted| &wanted.issuer);
        let obsolete = self.running.iter().filter(|(host, job)| job.issuer.as_ref() != issuer_of(*host));
        obsolete.for_each(|(_, job)| job.handle.abort());
        self.memories.retain(|host, _| wanted.contains_key(host));
        let settings = state.routing().settings();
        if self.settings.replace(settings.clone()).is_some_and(|known| !Arc::ptr_eq(&known, settings)) {
            self.reconfigured.extend(wanted.keys().cloned());
        }
        for host in self.reconfigured.extract_if(.., |host| !self.running.contains_key(host)) {
            self.memories.insert(host, Memory { wants_retry: true, ..Memory::default() });
        }
    }

    fn job_ended(&mut self, id: Id, memory: Option<Memory>) {
        let ended = self.running.extract_if(.., |_, job| job.handle.id() == id).next();
        let Some(((host, job), memory)) = ended.zip(memory) else { return };
        if job.planned.payer.is_some() && memory.interruptions > 0 {
            self.queue.refund();
        }
        self.memories.insert(host, memory);
    }
}
